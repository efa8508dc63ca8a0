//! What the sets and placements of a namespace may use: which clusters, and with whose rights.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use muster_api::constants::{EXECUTOR_LABEL, TEAM_LABEL, WORK_GROUP_NAME};
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::annotations::KEEP_ANNOTATION;
use muster_contract::objects::DEFAULT_EXECUTOR;
use serde_json::{Value, json};

use crate::cluster_sets::Membership;

/// The namespace of the sets that create the teams' executors on their clusters.
pub const EXECUTORS_NAMESPACE: &str = "muster-teams";
/// The name of the Role that members have in their team's namespace, and of its RoleBinding.
pub const MEMBER_ROLE: &str = "muster-team";
/// The levels of Pod Security.
pub const POD_SECURITY_LEVELS: [&str; 3] = ["privileged", DEFAULT_POD_SECURITY, "restricted"];
/// The level of a new team. It keeps a pod from reaching its node.
pub const DEFAULT_POD_SECURITY: &str = "baseline";
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
const CLUSTER_GROUP: &str = "cluster.open-cluster-management.io";
const RBAC: &str = "rbac.authorization.k8s.io/v1";

/// The limits of all namespaces at one moment.
#[derive(Debug, Default)]
pub struct TeamRules {
    /// Which cluster sets a cluster is in.
    pub membership: Membership,
    /// Which of those a namespace may use.
    pub bindings: Bindings,
    /// The value of [`EXECUTOR_LABEL`] by namespace.
    pub executors: HashMap<String, String>,
}

/// The ManagedClusterSetBindings of a hub.
#[derive(Debug, Default)]
pub struct Bindings {
    /// The namespaces of each cluster set that has any.
    namespaces: BTreeMap<String, BTreeSet<String>>,
    is_strict: bool,
    /// The teams, if a binding confines its own namespace instead of closing its clusters to the others.
    teams: Option<BTreeSet<String>>,
}

impl Bindings {
    /// Takes the namespace and the cluster set of each binding. With `is_strict`, a cluster whose
    /// sets have no binding is closed to all namespaces, instead of open.
    pub fn new(all: impl IntoIterator<Item = (String, String)>, is_strict: bool) -> Self {
        let mut namespaces = BTreeMap::<_, BTreeSet<_>>::new();
        for (namespace, set) in all {
            namespaces.entry(set).or_default().insert(namespace);
        }
        Self {
            namespaces,
            is_strict,
            teams: None,
        }
    }

    /// Keeps the namespaces that have a binding, and these, off the clusters that they have not bound.
    /// The others may use all clusters.
    pub fn confine_teams(&mut self, labelled: impl IntoIterator<Item = String>) {
        let bound = self.namespaces.values().flatten().cloned();
        self.teams = Some(bound.chain(labelled).collect());
    }

    /// Returns whether any cluster may be closed to any namespace.
    pub fn restricts(&self) -> bool {
        self.is_strict || !self.namespaces.is_empty() || self.teams.iter().any(|it| !it.is_empty())
    }

    /// Returns whether a namespace may use a cluster that is in these sets.
    pub fn allows(&self, namespace: &str, sets: &[String]) -> bool {
        let mut bound = sets
            .iter()
            .filter_map(|set| self.namespaces.get(set))
            .peekable();
        let needs_binding = match &self.teams {
            Some(teams) => teams.contains(namespace),
            None => bound.peek().is_some(),
        };
        !(needs_binding || self.is_strict) || bound.any(|it| it.contains(namespace))
    }
}

/// Returns the `executor` of a work for a value of [`EXECUTOR_LABEL`].
pub fn executor(label: &str) -> Value {
    let (namespace, name) = label.split_once('.').unwrap_or((label, DEFAULT_EXECUTOR));
    json!({"subject": {"type": "ServiceAccount",
        "serviceAccount": {"namespace": namespace, "name": name}}})
}

/// Whose rights the works of a team have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Executor {
    /// Those of the agents.
    None,
    /// Those of an administrator of one namespace, which has the team's name. A set creates it.
    Own,
    /// Those of the service account with this value of [`EXECUTOR_LABEL`].
    Existing(String),
}

