//! Offline clusters and maintenance windows, with a hub and agents that follow the actions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::constants::{CATCH_UP_LABEL, WINDOWS_APPROVAL_ANNOTATION};
use muster_api::set_options::OfflinePolicy;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::hub::{Hub, NEW, NEWER, OLD};
use crate::controller::Input;
use crate::release::{State, windows_approval};
use crate::replicaset::tests::basics::{key, work};
use crate::replicaset::*;
use crate::rollout::{Maintenance, RolloutPhase, WindowState};

const CLUSTERS: [&str; 5] = ["a1", "b1", "b2", "c1", "c2"];
const GROUPS: [(&str, &str, &[&str]); 3] = [
    ("canary", "0", &["a1"]),
    ("eu", "1", &["b1", "b2"]),
    ("us", "2", &["c1", "c2"]),
];

fn all() -> Value {
    json!({"type": "All"})
}

fn one_by_one() -> Value {
    json!({"type": "Progressive", "progressive": {"maxConcurrency": 1}})
}

fn per_group() -> Value {
    json!({"type": "ProgressivePerGroup"})
}

/// Returns a set that rolls back, and whose deadline is ten minutes.
fn with_policy(strategy: Value, offline: &OfflinePolicy) -> Hub {
    Hub::new(strategy, &json!({"offlinePolicy": offline}), &GROUPS)
}

fn catching_up(strategy: Value, offline: &str) -> Hub {
    let mut hub = with_policy(strategy, &OfflinePolicy::CatchUp);
    hub.set_offline(offline);
    hub
}

#[test]
fn an_offline_cluster_takes_no_slot_and_no_deadline_and_catches_up() {
    let mut hub = catching_up(one_by_one(), "a1 b2");
    assert_eq!([(); 4].map(|()| hub.succeed()), ["b1", "c1", "c2", ""]);
    hub.wait(86_400);
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Complete));
    let names = "2 clusters will follow: a1 (offline), b2 (offline)";
    hub.shows("Ready", "ReachableClustersAvailable", names);
    hub.shows("ClustersDeferred", "CatchUpPending", names);
    hub.set_offline("c1");
    assert_eq!([(); 3].map(|()| hub.succeed()), ["a1", "b2", ""]);
    hub.shows("Ready", "ReachableClustersAvailable", "4/5");
    assert_eq!(hub.set().tally().succeeded, 5);
    assert!(
        hub.api
            .works
            .values()
            .all(|it| !it.facts.labels.contains_key(CATCH_UP_LABEL))
    );
}

#[test]
fn a_release_does_not_count_in_an_offline_cluster_that_has_not_reported_it() {
    let mut hub = catching_up(all(), "");
    hub.write();
    hub.report("b1 b2 c1 c2", "AVp");
    hub.set_offline("a1");
    let message = hub.set().status().message;
    let lead = "release 2 in 4 clusters, unconfirmed in 1; ";
    assert!(message.starts_with(lead), "{message}");
    hub.report("a1", "AVp");
    assert_eq!(hub.set().status().releases[0].clusters, 5);
}

#[test]
fn a_paused_cluster_waits_in_its_wave() {
    let mut hub = catching_up(per_group(), "");
    hub.pause("b1");
    assert_eq!([(); 2].map(|()| hub.succeed()), ["a1", "b2"]);
    let waves = hub.set().status().rollout.unwrap().waves;
    assert_eq!((waves[1].succeeded, waves[1].waiting), (1, 1));
}

/// An agent outside its cluster reports that it cannot reach it, before the hub misses the cluster.
#[test]
fn an_offline_cluster_is_deferred_unless_its_failed_apply_was_final() {
    for is_final in [false, true] {
        let mut hub = catching_up(all(), "");
        hub.write();
        hub.report("b1 b2 c1 c2", "AVp");
        hub.report("a1", if is_final { "aPD" } else { "a" });
        hub.edit(&key("a1"), |facts| {
            facts.conditions.has_health = true;
            facts.problem = work([0; 32], "a").problem;
        });
        hub.set_offline("a1");
        hub.wait(600);
        assert_eq!(hub.failure().is_some(), is_final);
        if !is_final {
            assert_eq!(hub.write(), "");
            hub.shows("Ready", "ReachableClustersAvailable", "a1 (offline)");
            assert!(
                hub.set()
                    .status()
                    .message
                    .starts_with("ManifestWorks available in 4/5")
            );
        }
    }
}

