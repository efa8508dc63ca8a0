//! What one work contributes to the state of its cluster.

use std::collections::BTreeMap;

use muster_fleet::replicaset::{ClusterState, owner_label};

use super::{ClusterRow, Fleet, Id, WorkLine};
use crate::explain::NodeState;

impl Fleet {
    /// Lets a work decide the state of its cluster's row, and returns the verdict on the work alone.
    pub(super) fn add_work(
        &self,
        owner: Option<&Id>,
        name: &str,
        work: &WorkLine,
        row: &mut ClusterRow,
    ) -> NodeState {
        let line = self.clusters.get(&row.name);
        let is_away = line.is_some_and(|it| !it.agent.is_ok());
        if let Some(id) = owner {
            let last_known = work.before_unreported.filter(|_| is_away);
            self.sets[id].compare(id, last_known.or(Some(work.release)), row);
        }
        let verdict = work.verdict_by_hub_clock(line);
        // As in the view of the set, an old report does not decide the state. The set's row has it.
        if !is_away || owner.is_none() {
            row.merge(&format!("{name}: "), &verdict);
        }
        verdict
    }

    /// Returns the state of each work with its cause, in the order of the works. For a work of a set,
    /// that is the state which the report would give its cluster if that had no other work.
    pub fn work_states(&self) -> Vec<(ClusterState, String)> {
        let sets = self.sets.keys().map(|id| (owner_label(&id.0, &id.1), id));
        let sets: BTreeMap<String, &Id> = sets.collect();
        let mut all = Vec::new();
        for ((cluster, name), work) in &self.works {
            let mut state = ClusterState::from(work.verdict.state);
            let mut message = work.verdict.message.clone();
            if let Some(&id) = sets.get(&work.owner) {
                let mut row = ClusterRow::new(cluster, self.clusters.get(cluster));
                self.add_work(Some(id), name, work, &mut row);
                self.add_lag(id, &mut row);
                let cause = self.failures.get(id).and_then(|it| it.cause(cluster));
                if let Some(cause) = cause.filter(|_| state != ClusterState::Failed) {
                    row.merge("", cause);
                }
                if row.state != state {
                    (state, message) = (row.state, row.message);
                }
            }
            all.push((state, message));
        }
        all
    }
}
