//! Decides which clusters count as offline.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;

use crate::Agents;
use crate::managed_clusters::ClusterView;

/// The router and each set visit all offline clusters for an update. Without a cooldown that grows
/// with their number, an outage of the fleet would take quadratic time.
const COOLDOWN_PER_CLUSTER: Duration = Duration::from_micros(50);
const MAX_COOLDOWN: Duration = Duration::from_secs(1);

/// The clusters that are offline at one moment.
#[derive(Debug)]
pub(super) struct OfflineClusters {
    /// When each went offline.
    pub(super) since: BTreeMap<ClusterName, Timestamp>,
    /// The time until the next disconnected agent starts to count as offline.
    pub(super) next_change: Option<Duration>,
    /// How long to collect changes before computing this again.
    pub(super) cooldown: Duration,
}

impl OfflineClusters {
    /// Finds agents that have been disconnected for `grace`, and unavailable ManagedClusters. A
    /// connected agent overrides the conditions of its ManagedCluster.
    pub(super) fn find(
        agents: Option<&Agents>,
        clusters: &HashMap<ClusterName, ClusterView>,
        grace: Duration,
    ) -> Self {
        let no_agents = Agents::new();
        let (agents, now) = (agents.unwrap_or(&no_agents), Timestamp::now());
        let mut since: BTreeMap<_, _> = clusters
            .iter()
            .filter(|(name, _)| agents.get(*name).is_none_or(|agent| !agent.connected))
            .filter_map(|(name, cluster)| Some((name.clone(), cluster.offline_since?)))
            .collect();
        let mut next_change: Option<Duration> = None;
        for (name, agent) in agents.iter().filter(|(_, agent)| !agent.connected) {
            let elapsed = Duration::try_from(now.duration_since(agent.since)).unwrap_or_default();
            let remaining = grace.saturating_sub(elapsed);
            if remaining.is_zero() {
                since.insert(name.clone(), agent.since);
            } else {
                next_change = Some(next_change.map_or(remaining, |next| next.min(remaining)));
            }
        }
        let visited = u32::try_from(agents.len().max(clusters.len())).unwrap_or(u32::MAX);
        Self {
            since,
            next_change,
            cooldown: MAX_COOLDOWN.min(COOLDOWN_PER_CLUSTER * visited),
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_workclient::events::AgentPresence;

    use super::*;

    #[test]
    fn the_cooldown_grows_with_the_fleet_up_to_a_second() {
        let agent = |n| {
            let (connected, since) = (true, Timestamp::UNIX_EPOCH);
            (format!("c{n}").into(), AgentPresence { connected, since })
        };
        for (count, millis) in [(0, 0), (1_000, 50), (30_000, 1_000)] {
            let agents = (0..count).map(agent).collect();
            let offline = OfflineClusters::find(Some(&agents), &HashMap::new(), Duration::ZERO);
            assert_eq!(offline.cooldown, Duration::from_millis(millis));
        }
    }
}
