//! The failures that only the view of a set's controller has, such as a missed deadline.

use std::collections::{BTreeMap, BTreeSet};

use muster_fleet::replicaset::{ClusterState, Progress};

use super::{ClusterRow, Fleet, Id, SetLine};
use crate::explain::{FetchedSet, Node, NodeState, State, explain_set, first_cause};

/// The failed clusters of one set, each with its cause.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Failures {
    failed: BTreeMap<String, NodeState>,
    /// The paused ones. A work that was edited by hand keeps the number of its release, so only the
    /// view knows that a pause keeps it out of date.
    paused: BTreeSet<String>,
    /// The ones that are behind. A work with earlier values has the newest release too.
    behind: BTreeSet<String>,
}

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
        let (failed, others): (Vec<&Node>, Vec<&Node>) =
            clusters.partition(|it| it.cluster_state == Some(ClusterState::Failed));
        let names = |state: ClusterState| -> BTreeSet<String> {
            let own = others.iter().filter(|it| it.cluster_state == Some(state));
            own.map(|it| it.name.clone()).collect()
        };
        Self {
            failed: failed.into_iter().map(with_cause).collect(),
            paused: names(ClusterState::Paused),
            behind: names(ClusterState::Behind),
        }
    }

    pub(super) fn cause(&self, cluster: &str) -> Option<&NodeState> {
        self.failed.get(cluster)
    }
}

impl SetLine {
    /// Returns whether the report needs the [`Failures`] of the set.
    pub fn needs_view(&self) -> bool {
        self.progress != Progress::Ready || self.has_unwritten
    }
}

impl Fleet {
    /// Tells the row of a cluster if only the view of a set knows it to be paused or behind.
    pub(super) fn add_lag(&self, id: &Id, row: &mut ClusterRow) {
        let Some((failures, set)) = self.failures.get(id).zip(self.sets.get(id)) else {
            return;
        };
        if failures.paused.contains(&row.name)
            && set.pause.affects(&row.name, true)
            && row.state < ClusterState::Paused
        {
            let since = set.holds.of_cluster(&row.name, None);
            row.take(ClusterState::Paused, since, || {
                format!("set {}/{} is paused or frozen", id.0, id.1)
            });
        } else if failures.behind.contains(&row.name) {
            row.take(ClusterState::Behind, None, || {
                format!("its work of set {}/{} is out of date", id.0, id.1)
            });
        }
    }

    /// Adds what no work has shown to the rows, and the failures to `failed`.
    pub(super) fn add_failures<'a>(
        &'a self,
        is_shown: impl Fn(&Id) -> bool,
        failed: &mut BTreeMap<&'a Id, BTreeSet<&'a str>>,
        rows: &mut BTreeMap<&str, ClusterRow>,
    ) {
        for (id, failures) in self.failures.iter().filter(|it| is_shown(it.0)) {
            for cluster in failures.paused.iter().chain(&failures.behind) {
                if let Some(row) = rows.get_mut(cluster.as_str()) {
                    self.add_lag(id, row);
                }
            }
            for (cluster, cause) in &failures.failed {
                if failed.entry(id).or_default().insert(cluster.as_str())
                    && let Some(row) = rows.get_mut(cluster.as_str())
                {
                    row.merge(&format!("set {}/{}: ", id.0, id.1), cause);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fleet::ClusterLine;

    #[test]
    fn a_cluster_that_only_the_view_knows_to_be_paused_or_behind_is_not_ok() {
        let set = json!({"metadata": {"annotations": {"muster.dev/paused": "true"}}, "spec": {}});
        let (id, mut fleet) = (Id::default(), Fleet::default());
        let set = SetLine::read(&serde_json::from_value(set).unwrap());
        fleet.sets.insert(id.clone(), set);
        for name in ["c1", "c2", "c3"] {
            fleet
                .clusters
                .insert(name.to_owned(), ClusterLine::default());
        }
        let failures = Failures {
            paused: BTreeSet::from(["c2".to_owned()]),
            behind: BTreeSet::from(["c3".to_owned()]),
            ..Failures::default()
        };
        fleet.failures.insert(id, failures);
        let rows = fleet.report(None).clusters;
        let states: Vec<_> = rows.iter().map(|it| (&*it.name, it.state)).collect();
        assert_eq!(
            states,
            [
                ("c2", ClusterState::Paused),
                ("c3", ClusterState::Behind),
                ("c1", ClusterState::Ok)
            ]
        );
    }
}
