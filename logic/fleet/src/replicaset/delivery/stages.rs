//! The stages of a set, and those that its releases have got through.
//!
//! A stage is a decision group with a name. All other waves of a placement are one stage together.
//! The members of a sized stage can change, so it shares the stable release of the group that it is from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::ClusterName;

use super::transit::Leg;
use super::work_progress::report_of;
use crate::release::{Cause, Release, Releases, Review, State};
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::replicaset::status::wording::clusters;
use crate::rollout::{Rollout, RolloutPhase, SizedStages};

/// The stage of the clusters that no named group has.
const REST: &str = "rest";

/// The stages of one placement.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stages {
    of_wave: Vec<Arc<str>>,
    /// The stages that have clusters, in order, each with its waves.
    pub(crate) filled: Vec<(Arc<str>, Vec<usize>)>,
}

impl Stages {
    /// The name of the placement is part of each name, unless it is the only one. That name changes with
    /// the selection.
    pub(crate) fn of(rollout: &Rollout, sized: &SizedStages, placement: Option<&str>) -> Self {
        let mut stages = Self::default();
        for (wave, (group, size)) in rollout.groups().enumerate() {
            let group = sized.source_of(group).unwrap_or(group);
            let group = if group.is_empty() { REST } else { group };
            let name = placement.map_or_else(|| group.into(), |it| format!("{it}/{group}").into());
            let known = stages.filled.iter_mut().rfind(|it| it.0 == name);
            match known {
                _ if size == 0 => {}
                Some(known) => known.1.push(wave),
                None => stages.filled.push((Arc::clone(&name), vec![wave])),
            }
            stages.of_wave.push(name);
        }
        stages
    }

    /// Returns one wave whose stage is not known. No release gets through that.
    pub(super) fn unknown() -> Self {
        Self {
            of_wave: vec![Arc::from("")],
            filled: Vec::new(),
        }
    }
}

/// Where a cluster stands in the order of a rollout.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) placement: &'a Placement,
    pub(crate) rollout: &'a Rollout,
    pub(crate) wave: usize,
    /// Empty if no placement selects it.
    pub(crate) stage: &'a str,
}

/// The results of one release in one stage.
#[derive(Default)]
struct Results<'a> {
    succeeded: usize,
    /// By wave, the failed clusters that are still on it, and the number of all that have failed.
    failed: BTreeMap<usize, (Option<&'a ClusterName>, usize)>,
}

