//! Checks that a set's summary, conditions, phase and message agree and name the first failing
//! cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::rollout::RolloutStrategy;
use proptest::prelude::*;
use serde_json::json;

use super::basics::{actions, conditions, degraded, key, selects, work};
use crate::replicaset::*;
use crate::rollout::Strategy as RolloutPlan;

const NEW: [u8; 32] = [1; 32];
const OLD: [u8; 32] = [2; 32];

fn plan(body: serde_json::Value) -> RolloutPlan {
    let strategy: RolloutStrategy = serde_json::from_value(body).unwrap();
    RolloutPlan::read(&strategy).unwrap()
}

fn template(placements: &[(&str, &RolloutPlan)]) -> Template {
    let placement = |(name, strategy): &(&str, &RolloutPlan)| PlacementRef {
        name: (*name).to_owned(),
        strategy: Ok((*strategy).clone()),
        salvaged: None,
    };
    Template {
        generation: 1,
        spec_hash: NEW,
        labels: BTreeMap::new(),
        placements: placements.iter().map(placement).collect(),
    }
}

fn set(clusters: &[&str], strategy: &RolloutPlan) -> ReplicaSet {
    let mut set = ReplicaSet::new("default", "web");
    set.tick(Timestamp::from_second(1_000_000).unwrap());
    set.set_template(template(&[("p", strategy)]));
    set.set_placement("p", Some(selects(clusters)));
    actions(&mut set);
    set
}

/// Checks consistency and returns the conditions, phase and message.
fn checked_status(set: &ReplicaSet) -> (Vec<String>, Option<ReplicaSetPhase>, String) {
    assert_consistent(&set.status());
    let status = set.status();
    (conditions(set), status.phase, status.message)
}

#[test]
fn apply_failures_appear_in_the_set_status() {
    let mut set = set(&["c1", "c2", "c3"], &RolloutPlan::default());
    for cluster in ["c3", "c2", "c1"] {
        set.set_work(key(cluster), work(NEW, "a"));
    }
    let (conditions, phase, message) = checked_status(&set);
    let text = "no such type, on cluster c1; ManifestWorks available in 0/3 clusters, 3 failed";
    assert_eq!((phase, &*message), (Some(ReplicaSetPhase::Failed), text));
    assert_eq!(
        conditions[2..],
        [
            "ManifestworkApplied=false NotAsExpected",
            "Progressing=false ClustersFailed 0 of 3 clusters reporting Completed state, 3 failed; \
             first failed c1: no such type",
            &format!("Ready=false NotAllClustersAvailable {text}"),
            "Settled=false ResultPending",
        ]
    );
    let summary = set.status().summary;
    assert_eq!((summary.degraded, summary.applied), (3, 0));
    // When one cluster recovers, the message names the next failure.
    set.set_work(key("c1"), work(NEW, "AV"));
    set.set_work(key("c3"), work(NEW, ""));
    let (conditions, _, message) = checked_status(&set);
    let text = "no such type, on cluster c2; ManifestWorks available in 1/3 clusters, 1 failed";
    assert_eq!(message, text);
    assert_eq!(
        conditions[3],
        "Progressing=true RollingOutToClusters 2 of 3 clusters reporting progressing state, 1 \
         failed; first failed c2: no such type"
    );
    for cluster in ["c2", "c3"] {
        set.set_work(key(cluster), work(NEW, "AV"));
    }
    assert_eq!(checked_status(&set).1, Some(ReplicaSetPhase::Ready));
}

#[test]
fn failures_from_an_old_template_or_generation_are_ignored() {
    let mut set = set(&["c1", "c2"], &RolloutPlan::default());
    set.set_work(key("c1"), work(OLD, "a"));
    let mut earlier = work(NEW, "a");
    earlier.generation = 2;
    earlier.problem = None; // `work_problem` ignores old generations
    set.set_work(key("c2"), earlier);
    let (_, phase, message) = checked_status(&set);
    assert_eq!(phase, Some(ReplicaSetPhase::Progressing));
    assert_eq!(message, "ManifestWorks available in 0/2 clusters");
    assert_eq!(set.status().summary.degraded, 0);
}

