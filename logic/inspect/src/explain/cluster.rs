//! Explains the state of one cluster of a placement.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions::{self, FALSE, TRUE};
use muster_api::constants as names;
use muster_contract::clock::AgentClock;
use muster_fleet::release::{Mark, Pin, Releases, RevisionId};
use muster_fleet::replicaset::{ClusterState, Pause, ReplicaSet};
use muster_fleet::rollout::RolloutPhase;

use super::clock::WorkStart;
use super::node::{Node, NodeState, State};
use super::reasons;
use super::work::{FetchedWork, explain_work};

/// Maximum number of blocking clusters named in a message.
const MAX_NAMED: usize = 3;

/// Returns the verdict on a cluster's agent, based on the ManagedCluster's conditions.
pub fn agent_verdict(cluster: &ManagedCluster) -> NodeState {
    let status = cluster.status.as_ref();
    let conditions = status.map_or(&[][..], |status| &status.conditions);
    let available = conditions::find(conditions, names::MANAGED_CLUSTER_CONDITION_AVAILABLE);
    let Some(found) = available.filter(|found| found.status != TRUE) else {
        return NodeState::default();
    };
    let written = found.last_transition_time.0;
    let created = cluster.metadata.creation_timestamp.as_ref().map(|it| it.0);
    let is_by_agent = found.status == FALSE && found.reason != names::REASON_AGENT_AWAY;
    let corrected = AgentClock::of(cluster).earlier(written, created, None);
    let message = format!("its agent is offline: {}", found.message);
    NodeState::new(State::Unknown, reasons::AGENT_AWAY, message)
        .since(corrected.filter(|_| is_by_agent).unwrap_or(written))
}

/// Explains a work, with its times by the hub's clock.
fn work_node_of(work: &FetchedWork, managed: Option<&ManagedCluster>) -> Node {
    let mut node = explain_work(work);
    let clock = managed.map(AgentClock::of).unwrap_or_default();
    WorkStart::of(&work.metadata).convert(clock, &mut node);
    node
}

/// The clusters that the rest of the placement is waiting for.
#[derive(Debug, Default)]
pub(super) struct ClustersAhead<'a> {
    active: Vec<&'a str>,
    soaking: Vec<&'a str>,
    failed: Vec<&'a str>,
    paused: Vec<&'a str>,
    /// The reason the rollout is stopped, if it is.
    stopped: Option<String>,
}

impl<'a> ClustersAhead<'a> {
    pub(super) fn new(set: &ReplicaSet, clusters: &'a BTreeSet<ClusterName>) -> Self {
        let mut ahead = Self {
            stopped: set.stop_reason(),
            ..Self::default()
        };
        for cluster in clusters {
            match set.phase_of(cluster) {
                Some(RolloutPhase::Started | RolloutPhase::Progressing) => {
                    ahead.active.push(cluster);
                }
                Some(RolloutPhase::Held) => ahead.paused.push(cluster),
                Some(RolloutPhase::Soaking) => ahead.soaking.push(cluster),
                Some(RolloutPhase::Failed | RolloutPhase::TimedOut) => {
                    ahead.failed.push(cluster);
                }
                _ => {}
            }
        }
        ahead
    }
}

/// Why a cluster's work has not been written or deleted yet.
struct PendingWrite {
    verdict: NodeState,
    /// The clusters that block it.
    waits_for: Vec<String>,
}

/// Context shared by all clusters of a placement.
pub(super) struct PlacementContext<'a> {
    /// The hub's state for the set, reconstructed.
    pub(super) set: &'a ReplicaSet,
    /// Hash of the template.
    pub(super) template: Option<[u8; 32]>,
    /// The set is being deleted.
    pub(super) deleting: bool,
    /// The further works of a large set, by cluster.
    pub(super) parts: &'a BTreeMap<&'a str, Vec<&'a FetchedWork>>,
    /// All pauses that affect the set.
    pub(super) pause: &'a Pause,
    /// Pauses from the set's own annotations.
    pub(super) own_pause: &'a Pause,
    /// What the hub knows beyond the works.
    pub(super) blockers: &'a [Blocker],
    /// The clusters that the placement selects.
    pub(super) selected: &'a BTreeSet<ClusterName>,
    /// The selected clusters that block the others.
    pub(super) ahead: ClustersAhead<'a>,
    /// Why no further cluster gets the template, if that has another cause.
    pub(super) held_back: Option<NodeState>,
    /// Whether the clusters of the release have gone back, or are going.
    pub(super) has_gone_back: bool,
}

