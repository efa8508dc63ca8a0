//! Moves the clock of a rehearsal, opens its gates, and notes what happens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_api::constants::APPROVAL_ANNOTATION_PREFIX;
use muster_api::set_options::GateType;

use super::hub::StandInHub;
use super::scene::{Deferral, Rehearsal, RehearsedStage, Scene, Step, Timeline};
use crate::controller::Input;
use crate::release::{Clusters, Releases, State};
use crate::replicaset::{Dependencies, Neighbour, ReplicaSet, Wait};
use crate::rollout::{RolloutPhase, WindowState};

/// The most times that the clock moves. One cluster at a time takes one for each cluster.
const MAX_MOMENTS: usize = 100_000;
/// How far it moves. A window can be closed for a year.
const HORIZON: SignedDuration = SignedDuration::from_hours(2 * 366 * 24);
const WINDOW: &str = "outside the maintenance window";

/// Plays a change through.
pub fn rehearse(scene: &Scene) -> Rehearsal {
    let mut script = Script {
        scene,
        hub: StandInHub::new(scene),
        next_change: Some(scene.now),
        found: Rehearsal::default(),
        stages: BTreeMap::new(),
        gates: Vec::new(),
        soaking: Vec::new(),
        late: BTreeMap::new(),
    };
    script.run();
    script.found.stages = script.stages.into_values().collect();
    let mut deferred = BTreeMap::<_, Vec<_>>::new();
    for (cluster, (reason, until)) in script.late {
        (deferred.entry((until, reason)).or_default()).push(cluster.to_string());
    }
    let deferred = deferred
        .into_iter()
        .map(|((until, reason), clusters)| Deferral {
            reason,
            until,
            clusters,
        });
    script.found.deferred = deferred.collect();
    script.found
}

struct Script<'a> {
    scene: &'a Scene,
    hub: StandInHub,
    /// When a window or a dependency changes next.
    next_change: Option<Timestamp>,
    found: Rehearsal,
    /// By their position in the rollout, and their name.
    stages: BTreeMap<(usize, String), RehearsedStage>,
    /// The gates at which the rollout has waited, each with the position of the stage behind it.
    gates: Vec<(usize, String)>,
    /// The clusters that have the release, and have yet to succeed.
    soaking: Vec<ClusterName>,
    /// The clusters that cannot take the release when it starts, with why, and when they get it.
    late: BTreeMap<ClusterName, (&'static str, Option<Timestamp>)>,
}