/// Condition rules can report `Degraded` while `Progressing` is False.
#[test]
fn clusters_that_are_all_degraded_are_not_ready_and_the_first_is_named() {
    let mut set = set(&["c1", "c2", "c3"], &RolloutPlan::default());
    for cluster in ["c1", "c2", "c3"] {
        set.set_work(key(cluster), degraded(NEW, "AVp"));
    }
    let (conditions, phase, message) = checked_status(&set);
    let text = "too slow, on cluster c1; ManifestWorks available in 3/3 clusters, 3 degraded";
    assert_eq!((phase, &*message), (Some(ReplicaSetPhase::Failed), text));
    assert_eq!(
        conditions[3..],
        [
            "Progressing=false ClustersFailed 0 of 3 clusters reporting Completed state, 3 \
             degraded; first degraded c1: too slow",
            &format!("Ready=false NotAllClustersAvailable {text}"),
            &format!("Stalled=true ClustersFailed {text}"),
            "Settled=true FailureIsFinal",
        ]
    );
}

#[test]
fn a_missing_object_is_reported_without_failing_the_set() {
    let mut set = set(&["c1"], &RolloutPlan::default());
    set.set_work(key("c1"), work(NEW, "Av"));
    let (_, phase, message) = checked_status(&set);
    assert_eq!(phase, Some(ReplicaSetPhase::Progressing));
    assert_eq!(
        message,
        "ManifestWorks available in 0/1 clusters; first not available c1: an object is missing"
    );
}

#[test]
fn a_cluster_of_two_placements_counts_once() {
    let all = RolloutPlan::default();
    let mut set = ReplicaSet::new("default", "web");
    set.set_template(template(&[("p", &all), ("q", &all)]));
    set.set_placement("p", Some(selects(&["c1"])));
    set.set_placement("q", Some(selects(&["c1"])));
    let work_for = |placement: &str, letters: &str| {
        let key = WorkKey {
            cluster: "c1".into(),
            name: work_name("default", "web", placement).into(),
        };
        let resource = ResourceKey {
            group: String::new(),
            version: "v1".into(),
            resource: "configmaps".into(),
            name: "a".into(),
            namespace: "default".into(),
        };
        let values = vec![("n".to_owned(), Value::Integer(7))];
        let facts = WorkFacts {
            placement: placement.to_owned(),
            report: Report::from_iter([(resource, values)]),
            ..work(NEW, letters)
        };
        (key, facts)
    };
    let report = |set: &mut ReplicaSet, placement, letters| {
        let (key, facts) = work_for(placement, letters);
        set.set_work(key, facts);
        assert_consistent(&set.status());
        assert_eq!(set.status(), set.recount());
    };
    assert_eq!(actions(&mut set), ["create c1", "create c1"]);
    report(&mut set, "p", "AV");
    assert_eq!(
        set.status().message,
        "ManifestWorks available in 0/1 clusters",
        "the second work does not exist yet"
    );
    report(&mut set, "q", "a");
    let status = set.status();
    assert_eq!(
        status.message,
        "no such type, on cluster c1; ManifestWorks available in 0/1 clusters, 1 failed"
    );
    let SummaryDraft {
        total,
        desired_total,
        updated,
        applied,
        degraded,
        ..
    } = status.summary;
    assert_eq!(
        [total, desired_total, updated, applied, degraded],
        [1, 1, 1, 0, 1]
    );
    report(&mut set, "q", "AV");
    let status = set.status();
    assert_eq!(status.message, "ManifestWorks available in 1/1 clusters");
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready));
    let value = &status.feedback[0].values[0];
    assert_eq!((value.clusters, value.integers), (1, Some((7, 7, 7))));
    // Each placement still counts its own work.
    let totals: Vec<u32> = status
        .placements
        .iter()
        .map(|(_, _, own)| own.total)
        .collect();
    assert_eq!(totals, [1, 1]);
    // Once the first work is gone, the second supplies the feedback.
    let (first, _) = work_for("p", "");
    set.remove_work(&first);
    assert_eq!(set.status().feedback[0].values[0].clusters, 1);
    set.set_placement("p", Some(selects(&[])));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
    assert_eq!(set.status(), set.recount());
}

