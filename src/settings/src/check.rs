//! Checks one layer against the table of keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use config::{Map, Value, ValueKind};
use muster_work::data_kinds::{MAX_KINDS, is_entry};

use super::layers::Layer;
use super::list_entry::Entry;
use super::{Issuer, Problem, cluster, duration, health_rule, list, sink};
use crate::log_level;

/// The type of value that a key accepts.
#[derive(Debug, Clone, Copy)]
pub(super) enum ValueType {
    Text,
    /// A string that may be empty.
    MayBeEmpty,
    Address,
    LogFilter,
    Boolean,
    OneOf(&'static [&'static str]),
    /// A positive integer.
    Count,
    /// A non-negative integer.
    Number,
    Duration {
        min: Duration,
    },
    /// A non-zero number.
    Rate,
    /// A list of non-empty strings.
    Strings,
    /// A list of the kinds of custom resources.
    Kinds,
    /// A table of strings.
    Labels,
}

const ANY_DURATION: ValueType = ValueType::Duration {
    min: Duration::ZERO,
};

const SECOND: Duration = Duration::from_secs(1);
const TENTH: Duration = Duration::from_millis(100);

/// Leases count in whole seconds.
const LEASE_DURATION: ValueType = ValueType::Duration { min: SECOND };
const LEASE_INTERVAL: ValueType = ValueType::Duration { min: TENTH };

