//! A second change during the first, and the ways back. Each test is one incident.

use std::sync::Arc;

use muster_api::constants::{
    PAUSED_ANNOTATION, REASON_OBJECTS_DROPPED, REMOVAL_APPROVAL_ANNOTATION,
    REVISION_HISTORY_LIMIT_ANNOTATION,
};
use muster_api::replicaset::WaitsFor;
use muster_contract::wanted::ObjectHash;
use serde_json::json;

use super::api::{Spec, WRONG_FOLDER};
use super::hub::{Fate, Groups, Hub, NEW, NEWER, OLD, creates_revision};
use crate::controller::{Input, Request};
use crate::release::{RELEASE_ANNOTATION, Refusal, State, shrinkage_approval};
use crate::replicaset::tests::basics::{in_groups, key};
use crate::replicaset::{
    Choices, DeclaredGroup, Offer, PlacementFacts, ProblemKind, Verdict, Wait, WorkProblem, history,
};

const GROUPS: &Groups<'_> = &[("canary", "0", &["a"]), ("prod", "1", &["b", "c"])];

/// Returns a set with a manual gate before prod, which is about to roll out the new image.
fn gated() -> Hub {
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, GROUPS)
}

/// Returns such a set whose new image has got to prod, and has no result there.
fn hanging_in_prod() -> Hub {
    let mut hub = gated();
    hub.finish();
    hub.approve("prod");
    assert_eq!(hub.write(), "b c");
    hub.report("b c", "AP");
    hub
}

impl Hub {
    fn images(&self) -> [u8; 3] {
        ["a", "b", "c"].map(|it| self.image(it))
    }

    fn passwords(&self) -> [u8; 3] {
        ["a", "b", "c"].map(|it| self.content(it).unwrap().password)
    }

    fn complete(&mut self) {
        self.finish();
        self.approve("prod");
        self.finish();
        assert_eq!(self.state(), State::Complete);
    }
}