#[test]
fn deletion_blockers_appear_in_the_message_and_conditions() {
    let mut set = set(&["c1", "c2"], &RolloutPlan::default());
    for cluster in ["c1", "c2"] {
        let terminating = WorkFacts {
            deleting: true,
            waits_for: (cluster == "c2").then(|| "waiting for configmaps default/a".into()),
            ..work(NEW, "AV")
        };
        set.set_work(key(cluster), terminating);
    }
    set.set_hub_state(HubState {
        deleting: true,
        ..HubState::default()
    });
    let text = format!(
        "deletion waits for 2 ManifestWorks, first c2/{}: waiting for configmaps default/a",
        key("c2").name
    );
    let (conditions, phase, message) = checked_status(&set);
    assert_eq!(
        (phase, &message),
        (Some(ReplicaSetPhase::Progressing), &text)
    );
    assert_eq!(
        conditions[3..],
        [
            format!("Progressing=true Deleting {text}"),
            format!("Ready=false Deleting {text}")
        ]
    );
    let offline = BTreeMap::from([("c2".into(), Timestamp::from_second(90).unwrap())]);
    set.set_offline(Arc::new(offline));
    let since = format!("{text}, the agent of c2 has been offline since 1970-01-01T00:01:30Z");
    assert_eq!(checked_status(&set).2, since);
}

#[test]
fn a_deselected_offline_cluster_does_not_affect_readiness() {
    let mut set = set(&["c1", "c2"], &RolloutPlan::default());
    set.set_work(key("c1"), work(NEW, "AVp"));
    let terminating = WorkFacts {
        deleting: true,
        ..work(NEW, "AVp")
    };
    set.set_work(key("c2"), terminating);
    set.set_placement("p", Some(selects(&["c1"])));
    set.set_offline(Arc::new(BTreeMap::from([(
        "c2".into(),
        Timestamp::UNIX_EPOCH,
    )])));
    assert_eq!(checked_status(&set).1, Some(ReplicaSetPhase::Ready));
}

#[test]
fn the_blockers_and_the_view_name_every_refused_or_offline_cluster() {
    let mut set = set(&["c1", "c2", "c3", "c4"], &RolloutPlan::default());
    set.set_work(key("c1"), work(NEW, "AV"));
    set.set_work(key("c2"), work(NEW, "AV"));
    let offline = ["c1", "c2"].map(|it| (it.into(), Timestamp::UNIX_EPOCH));
    set.set_offline(Arc::new(offline.into_iter().collect()));
    set.set_hub_state(HubState {
        refused: 2,
        first_refused: Some(("c3".to_owned(), "no way".to_owned())),
        refused_clusters: ["c3", "c4"].map(str::to_owned).into(),
        ..HubState::default()
    });
    let blockers = json!(set.status().blockers);
    assert_eq!(blockers[0]["others"], json!([{"name": "c4"}]));
    assert_eq!(
        blockers[1]["others"],
        json!([{"name": "c2", "since": "1970-01-01T00:00:00Z"}])
    );
    let views = set.cluster_views(&Holds::default());
    let failed = views.iter().filter(|it| it.state == ClusterState::Failed);
    assert_eq!(failed.count(), 2);
}

#[test]
fn every_refused_cluster_counts_as_failed() {
    let mut set = set(&["c1", "c2", "c3"], &RolloutPlan::default());
    set.set_hub_state(HubState {
        refused_clusters: ["c2", "c3"].map(str::to_owned).into(),
        ..HubState::default()
    });
    let tally = set.outcomes();
    let others = tally.waiting + tally.started + tally.progressing;
    assert_eq!((tally.failed, others), (2, 1));
}

