//! Tests rollout strategies with a manual clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::rollout::RolloutStrategy;
use serde_json::json;

use super::basics::{actions, conditions, in_groups, key, selects, work};
use crate::replicaset::*;
use crate::rollout::Strategy;

const V1: [u8; 32] = [1; 32];
const V2: [u8; 32] = [2; 32];

/// A set with a clock.
struct Fixture {
    set: ReplicaSet,
    now: Timestamp,
}

fn strategy(body: serde_json::Value) -> Strategy {
    let strategy: RolloutStrategy = serde_json::from_value(body).unwrap();
    Strategy::read(&strategy).unwrap()
}

fn progressive(body: &serde_json::Value) -> Strategy {
    strategy(json!({"type": "Progressive", "progressive": body}))
}

fn per_group(body: &serde_json::Value) -> Strategy {
    strategy(json!({"type": "ProgressivePerGroup", "progressivePerGroup": body}))
}

fn template(generation: i64, spec_hash: [u8; 32], placements: &[(&str, &Strategy)]) -> Template {
    let placement = |(name, strategy): &(&str, &Strategy)| PlacementRef {
        name: (*name).to_owned(),
        strategy: Ok((*strategy).clone()),
        salvaged: None,
    };
    Template {
        generation,
        spec_hash,
        labels: BTreeMap::new(),
        placements: placements.iter().map(placement).collect(),
    }
}

impl Fixture {
    fn new(strategy: &Strategy, facts: Arc<PlacementFacts>) -> Self {
        let mut fixture = Self {
            set: ReplicaSet::new("default", "web"),
            now: Timestamp::from_second(1_000_000).unwrap(),
        };
        fixture.set.tick(fixture.now);
        fixture
            .set
            .set_template(template(1, V1, &[("p", strategy)]));
        fixture.set.set_placement("p", Some(facts));
        fixture
    }

    fn advance(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
        self.set.tick(self.now);
    }

    /// Reports a work with this hash, and conditions that transitioned just now.
    fn report(&mut self, cluster: &str, hash: [u8; 32], letters: &str) {
        let mut facts = work(hash, letters);
        let conditions = &mut facts.conditions;
        let all = [
            &mut conditions.applied,
            &mut conditions.available,
            &mut conditions.progressing,
            &mut conditions.degraded,
        ];
        for condition in all.into_iter().flatten() {
            condition.transition = self.now;
        }
        self.set.set_work(key(cluster), facts);
        assert_eq!(self.set.status(), self.set.recount());
    }

    fn actions(&mut self) -> Vec<String> {
        actions(&mut self.set)
    }

    fn progressing(&self) -> String {
        conditions(&self.set)[3].clone()
    }

    fn message(&self) -> String {
        self.set.status().message
    }
}

