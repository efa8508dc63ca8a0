//! Decides which settings changes apply immediately and which need a restart.

use std::time::Duration;

use super::Settings;

/// The settings in effect in a running process.
#[derive(Debug, Clone, PartialEq)]
pub struct ActiveSettings {
    settings: Settings,
    /// The value of `feedback.coalesce` that the hub read at startup. `None` without a hub.
    hub_coalesce: Option<Duration>,
}

/// The keys in which new settings differ from the active ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Keys that take effect immediately.
    pub live: Vec<&'static str>,
    /// Keys that need a restart. They are reported at each reload for as long as they differ.
    pub restart: Vec<&'static str>,
}

impl Changes {
    /// Returns whether nothing changed.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.restart.is_empty()
    }
}

impl ActiveSettings {
    /// Records the startup settings. `hub` is whether the process runs a hub.
    pub fn new(settings: Settings, hub: bool) -> Self {
        let hub_coalesce = hub.then_some(settings.feedback.coalesce);
        Self {
            settings,
            hub_coalesce,
        }
    }

    /// Returns the startup settings with all reloaded changes applied.
    pub const fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Applies the reloadable changes and returns all differences.
    pub fn apply(&mut self, new: &Settings) -> Changes {
        let before = self.settings.clone();
        // Everything in `AgentSettings`, plus the log filter.
        let active = &mut self.settings;
        active.feedback.clone_from(&new.feedback);
        active.watch.max_watches = new.watch.max_watches;
        active.watch.max_poll_watches = new.watch.max_poll_watches;
        active.watch.widen_after = new.watch.widen_after;
        active.watch.stop_when_ready = new.watch.stop_when_ready;
        active.agent.workers = new.agent.workers;
        active.agent.eviction_grace = new.agent.eviction_grace;
        active.agent.queries = new.agent.queries;
        active
            .telemetry
            .log_level
            .clone_from(&new.telemetry.log_level);

        let mut restart = differences(&self.settings, new);
        if self
            .hub_coalesce
            .is_some_and(|initial| initial != new.feedback.coalesce)
        {
            restart.push(HUB_COALESCE);
        }
        Changes {
            live: differences(&before, &self.settings),
            restart,
        }
    }
}

/// The name reported for `feedback.coalesce` when the hub keeps the old value.
const HUB_COALESCE: &str = "feedback.coalesce (of the hub)";

fn differences(one: &Settings, other: &Settings) -> Vec<&'static str> {
    let differing = KEYS.iter().filter(|(_, differ)| differ(one, other));
    differing.map(|(key, _)| *key).collect()
}

