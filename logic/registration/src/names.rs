//! The names of a cluster's users, groups and objects. Those without `muster` are OCM's.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::agent_user::PREFIX;
pub use muster_api::agent_user::cluster_of;
use muster_api::constants::CLUSTER_NAME_LABEL_KEY;
use muster_pki::Subject;

/// The last parts of the names of the shared ClusterRoles.
pub(crate) const REGISTRATION: &str = "registration";
pub(crate) const WORK: &str = "work";

/// The group of all agents.
pub const AGENTS_GROUP: &str = "system:open-cluster-management:managed-clusters";
/// The group of tokens that may ask to join.
pub const BOOTSTRAP_GROUP: &str = "system:bootstrappers:managedcluster";
/// The group of tokens whose new clusters are accepted automatically.
pub const AUTO_ACCEPT_GROUP: &str = "system:bootstrappers:muster-auto-accept";
/// The signer of agent certificates.
pub const SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// The Lease that an agent renews, in the namespace of its cluster.
pub const LEASE: &str = "managed-cluster-lease";
/// Selects the objects that belong to a cluster and not to one of its add-ons.
pub const SELECTOR: &str =
    "open-cluster-management.io/cluster-name,!open-cluster-management.io/addon-name";
/// Annotation on a ManagedCluster: when it was accepted automatically (RFC 3339).
pub const AUTO_ACCEPTED_ON: &str = "open-cluster-management.io/automatically-accepted-on";
/// Annotation on a ManagedCluster: the UID of the request for which it was accepted automatically.
pub const AUTO_ACCEPTED_FOR: &str = "muster.dev/accepted-request";

/// Returns whether a cluster can have this name, which is also that of its namespace. Three names
/// are reserved, because the cluster's group or ClusterRole would be one that all agents share.
pub fn is_cluster_name(name: &str) -> bool {
    use muster_apimachinery::validation::{MAX_DNS_LABEL, is_dns_label};
    name.len() <= MAX_DNS_LABEL
        && is_dns_label(name)
        && !["managed-clusters", REGISTRATION, WORK].contains(&name)
}

/// Returns the group of a cluster's agents.
pub fn cluster_group(cluster: &str) -> String {
    format!("{PREFIX}{cluster}")
}

/// Returns the subject of an agent's certificate.
pub fn agent_subject(cluster: &str, agent: &str) -> Subject {
    let groups = [cluster_group(cluster), AGENTS_GROUP.to_owned()];
    Subject::new(format!("{PREFIX}{cluster}:{agent}"), groups)
}

/// Returns the metadata of an object that belongs to `cluster`.
pub fn metadata(cluster: &str, name: &str) -> ObjectMeta {
    let label = (CLUSTER_NAME_LABEL_KEY.to_owned(), cluster.to_owned());
    ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(BTreeMap::from([label])),
        ..ObjectMeta::default()
    }
}

/// Returns the cluster that an object is labelled with.
pub fn owner(metadata: &ObjectMeta) -> Option<&str> {
    Some(metadata.labels.as_ref()?.get(CLUSTER_NAME_LABEL_KEY)?)
}

/// Returns an annotation.
pub fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    Some(metadata.annotations.as_ref()?.get(key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cluster_has_a_shared_group_or_role() {
        assert!(is_cluster_name("edge-1"));
        for name in [
            "managed-clusters",
            "work",
            "registration",
            "",
            "a.b",
            "a:b",
            &"a".repeat(64),
        ] {
            assert!(!is_cluster_name(name), "{name}");
        }
    }
}