#[test]
fn the_policy_decides_which_offline_clusters_fail_a_rollout() {
    use OfflinePolicy::{CatchUp, CatchUpIfNotStarted, Wait};
    for (policy, is_in_turn, fails) in [
        (Wait, false, true),
        (Wait, true, true),
        (CatchUpIfNotStarted, false, false),
        (CatchUpIfNotStarted, true, true),
        (CatchUp, false, false),
        (CatchUp, true, false),
    ] {
        let mut hub = with_policy(one_by_one(), &policy);
        if is_in_turn {
            assert_eq!(hub.write(), "a1");
            hub.report("a1", "AP");
        }
        hub.set_offline("a1");
        hub.write();
        hub.report("b1", "AVp");
        hub.wait(600);
        assert_eq!(hub.failure().is_some(), fails, "{policy} {is_in_turn}");
        assert_eq!(hub.image("b1") == OLD, fails, "{policy} {is_in_turn}");
    }
}

#[test]
fn a_cluster_that_returns_amid_its_turn_gets_a_new_deadline_also_from_a_new_hub() {
    for restarts in [false, true] {
        let mut hub = catching_up(all(), "");
        hub.write();
        hub.report("a1", "AP");
        hub.report("b1 b2 c1 c2", "AVp");
        hub.set_offline("a1");
        hub.write();
        hub.wait(86_400);
        hub.set_offline("");
        if restarts {
            hub.restart();
        }
        assert_eq!(hub.write(), "");
        hub.wait(599);
        assert_eq!(hub.write(), "");
        hub.wait(1);
        assert_eq!((hub.write(), hub.image("a1")), ("a1".to_owned(), OLD));
    }
}

#[test]
fn a_late_cluster_that_fails_goes_back_alone_to_what_it_had_until_it_is_retried() {
    let mut hub = catching_up(one_by_one(), "b1 b2");
    hub.finish();
    hub.roll_out(NEWER);
    hub.finish();
    hub.set_offline("");
    assert_eq!(hub.write(), "b1");
    assert_eq!(hub.image("b1"), NEWER, "it skips what it has missed");
    hub.restart();
    hub.wait(1);
    hub.report("b1", "APD");
    assert_eq!([hub.succeed(), hub.succeed()], ["b1", "b2"]);
    for _ in 0..2 {
        assert_eq!(
            CLUSTERS.map(|it| hub.image(it)),
            [NEWER, OLD, NEWER, NEWER, NEWER]
        );
        assert!(hub.work("b1").is_rollback);
        hub.shows(
            "Stalled",
            "ClustersFailed",
            "rolled back in 1, first b1 to revision 1",
        );
        hub.restart();
        assert_eq!(hub.write(), "");
    }
    hub.retry_clusters();
    assert_eq!([hub.succeed(), hub.succeed()], ["b1", ""]);
    hub.shows("Ready", "AllClustersAvailable", "5/5");
    hub.report("b1", "APD");
    assert_eq!(
        hub.write(),
        "",
        "it has caught up, and its release is complete"
    );
}

#[test]
fn a_cluster_goes_back_alone_with_the_parts_of_its_revision() {
    let mut hub = Hub::empty(Choices::SAFE, all(), json!({"parts": ["part"]}), &GROUPS);
    for _ in 0..4 {
        hub.write();
        for key in hub.api.works.keys().cloned().collect::<Vec<_>>() {
            hub.report_on(&key, "AVp");
        }
    }
    hub.set_offline("b1");
    hub.change(|it| (it.image, it.options) = (NEW, json!({}).into()));
    hub.finish();
    hub.set_offline("");
    hub.write();
    hub.wait(1);
    hub.report("b1", "APD");
    assert_eq!([hub.succeed(), hub.write()], ["b1", ""]);
    let works = hub.api.works.iter().filter(|(key, _)| key.cluster == "b1");
    let revisions: Vec<_> = works.map(|(_, it)| it.facts.pin().revision).collect();
    assert_eq!(revisions, [hub.releases().get(1).unwrap().revision; 2]);
}

#[test]
fn a_late_cluster_stays_without_a_rollback_or_a_revision() {
    for rolls_back in [false, true] {
        let mut hub = catching_up(all(), "b1");
        hub.set_option(
            "onFailure",
            if rolls_back { "Rollback" } else { "Stop" }.into(),
        );
        hub.finish();
        hub.set_offline("");
        hub.write();
        hub.report("b1", "APD");
        if rolls_back {
            hub.api.revisions.retain(|it| it.0.number != 1);
            hub.restart();
        }
        assert_eq!(
            (hub.write(), hub.set().phase_of("b1")),
            (String::new(), Some(RolloutPhase::Failed))
        );
    }
}