/// Explains one cluster of a placement.
pub(super) fn cluster_node(
    context: &PlacementContext<'_>,
    cluster: &str,
    work: Option<&FetchedWork>,
    managed: Option<&ManagedCluster>,
) -> Node {
    let work_node = work.map(|it| work_node_of(it, managed));
    let pending_write = context.pending_write(cluster, work);
    let mut waits_for = Vec::new();
    let verdict = if let Some(pending) = pending_write {
        waits_for = pending.waits_for;
        pending.verdict
    } else if let Some(offline) = offline_verdict(cluster, managed, context.blockers)
        && (offline_takes_precedence(work_node.as_ref())
            || context.set.phase_of(cluster) == Some(RolloutPhase::Deferred))
    {
        offline
    } else if context.set.phase_of(cluster) == Some(RolloutPhase::TimedOut) {
        let work = work_node.as_ref().filter(|node| !node.message.is_empty());
        let work = work.map(|node| format!(": {}", node.message));
        let message = format!(
            "it did not succeed within progressDeadline{}",
            work.unwrap_or_default()
        );
        NodeState::new(State::Failed, reasons::TIMED_OUT, message)
            .since(context.set.timed_out_at(cluster))
    } else {
        NodeState::default()
    };
    let parts = context.parts.get(cluster).filter(|_| work.is_some());
    let parts = parts
        .into_iter()
        .flatten()
        .map(|part| work_node_of(part, managed));
    let mut node = Node::new("ManagedCluster", "", cluster)
        .with_verdict(verdict)
        .with_children(work_node.into_iter().chain(parts).collect());
    node.waits_for = waits_for;
    node
}

/// Returns whether to report an offline agent as the cause. A failed work takes precedence, because
/// it failed while the agent was online.
fn offline_takes_precedence(work: Option<&Node>) -> bool {
    work.is_some_and(|work| work.state != State::Failed)
}

