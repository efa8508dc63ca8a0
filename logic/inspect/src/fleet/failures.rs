//! The failures that only the view of a set's controller has, such as a missed deadline.

use std::collections::{BTreeMap, BTreeSet};

use muster_fleet::replicaset::{ClusterState, Progress};

use super::{ClusterRow, Fleet, Id, SetLine};
use crate::explain::{FetchedSet, Node, NodeState, State, explain_set, first_cause};

/// The failed clusters of one set, each with its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failures(BTreeMap<String, NodeState>);

impl Failures {
    /// Runs the controller of the set.
    pub fn of(fetched: &FetchedSet) -> Self {
        let with_cause = |cluster: &Node| {
            let node = match first_cause(cluster) {
                Some(cause) if cluster.own_state != State::Failed => cause.node,
                _ => cluster,
            };
            let cause = NodeState::new(State::Failed, &node.reason, &*node.message);
            (cluster.name.clone(), cause.since(node.since))
        };
        let tree = explain_set(fetched);
        let clusters = tree.children.iter().flat_map(|it| &it.children);
        let failed = clusters.filter(|it| it.cluster_state == Some(ClusterState::Failed));
        Self(failed.map(with_cause).collect())
    }
}

impl SetLine {
    /// Returns whether the report needs the [`Failures`] of the set.
    pub fn needs_view(&self) -> bool {
        self.progress != Progress::Ready || self.has_unwritten
    }
}

impl Fleet {
    /// Adds the failures that no work has shown to the rows of their clusters, and to `failed`.
    pub(super) fn add_failures<'a>(
        &'a self,
        is_shown: impl Fn(&Id) -> bool,
        failed: &mut BTreeMap<&'a Id, BTreeSet<&'a str>>,
        rows: &mut BTreeMap<&str, ClusterRow>,
    ) {
        for (id, failures) in self.failures.iter().filter(|it| is_shown(it.0)) {
            for (cluster, cause) in &failures.0 {
                if failed.entry(id).or_default().insert(cluster.as_str())
                    && let Some(row) = rows.get_mut(cluster.as_str())
                {
                    row.merge(&format!("set {}/{}: ", id.0, id.1), cause);
                }
            }
        }
    }
}