#[test]
fn a_hotfix_that_fails_stops_no_rollback() {
    let mut hub = hanging_in_prod();
    hub.roll_out(NEWER);
    assert_eq!(hub.write(), "a");
    hub.report("a", "APD");
    hub.finish();
    hub.wait(601);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn a_spec_that_the_brake_holds_stops_no_deadline() {
    let mut hub = hanging_in_prod();
    hub.roll_out(WRONG_FOLDER);
    assert_eq!(hub.write(), "");
    hub.wait(601);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn a_rotated_secret_shares_the_fate_of_its_manifests_and_then_goes_on_with_the_stable_ones() {
    let mut hub = hanging_in_prod();
    hub.report("b", "AVp");
    hub.rotate();
    assert_eq!(hub.succeed(), "a");
    hub.abort(true);
    hub.complete();
    assert_eq!((hub.images(), hub.passwords()), ([OLD; 3], [2; 3]));
}

#[test]
fn an_undo_passes_over_a_release_that_was_never_complete() {
    let mut hub = hanging_in_prod();
    hub.roll_out(NEWER);
    hub.complete();
    hub.undo(None);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn a_sick_canary_stays_on_its_stable_release() {
    let mut hub = gated();
    hub.complete();
    for image in [NEWER, NEWER + 1] {
        hub.roll_out(image);
        for _ in 0..3 {
            hub.write();
            hub.report("a", "APD");
            hub.wait(601);
        }
        assert_eq!((hub.write(), hub.images()), (String::new(), [NEW; 3]));
    }
}

#[test]
fn an_undo_passes_the_gate_in_the_order_of_a_rollback_and_is_not_undone_by_accident() {
    let mut hub = gated();
    hub.complete();
    hub.undo(None);
    assert_eq!(
        [hub.succeed(), hub.succeed(), hub.succeed()],
        ["b c", "a", ""]
    );
    assert_eq!(
        (hub.state(), hub.releases().current.number),
        (State::Complete, 3)
    );
    assert_eq!(hub.steer(|it| it.undo(None)), Err(Refusal::IsUndo(3)));
    hub.roll_out(NEW);
    assert_eq!((hub.write(), hub.images()), (String::new(), [OLD; 3]));
    hub.retry();
    assert_eq!([hub.succeed(), hub.succeed()], ["a", ""]);
}

#[test]
fn a_rollback_and_a_rotation_tell_an_agent_when_their_manifests_were_asked_for() {
    let mut hub = gated();
    hub.complete();
    let released = |hub: &Hub| hub.api.works[&key("a")].released.clone();
    let first = released(&hub);
    hub.wait(60);
    hub.rotate();
    hub.complete();
    hub.roll_out(NEWER);
    assert_eq!(hub.succeed(), "a");
    hub.abort(true);
    hub.finish();
    assert!(first.is_some() && hub.image("a") == NEW);
    assert_eq!(released(&hub), first);
    hub.rotate();
    hub.finish();
    assert_eq!((released(&hub), hub.passwords()[0]), (first, 3));
}

#[test]
fn an_undo_keeps_the_present_value_of_a_secret() {
    let mut hub = gated();
    hub.complete();
    hub.rotate();
    hub.complete();
    hub.undo(Some(1));
    hub.finish();
    assert_eq!((hub.images(), hub.passwords()), ([OLD; 3], [2; 3]));
}

#[test]
fn behind_a_closed_gate_a_cluster_has_the_stable_release_with_its_present_values() {
    let mut hub = gated();
    hub.finish();
    hub.set_region("d", 1);
    hub.place(in_groups(&[GROUPS[0], ("prod", "1", &["b", "c", "d"])]));
    hub.api.works.remove(&key("b"));
    hub.send(Input::Work(key("b"), None));
    hub.set_region("c", 2);
    assert_eq!(hub.succeed(), "b c d");
    assert_eq!((hub.images(), hub.image("d")), ([NEW, OLD, OLD], OLD));
    assert_eq!(hub.content("c").unwrap().region, 2);
}

#[test]
fn an_undo_takes_a_release_from_an_offline_cluster_before_that_begins_it() {
    let mut hub = gated();
    hub.finish();
    hub.approve("prod");
    hub.write();
    hub.set_offline("c");
    hub.report("b", "AVp");
    hub.write();
    hub.undo(None);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
    assert!(hub.work("c").is_rollback);
}

#[test]
fn a_first_release_goes_on_once_its_cluster_has_recovered() {
    let strategy = json!({"type": "ProgressivePerGroup"});
    let mut hub = Hub::empty(Choices::SAFE, strategy, json!({}), GROUPS);
    assert_eq!(hub.write(), "a");
    hub.report("a", "APD");
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Failed));
    hub.report("a", "AVp");
    assert_eq!(hub.succeed(), "b c");
    assert_eq!(hub.state(), State::Complete);
}

#[test]
fn an_approval_names_its_release() {
    let mut hub = gated();
    hub.finish();
    hub.roll_out(NEWER);
    hub.finish();
    let (wanted, current) = (2, 3);
    assert_eq!(
        hub.steer(|it| it.approve(Some(2))),
        Err(Refusal::OtherRelease { wanted, current })
    );
    assert!(hub.steer(|it| it.approve(Some(3))).is_ok());
}

#[test]
fn an_approval_opens_a_soak_once() {
    let gates = json!({"gates": [{"type": "Soak", "before": "prod", "duration": "1h"}]});
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, GROUPS);
    hub.complete();
    hub.roll_out(NEWER);
    assert_eq!([hub.succeed(), hub.succeed()], ["a", ""]);
}