impl PlacementContext<'_> {
    /// Returns `None` if no write is pending.
    fn pending_write(&self, cluster: &str, work: Option<&FetchedWork>) -> Option<PendingWrite> {
        if work.is_some_and(|work| work.metadata.deletion_timestamp.is_some()) {
            return None; // the work's own node explains the deletion
        }
        let unblocked = |verdict| {
            Some(PendingWrite {
                verdict,
                waits_for: Vec::new(),
            })
        };
        // Its work may have the template, with values that the cluster has lost.
        if let Some(refusal) = self.refusal(cluster).or(self.lack_of_room(cluster)) {
            return unblocked(refusal);
        }
        let waiting = |reason, message: String| NodeState::new(State::Waiting, reason, message);
        let has_values = !self.set.is_outdated(cluster);
        let current = has_values && work.is_some_and(|work| Some(work.spec_hash) == self.template);
        let barred = BlockerReason::NotBound
            .find_in(self.blockers)
            .filter(|_| !self.deleting);
        let is_settled = current && self.selected.contains(cluster);
        if !is_settled && barred.is_some_and(|it| it.names(cluster)) {
            let message = "it gets no updates, because no ManagedClusterSetBinding admits the \
                           set's namespace";
            return unblocked(waiting(reasons::NOT_BOUND, message.to_owned()));
        }
        if !self.selected.contains(cluster) || self.deleting {
            let message = if self.deleting {
                "its work will be deleted with the set"
            } else if self.set.is_selected(cluster) {
                "another placement selects it, and takes over its objects"
            } else if BlockerReason::NoDecisions.find_in(self.blockers).is_some() {
                "its work stays until the set's placements have decisions"
            } else {
                "it is no longer selected, and its work will be deleted"
            };
            work?;
            return unblocked(waiting(reasons::NOT_SELECTED, message.to_owned()));
        }
        // After a rollback, an earlier template is what the cluster should have.
        if current || self.has_gone_back && work.is_some() && has_values {
            return None;
        }
        let work_state = match work {
            None => "it has no work",
            Some(_) => "its work is out of date",
        };
        if self.pause.all {
            // The set's node reports the pause too. Repeat it as the reason for this cluster.
            let message = format!("{work_state}, and the set is paused");
            return unblocked(waiting(reasons::PAUSED, message));
        }
        if self.pause.clusters.contains(cluster) {
            let message = format!(
                "{work_state}, and it is paused by {}",
                self.pause_source(cluster)
            );
            return unblocked(waiting(reasons::PAUSED, message));
        }
        if let Some(failure) = self.set.late_failure_of(cluster) {
            let message = format!("it has gone back alone: {}", failure.reason);
            let verdict = NodeState::new(State::Failed, names::REASON_ROLLED_BACK, message);
            return unblocked(verdict.since(failure.time));
        }
        let has_failed = self.held_back.iter().any(|it| it.state == State::Failed);
        if let Some(cause) = self.set.deferral(cluster).filter(|_| !has_failed) {
            let message = format!("{work_state}, and it will follow: {cause}");
            return unblocked(waiting(reasons::DEFERRED, message));
        }
        if let Some(cause) = &self.held_back {
            return unblocked(match cause.state {
                State::Failed => waiting(
                    reasons::ROLLOUT_STOPPED,
                    format!("{work_state}, and the rollout has failed"),
                ),
                _ => waiting(
                    reasons::WAITS_FOR_TURN,
                    format!("{work_state}, and it is behind a gate"),
                ),
            });
        }
        if let Some(awaited) = self.set.dependencies().awaited(cluster) {
            let message = format!("{work_state}, and it waits for {awaited}");
            return unblocked(waiting(reasons::WAITS_FOR_DEPENDENCY, message));
        }
        if self.set.phase_of(cluster) == Some(RolloutPhase::Waiting) {
            return Some(self.waiting_verdict(work_state));
        }
        let message = format!("{work_state}, and the hub has not written it yet");
        unblocked(waiting(reasons::NOT_WRITTEN, message))
    }

    /// Names the annotation that pauses a cluster, and the object that has it.
    fn pause_source(&self, cluster: &str) -> String {
        if !self.own_pause.clusters.contains(cluster) {
            return format!(
                "annotation {} on the ManagedCluster",
                names::PAUSED_ANNOTATION
            );
        }
        let annotation = if self.own_pause.frozen.contains(cluster) {
            muster_contract::freeze::FROZEN_ANNOTATION
        } else {
            names::PAUSED_CLUSTERS_ANNOTATION
        };
        format!("annotation {annotation} on the set")
    }

    /// Returns the verdict on a cluster whose work the hub could not write.
    fn refusal(&self, cluster: &str) -> Option<NodeState> {
        let unwritten = [BlockerReason::NotRendered, BlockerReason::WriteRefused];
        let mut all = self.blockers.iter();
        let own = all.find(|it| unwritten.contains(&it.reason) && it.names(cluster))?;
        let (first, error) = (&own.name, &own.message);
        let message = if first != cluster {
            format!("its work was not written, nor was that of {first}: {error}")
        } else if own.reason == BlockerReason::NotRendered {
            format!("its work was not written: {error}")
        } else {
            format!("the hub API rejected its work: {error}")
        };
        Some(NodeState::new(
            State::Failed,
            reasons::WRITE_REFUSED,
            message,
        ))
    }

    /// Returns the verdict on a cluster for whose work the hub has no room.
    fn lack_of_room(&self, cluster: &str) -> Option<NodeState> {
        let blocker = BlockerReason::NoRoom.find_in(self.blockers)?;
        let verdict = || NodeState::new(State::Failed, reasons::NO_ROOM, &blocker.message);
        blocker.names(cluster).then(verdict)
    }

    /// Explains why the rollout has not reached the cluster.
    fn waiting_verdict(&self, work_state: &str) -> PendingWrite {
        let waiting = |reason, detail: String, clusters: &[&str]| PendingWrite {
            verdict: NodeState::new(
                State::Waiting,
                reason,
                format!("{work_state}, and {detail}"),
            ),
            waits_for: clusters.iter().map(|it| (*it).to_owned()).collect(),
        };
        let ClustersAhead {
            active,
            soaking,
            failed,
            paused,
            stopped,
        } = &self.ahead;
        if let Some(detail) = stopped {
            let detail = format!("the rollout is stopped: {detail}");
            return waiting(reasons::ROLLOUT_STOPPED, detail, failed);
        }
        if !paused.is_empty() && [active, soaking, failed].iter().all(|it| it.is_empty()) {
            let detail = format!(
                "it is waiting for the canary while {} paused",
                list_with_are(paused)
            );
            return waiting(reasons::WAITS_FOR_TURN, detail, paused);
        }
        if !active.is_empty() || soaking.is_empty() {
            let first: Vec<&str> = active.iter().chain(failed).copied().collect();
            let detail = format!("it is waiting until {} done", list_with_are(&first));
            return waiting(reasons::WAITS_FOR_TURN, detail, &first);
        }
        let until = self.set.next_soak_end().map_or_else(String::new, |until| {
            format!(", until {}", until.strftime("%Y-%m-%dT%H:%M:%SZ"))
        });
        let detail = format!(
            "it is waiting until {} healthy for minSuccessTime{until}",
            list_with_have_been(soaking)
        );
        waiting(reasons::WAITS_FOR_SOAK, detail, soaking)
    }
}