/// Every key, in the order of `config/default.toml`.
const KEYS: &[(&str, ValueType)] = &[
    ("hub.api", ValueType::OneOf(&["embedded", "kubeconfig"])),
    ("hub.defaults", ValueType::OneOf(&["ocm", "safe"])),
    ("hub.store", ValueType::Text),
    ("hub.listen", ValueType::Address),
    ("hub.names", ValueType::Strings),
    ("hub.max_connections", ValueType::Count),
    ("hub.max_objects_mib", ValueType::Count),
    ("hub.max_history_mib", ValueType::Count),
    ("hub.max_requests_mib", ValueType::Count),
    ("hub.data_dir", ValueType::Text),
    ("hub.kubeconfig", ValueType::Text),
    ("hub.context", ValueType::Text),
    ("hub.install_crds", ValueType::Boolean),
    ("hub.resolve_placements", ValueType::Boolean),
    ("hub.require_bindings", ValueType::Boolean),
    ("hub.restrict_approvals", ValueType::Boolean),
    ("hub.queries", ValueType::Boolean),
    ("hub.abandon_after", ANY_DURATION),
    ("hub.deselect_after", ANY_DURATION),
    ("hub.mass_removal_min_clusters", ValueType::Count),
    ("hub.mass_removal_percent", ValueType::Count),
    ("hub.mass_removal_delay", ANY_DURATION),
    ("hub.mass_removal_require_approval", ValueType::Boolean),
    ("hub.protect_data", ValueType::Boolean),
    ("hub.data_kinds", ValueType::Kinds),
    ("hub.harmless_kinds", ValueType::Kinds),
    ("hub.min_success_time", ANY_DURATION),
    (
        "hub.health_check",
        ValueType::OneOf(&["Applied", "WellKnown"]),
    ),
    ("hub.notify_url", ValueType::Text),
    ("hub.notify_key_file", ValueType::Text),
    ("hub.leader_election", ValueType::Boolean),
    ("hub.lease_namespace", ValueType::Text),
    ("hub.lease_duration", LEASE_DURATION),
    ("hub.lease_renew_deadline", LEASE_INTERVAL),
    ("hub.lease_retry_period", LEASE_INTERVAL),
    ("works.store", ValueType::Text),
    ("postgres.password_file", ValueType::Text),
    ("postgres.ca_file", ValueType::Text),
    ("postgres.timeout", ValueType::Duration { min: TENTH }),
    ("postgres.history", ValueType::Duration { min: SECOND }),
    ("encryption.key_file", ValueType::Text),
    ("proxy.url", ValueType::Text),
    ("proxy.no_proxy", ValueType::MayBeEmpty),
    ("proxy.ca_file", ValueType::Text),
    (
        "auth.certificate_lifetime",
        ValueType::Duration { min: SECOND },
    ),
    ("auth.token_file", ValueType::Text),
    ("auth.oidc_issuer", ValueType::Text),
    ("auth.oidc_audience", ValueType::Text),
    ("auth.oidc_jwks", ValueType::Text),
    ("auth.oidc_username_claim", ValueType::Text),
    ("auth.oidc_groups_claim", ValueType::Text),
    ("auth.oidc_prefix", ValueType::Text),
    ("auth.audit_log", ValueType::Text),
    ("auth.audit_policy_file", ValueType::Text),
    ("registration.controller", ValueType::Boolean),
    ("registration.auto_accept_users", ValueType::Strings),
    ("registration.reserved_labels", ValueType::Strings),
    ("registration.dir", ValueType::Text),
    ("registration.secret", ValueType::Text),
    ("registration.bootstrap_kubeconfig", ValueType::Text),
    ("registration.fallback_kubeconfigs", ValueType::Strings),
    (
        "registration.certificate_lifetime",
        ValueType::Duration {
            min: Duration::ZERO,
        },
    ),
    (
        "registration.hub_timeout",
        ValueType::Duration { min: SECOND },
    ),
    ("registration.heartbeat", ValueType::Boolean),
    (
        "registration.heartbeat_interval",
        ValueType::Duration { min: SECOND },
    ),
    (
        "transport.driver",
        ValueType::OneOf(&["loopback", "kube", "mqtt", "grpc"]),
    ),
    ("mqtt.broker", ValueType::Text),
    ("mqtt.username", ValueType::Text),
    ("mqtt.password_file", ValueType::Text),
    ("mqtt.tls", ValueType::Boolean),
    ("mqtt.alpn", ValueType::Strings),
    ("mqtt.max_packet_bytes", ValueType::Count),
    ("mqtt.ca_file", ValueType::Text),
    ("mqtt.client_cert_file", ValueType::Text),
    ("mqtt.client_key_file", ValueType::Text),
    ("mqtt.config_file", ValueType::Text),
    ("mqtt.dialect", ValueType::OneOf(&["sdk-go", "enhancement"])),
    ("mqtt.single_manifests", ValueType::Boolean),
    ("mqtt.source", ValueType::Text),
    ("mqtt.client_id", ValueType::Text),
    ("mqtt.resync_interval", ValueType::Duration { min: SECOND }),
    ("mqtt.away_after", ANY_DURATION),
    ("mqtt.presence", ValueType::Boolean),
    ("mqtt.data_dir", ValueType::Text),
    ("mqtt.except_clusters", ValueType::Strings),
    ("broker.listen", ValueType::Address),
    ("broker.users_file", ValueType::Text),
    ("broker.cert_file", ValueType::Text),
    ("broker.key_file", ValueType::Text),
    ("broker.client_ca_file", ValueType::Text),
    ("broker.use_hub_ca", ValueType::Boolean),
    ("broker.allow_anonymous", ValueType::Boolean),
    ("broker.max_packet_bytes", ValueType::Count),
    ("broker.max_connections", ValueType::Count),
    ("broker.max_connections_of_address", ValueType::Count),
    ("broker.max_sessions", ValueType::Count),
    ("broker.max_sessions_of_user", ValueType::Count),
    ("broker.max_queued_messages", ValueType::Count),
    ("grpc.url", ValueType::Text),
    ("grpc.ca_file", ValueType::Text),
    ("grpc.client_cert_file", ValueType::Text),
    ("grpc.client_key_file", ValueType::Text),
    ("grpc.token_file", ValueType::Text),
    ("grpc.config_file", ValueType::Text),
    ("grpc.listen", ValueType::Address),
    ("grpc.advertise", ValueType::Address),
    ("grpc.cert_file", ValueType::Text),
    ("grpc.key_file", ValueType::Text),
    ("grpc.client_ca_file", ValueType::Text),
    ("grpc.heartbeat_interval", ANY_DURATION),
    ("grpc.max_message_bytes", ValueType::Count),
    ("grpc.max_connections", ValueType::Count),
    ("grpc.max_connections_of_address", ValueType::Count),
    // Faster polling would hammer the API server. Use the Watch scrape type instead.
    ("feedback.poll_interval", ValueType::Duration { min: TENTH }),
    ("feedback.max_json_raw_bytes", ValueType::Count),
    ("feedback.coalesce", ANY_DURATION),
    ("feedback.raw_json", ValueType::Boolean),
    ("watch.max_watches", ValueType::Number),
    ("watch.max_poll_watches", ValueType::Number),
    ("watch.widen_after", ValueType::Count),
    ("watch.stop_when_ready", ValueType::Boolean),
    ("watch.debounce", ANY_DURATION),
    ("watch.debounce_max", ANY_DURATION),
    ("watch.heartbeat", ValueType::Duration { min: SECOND }),
    (
        "watch.restart",
        ValueType::OneOf(&["wholesale", "incremental"]),
    ),
    ("rules.data_dir", ValueType::Text),
    ("rules.queue_events", ValueType::Count),
    ("rules.queue_bytes", ValueType::Count),
    ("rules.never_watch", ValueType::Strings),
    ("agent.workers", ValueType::Count),
    ("agent.agent_id", ValueType::Text),
    ("agent.eviction_grace", ANY_DURATION),
    (
        "agent.queries",
        ValueType::OneOf(&["off", "objects", "all"]),
    ),
    ("agent.spoke_qps", ValueType::Rate),
    ("agent.spoke_burst", ValueType::Count),
    ("agent.hub_qps", ValueType::Rate),
    ("agent.hub_burst", ValueType::Count),
    ("agent.leader_election", ValueType::Boolean),
    ("agent.lease_namespace", ValueType::Text),
    ("agent.lease_kubeconfig", ValueType::Text),
    ("agent.lease_duration", LEASE_DURATION),
    ("agent.lease_renew_deadline", LEASE_INTERVAL),
    ("agent.lease_retry_period", LEASE_INTERVAL),
    ("agent.terminate_on_files", ValueType::Strings),
    ("simulator.pace", ANY_DURATION),
    ("simulator.failures", ValueType::Strings),
    ("telemetry.listen", ValueType::Address),
    ("telemetry.https_listen", ValueType::Address),
    ("telemetry.https_requires_login", ValueType::Boolean),
    (
        "telemetry.tls_min_version",
        ValueType::OneOf(&["VersionTLS12", "VersionTLS13"]),
    ),
    ("telemetry.tls_cipher_suites", ValueType::Strings),
    ("telemetry.allowed_hosts", ValueType::Strings),
    ("telemetry.open_dashboard", ValueType::Boolean),
    ("telemetry.max_connections", ValueType::Count),
    ("telemetry.log_format", ValueType::OneOf(&["text", "json"])),
    ("telemetry.log_level", ValueType::LogFilter),
];

