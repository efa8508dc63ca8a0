//! What runs where, what should, why it waits, and what a user can do about it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_contract::freeze;
use muster_contract::hash::Digest;
use serde::Serialize;

use super::cluster_phase::{ClusterPhase, ClusterStatus};
use super::holds::Holds;
use super::states::{ClusterState, SetState};
use crate::release::{Releases, RevisionId, State, Steering, Target, UndoFacts, Way};
use crate::replicaset::delivery::transit::Leg;
use crate::replicaset::former_placements;
use crate::replicaset::inputs::is_paused;
use crate::replicaset::state::{Course, ReplicaSet};
use crate::rollout::RolloutPhase;

/// The most clusters that the view names for an action. That is one more than a dialog names, so it
/// can say "and more".
const MAX_MOVED: usize = 21;

/// The releases of a set in its stages and clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct View {
    /// The one word for the set.
    pub state: SetState,
    /// When that state has begun, if the hub knows.
    pub since: Option<Timestamp>,
    /// The revision of the spec.
    pub template: RevisionId,
    /// The releases that clusters have, newest first.
    pub running: Vec<ReleaseView>,
    /// The clusters from which a removal is announced.
    pub leaving: Vec<String>,
    /// The number and the state of the current release.
    pub release: Option<(u32, State)>,
    /// The stages that have clusters, in order.
    pub stages: Vec<StageView>,
    /// The clusters that are selected or have a work, worst first.
    pub clusters: Vec<ClusterView>,
    /// The actions that are possible now.
    pub offers: Vec<Offer>,
    /// The action that is possible for a single cluster. `*` stands for all that have no entry.
    pub cluster_offers: BTreeMap<String, Offer>,
    /// The clusters that the actions would change.
    pub affected: Affected,
    /// What an approval is compared with, however many clusters it has.
    pub scopes: Scopes,
}

/// All clusters of each approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Scopes {
    /// Those of the stage at the gate that lack the current release.
    pub approve: Scope,
    /// Those from which a removal is announced.
    pub removal: Scope,
}

/// Stands for a list of clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Scope {
    /// Their number.
    pub count: usize,
    /// The digest of their sorted names.
    pub digest: Digest,
}

impl Scope {
    fn of(sorted: &[String]) -> Self {
        Self {
            count: sorted.len(),
            digest: Digest::of(&sorted),
        }
    }
}

/// The first clusters, by name, that each action would change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Affected {
    /// Those of the stage at the gate that lack the current release.
    pub approve: Vec<String>,
    /// Those that have the current release.
    pub abort: Vec<String>,
    /// For an undo or a retry, by release: those that run another revision.
    pub restore: BTreeMap<u32, Vec<String>>,
}

/// A release that clusters have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReleaseView {
    /// Its number.
    pub release: u32,
    /// What it ships.
    pub revision: RevisionId,
    /// The number of its clusters.
    pub clusters: u32,
    /// Whether they have yet to get a newer one.
    pub is_behind: bool,
}

/// One stage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StageView {
    /// Its name.
    pub name: String,
    /// Its stable release.
    pub stable: Option<u32>,
    /// The gate before it, if the current release waits there.
    pub wait: Option<(Wait, Timestamp)>,
}

/// One cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Its name.
    pub name: String,
    /// Its stage, unless its placement cannot roll out.
    pub stage: Option<String>,
    /// The one word for it.
    pub state: ClusterState,
    /// How it does with the current release.
    pub phase: ClusterPhase,
    /// The release in its work.
    pub runs: Option<u32>,
    /// Whether its agent is offline, and has not reported on that work.
    pub is_unconfirmed: bool,
    /// The release that its work should have now.
    pub should_run: Option<u32>,
    /// Why it lacks that release or the current one.
    pub wait: Option<Wait>,
    /// When its state has begun.
    pub since: Option<Timestamp>,
}

/// Why a cluster does not get a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Wait {
    /// The set or the cluster is paused or frozen.
    Pause,
    /// Its agent is offline.
    Offline,
    /// Its maintenance window is closed.
    Window,
    /// Another set has yet to succeed there.
    Dependency,
    /// A gate is closed. An approval of this group opens it.
    Gate(String),
    /// Other clusters come first.
    Turn,
    /// The hub has yet to write its work.
    Write,
}

