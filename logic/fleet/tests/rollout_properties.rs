//! Compares the incremental rollout with a simple model that rescans all clusters. Both must always
//! start the same clusters.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_fleet::rollout::{
    ClusterState, Group, Groups, Report, Rollout, RolloutPhase, Strategy as RolloutStrategy, Tally,
};
use proptest::prelude::*;
use serde_json::json;

/// The parameters of a generated rollout.
#[derive(Debug, Clone)]
struct Plan {
    /// Clusters by group index.
    groups: Vec<BTreeSet<String>>,
    kind: Kind,
    concurrency: Option<usize>,
    failures: usize,
    soak: i64,
    deadline: Option<i64>,
    mandatory: BTreeSet<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    All,
    Progressive,
    PerGroup,
}

/// The state of each started cluster, and when it began.
type Known = BTreeMap<String, (ClusterState, Timestamp)>;

/// The model's phase for a started cluster.
#[derive(Debug, PartialEq)]
enum ModelPhase {
    Started,
    Active,
    Failed,
    TimedOut,
    Complete,
}

impl Plan {
    fn strategy(&self) -> RolloutStrategy {
        let mandatory: Vec<_> = self
            .mandatory
            .iter()
            .map(|index| json!({"groupIndex": index}))
            .collect();
        let deadline = self.deadline.map_or("None".to_owned(), |s| format!("{s}s"));
        let mut body = json!({"minSuccessTime": format!("{}s", self.soak),
            "progressDeadline": deadline, "maxFailures": self.failures});
        if self.kind != Kind::All {
            body["mandatoryDecisionGroups"] = json!(mandatory);
        }
        if let (Kind::Progressive, Some(concurrency)) = (self.kind, self.concurrency) {
            body["maxConcurrency"] = json!(concurrency);
        }
        let strategy = match self.kind {
            Kind::All => json!({"type": "All", "all": body}),
            Kind::Progressive => json!({"type": "Progressive", "progressive": body}),
            Kind::PerGroup => json!({"type": "ProgressivePerGroup", "progressivePerGroup": body}),
        };
        RolloutStrategy::read(&serde_json::from_value(strategy).unwrap()).unwrap()
    }

    fn groups(&self) -> Groups {
        let groups = self.groups.iter().enumerate();
        let groups = groups.map(|(index, clusters)| {
            let group = Group {
                index: i32::try_from(index).unwrap(),
                name: String::new(),
            };
            let clusters = clusters.iter().map(|cluster| ClusterName::from(&**cluster));
            (group, clusters.collect())
        });
        groups.collect()
    }

    fn clusters(&self) -> BTreeSet<String> {
        self.groups.iter().flatten().cloned().collect()
    }

    fn phase(&self, (state, since): (ClusterState, Timestamp), now: Timestamp) -> ModelPhase {
        let age = now.duration_since(since).as_secs();
        match state {
            ClusterState::Succeeded if self.kind != Kind::All && age < self.soak => {
                ModelPhase::Active
            }
            ClusterState::Succeeded => ModelPhase::Complete,
            _ if self.deadline.is_some_and(|deadline| age >= deadline) => ModelPhase::TimedOut,
            ClusterState::ToApply => ModelPhase::Started,
            ClusterState::Progressing => ModelPhase::Active,
            ClusterState::Failed => ModelPhase::Failed,
        }
    }