#[test]
fn refused_writes_appear_in_the_conditions() {
    let mut set = set(&["c1", "c2"], &RolloutPlan::default());
    set.set_work(key("c1"), work(NEW, "AV"));
    set.set_hub_state(HubState {
        refused: 3,
        first_refused: Some(("c2".to_owned(), "namespaces \"c2\" not found".to_owned())),
        ..HubState::default()
    });
    let (conditions, _, message) = checked_status(&set);
    assert_eq!(
        serde_json::json!(set.status().blockers),
        serde_json::json!([{"reason": "WriteRefused", "name": "c2", "count": 3,
            "message": "namespaces \"c2\" not found"}])
    );
    let text = "; cluster c2: namespaces \"c2\" not found, and 2 more";
    assert_eq!(
        message,
        format!("ManifestWorks available in 1/2 clusters{text}")
    );
    for condition in &conditions[3..] {
        assert!(condition.ends_with(text), "{condition}");
    }
}

#[test]
fn progressing_names_an_agent_that_goes_offline_mid_rollout() {
    let mut set = set(&["c1"], &RolloutPlan::default());
    set.set_work(key("c1"), work(NEW, "A"));
    let offline = BTreeMap::from([("c1".into(), Timestamp::UNIX_EPOCH)]);
    set.set_offline(Arc::new(offline));
    assert_eq!(
        checked_status(&set).0[3],
        "Progressing=true RollingOutToClusters 1 of 1 clusters reporting progressing state; \
         unknown in 1: the agent of c1 has been offline since 1970-01-01T00:00:00Z"
    );
}

#[test]
fn huge_selected_counts_do_not_overflow() {
    let all = RolloutPlan::default();
    let mut set = set(&["c1"], &all);
    set.set_template(template(&[("p", &all), ("q", &all), ("r", &all)]));
    for name in ["q", "r"] {
        let facts = PlacementFacts {
            selected: 1 << 31,
            ..PlacementFacts::default()
        };
        set.set_placement(name, Some(Arc::new(facts)));
    }
    set.set_work(key("c1"), work(NEW, "AV"));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Progressing));
}

#[test]
fn a_missing_placement_does_not_hide_failed_clusters() {
    let all = RolloutPlan::default();
    let mut set = set(&["c1"], &all);
    set.set_template(template(&[("p", &all), ("q", &all)]));
    set.set_work(key("c1"), work(NEW, "a"));
    assert_eq!(
        checked_status(&set).2,
        "placement q does not exist, 1 failed; first failed c1: no such type"
    );
}

#[test]
fn feedback_that_would_overflow_the_status_is_omitted_and_counted() {
    let mut set = set(&["c1"], &RolloutPlan::default());
    let resource = ResourceKey {
        group: String::new(),
        version: "v1".into(),
        resource: "configmaps".into(),
        name: "a".into(),
        namespace: "default".into(),
    };
    let value = |n: i64| (n.to_string().repeat(100_000), Value::Integer(n));
    let values: Vec<_> = (0..8).map(value).collect();
    let facts = WorkFacts {
        report: Report::from_iter([(resource, values)]),
        ..work(NEW, "AV")
    };
    set.set_work(key("c1"), facts);
    assert_eq!(set.status().feedback[0].values.len(), 5);
    let (_, phase, message) = checked_status(&set);
    assert_eq!(phase, Some(ReplicaSetPhase::Ready));
    assert!(message.ends_with("values omitted: 3"), "{message}");
}