/// The keys of one cluster.
const CLUSTER_KEYS: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("kubeconfig", ValueType::Text),
    ("context", ValueType::Text),
    ("in_cluster", ValueType::Boolean),
    ("simulated", ValueType::Boolean),
    ("labels", ValueType::Labels),
];

/// The keys of one sink.
const SINK_KEYS: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("kind", ValueType::OneOf(&["log", "mqtt", "git"])),
    ("path", ValueType::Text),
    ("max_bytes", ValueType::Count),
    ("keep", ValueType::Number),
    ("topic", ValueType::Text),
    ("plain_secrets", ValueType::Boolean),
    ("url", ValueType::Text),
    ("branch", ValueType::Text),
    ("folder", ValueType::MayBeEmpty),
    ("author_name", ValueType::Text),
    ("author_email", ValueType::Text),
    ("username", ValueType::Text),
    ("password_file", ValueType::Text),
    ("ca_file", ValueType::Text),
    ("work_dir", ValueType::Text),
    ("encrypt", ValueType::Strings),
    ("window", ANY_DURATION),
];

/// The keys of one health rule.
const HEALTH_RULE_KEYS: &[(&str, ValueType)] = &[
    ("kind", ValueType::Text),
    ("healthy", ValueType::Text),
    ("failed", ValueType::Text),
    ("message", ValueType::Text),
];