#[test]
fn a_canary_with_nobody_online_opens_nothing() {
    let mandatory = json!({"type": "Progressive",
        "progressive": {"mandatoryDecisionGroups": [{"groupName": "canary"}]}});
    for strategy in [per_group(), mandatory] {
        let mut hub = catching_up(strategy, "a1 b1 b2");
        hub.wait(3_600);
        assert_eq!((hub.write(), hub.failure()), (String::new(), None));
        hub.shows("Progressing", "Paused", "a cluster of group canary");
        hub.set_offline("b1 b2");
        assert_eq!([hub.succeed(), hub.succeed()], ["a1", "c1 c2"]);
    }
}

#[test]
fn a_set_whose_clusters_are_all_offline_waits() {
    let mut hub = catching_up(all(), "a1 b1 b2 c1 c2");
    hub.wait(3_600);
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
    hub.shows("Ready", "NotAllClustersAvailable", "5 clusters will follow");
    hub.shows("Progressing", "Paused", "a first cluster");
    hub.set_offline("a1 b1 b2 c1");
    hub.write();
    hub.report("c2", "APD");
    assert!(
        hub.failure().is_some(),
        "the first result decides about the template"
    );
}

#[test]
fn a_late_cluster_passes_the_same_gates_and_soak() {
    let strategy =
        json!({"type": "ProgressivePerGroup", "progressivePerGroup": {"minSuccessTime": "1m"}});
    let mut hub = catching_up(strategy, "c1 c2");
    hub.set_option("gates", json!([{"type": "Manual", "before": "us"}]));
    for _ in 0..3 {
        hub.succeed();
        hub.wait(60);
    }
    hub.set_offline("c2");
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
    hub.approve("us");
    assert_eq!(hub.succeed(), "c1");
    assert_eq!(hub.set().phase_of("c1"), Some(RolloutPhase::Soaking));
}

#[test]
fn a_template_that_cuts_agents_off_does_not_go_on() {
    let mut hub = catching_up(one_by_one(), "");
    for (next, offline) in [("a1", "a1"), ("b1", "a1 b1")] {
        assert_eq!(hub.write(), next);
        hub.report(next, "AP");
        hub.set_offline(offline);
    }
    assert_eq!(hub.write(), "");
    hub.shows("Progressing", "Paused", "2 clusters that went offline");
    hub.pause("a1");
    assert_eq!(hub.write(), "b2");
}

#[test]
fn a_rollback_rewrites_the_work_of_an_offline_cluster_and_waits_for_none() {
    let mut hub = catching_up(all(), "c2");
    hub.finish();
    hub.roll_out(NEWER);
    hub.write();
    hub.report("b1", "AVp");
    hub.set_offline("a1 c2");
    hub.close("b1 b2");
    hub.write();
    hub.abort(true);
    assert_eq!(
        hub.write(),
        "a1 b2 c1",
        "b1 is healthy, so its window holds"
    );
    hub.report("b2 c1", "AVp");
    hub.write();
    hub.shows("Stalled", "RolledBack", "");
    hub.set_offline("");
    hub.close("");
    assert_eq!(hub.write(), "b1 c2", "c2 has missed the stable release");
    assert!(hub.work("b1").is_rollback);
}

#[test]
fn after_a_rollback_a_cluster_gets_the_stable_release_that_it_has_missed() {
    let mut hub = catching_up(all(), "c1 c2");
    hub.finish();
    hub.roll_out(NEWER);
    hub.set_offline("c2");
    assert_eq!(hub.write(), "a1 b1 b2 c1");
    hub.report("c1", "AP");
    hub.abort(true);
    hub.finish();
    hub.set_offline("");
    for _ in 0..2 {
        hub.finish();
        assert_eq!(CLUSTERS.map(|it| hub.image(it)), [NEW; 5]);
        let event = hub.api.works[&key("c1")].hook_event.as_deref();
        assert_eq!(
            (event, hub.work("c2").is_rollback),
            (Some("upgrade"), false)
        );
        hub.shows("Stalled", "RolledBack", "");
        hub.restart();
    }
}

