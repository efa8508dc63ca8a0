//! Finds the custom resources whose operator leaves a set, going by the manifests.
//!
//! An operator is a workload whose service account the manifests allow to change the resource. If the
//! manifests have the CRD but no such role, any workload may be the operator.

use serde_json::Value;

use crate::protection::is_custom;
use muster_contract::consent::key_of;
use muster_contract::manifest::Gvk;

const WORKLOADS: [&str; 3] = ["Deployment", "StatefulSet", "DaemonSet"];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_workload(manifest: &Value) -> bool {
    let gvk = Gvk::of(manifest);
    gvk.group == "apps" && WORKLOADS.contains(&gvk.kind)
}

/// Returns whether a manifest is a role that may change objects of a group.
fn manages(role: &Value, group: &str) -> bool {
    items(&role["rules"]).any(|rule| {
        items(&rule["apiGroups"]).any(|it| it == group)
            && items(&rule["verbs"]).any(|it| it == "*" || it == "update" || it == "patch")
    })
}

/// Returns whether a manifest gives a role to the service account of a workload.
fn binds(binding: &Value, role: &Value, workload: &Value) -> bool {
    let account = workload["spec"]["template"]["spec"]["serviceAccountName"].as_str();
    binding["roleRef"]["kind"] == role["kind"]
        && binding["roleRef"]["name"] == role["metadata"]["name"]
        && items(&binding["subjects"])
            .any(|it| it["kind"] == "ServiceAccount" && it["name"] == account.unwrap_or("default"))
}

/// Returns the keys of the workloads among `leaving` that may be the operator of a group. `old` and
/// `new` are all manifests before and after the change.
pub fn leaving_operators(
    group: &str,
    old: &[&Value],
    new: &[&Value],
    leaving: &[&Value],
) -> Vec<String> {
    if !is_custom(group) {
        return Vec::new();
    }
    let roles: Vec<_> = old.iter().filter(|it| manages(it, group)).collect();
    let defines =
        |it: &&Value| it["kind"] == "CustomResourceDefinition" && it["spec"]["group"] == group;
    let is_operator = |workload: &&&Value| match roles[..] {
        _ if !is_workload(workload) => false,
        [] => old.iter().any(defines),
        _ => (roles.iter()).any(|role| old.iter().any(|it| binds(it, role, workload))),
    };
    // A workload that the same change adds may be the operator under a new name.
    let is_replaced = new.iter().filter(is_operator).any(|workload| {
        let key = key_of(workload);
        !old.iter().any(|it| is_workload(it) && key_of(it) == key)
    });
    let operators = leaving.iter().filter(is_operator).filter(|_| !is_replaced);
    operators.map(|it| key_of(it)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workload(name: &str, account: &str) -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"template": {"spec": {"serviceAccountName": account}}}})
    }

    #[test]
    fn an_operator_is_known_by_its_role_or_else_by_the_crd() {
        let (web, operator) = (workload("web", "web"), workload("operator", "manager"));
        let renamed = workload("renamed", "manager");
        let crd = json!({"kind": "CustomResourceDefinition", "spec": {"group": "a.org"}});
        let role = json!({"kind": "ClusterRole", "metadata": {"name": "r"},
            "rules": [{"apiGroups": ["a.org"], "verbs": ["get", "patch"]}]});
        let binding = json!({"roleRef": {"kind": "ClusterRole", "name": "r"},
            "subjects": [{"kind": "ServiceAccount", "name": "manager"}]});
        let found = |more: &[&Value], new: &[&Value]| {
            let leaving = [&web, &operator];
            leaving_operators("a.org", &[&leaving, more].concat(), new, &leaving)
        };
        assert!(found(&[], &[]).is_empty());
        assert_eq!(found(&[&crd], &[]).len(), 2);
        let whole = [&crd, &role, &binding];
        assert_eq!(found(&whole, &[]), ["Deployment.apps operator"]);
        assert!(found(&whole, &[&renamed]).is_empty());
    }
}
