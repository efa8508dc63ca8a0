//! Gates, failures and rollbacks, with a hub and agents that follow the actions.

use std::rc::Rc;

use muster_api::constants::REVISION_HISTORY_LIMIT_ANNOTATION;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::hub::{Fate, Hub, NEW, NEWER, OLD, START, changed_cluster};
use crate::controller::{Failed, Input, Lane, Request, Response, WorkRequest};
use crate::release::{MAX_LISTED, State};
use crate::replicaset::tests::basics::{in_groups, key};
use crate::replicaset::*;

const GROUPS: [(&str, &str, &[&str]); 3] = [
    ("canary", "0", &["a1"]),
    ("eu", "1", &["b1", "b2"]),
    ("us", "2", &["c1", "c2", "c3"]),
];

/// Returns a set that stops at a failure.
fn guarded(strategy: Value, gates: &Value) -> Hub {
    Hub::new(
        strategy,
        &json!({"onFailure": "Stop", "gates": gates}),
        &GROUPS,
    )
}

fn per_group(gates: &Value) -> Hub {
    guarded(json!({"type": "ProgressivePerGroup"}), gates)
}

#[test]
fn each_kind_of_gate_holds_until_it_opens() {
    let mut hub = per_group(&json!([
        {"type": "Manual", "after": "canary"},
        {"type": "Soak", "after": "eu", "duration": "1h"},
        {"type": "Window", "before": "us", "window": {"start": "22:00", "end": "04:00"}}]));
    assert_eq!([hub.succeed(), hub.succeed()], ["a1", ""]);
    hub.shows(
        "Progressing",
        "Paused",
        "wait for approval after group canary",
    );
    let position = hub.set().status().rollout.unwrap();
    assert_eq!(
        (
            position.next_cluster.as_deref(),
            position.waves[0].succeeded
        ),
        (Some("b1"), 1)
    );
    hub.approve("canary");
    assert_eq!([hub.succeed(), hub.succeed()], ["b1 b2", ""]);
    hub.shows(
        "Progressing",
        "Paused",
        "the soak after group eu, until 2026-01-05T13:00:00Z",
    );
    hub.wait(3600);
    assert_eq!(hub.succeed(), "");
    assert_eq!(hub.set().wake_at(), "2026-01-05T22:00:00Z".parse().ok());
    hub.wait(9 * 3600);
    assert_eq!(hub.state(), State::Rolling);
    assert_eq!(hub.succeed(), "c1 c2 c3");
    assert_eq!(hub.state(), State::Complete);
}

#[test]
fn a_condition_sees_the_set_and_an_error_keeps_it_closed() {
    let mut hub = per_group(&json!([
        {"type": "Condition", "after": "canary", "expression": "summary.available == 1 && !conditions.Ready"},
        {"type": "Condition", "after": "eu", "expression": "feedback['a/b'].c.sum == 0"}]));
    assert_eq!(
        [hub.succeed(), hub.succeed(), hub.succeed()],
        ["a1", "b1 b2", ""]
    );
    hub.shows(
        "Progressing",
        "Paused",
        "the condition after group canary (false)",
    );
    let mut hub =
        per_group(&json!([{"type": "Condition", "before": "*", "expression": "feedback.a == 0"}]));
    assert_eq!(hub.succeed(), "");
    hub.shows("Progressing", "Paused", "(no such key: a)");
}

#[test]
fn a_gate_has_a_deadline_that_survives_a_restart() {
    let gates = json!([{"type": "Manual", "before": "canary", "deadline": "1h"}]);
    let mut hub = per_group(&gates);
    hub.write();
    hub.wait(3000);
    hub.restart();
    hub.wait(599);
    hub.write();
    assert_eq!(hub.failure(), None);
    hub.wait(1);
    assert_eq!(
        hub.failure().unwrap().reason,
        "the deadline passed while waiting for approval before group canary"
    );
}

#[test]
fn a_gate_without_its_group_lets_nothing_through() {
    for (strategy, group) in [("All", "canary"), ("ProgressivePerGroup", "canry")] {
        let mut hub = guarded(
            json!({"type": strategy}),
            &json!([{"type": "Manual", "after": group}]),
        );
        assert_eq!(hub.write(), "");
        hub.shows("Stalled", "NotAsExpected", "gates[0]: no wave is group");
    }
}