#[test]
fn an_abort_outlasts_a_replacement_of_the_set_while_the_hub_is_down() {
    let mut hub = hanging_in_prod();
    let copy = hub.api.annotations().clone();
    hub.is_down = true;
    hub.abort(true);
    *hub.api.annotations() = copy;
    hub.restart();
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn an_undo_outlasts_a_rotated_secret_and_the_loss_of_the_record() {
    let mut hub = gated();
    hub.complete();
    hub.undo(None);
    hub.finish();
    hub.rotate();
    hub.complete();
    hub.api.annotations().remove(RELEASE_ANNOTATION);
    hub.roll_out(NEW);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn the_view_says_what_runs_where_why_it_waits_and_what_can_be_done() {
    let mut hub = gated();
    hub.finish();
    let view = hub.controller.view().unwrap();
    let stable: Vec<_> = view
        .stages
        .iter()
        .map(|it| (&*it.name, it.stable))
        .collect();
    assert_eq!(stable, [("canary", Some(2)), ("prod", Some(1))]);
    let prod = view.clusters.iter().find(|it| it.name == "b").unwrap();
    let gate = Some(Wait::Gate("prod".to_owned()));
    assert_eq!(
        (prod.runs, prod.should_run, &prod.wait),
        (Some(1), Some(1), &gate)
    );
    assert_eq!(
        view.offers,
        [
            Offer::Approve("prod".to_owned()),
            Offer::Pause,
            Offer::Freeze,
            Offer::Abort,
            Offer::Undo(1)
        ]
    );
}

#[test]
fn a_set_whose_clusters_are_all_paused_waits_for_a_pause() {
    let options = json!({"onFailure": "Rollback"});
    let mut hub = Hub::new(json!({"type": "All"}), &options, GROUPS);
    hub.pause("a b c");
    assert_eq!(hub.write(), "");
    assert_eq!(hub.store_status().waits_for, Some(WaitsFor::Pause));
}

#[test]
fn a_restart_and_a_rotated_secret_after_a_failure_wait_at_the_gate() {
    let mut hub = gated();
    hub.write();
    hub.abort(true);
    hub.write();
    hub.restart_pods();
    assert_eq!(hub.succeed(), "a");
    hub.write();
    hub.rotate();
    hub.state();
    assert_eq!([hub.succeed(), hub.succeed()], ["a", ""]);
    assert_eq!(
        hub.releases()
            .stable("prod", &history(&hub.api.listed()))
            .unwrap()
            .number,
        1
    );
}

/// The scheduler gives the decision of prod to a stage that comes before it.
#[test]
fn decisions_that_are_half_written_take_no_cluster_past_its_gate() {
    let placed = |groups: &Groups<'_>, sizes: &[(&str, usize)]| {
        let sizes = sizes.iter().map(|it| (it.0.to_owned(), it.1));
        Arc::new(PlacementFacts {
            sizes: Some(sizes.collect()),
            ..Arc::unwrap_or_clone(in_groups(groups))
        })
    };
    let (canary, before) = (GROUPS[0], [("canary", 1), ("prod", 2)]);
    let mut hub = gated();
    hub.set_region("s", 1);
    hub.finish();
    for facts in [
        placed(GROUPS, &before),
        placed(&[canary, ("prod", "1", &["a"])], &before),
        placed(&[canary, ("staging", "1", &["b", "c"])], &before),
        placed(
            &[
                canary,
                ("staging", "1", &["b", "c"]),
                ("prod", "2", &["b", "c"]),
            ],
            &before,
        ),
        placed(
            &[canary, ("staging", "1", &["s"]), ("prod", "2", &["b", "c"])],
            &before,
        ),
    ] {
        hub.place(facts);
        assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
    }
    let groups = [canary, ("staging", "1", &["s"]), ("prod", "2", &["b", "c"])];
    hub.place(placed(
        &groups,
        &[("canary", 1), ("staging", 1), ("prod", 2)],
    ));
    assert_eq!([hub.succeed(), hub.succeed()], ["s", ""]);
}

#[test]
fn an_undo_gives_a_gated_stage_no_release_that_was_complete_without_it() {
    let mut hub = gated();
    hub.finish();
    hub.place(without_prod());
    assert_eq!(hub.state(), State::Complete);
    hub.place(in_groups(GROUPS));
    hub.roll_out(NEWER);
    hub.complete();
    hub.undo(None);
    hub.finish();
    assert_eq!(hub.images(), [NEW, OLD, OLD]);
}

#[test]
fn an_undo_takes_no_new_value_of_a_secret_past_the_gate() {
    let mut hub = gated();
    hub.complete();
    hub.rotate();
    hub.finish();
    hub.undo(None);
    hub.finish();
    assert_eq!(hub.passwords(), [2, 1, 1]);
}

#[test]
fn after_a_retry_an_undo_is_the_way_back_again() {
    let mut hub = gated();
    hub.complete();
    hub.undo(None);
    hub.finish();
    hub.retry();
    hub.complete();
    hub.undo(None);
    hub.finish();
    assert_eq!(hub.images(), [OLD; 3]);
}

#[test]
fn an_aborted_restart_goes_no_further() {
    let mut hub = gated();
    hub.write();
    hub.restart_pods();
    hub.write();
    hub.abort(true);
    hub.finish();
    assert_eq!(
        (hub.state(), hub.releases().current.number),
        (State::Failed, 3)
    );
}

/// Returns the groups with a prod that has no cluster.
fn without_prod() -> Arc<PlacementFacts> {
    Arc::new(PlacementFacts {
        declared: ["canary", "prod"]
            .map(|name| DeclaredGroup {
                name: name.to_owned(),
                may_be_empty: true,
            })
            .into(),
        selected: 1,
        is_decided: false,
        ..Arc::unwrap_or_clone(in_groups(&GROUPS[..1]))
    })
}

#[test]
fn a_rollback_brings_no_unapproved_release_behind_a_gate() {
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    let strategy = json!({"type": "ProgressivePerGroup"});
    let mut hub = Hub::empty(Choices::SAFE, strategy, gates, &GROUPS[..1]);
    hub.set_region("b", 1);
    hub.set_region("c", 1);
    hub.place(without_prod());
    hub.finish();
    assert_eq!(hub.state(), State::Complete);
    hub.place(in_groups(GROUPS));
    hub.roll_out(NEW);
    hub.finish();
    hub.approve("prod");
    assert_eq!(hub.write(), "b c");
    hub.report("b c", "APD");
    hub.wait(601);
    hub.write();
    assert_eq!(hub.images(), [OLD, NEW, NEW]);
}

#[test]
fn a_stage_without_clusters_keeps_its_stable_release_beyond_the_history_limit() {
    let mut hub = gated();
    hub.complete();
    hub.annotate(REVISION_HISTORY_LIMIT_ANNOTATION, Some("1".to_owned()));
    let stable = hub.releases().current.revision;
    hub.place(without_prod());
    for cluster in ["b", "c"] {
        hub.api.works.remove(&key(cluster));
        hub.send(Input::Work(key(cluster), None));
    }
    for image in NEWER + 20..NEWER + 24 {
        hub.roll_out(image);
        hub.finish();
    }
    assert!(hub.shipped(stable).is_some());
    hub.place(in_groups(GROUPS));
    hub.finish();
    assert_eq!(hub.images(), [NEWER + 23, NEW, NEW]);
}

#[test]
fn an_order_for_an_unproven_release_ends_if_the_spec_is_put_back_before_the_hub_sees_it() {
    let mut hub = hanging_in_prod();
    hub.roll_out(NEWER);
    hub.complete();
    hub.is_down = true;
    hub.undo(Some(2));
    hub.roll_out(NEWER);
    hub.restart();
    assert_eq!(
        (hub.write(), hub.steer(|it| it.undo)),
        (String::new(), None)
    );
}

/// Returns a set whose new image and second password are complete. While the hub was down, a user has
/// undone that image, and a pipeline has applied this one.
fn undone_without_a_hub(image: u8) -> Hub {
    let mut hub = gated();
    hub.complete();
    hub.rotate();
    hub.complete();
    hub.is_down = true;
    hub.undo(None);
    hub.roll_out(image);
    hub.restart();
    hub
}

#[test]
fn an_undo_that_an_apply_has_overtaken_brings_no_old_password_back() {
    for (image, expected) in [(NEWER, [NEWER, OLD, OLD]), (NEW, [OLD; 3])] {
        let mut hub = undone_without_a_hub(image);
        hub.finish();
        assert_eq!((hub.images(), hub.passwords()), (expected, [2; 3]));
    }
}

#[test]
fn an_overtaken_undo_outlasts_a_restart_before_its_revision_is_stored() {
    for (image, expected) in [(NEWER, [NEWER, OLD, OLD]), (NEW, [OLD; 3])] {
        let mut hub = undone_without_a_hub(image);
        while hub.releases().current.undo.is_none() {
            hub.ask();
            assert!(!hub.pending.is_empty());
            hub.end(0, Fate::Served);
        }
        hub.restart();
        hub.finish();
        assert_eq!((hub.images(), hub.passwords()), (expected, [2; 3]));
    }
}

/// Returns a set with an overtaken undo. Its next request stores the revision of that undo.
fn about_to_store_an_undo() -> Hub {
    let mut hub = undone_without_a_hub(NEWER);
    hub.ask();
    while !creates_revision(&hub.pending[0]) {
        hub.end(0, Fate::Served);
        hub.ask();
    }
    hub
}

#[test]
fn an_overtaken_undo_outlasts_a_lost_write_of_its_revision() {
    let mut hub = about_to_store_an_undo();
    hub.end(0, Fate::Lost);
    hub.finish();
    assert_eq!((hub.images(), hub.passwords()), ([NEWER, OLD, OLD], [2; 3]));
}

#[test]
fn an_overtaken_undo_outlasts_a_crash_and_another_rotation() {
    let mut hub = about_to_store_an_undo();
    hub.is_down = true;
    hub.rotate();
    hub.restart();
    hub.finish();
    assert_eq!((hub.images(), hub.passwords()), ([NEWER, OLD, OLD], [3; 3]));
}

#[test]
fn no_cluster_goes_back_past_a_lost_revision_to_an_old_password() {
    let mut hub = gated();
    hub.complete();
    hub.rotate();
    hub.complete();
    hub.roll_out(NEWER);
    assert_eq!(hub.write(), "a");
    hub.api.revisions.retain(|it| it.0.number != 3);
    hub.restart();
    hub.report("a", "APD");
    hub.finish();
    assert_eq!((hub.images(), hub.passwords()), ([NEWER, NEW, NEW], [2; 3]));
}

#[test]
fn a_new_set_that_lacks_objects_of_the_works_that_it_adopts_waits_for_an_approval() {
    for (image, is_held) in [(WRONG_FOLDER, true), (NEWER, false)] {
        let mut hub = gated();
        hub.complete();
        let manifests = hub.controller.blueprint().unwrap().manifests();
        let objects: Arc<[_]> = manifests
            .map(|it| ObjectHash::of_manifest(&it)[0])
            .collect();
        for cluster in ["a", "b", "c"] {
            hub.edit(&key(cluster), |it| it.objects = Arc::clone(&objects));
        }
        let spec = hub.api.spec.clone();
        hub.api.annotations().clear();
        hub.api.revisions.clear();
        hub.api.status = <_>::default();
        hub.api.set_spec(Spec { image, ..spec });
        hub.restart();
        if is_held {
            assert_eq!(hub.write(), "");
            let status = hub.store_status();
            let mut conditions = status.conditions.iter();
            assert!(conditions.any(|it| it.reason == REASON_OBJECTS_DROPPED));
            let approval = shrinkage_approval(hub.api.metadata.generation.unwrap());
            hub.annotate(REMOVAL_APPROVAL_ANNOTATION, Some(approval));
        }
        assert_eq!((hub.write(), hub.image("a")), ("a".to_owned(), image));
    }
}

#[test]
fn a_secret_that_only_the_stable_release_refers_to_is_followed_after_an_abort() {
    let mut hub = gated();
    hub.set_option("secretRefs", json!([]));
    hub.finish();
    hub.rotate();
    assert_eq!((hub.write(), hub.passwords()), (String::new(), [0, 1, 1]));
    hub.abort(true);
    for password in [2, 3] {
        hub.finish();
        assert_eq!((hub.image("a"), hub.passwords()[0]), (OLD, password));
        hub.complete();
        assert_eq!((hub.images(), hub.passwords()), ([OLD; 3], [password; 3]));
        hub.rotate();
    }
}

#[test]
fn an_overtaken_undo_has_the_present_value_of_a_secret_that_the_hotfix_drops() {
    let mut hub = undone_without_a_hub(NEWER);
    hub.set_option("secretRefs", json!([]));
    hub.finish();
    assert_eq!(
        (hub.images(), hub.passwords()),
        ([NEWER, OLD, OLD], [0, 2, 2])
    );
}

#[test]
fn an_overtaken_undo_waits_for_a_dropped_secret_that_cannot_be_read() {
    let mut hub = undone_without_a_hub(NEWER);
    hub.set_option("secretRefs", json!([]));
    hub.api.annotations().remove("muster.dev/secretSnapshots");
    hub.restart();
    while hub.ask() > 0 || !hub.pending.is_empty() {
        let is_read =
            matches!(&hub.pending[0], Request::Pin { dropped, .. } if !dropped.is_empty());
        hub.end(0, if is_read { Fate::Lost } else { Fate::Served });
    }
    assert_eq!(hub.passwords(), [2; 3]);
    assert!(hub.retry_requests());
    hub.finish();
    assert_eq!(
        (hub.images(), hub.passwords()),
        ([NEWER, OLD, OLD], [0, 2, 2])
    );
}

#[test]
fn after_an_abort_under_the_brake_the_status_counts_what_the_clusters_run() {
    let mut hub = hanging_in_prod();
    hub.roll_out(WRONG_FOLDER);
    hub.write();
    hub.abort(true);
    hub.finish();
    let status = hub.store_status();
    let (summary, message) = (status.summary, status.message);
    assert_eq!((hub.images(), status.verdict), ([OLD; 3], Verdict::Invalid));
    assert_eq!((summary.available, summary.updated), (3, 0), "{message}");
    assert!(
        message.contains("approve --removal") && !message.contains("offline"),
        "{message}"
    );
}

#[test]
fn an_approval_during_a_pause_ends_the_wait_at_the_gate() {
    let mut hub = gated();
    hub.finish();
    hub.annotate(PAUSED_ANNOTATION, Some("true".to_owned()));
    hub.write();
    hub.approve("prod");
    assert_eq!((hub.write(), hub.state()), (String::new(), State::Rolling));
    let message = hub.store_status().message;
    assert!(!message.contains("approval"), "{message}");
    let offers = hub.controller.view().unwrap().offers;
    assert!(!offers.contains(&Offer::Approve("prod".to_owned())));
    hub.annotate(PAUSED_ANNOTATION, None);
    assert_eq!(hub.write(), "b c");
}

#[test]
fn a_rollback_that_a_restore_holds_is_incomplete_at_once_and_says_how_to_go_on() {
    let mut hub = gated();
    hub.write();
    hub.report("a", "APD");
    assert_eq!(hub.write(), "a");
    hub.report("a", "");
    hub.edit(&key("a"), |it| {
        (it.is_seen, it.conditions.is_held) = (true, true);
        it.problem = Some(WorkProblem::new(ProblemKind::Held, "Held", "it differs").into());
    });
    assert_eq!(hub.write(), "");
    assert_eq!(hub.set().verdict(), Verdict::RollbackIncomplete);
    hub.shows(
        "Ready",
        "RolledBack",
        "muster rollout approve web --restore",
    );
    hub.report("a", "AVp");
    hub.edit(&key("a"), |it| it.problem = None);
    hub.write();
    assert_eq!(hub.set().verdict(), Verdict::RolledBack);
}