/// The keys of one issuer.
const ISSUER_KEYS: &[(&str, ValueType)] = &[
    ("url", ValueType::Text),
    ("audiences", ValueType::Strings),
    ("jwks", ValueType::Text),
    ("ca_file", ValueType::Text),
    ("prefix", ValueType::Text),
    ("username_claim", ValueType::Text),
    ("groups_claim", ValueType::Text),
    ("required_claims", ValueType::Labels),
    ("client_id", ValueType::Text),
    ("client_secret_file", ValueType::Text),
    ("scopes", ValueType::Strings),
];

const ISSUERS: &str = "issuers";
const HEALTH_RULES: &str = "health_rules";
const CLUSTERS: &str = "clusters";
const SINKS: &str = "sinks";
/// Lists of tables, which only a file can have.
pub(super) const LISTS: [&str; 4] = [CLUSTERS, SINKS, HEALTH_RULES, ISSUERS];

/// Returns the full names of all keys outside lists.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|(key, _)| *key)
}

/// Returns the type of a key outside lists.
#[cfg(test)]
pub(super) fn expected(key: &str) -> Option<ValueType> {
    find(KEYS, key)
}

/// Returns the keys of a list entry and their types.
#[cfg(test)]
pub(super) fn list_keys(list: &str) -> impl Iterator<Item = (&'static str, ValueType)> {
    let keys = match list {
        CLUSTERS => CLUSTER_KEYS,
        SINKS => SINK_KEYS,
        ISSUERS => ISSUER_KEYS,
        _ => HEALTH_RULE_KEYS,
    };
    keys.iter().copied()
}

/// Returns all problems in a layer, sorted by line.
pub(super) fn layer(layer: &Layer) -> Vec<Problem> {
    let mut check = Check {
        textual: layer.textual,
        problems: Vec::new(),
    };
    check.entries("", &layer.values);
    check.problems.sort_by_key(|(line, _)| *line);
    check
        .problems
        .into_iter()
        .map(|(_, problem)| problem)
        .collect()
}

struct Check {
    textual: bool,
    /// Problems with their line numbers, or 0 if there is no line.
    problems: Vec<(usize, Problem)>,
}

impl Check {
    fn add(&mut self, value: &Value, problem: Problem) {
        let line = value
            .origin()
            .and_then(|origin| origin.rsplit_once(':')?.1.parse().ok());
        self.problems.push((line.unwrap_or(0), problem));
    }

    /// Checks a table. `path` is empty for the root. In textual layers, keys are full paths.
    fn entries(&mut self, path: &str, table: &Map<String, Value>) {
        for (name, value) in sorted(table) {
            let key = if path.is_empty() {
                name.clone()
            } else {
                format!("{path}.{name}")
            };
            if let Some(value_type) = find(KEYS, &key) {
                self.value(&key, value, value_type);
            } else if key.split('.').next() == Some(CLUSTERS) {
                self.list::<cluster::Raw>(CLUSTERS, CLUSTER_KEYS, value);
            } else if key.split('.').next() == Some(SINKS) {
                self.list::<sink::Raw>(SINKS, SINK_KEYS, value);
            } else if key.split('.').next() == Some(HEALTH_RULES) {
                self.list::<health_rule::Raw>(HEALTH_RULES, HEALTH_RULE_KEYS, value);
            } else if key.split('.').next() == Some(ISSUERS) {
                self.list::<Issuer>(ISSUERS, ISSUER_KEYS, value);
            } else if sections().any(|section| section == key) {
                match &value.kind {
                    ValueKind::Table(section) => self.entries(&key, section),
                    _ => self.invalid(&key, value, "a section"),
                }
            } else {
                let known = keys().chain(sections()).chain(LISTS);
                self.unknown(&key, value, known.map(str::to_owned));
            }
        }
    }

