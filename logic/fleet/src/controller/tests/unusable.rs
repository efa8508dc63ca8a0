//! Deadlines and rollbacks while a placement is missing or cannot roll out, a removal waits, or an agent's
//! clock is wrong.

use std::rc::Rc;
use std::sync::Arc;

use jiff::SignedDuration;
use muster_api::constants::REMOVAL_APPROVAL_ANNOTATION;
use serde_json::json;

use super::hub::{Groups, Hub, NEW, NEWER, OLD};
use crate::controller::Input;
use crate::release::{OUTDATED_ANNOTATION, State};
use crate::replicaset::tests::basics::{in_groups, key, selects};
use crate::replicaset::{Choices, Holds, PlacementFacts};

const GROUPS: &Groups<'_> = &[("canary", "0", &["a"]), ("prod", "1", &["b", "c"])];

/// Each keeps the placement from rolling out.
const MISTAKES: [fn(&mut Hub); 3] = [invalid_strategy, misnamed_gate, invalid_group_index];

fn invalid_strategy(hub: &mut Hub) {
    let strategy = json!({"type": "Progressive", "progressive": {"maxConcurrency": 0}});
    hub.change(|it| it.strategy = Rc::new(strategy));
}

fn misnamed_gate(hub: &mut Hub) {
    hub.set_option("gates", json!([{"type": "Manual", "before": "prd"}]));
}

fn invalid_group_index(hub: &mut Hub) {
    let groups: &Groups<'_> = &[("canary", "x", &["a"]), ("prod", "1", &["b", "c"])];
    hub.place(in_groups(groups));
}

/// Each leaves the clusters without a placement.
const LOSSES: [fn(&mut Hub); 3] = [deleted_placement, misnamed_placement, lost_decisions];

fn deleted_placement(hub: &mut Hub) {
    hub.send(Input::Placement("p".into(), None));
}

fn misnamed_placement(hub: &mut Hub) {
    refer_to(hub, &["typo"]);
}

fn lost_decisions(hub: &mut Hub) {
    hub.place(Arc::new(PlacementFacts {
        is_decided: false,
        ..PlacementFacts::default()
    }));
}

fn refer_to(hub: &mut Hub, placements: &[&str]) {
    let strategy = json!({"type": "ProgressivePerGroup"});
    let references = (placements.iter()).map(|it| json!({"name": it, "rolloutStrategy": strategy}));
    hub.set_option("placementRefs", references.collect());
}

fn images(hub: &Hub) -> [u8; 3] {
    ["a", "b", "c"].map(|it| hub.image(it))
}

/// Returns a set whose new image has got to prod, and has no result there.
fn hanging() -> Hub {
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &json!({}), GROUPS);
    assert_eq!([hub.succeed(), hub.write()], ["a", "b c"]);
    hub.report("b c", "AP");
    hub
}

#[test]
fn a_placement_that_cannot_roll_out_stops_no_deadline_and_no_rollback() {
    for (number, mistake) in MISTAKES.into_iter().enumerate() {
        let mut hub = hanging();
        mistake(&mut hub);
        assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
        hub.wait(601);
        hub.finish();
        assert_eq!(
            (images(&hub), hub.state()),
            ([OLD; 3], State::Failed),
            "{number}"
        );
    }
}

#[test]
fn a_missing_placement_stops_no_deadline_and_no_rollback() {
    for (number, lose) in LOSSES.into_iter().enumerate() {
        for restarts in [false, true] {
            let mut hub = hanging();
            lose(&mut hub);
            if restarts {
                hub.restart();
                lose(&mut hub);
            }
            assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
            hub.wait(601);
            hub.finish();
            assert_eq!(images(&hub), [OLD; 3], "{number} {restarts}");
            hub.shows("Ready", "RolledBack", "2 clusters failed, and maxFailures");
            assert_eq!(hub.work("b").placement, "p");
        }
    }
}

#[test]
fn a_missing_placement_hides_no_cluster_from_what_runs_where() {
    for lose in &LOSSES[..2] {
        let mut hub = hanging();
        lose(&mut hub);
        assert_eq!(hub.write(), "");
        let set = hub.set();
        let counted: u32 = set.status().releases.iter().map(|it| it.clusters).sum();
        let views = set.cluster_views(&Holds::default());
        let listed = views.iter().filter(|it| it.runs.is_some()).count();
        let tally = set.outcomes();
        assert_eq!((counted, listed, tally.waiting + tally.failed), (3, 3, 3));
    }
}

#[test]
fn a_cluster_that_is_not_selected_counts_for_its_release_while_it_has_a_work() {
    let losses: [fn(&mut Hub); 3] = [lost_decisions, select_nothing, |it| narrow_prod(it, "b")];
    for (number, lose) in losses.into_iter().enumerate() {
        let mut hub = hanging();
        lose(&mut hub);
        assert_eq!(hub.write(), "");
        let set = hub.set();
        let counted: u32 = set.status().releases.iter().map(|it| it.clusters).sum();
        let views = set.cluster_views(&Holds::default());
        let listed = views.iter().filter(|it| it.runs.is_some()).count();
        assert_eq!((counted, listed), (3, 3), "{number}");
    }
}