/// A team, for `muster team create`.
#[derive(Debug)]
pub struct Team<'a> {
    /// The name of its namespace.
    pub name: &'a str,
    /// The cluster sets that it may use.
    pub cluster_sets: &'a [String],
    /// The kind and name of each RBAC subject.
    pub members: Vec<(&'static str, String)>,
    /// Its rights on the clusters.
    pub executor: Executor,
    /// The level that its namespace on the clusters enforces, with [`Executor::Own`].
    pub pod_security: Option<&'a str>,
}

impl Team<'_> {
    /// Returns its objects on the hub. The members get their rights last.
    pub fn objects(&self) -> Vec<Value> {
        let mut own = namespace(self.name);
        own["metadata"]["labels"] = json!({TEAM_LABEL: "true"});
        let mut all = Vec::new();
        match &self.executor {
            Executor::None => {}
            Executor::Existing(label) => own["metadata"]["labels"][EXECUTOR_LABEL] = json!(label),
            Executor::Own => {
                own["metadata"]["labels"][EXECUTOR_LABEL] = json!(self.name);
                all.push(namespace(EXECUTORS_NAMESPACE));
                all.extend(self.bindings(EXECUTORS_NAMESPACE));
                all.extend(self.executor_set());
            }
        }
        all.push(own);
        all.extend(self.bindings(self.name));
        all.extend(self.rights());
        all
    }

    fn bindings(&self, namespace: &str) -> impl Iterator<Item = Value> {
        self.cluster_sets.iter().map(move |set| {
            json!({"apiVersion": format!("{CLUSTER_GROUP}/v1beta2"), "kind": "ManagedClusterSetBinding",
                "metadata": {"namespace": namespace, "name": set}, "spec": {"clusterSet": set}})
        })
    }

    fn executor_set(&self) -> [Value; 2] {
        // All three stay on a cluster that leaves, where the team's works need them to remove their
        // objects. Nothing orders the removal of this set after theirs.
        let keep = json!({KEEP_ANNOTATION: "true"});
        let mut home = namespace(self.name);
        home["metadata"]["annotations"] = keep.clone();
        if let Some(level) = self.pod_security {
            home["metadata"]["labels"] = json!({POD_SECURITY_LABEL: level});
        }
        let named = json!({"namespace": self.name, "name": DEFAULT_EXECUTOR, "annotations": keep});
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": named});
        let binding = json!({"apiVersion": RBAC, "kind": "RoleBinding", "metadata": named,
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": self.name, "name": DEFAULT_EXECUTOR}]});
        let metadata = json!({"namespace": EXECUTORS_NAMESPACE, "name": self.name});
        // A placement of the team may tolerate any taint.
        let tolerations = [json!({"operator": "Exists"})];
        [
            json!({"apiVersion": format!("{CLUSTER_GROUP}/v1beta1"), "kind": "Placement", "metadata": metadata,
                "spec": {"clusterSets": self.cluster_sets, "tolerations": tolerations}}),
            json!({"apiVersion": format!("{WORK_GROUP_NAME}/v1alpha1"), "kind": "ManifestWorkReplicaSet",
                "metadata": metadata, "spec": {"placementRefs": [{"name": self.name}],
                    "manifestWorkTemplate": {"workload": {"manifests": [home, account, binding]}}}}),
        ]
    }

    fn rights(&self) -> [Value; 2] {
        const READ: &[&str] = &["get", "list", "watch"];
        const WRITE: &[&str] = &[
            "get", "list", "watch", "create", "update", "patch", "delete",
        ];
        let rules = [
            (WORK_GROUP_NAME, "manifestworkreplicasets", WRITE),
            (CLUSTER_GROUP, "placements", WRITE),
            (CLUSTER_GROUP, "placementdecisions", READ),
            (CLUSTER_GROUP, "managedclustersetbindings", READ),
            (CLUSTER_GROUP, "managedclusters/objects", &["get"]),
            (CLUSTER_GROUP, "managedclusters/logs", &["get"]),
            // Without `list`, a member cannot find the answers of another.
            (
                "muster.dev",
                "fleetqueries",
                &["create", "get", "patch", "delete"],
            ),
            ("apps", "controllerrevisions", WRITE),
            ("", "secrets", WRITE),
            ("", "events", READ),
            ("", "namespaces", &["get"]),
        ];
        let rules = rules.map(|(group, resource, verbs)| {
            json!({"apiGroups": [group], "resources": [resource], "verbs": verbs})
        });
        let group = "rbac.authorization.k8s.io";
        let subjects = self.members.iter();
        let subjects =
            subjects.map(|(kind, name)| json!({"apiGroup": group, "kind": kind, "name": name}));
        let metadata = json!({"namespace": self.name, "name": MEMBER_ROLE});
        [
            json!({"apiVersion": RBAC, "kind": "Role", "metadata": metadata, "rules": rules}),
            json!({"apiVersion": RBAC, "kind": "RoleBinding", "metadata": metadata,
                "roleRef": {"apiGroup": group, "kind": "Role", "name": MEMBER_ROLE},
                "subjects": subjects.collect::<Vec<_>>()}),
        ]
    }
}

/// Returns the level of Pod Security in the set that creates a team's executor.
pub fn pod_security(set: &ManifestWorkReplicaSet) -> Option<String> {
    let manifests = &set.spec.manifest_work_template.workload.manifests;
    let mut all = manifests.iter().filter_map(|it| it.to_value().ok());
    let home = all.find(|it| it["kind"] == "Namespace")?;
    Some(
        home["metadata"]["labels"][POD_SECURITY_LABEL]
            .as_str()?
            .to_owned(),
    )
}

/// Returns the name of a member's service account in [`EXECUTORS_NAMESPACE`].
pub fn member_account(team: &str, member: &str) -> String {
    format!("{team}.{member}")
}

/// Returns the objects that make a service account a member. It is outside the team's namespace,
/// where any member could get its token by writing a Secret.
pub fn member_objects(team: &str, member: &str) -> Vec<Value> {
    let name = member_account(team, member);
    vec![
        namespace(EXECUTORS_NAMESPACE),
        json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"namespace": EXECUTORS_NAMESPACE, "name": name}}),
        json!({"apiVersion": RBAC, "kind": "RoleBinding",
            "metadata": {"namespace": team, "name": format!("muster-member-{member}")},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": MEMBER_ROLE},
            "subjects": [{"kind": "ServiceAccount", "namespace": EXECUTORS_NAMESPACE, "name": name}]}),
    ]
}

fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_team_is_confined_and_nobody_else() {
        let mut bindings = Bindings::new([("shop".to_owned(), "red".to_owned())], false);
        bindings.confine_teams(["unbound".to_owned()]);
        for (namespace, expected) in [
            ("shop", [true, false]),
            ("unbound", [false; 2]),
            ("default", [true; 2]),
        ] {
            let allows = ["red", "blue"].map(|set| bindings.allows(namespace, &[set.to_owned()]));
            assert_eq!(allows, expected, "{namespace}");
        }
    }

    #[test]
    fn a_bound_cluster_is_closed_to_other_namespaces() {
        // Bindings, the cluster's sets, and whether team a may use it without and with strictness.
        for (bindings, sets, expected) in [
            (&[][..], "global red", [true, false]),
            (&[("b", "blue")], "global red", [true, false]),
            (&[("b", "red")], "global red", [false, false]),
            (&[("b", "red"), ("a", "blue")], "global red", [false, false]),
            (&[("b", "red"), ("a", "red")], "global red", [true, true]),
            (&[("b", "red"), ("a", "global")], "global red", [true, true]),
            (&[("b", "global")], "global red", [false, false]),
        ] {
            let sets: Vec<_> = sets.split(' ').map(str::to_owned).collect();
            let allows = [false, true].map(|is_strict| {
                let all = bindings.iter().map(|(a, b)| ((*a).into(), (*b).into()));
                Bindings::new(all, is_strict).allows("a", &sets)
            });
            assert_eq!(allows, expected, "{bindings:?}");
        }
    }
}