#[test]
fn a_failed_template_goes_back_in_reverse_or_at_once() {
    for (order, expected) in [("Reverse", ["b1 b2", "a1"]), ("AtOnce", ["a1 b1 b2", ""])] {
        let mut hub = per_group(&json!([]));
        assert_eq!([hub.succeed(), hub.write()], ["a1", "b1 b2"]);
        hub.report("b2", "APD");
        let cause = hub.failure().unwrap();
        assert_eq!(cause.cluster.as_deref(), Some("b2"));
        assert!(cause.reason.contains("; 1 cluster failed in group eu, and"));
        hub.set_option("rollbackOrder", order.into());
        hub.abort(true);
        let first = hub.write();
        hub.shows("Stalled", "RollingBack", "rolling back to revision 1: bad");
        hub.report(&first, "AVp");
        assert_eq!([first, hub.succeed()], expected);
        hub.shows("Ready", "RolledBack", "rolled back to revision 1: bad");
        assert_eq!(hub.set().status().summary.updated, 0);
    }
}

#[test]
fn a_set_is_ready_and_healthy_for_others_only_when_no_rollback_can_start() {
    let strategy = json!({"type": "All", "all": {"minSuccessTime": "30s"}});
    let mut hub = guarded(strategy, &json!([]));
    hub.succeed();
    hub.wait(22);
    hub.report("b1", "AP");
    hub.report("b1", "AVp");
    hub.wait(29);
    let healthy = |hub: &Hub| hub.set().presence().values().filter(|it| **it).count();
    hub.shows("Progressing", "RollingOutToClusters", "must stay healthy");
    hub.shows("Ready", "NotAllClustersAvailable", "6/6");
    assert_eq!((hub.state(), healthy(&hub)), (State::Rolling, 5));
    hub.wait(1);
    hub.shows("Ready", "AllClustersAvailable", "");
    assert_eq!((hub.state(), healthy(&hub)), (State::Complete, 6));
    hub.roll_out(NEWER);
    hub.succeed();
    hub.abort(false);
    hub.wait(30);
    assert_eq!(healthy(&hub), 0);
}

fn with_canary() -> Hub {
    let body = json!({"minSuccessTime": "30s", "progressDeadline": "60s",
        "mandatoryDecisionGroups": [{"groupName": "canary"}]});
    let strategy = json!({"type": "ProgressivePerGroup", "progressivePerGroup": body});
    guarded(strategy, &json!([]))
}

#[test]
fn a_soak_ends_only_with_the_word_of_the_agent() {
    for answers in [true, false] {
        let mut hub = with_canary();
        let canary = hub.write();
        hub.report(&canary, "AVpO");
        let healthy_since = hub.now;
        hub.wait(89);
        assert_eq!((hub.write(), hub.failure()), (String::new(), None));
        if answers {
            let now = std::mem::replace(&mut hub.now, healthy_since);
            hub.report(&canary, "AVp");
            hub.now = now;
        }
        hub.wait(1);
        assert_eq!(hub.failure().is_none(), answers);
        assert_eq!(hub.write(), if answers { "b1 b2" } else { "" });
    }
}

#[test]
fn a_lowered_time_does_not_wait_for_the_longer_one_of_the_agent() {
    let mut hub = with_canary();
    let canary = hub.write();
    hub.report(&canary, "AVpO");
    hub.change(|it| {
        Rc::make_mut(&mut it.strategy)["progressivePerGroup"]["minSuccessTime"] = "10s".into();
    });
    hub.wait(10);
    assert_eq!(hub.write(), "b1 b2");
}

#[test]
fn a_cluster_that_keeps_losing_its_health_times_out() {
    let mut hub = with_canary();
    let canary = hub.write();
    for flap in 0..7 {
        hub.report(&canary, "AVpO");
        hub.wait(8);
        hub.report(&canary, "APO");
        assert_eq!(hub.failure().is_some(), flap == 6, "{flap}");
        hub.wait(2);
    }
}

#[test]
fn a_paused_canary_holds_back_the_rest() {
    let mut hub = with_canary();
    hub.pause("a1");
    assert_eq!(hub.write(), "");
    hub.pause("");
    assert_eq!(hub.write(), "a1");
}

