//! The roles and bindings of agents, with OCM's names and rules.

use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_contract::objects::CA_CONFIG_MAP;

use crate::names::{self, REGISTRATION, WORK, metadata};

/// Keeps the work binding until the agent has removed the cluster's works.
pub const WORK_BINDING_FINALIZER: &str = "cluster.open-cluster-management.io/manifest-work-cleanup";
/// The API group of rights that exist only in access reviews.
pub const REGISTER_GROUP: &str = "register.open-cluster-management.io";
/// The API group of ManagedClusters.
pub const CLUSTER_GROUP: &str = "cluster.open-cluster-management.io";
const WORK_GROUP: &str = "work.open-cluster-management.io";
/// The API group of add-ons.
pub const ADDON_GROUP: &str = "addon.open-cluster-management.io";
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const PREFIX: &str = "open-cluster-management:managedcluster:";
const BOOTSTRAP: &str = "open-cluster-management:bootstrap";

/// `verbs` are separated by spaces.
fn rule(group: &str, resource: &str, verbs: &str) -> PolicyRule {
    PolicyRule {
        api_groups: Some(vec![group.to_owned()]),
        resources: Some(vec![resource.to_owned()]),
        verbs: verbs.split(' ').map(str::to_owned).collect(),
        ..PolicyRule::default()
    }
}

fn only(name: &str, rule: PolicyRule) -> PolicyRule {
    PolicyRule {
        resource_names: Some(vec![name.to_owned()]),
        ..rule
    }
}

fn requests_rule() -> PolicyRule {
    rule(
        "certificates.k8s.io",
        "certificatesigningrequests",
        "create get list watch",
    )
}

fn role(metadata: ObjectMeta, rules: Vec<PolicyRule>) -> ClusterRole {
    ClusterRole {
        metadata,
        rules: Some(rules),
        ..ClusterRole::default()
    }
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(name.to_owned()),
        ..ObjectMeta::default()
    }
}

fn reference(kind: &str, name: &str) -> RoleRef {
    RoleRef {
        api_group: RBAC_GROUP.to_owned().into(),
        kind: kind.to_owned(),
        name: name.to_owned(),
    }
}

fn group(name: &str) -> Subject {
    Subject {
        api_group: Some(RBAC_GROUP.to_owned()),
        kind: "Group".to_owned(),
        name: name.to_owned(),
        namespace: None,
    }
}

fn agents(cluster: &str) -> Vec<Subject> {
    vec![group(&names::cluster_group(cluster))]
}

/// Returns the ClusterRole of one cluster. A denied cluster can only see that it is denied.
pub fn cluster_role(cluster: &str, accepted: bool) -> ClusterRole {
    let own = |resource, verbs| only(cluster, rule(CLUSTER_GROUP, resource, verbs));
    let rules = if accepted {
        vec![
            requests_rule(),
            rule(
                REGISTER_GROUP,
                "managedclusters/clientcertificates",
                "renew",
            ),
            own("managedclusters", "get list update watch"),
            own("managedclusters/status", "patch update"),
        ]
    } else {
        vec![own("managedclusters", "get list watch")]
    };
    role(metadata(cluster, &format!("{PREFIX}{cluster}")), rules)
}

/// Returns the binding of [`cluster_role`].
pub fn cluster_binding(cluster: &str) -> ClusterRoleBinding {
    let name = format!("{PREFIX}{cluster}");
    ClusterRoleBinding {
        metadata: metadata(cluster, &name),
        role_ref: reference("ClusterRole", &name),
        subjects: Some(agents(cluster)),
    }
}

/// Returns the ClusterRoles that every cluster binds in its namespace: for its heartbeat, and for
/// its works.
pub fn shared_roles() -> [ClusterRole; 2] {
    let registration = vec![
        rule("coordination.k8s.io", "leases", "get list watch update"),
        rule(ADDON_GROUP, "managedclusteraddons", "get list watch"),
        rule(ADDON_GROUP, "managedclusteraddons/status", "patch update"),
        rule("events.k8s.io", "events", "create"),
    ];
    let work = vec![
        rule("", "events", "create patch update"),
        rule("events.k8s.io", "events", "create patch update"),
        rule(WORK_GROUP, "manifestworks", "get list watch update patch"),
        rule(WORK_GROUP, "manifestworks/status", "patch update"),
    ];
    [(REGISTRATION, registration), (WORK, work)]
        .map(|(name, rules)| role(metadata("", &format!("{PREFIX}{name}")), rules))
}

fn binding(cluster: &str, role: &str) -> RoleBinding {
    RoleBinding {
        metadata: metadata(cluster, &format!("{PREFIX}{cluster}:{role}")),
        role_ref: reference("ClusterRole", &format!("{PREFIX}{role}")),
        subjects: Some(agents(cluster)),
    }
}

/// Returns the binding that lets an agent renew its lease.
pub fn registration_binding(cluster: &str) -> RoleBinding {
    binding(cluster, REGISTRATION)
}

/// Returns the binding that lets an agent serve its works.
pub fn work_binding(cluster: &str) -> RoleBinding {
    let mut binding = binding(cluster, WORK);
    binding.metadata.finalizers = Some(vec![WORK_BINDING_FINALIZER.to_owned()]);
    binding
}

/// Returns the rights of bootstrap tokens.
pub fn bootstrap() -> (ClusterRole, ClusterRoleBinding) {
    let rules = vec![
        requests_rule(),
        rule(CLUSTER_GROUP, "managedclusters", "create get list watch"),
        only(
            "default",
            rule(CLUSTER_GROUP, "managedclustersets/join", "create"),
        ),
    ];
    let binding = ClusterRoleBinding {
        metadata: named(&format!("{BOOTSTRAP}:managedcluster")),
        role_ref: reference("ClusterRole", BOOTSTRAP),
        subjects: Some(vec![group(names::BOOTSTRAP_GROUP)]),
    };
    (role(named(BOOTSTRAP), rules), binding)
}

/// Returns the right of all agents to read [`CA_CONFIG_MAP`].
pub fn ca_reader() -> (Role, RoleBinding) {
    let name = CA_CONFIG_MAP;
    let role = Role {
        metadata: named(name),
        rules: Some(vec![only(name, rule("", "configmaps", "get"))]),
    };
    let binding = RoleBinding {
        metadata: named(name),
        role_ref: reference("Role", name),
        subjects: Some(vec![group(names::AGENTS_GROUP)]),
    };
    (role, binding)
}
