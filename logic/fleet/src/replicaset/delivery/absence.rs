//! Decides which clusters are deferred, because they are offline or outside their maintenance
//! window, and says why.

use std::collections::BTreeMap;

use muster_api::ClusterName;
use muster_api::constants as names;
use muster_api::set_options::OfflinePolicy;

use super::transit::Leg;
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::replicaset::status::problems::one_line;
use crate::replicaset::status::wording::{clusters, format_time};
use crate::rollout::{Absence, Rollout, RolloutPhase, WindowState};

/// The most deferred clusters that a status names.
const MAX_NAMED: usize = 10;

impl ReplicaSet {
    /// Returns the state of a cluster's windows, if they count.
    pub(crate) fn window(&self, cluster: &str) -> Option<&WindowState> {
        self.windows
            .get(cluster)
            .filter(|_| !self.policy.skips_windows)
    }

    /// Describes the window that holds back changes in a cluster, if one does.
    pub(crate) fn closed_window(&self, cluster: &str) -> Option<String> {
        match self.window(cluster)? {
            WindowState::Open => None,
            WindowState::Closed(until) => Some(format!(
                "its maintenance window opens at {}",
                format_time(*until)
            )),
            WindowState::Invalid(error) => Some(one_line(&error.to_string())),
        }
    }

    pub(crate) fn absence(&self, cluster: &ClusterName) -> Absence {
        let (is_offline, window) = (self.offline.contains_key(cluster), self.window(cluster));
        let policy = &self.policy.offline;
        Absence {
            // An agent would apply its work whenever it returns, also outside its window.
            defers_start: is_offline && (*policy != OfflinePolicy::Wait || window.is_some())
                || window.is_some_and(|it| *it != WindowState::Open),
            defers_result: is_offline && *policy == OfflinePolicy::CatchUp,
        }
    }

    /// Returns the clusters that may be absent. Some appear twice.
    pub(crate) fn absences(&self) -> Vec<(ClusterName, Absence)> {
        let all = self.offline.keys().chain(self.windows.keys());
        all.map(|it| (it.clone(), self.absence(it))).collect()
    }

    /// Returns whether the set is ready without its paused clusters, as it is without deferred ones.
    pub(crate) fn passes_paused_clusters(&self) -> bool {
        self.policy.is_guarded() && self.barred.is_empty()
    }

    /// Returns why a cluster is deferred, if it is.
    pub fn deferral(&self, cluster: &str) -> Option<String> {
        (self.phase_of(cluster)? == RolloutPhase::Deferred).then(|| self.describe_absence(cluster))
    }

    fn describe_absence(&self, cluster: &str) -> String {
        match (
            self.offline.contains_key(cluster),
            self.closed_window(cluster),
        ) {
            _ if self.pause.frozen.contains(cluster) => "frozen".to_owned(),
            _ if self.is_held(cluster) => "paused".to_owned(),
            (true, Some(window)) => format!("offline, and {window}"),
            (false, Some(window)) => window,
            (true, None) => "offline".to_owned(),
            (false, None) => "it waits for another set".to_owned(),
        }
    }

    /// Returns the reason and the message of the condition that names the clusters which will follow.
    pub(crate) fn deferred_clusters(&self) -> Option<(&'static str, String)> {
        let (tally, is_halted) = (self.tally(), self.is_halted());
        let with_paused = self.passes_paused_clusters();
        let number = if is_halted {
            self.transit.at(Leg::Postponed).len()
        } else {
            (tally.deferred + if with_paused { tally.held } else { 0 }) as usize
        };
        if number == 0 || self.hub_state.deleting {
            return None;
        }
        let is_deferred = |it: &&ClusterName| self.phase_of(it) == Some(RolloutPhase::Deferred);
        let has_invalid_window = |it: &&ClusterName| {
            !is_halted
                && self.invalid_windows.contains(*it)
                && self.window(it).is_some()
                && is_deferred(it)
        };
        let mut invalid = self
            .invalid_windows
            .iter()
            .filter(has_invalid_window)
            .peekable();
        let reason = match invalid.peek() {
            Some(_) => names::REASON_INVALID_WINDOW,
            None => names::REASON_CATCH_UP_PENDING,
        };
        let rollouts = || {
            self.placements
                .values()
                .filter_map(Placement::rollout)
                .filter(|_| !is_halted)
        };
        let others = (rollouts().flat_map(Rollout::deferred))
            .chain(rollouts().filter(|_| with_paused).flat_map(Rollout::held))
            .chain(self.transit.at(Leg::Postponed).filter(|_| is_halted));
        let all = invalid.chain(others.filter(|it| !has_invalid_window(it)));
        let describe = |it: &ClusterName| format!("{it} ({})", self.describe_absence(it));
        let mut named: Vec<_> = all.take(MAX_NAMED).map(describe).collect();
        let more = number.saturating_sub(named.len());
        named.extend((more > 0).then(|| format!("and {more} more")));
        let message = format!("{} will follow: {}", clusters(number), named.join(", "));
        Some((reason, message))
    }
}

/// Returns the clusters whose entries differ.
pub(crate) fn differences<T: PartialEq>(
    before: &BTreeMap<ClusterName, T>,
    now: &BTreeMap<ClusterName, T>,
) -> Vec<ClusterName> {
    let changed = now
        .iter()
        .filter(|(cluster, it)| before.get(*cluster) != Some(*it));
    let gone = before.keys().filter(|cluster| !now.contains_key(*cluster));
    changed
        .map(|(cluster, _)| cluster)
        .chain(gone)
        .cloned()
        .collect()
}
