//! What the view says about the clusters of an approval, and about times.

use std::rc::Rc;
use std::sync::Arc;

use jiff::SignedDuration;
use muster_api::blockers::BlockerReason;
use muster_api::constants::PAUSED_ANNOTATION;
use muster_contract::hash::Digest;
use serde_json::json;

use super::hub::Hub;
use crate::controller::{Failed, Input, Lane, Response};
use crate::release::State;
use crate::replicaset::tests::basics::key;
use crate::replicaset::{ClusterState, HELD_SINCE_ANNOTATION, Holds, SetState};
use crate::rollout::Truth;

/// Returns a set whose clusters `a` and `b` are about to get a new image.
fn two_clusters() -> Hub {
    Hub::new(
        json!({"type": "All"}),
        &json!({}),
        &[("", "0", &["a", "b"][..])],
    )
}

#[test]
fn an_approval_also_covers_the_clusters_that_it_does_not_name() {
    let names: Vec<String> = (0..30).map(|it| format!("p{it:03}")).collect();
    let prod: Vec<&str> = names.iter().map(String::as_str).collect();
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    let groups = [("canary", "0", &["a"][..]), ("prod", "1", &prod[..])];
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, &groups);
    hub.finish();
    let view = hub.controller.view().unwrap();
    assert_eq!(view.affected.approve, names[..21]);
    let scope = view.scopes.approve;
    assert_eq!((scope.count, scope.digest), (30, Digest::of(&names)));
}

#[test]
fn every_cluster_that_has_lost_a_value_fails_with_the_first() {
    let groups = [("", "0", &["a", "b", "c"][..])];
    let mut hub = Hub::new(json!({"type": "All"}), &json!({}), &groups);
    hub.finish();
    for cluster in ["a", "b"] {
        Rc::make_mut(&mut hub.values).insert(cluster.into(), Arc::default());
        hub.send(Input::Values(cluster.into()));
    }
    hub.state();
    let failed = Failed {
        text: Some("no such label".to_owned()),
        is_unrendered: true,
    };
    hub.send(Input::Response(Response::Failed(
        Lane::Work(key("a")),
        failed,
    )));
    let blocker = json!(hub.controller.status().blockers[0]);
    assert_eq!(
        blocker,
        json!({"reason": "NotRendered", "name": "a", "others": [{"name": "b"}], "count": 2,
            "message": "no such label"})
    );
    let clusters = hub.controller.view().unwrap().clusters;
    let failed = clusters
        .iter()
        .filter(|it| it.state == ClusterState::Failed);
    assert_eq!(failed.count(), 2);
}

#[test]
fn a_cluster_that_waits_for_new_values_is_behind_for_the_hub_and_its_clients() {
    let groups = [("", "0", &["a", "b", "c"][..])];
    let mut hub = Hub::new(json!({"type": "All"}), &json!({}), &groups);
    hub.finish();
    let mut client = hub.controller.clone();
    hub.set_region("b", 2);
    hub.state();
    let blockers = hub.controller.status().blockers;
    client.follow(&blockers);
    for controller in [&hub.controller, &client] {
        let clusters = controller.view().unwrap().clusters;
        let others = clusters.iter().filter(|it| it.state != ClusterState::Ok);
        let others: Vec<_> = others.map(|it| (&*it.name, it.state)).collect();
        assert_eq!(others, [("b", ClusterState::Behind)]);
    }
    hub.finish();
    let blockers = hub.controller.status().blockers;
    assert!(BlockerReason::WorksOutdated.find_in(&blockers).is_none());
}