/// A key, and a function that returns whether two settings differ in it.
type Key = (&'static str, fn(&Settings, &Settings) -> bool);

macro_rules! keys {
    ($($section:ident . $key:ident),+ $(,)?) => {
        &[
            ("clusters", |one, other| one.clusters != other.clusters),
            ("sinks", |one, other| one.sinks != other.sinks),
            ("issuers", |one, other| one.issuers != other.issuers),
            ("health_rules", |one, other| one.health_rules != other.health_rules),
            $((
                concat!(stringify!($section), ".", stringify!($key)),
                |one, other| one.$section.$key != other.$section.$key,
            )),+
        ]
    };
}

/// All keys. A test keeps this list in sync with the table in `check`.
#[allow(clippy::float_cmp, reason = "an unchanged rate is bit-identical")]
const KEYS: &[Key] = keys![
    hub.api,
    hub.defaults,
    hub.store,
    hub.listen,
    hub.names,
    hub.max_connections,
    hub.max_objects_mib,
    hub.max_history_mib,
    hub.max_requests_mib,
    hub.data_dir,
    hub.kubeconfig,
    hub.context,
    hub.install_crds,
    hub.resolve_placements,
    hub.require_bindings,
    hub.restrict_approvals,
    hub.queries,
    hub.abandon_after,
    hub.deselect_after,
    hub.mass_removal_min_clusters,
    hub.mass_removal_percent,
    hub.mass_removal_delay,
    hub.mass_removal_require_approval,
    hub.protect_data,
    hub.data_kinds,
    hub.harmless_kinds,
    hub.min_success_time,
    hub.health_check,
    hub.notify_url,
    hub.notify_key_file,
    hub.leader_election,
    hub.lease_namespace,
    hub.lease_duration,
    hub.lease_renew_deadline,
    hub.lease_retry_period,
    works.store,
    postgres.password_file,
    postgres.ca_file,
    postgres.timeout,
    postgres.history,
    encryption.key_file,
    proxy.url,
    proxy.no_proxy,
    proxy.ca_file,
    auth.certificate_lifetime,
    auth.token_file,
    auth.oidc_issuer,
    auth.oidc_audience,
    auth.oidc_jwks,
    auth.oidc_username_claim,
    auth.oidc_groups_claim,
    auth.oidc_prefix,
    auth.audit_log,
    auth.audit_policy_file,
    registration.controller,
    registration.auto_accept_users,
    registration.reserved_labels,
    registration.dir,
    registration.secret,
    registration.bootstrap_kubeconfig,
    registration.fallback_kubeconfigs,
    registration.certificate_lifetime,
    registration.hub_timeout,
    registration.heartbeat,
    registration.heartbeat_interval,
    transport.driver,
    mqtt.broker,
    mqtt.username,
    mqtt.password_file,
    mqtt.tls,
    mqtt.alpn,
    mqtt.max_packet_bytes,
    mqtt.ca_file,
    mqtt.client_cert_file,
    mqtt.client_key_file,
    mqtt.config_file,
    mqtt.dialect,
    mqtt.single_manifests,
    mqtt.source,
    mqtt.client_id,
    mqtt.resync_interval,
    mqtt.away_after,
    mqtt.presence,
    mqtt.data_dir,
    mqtt.except_clusters,
    broker.listen,
    broker.users_file,
    broker.cert_file,
    broker.key_file,
    broker.client_ca_file,
    broker.use_hub_ca,
    broker.allow_anonymous,
    broker.max_packet_bytes,
    broker.max_connections,
    broker.max_connections_of_address,
    broker.max_sessions,
    broker.max_sessions_of_user,
    broker.max_queued_messages,
    grpc.url,
    grpc.ca_file,
    grpc.client_cert_file,
    grpc.client_key_file,
    grpc.token_file,
    grpc.config_file,
    grpc.listen,
    grpc.advertise,
    grpc.cert_file,
    grpc.key_file,
    grpc.client_ca_file,
    grpc.heartbeat_interval,
    grpc.max_message_bytes,
    grpc.max_connections,
    grpc.max_connections_of_address,
    feedback.poll_interval,
    feedback.max_json_raw_bytes,
    feedback.coalesce,
    feedback.raw_json,
    watch.max_watches,
    watch.max_poll_watches,
    watch.widen_after,
    watch.stop_when_ready,
    watch.debounce,
    watch.debounce_max,
    watch.heartbeat,
    watch.restart,
    rules.data_dir,
    rules.queue_events,
    rules.queue_bytes,
    rules.never_watch,
    agent.workers,
    agent.agent_id,
    agent.eviction_grace,
    agent.queries,
    agent.spoke_qps,
    agent.spoke_burst,
    agent.hub_qps,
    agent.hub_burst,
    agent.leader_election,
    agent.lease_namespace,
    agent.lease_kubeconfig,
    agent.lease_duration,
    agent.lease_renew_deadline,
    agent.lease_retry_period,
    agent.terminate_on_files,
    simulator.pace,
    simulator.failures,
    telemetry.listen,
    telemetry.https_listen,
    telemetry.https_requires_login,
    telemetry.tls_min_version,
    telemetry.tls_cipher_suites,
    telemetry.allowed_hosts,
    telemetry.open_dashboard,
    telemetry.max_connections,
    telemetry.log_format,
    telemetry.log_level,
];

#[cfg(test)]
pub(super) mod tests {
    use super::super::{Cluster, ClusterAccess, Sources, check};
    use super::*;

    /// Every key, a non-default value, and whether the key is reloadable.
    const CHANGED: &[(&str, &str, bool)] = &[
        ("hub.api", "kubeconfig", false),
        ("hub.defaults", "ocm", false),
        ("hub.store", "postgres://db/x", false),
        ("hub.listen", "127.0.0.1:1", false),
        ("hub.names", "hub", false),
        ("hub.max_connections", "1", false),
        ("hub.max_objects_mib", "1", false),
        ("hub.max_history_mib", "1", false),
        ("hub.max_requests_mib", "1", false),
        ("hub.data_dir", "/d", false),
        ("hub.kubeconfig", "/k", false),
        ("hub.context", "c", false),
        ("hub.install_crds", "false", false),
        ("hub.resolve_placements", "true", false),
        ("hub.require_bindings", "true", false),
        ("hub.restrict_approvals", "true", false),
        ("hub.queries", "false", false),
        ("hub.abandon_after", "1s", false),
        ("hub.deselect_after", "1s", false),
        ("hub.mass_removal_min_clusters", "1", false),
        ("hub.mass_removal_percent", "1", false),
        ("hub.mass_removal_delay", "1s", false),
        ("hub.mass_removal_require_approval", "false", false),
        ("hub.protect_data", "false", false),
        ("hub.data_kinds", "A.a.org", false),
        ("hub.harmless_kinds", "A.a.org", false),
        ("hub.min_success_time", "1s", false),
        ("hub.health_check", "WellKnown", false),
        ("hub.notify_url", "http://a", false),
        ("hub.notify_key_file", "/k", false),
        ("hub.leader_election", "false", false),
        ("hub.lease_namespace", "n", false),
        ("hub.lease_duration", "200s", false),
        ("hub.lease_renew_deadline", "100s", false),
        ("hub.lease_retry_period", "1s", false),
        ("works.store", "embedded", false),
        ("postgres.password_file", "/f", false),
        ("postgres.ca_file", "/f", false),
        ("postgres.timeout", "1s", false),
        ("postgres.history", "1s", false),
        ("encryption.key_file", "/f", false),
        ("proxy.url", "proxy:1", false),
        ("proxy.no_proxy", "a", false),
        ("proxy.ca_file", "/f", false),
        ("auth.certificate_lifetime", "1h", false),
        ("auth.token_file", "/f", false),
        ("auth.oidc_issuer", "x", false),
        ("auth.oidc_audience", "a", false),
        ("auth.oidc_jwks", "/f", false),
        ("auth.oidc_username_claim", "email", false),
        ("auth.oidc_groups_claim", "roles", false),
        ("auth.oidc_prefix", "p:", false),
        ("auth.audit_log", "/f", false),
        ("auth.audit_policy_file", "/f", false),
        ("registration.controller", "true", false),
        ("registration.auto_accept_users", "a", false),
        ("registration.reserved_labels", "x", false),
        ("registration.dir", "x", false),
        ("registration.secret", "a/b", false),
        ("registration.bootstrap_kubeconfig", "x", false),
        ("registration.fallback_kubeconfigs", "x", false),
        ("registration.certificate_lifetime", "2h", false),
        ("registration.hub_timeout", "1s", false),
        ("registration.heartbeat", "true", false),
        ("registration.heartbeat_interval", "1s", false),
        ("transport.driver", "kube", false),
        ("mqtt.broker", "x", false),
        ("mqtt.username", "x", false),
        ("mqtt.password_file", "/f", false),
        ("mqtt.tls", "true", false),
        ("mqtt.alpn", "mqtt", false),
        ("mqtt.max_packet_bytes", "131072", false),
        ("mqtt.ca_file", "/f", false),
        ("mqtt.client_cert_file", "/f", false),
        ("mqtt.client_key_file", "/f", false),
        ("mqtt.config_file", "/f", false),
        ("mqtt.dialect", "enhancement", false),
        ("mqtt.single_manifests", "true", false),
        ("mqtt.source", "x", false),
        ("mqtt.client_id", "x", false),
        ("mqtt.resync_interval", "1s", false),
        ("mqtt.away_after", "1s", false),
        ("mqtt.presence", "false", false),
        ("mqtt.data_dir", "x", false),
        ("mqtt.except_clusters", "a", false),
        ("broker.listen", "127.0.0.1:1", false),
        ("broker.users_file", "/f", false),
        ("broker.cert_file", "/f", false),
        ("broker.key_file", "/f", false),
        ("broker.client_ca_file", "/f", false),
        ("broker.use_hub_ca", "true", false),
        ("broker.allow_anonymous", "true", false),
        ("broker.max_packet_bytes", "1", false),
        ("broker.max_connections", "1", false),
        ("broker.max_connections_of_address", "1", false),
        ("broker.max_sessions", "1", false),
        ("broker.max_sessions_of_user", "1", false),
        ("broker.max_queued_messages", "1", false),
        ("grpc.url", "x:1", false),
        ("grpc.ca_file", "/f", false),
        ("grpc.client_cert_file", "/f", false),
        ("grpc.client_key_file", "/f", false),
        ("grpc.token_file", "/f", false),
        ("grpc.config_file", "/f", false),
        ("grpc.listen", "127.0.0.1:1", false),
        ("grpc.advertise", "127.0.0.1:1", false),
        ("grpc.cert_file", "/f", false),
        ("grpc.key_file", "/f", false),
        ("grpc.client_ca_file", "/f", false),
        ("grpc.heartbeat_interval", "0s", false),
        ("grpc.max_message_bytes", "1", false),
        ("grpc.max_connections", "1", false),
        ("grpc.max_connections_of_address", "1", false),
        ("feedback.poll_interval", "1s", true),
        ("feedback.max_json_raw_bytes", "1", true),
        ("feedback.coalesce", "1s", true),
        ("feedback.raw_json", "true", true),
        ("watch.max_watches", "0", true),
        ("watch.max_poll_watches", "0", true),
        ("watch.widen_after", "1", true),
        ("watch.stop_when_ready", "true", true),
        ("watch.debounce", "1s", false),
        ("watch.debounce_max", "4s", false),
        ("watch.heartbeat", "1s", false),
        ("watch.restart", "incremental", false),
        ("rules.data_dir", "/d", false),
        ("rules.queue_events", "1", false),
        ("rules.queue_bytes", "1", false),
        ("rules.never_watch", "pods", false),
        ("agent.workers", "1", true),
        ("agent.agent_id", "a", false),
        ("agent.eviction_grace", "1s", true),
        ("agent.queries", "all", true),
        ("agent.spoke_qps", "1", false),
        ("agent.spoke_burst", "1", false),
        ("agent.hub_qps", "1", false),
        ("agent.hub_burst", "1", false),
        ("agent.leader_election", "true", false),
        ("agent.lease_namespace", "n", false),
        ("agent.lease_kubeconfig", "/k", false),
        ("agent.lease_duration", "200s", false),
        ("agent.lease_renew_deadline", "100s", false),
        ("agent.lease_retry_period", "1s", false),
        ("agent.terminate_on_files", "/f", false),
        ("simulator.pace", "1s", false),
        ("simulator.failures", "flapping", false),
        ("telemetry.listen", "127.0.0.1:1", false),
        ("telemetry.https_listen", "127.0.0.1:1", false),
        ("telemetry.https_requires_login", "true", false),
        ("telemetry.tls_min_version", "VersionTLS13", false),
        ("telemetry.tls_cipher_suites", "A", false),
        ("telemetry.allowed_hosts", "h", false),
        ("telemetry.open_dashboard", "true", false),
        ("telemetry.max_connections", "1", false),
        ("telemetry.log_format", "json", false),
        ("telemetry.log_level", "debug", true),
    ];

    /// Returns every key and whether it is reloadable.
    pub(in super::super) fn live_keys() -> impl Iterator<Item = (&'static str, bool)> {
        CHANGED.iter().map(|(key, _, live)| (*key, *live))
    }

    fn settings(set: &[(&str, &str)]) -> Settings {
        let with = |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
        Settings::load(&set.iter().fold(Sources::default(), with)).unwrap()
    }

    #[test]
    fn each_key_is_reloadable_or_needs_a_restart() {
        let keys: Vec<_> = CHANGED.iter().map(|(key, ..)| *key).collect();
        assert_eq!(keys, check::keys().collect::<Vec<_>>());
        for (key, value, live) in CHANGED {
            let needed: &[_] = match *key {
                "hub.store" => &[("hub.data_dir", "/d")],
                "hub.defaults" => &[
                    ("hub.mass_removal_require_approval", "true"),
                    ("hub.protect_data", "true"),
                    ("hub.min_success_time", "30s"),
                ],
                "works.store" => &[("hub.data_dir", "/d"), ("hub.api", "kubeconfig")],
                "mqtt.single_manifests" => &[("mqtt.dialect", "enhancement")],
                "grpc.client_cert_file" | "grpc.client_key_file" => &[
                    ("grpc.client_cert_file", "/g"),
                    ("grpc.client_key_file", "/g"),
                ],
                "grpc.cert_file" | "grpc.key_file" | "grpc.client_ca_file" => {
                    &[("grpc.cert_file", "/g"), ("grpc.key_file", "/g")]
                }
                "auth.oidc_issuer" => &[("auth.oidc_audience", "a"), ("auth.oidc_jwks", "/f")],
                "registration.fallback_kubeconfigs" => &[
                    ("transport.driver", "kube"),
                    ("registration.dir", "/d"),
                    ("registration.bootstrap_kubeconfig", "/k"),
                ],
                "registration.dir" => &[("transport.driver", "kube")],
                "registration.bootstrap_kubeconfig" | "registration.secret" => {
                    &[("transport.driver", "kube"), ("registration.dir", "/d")]
                }
                _ => &[],
            };
            let new = settings(&[needed, &[(key, value)]].concat());
            let mut running = ActiveSettings::new(settings(needed), false);
            let changes = running.apply(&new);
            let (applied, waiting) = if *live {
                (vec![*key], vec![])
            } else {
                (vec![], vec![*key])
            };
            assert_eq!(changes.live, applied, "{key}");
            assert_eq!(changes.restart, waiting, "{key}");
            assert_eq!(*running.settings() == new, *live, "{key}");
            assert!(!changes.is_empty());
            // Reapplying changes nothing, and a pending restart stays pending.
            let again = running.apply(&new);
            assert_eq!((again.live, again.restart), (vec![], waiting), "{key}");
        }
    }

    #[test]
    fn clusters_need_a_restart() {
        let mut new = settings(&[]);
        new.clusters.push(Cluster {
            name: "a".to_owned(),
            access: ClusterAccess::Simulated,
            labels: [].into(),
        });
        let mut running = ActiveSettings::new(settings(&[]), true);
        assert_eq!(running.apply(&new).restart, ["clusters"]);
        assert!(running.settings().clusters.is_empty());
    }

    #[test]
    fn a_hub_keeps_its_initial_coalesce_interval() {
        let (old, new) = (settings(&[]), settings(&[("feedback.coalesce", "1s")]));
        let mut running = ActiveSettings::new(old.clone(), true);
        for live in [&["feedback.coalesce"][..], &[]] {
            let changes = running.apply(&new);
            assert_eq!(changes.live, live);
            assert_eq!(changes.restart, [HUB_COALESCE]);
        }
        let back = running.apply(&old);
        assert_eq!(back.live, ["feedback.coalesce"]);
        assert_eq!(back.restart, [""; 0]);
        assert!(running.apply(&old).is_empty());
    }

    #[test]
    fn reloadable_keys_apply_even_if_others_need_a_restart() {
        let new = settings(&[
            ("hub.context", "c"),
            ("watch.max_watches", "3"),
            ("agent.workers", "4"),
        ]);
        let mut running = ActiveSettings::new(settings(&[]), false);
        let changes = running.apply(&new);
        assert_eq!(changes.live, ["watch.max_watches", "agent.workers"]);
        assert_eq!(changes.restart, ["hub.context"]);
        let active = running.settings();
        assert_eq!(
            (active.watch.max_watches, active.agent.workers.get()),
            (3, 4)
        );
        assert_eq!(active.hub.context, None);
    }
}
