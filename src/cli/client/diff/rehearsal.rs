//! Reads what a [rehearsal](muster_fleet::rehearsal) needs, and prints its result.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::CommandError;
use muster_ctl::fetch;
use muster_ctl::target::Target;
use muster_fleet::application::Objects;
use muster_fleet::rehearsal::{Rehearsal, RehearsedStage, Scene, Timeline, rehearse};
use muster_fleet::replicaset::{PlacementRef, SetConfig, qualified};
use muster_settings::{Settings, Sources};

use super::plan::Plan;
use super::report::counted;

/// The most steps that the text shows of a stage, and the most groups of deferred clusters.
const MAX_LINES: usize = 8;
/// Beyond this, the text has the time instead of the wait.
const LONG_WAIT: SignedDuration = SignedDuration::from_hours(1);

/// A rehearsal, and when it has begun.
pub(super) struct Forecast {
    pub(super) rehearsal: Rehearsal,
    now: Timestamp,
    /// The `hub.min_success_time` that it rests on, if no work has shown that setting.
    assumed: Option<Duration>,
}

impl Forecast {
    /// Returns `None` if no cluster would get anything, and no release would start.
    pub(super) async fn read(
        target: &Target,
        old: Option<&ManifestWorkReplicaSet>,
        new: &Objects,
        plan: &Plan,
        timelines: &BTreeMap<String, Timeline>,
        now: Timestamp,
    ) -> Result<Option<Self>, CommandError> {
        let Some(blueprint) = plan.blueprint.clone() else {
            return Ok(None);
        };
        let mut set = as_stored(old, &new.set);
        set.metadata.namespace = Some(target.access.namespace.clone());
        let client = &target.access.client;
        let (mut fetched, _) = Box::pin(fetch::set_for(client, set, plan.is_preview)).await?;
        fetched.now = now;
        let mut scene = fetched.scene(blueprint, &plan.selections);
        scene.replaces_pods = plan.replaces_pods();
        let known = old.and_then(|it| hub_soak(it, &scene));
        let settings = Settings::load(&Sources::default()).map_err(CommandError::usage)?;
        scene.min_success_time = known.unwrap_or(settings.hub.min_success_time);
        let is_assumed = known.is_none() && scene.replaces_pods && !has_own_soak(&new.set);
        let assumed = is_assumed.then_some(scene.min_success_time);
        for (entry, timeline) in &mut scene.needs {
            let (namespace, name) = qualified(&target.access.namespace, entry);
            if let Some(earlier) = timelines.get(&format!("{namespace}/{name}")) {
                *timeline = Some(earlier.clone());
            }
        }
        let rehearsal = rehearse(&scene);
        let has_effect = rehearsal.release.is_some() || !rehearsal.stages.is_empty();
        Ok((has_effect || rehearsal.stops.is_some()).then_some(Self {
            rehearsal,
            now,
            assumed,
        }))
    }

    fn when(&self, time: Timestamp) -> String {
        match time.duration_since(self.now) {
            wait if wait.is_zero() => "at once".to_owned(),
            wait if wait < LONG_WAIT => format!("after {wait:#}"),
            _ => format!("at {time:.0}"),
        }
    }

    fn write_stage(&self, f: &mut fmt::Formatter<'_>, stage: &RehearsedStage) -> fmt::Result {
        write!(f, "\n  stage {}, ", stage.name)?;
        match stage.returns_to {
            Some(release) => write!(f, "which returns to release {release} after a failure:")?,
            None => f.write_str("which has no release to return to after a failure:")?,
        }
        (stage.gates.iter()).try_for_each(|it| write!(f, "\n    waits for {it}"))?;
        let (shown, more) = stage.steps.split_at(stage.steps.len().min(MAX_LINES));
        for step in shown {
            write!(
                f,
                "\n    {}: {}",
                self.when(step.start),
                counted(&step.clusters)
            )?;
        }
        let clusters: Vec<_> = more.iter().flat_map(|it| it.clusters.clone()).collect();
        more.last().map_or(Ok(()), |last| {
            let (steps, last) = (more.len(), self.when(last.start));
            write!(
                f,
                "\n    in {steps} more steps, the last {last}: {}",
                counted(&clusters)
            )
        })
    }
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rehearsal = &self.rehearsal;
        match rehearsal.release {
            Some(number) => write!(f, "rollout of release {number}:")?,
            None => f.write_str("rollout, without a new release:")?,
        }
        (rehearsal.stages.iter()).try_for_each(|it| self.write_stage(f, it))?;
        for deferral in rehearsal.deferred.iter().take(MAX_LINES) {
            let until = deferral.until.map(|it| format!(" until {it:.0}"));
            let (until, clusters) = (until.unwrap_or_default(), counted(&deferral.clusters));
            write!(f, "\n  deferred{until}, {}: {clusters}", deferral.reason)?;
        }
        let more = rehearsal.deferred.iter().skip(MAX_LINES);
        let more: Vec<_> = more.flat_map(|it| it.clusters.clone()).collect();
        if !more.is_empty() {
            write!(f, "\n  deferred until later: {}", counted(&more))?;
        }
        match (rehearsal.earliest_end, &rehearsal.stops) {
            (Some(end), _) => {
                write!(f, "\n  earliest end: {}", self.when(end))?;
                (self.assumed.iter())
                    .try_for_each(|it| write!(f, ", if hub.min_success_time is {it:?}"))
            }
            (None, why) => write!(
                f,
                "\n  does not end by itself: {}",
                why.as_deref().unwrap_or_default()
            ),
        }
    }
}

/// Returns the set as the hub would have it after the write.
fn as_stored(
    old: Option<&ManifestWorkReplicaSet>,
    new: &ManifestWorkReplicaSet,
) -> ManifestWorkReplicaSet {
    let mut set = new.clone();
    if let Some(old) = old.filter(|_| new.uid().is_none()) {
        (set.metadata, set.status) = (old.metadata.clone(), old.status.clone());
        set.annotations_mut().extend(new.annotations().clone());
    }
    set.metadata.generation = Some(set.metadata.generation.unwrap_or_default() + 1);
    set
}

/// Returns `hub.min_success_time`, if the works show it. The hub sends it with each release of a set that
/// has no time of its own.
fn hub_soak(old: &ManifestWorkReplicaSet, scene: &Scene) -> Option<Duration> {
    if has_own_soak(old) || !SetConfig::of(old).ok()?.checks_health {
        return None;
    }
    let works = scene.works.iter().filter(|it| !it.1.is_rollback);
    let seconds = works.map(|it| it.1.conditions.observed_seconds).min()?;
    Some(Duration::from_secs(seconds.into()))
}

fn has_own_soak(set: &ManifestWorkReplicaSet) -> bool {
    let references = PlacementRef::read_all(&set.spec.placement_refs);
    let mut strategies = references.iter().flat_map(|it| &it.strategy);
    strategies.any(|it| it.min_success_time().is_some())
}