#[test]
fn a_pause_keeps_the_time_at_which_it_has_begun() {
    let mut hub = two_clusters();
    hub.annotate(PAUSED_ANNOTATION, Some("true".to_owned()));
    hub.write();
    hub.wait(60);
    let began = hub.now;
    let holds = Holds::default().renewed(hub.set(), began);
    hub.annotate(HELD_SINCE_ANNOTATION, holds.annotation());
    hub.wait(60);
    assert_eq!(holds.renewed(hub.set(), hub.now), holds);
    let view = hub.controller.view().unwrap();
    assert_eq!((view.state, view.since), (SetState::Paused, Some(began)));
    let first = &view.clusters[0];
    assert_eq!(
        (first.state, first.since),
        (ClusterState::Paused, Some(began))
    );
    hub.annotate(PAUSED_ANNOTATION, None);
    assert_eq!(holds.renewed(hub.set(), hub.now).annotation(), None);
}

#[test]
fn a_state_counts_from_its_report_whatever_the_clock_of_the_agent_says() {
    for hours in [-2, 2] {
        let mut hub = two_clusters();
        hub.finish();
        hub.wait(60);
        let written = hub.now + SignedDuration::from_hours(hours);
        hub.edit(&key("a"), |it| {
            let progressing = it.conditions.progressing.as_mut().unwrap();
            (progressing.status, progressing.transition) = (Truth::True, written);
        });
        hub.write();
        let view = hub.controller.view().unwrap();
        let own = view.clusters.iter().find(|it| it.name == "a").unwrap();
        assert_eq!(own.since, Some(hub.now), "{hours}");
    }
}

#[test]
fn a_repair_keeps_the_time_since_which_an_approval_is_awaited() {
    let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
    let groups = [("canary", "0", &["a"][..]), ("prod", "1", &["b"][..])];
    let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, &groups);
    hub.finish();
    let began = hub.set().wait().unwrap().since;
    hub.wait(60);
    hub.edit(&key("a"), |it| it.spec_hash = [9; 32]);
    assert_eq!([hub.succeed(), hub.write()], ["a", ""]);
    assert_eq!(hub.set().wait().unwrap().since, began);
}

#[test]
fn a_restart_during_a_repair_keeps_the_time_since_which_an_approval_is_awaited() {
    // The repair starts under the first hub, or while no hub runs.
    for is_seen in [true, false] {
        let gates = json!({"gates": [{"type": "Manual", "before": "prod"}]});
        let groups = [("canary", "0", &["a"][..]), ("prod", "1", &["b"][..])];
        let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, &groups);
        hub.finish();
        let began = hub.set().wait().unwrap().since;
        hub.wait(60);
        hub.store_status();
        hub.edit(&key("a"), |it| it.spec_hash = [9; 32]);
        if !is_seen {
            hub.restart();
        }
        assert_eq!(hub.write(), "a");
        assert!(hub.set().wait().is_none());
        for _ in 0..2 {
            hub.store_status();
            hub.restart();
            hub.write();
        }
        hub.report("a", "AVp");
        assert_eq!(hub.write(), "");
        assert_eq!(hub.set().wait().unwrap().since, began, "{is_seen}");
    }
}

#[test]
fn a_repair_keeps_the_start_of_any_other_wait_and_renews_its_deadline() {
    for gate in [
        json!({"type": "Soak", "after": "canary", "duration": "1h", "deadline": "90m"}),
        json!({"type": "Condition", "after": "canary", "expression": "summary.total > 9",
            "deadline": "90m"}),
    ] {
        let gates = json!({"gates": [gate]});
        let groups = [("canary", "0", &["a"][..]), ("prod", "1", &["b"][..])];
        let mut hub = Hub::new(json!({"type": "ProgressivePerGroup"}), &gates, &groups);
        hub.finish();
        let began = hub.set().wait().unwrap().since;
        hub.wait(3000);
        hub.edit(&key("a"), |it| it.spec_hash = [9; 32]);
        assert_eq!([hub.succeed(), hub.write()], ["a", ""]);
        assert_eq!(hub.set().wait().unwrap().since, began, "{gates}");
        hub.wait(3000);
        assert_eq!(hub.state(), State::Rolling, "{gates}");
    }
}