/// Returns a verdict if the ManagedCluster or the set's status shows the agent as offline.
fn offline_verdict(
    cluster: &str,
    managed: Option<&ManagedCluster>,
    blockers: &[Blocker],
) -> Option<NodeState> {
    if let Some(offline) = managed.map(agent_verdict).filter(|agent| !agent.is_ok()) {
        return Some(offline);
    }
    let offline = BlockerReason::AgentOffline.find_in(blockers);
    let since = offline.filter(|it| it.names(cluster))?.since_in(cluster);
    let message = "its agent is offline";
    Some(NodeState::new(State::Unknown, reasons::AGENT_AWAY, message).since(since))
}

/// Explains a work together with its cluster. The blockers are those of the owning set.
pub fn explain_work_on_cluster(
    work: &FetchedWork,
    managed: Option<&ManagedCluster>,
    blockers: &[Blocker],
) -> Node {
    let cluster = work.cluster();
    let work = work_node_of(work, managed);
    let offline = offline_verdict(cluster, managed, blockers)
        .filter(|_| offline_takes_precedence(Some(&work)));
    Node::new("ManagedCluster", "", cluster)
        .with_verdict(offline.unwrap_or_default())
        .with_children(vec![work])
}

/// Gives the node of a cluster a cause if it has none, and the set has a newer release than this work.
pub fn mark_behind(node: Node, releases: Option<&Releases>, work: Option<&FetchedWork>) -> Node {
    let lag = || {
        // The works of another hub have other numbers.
        let (releases, work) = (releases.filter(|it| !it.is_inherited)?, work?);
        let own = releases.shown_for(Pin {
            revision: RevisionId::of(&work.spec_hash),
            release: Mark::read(work.metadata.annotations.as_ref()?).release,
        })?;
        Some((own.number, releases.ahead_of(Some(own))?))
    };
    let Some((own, ahead)) = lag().filter(|_| node.state == State::Ok) else {
        return node;
    };
    let message = format!("it has release {own} of {}", ahead.number);
    let verdict = NodeState::new(State::Waiting, reasons::BEHIND, message).since(ahead.time);
    Node {
        cluster_state: Some(ClusterState::Behind),
        ..node.with_verdict(verdict)
    }
}

/// Formats as `c1 is`, `c1, c2 are` or `c1, c2, c3 and 4 more are`.
fn list_with_are(clusters: &[&str]) -> String {
    let verb = if clusters.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", format_list(clusters))
}

fn list_with_have_been(clusters: &[&str]) -> String {
    let verb = if clusters.len() == 1 {
        "has been"
    } else {
        "have been"
    };
    format!("{} {verb}", format_list(clusters))
}

fn format_list(clusters: &[&str]) -> String {
    let named = &clusters[..clusters.len().min(MAX_NAMED)];
    match clusters.len() - named.len() {
        0 if named.is_empty() => "others".to_owned(),
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_are_listed_up_to_three() {
        assert_eq!(list_with_are(&["a"]), "a is");
        assert_eq!(list_with_are(&["a", "b"]), "a, b are");
        assert_eq!(
            list_with_are(&["a", "b", "c", "d"]),
            "a, b, c and 1 more are"
        );
        assert_eq!(list_with_have_been(&["a"]), "a has been");
    }
}