#[test]
fn a_rollback_is_incomplete_until_its_clusters_are_healthy() {
    // A hook has failed, the agent does not answer, or the objects stay down.
    for letters in ["aPD", "", "APD", "AP"] {
        let mut hub = with_canary();
        let canary = hub.write();
        hub.report(&canary, "APD");
        hub.abort(true);
        assert_eq!(hub.write(), canary);
        hub.report(&canary, letters);
        hub.wait(601);
        assert_eq!(hub.write(), "");
        hub.shows("Ready", "RolledBack", "is incomplete in 1 cluster");
        hub.shows("Settled", "RollbackIncomplete", "");
        hub.report(&canary, "AVp");
        hub.shows("Ready", "RolledBack", "rolled back to revision 1: bad");
        hub.shows("Settled", "FailureIsFinal", "");
    }
}

fn with_failed_canary() -> (Hub, String) {
    let mut hub = with_canary();
    let canary = hub.write();
    hub.report(&canary, "APD");
    hub.abort(true);
    (hub, canary)
}

#[test]
fn an_undo_does_not_hide_an_incomplete_rollback() {
    let (mut hub, canary) = with_failed_canary();
    assert_eq!(hub.write(), canary);
    hub.report(&canary, "aPD");
    hub.wait(601);
    hub.roll_out(OLD);
    assert_eq!(hub.write(), "");
    hub.shows("Settled", "FailureIsFinal", "");
    let message = hub.set().status().message;
    assert!(message.contains("is incomplete in 1 cluster"), "{message}");
    hub.report(&canary, "AVp");
    hub.wait(30);
    assert_eq!(hub.write(), "");
    hub.shows("Ready", "AllClustersAvailable", "");
}

#[test]
fn a_rollback_that_cannot_be_rendered_is_incomplete_at_once() {
    let (mut hub, canary) = with_failed_canary();
    hub.state();
    assert_eq!(hub.pending.drain(..).count(), 1);
    let failed = Failed {
        text: Some("no such label".to_owned()),
        is_unrendered: true,
    };
    hub.send(Input::Response(Response::Failed(
        Lane::Work(key(&canary)),
        failed,
    )));
    hub.shows("Settled", "RollbackIncomplete", "");
    hub.send(Input::Retry(Lane::Work(key(&canary))));
    assert_eq!(hub.succeed(), canary);
    hub.shows("Ready", "RolledBack", "rolled back to revision 1: bad");
}

#[test]
fn a_rollback_does_not_wait_for_a_cluster_that_never_had_the_template() {
    let mut hub = with_canary();
    hub.report("b1", "AP");
    let canary = hub.write();
    hub.wait(5);
    hub.report(&canary, "APD");
    hub.abort(true);
    assert_eq!([hub.succeed(), hub.write()], [canary, String::new()]);
    hub.shows("Ready", "RolledBack", "rolled back to revision 1");
}

#[test]
fn a_rollback_lets_a_surplus_part_keep_its_data() {
    let mut hub = with_canary();
    hub.set_option("parts", json!(["part"]));
    hub.write();
    hub.report("a1", "AP");
    hub.write();
    hub.abort(true);
    assert_eq!(hub.write(), "a1");
    hub.report("a1", "AVp");
    hub.state();
    let [Request::Work(write)] = hub.pending.make_contiguous() else {
        panic!("not one write");
    };
    assert!(
        write.key != key("a1") && matches!(&write.request, WorkRequest::Patch(it) if it.hands_over)
    );
}

#[test]
fn the_record_of_releases_is_bounded() {
    let mut hub = Hub::new(json!({"type": "All"}), &json!({}), &[("", "0", &["a"])]);
    hub.annotate(REVISION_HISTORY_LIMIT_ANNOTATION, Some("100".to_owned()));
    for image in 10..70 {
        hub.roll_out(image);
        assert_eq!(hub.succeed(), "a");
    }
    assert_eq!(hub.releases().all().count(), MAX_LISTED + 1);
}