/// The four-step example from the design "Progressing and Ready conditions", including its soak.
#[test]
fn status_matches_the_upstream_design_example() {
    let strategy = progressive(&json!({"maxConcurrency": 1, "minSuccessTime": "1m"}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    assert_eq!(fixture.actions(), ["create c1"]);
    fixture.report("c1", V1, "AP");
    let expect = |fixture: &Fixture, expected: [&str; 5], phase, message: &str| {
        assert_eq!(conditions(&fixture.set), expected);
        let status = fixture.set.status();
        assert_eq!((status.phase, &*status.message), (Some(phase), message));
    };
    let since = "1970-01-12T13:46:40Z";
    expect(
        &fixture,
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=false Progressing",
            "ManifestworkApplied=false Processing",
            "Progressing=true RollingOutToClusters 1 of 2 clusters reporting progressing state",
            "Ready=false NotAllClustersAvailable ManifestWorks available in 0/2 clusters",
        ],
        ReplicaSetPhase::Progressing,
        &format!(
            "ManifestWorks available in 0/2 clusters; 1 cluster waiting, c1 has been in \
             progress since {since}"
        ),
    );
    fixture.report("c1", V1, "AVp");
    expect(
        &fixture,
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=false Progressing",
            "ManifestworkApplied=true AsExpected",
            "Progressing=true Paused Rollout is paused to wait for progressive rules",
            "Ready=false NotAllClustersAvailable ManifestWorks available in 1/2 clusters",
        ],
        ReplicaSetPhase::Progressing,
        "ManifestWorks available in 1/2 clusters; paused until 1970-01-12T13:47:40Z, when c1 has \
         been healthy for minSuccessTime",
    );
    assert_eq!(
        fixture.set.wake_at(),
        Some(fixture.now + SignedDuration::from_mins(1))
    );
    fixture.advance(59);
    assert!(fixture.actions().is_empty());
    fixture.advance(1);
    assert_eq!(fixture.actions(), ["create c2"], "no event is needed");
    fixture.report("c2", V1, "AP");
    expect(
        &fixture,
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=false Progressing",
            "ManifestworkApplied=false Processing",
            "Progressing=true RollingOutToClusters 2 of 2 clusters reporting progressing state",
            "Ready=false NotAllClustersAvailable ManifestWorks available in 1/2 clusters",
        ],
        ReplicaSetPhase::Progressing,
        "ManifestWorks available in 1/2 clusters",
    );
    fixture.report("c2", V1, "AVp");
    expect(
        &fixture,
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=true Complete",
            "ManifestworkApplied=true AsExpected",
            "Progressing=false AllClustersReady 2 of 2 clusters reporting Completed state",
            "Ready=true AllClustersAvailable ManifestWorks available in 2/2 clusters",
        ],
        ReplicaSetPhase::Ready,
        "ManifestWorks available in 2/2 clusters",
    );
}

#[test]
fn a_soak_has_its_length_whatever_the_clock_of_the_agent_says() {
    for hours in [2, -2] {
        let strategy = progressive(&json!({"maxConcurrency": 1, "minSuccessTime": "1m"}));
        let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
        assert_eq!(fixture.actions(), ["create c1"]);
        let mut facts = work(V1, "AVp");
        facts.started = Some(fixture.now);
        let own = &mut facts.conditions;
        for condition in [&mut own.applied, &mut own.available, &mut own.progressing] {
            condition.as_mut().unwrap().transition =
                fixture.now + SignedDuration::from_hours(hours);
        }
        for has_replaced_pods in [false, true] {
            facts.conditions.has_replaced_pods = has_replaced_pods;
            fixture.set.set_work(key("c1"), facts.clone());
            assert!(fixture.actions().is_empty(), "{hours}");
            fixture.advance(30);
        }
        assert_eq!(fixture.actions(), ["create c2"], "{hours}");
    }
}

