//! What runs where, what should, why it waits, and what a user can do about it.

use jiff::Timestamp;
use serde::Serialize;

use super::cluster_phase::ClusterPhase;
use crate::release::{State, Steering, Target, Way};
use crate::replicaset::delivery::transit::Leg;
use crate::replicaset::state::{Course, ReplicaSet};
use crate::rollout::RolloutPhase;

/// The releases of a set in its stages and clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct View {
    /// The number and the state of the current release.
    pub release: Option<(u32, State)>,
    /// The stages that have clusters, in order.
    pub stages: Vec<StageView>,
    /// The selected clusters, worst first.
    pub clusters: Vec<ClusterView>,
    /// The actions that are possible now.
    pub offers: Vec<Offer>,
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
    /// How it does with the current release.
    pub phase: ClusterPhase,
    /// The release in its work.
    pub runs: Option<u32>,
    /// The release that its work should have now.
    pub should_run: Option<u32>,
    /// Why it lacks that release or the current one.
    pub wait: Option<Wait>,
    /// When that wait, or else its phase, has begun.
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
pub enum Offer {
    /// An approval of this group.
    Approve(String),
    /// An abort of the release.
    Abort,
    /// Another release of the manifests that have failed or were undone.
    Retry,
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

    /// Costs O(clusters log clusters).
    pub(crate) fn view(&self, steering: &Steering<'_>) -> View {
        let releases = self.policy.releases.as_deref();
        let number = |pin| Some(releases?.release_of(pin)?.number);
        let clusters = self.cluster_statuses().into_iter().map(|status| {
            let name = status.cluster.into();
            let work = self.first_work(&name);
            let (runs, has) = (
                work.and_then(|it| number(it.pin())),
                work.map(|it| it.pin().revision),
            );
            let target = match self.target(&name, work) {
                Target::Release(_) => releases.map(|it| (it.current.revision, it.current.number)),
                Target::Other { pin, .. } => Some((pin.revision, pin.release)),
                Target::Stay | Target::Stranded => None,
            };
            let due = target.filter(|it| Some(it.0) != has);
            let wait = self.wait_of(&name, due.is_some());
            ClusterView {
                name: status.cluster.to_owned(),
                stage: self.place_of(&name).map(|it| it.stage.to_owned()),
                phase: status.phase,
                runs,
                should_run: due.map(|it| it.1).or(runs),
                since: wait.as_ref().and_then(|it| it.1).or(status.since),
                wait: wait.map(|it| it.0),
            }
        });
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
        let gate = self.wait().filter(|_| !self.is_halted());
        let undo = match steering.undo(None) {
            Ok(Way::Restore(to, _)) if !self.pause.all => Some(Offer::Undo(to.number)),
            _ => None,
        };
        let is_rolling = self.policy.is(State::Rolling) || self.course() == Course::Stopped;
        let offers = [
            gate.map(|it| Offer::Approve(it.gate.group.clone())),
            (is_rolling && steering.abort().is_ok()).then_some(Offer::Abort),
            steering.retry().is_ok().then_some(Offer::Retry),
            undo,
        ];
        View {
            release: releases.map(|it| (it.current.number, it.current.state)),
            stages,
            clusters: clusters.collect(),
            offers: offers.into_iter().flatten().collect(),
        }
    }
}
