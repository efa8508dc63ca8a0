//! The sections `[auth]` and `[registration]`.

use std::path::PathBuf;
use std::time::Duration;

use muster_apimachinery::validation::is_dns_label;
use serde::Deserialize;

use super::mqtt::Broker;
use super::problem::Conflict;
use super::sections::{Driver, Hub, HubApi};
use super::{duration, list};

/// As for OCM's `--client-cert-expiration-seconds`.
const MIN_REQUESTED_LIFETIME: Duration = Duration::from_secs(3600);

/// The credentials that the embedded API server accepts, and its audit log.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Auth {
    /// The longest validity of a client certificate.
    #[serde(deserialize_with = "duration::deserialize")]
    pub certificate_lifetime: Duration,
    /// A file of static tokens.
    pub token_file: Option<PathBuf>,
    /// The issuer of OIDC tokens. `None` disables them.
    pub oidc_issuer: Option<String>,
    /// Their required audience.
    pub oidc_audience: Option<String>,
    /// The file or HTTPS URL of the issuer's keys.
    pub oidc_jwks: Option<String>,
    /// The claim with the user name.
    pub oidc_username_claim: String,
    /// The claim with the groups.
    pub oidc_groups_claim: String,
    /// Precedes the user name and each group.
    pub oidc_prefix: String,
    /// The file of the audit log. `None` disables it.
    pub audit_log: Option<PathBuf>,
    /// The audit policy. `None` records the metadata of every request.
    pub audit_policy_file: Option<PathBuf>,
}

/// How clusters join the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Registration {
    /// Whether the hub accepts clusters and follows their leases. On by default with the embedded API
    /// server.
    pub controller: Option<bool>,
    /// Users whose new clusters are accepted automatically.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub auto_accept_users: Vec<String>,
    /// Labels that a cluster cannot give itself.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub reserved_labels: Vec<String>,
    /// The directory of the agents' own credentials. `None` makes them use `hub.kubeconfig`.
    pub dir: Option<PathBuf>,
    /// `NAMESPACE/NAME` of a Secret on each spoke that keeps a copy of these credentials.
    pub secret: Option<String>,
    /// The kubeconfig with which an agent without a working certificate asks to join.
    pub bootstrap_kubeconfig: Option<PathBuf>,
    /// The same for other hubs, in order of preference.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub fallback_kubeconfigs: Vec<String>,
    /// The validity that an agent asks for. Zero leaves it to the hub.
    #[serde(deserialize_with = "duration::deserialize")]
    pub certificate_lifetime: Duration,
    /// How long a hub may be unreachable before an agent turns to another.
    #[serde(deserialize_with = "duration::deserialize")]
    pub hub_timeout: Duration,
    /// Whether agents renew a lease and report their cluster's status. By default they do if
    /// they can.
    pub heartbeat: Option<bool>,
    /// The heartbeat interval of the ManagedClusters that this process creates.
    #[serde(deserialize_with = "duration::deserialize")]
    pub heartbeat_interval: Duration,
}

impl Registration {
    /// Returns [`Self::controller`] or its default.
    pub fn runs_controller(&self, hub: &Hub) -> bool {
        self.controller.unwrap_or(hub.api == HubApi::Embedded)
    }

    /// Returns the namespace and name in [`Self::secret`], if it has both.
    pub fn secret_name(&self) -> Option<(&str, &str)> {
        let names = self.secret.as_ref()?.split_once('/');
        names.filter(|(namespace, name)| {
            is_dns_label(namespace) && name.split('.').all(is_dns_label)
        })
    }

    /// Returns [`Self::heartbeat`] or its default, for agents of a remote hub.
    pub fn has_heartbeat(&self) -> bool {
        self.heartbeat.unwrap_or(self.dir.is_some())
    }
}

fn conflict(key: &'static str, found: &dyn std::fmt::Debug, rule: &str) -> Conflict {
    Conflict {
        key,
        found: format!("{found:?}"),
        rule: rule.to_owned(),
        others: &[],
    }
}