#[test]
fn a_cluster_whose_removal_waits_hides_no_unconfirmed_one() {
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &json!({}), GROUPS);
    assert_eq!([hub.succeed(), hub.write()], ["a", "b c"]);
    hub.report("c", "AP");
    narrow_prod(&mut hub, "b");
    hub.set_offline("b");
    hub.write();
    let message = hub.set().status().message;
    let lead = "release 2 in 2 clusters, unconfirmed in 1; ";
    assert!(message.starts_with(lead), "{message}");
}

#[test]
fn a_cluster_whose_removal_waits_is_unconfirmed_if_it_is_offline_and_has_not_reported() {
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &json!({}), GROUPS);
    assert_eq!([hub.succeed(), hub.write()], ["a", "b c"]);
    hub.report("b", "AVp");
    narrow_prod(&mut hub, "b");
    hub.set_offline("c");
    assert_eq!(hub.write(), "");
    let message = hub.set().status().message;
    let lead = "release 2 in 2 clusters, unconfirmed in 1; ";
    assert!(message.starts_with(lead), "{message}");
    assert!(!message.contains("all healthy"), "{message}");
}

#[test]
fn a_hotfix_with_a_misnamed_placement_reaches_no_cluster_and_stops_no_rollback() {
    let mut hub = hanging();
    misnamed_placement(&mut hub);
    hub.roll_out(NEWER);
    assert_eq!(hub.write(), "");
    hub.wait(601);
    hub.finish();
    assert_eq!(images(&hub), [OLD; 3]);
}

#[test]
fn without_its_placement_a_canary_returns_to_the_stable_release_of_its_stage() {
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, GROUPS);
    hub.finish();
    hub.roll_out(NEWER);
    assert_eq!(hub.write(), "a");
    hub.report("a", "AP");
    deleted_placement(&mut hub);
    hub.wait(601);
    hub.finish();
    assert_eq!(images(&hub), [NEW, OLD, OLD]);
    hub.replan();
    assert_eq!(hub.write(), "");
}

#[test]
fn the_work_of_a_missing_placement_goes_back_with_that_of_another() {
    let mut hub = hanging();
    refer_to(&mut hub, &["p", "q"]);
    hub.send(Input::Placement("q".into(), Some(selects(&["b"]))));
    assert_eq!(hub.write(), "b");
    deleted_placement(&mut hub);
    hub.wait(601);
    hub.write();
    let images: Vec<_> = hub.api.works.values().map(|it| it.content.image).collect();
    assert_eq!(images, [OLD; 4]);
}

/// Leaves prod one cluster. The removal from the others waits for an approval.
fn narrow_prod(hub: &mut Hub, cluster: &str) {
    let brake = json!({"minClusters": 1, "percent": 1, "requireApproval": true});
    hub.set_option("massRemoval", brake);
    hub.place(in_groups(&[GROUPS[0], ("prod", "1", &[cluster])]));
}

#[test]
fn a_cluster_whose_removal_waits_goes_back_from_a_failed_or_undone_release() {
    for (is_undone, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut hub = hanging();
        hub.report(if is_undone { "b c" } else { "c" }, "AVp");
        hub.write();
        narrow_prod(&mut hub, "b");
        assert_eq!(hub.write(), "");
        if restarts {
            hub.restart();
            hub.write();
        }
        hub.wait(601);
        if is_undone {
            hub.undo(None);
        }
        hub.finish();
        assert_eq!(images(&hub), [OLD; 3], "{is_undone} {restarts}");
        assert_eq!(hub.set().pending_removals(), 1);

        hub.annotate(REMOVAL_APPROVAL_ANNOTATION, Some(hub.now.to_string()));
        assert_eq!(hub.write(), "c");
        assert!(hub.content("c").is_none());
    }
}

#[test]
fn a_cluster_whose_removal_waits_keeps_its_deadline_and_goes_back_alone() {
    let mut hub = hanging();
    hub.wait(300);
    hub.set_region("d", 1);
    narrow_prod(&mut hub, "d");
    assert_eq!(hub.write(), "d");
    hub.wait(301);
    assert_eq!(hub.write(), "b c");
    assert_eq!(
        (images(&hub), hub.state()),
        ([NEW, OLD, OLD], State::Rolling)
    );
}

const TWO_CANARIES: &Groups<'_> = &[("canary", "0", &["a", "b"]), ("prod", "1", &["c"])];

/// Selects no cluster. The removal waits for an approval.
fn select_nothing(hub: &mut Hub) {
    let brake = json!({"minClusters": 1, "percent": 1, "requireApproval": true});
    hub.set_option("massRemoval", brake);
    hub.place(selects(&[]));
}

/// Lets clusters miss their deadline and go back alone, after they have lost their placement.
fn fail_unselected(hub: &mut Hub, clusters: &str, lose: fn(&mut Hub)) {
    hub.report(clusters, "AP");
    lose(hub);
    assert_eq!(hub.write(), "");
    hub.wait(601);
    assert_eq!(hub.succeed(), clusters);
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
}