impl Script<'_> {
    const fn set(&self) -> &ReplicaSet {
        self.hub.controller.set()
    }

    fn run(&mut self) {
        self.change_surroundings();
        let reached = self.hub.serve();
        let before = Releases::read(self.scene.set.metadata.annotations.as_ref());
        let number = self.set().release_number();
        self.found.release = number.filter(|_| number != before.map(|it| it.current.number));
        self.note_start();
        self.note_step(reached);
        for _ in 0..MAX_MOMENTS {
            self.settle();
            let is_complete = self.set().policy().is(State::Complete);
            if is_complete && !self.set().policy().is_ahead {
                self.found.earliest_end.get_or_insert(self.hub.now);
            }
            let awaits_window = self.late.values().any(|it| *it == (WINDOW, None));
            let awaits_change = awaits_window || !self.scene.needs.is_empty();
            let timer = self.hub.controller.wake_at();
            // A cluster that catches up can close a soak again for those that come after it.
            let timer = timer.filter(|_| !is_complete || !self.soaking.is_empty() || awaits_window);
            let next = [timer, self.next_change.filter(|_| awaits_change)];
            let next = next.into_iter().flatten().min();
            let is_near = |it: &Timestamp| it.duration_since(self.scene.now) < HORIZON;
            let goes_on = !self.set().is_halted() && !self.set().is_paused();
            match next.filter(|it| goes_on && *it > self.hub.now && is_near(it)) {
                Some(next) => self.hub.now = next,
                None => break,
            }
            self.change_surroundings();
        }
        if self.found.earliest_end.is_none() {
            self.found.stops = Some(self.hub.controller.status().message);
        }
    }

    /// Lets all happen that takes no time.
    fn settle(&mut self) {
        loop {
            let reached = self.hub.serve();
            self.note_step(reached);
            let offline = &self.scene.offline;
            if !self.hub.report(|it| offline.contains_key(it)) && !self.pass_gate() {
                break;
            }
        }
        let (set, now) = (self.hub.controller.set(), self.hub.now);
        let has_succeeded =
            |it: &mut ClusterName| set.phase_of(it) == Some(RolloutPhase::Succeeded);
        let healthy = self.soaking.extract_if(.., has_succeeded);
        self.found.healthy.extend(healthy.map(|it| (it, now)));
    }

    /// Notes the gate at which the rollout waits. Returns whether it has approved that.
    fn pass_gate(&mut self) -> bool {
        let set = self.hub.controller.set();
        let (Some(wait), Some(template)) = (set.wait(), set.template_id()) else {
            return false;
        };
        let gate = (wait.stage, wait.gate.awaited.clone());
        let is_known = self.gates.contains(&gate);
        self.gates.extend((!is_known).then_some(gate));
        // A stage whose windows are closed gives its evidence later.
        let may_come = self.late.iter().any(|(cluster, it)| {
            *it == (WINDOW, None) && set.place_of(cluster).is_some_and(|it| it.wave < wait.stage)
        });
        let is_timed = matches!(wait.gate.type_, GateType::Soak | GateType::Window);
        if wait.gate.lacks_evidence && may_come {
            self.gates.retain(|it| it.1 != wait.gate.awaited);
            return false;
        } else if is_timed || set.policy().approved.contains(&wait.gate.group) {
            return false;
        }
        let key = format!("{APPROVAL_ANNOTATION_PREFIX}{}", wait.gate.group);
        self.hub
            .annotate([(key, Some(template.to_string()))].into());
        true
    }

    /// Tells the controller about windows and dependencies, if those have changed.
    fn change_surroundings(&mut self) {
        let (Scene { windows, needs, .. }, now) = (self.scene, self.hub.now);
        if self.next_change.is_none_or(|it| it > now) {
            return;
        }
        let states = windows
            .iter()
            .map(|(cluster, it)| (cluster.clone(), it.state(now)));
        self.hub.send(Input::Windows(Arc::new(states.collect())));
        let presence = |timeline: &Timeline| {
            let all = timeline
                .iter()
                .map(|(cluster, since)| (cluster.clone(), *since <= now));
            Neighbour::Known(Arc::new(all.collect()))
        };
        let known = needs.iter().map(|(name, timeline)| {
            (
                name.clone(),
                timeline.as_ref().map_or(Neighbour::Missing, presence),
            )
        });
        self.hub.send(Input::Dependencies(Box::new(Dependencies {
            needs: known.collect(),
            ..Dependencies::default()
        })));
        let of_needs = needs
            .iter()
            .flat_map(|it| it.1.iter().flatten())
            .map(|it| *it.1);
        let of_windows = windows.values().filter_map(|it| it.next_change(now));
        self.next_change = of_needs.chain(of_windows).filter(|it| *it > now).min();
    }

    /// Notes the clusters that have the release already, and those that cannot take it now.
    fn note_start(&mut self) {
        let (set, now) = (self.hub.controller.set(), self.hub.now);
        let healthy = set.presence();
        let healthy = healthy.iter().filter(|it| *it.1);
        (self.found.healthy).extend(healthy.map(|it| (it.0.clone(), now)));
        let view = self.hub.controller.view();
        let clusters = view.into_iter().flat_map(|it| it.clusters);
        for cluster in clusters.filter(|it| set.is_selected(&it.name)) {
            let name = ClusterName::from(&cluster.name);
            let window = set.window(&name);
            let reason = match cluster.wait {
                Some(Wait::Pause) if !set.is_paused() => "paused",
                Some(Wait::Offline) => "offline",
                Some(Wait::Window) if matches!(window, Some(WindowState::Closed(_))) => WINDOW,
                Some(Wait::Window) => "the maintenance window is invalid",
                None if !self.found.healthy.contains_key(&name) => {
                    self.soaking.push(name);
                    continue;
                }
                _ => continue,
            };
            self.late.insert(name, (reason, None));
        }
    }

    /// Notes that clusters have got the release.
    fn note_step(&mut self, reached: Vec<ClusterName>) {
        let (set, start) = (self.hub.controller.set(), self.hub.now);
        let mut steps = BTreeMap::<_, BTreeSet<_>>::new();
        for cluster in reached {
            self.soaking.push(cluster.clone());
            if let Some(late) = self.late.get_mut(&cluster) {
                late.1 = Some(start);
            }
            let Some(place) = set.place_of(&cluster) else {
                continue;
            };
            let name = place.rollout.groups().nth(place.wave).map(|it| it.0);
            let name = name.filter(|it| !it.is_empty()).unwrap_or(place.stage);
            let key = (place.wave, name.to_owned());
            let stage = self.stages.entry(key.clone()).or_insert_with(|| {
                let releases = set.policy().releases.as_deref();
                let earlier = releases.and_then(|it| it.way_back_of(place.stage, set.history()));
                RehearsedStage {
                    name: name.to_owned(),
                    returns_to: earlier
                        .filter(|_| set.policy().rolls_back)
                        .map(|it| it.number),
                    ..RehearsedStage::default()
                }
            });
            let gates = self.gates.iter().filter(|it| it.0 == place.wave);
            stage.gates = gates.map(|it| it.1.clone()).collect();
            steps.entry(key).or_default().insert(cluster.to_string());
        }
        for (key, clusters) in steps {
            let clusters = Vec::from_iter(clusters);
            (self.stages.entry(key).or_default().steps).push(Step { start, clusters });
        }
    }
}