#[test]
fn a_decision_that_is_half_written_makes_no_cluster_a_canary() {
    let mut hub = with_canary();
    let decided = std::sync::Arc::clone(&hub.placement);
    let renamed = in_groups(&[("canary", "0", &["a1", "b1", "b2", "c1", "c2", "c3"])]);
    for (facts, expected) in [(renamed, ""), (decided, "a1")] {
        hub.placement = PlacementFacts {
            sizes: Some([("canary".to_owned(), 1)].into()),
            ..(*facts).clone()
        }
        .into();
        hub.replan();
        assert_eq!(hub.write(), expected);
    }
}

#[test]
fn replacing_the_annotations_of_a_set_revives_no_failed_release() {
    for keeps_record in [false, true] {
        let mut hub = with_canary();
        hub.write();
        let mut copy = hub.api.annotations().clone();
        copy.retain(|key, _| keeps_record || key.ends_with("secretSnapshots"));
        hub.abort(true);
        assert_eq!([hub.succeed(), hub.write()], ["a1", ""]);
        *hub.api.annotations() = copy;
        hub.restart();
        assert_eq!(
            (hub.write(), hub.set().release_number()),
            (String::new(), Some(2))
        );
        hub.shows("Ready", "RolledBack", "rolled back to revision 1: bad");
    }
}

#[test]
fn an_old_copy_of_a_set_starts_a_release_that_needs_its_own_approval() {
    let mut hub = per_group(&json!([{"type": "Manual", "after": "canary"}]));
    hub.approve("canary");
    hub.finish();
    hub.write();
    let copy = hub.api.annotations().clone();
    hub.roll_out(NEWER);
    hub.approve("canary");
    hub.finish();
    *hub.api.annotations() = copy;
    hub.roll_out(NEW);
    assert_eq!([hub.succeed(), hub.succeed()], ["a1", ""]);
    assert_eq!(
        (hub.state(), hub.set().release_number()),
        (State::Rolling, Some(4))
    );
}

#[test]
fn a_stopped_rollout_stays_stopped_when_its_cluster_recovers() {
    let mut hub = guarded(json!({"type": "All"}), &json!([]));
    hub.state();
    let first = hub
        .pending
        .iter()
        .position(|it| changed_cluster(it).is_some_and(|it| it == "a1"));
    hub.end(first.unwrap(), Fate::Served);
    while !hub.pending.is_empty() {
        hub.end(0, Fate::Lost);
    }
    let lost = std::mem::take(&mut hub.resting);
    hub.report("a1", "APD");
    assert_eq!(hub.state(), State::Failed);
    hub.report("a1", "AVp");
    hub.resting = lost;
    assert_eq!(
        hub.write(),
        "",
        "the others had started, but were not written yet"
    );
    hub.shows("Stalled", "RolloutFailed", "cluster a1");
    hub.retry();
    assert_eq!(hub.write(), "b1 b2 c1 c2 c3");
}

#[test]
fn a_deadline_that_passes_without_a_hub_starts_again() {
    for (away, left) in [(10, 590), (500, 600), (3600, 600)] {
        let mut next = per_group(&json!([]));
        next.write();
        next.wait(away);
        next.restart();
        next.write();
        next.wait(left - 1);
        assert_eq!(next.failure(), None, "{away}");
        next.wait(1);
        assert!(next.failure().is_some(), "{away}");
    }
}

#[test]
fn deadlines_start_again_when_a_running_hub_returns() {
    let gate = json!([{"type": "Manual", "after": "canary", "deadline": "10m"}]);
    for is_at_gate in [false, true] {
        let mut hub = per_group(&gate);
        let canary = hub.write();
        if is_at_gate {
            hub.report(&canary, "AVp");
            assert_eq!(hub.write(), "");
        }
        hub.wait(3600);
        hub.come_back();
        assert_eq!((hub.failure(), hub.write()), (None, String::new()));
        hub.wait(599);
        assert_eq!(hub.failure(), None, "{is_at_gate}");
        hub.wait(1);
        assert!(hub.failure().is_some(), "{is_at_gate}");
    }
}

#[test]
fn a_soak_gate_waits_for_the_agents_after_an_absence_of_the_hub() {
    let mut hub = per_group(&json!([{"type": "Soak", "after": "canary", "duration": "1h"}]));
    assert_eq!([hub.succeed(), hub.write()], ["a1", ""]);
    hub.wait(7200);
    hub.come_back();
    assert_eq!(hub.write(), "");
    hub.wait(119);
    assert_eq!(hub.write(), "");
    hub.wait(1);
    assert_eq!(hub.write(), "b1 b2");
}