#[track_caller]
fn assert_failed(hub: &mut Hub, count: &str) {
    let reason = hub.failure().unwrap().reason;
    assert!(reason.contains(count), "{reason}");
    assert!(hub.api.works.values().all(|it| it.content.image == OLD));
}

#[test]
fn a_canary_that_has_failed_while_unselected_fails_the_release_on_its_return() {
    // Without a placement, all clusters are one group, which tolerates the failure.
    let strategy = json!({"type": "ProgressivePerGroup", "progressivePerGroup":
        {"maxFailures": 1, "mandatoryDecisionGroups": [{"groupName": "canary"}]}});
    let losses: [fn(&mut Hub); 3] = [select_nothing, deleted_placement, lost_decisions];
    for (number, lose) in losses.into_iter().enumerate() {
        for restarts in [false, true] {
            let mut hub = Hub::new(strategy.clone(), &json!({}), TWO_CANARIES);
            assert_eq!(hub.write(), "a b");
            hub.report("b", "AVp");
            fail_unselected(&mut hub, "a", lose);
            hub.place(in_groups(TWO_CANARIES));
            if restarts {
                hub.restart();
            }
            assert_eq!(hub.succeed(), "b", "{number} {restarts}");
            let count = "1 cluster failed in group canary, and maxFailures allows 0";
            assert_failed(&mut hub, count);

            hub.wait(1);
            hub.retry();
            hub.finish();
            assert_eq!((images(&hub), hub.state()), ([NEW; 3], State::Complete));
        }
    }
}

#[test]
fn a_first_wave_that_has_failed_while_unselected_lets_no_other_cluster_start() {
    let options = json!({"growingWaves": true});
    let mut hub = Hub::new(json!({"type": "All"}), &options, GROUPS);
    assert_eq!(hub.write(), "a");
    fail_unselected(&mut hub, "a", select_nothing);
    hub.place(in_groups(GROUPS));
    assert_eq!(hub.write(), "");
    assert_failed(&mut hub, "1 cluster failed, and maxFailures allows 0");
}

#[test]
fn a_retry_of_an_outdated_set_counts_no_failure_from_before_it() {
    let options = json!({"growingWaves": true});
    let mut hub = Hub::new(json!({"type": "All"}), &options, GROUPS);
    assert_eq!(hub.write(), "a");
    fail_unselected(&mut hub, "a", select_nothing);
    hub.place(in_groups(GROUPS));
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Failed));
    let generation = hub.api.metadata.generation.map(|it| it.to_string());
    hub.annotate(OUTDATED_ANNOTATION, generation);
    hub.wait(1);
    hub.retry();
    hub.finish();
    assert_eq!(hub.releases().current.time, None);
    assert_eq!((images(&hub), hub.state()), ([NEW; 3], State::Complete));
}

#[test]
fn a_release_that_has_failed_everywhere_while_unselected_fails_and_reaches_no_new_cluster() {
    let selections: [&[&str]; 2] = [&["a", "b", "c"], &["a", "b", "c", "d"]];
    for clusters in selections {
        let mut hub = Hub::new(json!({"type": "All"}), &json!({}), GROUPS);
        assert_eq!(hub.write(), "a b c");
        fail_unselected(&mut hub, "a b c", select_nothing);
        hub.set_region("d", 1);
        hub.place(selects(clusters));
        hub.write();
        assert_failed(&mut hub, "3 clusters failed, and maxFailures allows 0");
    }
}

#[test]
fn a_release_goes_on_if_a_failed_cluster_stays_out_or_is_tolerated() {
    let selections: [(u32, &[&str]); 2] = [(0, &["b", "c"]), (1, &["a", "b", "c"])];
    for (allowed, clusters) in selections {
        let strategy = json!({"type": "All", "all": {"maxFailures": allowed}});
        let mut hub = Hub::new(strategy, &json!({"growingWaves": true}), GROUPS);
        assert_eq!(hub.write(), "a");
        fail_unselected(&mut hub, "a", select_nothing);
        hub.place(selects(clusters));
        hub.finish();
        assert_eq!((images(&hub), hub.failure()), ([OLD, NEW, NEW], None));
    }
}

#[test]
fn a_first_release_does_not_recover_because_its_placement_cannot_roll_out() {
    let strategy = json!({"type": "ProgressivePerGroup"});
    let mut hub = Hub::empty(Choices::SAFE, strategy, json!({}), GROUPS);
    let started = hub.write();
    hub.report(&started, "AP");
    invalid_strategy(&mut hub);
    hub.wait(601);
    assert_eq!(hub.state(), State::Failed);
}

#[test]
fn a_new_plan_keeps_the_deadline_of_an_agent_whose_clock_is_ahead() {
    let mut hub = hanging();
    for cluster in ["b", "c"] {
        hub.edit(&key(cluster), |facts| {
            let progressing = facts.conditions.progressing.as_mut().unwrap();
            progressing.transition += SignedDuration::from_hours(2);
        });
    }
    hub.wait(300);
    hub.set_option("rollbackOrder", "AtOnce".into());
    assert_eq!(hub.state(), State::Rolling);
    hub.wait(301);
    assert_eq!(hub.state(), State::Failed);
}
