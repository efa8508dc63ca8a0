//! Tests the order of writes: among the parts of a large set, and among sets that depend on each
//! other.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::replicaset::ReplicaSetPhase;
use muster_contract::annotations::{HANDOVER_LABEL, PART_LABEL};
use serde_json::json;

use super::basics::{NEW, OLD, actions, degraded, in_groups, key, selects, template, work};
use crate::replicaset::parts::part_key;
use crate::replicaset::*;
use crate::rollout::Strategy;

const NONE: [&str; 0] = [];

fn set_with(strategy: serde_json::Value, facts: Arc<PlacementFacts>) -> ReplicaSet {
    let mut template = template(1, NEW, &["p"]);
    template.placements[0].strategy = Strategy::read(&serde_json::from_value(strategy).unwrap());
    let mut set = ReplicaSet::new("default", "web");
    set.set_template(template);
    set.set_placement("p", Some(facts));
    set
}

fn large(parts: usize) -> ReplicaSet {
    let mut set = set_with(json!({}), selects(&["c1"]));
    set.set_parts(parts);
    set
}

fn put(set: &mut ReplicaSet, part: usize, mut facts: WorkFacts) {
    let labels = Arc::make_mut(&mut facts.labels);
    labels.extend((part > 0).then(|| (PART_LABEL.to_owned(), part.to_string())));
    set.set_work(part_key(&key("c1"), part), facts);
    assert_eq!(set.status(), set.recount());
}

fn handing_over(conditions: &str) -> WorkFacts {
    let mut facts = work(NEW, conditions);
    Arc::make_mut(&mut facts.labels).insert(HANDOVER_LABEL.to_owned(), "true".to_owned());
    facts
}

fn deletion(part: usize) -> [String; 1] {
    [format!("delete c1/{}", part_key(&key("c1"), part).name)]
}

#[test]
fn each_part_follows_the_one_before_and_the_cluster_succeeds_with_the_last() {
    let mut set = large(2);
    assert_eq!(actions(&mut set), ["create c1"]);
    put(&mut set, 0, work(NEW, ""));
    assert_eq!(actions(&mut set), NONE);
    put(&mut set, 0, work(NEW, "AVP"));
    assert_eq!(actions(&mut set), ["write c1/1"]);
    put(&mut set, 1, work(NEW, "a"));
    assert_eq!(actions(&mut set), NONE);
    assert!(
        set.status()
            .message
            .starts_with("no such type, on cluster c1; ")
    );
    put(&mut set, 1, work(NEW, "AVp"));
    assert_eq!(actions(&mut set), ["write c1/2"]);
    put(&mut set, 2, degraded(NEW, "AVP"));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Failed));
    put(&mut set, 2, work(NEW, "AV"));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Progressing));
    put(&mut set, 0, work(NEW, "AVp"));
    let status = set.status();
    assert_eq!(status.phase, Some(ReplicaSetPhase::Ready));
    assert_eq!((status.summary.total, status.summary.available), (1, 1));

    set.remove_work(&part_key(&key("c1"), 1));
    assert_eq!(set.status().summary.available, 0);
    assert_eq!(actions(&mut set), ["write c1/1"]);
}

#[test]
fn departing_objects_and_surplus_parts_go_only_when_all_parts_have_succeeded() {
    let mut set = large(1);
    for part in 0..3 {
        put(&mut set, part, work(OLD, "AVp"));
    }
    assert_eq!(actions(&mut set), ["write c1/0"]);
    put(&mut set, 0, handing_over("AVp"));
    assert_eq!(actions(&mut set), ["write c1/1"]);
    put(&mut set, 1, work(NEW, "AVP"));
    assert_eq!(actions(&mut set), NONE);
    put(&mut set, 1, work(NEW, "AVp"));
    assert_eq!(actions(&mut set), ["release c1/0", &deletion(2)[0]]);
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Progressing));
    put(&mut set, 0, work(NEW, "AVp"));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
}