/// Finds settings of these sections that lack another one.
pub(super) fn conflicts(auth: &Auth, registration: &Registration, driver: Driver) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    if let Some(issuer) = &auth.oidc_issuer
        && (auth.oidc_audience.is_none()
            || auth.oidc_jwks.is_none() && !issuer.starts_with("https://"))
    {
        conflicts.push(conflict(
            "auth.oidc_issuer",
            issuer,
            "needs auth.oidc_audience, and auth.oidc_jwks unless it is an HTTPS URL",
        ));
    }
    if let Some(url) = auth
        .oidc_jwks
        .as_ref()
        .filter(|url| url.starts_with("http://"))
    {
        conflicts.push(conflict(
            "auth.oidc_jwks",
            url,
            "must be a file or an HTTPS URL",
        ));
    }
    if let (Some(dir), Driver::Loopback) = (&registration.dir, driver) {
        conflicts.push(conflict(
            "registration.dir",
            dir,
            "needs transport.driver \"kube\", \"mqtt\" or \"grpc\"",
        ));
    }
    if let (Some(file), None) = (&registration.bootstrap_kubeconfig, &registration.dir) {
        conflicts.push(conflict(
            "registration.bootstrap_kubeconfig",
            file,
            "needs registration.dir",
        ));
    }
    let lifetime = registration.certificate_lifetime;
    if !lifetime.is_zero() && lifetime < MIN_REQUESTED_LIFETIME {
        conflicts.push(conflict(
            "registration.certificate_lifetime",
            &lifetime,
            "must be 0s or at least 1h",
        ));
    }
    let fallbacks = &registration.fallback_kubeconfigs;
    if !fallbacks.is_empty()
        && (registration.bootstrap_kubeconfig.is_none() || driver != Driver::Kube)
    {
        let rule = "needs registration.bootstrap_kubeconfig and transport.driver \"kube\"";
        conflicts.push(conflict(
            "registration.fallback_kubeconfigs",
            fallbacks,
            rule,
        ));
    }
    if let Some(secret) = &registration.secret {
        if registration.secret_name().is_none() {
            conflicts.push(conflict(
                "registration.secret",
                secret,
                "must be NAMESPACE/NAME",
            ));
        } else if registration.dir.is_none() {
            conflicts.push(conflict(
                "registration.secret",
                secret,
                "needs registration.dir",
            ));
        }
    }
    conflicts
}

/// Checks that a broker that is to use the hub's CA can do so.
pub(super) fn broker_conflict(broker: &Broker, hub: &Hub) -> Option<Conflict> {
    let rule = if hub.api != HubApi::Embedded || hub.data_dir.is_none() {
        "needs the embedded API server with hub.data_dir"
    } else if broker.cert_file.is_some() {
        "conflicts with broker.cert_file: set only one of them"
    } else {
        return None;
    };
    (broker.use_hub_ca && broker.listen.is_some())
        .then(|| conflict("broker.use_hub_ca", &true, rule))
}

#[cfg(test)]
mod tests {
    use crate::{Settings, Sources};

    #[test]
    fn local_agents_send_heartbeats_if_the_hub_follows_them() {
        for (key, value, expected) in [
            ("transport.driver", "loopback", true),
            ("transport.driver", "kube", true),
            ("registration.controller", "false", false),
            ("registration.heartbeat", "false", false),
        ] {
            let settings = Settings::load(&Sources::default().with_flag(key, value)).unwrap();
            assert_eq!(settings.has_local_heartbeat(), expected, "{key}={value}");
        }
    }

    #[test]
    fn settings_that_lack_another_one_name_it() {
        let (listen, shared) = (
            ("broker.listen", "127.0.0.1:0"),
            ("broker.use_hub_ca", "true"),
        );
        for (set, rule) in [
            (
                &[("auth.oidc_issuer", "https://id")][..],
                "needs auth.oidc_audience",
            ),
            (&[("auth.oidc_jwks", "http://id/keys")], "an HTTPS URL"),
            (&[("registration.dir", "/d")], "needs transport.driver"),
            (
                &[("registration.bootstrap_kubeconfig", "/k")],
                "needs registration.dir",
            ),
            (
                &[("registration.certificate_lifetime", "30m")],
                "at least 1h",
            ),
            (&[("registration.secret", "a/b")], "needs registration.dir"),
            (&[("registration.secret", "a/b/c")], "NAMESPACE/NAME"),
            (
                &[("registration.fallback_kubeconfigs", "/k")],
                "needs registration.bootstrap_kubeconfig",
            ),
            (&[listen, shared], "hub.data_dir"),
            (
                &[
                    listen,
                    shared,
                    ("hub.data_dir", "/d"),
                    ("broker.cert_file", "/f"),
                ],
                "conflicts with broker.cert_file",
            ),
        ] {
            let with =
                |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
            let error = Settings::load(&set.iter().fold(Sources::default(), with)).unwrap_err();
            assert!(error.to_string().contains(rule), "{error}");
        }
    }
}
