//! Finds store settings that are invalid, or contradict others.

use super::mqtt::{EventDialect, Mqtt};
use super::problem::Conflict;
use super::sections::{Driver, Hub, HubApi};
use super::stores::Store;

pub(super) fn conflicts(hub: &Hub, works: &Store, mqtt: &Mqtt, driver: Driver) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    let mut reject = |key, found: &str, rule: &str| {
        conflicts.push(Conflict {
            key,
            found: found.to_owned(),
            rule: rule.to_owned(),
            others: &[],
        });
    };
    let is_embedded = hub.api == HubApi::Embedded;
    let has_own_works = *works != Store::Hub;
    for (key, store, is_set, api) in [
        (
            "hub.store",
            &hub.store,
            hub.store != Store::Embedded,
            HubApi::Embedded,
        ),
        ("works.store", works, has_own_works, HubApi::Kubeconfig),
    ] {
        // A URL is never shown, because it may contain a password.
        let (found, problem) = match store {
            _ if !is_set => continue,
            Store::Hub => ("\"hub\"", Some("must be \"embedded\" or a postgres:// URL")),
            Store::Embedded => ("\"embedded\"", None),
            Store::Postgres(url) => ("this value", url_problem(url)),
        };
        let problem = problem.or(match api {
            HubApi::Embedded if !is_embedded => {
                Some("needs hub.api = \"embedded\"; a hub on Kubernetes has works.store")
            }
            HubApi::Kubeconfig if is_embedded => {
                Some("needs hub.api = \"kubeconfig\"; an embedded hub keeps its works in hub.store")
            }
            _ if hub.data_dir.is_none() => Some("needs hub.data_dir"),
            HubApi::Kubeconfig if driver == Driver::Kube || !mqtt.except_clusters.is_empty() => {
                Some("conflicts with transport.driver = \"kube\" and mqtt.except_clusters: those agents read their works from Kubernetes")
            }
            _ => None,
        });
        if let Some(rule) = problem {
            reject(key, found, rule);
        }
    }
    if mqtt.single_manifests && mqtt.dialect != EventDialect::Enhancement {
        reject(
            "mqtt.single_manifests",
            "true",
            "needs mqtt.dialect = \"enhancement\"",
        );
    } else if mqtt.single_manifests && !is_embedded && !has_own_works {
        let rule = "needs an embedded hub or works.store: OCM's CRD cannot hold a whole status";
        reject("mqtt.single_manifests", "true", rule);
    }
    conflicts
}

fn url_problem(url: &str) -> Option<&'static str> {
    let schemes = ["postgres://", "postgresql://"];
    let Some(rest) = schemes.iter().find_map(|scheme| url.strip_prefix(scheme)) else {
        return Some("must be a postgres:// URL, or the name of a store, such as \"embedded\"");
    };
    let has_password = rest
        .split_once('@')
        .is_some_and(|(login, _)| login.contains(':'));
    (has_password || rest.contains("password="))
        .then_some("must not contain a password; put it in postgres.password_file")
}

#[cfg(test)]
mod tests {
    use crate::{Settings, Sources};

    const DIR: (&str, &str) = ("hub.data_dir", "/data");
    const KUBERNETES: (&str, &str) = ("hub.api", "kubeconfig");
    const DATABASE: (&str, &str) = ("hub.store", "postgres://me@db:5432/x");
    const OWN_WORKS: (&str, &str) = ("works.store", "embedded");
    const SINGLE: (&str, &str) = ("mqtt.single_manifests", "true");
    const ENHANCEMENT: (&str, &str) = ("mqtt.dialect", "enhancement");

    #[test]
    fn conflicts_are_reported_without_the_password() {
        for (set, rule) in [
            (&[DIR, DATABASE, ("hub.leader_election", "true")][..], ""),
            (&[DIR, KUBERNETES, OWN_WORKS, SINGLE, ENHANCEMENT], ""),
            (&[DATABASE], "needs hub.data_dir"),
            (&[KUBERNETES, OWN_WORKS], "needs hub.data_dir"),
            (&[DIR, DATABASE, KUBERNETES], "has works.store"),
            (&[DIR, OWN_WORKS], "keeps its works in hub.store"),
            (&[DIR, ("hub.store", "hub")], "must be \"embedded\" or"),
            (
                &[DIR, ("hub.store", "mysql://me:s3cret@db")],
                "postgres:// URL",
            ),
            (
                &[DIR, ("hub.store", "postgres://me:s3cret@db")],
                "password_file",
            ),
            (
                &[DIR, ("hub.store", "postgres://db?password=s3cret")],
                "password_file",
            ),
            (
                &[DIR, KUBERNETES, OWN_WORKS, ("transport.driver", "kube")],
                "from Kubernetes",
            ),
            (&[SINGLE], "needs mqtt.dialect"),
            (&[SINGLE, ENHANCEMENT, KUBERNETES], "cannot hold"),
        ] {
            let with =
                |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
            let loaded = Settings::load(&set.iter().fold(Sources::default(), with));
            let error = loaded
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert_eq!(error.is_empty(), rule.is_empty(), "{set:?}: {error}");
            assert!(error.contains(rule) && !error.contains("s3cret"), "{error}");
        }
    }
}