#[test]
fn an_agent_that_assembles_gets_all_parts_at_once_and_fails_with_a_hook_in_any() {
    let mut set = large(2);
    let mut first = work(NEW, "");
    put(&mut set, 0, first.clone());
    assert_eq!(actions(&mut set), NONE);
    first.conditions.assembled = Some(first.generation - 1);
    put(&mut set, 0, first.clone());
    assert_eq!(actions(&mut set).len(), 2, "the agent may be away");
    first.conditions.assembled = Some(first.generation);
    put(&mut set, 0, first);
    let without_stubs = |it: &WorkAction| {
        matches!(
            it,
            WorkAction::Part {
                hands_over: false,
                ..
            }
        )
    };
    assert_eq!(
        set.take_actions(9)
            .into_iter()
            .filter(without_stubs)
            .count(),
        2
    );
    let mut failed = work(NEW, "aPD");
    failed.conditions.has_health = true;
    put(&mut set, 2, failed);
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Failed));
}

#[test]
fn parts_are_deleted_from_last_to_first() {
    let mut set = large(2);
    for part in 0..3 {
        put(&mut set, part, work(NEW, "AVp"));
    }
    set.set_deletion(Some(RemovalCause::SetDeleted));
    for part in (0..3).rev() {
        assert_eq!(actions(&mut set), deletion(part));
        assert!(set.has_unwanted_works());
        let terminating = WorkFacts {
            deleting: true,
            ..work(NEW, "AVp")
        };
        put(&mut set, part, terminating);
    }
    assert!(!set.has_unwanted_works());
    assert_eq!(set.work_keys().count(), 3);
}

fn other(clusters: &[(&str, bool)]) -> Vec<(String, Neighbour)> {
    let clusters = clusters
        .iter()
        .map(|(name, healthy)| ((*name).into(), *healthy));
    let presence = Arc::new(clusters.collect());
    vec![("db".to_owned(), Neighbour::Known(presence))]
}

fn needs(set: &mut ReplicaSet, needs: Vec<(String, Neighbour)>) {
    set.set_dependencies(Dependencies {
        needs,
        ..Dependencies::default()
    });
}

#[test]
fn a_cluster_waits_for_its_dependency_and_holds_back_only_later_groups() {
    let groups = in_groups(&[("canary", "0", &["c1", "c2"]), ("", "1", &["c3"])]);
    let mut set = set_with(json!({"type": "ProgressivePerGroup"}), groups);
    needs(&mut set, vec![("db".to_owned(), Neighbour::Missing)]);
    assert_eq!(actions(&mut set), NONE);
    assert_eq!(
        set.status().message,
        "ManifestWorks available in 0/3 clusters; waiting for set db, which does not exist, in 3 \
         clusters, first c1"
    );
    needs(
        &mut set,
        other(&[("c1", false), ("c2", true), ("c3", true)]),
    );
    assert_eq!(actions(&mut set), ["create c2"]);
    set.set_work(key("c2"), work(NEW, "AVp"));
    assert_eq!(actions(&mut set), NONE, "the canary group is not done");
    let message = set.status().message;
    assert!(message.ends_with("set db to be healthy, in 1 cluster, first c1"));
    assert_eq!(set.status(), set.recount());
    needs(
        &mut set,
        other(&[("c1", true), ("c2", false), ("c3", true)]),
    );
    assert_eq!(actions(&mut set), ["create c1"]);
    set.set_work(key("c1"), work(NEW, "AVp"));
    assert_eq!(actions(&mut set), ["create c3"]);
}

#[test]
fn a_set_leaves_a_cluster_after_the_sets_that_depend_on_it() {
    let mut set = large(0);
    put(&mut set, 0, work(NEW, "AVp"));
    assert_eq!(*set.presence(), BTreeMap::from([("c1".into(), true)]));
    set.set_deletion(Some(RemovalCause::SetDeleted));
    let mut with = |dependents| {
        set.set_dependencies(Dependencies {
            dependents,
            ..Dependencies::default()
        });
        (actions(&mut set), set.status().message)
    };
    assert_eq!(with(vec![("db".to_owned(), Neighbour::Unknown)]).0, NONE);
    let (taken, message) = with(other(&[("c1", false)]));
    assert_eq!(taken, NONE);
    assert!(message.ends_with("from c1 waits for set db, which depends on this one"));
    assert_eq!(with(other(&[("c2", true)])).0, deletion(0));
}