/// An action that is possible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "action", content = "of", rename_all = "kebab-case")]
pub enum Offer {
    /// An approval of this group.
    Approve(String),
    /// An approval of the removal that is waiting.
    ApproveRemoval,
    /// The end of that removal.
    AbortRemoval,
    /// A pause of the set.
    Pause,
    /// The end of that.
    Resume,
    /// A freeze of the set.
    Freeze,
    /// The end of its freezes.
    Unfreeze,
    /// An abort of the release.
    Abort,
    /// Another release of the manifests of this one, which has failed or was undone.
    Retry(u32),
    /// An undo, to this release.
    Undo(u32),
}

impl ReplicaSet {
    /// Returns why a cluster lacks a release, and since when.
    fn wait_of(&self, cluster: &str, is_due: bool) -> Option<(Wait, Option<Timestamp>)> {
        let step = self.transit.get(cluster).map(|it| it.leg);
        let awaits_turn = !self.is_halted()
            && (self.phase_of(cluster)).is_some_and(|it| !it.has_started())
            && self.phase_of(cluster) != Some(RolloutPhase::RolledBack);
        if !is_due && !awaits_turn {
            return None;
        }
        let place = self.place_of(cluster).filter(|_| !is_due);
        let gate = place.and_then(|it| {
            it.placement
                .wait
                .as_ref()
                .filter(|own| own.stage <= it.wave)
        });
        let offline = self.offline.get(cluster).copied();
        Some(match gate {
            _ if self.pause.all || self.is_held(cluster) => (Wait::Pause, None),
            _ if is_due && !matches!(step, Some(Leg::Queued | Leg::Postponed)) => {
                (Wait::Write, None)
            }
            _ if offline.is_some() => (Wait::Offline, offline),
            _ if self.closed_window(cluster).is_some() => (Wait::Window, None),
            Some(it) => (Wait::Gate(it.gate.group.clone()), Some(it.since)),
            _ if self.dependencies.first_unmet(cluster).is_some() => (Wait::Dependency, None),
            _ => (Wait::Turn, None),
        })
    }

    /// Returns when the phase of a cluster has begun, by the hub's clock.
    fn phase_since(&self, status: &ClusterStatus<'_>) -> Option<Timestamp> {
        use ClusterPhase::{Failed, NotApplied, Progressing, Soaking, Succeeded};
        let written = status.since?;
        let seen = match status.phase {
            Failed | Progressing | Soaking | Succeeded => {
                (self.rollout_of(status.cluster)).and_then(|it| it.changed_at(status.cluster))
            }
            NotApplied => None,
            _ => return Some(written),
        };
        // Otherwise there is only the agent's time, which must lie between the write of the work and now.
        let started = status.work.and_then(|it| it.started);
        seen.or_else(|| (written <= self.now).then_some(written).max(started))
    }

    fn cluster_view(&self, status: &ClusterStatus<'_>, holds: &Holds) -> ClusterView {
        let (releases, name) = (self.policy.releases.as_deref(), status.cluster.into());
        let work = self.first_work(&name);
        let own = work.and_then(|it| releases?.shown_for(it.pin()));
        let target = match self.target(&name, work) {
            Target::Release(_) => releases.map(|it| (it.current.revision, it.current.number)),
            Target::Other { pin, .. } => Some((pin.revision, pin.release)),
            Target::Stay | Target::Stranded => None,
        };
        let due = target.filter(|it| Some(it.0) != work.map(|it| it.pin().revision));
        let wait = self.wait_of(&name, due.is_some());
        let ahead = releases.and_then(|it| it.ahead_of(own));
        let is_behind = work.is_none() || ahead.is_some() || self.is_outdated(status.cluster);
        let state = self.cluster_state(status, is_behind);
        let began = self.phase_since(status);
        let since = match state {
            ClusterState::Unknown => self.offline.get(&name).copied(),
            ClusterState::Behind => ahead.and_then(|it| it.time),
            ClusterState::Paused => holds.of_cluster(status.cluster, ahead.and_then(|it| it.time)),
            _ => began,
        };
        ClusterView {
            name: status.cluster.to_owned(),
            stage: self.place_of(&name).map(|it| it.stage.to_owned()),
            state,
            phase: status.phase,
            runs: own.map(|it| it.number),
            is_unconfirmed: work.is_some_and(|it| !it.is_seen) && self.offline.contains_key(&name),
            should_run: due.map(|it| it.1).or(own.map(|it| it.number)),
            since: since
                .or(wait.as_ref().and_then(|it| it.1))
                .or(began.filter(|_| state != ClusterState::Paused)),
            wait: wait.map(|it| it.0),
        }
    }

