//! Nodes of the explanation tree.

use std::fmt;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_fleet::replicaset::ClusterState;
use serde::Serialize;

/// The state of an object, ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Healthy.
    #[default]
    Ok,
    /// Not finished yet.
    Waiting,
    /// The state cannot be determined.
    Unknown,
    /// An error occurred.
    Failed,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Waiting => "waiting",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        })
    }
}

/// The state of one object, ignoring its children.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeState {
    /// The object's state.
    pub state: State,
    /// A condition's reason or one of [`super::reasons`]. Empty if healthy.
    pub reason: String,
    /// Human-readable message.
    pub message: String,
    /// When the state began, if known.
    pub since: Option<Timestamp>,
}

impl NodeState {
    /// Creates a verdict without a timestamp.
    pub fn new(state: State, reason: &str, message: impl Into<String>) -> Self {
        Self {
            state,
            reason: reason.to_owned(),
            message: message.into(),
            since: None,
        }
    }

    /// Creates a verdict with a condition's reason, message and transition time.
    pub fn from_condition(state: State, condition: &Condition) -> Self {
        let message = if condition.message.is_empty() {
            format!("{} is {}", condition.type_, condition.status)
        } else {
            condition.message.clone()
        };
        Self::new(state, &condition.reason, message).since(condition.last_transition_time.0)
    }

    /// Sets when the state began.
    #[must_use]
    pub fn since(mut self, since: impl Into<Option<Timestamp>>) -> Self {
        self.since = since.into();
        self
    }

    /// Returns whether the object is healthy.
    pub const fn is_ok(&self) -> bool {
        matches!(self.state, State::Ok)
    }
}

/// An object with its state and children.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Kind of the object.
    pub kind: String,
    /// The namespace. Empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name.
    pub name: String,
    /// The worst state of this node and its descendants.
    pub state: State,
    /// The state of this node alone.
    pub own_state: State,
    /// For a cluster of a set, the state that the lists of clusters show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_state: Option<ClusterState>,
    /// Machine-readable reason for `own_state`. Empty if the node itself is healthy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Human-readable message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When the state began, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Names of the clusters that must go first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// Problems that do not block progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Child nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<Self>,
}

/// Formats as `Deployment default/web`.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.kind)?;
        if !self.namespace.is_empty() {
            write!(f, "{}/", self.namespace)?;
        }
        f.write_str(&self.name)
    }
}

impl Node {
    /// Keeps the clusters of a set's tree that `is_wanted` accepts, worst first, and at most `limit` of
    /// them in each placement. Returns how many it accepted.
    pub fn narrow(&mut self, limit: usize, is_wanted: impl Fn(&Self) -> bool) -> usize {
        let narrow = |placement: &mut Self| {
            let clusters = &mut placement.children;
            clusters.retain(&is_wanted);
            clusters.sort_by_key(|cluster| std::cmp::Reverse(cluster.cluster_state));
            let accepted = clusters.len();
            clusters.truncate(limit);
            accepted
        };
        self.children.iter_mut().map(narrow).sum()
    }

    /// Returns the one word for the node. A cluster has that of the lists of clusters, unless the tree
    /// knows of something worse.
    pub fn shown_state(&self) -> ClusterState {
        match (self.state, self.cluster_state) {
            (State::Waiting, Some(ClusterState::Behind)) => ClusterState::Behind,
            (own, listed) => ClusterState::from(own).max(listed.unwrap_or_default()),
        }
    }

    /// Creates a healthy node without children.
    pub(super) fn new(
        kind: impl Into<String>,
        namespace: impl Into<String>,
        name: impl Into<String>,
    ) -> Self {
        Self {
            kind: kind.into(),
            namespace: namespace.into(),
            name: name.into(),
            state: State::Ok,
            own_state: State::Ok,
            cluster_state: None,
            reason: String::new(),
            message: String::new(),
            since: None,
            waits_for: Vec::new(),
            warnings: Vec::new(),
            children: Vec::new(),
        }
    }

    /// Sets the node's own verdict.
    pub(super) fn with_verdict(mut self, verdict: NodeState) -> Self {
        self.state = self.state.max(verdict.state);
        self.own_state = verdict.state;
        self.reason = verdict.reason;
        self.message = verdict.message;
        self.since = verdict.since;
        self
    }

    /// Sets the children and merges their worst state into the node's.
    pub(super) fn with_children(mut self, children: Vec<Self>) -> Self {
        let worst = children.iter().map(|child| child.state).max();
        self.state = self.state.max(worst.unwrap_or_default());
        self.children = children;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_never_looks_better_than_in_the_lists() {
        for (own, listed, expected) in [
            (State::Waiting, ClusterState::Unknown, ClusterState::Unknown),
            (State::Waiting, ClusterState::Failed, ClusterState::Failed),
            (State::Waiting, ClusterState::Behind, ClusterState::Behind),
            (State::Failed, ClusterState::Unknown, ClusterState::Failed),
        ] {
            let verdict = NodeState::new(own, "R", "");
            let mut node = Node::new("ManagedCluster", "", "c1").with_verdict(verdict);
            node.cluster_state = Some(listed);
            assert_eq!(node.shown_state(), expected);
        }
    }
}
