//! Finds the root cause in an explanation tree.

use jiff::Timestamp;

use super::node::{Node, State};
use super::reasons;

/// The node to investigate first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause<'a> {
    /// The node.
    pub node: &'a Node,
    /// The cluster it belongs to, if any.
    pub cluster: Option<&'a str>,
}

/// Ranks a node as a root cause, lowest first. Returns `None` if the node itself is healthy, even
/// if its children are not.
fn rank(node: &Node) -> Option<u8> {
    if node.reason.is_empty() {
        return None;
    }
    match (node.own_state, node.reason.as_str()) {
        (State::Ok, _) => None,
        // These wait for other nodes.
        (_, reasons::WAITS_FOR_TURN | reasons::WAITS_FOR_SOAK | reasons::ROLLOUT_STOPPED) => {
            Some(3)
        }
        (State::Failed, _) => Some(0),
        // A pause does not resolve by itself.
        (_, reasons::PAUSED) | (State::Unknown, _) => Some(1),
        (State::Waiting, _) => Some(2),
    }
}

/// Finds the root cause, or returns `None` if the tree is healthy.
///
/// Failed nodes rank first, then unknown or paused ones, then pending ones, then those waiting for
/// others. Ties go to a node that affects all clusters, then the oldest, then the first.
pub fn first_cause(root: &Node) -> Option<Cause<'_>> {
    let mut best: Option<(Key, Cause<'_>)> = None;
    visit(root, None, &mut best);
    let (_, mut cause) = best?;
    // A child of the same rank is more specific.
    while let Some(child) = cause
        .node
        .children
        .iter()
        .filter(|child| rank(child).is_some() && rank(child) == rank(cause.node))
        .min_by_key(|child| child.since.unwrap_or(Timestamp::MAX))
    {
        cause = Cause {
            node: child,
            cluster: cluster_of(child).or(cause.cluster),
        };
    }
    Some(cause)
}

/// Sort key: rank, whether only one cluster is affected, and start time.
type Key = (u8, bool, Timestamp);

fn visit<'a>(node: &'a Node, cluster: Option<&'a str>, best: &mut Option<(Key, Cause<'a>)>) {
    let cluster = cluster_of(node).or(cluster);
    if let Some(rank) = rank(node) {
        let key = (
            rank,
            cluster.is_some(),
            node.since.unwrap_or(Timestamp::MAX),
        );
        if best.as_ref().is_none_or(|(known, _)| key < *known) {
            *best = Some((key, Cause { node, cluster }));
        }
    }
    for child in &node.children {
        visit(child, cluster, best);
    }
}

fn cluster_of(node: &Node) -> Option<&str> {
    match node.kind.as_str() {
        "ManagedCluster" => Some(&node.name),
        "ManifestWork" => Some(&node.namespace),
        _ => None,
    }
}