#[test]
fn a_cluster_that_cannot_be_rendered_fails_at_once_and_frees_its_slot() {
    let body = json!({"maxConcurrency": 1, "maxFailures": 1});
    let strategy = json!({"type": "Progressive", "progressive": body});
    let mut set = set_with(strategy, selects(&["c1", "c2", "c3"]));
    assert_eq!(actions(&mut set), ["create c1"]);
    set.set_unrendered(&"c1".into(), "no such label".to_owned());
    assert_eq!(actions(&mut set), ["create c2"]);
    assert!(
        set.status()
            .message
            .contains("; not rendered in 1, first c1")
    );
    assert_eq!(set.status(), set.recount());

    set.set_policy(Policy {
        fails: true,
        ..Policy::default()
    });
    assert_eq!(set.failure(), None);
    set.set_unrendered(&"c2".into(), "no such label".to_owned());
    assert_eq!(
        set.cause_of_failure().unwrap().reason,
        "no such label, on cluster c1; 2 clusters failed, and maxFailures allows 1"
    );
    set.set_cluster_inputs(&"c1".into(), 7);
    assert_eq!(actions(&mut set), ["create c1"]);
}

#[test]
fn an_unrendered_cluster_stays_a_blocker_when_its_write_is_no_longer_tried() {
    let mut set = set_with(json!({"type": "All"}), selects(&["c1"]));
    assert_eq!(actions(&mut set), ["create c1"]);
    set.set_unrendered(&"c1".into(), "no such label".to_owned());
    assert_eq!(
        json!(set.status().blockers),
        json!([{"reason": "NotRendered", "name": "c1", "count": 1, "message": "no such label"}])
    );
}

#[test]
fn the_status_says_from_when_deadlines_count_after_a_restart() {
    let mut set = set_with(json!({"type": "All"}), selects(&["c1"]));
    set.set_policy(Policy {
        resumed: "2026-01-02T00:10:00.5Z".parse().ok(),
        ..Policy::default()
    });
    assert_eq!(actions(&mut set), ["create c1"]);
    let blockers = json!(set.status().blockers);
    assert_eq!(blockers[0]["reason"], "DeadlinesExtended");
    assert_eq!(blockers[0]["since"], "2026-01-02T00:10:00Z");
}

#[test]
fn the_message_of_a_failed_template_gives_its_cause_once() {
    let strategy = json!({"type": "Progressive", "progressive": {"maxConcurrency": 1}});
    let mut set = set_with(strategy, selects(&["c1", "c2"]));
    set.set_policy(Policy {
        fails: true,
        ..Policy::default()
    });
    set.set_work(key("c1"), degraded(NEW, "AVP"));
    actions(&mut set);
    set.set_policy(super::basics::stopped(
        &set.cause_of_failure().unwrap().reason,
    ));
    actions(&mut set);
    assert_eq!(
        set.status().message,
        "rollout failed: too slow, on cluster c1; 1 cluster failed, and maxFailures allows 0; \
         ManifestWorks available in 1/2 clusters, 1 degraded"
    );
}

#[test]
fn parts_and_dependencies_are_limited() {
    for (field, limit) in [("parts", 160), ("dependsOn", 16)] {
        let compile = |number| {
            let template = serde_json::value::to_raw_value(&json!({})).unwrap();
            let options = serde_json::from_value(json!({field: vec!["a"; number]})).unwrap();
            SetConfig::new(
                template.into(),
                options,
                None,
                &[],
                crate::replicaset::Defaults::default(),
            )
        };
        compile(limit).unwrap();
        let error = compile(limit + 1).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("{field}: more than {limit}")),
            "{error}"
        );
    }
}

#[test]
fn references_are_limited() {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}});
    let template = json!({"workload": {"manifests": [secret]}});
    let compile = |number| {
        let references = vec![json!({"name": "a", "target": {"name": "a"}}); number];
        let options = serde_json::from_value(json!({"secretRefs": references})).unwrap();
        let template = serde_json::value::to_raw_value(&template).unwrap();
        SetConfig::new(
            template.into(),
            options,
            None,
            &[],
            crate::replicaset::Defaults::default(),
        )
    };
    compile(256).unwrap();
    let error = compile(257).unwrap_err().to_string();
    assert!(error.starts_with("secretRefs: more than 256"), "{error}");
}
