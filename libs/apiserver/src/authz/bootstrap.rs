//! The default roles and bindings.
//!
//! Unlike kube-apiserver, this omits the roles of control plane components, and the user-facing
//! roles list only the types served here.

use serde_json::{Value, json};

use super::policy::{CLUSTER_BINDINGS, CLUSTER_ROLES};
use super::user::MASTERS;

const AUTHORIZATION: &str = "authorization.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const READ: [&str; 3] = ["get", "list", "watch"];
const WRITE: [&str; 5] = ["create", "delete", "deletecollection", "patch", "update"];
const ALL: [&str; 8] = [
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// Returns the default objects with their resources.
pub(crate) fn objects() -> Vec<(&'static str, Value)> {
    let roles = [
        role(
            "cluster-admin",
            &[],
            &json!([rule(&["*"], &["*"], &["*"]), urls(&["*"], &["*"])]),
        ),
        role(
            "system:basic-user",
            &[],
            &json!([
                rule(
                    &[AUTHORIZATION],
                    &["selfsubjectaccessreviews", "selfsubjectrulesreviews"],
                    &["create"]
                ),
                rule(
                    &["authentication.k8s.io"],
                    &["selfsubjectreviews"],
                    &["create"]
                ),
            ]),
        ),
        role(
            "system:discovery",
            &[],
            &json!([urls(
                &[
                    "/api",
                    "/api/*",
                    "/apis",
                    "/apis/*",
                    "/healthz",
                    "/livez",
                    "/openapi",
                    "/openapi/*",
                    "/readyz",
                    "/version",
                    "/version/",
                ],
                &["get"]
            )]),
        ),
        role(
            "system:public-info-viewer",
            &[],
            &json!([urls(
                &["/healthz", "/livez", "/readyz", "/version", "/version/"],
                &["get"]
            )]),
        ),
        aggregating_role("admin", &[]),
        aggregating_role("edit", &["admin"]),
        aggregating_role("view", &["edit"]),
        role("system:aggregate-to-admin", &["admin"], &admin_rules()),
        role("system:aggregate-to-edit", &["edit"], &edit_rules()),
        role("system:aggregate-to-view", &["view"], &view_rules()),
    ];
    let bindings = [
        binding("cluster-admin", &[MASTERS]),
        binding("system:basic-user", &["system:authenticated"]),
        binding("system:discovery", &["system:authenticated"]),
        binding(
            "system:public-info-viewer",
            &["system:authenticated", "system:unauthenticated"],
        ),
    ];
    let roles = roles.map(|role| (CLUSTER_ROLES, role));
    let bindings = bindings.map(|binding| (CLUSTER_BINDINGS, binding));
    roles.into_iter().chain(bindings).collect()
}

fn rule(groups: &[&str], resources: &[&str], verbs: &[&str]) -> Value {
    json!({"apiGroups": groups, "resources": resources, "verbs": verbs})
}

fn urls(urls: &[&str], verbs: &[&str]) -> Value {
    json!({"nonResourceURLs": urls, "verbs": verbs})
}

fn metadata(name: &str, aggregate_to: &[&str]) -> Value {
    let mut labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
    for role in aggregate_to {
        labels[gathering_label(role)] = json!("true");
    }
    json!({
        "name": name, "labels": labels,
        "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
    })
}

fn gathering_label(role: &str) -> String {
    format!("{RBAC}/aggregate-to-{role}")
}

/// Builds a role whose rules are aggregated into the roles in `aggregate_to`.
fn role(name: &str, aggregate_to: &[&str], rules: &Value) -> Value {
    json!({"metadata": metadata(name, aggregate_to), "rules": rules})
}

/// Builds a role that aggregates the rules of the roles labelled for it.
fn aggregating_role(name: &str, aggregate_to: &[&str]) -> Value {
    let label = gathering_label(name);
    json!({
        "metadata": metadata(name, aggregate_to),
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {label: "true"}}]},
    })
}

/// Builds a binding of a role to groups, named after the role.
fn binding(role: &str, groups: &[&str]) -> Value {
    let subjects: Vec<Value> = groups
        .iter()
        .map(|group| json!({"apiGroup": RBAC, "kind": "Group", "name": group}))
        .collect();
    json!({
        "metadata": metadata(role, &[]),
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
        "subjects": subjects,
    })
}

fn admin_rules() -> Value {
    json!([
        rule(
            &[AUTHORIZATION],
            &["localsubjectaccessreviews"],
            &["create"]
        ),
        rule(&[RBAC], &["rolebindings", "roles"], &ALL),
    ])
}

fn edit_rules() -> Value {
    let core = [
        "configmaps",
        "persistentvolumeclaims",
        "pods",
        "replicationcontrollers",
        "replicationcontrollers/scale",
        "secrets",
        "serviceaccounts",
        "services",
    ];
    let apps = [
        "daemonsets",
        "deployments",
        "deployments/scale",
        "replicasets",
        "replicasets/scale",
        "statefulsets",
        "statefulsets/scale",
    ];
    json!([
        rule(&[""], &["secrets"], &READ),
        rule(&[""], &["serviceaccounts"], &["impersonate"]),
        rule(&[""], &core, &WRITE),
        rule(&["", "events.k8s.io"], &["events"], &WRITE),
        rule(&["apps"], &apps, &WRITE),
        rule(&["batch"], &["cronjobs", "jobs"], &WRITE),
        rule(&["policy"], &["poddisruptionbudgets"], &WRITE),
        rule(
            &["networking.k8s.io"],
            &["ingresses", "networkpolicies"],
            &WRITE
        ),
        rule(&["coordination.k8s.io"], &["leases"], &ALL),
    ])
}

fn view_rules() -> Value {
    let core = [
        "configmaps",
        "endpoints",
        "limitranges",
        "namespaces",
        "namespaces/status",
        "persistentvolumeclaims",
        "persistentvolumeclaims/status",
        "pods",
        "pods/log",
        "pods/status",
        "replicationcontrollers",
        "replicationcontrollers/scale",
        "replicationcontrollers/status",
        "resourcequotas",
        "resourcequotas/status",
        "serviceaccounts",
        "services",
        "services/status",
    ];
    let apps = [
        "controllerrevisions",
        "daemonsets",
        "daemonsets/status",
        "deployments",
        "deployments/scale",
        "deployments/status",
        "replicasets",
        "replicasets/scale",
        "replicasets/status",
        "statefulsets",
        "statefulsets/scale",
        "statefulsets/status",
    ];
    let batch = ["cronjobs", "cronjobs/status", "jobs", "jobs/status"];
    let networking = ["ingresses", "ingresses/status", "networkpolicies"];
    let policy = ["poddisruptionbudgets", "poddisruptionbudgets/status"];
    json!([
        rule(&[""], &core, &READ),
        rule(&["", "events.k8s.io"], &["events"], &READ),
        rule(&["apps"], &apps, &READ),
        rule(&["batch"], &batch, &READ),
        rule(&["policy"], &policy, &READ),
        rule(&["networking.k8s.io"], &networking, &READ),
    ])
}