#[test]
fn a_window_holds_any_set_until_it_opens_or_is_approved() {
    let mut hub = with_policy(all(), &OfflinePolicy::Wait);
    hub.close("b1 b2");
    hub.finish();
    hub.shows(
        "Ready",
        "ReachableClustersAvailable",
        "b1 (its maintenance window opens at 2026-01-05T22:00:00Z)",
    );
    hub.set_offline("b2");
    hub.set_windows("b1 b2", &WindowState::Open);
    assert_eq!(hub.succeed(), "b1", "b2 might return outside its window");
    hub.set_offline("");
    hub.set_windows("b2", &Maintenance::read("{start: x}").state(hub.now));
    assert_eq!(hub.write(), "");
    let error = "b2 (annotation muster.dev/maintenance-window: start: expected";
    hub.shows("ClustersDeferred", "InvalidMaintenanceWindow", error);
    let approval = windows_approval(&hub.api.metadata, hub.releases().current.revision);
    hub.annotate(WINDOWS_APPROVAL_ANNOTATION, Some(approval));
    assert_eq!(hub.write(), "b2");
}

#[test]
fn a_window_holds_a_deletion_and_being_offline_does_not() {
    let mut hub = catching_up(all(), "a1");
    hub.close("b1");
    hub.finish();
    hub.api.metadata.deletion_timestamp = Some(Time(hub.now));
    hub.send_set();
    hub.send(Input::Deletion(RemovalCause::SetDeleted));
    assert_eq!(hub.write(), "a1 b2 c1 c2");
    assert!(
        hub.set()
            .status()
            .message
            .contains("the removal from b1 waits: its maintenance window")
    );
    hub.close("");
    assert_eq!(hub.write(), "b1");
}

#[derive(Debug, Clone)]
enum Step {
    Report(&'static str, &'static str),
    Offline(&'static str),
    Close(&'static str),
    Wait(i64),
    Replan,
    Restart,
}

fn steps(letters: &'static [&'static str], seconds: i64) -> impl Strategy<Value = Vec<Step>> {
    let some = || select(&["", "", "a1", "b1", "b1 b2", "b2 c1", "a1 b1 b2 c1 c2"][..]);
    let step = prop_oneof![
        8 => (select(&CLUSTERS[..]), select(letters)).prop_map(|(it, letters)| Step::Report(it, letters)),
        3 => some().prop_map(Step::Offline),
        2 => some().prop_map(Step::Close),
        1 => (0..seconds).prop_map(Step::Wait),
        1 => Just(Step::Replan),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec(step, 0..50)
}

fn strategies() -> impl Strategy<Value = Value> {
    select(vec![all(), one_by_one(), per_group()])
}

impl Hub {
    fn suffer(&mut self, step: &Step) -> String {
        match step {
            Step::Report(cluster, _) if self.offline.contains_key(*cluster) => {}
            Step::Report(cluster, letters) => self.report(cluster, letters),
            Step::Offline(clusters) => self.set_offline(clusters),
            Step::Close(clusters) => self.close(clusters),
            Step::Wait(seconds) => self.wait(*seconds),
            Step::Replan => self.replan(),
            Step::Restart => self.restart(),
        }
        self.write()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_absent_cluster_never_gets_the_template(
        strategy in strategies(),
        steps in steps(&["AVp", "AVp", "AVp", "AP", "APD", "a"], 700),
    ) {
        let mut hub = catching_up(strategy.clone(), "");
        let mut has_canary_succeeded = false;
        for step in &steps {
            let written = hub.suffer(step);
            has_canary_succeeded |= hub.set().phase_of("a1") == Some(RolloutPhase::Succeeded);
            for cluster in written.split_whitespace() {
                if hub.image(cluster) == NEW {
                    prop_assert!(!hub.offline.contains_key(cluster) && !hub.windows.contains_key(cluster));
                    prop_assert!(strategy != per_group() || cluster == "a1" || has_canary_succeeded);
                } else {
                    prop_assert!(hub.state() == State::Failed || hub.work(cluster).failure.is_some());
                }
            }
        }
    }

    /// The agents that are online answer at once, however long the others stay away.
    #[test]
    fn a_good_template_never_fails_and_reaches_every_cluster(strategy in strategies(), steps in steps(&["AVp"], 100_000)) {
        let mut hub = catching_up(strategy, "");
        let last = [Step::Offline(""), Step::Close("")];
        for step in steps.iter().chain(&last).chain(&[Step::Wait(1)]) {
            for _ in 0..if matches!(step, Step::Wait(_)) { CLUSTERS.len() + 1 } else { 0 } {
                for cluster in CLUSTERS {
                    hub.suffer(&Step::Report(cluster, "AVp"));
                }
            }
            hub.suffer(step);
            prop_assert_eq!((hub.failure(), hub.set().tally().rolled_back), (None, 0));
        }
        hub.shows("Ready", "AllClustersAvailable", "5/5");
        prop_assert!(hub.api.works.values().all(|it| !it.facts.labels.contains_key(CATCH_UP_LABEL)));
    }
}