    /// Returns the clusters that should start now.
    fn start_clusters(
        &self,
        known: &Known,
        held: &BTreeSet<String>,
        now: Timestamp,
    ) -> Vec<String> {
        let mandatory = |index: usize| self.kind != Kind::All && self.mandatory.contains(&index);
        let groups_where = |wanted: bool| -> Vec<&BTreeSet<String>> {
            let groups = self.groups.iter().enumerate();
            let groups = groups.filter(|(index, _)| mandatory(*index) == wanted);
            groups.map(|(_, clusters)| clusters).collect()
        };
        let phases = |clusters: &mut dyn Iterator<Item = &String>| -> Vec<ModelPhase> {
            clusters
                .filter_map(|cluster| Some(self.phase(*known.get(cluster)?, now)))
                .collect()
        };
        let new = |clusters: &mut dyn Iterator<Item = &String>| -> Vec<String> {
            clusters
                .filter(|cluster| !known.contains_key(*cluster) && !held.contains(*cluster))
                .cloned()
                .collect()
        };
        // Walks the groups in order. Returns the clusters to start and whether all are complete.
        let by_group = |groups: &[&BTreeSet<String>], limit: &dyn Fn(usize) -> usize| {
            let all = phases(&mut groups.iter().copied().flatten());
            let is_active =
                |phase: &&ModelPhase| matches!(phase, ModelPhase::Active | ModelPhase::Failed);
            let mut pending = all.iter().filter(is_active).count();
            let mut tolerated = 0;
            for group in groups {
                let starting = new(&mut group.iter());
                if !starting.is_empty() {
                    return (starting, false);
                }
                let phases = phases(&mut group.iter());
                let count = |wanted: ModelPhase| phases.iter().filter(|s| **s == wanted).count();
                let failed = count(ModelPhase::Failed);
                pending += count(ModelPhase::Started);
                tolerated += failed;
                if failed + count(ModelPhase::TimedOut) > limit(group.len()) || pending > tolerated
                {
                    return (Vec::new(), false);
                }
            }
            (Vec::new(), pending == 0)
        };
        let (starting, complete) = by_group(&groups_where(true), &|_| 0);
        if !complete {
            return starting;
        }
        let rest = groups_where(false);
        if self.kind == Kind::PerGroup {
            return by_group(&rest, &|size| self.failures.min(size)).0;
        }
        let phases = phases(&mut rest.iter().copied().flatten());
        let failing =
            |phase: &&ModelPhase| matches!(phase, ModelPhase::Failed | ModelPhase::TimedOut);
        let active = |phase: &&ModelPhase| {
            matches!(
                phase,
                ModelPhase::Started | ModelPhase::Active | ModelPhase::Failed
            )
        };
        let size = rest.iter().map(|group| group.len()).sum();
        let limit = if self.kind == Kind::All {
            usize::MAX
        } else {
            self.failures
        };
        if phases.iter().filter(failing).count() > limit {
            return Vec::new();
        }
        let concurrency = match self.concurrency {
            Some(concurrency) if self.kind == Kind::Progressive => concurrency,
            _ => size,
        };
        let slots = concurrency.saturating_sub(phases.iter().filter(active).count());
        let all: BTreeSet<String> = rest.into_iter().flatten().cloned().collect();
        new(&mut all.iter()).into_iter().take(slots).collect()
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Report(u8, ClusterState),
    LoseWork(u8),
    Hold(u8, bool),
    Advance(i64),
}

fn plans() -> impl Strategy<Value = Plan> {
    let groups = prop::collection::vec(1_usize..4, 1..4);
    let kind = prop_oneof![
        1 => Just(Kind::All), 3 => Just(Kind::Progressive), 3 => Just(Kind::PerGroup)
    ];
    (
        groups,
        kind,
        prop::option::of(1_usize..4),
        0_usize..3,
        prop_oneof![Just(0_i64), Just(60)],
        prop::option::of(Just(90_i64)),
        prop::collection::btree_set(0_usize..4, 0..2),
    )
        .prop_map(
            |(sizes, kind, concurrency, failures, soak, deadline, mandatory)| {
                let mut number = 0;
                let mut cluster = || {
                    number += 1;
                    format!("c{number}")
                };
                let groups = sizes
                    .into_iter()
                    .map(|size| (0..size).map(|_| cluster()).collect())
                    .collect();
                Plan {
                    groups,
                    kind,
                    concurrency,
                    failures,
                    soak,
                    deadline,
                    mandatory,
                }
            },
        )
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let state = prop_oneof![
        Just(ClusterState::ToApply),
        Just(ClusterState::Progressing),
        Just(ClusterState::Failed),
        Just(ClusterState::Succeeded),
    ];
    let step = prop_oneof![
        6 => (any::<u8>(), state).prop_map(|(cluster, state)| Step::Report(cluster, state)),
        1 => any::<u8>().prop_map(Step::LoseWork),
        1 => (any::<u8>(), any::<bool>()).prop_map(|(cluster, held)| Step::Hold(cluster, held)),
        3 => (1_i64..100).prop_map(Step::Advance),
    ];
    prop::collection::vec(step, 0..60)
}

fn one_of(number: u8, from: &BTreeSet<String>) -> Option<String> {
    let number = usize::from(number).checked_rem(from.len())?;
    from.iter().nth(number).cloned()
}

/// The rollout and the model, driven in lockstep.
struct Pair<'a> {
    plan: &'a Plan,
    rollout: Rollout,
    known: Known,
    /// Clusters that have reported progress since they started.
    reported: BTreeSet<String>,
    held: BTreeSet<String>,
    now: Timestamp,
}

impl<'a> Pair<'a> {
    fn new(plan: &'a Plan) -> Self {
        Self {
            plan,
            rollout: Rollout::new(&plan.strategy(), &plan.groups()),
            known: Known::new(),
            reported: BTreeSet::new(),
            held: BTreeSet::new(),
            now: Timestamp::from_second(1_000_000).unwrap(),
        }
    }