/// Asserts that the parts of a status agree with each other.
#[track_caller]
fn assert_consistent(status: &StatusDraft) {
    use ReplicaSetPhase::{Failed, Progressing, Ready};
    let find = |kind: &str| status.conditions.iter().find(|c| c.kind == kind).unwrap();
    let (progressing, ready) = (find("Progressing"), find("Ready"));
    let summary = &status.summary;
    let no_selection = ["PlacementDecisionEmpty", "PlacementDecisionNotFound"];
    let reasons: &[&str] = match (progressing.status, ready.status) {
        (true, false) => &[
            "RollingOutToClusters",
            "Paused",
            "AgentAway",
            "NotAllClustersAvailable",
            "Deleting",
        ],
        (false, true) => &["AllClustersReady"],
        (false, false) => &["ClustersFailed", no_selection[0], no_selection[1]],
        (true, true) => panic!("both ready and progressing: {status:?}"),
    };
    assert!(reasons.contains(&progressing.reason), "{status:?}");
    assert_eq!(ready.status, status.phase == Some(Ready), "{status:?}");
    assert_eq!(
        progressing.message.contains("unknown in "),
        status.message.contains("unknown in "),
        "{status:?}"
    );
    match &status.phase {
        None => {
            assert!(no_selection.contains(&progressing.reason), "{status:?}");
            assert_eq!(
                (ready.reason, &ready.message),
                (progressing.reason, &progressing.message)
            );
            assert!(
                status.message.starts_with(&progressing.message),
                "{status:?}"
            );
        }
        Some(Ready) => {
            let all = [summary.available, summary.updated, summary.total];
            assert_eq!(all, [summary.desired_total; 3], "{status:?}");
            assert_eq!(
                (summary.degraded, summary.progressing),
                (0, 0),
                "{status:?}"
            );
        }
        Some(Progressing) => {
            assert!(progressing.status, "{status:?}");
            let deleting = progressing.reason == "Deleting";
            assert!(deleting || summary.degraded == 0, "{status:?}");
        }
        Some(Failed) => {
            let timed_out = status.message.contains("timed out in");
            let stopped = status.message.contains("stopped: ");
            assert!(summary.degraded > 0 || timed_out || stopped, "{status:?}");
        }
        Some(other) => panic!("{other}"),
    }
    if progressing.reason == "Deleting" {
        assert_eq!(
            (&progressing.message, ready.reason),
            (&status.message, "Deleting")
        );
        assert_eq!(ready.message, status.message);
    } else if status.phase.is_some() {
        assert!(status.message.starts_with(&ready.message), "{status:?}");
        let counts = format!(
            "ManifestWorks available in {}/{} clusters",
            summary.available, summary.desired_total
        );
        assert!(status.message.contains(&counts), "{status:?}");
        let parts = ["first failed", "first degraded", ", on cluster "];
        let names = |text: &str| parts.iter().any(|part| text.contains(part));
        let all = [&status.message, &ready.message, &progressing.message];
        for text in all {
            assert_eq!(names(text), summary.degraded > 0, "{text}: {status:?}");
        }
    }
    for number in [
        summary.applied,
        summary.available,
        summary.updated,
        summary.degraded,
    ] {
        assert!(number <= summary.total, "{status:?}");
    }
}

/// One step of a generated history.
#[derive(Debug, Clone)]
enum Event {
    Work(usize, usize, u16),
    Remove(usize, usize),
    Select(usize, usize),
    Missing(usize),
    Pause(u8),
    Offline(u8),
    Hub(bool, bool),
    Wait(i64),
    Act,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (0..2_usize, 0..3_usize, any::<u16>()).prop_map(|(p, c, b)| Event::Work(p, c, b)),
        1 => (0..2_usize, 0..3_usize).prop_map(|(p, c)| Event::Remove(p, c)),
        2 => (0..2_usize, 0..8_usize).prop_map(|(p, mask)| Event::Select(p, mask)),
        1 => (0..2_usize).prop_map(Event::Missing),
        1 => any::<u8>().prop_map(Event::Pause),
        1 => any::<u8>().prop_map(Event::Offline),
        1 => any::<(bool, bool)>().prop_map(|(d, r)| Event::Hub(d && r, r)),
        2 => (0..40_i64).prop_map(Event::Wait),
        3 => Just(Event::Act),
    ]
}

fn strategies() -> impl Strategy<Value = RolloutPlan> {
    prop_oneof![
        Just(RolloutPlan::default()),
        Just(plan(
            json!({"type": "All", "all": {"progressDeadline": "30s"}})
        )),
        Just(plan(
            json!({"type": "Progressive", "progressive": {"maxConcurrency": 1,
            "minSuccessTime": "20s", "maxFailures": 1}})
        )),
        Just(plan(
            json!({"type": "Progressive", "progressive": {"maxConcurrency": 1,
            "progressDeadline": "10s"}})
        )),
        Just(plan(json!({"type": "ProgressivePerGroup"}))),
    ]
}