    fn list<T: Entry>(&mut self, list: &str, keys: &[(&str, ValueType)], value: &Value) {
        let ValueKind::Array(entries) = &value.kind else {
            return self.invalid(list, value, "a list in the settings file");
        };
        let mut names = BTreeMap::new();
        for (index, entry) in entries.iter().enumerate() {
            let path = format!("{list}[{index}]");
            let ValueKind::Table(table) = &entry.kind else {
                self.invalid(&path, entry, "a table");
                continue;
            };
            let before = self.problems.len();
            for (name, value) in sorted(table) {
                let key = format!("{path}.{name}");
                if let Some(value_type) = find(keys, name) {
                    self.value(&key, value, value_type);
                } else {
                    let known = keys.iter();
                    self.unknown(&key, value, known.map(|(name, _)| format!("{path}.{name}")));
                }
            }
            if self.problems.len() > before {
                continue;
            }
            match entry.clone().try_deserialize::<T>() {
                Ok(raw) => {
                    let name = raw.name().map(str::to_owned);
                    if let Err(error) = raw.check() {
                        self.entry(&path, name.as_deref(), entry, error.to_string());
                    }
                    let duplicate = name
                        .clone()
                        .and_then(|name| names.insert(name, path.clone()));
                    if let Some(first) = duplicate {
                        let message = format!("has the same name as {first}");
                        self.entry(&path, name.as_deref(), entry, message);
                    }
                }
                Err(source) => self.add(entry, Problem::Merged { source }),
            }
        }
    }

    fn entry(&mut self, path: &str, name: Option<&str>, value: &Value, message: String) {
        let entry = match name {
            Some(name) => format!("{path} ({name})"),
            None => path.to_owned(),
        };
        self.add(
            value,
            Problem::Entry {
                origin: origin(value),
                entry,
                message,
            },
        );
    }

    fn value(&mut self, key: &str, value: &Value, value_type: ValueType) {
        if let Some(expected) = value_type.mismatch(value, self.textual) {
            self.invalid(key, value, &expected);
        }
    }

    fn invalid(&mut self, key: &str, value: &Value, expected: &str) {
        let found = match &value.kind {
            ValueKind::String(text) => format!("{text:?}"),
            ValueKind::Table(_) => "a section".to_owned(),
            ValueKind::Array(_) => "a list".to_owned(),
            other => other.to_string(),
        };
        let problem = Problem::InvalidValue {
            origin: origin(value),
            key: key.to_owned(),
            found,
            expected: expected.to_owned(),
        };
        self.add(value, problem);
    }

    fn unknown(&mut self, key: &str, value: &Value, known: impl Iterator<Item = String>) {
        let nearest = known
            .map(|known| (strsim::normalized_damerau_levenshtein(key, &known), known))
            .max_by(|(mine, _), (theirs, _)| mine.total_cmp(theirs))
            .map(|(_, known)| known)
            .unwrap_or_default();
        let problem = Problem::UnknownKey {
            origin: origin(value),
            key: key.to_owned(),
            nearest,
        };
        self.add(value, problem);
    }
}