    fn report(&mut self, cluster: &str, state: ClusterState) {
        // `ToApply` dates from when the cluster started.
        let previous = self.known.get(cluster).map(|(_, since)| *since);
        let since = match (state, previous) {
            (ClusterState::ToApply, Some(previous)) => previous,
            _ => self.now,
        };
        if state == ClusterState::ToApply && self.reported.contains(cluster) {
            return; // only a new template resets an applied work
        }
        self.known.insert(cluster.to_owned(), (state, since));
        if state != ClusterState::ToApply {
            self.reported.insert(cluster.to_owned());
        }
        let report = Report {
            has_replaced_pods: false,
            observed_seconds: None,
            is_held: false,
            is_late: false,
            state,
            since: (state != ClusterState::ToApply).then_some(since),
            started: None,
        };
        self.rollout.report(cluster, Some(report), self.now);
    }

    fn apply(&mut self, step: Step) {
        let started: BTreeSet<String> = self.known.keys().cloned().collect();
        match step {
            Step::Report(number, state) => {
                if let Some(cluster) = one_of(number, &started) {
                    self.report(&cluster, state);
                }
            }
            Step::LoseWork(number) => {
                let reported = self.reported.clone();
                if let Some(cluster) = one_of(number, &reported) {
                    self.known.remove(&cluster);
                    self.reported.remove(&cluster);
                    self.rollout.report(&cluster, None, self.now);
                }
            }
            Step::Hold(number, held) => {
                let waiting = &self.plan.clusters() - &started;
                if let Some(cluster) = one_of(number, &waiting) {
                    self.rollout.hold(&cluster, held, self.now);
                    if held {
                        self.held.insert(cluster);
                    } else {
                        self.held.remove(&cluster);
                    }
                }
            }
            Step::Advance(seconds) => {
                self.now += SignedDuration::from_secs(seconds);
                self.rollout.tick(self.now);
            }
        }
    }

    /// Checks that starting `cluster` did not exceed the concurrency limit.
    fn check_concurrency(&self, cluster: &str) -> Result<(), TestCaseError> {
        let in_mandatory = |index: &usize| {
            let group = self.plan.groups.get(*index);
            group.is_some_and(|group| group.contains(cluster))
        };
        if let (Kind::Progressive, Some(limit)) = (self.plan.kind, self.plan.concurrency)
            && !self.plan.mandatory.iter().any(in_mandatory)
        {
            let tally = self.rollout.tally();
            let Tally {
                started,
                progressing,
                failed,
                soaking,
                ..
            } = tally;
            let active = started + progressing + failed + soaking;
            prop_assert!(active as usize <= limit, "{:?}", tally);
        }
        Ok(())
    }

    /// Starts all eligible clusters and compares them with the model.
    fn start_clusters(&mut self) -> Result<(), TestCaseError> {
        loop {
            let expected = self.plan.start_clusters(&self.known, &self.held, self.now);
            let mut starting = Vec::new();
            while let Some(cluster) = self.rollout.next(self.now) {
                starting.push(cluster.to_string());
                self.check_concurrency(&cluster)?;
            }
            // A group starts as a whole. The next iteration covers anything the model finds after
            // it.
            prop_assert!(
                expected.iter().all(|cluster| starting.contains(cluster))
                    && starting.len() == expected.len(),
                "started {:?}, expected {:?}",
                starting,
                expected
            );
            if starting.is_empty() {
                break;
            }
            for cluster in starting {
                self.known
                    .insert(cluster, (ClusterState::ToApply, self.now));
            }
        }
        prop_assert_eq!(self.rollout.recounted().tally(), self.rollout.tally());
        // No timer is overdue.
        let wake = self.rollout.wake_at();
        prop_assert!(
            wake.is_none_or(|at| at > self.now),
            "{:?} at {}",
            wake,
            self.now
        );
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, ..ProptestConfig::default() })]

    #[test]
    fn the_rollout_starts_the_same_clusters_as_the_model(plan in plans(), steps in steps()) {
        let mut pair = Pair::new(&plan);
        pair.start_clusters()?;
        for step in steps {
            pair.apply(step);
            pair.start_clusters()?;
        }
    }

    /// A rollout finishes if all clusters succeed and none is held.
    #[test]
    fn an_unblocked_rollout_finishes(plan in plans(), steps in steps()) {
        let mut pair = Pair::new(&plan);
        pair.start_clusters()?;
        for step in steps {
            pair.apply(step);
            pair.start_clusters()?;
        }
        let all = plan.clusters();
        for cluster in std::mem::take(&mut pair.held) {
            pair.rollout.hold(&cluster, false, pair.now);
        }
        for _ in 0..=2 * all.len() {
            let started: Vec<String> = pair.known.keys().cloned().collect();
            for cluster in started {
                if pair.known[&cluster].0 != ClusterState::Succeeded {
                    pair.report(&cluster, ClusterState::Succeeded);
                }
            }
            pair.apply(Step::Advance(60));
            pair.start_clusters()?;
        }
        for cluster in &all {
            let phase = pair.rollout.phase_of(cluster);
            prop_assert_eq!(phase, Some(RolloutPhase::Succeeded), "{}", cluster);
        }
        prop_assert_eq!(pair.rollout.wake_at(), None);
    }
}
