//! The clusters that have a counted work and an offline agent.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};

use super::counts::{Counts, PackedCounts};
use super::phrases::{OFFLINE_SINCE, UNKNOWN_IN};
use super::wording::format_time;

/// Kept up to date cluster by cluster, so that a status need not visit them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unknown {
    /// What each adds to the set's totals, by the time at which it went offline.
    clusters: BTreeMap<(Timestamp, ClusterName), PackedCounts>,
    /// Number of those whose last reported state was available.
    pub(crate) available: u32,
    /// Number of those that had succeeded with the template.
    pub(crate) succeeded: u32,
    /// Number of those that were retrying a failed apply.
    pub(crate) retrying: u32,
}

impl Unknown {
    /// Records what an offline cluster contributes to the set's totals.
    pub(crate) fn set(&mut self, cluster: &ClusterName, since: Timestamp, counts: Counts) {
        let key = (since, cluster.clone());
        let before = self.clusters.remove(&key).unwrap_or_default().unpack();
        self.available -= before.available;
        self.succeeded -= before.succeeded;
        self.retrying -= before.retrying;
        if counts.total > 0 {
            self.available += counts.available;
            self.succeeded += counts.succeeded;
            self.retrying += counts.retrying;
            self.clusters.insert(key, PackedCounts::pack(counts));
        }
    }

    pub(crate) fn number(&self) -> usize {
        self.clusters.len()
    }

    /// Names the cluster that has been offline longest.
    pub(crate) fn blocker(&self) -> Option<Blocker> {
        let (since, cluster) = self.clusters.keys().next()?;
        let number = self.number();
        let others = match number - 1 {
            0 => String::new(),
            others => format!("and {others} more "),
        };
        // Use a timestamp rather than a duration to keep the message stable.
        let message = format!(
            "{UNKNOWN_IN}{number}: the agent of {cluster} {others}{OFFLINE_SINCE} {}",
            format_time(*since)
        );
        let mut blocker = Blocker::new(BlockerReason::AgentOffline, message);
        blocker.since = Some(Time(*since));
        let all = (self.clusters.keys()).map(|(since, name)| (&**name, Some(Time(*since))));
        Some(
            blocker
                .with_name(cluster)
                .with_others(all)
                .with_count(number),
        )
    }
}