const CLUSTERS: [&str; 3] = ["c0", "c1", "c2"];

/// Builds an arbitrary work whose problem matches its conditions.
fn any_work(placement: &str, bits: u16, now: Timestamp) -> WorkFacts {
    let pick = |shift: u32, letters: [&'static str; 4]| letters[usize::from(bits >> shift & 3)];
    let letters = [
        pick(0, ["A", "A", "a", ""]),
        pick(2, ["V", "V", "v", ""]),
        pick(4, ["P", "p", "", ""]),
        pick(6, ["D", "", "", ""]),
    ]
    .concat();
    let hash = if bits >> 8 & 3 < 1 { OLD } else { NEW };
    let has = |letter: char| letters.contains(letter);
    let mut facts = if has('A') && has('D') {
        degraded(hash, &letters)
    } else {
        work(hash, &letters)
    };
    // A work without an `Applied` condition does not report `Degraded`.
    if has('D') && !has('A') && !has('a') {
        facts.conditions.degraded = None;
    }
    let conditions = &mut facts.conditions;
    for condition in [
        &mut conditions.applied,
        &mut conditions.available,
        &mut conditions.progressing,
        &mut conditions.degraded,
    ]
    .into_iter()
    .flatten()
    {
        condition.transition = now;
    }
    WorkFacts {
        placement: placement.to_owned(),
        deleting: bits >> 10 & 7 < 1,
        ..facts
    }
}

proptest! {
    /// After any history, the status is consistent and equals a recount.
    #[test]
    fn a_status_never_contradicts_itself(
        strategy in strategies(), history in prop::collection::vec(event(), 1..60)
    ) {
        let placements = ["p", "q"];
        let mut now = Timestamp::from_second(1_000_000).unwrap();
        let mut set = ReplicaSet::new("default", "web");
        set.tick(now);
        set.set_template(template(&[("p", &strategy), ("q", &RolloutPlan::default())]));
        let work_key = |placement: &str, cluster: usize| WorkKey {
            cluster: CLUSTERS[cluster].into(),
            name: work_name("default", "web", placement).into(),
        };
        let subset = |mask: usize| -> Vec<&str> {
            let all = CLUSTERS.iter().enumerate();
            all.filter(|(n, _)| mask >> n & 1 == 1).map(|(_, name)| *name).collect()
        };
        for event in history {
            match event {
                Event::Work(p, c, bits) => {
                    let facts = any_work(placements[p], bits, now);
                    set.set_work(work_key(placements[p], c), facts);
                }
                Event::Remove(p, c) => set.remove_work(&work_key(placements[p], c)),
                Event::Select(p, mask) => {
                    set.set_placement(placements[p], Some(selects(&subset(mask))));
                }
                Event::Missing(p) => set.set_placement(placements[p], None),
                Event::Pause(bits) => set.set_pause(Pause {
frozen: [].into(),
                    all: bits & 7 < 1,
                    clusters: subset(usize::from(bits >> 4 & 7))
                        .into_iter().map(Into::into).collect(),
                }),
                Event::Offline(bits) => {
                    let offline = subset(usize::from(bits & 7)).into_iter();
                    set.set_offline(Arc::new(offline.map(|c| (c.into(), now)).collect()));
                }
                Event::Hub(deleting, refused) => set.set_hub_state(HubState {
                    deleting,
                    refused: usize::from(refused),
                    first_refused: refused.then(|| ("c1".to_owned(), "no; way".to_owned())),
                    ..HubState::default()
                }),
                Event::Wait(seconds) => {
                    now += SignedDuration::from_secs(seconds);
                    set.tick(now);
                }
                Event::Act => {}
            }
            // The hub also does this before computing the status.
            set.take_actions(usize::MAX);
            assert_consistent(&set.status());
            prop_assert_eq!(set.status(), set.recount());
        }
    }
}