/// If a new template causes no transition, condition timestamps do not show when it succeeded.
#[test]
fn soak_counts_from_success_with_the_new_template() {
    let strategy = progressive(&json!({"maxConcurrency": 1, "minSuccessTime": "1m"}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    for cluster in ["c1", "c2"] {
        fixture.report(cluster, V1, "AVp");
    }
    let old = fixture.now;
    fixture.advance(3_600);
    fixture
        .set
        .set_template(template(2, V2, &[("p", &strategy)]));
    assert_eq!(fixture.actions(), ["patch c1"]);
    fixture.advance(5);
    // The conditions last transitioned an hour ago.
    let mut facts = work(V2, "AVp");
    facts.started = Some(fixture.now - SignedDuration::from_secs(5));
    for condition in [
        &mut facts.conditions.applied,
        &mut facts.conditions.available,
        &mut facts.conditions.progressing,
    ] {
        condition.as_mut().unwrap().transition = old;
    }
    fixture.set.set_work(key("c1"), facts.clone());
    fixture.advance(59);
    assert!(fixture.actions().is_empty());
    assert_eq!(fixture.set.status().summary.available, 1);
    fixture.advance(1);
    assert_eq!(fixture.actions(), ["patch c2"]);

    // After a restart, the hub only knows when the work received the template.
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    fixture
        .set
        .set_template(template(2, V2, &[("p", &strategy)]));
    facts.started = Some(fixture.now);
    fixture.set.set_work(key("c1"), facts);
    fixture.report("c2", V1, "AVp");
    fixture.advance(59);
    assert!(fixture.actions().is_empty());
    fixture.advance(1);
    assert_eq!(fixture.actions(), ["patch c2"]);
}

/// A deadline expires without any work event.
#[test]
fn deadlines_expire_without_an_agent_response() {
    let strategy =
        progressive(&json!({"maxConcurrency": 1, "progressDeadline": "30s", "maxFailures": 2}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2", "c3"]));
    assert_eq!(fixture.actions(), ["create c1"]);
    // No agent applies the work.
    let mut facts = work(V1, "");
    facts.started = Some(fixture.now);
    fixture.set.set_work(key("c1"), facts);
    assert!(
        fixture.message().contains("c1 has been in progress since"),
        "{}",
        fixture.message()
    );
    fixture.advance(30);
    assert_eq!(fixture.actions(), ["create c2"]);
    // The deadline also applies to a work that was never written.
    fixture.advance(30);
    assert_eq!(fixture.actions(), ["create c3"]);
    assert!(
        fixture.message().contains("; timed out in 2, first c1"),
        "{}",
        fixture.message()
    );
    // Late successes clear the failures.
    for cluster in ["c1", "c2", "c3"] {
        fixture.report(cluster, V1, "AV");
    }
    assert_eq!(fixture.set.status().phase, Some(ReplicaSetPhase::Ready));
}

#[test]
fn too_many_failures_stop_the_rollout_and_are_reported() {
    let strategy = progressive(&json!({"maxConcurrency": 2, "maxFailures": 1}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2", "c3", "c4"]));
    assert_eq!(fixture.actions(), ["create c1", "create c2"]);
    fixture.report("c1", V1, "APD");
    fixture.report("c2", V1, "APD");
    assert!(fixture.actions().is_empty());
    let reason = "2 clusters failed, first c1, and maxFailures allows 1";
    assert_eq!(
        fixture.progressing(),
        format!("Progressing=true Paused Rollout is stopped: {reason}")
    );
    assert_eq!(
        fixture.message(),
        format!("ManifestWorks available in 0/4 clusters, 2 degraded; stopped: {reason}")
    );
    assert_eq!(fixture.set.status().phase, Some(ReplicaSetPhase::Failed));
    // The rollout resumes when one cluster recovers.
    fixture.report("c2", V1, "AVp");
    assert_eq!(fixture.actions(), ["create c3"]);
}

#[test]
fn a_timeout_fails_the_set_without_degraded_clusters() {
    let strategy = strategy(json!({"type": "All", "all": {"progressDeadline": "30s"}}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    assert_eq!(fixture.actions(), ["create c1", "create c2"]);
    fixture.report("c1", V1, "AVp");
    fixture.report("c2", V1, "AP");
    assert_eq!(
        fixture.set.status().phase,
        Some(ReplicaSetPhase::Progressing)
    );
    fixture.advance(30);
    let status = fixture.set.status();
    assert_eq!(status.phase, Some(ReplicaSetPhase::Failed));
    assert_eq!(
        status.message,
        "ManifestWorks available in 1/2 clusters; timed out in 1, first c2"
    );
    fixture.report("c2", V1, "AVp");
    assert_eq!(fixture.set.status().phase, Some(ReplicaSetPhase::Ready));
}

#[test]
fn groups_roll_out_in_index_order_despite_gaps() {
    let strategy = per_group(&json!({"mandatoryDecisionGroups": [{"groupName": "canary"}]}));
    let groups = in_groups(&[
        ("", "0", &["a1"]),
        ("", "4", &["b1"]),
        ("canary", "9", &["z1"]),
    ]);
    let mut fixture = Fixture::new(&strategy, groups);
    for cluster in ["z1", "a1", "b1"] {
        assert_eq!(fixture.actions(), [format!("create {cluster}")]);
        fixture.report(cluster, V1, "AV");
    }
}

#[test]
fn clusters_can_join_and_leave_mid_rollout() {
    let strategy = progressive(&json!({"maxConcurrency": 1}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2", "c3"]));
    assert_eq!(fixture.actions(), ["create c1"]);
    fixture.report("c1", V1, "AV");
    assert_eq!(fixture.actions(), ["create c2"]);
    fixture.report("c2", V1, "AP");
    fixture
        .set
        .set_placement("p", Some(selects(&["c1", "c3", "c4"])));
    let name = key("c2").name;
    assert_eq!(
        fixture.actions(),
        [format!("delete c2/{name}"), "create c3".to_owned()]
    );
    assert_eq!(fixture.set.status().summary.total, 1);
    fixture.report("c3", V1, "AV");
    assert_eq!(fixture.actions(), ["create c4"]);
}

#[test]
fn started_clusters_survive_a_placement_change() {
    let strategy = progressive(&json!({"maxConcurrency": 1}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    assert_eq!(fixture.actions(), ["create c1"]);
    // The work of c1 does not exist yet.
    fixture
        .set
        .set_placement("p", Some(selects(&["c0", "c1", "c2"])));
    assert!(fixture.actions().is_empty(), "c1 holds the only slot");
    fixture.report("c1", V1, "AV");
    assert_eq!(fixture.actions(), ["create c0"]);
}

#[test]
fn modified_works_are_repaired_within_the_concurrency_limit() {
    let strategy = progressive(&json!({"maxConcurrency": 1}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    for cluster in ["c1", "c2"] {
        fixture.report(cluster, V1, "AV");
    }
    assert!(fixture.actions().is_empty());
    fixture.report("c1", V2, "AV");
    fixture.report("c2", V2, "AV");
    assert_eq!(fixture.actions(), ["patch c1"]);
    fixture.report("c1", V1, "AV");
    assert_eq!(fixture.actions(), ["patch c2"]);
}

#[test]
fn a_paused_set_writes_no_works_but_updates_its_status() {
    let strategy = Strategy::default();
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    fixture.set.set_pause(Pause {
        all: true,
        ..Pause::default()
    });
    assert!(fixture.set.take_actions(9).is_empty());
    let reason = "paused by annotation muster.dev/paused";
    assert_eq!(
        fixture.progressing(),
        format!("Progressing=true Paused Rollout is {reason}")
    );
    fixture.report("c1", V2, "AV");
    assert!(fixture.set.take_actions(9).is_empty(), "no repair either");
    fixture.set.set_placement("p", Some(selects(&["c2"])));
    assert!(fixture.set.take_actions(9).is_empty(), "no deletion either");
    assert_eq!(
        fixture.message(),
        format!("ManifestWorks available in 0/1 clusters; {reason}")
    );
    fixture.set.set_pause(Pause::default());
    let name = key("c1").name;
    assert_eq!(
        fixture.actions(),
        [format!("delete c1/{name}"), "create c2".to_owned()]
    );
}

#[test]
fn a_paused_cluster_is_skipped_without_blocking_others() {
    let strategy = progressive(&json!({"maxConcurrency": 1}));
    let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
    let pause = Pause {
        clusters: ["c1".into(), "elsewhere".into()].into(),
        ..Pause::default()
    };
    fixture.set.set_pause(pause.clone());
    assert_eq!(fixture.actions(), ["create c2"]);
    fixture.report("c2", V1, "AV");
    assert!(fixture.actions().is_empty());
    assert_eq!(
        fixture.progressing(),
        "Progressing=true Paused Rollout is paused in 1 cluster, first c1"
    );
    assert!(
        fixture
            .message()
            .ends_with("; paused in 1 cluster, first c1")
    );
    assert_eq!(fixture.set.status(), fixture.set.recount());
    // A started cluster is also held if its work is not written yet.
    fixture.set.set_pause(Pause::default());
    assert_eq!(fixture.set.take_actions(9).len(), 1);
    fixture.set.set_pause(pause);
    fixture.set.retry(&key("c1"));
    assert!(fixture.actions().is_empty());
    fixture.set.set_pause(Pause::default());
    assert_eq!(fixture.actions(), ["create c1"]);
}

#[test]
fn the_first_placement_schedules_a_shared_cluster() {
    let slow = progressive(&json!({"maxConcurrency": 1}));
    let mut fixture = Fixture::new(&slow, selects(&["c1", "c2"]));
    fixture.set.set_template(template(
        2,
        V1,
        &[("p", &slow), ("q", &Strategy::default())],
    ));
    fixture.set.set_placement("q", Some(selects(&["c2", "c3"])));
    let placements = |set: &mut ReplicaSet| -> Vec<String> {
        let taken = set.take_actions(9);
        let name = |action: &WorkAction| match action {
            WorkAction::Create { key, placement } | WorkAction::Patch { key, placement, .. } => {
                format!("{} of {placement}", key.cluster)
            }
            other => format!("not {}", other.key().cluster),
        };
        taken.iter().map(name).collect()
    };
    // q would allow c2 to start, but p schedules it.
    assert_eq!(placements(&mut fixture.set), ["c1 of p", "c3 of q"]);
    fixture.report("c1", V1, "AV");
    assert_eq!(
        placements(&mut fixture.set),
        ["c2 of p", "c2 of q"],
        "both at once"
    );
    assert!(placements(&mut fixture.set).is_empty(), "and no others");
}

#[test]
fn an_invalid_strategy_is_reported_and_starts_no_cluster() {
    let bad: RolloutStrategy = serde_json::from_value(
        json!({"type": "Progressive", "progressive": {"maxConcurrency": "abc"}}),
    )
    .unwrap();
    let good = Strategy::default();
    let mut fixture = Fixture::new(&good, selects(&["c1"]));
    let mut next = template(2, V2, &[("p", &good), ("q", &good)]);
    next.placements[0].strategy = Strategy::read(&bad);
    fixture.set.set_template(next);
    fixture.set.set_placement("q", Some(selects(&["c2"])));
    assert_eq!(
        fixture.actions(),
        ["create c2"],
        "the other placement continues"
    );
    let reason = "placement p: rolloutStrategy.progressive.maxConcurrency: 'abc' is an invalid \
               maximum threshold value: string is not a percentage";
    assert_eq!(
        conditions(&fixture.set)[0],
        format!("PlacementVerified=false NotAsExpected {reason}")
    );
    assert!(fixture.message().ends_with(reason), "{}", fixture.message());
}

#[test]
fn an_invalid_group_index_only_blocks_group_strategies() {
    let facts = in_groups(&[("", "0", &["c1"]), ("", "x", &["c2"])]);
    let mut fixture = Fixture::new(&Strategy::default(), Arc::clone(&facts));
    assert_eq!(fixture.actions(), ["create c1", "create c2"]);
    let mut fixture = Fixture::new(&per_group(&json!({})), facts);
    assert!(fixture.actions().is_empty());
    let reason = "placement p: PlacementDecision p-decision-x: label \
               cluster.open-cluster-management.io/decision-group-index: incorrect group index \"x\"";
    assert!(fixture.message().ends_with(reason), "{}", fixture.message());
}

#[test]
fn stale_conditions_do_not_count_as_success() {
    let strategy = progressive(&json!({"maxConcurrency": 1}));
    // Observed generations of Applied, Progressing and Degraded; the work has generation 2.
    for (applied, progressing, degraded, next) in [
        (1, 2, None, false),
        (2, 1, None, false),
        (2, 2, Some(1), false),
        (2, 2, None, true),
        (2, 2, Some(2), true),
    ] {
        let mut fixture = Fixture::new(&strategy, selects(&["c1", "c2"]));
        assert_eq!(fixture.actions(), ["create c1"]);
        let mut facts = work(V1, "Ap");
        facts.generation = 2;
        let conditions = &mut facts.conditions;
        let set = |condition: &mut Option<crate::rollout::ConditionFacts>, observed| {
            condition.as_mut().unwrap().observed_generation = Some(observed);
        };
        set(&mut conditions.applied, applied);
        set(&mut conditions.progressing, progressing);
        conditions.degraded = degraded.map(|observed| crate::rollout::ConditionFacts {
            status: crate::rollout::Truth::False,
            observed_generation: Some(observed),
            transition: Timestamp::UNIX_EPOCH,
        });
        fixture.set.set_work(key("c1"), facts);
        let started = fixture.actions() == ["create c2"];
        assert_eq!(started, next, "{applied} {progressing} {degraded:?}");
    }
}

#[test]
fn numbers_and_deadlines_are_read_as_documented() {
    let count_started = |concurrency: serde_json::Value,
                         clusters: usize|
     -> Result<usize, String> {
        let body = json!({"type": "Progressive", "progressive": {"maxConcurrency": concurrency}});
        let strategy: RolloutStrategy = serde_json::from_value(body).map_err(|e| e.to_string())?;
        let strategy = Strategy::read(&strategy).map_err(|error| error.to_string())?;
        let names: Vec<String> = (0..clusters).map(|n| format!("c{n}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        Ok(Fixture::new(&strategy, selects(&names)).actions().len())
    };
    for (concurrency, clusters, expected) in [
        (json!("5%"), 10, 1),
        (json!("33%"), 10, 4),
        (json!("1%"), 5, 1),
        (json!("50.5%"), 10, 6),
        (json!("100%"), 5, 5),
        (json!("25%"), 0, 0),
        (json!(3), 10, 3),
    ] {
        assert_eq!(
            count_started(concurrency.clone(), clusters),
            Ok(expected),
            "{concurrency}"
        );
    }
    for text in ["3", "abc"] {
        let error = count_started(json!(text), 10).unwrap_err();
        let reason = format!(
            "progressive.maxConcurrency: '{text}' is an invalid maximum threshold value: string is \
             not a percentage"
        );
        assert_eq!(error, reason);
    }
    // Returns the seconds until a progressing cluster times out, or `None` for never.
    let deadline = |text: &str| -> Result<Option<i64>, String> {
        let body = json!({"type": "All", "all": {"progressDeadline": text}});
        let strategy: RolloutStrategy = serde_json::from_value(body).map_err(|e| e.to_string())?;
        let strategy = Strategy::read(&strategy).map_err(|error| error.to_string())?;
        let mut fixture = Fixture::new(&strategy, selects(&["c1"]));
        fixture.actions();
        fixture.report("c1", V1, "AP");
        let wake = fixture.set.wake_at();
        let timed_out = fixture.set.tally().timed_out == 1;
        let left = wake.map(|at| at.duration_since(fixture.now).as_secs());
        Ok(if timed_out { Some(0) } else { left })
    };
    for (text, expected) in [
        ("None", None),
        ("", None),
        ("0s", Some(0)),
        ("90m30s", Some(5_430)),
    ] {
        assert_eq!(deadline(text), Ok(expected), "{text:?}");
    }
    for text in ["1d", "5", "-5m", "none", "5mx"] {
        let error = deadline(text).unwrap_err();
        assert!(error.starts_with("all.progressDeadline: "), "{error}");
    }
}

/// The hub may reconcile many times before it observes its own writes.
#[test]
fn a_stale_cache_creates_no_duplicate_works() {
    let mut fixture = Fixture::new(&Strategy::default(), selects(&["c1", "c2"]));
    let mut names = BTreeSet::new();
    for _ in 0..3 {
        for action in fixture.set.take_actions(9) {
            assert!(matches!(action, WorkAction::Create { .. }), "{action:?}");
            names.insert(action.key().clone());
        }
        for cluster in ["c1", "c2"] {
            fixture.set.retry(&key(cluster));
        }
    }
    assert_eq!(names, BTreeSet::from([key("c1"), key("c2")]));
}

#[test]
fn a_changed_template_begins_with_the_first_group() {
    let strategy = per_group(&json!({}));
    let groups = in_groups(&[("", "0", &["a1", "a2", "a3"]), ("", "1", &["b1", "b2"])]);
    let mut fixture = Fixture::new(&strategy, groups);
    for cluster in ["a1", "a2", "a3", "b1", "b2"] {
        fixture.report(cluster, V1, "AV");
    }
    assert_eq!(fixture.set.status().phase, Some(ReplicaSetPhase::Ready));
    fixture
        .set
        .set_template(template(2, V2, &[("p", &strategy)]));
    assert_eq!(fixture.actions(), ["patch a1", "patch a2", "patch a3"]);
    for cluster in ["a1", "a2", "a3"] {
        fixture.report(cluster, V2, "A");
    }
    // Differs from upstream, whose total drops to 3 here.
    let summary = fixture.set.status().summary;
    assert_eq!((summary.total, summary.updated), (5, 3));
    assert!(fixture.actions().is_empty());
    for cluster in ["a1", "a2", "a3"] {
        fixture.report(cluster, V2, "AV");
    }
    assert_eq!(fixture.actions(), ["patch b1", "patch b2"]);
}

/// Covers every phase. The result does not depend on the order of events.
#[test]
fn clusters_are_sorted_worst_phase_first() {
    let strategy = progressive(&json!({
        "maxConcurrency": 4, "minSuccessTime": "1m", "progressDeadline": "10m", "maxFailures": 5,
    }));
    let clusters = ["c1", "c2", "c3", "c4", "c5", "c6", "c7"];
    let mut fixture = Fixture::new(&strategy, selects(&clusters));
    let phases = |fixture: &Fixture| -> Vec<String> {
        let all = fixture.set.cluster_statuses();
        assert_eq!(all.len(), clusters.len(), "each once");
        all.iter()
            .map(|status| {
                let phase = serde_json::to_value(status.phase).unwrap();
                let since = status
                    .since
                    .map(|since| (fixture.now - since).get_seconds());
                format!("{} {} {since:?}", status.cluster, phase.as_str().unwrap())
            })
            .collect()
    };
    let started = ["create c1", "create c2", "create c3", "create c4"];
    assert_eq!(fixture.actions(), started);
    fixture.set.set_pause(Pause {
        frozen: [].into(),
        all: false,
        clusters: BTreeSet::from(["c6".into()]),
    });
    let offline = BTreeMap::from([("c4".into(), fixture.now), ("c7".into(), fixture.now)]);
    fixture.set.set_offline(Arc::new(offline));
    fixture.report("c1", V1, "AV");
    fixture.advance(10);
    fixture.report("c2", V1, "A");
    fixture.advance(10);
    let mut refused = work(V1, "A");
    refused.conditions.applied.as_mut().unwrap().status = crate::rollout::Truth::False;
    refused.conditions.applied.as_mut().unwrap().transition = fixture.now;
    fixture.set.set_work(key("c3"), refused);
    fixture.set.set_work(key("c4"), work(V1, ""));
    fixture.advance(5);
    assert_eq!(
        phases(&fixture),
        [
            "c3 not-applied Some(5)",
            "c4 away Some(25)",
            "c2 progressing Some(15)",
            "c1 soaking Some(25)",
            "c6 held None",
            "c5 waiting None",
            "c7 waiting None",
        ]
    );

    fixture.advance(60);
    fixture.report("c2", V1, "APD");
    assert_eq!(fixture.actions(), ["create c5"], "c1 freed its slot");
    let now: Vec<String> = phases(&fixture);
    assert_eq!(now[0], "c2 failed Some(0)");
    assert!(now.contains(&"c5 started None".to_owned()), "{now:?}");
    assert_eq!(now[6], "c1 succeeded Some(85)");
    fixture.advance(601);
    assert_eq!(phases(&fixture)[0], "c2 timed-out Some(1)");
}