impl ValueType {
    /// Describes the expected value, or returns `None` if `value` is valid.
    fn mismatch(self, value: &Value, textual: bool) -> Option<String> {
        let text = match &value.kind {
            ValueKind::String(text) => Some(text.as_str()),
            _ => None,
        };
        let unparsed = text.filter(|_| textual);
        let valid = match self {
            Self::Text => text.is_some_and(|text| !text.is_empty()),
            Self::MayBeEmpty => text.is_some(),
            Self::Address => text.is_some_and(|text| text.parse::<SocketAddr>().is_ok()),
            Self::LogFilter => text.is_some_and(log_level::is_log_filter),
            Self::OneOf(choices) => text.is_some_and(|text| choices.contains(&text)),
            Self::Boolean => {
                matches!(value.kind, ValueKind::Boolean(_))
                    || matches!(unparsed, Some("true" | "false"))
            }
            Self::Count => as_u32(&value.kind, unparsed).is_some_and(|number| number > 0),
            Self::Number => as_u32(&value.kind, unparsed).is_some(),
            Self::Duration { min } => text
                .and_then(duration::parse)
                .is_some_and(|duration| duration >= min),
            Self::Rate => {
                let number = match (&value.kind, unparsed) {
                    // `i32` converts to `f64` exactly and covers any realistic rate.
                    (ValueKind::I64(number), _) => i32::try_from(*number).ok().map(f64::from),
                    (ValueKind::Float(number), _) => Some(*number),
                    (_, Some(text)) => text.parse().ok(),
                    _ => None,
                };
                number.is_some_and(|number| number.is_finite() && number != 0.0)
            }
            Self::Strings => match (&value.kind, unparsed) {
                (ValueKind::Array(items), _) => items
                    .iter()
                    .all(|item| matches!(&item.kind, ValueKind::String(text) if !text.is_empty())),
                (_, Some(text)) => !list::parse(text).is_empty(),
                _ => false,
            },
            Self::Kinds => {
                let kinds = match (&value.kind, unparsed) {
                    (ValueKind::Array(items), _) => {
                        Some(items.iter().map(ToString::to_string).collect())
                    }
                    (_, text) => text.map(list::parse),
                };
                kinds.is_some_and(|all| all.len() <= MAX_KINDS && all.iter().all(|it| is_entry(it)))
            }
            Self::Labels => match &value.kind {
                ValueKind::Table(labels) => labels
                    .values()
                    .all(|label| matches!(label.kind, ValueKind::String(_))),
                _ => false,
            },
        };
        (!valid).then(|| self.describe())
    }

    fn describe(self) -> String {
        match self {
            Self::Text => "a non-empty string".to_owned(),
            Self::MayBeEmpty => "a string".to_owned(),
            Self::Address => "an IP address and port, such as \"127.0.0.1:6443\"".to_owned(),
            Self::LogFilter => "a log level, such as \"info\" or \"info,kube=debug\"".to_owned(),
            Self::Boolean => "true or false".to_owned(),
            Self::OneOf(choices) => {
                let quoted: Vec<_> = choices.iter().map(|choice| format!("{choice:?}")).collect();
                quoted.join(" or ")
            }
            Self::Count => format!("a whole number from 1 to {}", u32::MAX),
            Self::Number => format!("a whole number from 0 to {}", u32::MAX),
            Self::Duration { min } if min.is_zero() => {
                "a duration, such as \"60s\" or \"10m\"".to_owned()
            }
            Self::Duration { min } => {
                format!("a duration of at least {min:?}, such as \"60s\" or \"10m\"")
            }
            Self::Rate => "a number, such as 50 or 0.5, or -1 for no limit".to_owned(),
            Self::Strings => "a list of strings".to_owned(),
            Self::Kinds => {
                format!("a list of up to {MAX_KINDS} custom kinds, each KIND.GROUP or *.GROUP")
            }
            Self::Labels => "a table of strings".to_owned(),
        }
    }
}

fn as_u32(value: &ValueKind, unparsed: Option<&str>) -> Option<u32> {
    match (value, unparsed) {
        (ValueKind::I64(number), _) => u32::try_from(*number).ok(),
        (_, Some(text)) => text.parse().ok(),
        _ => None,
    }
}

fn find(keys: &[(&str, ValueType)], name: &str) -> Option<ValueType> {
    keys.iter()
        .find(|(key, _)| *key == name)
        .map(|(_, value_type)| *value_type)
}

fn sections() -> impl Iterator<Item = &'static str> {
    keys()
        .filter_map(|key| key.split_once('.'))
        .map(|(section, _)| section)
}

fn sorted(table: &Map<String, Value>) -> BTreeMap<&String, &Value> {
    table.iter().collect()
}

fn origin(value: &Value) -> String {
    value.origin().unwrap_or("settings").to_owned()
}