#[test]
fn a_retried_cluster_has_until_its_deadline() {
    let mut hub = per_group(&json!([]));
    hub.write();
    hub.report("a1", "APD");
    hub.retry_clusters();
    assert_eq!(hub.failure(), None);
    hub.wait(600);
    assert!(hub.failure().is_some());
}

#[test]
fn new_values_roll_out_to_their_cluster_only() {
    let mut hub = per_group(&json!([]));
    while !hub.succeed().is_empty() {}
    hub.set_region("b2", 7);
    assert_eq!(hub.set().status().summary.updated, 5);
    assert_eq!(hub.write(), "b2");
}

#[derive(Debug, Clone)]
enum Step {
    Report(&'static str, &'static str),
    Wait(i64),
    Pause(&'static [&'static str]),
    Approve(&'static str),
    Replan,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    use proptest::sample::select;
    let report = (
        select(&["a1", "b1", "b2", "c1", "c2", "c3"][..]),
        select(&["AVp", "AVp", "AVp", "AP", "APD", "a"][..]),
    );
    let step = prop_oneof![
        8 => report.prop_map(|(cluster, letters)| Step::Report(cluster, letters)),
        1 => (0..700_i64).prop_map(Step::Wait),
        1 => select(vec![&[][..], &["a1"], &["b1", "b2"]]).prop_map(Step::Pause),
        1 => select(&["canary", "eu", "us"][..]).prop_map(Step::Approve),
        1 => Just(Step::Replan),
    ];
    proptest::collection::vec(step, 0..60)
}

fn strategies() -> impl Strategy<Value = Value> {
    let mandatory = json!([{"groupName": "canary"}, {"groupName": "eu"}]);
    (0..3, 0..3, any::<bool>()).prop_map(move |(failures, more, per_group): (i32, i32, bool)| {
        if per_group {
            json!({"type": "ProgressivePerGroup", "progressivePerGroup": {"maxFailures": failures}})
        } else {
            json!({"type": "Progressive", "progressive": {"maxFailures": failures,
                "maxConcurrency": 1 + more, "mandatoryDecisionGroups": mandatory}})
        }
    })
}

impl Hub {
    fn take(&mut self, step: &Step) -> String {
        match step {
            Step::Report(cluster, _) if self.work(cluster).started < Some(START) => {}
            Step::Report(cluster, letters) => self.report(cluster, letters),
            Step::Wait(seconds) => self.wait(*seconds),
            Step::Pause(clusters) => self.pause(&clusters.join(" ")),
            Step::Approve(group) => self.approve(group),
            Step::Replan => self.replan(),
        }
        self.write()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn gates_are_never_skipped(strategy in strategies(), steps in steps()) {
        let gates = json!([{"type": "Manual", "after": "canary"}, {"type": "Manual", "after": "eu"}]);
        let mut hub = guarded(strategy, &gates);
        for step in &steps {
            let written = hub.take(step);
            let is_open = |group| hub.set().policy().approved.contains(group);
            prop_assert!(!written.contains(['b', 'c']) || is_open("canary"), "{written}");
            prop_assert!(!written.contains('c') || is_open("eu"), "{written}");
        }
    }

    /// Whatever the clusters answer, or if they never do.
    #[test]
    fn a_rollback_always_ends(strategy in strategies(), before in steps(), during in steps(), at_once: bool) {
        let mut hub = guarded(strategy, &json!([]));
        for step in &before {
            hub.take(step);
        }
        prop_assume!(hub.state() != State::Complete);
        hub.set_option("rollbackOrder", if at_once { "AtOnce" } else { "Reverse" }.into());
        hub.abort(true);
        let deadlines = std::iter::repeat_n(Step::Wait(600), 8);
        for step in during.into_iter().chain([Step::Pause(&[])]).chain(deadlines) {
            hub.take(&step);
        }
        prop_assert!(hub.api.works.values().all(|it| it.content.image == OLD));
        hub.shows("Stalled", "RolledBack", "");
    }
}