    /// Returns the clusters of the view, worst first. Costs O(clusters log clusters).
    pub fn cluster_views(&self, holds: &Holds) -> Vec<ClusterView> {
        let statuses = self.cluster_statuses();
        let mut clusters: Vec<_> = statuses
            .iter()
            .map(|it| self.cluster_view(it, holds))
            .collect();
        clusters.sort_by_key(|it| Reverse(it.state));
        clusters
    }

    /// `shipped` gives the start of the names of a set's own Secrets.
    pub(crate) fn undo_facts(
        &self,
        shipped: fn(&str) -> String,
        annotations: Option<&BTreeMap<String, String>>,
    ) -> UndoFacts {
        UndoFacts {
            name: self.name.clone(),
            shipped: shipped(&self.name),
            is_held: self.problems.held().is_some(),
            is_paused: is_paused(annotations),
            is_frozen: self.pause.frozen.contains(freeze::ALL),
            is_leaving: self.removal.pending().is_some(),
            is_braked: self.policy.is_braked,
            is_deleted: self.is_being_deleted(),
            has_former_placements: !former_placements(annotations).is_empty(),
        }
    }

    fn offers(&self, steering: &Steering<'_>, set: &UndoFacts) -> Vec<Offer> {
        let gate = self.wait().filter(|_| !self.is_halted());
        let undo = match steering.order_undo(None, set) {
            Ok(Way::Restore(to, _)) => Some(Offer::Undo(to.number)),
            _ => None,
        };
        let retry = steering.retry().ok().map(|way| {
            if let Way::Restore(to, _) = way {
                return to.number;
            }
            let mut all = steering.releases.into_iter().flat_map(Releases::all);
            let own = all.find(|it| it.revision == steering.revision);
            own.map_or(0, |it| it.number)
        });
        let is_rolling = self.policy.is(State::Rolling) || self.course() == Course::Stopped;
        let is_frozen = !self.pause.frozen.is_empty();
        let offers = [
            gate.map(|it| Offer::Approve(it.gate.group.clone())),
            (set.is_leaving || set.is_braked).then_some(Offer::ApproveRemoval),
            (steering.cancel_removal(set).is_ok()).then_some(Offer::AbortRemoval),
            Some(if set.is_paused {
                Offer::Resume
            } else {
                Offer::Pause
            }),
            Some(if is_frozen {
                Offer::Unfreeze
            } else {
                Offer::Freeze
            }),
            (is_rolling && steering.abort().is_ok()).then_some(Offer::Abort),
            retry.map(Offer::Retry),
            undo,
        ];
        offers.into_iter().flatten().collect()
    }

    fn cluster_offers(&self) -> BTreeMap<String, Offer> {
        let mut offers = BTreeMap::new();
        if !self.pause.frozen.contains(freeze::ALL) {
            offers.insert(freeze::ALL.to_owned(), Offer::Freeze);
            let frozen = self.pause.frozen.iter();
            offers.extend(frozen.map(|it| (it.to_string(), Offer::Unfreeze)));
        }
        offers
    }

    /// Names all clusters of an approval, and the first ones of the other actions.
    fn affected(&self, stages: &[StageView], clusters: &[ClusterView]) -> Affected {
        let Some(releases) = self.policy.releases.as_deref() else {
            return Affected::default();
        };
        let mut by_name: Vec<&ClusterView> = clusters.iter().collect();
        by_name.sort_by(|one, other| one.name.cmp(&other.name));
        let names = |most: usize, is_affected: &dyn Fn(&ClusterView) -> bool| -> Vec<String> {
            let all = by_name.iter().copied().filter(|it| is_affected(it));
            all.take(most).map(|it| it.name.clone()).collect()
        };
        let gate = self.wait().map(|it| Wait::Gate(it.gate.group.clone()));
        let is_gated =
            |it: &&StageView| (it.wait.as_ref()).is_some_and(|own| Some(&own.0) == gate.as_ref());
        let gated: Vec<&String> = stages.iter().filter(is_gated).map(|it| &it.name).collect();
        let current = Some(releases.current.number);
        let mut restore = BTreeMap::new();
        for release in releases.all() {
            let moved = names(MAX_MOVED, &|it: &ClusterView| {
                let own = it.runs.and_then(|number| releases.get(number));
                own.is_none_or(|own| own.revision != release.revision)
            });
            restore.insert(release.number, moved);
        }
        Affected {
            approve: names(usize::MAX, &|it: &ClusterView| {
                it.runs != current && it.stage.as_ref().is_some_and(|own| gated.contains(&own))
            }),
            abort: names(MAX_MOVED, &|it: &ClusterView| it.runs == current),
            restore,
        }
    }

