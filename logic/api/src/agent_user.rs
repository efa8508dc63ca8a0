//! The user names in the certificates of agents, as OCM's registration issues them.

/// Precedes `CLUSTER:AGENT` in a user name, and `CLUSTER` in a group.
pub const PREFIX: &str = "system:open-cluster-management:";

/// Returns the cluster of an agent's user name, or `None` for any other user.
pub fn cluster_of(user: &str) -> Option<&str> {
    let (cluster, agent) = user.strip_prefix(PREFIX)?.split_once(':')?;
    (!cluster.is_empty() && !agent.is_empty() && !agent.contains(':')).then_some(cluster)
}