impl ReplicaSet {
    /// Returns `None` if the cluster has no placement, or that has no order.
    pub(crate) fn place_of(&self, cluster: &str) -> Option<Place<'_>> {
        let placement = self.primary_placement(cluster)?;
        let rollout = placement.order()?;
        let wave = rollout.wave_of(cluster)?;
        Some(Place {
            placement,
            rollout,
            wave,
            stage: placement.stages.of_wave.get(wave)?,
        })
    }

    /// Returns the names of the stages that have clusters.
    pub(crate) fn stage_names(&self) -> impl Iterator<Item = &str> {
        let all = self.referenced().flat_map(|it| &it.1.stages.filled);
        all.map(|it| &*it.0)
    }

    /// Returns the named stages that have no cluster.
    pub(crate) fn empty_stages(&self) -> impl Iterator<Item = &str> {
        let all = self.referenced().flat_map(|it| &it.1.stages.of_wave);
        let named = all
            .map(|it| &**it)
            .filter(|it| it.rsplit('/').next() != Some(REST));
        named.filter(|name| self.stage_names().all(|it| it != *name))
    }

    /// Returns the stages that the current release has got through, and that its record lacks.
    pub(crate) fn passed_stages(&self, current: &Release) -> Vec<String> {
        let mut passed = Vec::new();
        let is_settled = |it: &Placement| it.facts.iter().all(|it| !it.is_half_written());
        for (name, placement) in self.referenced().filter(|it| is_settled(it.1)) {
            let has_passed = |wave: &usize| {
                let failing = placement.rollout().and_then(|it| it.through(*wave));
                // A cluster that goes back alone does so only while its stage has not passed.
                failing.is_some_and(|mut all| !all.any(|it| self.transit.is_returning(it)))
            };
            for (stage, waves) in &placement.stages.filled {
                // A cluster that has changed its stage may have brought the release along.
                if !current.stages.contains(&**stage)
                    && waves.iter().rev().all(has_passed)
                    && waves.iter().all(|it| self.is_approved(name, *it))
                {
                    passed.push(stage.to_string());
                }
            }
        }
        passed
    }

    /// Judges the releases that have no rollout of their own. Costs O(clusters).
    pub(crate) fn review_others(&self, releases: &Releases) -> Option<(u32, Review)> {
        let mut sizes = BTreeMap::<&str, usize>::new();
        let mut results = BTreeMap::<(u32, &str), Results<'_>>::new();
        let placements = self.placements.values().chain(self.counted_unplaced());
        let facts = placements.flat_map(|it| &it.facts);
        for cluster in facts.flat_map(|it| &it.clusters).collect::<BTreeSet<_>>() {
            let Some(place) = self.place_of(cluster) else {
                continue;
            };
            *sizes.entry(place.stage).or_default() += 1;
            let Some(work) = self.first_work(cluster) else {
                continue;
            };
            let is_refused = self.is_refused_in(cluster);
            let is_judged =
                |it: &&Release| it.state == State::Replaced || it.is_open() && is_refused;
            let left = (work.failure.as_ref())
                .and_then(|failure| releases.all().find(|it| failure.is_of(it.revision)));
            let is_unproven = |it: &&Release| releases.is_unproven(it, place.stage, &self.history);
            if let Some(left) = left.filter(is_judged).filter(is_unproven) {
                let own = results.entry((left.number, place.stage)).or_default();
                own.failed.entry(place.wave).or_default().1 += 1;
            }
            let Some(release) = releases.release_of(work.pin()).filter(is_judged) else {
                continue;
            };
            let own = results.entry((release.number, place.stage)).or_default();
            let phase = self.judge(cluster, work).phase;
            own.succeeded += usize::from(phase == RolloutPhase::Succeeded);
            // One that falls sick long afterwards is no longer on its way.
            if phase.is_failing()
                && is_unproven(&release)
                && (place.rollout.timing()).is_early(report_of(work, self.now), self.now)
            {
                let failed = own.failed.entry(place.wave).or_default();
                *failed = (failed.0.or(Some(cluster)), failed.1 + 1);
            }
        }
        let failure = results.iter().find_map(|((number, _), own)| {
            let cause = own.failed.values().find_map(|it| self.excess(it.0?, it.1));
            Some((*number, Review::Failed(cause?)))
        });
        failure.or_else(|| {
            let mut replaced = releases.all().filter(|it| it.state == State::Replaced);
            replaced.find_map(|release| {
                let has_passed = |(stage, size): (&&str, &usize)| {
                    let own = results.get(&(release.number, *stage));
                    !stage.is_empty() && own.is_some_and(|it| it.succeeded == *size)
                };
                let open = sizes.iter().filter(|it| !release.stages.contains(*it.0));
                let (passed, left): (Vec<_>, Vec<_>) = open.partition(|it| has_passed(*it));
                let review = Review::Passed {
                    stages: passed.iter().map(|it| (*it.0).to_owned()).collect(),
                    is_complete: left.is_empty(),
                };
                (!passed.is_empty()).then_some((release.number, review))
            })
        })
    }

    /// Returns the cause of a failure, if the wave of this cluster does not allow so many.
    fn excess(&self, first: &ClusterName, failures: usize) -> Option<Cause> {
        let place = self.place_of(first).filter(|_| self.policy.fails)?;
        let allowed = place.rollout.max_failures(place.wave);
        let stage = match place.stage {
            "" => String::new(),
            name => format!(" in stage {name}"),
        };
        (failures > allowed as usize).then(|| Cause {
            reason: format!(
                "{}; {} failed{stage}, and maxFailures allows {allowed}",
                self.describe_failure(first),
                clusters(failures)
            ),
            cluster: Some(first.to_string()),
        })
    }

    /// Asks for a review once a wave has no cluster left on its way to an earlier release.
    pub(crate) fn note_arrival(&mut self, wave: usize) {
        self.is_review_due |= !self.transit.has_in_wave(Leg::Finishing, wave);
    }
}