    /// Returns when the set has come into this state. `held` is since when it is held up, if it is.
    fn state_since(
        &self,
        state: SetState,
        clusters: &[ClusterView],
        held: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let first = |wanted: ClusterState| {
            let all = clusters.iter().filter(|it| it.state == wanted);
            all.filter_map(|it| it.since).min()
        };
        let started = self.policy.releases.as_ref().and_then(|it| it.current.time);
        let last_change = clusters.iter().filter_map(|it| it.since).max().max(started);
        match state {
            SetState::RollbackIncomplete
            | SetState::RollingBack
            | SetState::RolledBack
            | SetState::Failed
            | SetState::Failing => {
                (self.failure().map(|it| it.time)).or_else(|| first(ClusterState::Failed))
            }
            SetState::RemovalPending => self.removal.announced.or(held),
            SetState::AtAGate | SetState::Waiting => self.wait().map(|it| it.since).or(last_change),
            SetState::AgentsOffline => first(ClusterState::Unknown),
            SetState::Progressing => started,
            SetState::Ready => last_change,
            SetState::Paused | SetState::Frozen | SetState::NoClusters => held,
        }
    }

    /// Costs O(clusters log clusters).
    pub(crate) fn view(
        &self,
        steering: &Steering<'_>,
        set: &UndoFacts,
        holds: &Holds,
        held: Option<Timestamp>,
    ) -> View {
        let releases = self.policy.releases.as_deref();
        let clusters = self.cluster_views(holds);
        let running = self
            .running
            .by_release(releases)
            .into_iter()
            .filter_map(|it| {
                let own = releases?.get(it.release)?;
                Some(ReleaseView {
                    release: it.release,
                    revision: own.revision,
                    clusters: it.clusters,
                    is_behind: releases?.ahead_of(Some(own)).is_some(),
                })
            });
        let leaving = self.removal.unwanted().filter(|_| set.is_leaving);
        let mut leaving: Vec<String> = leaving.map(ToString::to_string).collect();
        leaving.sort();
        let mut stages = Vec::new();
        for (_, placement) in self.referenced() {
            stages.extend(placement.stages.filled.iter().map(|(name, waves)| {
                let wait = placement
                    .wait
                    .as_ref()
                    .filter(|it| waves.contains(&it.stage));
                let wait = wait.filter(|_| !self.is_halted());
                StageView {
                    name: name.to_string(),
                    stable: (releases.and_then(|it| it.stable(name, &self.history)))
                        .map(|it| it.number),
                    wait: wait.map(|it| (Wait::Gate(it.gate.group.clone()), it.since)),
                }
            }));
        }
        // A cluster that a user has taken out does not decide the state of the set.
        let worst =
            (clusters.iter()).find(|it| self.lacks_placement() || self.is_selected(&it.name));
        let state = self.state(worst.map(|it| it.state).unwrap_or_default());
        let mut affected = self.affected(&stages, &clusters);
        let scopes = Scopes {
            approve: Scope::of(&affected.approve),
            removal: Scope::of(&leaving),
        };
        affected.approve.truncate(MAX_MOVED);
        View {
            state,
            since: self.state_since(state, &clusters, held),
            cluster_offers: self.cluster_offers(),
            affected,
            scopes,
            template: steering.revision,
            running: running.collect(),
            leaving,
            release: releases.map(|it| (it.current.number, it.current.state)),
            stages,
            clusters,
            offers: self.offers(steering, set),
        }
    }
}
