use muster_api::blockers::{Blocker, BlockerReason};
use muster_fleet::replicaset::ClusterState;

use super::*;

const PROGRESSIVE: &str = r#"{"type": "Progressive", "progressive": {"maxConcurrency": 1}}"#;

fn progressive() -> Value {
    serde_json::from_str(PROGRESSIVE).unwrap()
}

/// Builds a work with an older template.
fn outdated(cluster: &str) -> Value {
    let mut work = work(cluster, &healthy());
    work["spec"] = json!({"workload": {"manifests": []}});
    work
}

fn failed() -> Vec<Value> {
    vec![condition("Applied", "False", 1, "R", "no such type")]
}

#[track_caller]
fn assert_cause(fleet: &Fleet, expected: &str) {
    let name = work_name("default", "web", "all");
    let text = cause(&fleet.explain());
    assert_eq!(text.replace(&name, "web-1"), expected);
}

/// Returns the node of a cluster.
fn cluster(fleet: &Fleet, name: &str) -> Node {
    let tree = fleet.explain();
    let mut clusters = tree.children.iter().flat_map(|node| &node.children);
    clusters.find(|node| node.name == name).unwrap().clone()
}

#[test]
fn a_ready_set_has_no_cause() {
    let mut fleet = Fleet::new(&["c1"], "ManifestWorks available in 1/1 clusters")
        .with_work(work("c1", &healthy()));
    fleet.set["status"]["conditions"][0]["status"] = json!("True");
    fleet.set["status"]["summary"] = json!({"desiredTotal": 1, "updated": 1, "available": 1});
    let tree = fleet.explain();
    assert_eq!((tree.state, cause(&tree).as_str()), (State::Ok, "none"));
    assert_eq!(
        tree.message,
        "rolled out; 1 of 1 clusters updated, 1 available"
    );
    // Pausing a finished rollout blocks nothing.
    fleet.set["metadata"]["annotations"]["muster.dev/paused"] = json!("true");
    let tree = fleet.explain();
    assert_eq!(cause(&tree), "none");
    assert_eq!(tree.warnings, ["paused by annotation muster.dev/paused"]);
    fleet.set["metadata"]["annotations"]["muster.dev/held-since"] =
        json!({"*": "2026-01-02T00:00:00Z"}).to_string().into();
    assert_eq!(
        fleet.explain().warnings,
        ["paused by annotation muster.dev/paused, since 2026-01-02T00:00:00Z"]
    );
}

#[test]
fn a_cluster_also_has_the_state_of_the_view() {
    let mut fleet = Fleet::new(&["c1", "c2"], "").with_work(work("c1", &healthy()));
    fleet.set["metadata"]["annotations"]["muster.dev/paused-clusters"] = json!("c1");
    let states = ["c1", "c2"].map(|name| {
        let node = cluster(&fleet, name);
        (node.state, json!(node.cluster_state))
    });
    let expected = [
        (State::Ok, json!("paused")),
        (State::Waiting, json!("behind")),
    ];
    assert_eq!(states, expected);
}

#[test]
fn an_unprocessed_set_waits_for_a_hub() {
    let mut fleet = Fleet::new(&["c1"], "");
    fleet.set["metadata"]["generation"] = json!(2);
    assert_cause(
        &fleet,
        "ManifestWorkReplicaSet default/web @- waiting NotSeen: no hub has processed generation 2 \
         since ?",
    );
    fleet.set["status"] = json!({});
    assert_cause(
        &fleet,
        "ManifestWorkReplicaSet default/web @- waiting NotSeen: no hub has processed generation 2 \
         since 00:00",
    );
}

#[test]
fn a_placement_that_is_missing_or_selects_nothing_is_named() {
    let verified = |fleet: &mut Fleet, reason: &str, message: &str| {
        let all = fleet.set["status"]["conditions"].as_array_mut().unwrap();
        all.push(condition("PlacementVerified", "False", 1, reason, message));
    };
    let mut fleet = Fleet::new(&[], "placement all does not exist");
    fleet.placement = None;
    verified(&mut fleet, "PlacementDecisionNotFound", "");
    assert_cause(
        &fleet,
        "Placement default/all @- waiting PlacementDecisionNotFound: it does not exist since 00:00",
    );

    let mut fleet = Fleet::new(&[], "no cluster is selected");
    verified(&mut fleet, "PlacementDecisionEmpty", "");
    assert_cause(
        &fleet,
        "Placement default/all @- waiting PlacementDecisionEmpty: it selects no cluster \
         since 00:00",
    );
    let conditions = |fleet: &mut Fleet, all: Value| {
        fleet.placement.as_mut().unwrap()["status"] = json!({"conditions": all});
    };
    let satisfied = condition(
        "PlacementSatisfied",
        "False",
        1,
        "NoManagedClusterMatched",
        "none fits",
    );
    conditions(&mut fleet, json!([satisfied]));
    assert_cause(
        &fleet,
        "Placement default/all @- waiting NoManagedClusterMatched: it selects no cluster: none \
         fits since 00:00",
    );
    let misconfigured = condition(
        "PlacementMisconfigured",
        "True",
        1,
        "Wrong",
        "spec.x is odd",
    );
    conditions(&mut fleet, json!([satisfied, misconfigured]));
    assert_cause(
        &fleet,
        "Placement default/all @- failed Wrong: spec.x is odd since 00:00",
    );
    // No scheduler has made a decision.
    conditions(&mut fleet, json!([]));
    fleet.decisions = Some(Vec::new());
    assert_cause(
        &fleet,
        "Placement default/all @- waiting NotSeen: it has no placement decision yet \
         since 00:00",
    );
    // Selecting fewer clusters than requested blocks nothing.
    let mut fleet = Fleet::new(&["c1"], "").with_work(work("c1", &healthy()));
    conditions(&mut fleet, json!([satisfied]));
    let tree = fleet.explain();
    assert_eq!(cause(&tree), "none");
    assert_eq!(tree.children[0].warnings, ["none fits"]);
}

#[test]
fn a_refused_spec_has_failed_since_the_set_was_last_ready_or_progressing() {
    let time = "2026-01-05T12:00:34Z";
    for changed in 0..2 {
        let mut fleet = Fleet::new(&["c1"], "").with_work(work("c1", &healthy()));
        let refused = |type_| condition(type_, "False", 1, "NotAsExpected", "nothing is written");
        let mut all = ["Ready", "Progressing"].map(refused);
        all[0]["lastTransitionTime"] = json!("2026-01-05T12:00:00Z");
        all[1]["lastTransitionTime"] = json!("2026-01-05T12:00:00Z");
        all[changed]["lastTransitionTime"] = json!(time);
        fleet.set["status"]["conditions"] = json!(all);
        let tree = fleet.explain();
        assert_eq!((tree.state, tree.since), (State::Failed, time.parse().ok()));
    }
}

#[test]
fn a_rollback_counts_from_the_failure_of_its_release() {
    let time = "2026-01-01T23:58:00Z";
    let mut fleet = Fleet::new(&["c1"], "").with_work(outdated("c1"));
    let failure = json!({"template": "0", "reason": "it crashes", "time": time});
    fleet.set["metadata"]["annotations"]["muster.dev/failed"] = json!(failure.to_string());
    let all = ["Ready", "Progressing"].map(|it| condition(it, "False", 1, "RolledBack", ""));
    fleet.set["status"]["conditions"] = json!(all);
    assert_eq!(fleet.explain().since, time.parse().ok());
}

#[test]
fn an_invalid_strategy_or_group_is_reported_on_its_placement() {
    let invalid = json!({"type": "Progressive", "progressive": {"maxConcurrency": "many"}});
    let fleet = Fleet::new(&["c1"], "").strategy(invalid);
    let text = cause(&fleet.explain());
    assert!(
        text.starts_with("Placement default/all @- failed NotAsExpected: rolloutStrategy."),
        "{text}"
    );
    let mut fleet = Fleet::new(&["c1"], "");
    let label = "placement all: PlacementDecision all-1: label x: incorrect group index \"\"";
    let all = fleet.set["status"]["conditions"].as_array_mut().unwrap();
    all.push(condition(
        "PlacementVerified",
        "False",
        1,
        "NotAsExpected",
        label,
    ));
    assert_cause(
        &fleet,
        "Placement default/all @- failed NotAsExpected: PlacementDecision all-1: label x: \
         incorrect group index \"\" since 00:00",
    );
}

#[test]
fn each_kind_of_pause_is_named() {
    let paused = |key: &str, value: &str| {
        let mut fleet = Fleet::new(&["c1", "c2"], "").with_work(work("c1", &healthy()));
        fleet.set["metadata"]["annotations"][key] = json!(value);
        fleet
    };
    let mut fleet = paused("muster.dev/paused", "true");
    assert_cause(
        &fleet,
        "ManifestWorkReplicaSet default/web @- waiting Paused: paused by annotation \
         muster.dev/paused since ?",
    );
    fleet.set["metadata"]["annotations"]["muster.dev/held-since"] =
        json!({"*": SINCE}).to_string().into();
    assert_cause(
        &fleet,
        "ManifestWorkReplicaSet default/web @- waiting Paused: paused by annotation \
         muster.dev/paused since 00:00",
    );
    let c2 = cluster(&fleet, "c2");
    assert_eq!(c2.message, "it has no work, and the set is paused");
    assert_cause(
        &paused("muster.dev/paused-clusters", "c2"),
        "ManagedCluster c2 @c2 waiting Paused: it has no work, and it is paused by annotation \
         muster.dev/paused-clusters on the set since ?",
    );
    let mut fleet = Fleet::new(&["c1", "c2"], "")
        .with_work(work("c1", &healthy()))
        .with_work(outdated("c2"));
    let managed = json!({"metadata": {"annotations": {"muster.dev/paused": "true"}}, "spec": {}});
    fleet.clusters.insert("c2".to_owned(), managed);
    assert_cause(
        &fleet,
        "ManagedCluster c2 @c2 waiting Paused: its work is out of date, and it is paused by \
         annotation muster.dev/paused on the ManagedCluster since ?",
    );
}

#[test]
fn a_waiting_cluster_names_its_blockers() {
    let fleet = Fleet::new(&["c1", "c2", "c3"], "")
        .strategy(progressive())
        .with_work(work("c1", &[]))
        .with_work(outdated("c2"));
    assert_cause(
        &fleet,
        "ManifestWork c1/web-1 @c1 waiting NotSeen: no agent has processed it since 00:00",
    );
    let c2 = cluster(&fleet, "c2");
    assert_eq!(
        (c2.reason.as_str(), &*c2.waits_for),
        ("WaitsForTurn", &["c1".to_owned()][..])
    );
    assert_eq!(
        c2.message,
        "its work is out of date, and it is waiting until c1 is done"
    );
    let c3 = cluster(&fleet, "c3");
    assert_eq!(
        c3.message,
        "it has no work, and it is waiting until c1 is done"
    );
}

#[test]
fn waiting_for_a_soak_shows_its_end_time() {
    let soak = json!({"type": "Progressive",
        "progressive": {"maxConcurrency": 1, "minSuccessTime": "1h"}});
    let fleet = Fleet::new(&["c1", "c2"], "")
        .strategy(soak)
        .with_work(work("c1", &healthy()));
    assert_cause(
        &fleet,
        "ManagedCluster c2 @c2 waiting WaitsForSoak: it has no work, and it is waiting until c1 \
         has been healthy for minSuccessTime, until 2026-01-02T01:00:00Z since ?",
    );
    assert_eq!(cluster(&fleet, "c1").state, State::Ok);
}

#[test]
fn failed_clusters_are_the_cause_of_a_stopped_rollout() {
    let degraded = |cluster: &str| {
        let rules = [
            condition("Progressing", "True", 1, "Rule", "at it"),
            condition("Degraded", "True", 1, "Rule", "crash loop"),
        ];
        work(cluster, &[healthy(), rules.to_vec()].concat())
    };
    let fleet = Fleet::new(&["c1", "c2"], "")
        .strategy(progressive())
        .with_work(degraded("c1"));
    assert_cause(
        &fleet,
        "ManifestWork c1/web-1 @c1 failed Rule: crash loop since 00:00",
    );
    let c2 = cluster(&fleet, "c2");
    assert_eq!(
        (c2.reason.as_str(), &*c2.waits_for),
        ("RolloutStopped", &["c1".to_owned()][..])
    );
    assert_eq!(
        c2.message,
        "it has no work, and the rollout is stopped: 1 cluster failed, first c1, and maxFailures \
         allows 0"
    );
}

#[test]
fn a_cluster_that_took_too_long_has_failed() {
    let deadline = json!({"type": "All", "all": {"progressDeadline": "5m"}});
    let mut late = work("c1", &[]);
    late["metadata"]["annotations"] = json!({"muster.dev/rollout-started": SINCE});
    let progressing = condition("Progressing", "True", 1, "Rule", "at it");
    late["status"]["conditions"] = json!([healthy(), vec![progressing]].concat());
    let fleet = Fleet::new(&["c1"], "").strategy(deadline).with_work(late);
    assert_cause(
        &fleet,
        "ManagedCluster c1 @c1 failed TimedOut: it did not succeed within progressDeadline: at it \
         since 00:05",
    );
}

#[test]
fn a_deadline_that_the_hub_has_started_again_has_not_passed() {
    let deadline = json!({"type": "All", "all": {"progressDeadline": "5m"}});
    let mut late = work("c1", &[]);
    late["metadata"]["annotations"] = json!({"muster.dev/rollout-started": SINCE});
    let progressing = condition("Progressing", "True", 1, "Rule", "at it");
    late["status"]["conditions"] = json!([healthy(), vec![progressing]].concat());
    let extended = json!({"reason": "DeadlinesExtended", "since": "2026-01-02T00:10:00Z"});
    let fleet = Fleet::new(&["c1"], "").strategy(deadline).with_work(late);
    let c1 = cluster(&fleet.blocked(&extended), "c1");
    assert_eq!(c1.shown_state(), ClusterState::Waiting);
}

#[test]
fn an_agent_whose_clock_is_ahead_misses_its_deadline_too() {
    let deadline = json!({"type": "All", "all": {"progressDeadline": "5m"}});
    let mut late = work("c1", &[]);
    late["metadata"]["annotations"] = json!({"muster.dev/rollout-started": SINCE});
    let mut all = healthy();
    all.push(condition("Progressing", "True", 1, "Rule", "at it"));
    for condition in &mut all {
        condition["lastTransitionTime"] = json!("2026-01-02T02:00:00Z");
    }
    late["status"]["conditions"] = json!(all);
    let message = "Out of sync. The agent's clock is 2h ahead.";
    let clock = condition(
        "ManagedClusterConditionClockSynced",
        "False",
        1,
        "R",
        message,
    );
    let managed = json!({"metadata": {}, "spec": {}, "status": {"conditions": [clock]}});
    let mut fleet = Fleet::new(&["c1"], "").strategy(deadline).with_work(late);
    fleet.clusters.insert("c1".to_owned(), managed);
    assert_eq!(cluster(&fleet, "c1").reason, "TimedOut");
}

#[test]
fn a_cluster_that_only_the_set_knows_to_be_offline_is_unknown() {
    let away = json!({"reason": "AgentOffline", "name": "c1", "since": SINCE});
    let fleet = Fleet::new(&["c1"], "").with_work(work("c1", &[]));
    let c1 = cluster(&fleet.blocked(&away), "c1");
    assert_eq!(c1.cluster_state, Some(ClusterState::Unknown));
}

#[test]
fn every_cluster_that_a_blocker_names_has_its_state() {
    for (reason, state, cause) in [
        ("AgentOffline", ClusterState::Unknown, "AgentAway"),
        ("WriteRefused", ClusterState::Failed, "WriteRefused"),
        ("NotRendered", ClusterState::Failed, "WriteRefused"),
    ] {
        let blocker = json!({"reason": reason, "name": "c1", "since": SINCE,
            "others": [{"name": "c2", "since": SINCE}]});
        let mut fleet = Fleet::new(&["c1", "c2", "c3"], "").blocked(&blocker);
        fleet.works = ["c1", "c2", "c3"].map(|it| work(it, &healthy())).into();
        let c2 = cluster(&fleet, "c2");
        assert_eq!((c2.cluster_state, &*c2.reason), (Some(state), cause));
        assert_eq!(cluster(&fleet, "c3").state, State::Ok);
    }
}

#[test]
fn a_cluster_that_cannot_be_rendered_has_failed_although_its_work_is_healthy() {
    let unrendered = json!({"reason": "NotRendered", "name": "c1", "message": "no such label"});
    let fleet = Fleet::new(&["c1"], "").with_work(work("c1", &healthy()));
    let fleet = fleet.blocked(&unrendered);
    assert_cause(
        &fleet,
        "ManagedCluster c1 @c1 failed WriteRefused: its work was not written: no such label \
         since ?",
    );
    assert_eq!(
        cluster(&fleet, "c1").cluster_state,
        Some(ClusterState::Failed)
    );
}

#[test]
fn an_unwritten_work_is_refused_or_pending() {
    let refused =
        json!({"reason": "WriteRefused", "name": "c1", "message": "namespaces \"c1\" not found"});
    let fleet = Fleet::new(&["c1", "c2"], "").blocked(&refused);
    assert_cause(
        &fleet,
        "ManagedCluster c1 @c1 failed WriteRefused: the hub API rejected its work: namespaces \
         \"c1\" not found since ?",
    );
    assert_eq!(
        cluster(&fleet, "c2").message,
        "it has no work, and the hub has not written it yet"
    );
    assert_cause(
        &Fleet::new(&["c1"], "").with_work(outdated("c1")),
        "ManagedCluster c1 @c1 waiting NotWritten: its work is out of date, and the hub has \
         not written it yet since ?",
    );
}

#[test]
fn an_offline_agent_is_the_cause_unless_the_work_failed() {
    let offline = |status: &str| {
        json!({"metadata": {}, "spec": {}, "status": {"conditions": [
            condition("ManagedClusterConditionAvailable", status, 1, "R", "no lease")]}})
    };
    let text =
        "ManagedCluster c1 @c1 unknown AgentAway: its agent is offline: no lease since 00:00";
    for conditions in [vec![], healthy()] {
        let mut fleet = Fleet::new(&["c1", "c2"], "")
            .with_work(work("c1", &conditions))
            .with_work(work("c2", &[]));
        fleet.clusters.insert("c1".to_owned(), offline("Unknown"));
        fleet.clusters.insert("c2".to_owned(), offline("True"));
        assert_cause(&fleet, text);
        assert_eq!(cluster(&fleet, "c2").reason, "");
    }
    // A failure takes precedence, because it happened while the agent was online.
    let mut fleet = Fleet::new(&["c1"], "").with_work(work("c1", &failed()));
    fleet.clusters.insert("c1".to_owned(), offline("False"));
    assert_cause(
        &fleet,
        "ManifestWork c1/web-1 @c1 failed R: no such type since 00:00",
    );
    // With a bus, the hub reports offline agents in the set's status.
    let away = json!({"reason": "AgentOffline", "name": "c1", "message": "", "since": "2026-01-02T00:00:00Z"});
    assert_cause(
        &Fleet::new(&["c1"], "")
            .blocked(&away)
            .with_work(work("c1", &[])),
        "ManagedCluster c1 @c1 unknown AgentAway: its agent is offline since 00:00",
    );
}

#[test]
fn a_cluster_that_a_blocker_has_no_room_to_name_is_affected_too() {
    let names: Vec<_> = (0..300).map(|it| format!("c{it}")).collect();
    for (reason, state) in [
        (BlockerReason::AgentOffline, State::Unknown),
        (BlockerReason::WriteRefused, State::Failed),
        (BlockerReason::WorksOutdated, State::Waiting),
    ] {
        let others = names.iter().map(|it| (it.as_str(), None));
        let blocker = json!(Blocker::new(reason, "").with_name("c0").with_others(others));
        for (cluster, state) in [("c299", state), ("c300", State::Ok)] {
            let fleet = Fleet::new(&[cluster], "").blocked(&blocker);
            let tree = fleet.with_work(work(cluster, &healthy())).explain();
            assert_eq!(tree.state, state, "{cluster}: {}", blocker["reason"]);
        }
    }
}

#[test]
fn the_oldest_failure_ranks_first() {
    let mut newer = failed();
    newer[0]["lastTransitionTime"] = json!("2026-01-02T00:05:00Z");
    let mut fleet = Fleet::new(&["c1", "c2", "c3", "c4"], "")
        .with_work(work("c1", &[]))
        .with_work(work("c2", &newer))
        .with_work(work("c3", &failed()))
        .with_work(work("c4", &healthy()));
    fleet.set["metadata"]["annotations"]["muster.dev/paused"] = json!("true");
    assert_cause(
        &fleet,
        "ManifestWork c3/web-1 @c3 failed R: no such type since 00:00",
    );
    assert_eq!(fleet.explain().state, State::Failed);
}

#[test]
fn a_terminating_set_shows_its_blockers() {
    let waits = "deletion waits for 1 ManifestWork, first c1/web-1: ManifestWork is being deleted";
    let blocker = json!({"reason": "DeletionWaiting", "message": waits});
    let mut fleet = Fleet::new(&["c1"], "")
        .blocked(&blocker)
        .with_work(work("c1", &healthy()));
    fleet.set["metadata"]["deletionTimestamp"] = json!(SINCE);
    assert_cause(
        &fleet,
        &format!("ManifestWorkReplicaSet default/web @- waiting Deleting: {waits} since 00:00"),
    );
    fleet.set["status"]["blockers"] = json!([]);
    assert_cause(
        &fleet,
        "ManifestWorkReplicaSet default/web @- waiting Deleting: it is being deleted since 00:00",
    );
}

#[test]
fn deselected_works_appear_under_their_placement() {
    let mut other = work("c2", &healthy());
    other["metadata"]["labels"]["work.open-cluster-management.io/placementname"] = json!("old");
    let fleet = Fleet::new(&["c1"], "")
        .with_work(work("c1", &healthy()))
        .with_work(work("c3", &healthy()))
        .with_work(other);
    let tree = fleet.explain();
    let describe = |node: &Node| {
        let children = node.children.iter();
        let children = children.map(|child| format!("{} {}", child.name, child.reason));
        (node.name.clone(), children.collect::<Vec<_>>())
    };
    assert_eq!(
        tree.children.iter().map(describe).collect::<Vec<_>>(),
        [
            (
                "all".to_owned(),
                vec!["c1 ".to_owned(), "c3 NotSelected".to_owned()]
            ),
            ("old".to_owned(), vec!["c2 NotSelected".to_owned()])
        ]
    );
    assert_eq!(tree.children[1].message, "the set no longer refers to it");
}

#[test]
fn the_first_live_work_represents_its_cluster() {
    let mut terminating = work("c1", &failed());
    terminating["metadata"]["name"] = json!("a-first");
    terminating["metadata"]["deletionTimestamp"] = json!(SINCE);
    let mut second = work("c1", &failed());
    second["metadata"]["name"] = json!("z-last");
    let fleet = Fleet::new(&["c1"], "")
        .with_work(second)
        .with_work(terminating)
        .with_work(work("c1", &healthy()));
    assert_cause(&fleet, "none");
}

#[test]
fn an_unreadable_placement_is_not_a_failure() {
    let mut fetched = Fleet::new(&[], "")
        .with_work(work("c1", &healthy()))
        .fetched();
    fetched.decisions = None;
    fetched
        .placements
        .insert("all".to_owned(), Lookup::Failed("forbidden".to_owned()));
    let tree = explain_set(&fetched);
    assert_eq!(cause(&tree), "none");
    assert_eq!(tree.children[0].children[0].name, "c1");
    fetched.works.clear();
    assert_eq!(
        cause(&explain_set(&fetched)),
        "Placement default/all @- unknown NotRead: forbidden since ?"
    );
}

#[test]
fn revision_errors_are_warnings() {
    let blocker =
        json!({"reason": "RevisionsNotKept", "message": "revisions are not kept: no, sorry"});
    let fleet = Fleet::new(&["c1"], "")
        .blocked(&blocker)
        .with_work(work("c1", &healthy()));
    let tree = fleet.explain();
    assert_eq!(tree.warnings, ["revisions are not kept: no, sorry"]);
    assert_eq!(cause(&tree), "none");
}

#[test]
fn a_cluster_that_is_not_bound_is_the_cause_of_its_missing_work() {
    let blocker = json!({"reason": "NotBound", "name": "c2", "others": [{"name": "c3"}],
        "count": 2, "message": ""});
    let fleet = Fleet::new(&["c1", "c2", "c3"], "")
        .blocked(&blocker)
        .with_work(outdated("c3"));
    let reasons = ["c1", "c2", "c3"].map(|name| cluster(&fleet, name).reason);
    assert_eq!(reasons, ["NotWritten", "NotBound", "NotBound"]);
    // Their works stay when the placement stops selecting them.
    let fleet = Fleet::new(&["c1"], "")
        .blocked(&blocker)
        .with_work(work("c2", &healthy()))
        .with_work(work("c3", &healthy()));
    let reasons = ["c2", "c3"].map(|name| cluster(&fleet, name).reason);
    assert_eq!(reasons, ["NotBound"; 2]);
}

#[test]
fn a_cluster_that_stays_behind_in_a_rollback_is_named() {
    let mut fleet = Fleet::new(&["c1"], "").with_work(outdated("c1"));
    let behind = "1 cluster will follow: c1 (it has missed revision 2)";
    fleet.set["status"]["conditions"] = json!([
        condition("Ready", "False", 1, "RolledBack", ""),
        condition("Progressing", "False", 1, "RolledBack", ""),
        condition("ClustersDeferred", "True", 1, "CatchUpPending", behind),
    ]);
    assert_eq!(fleet.explain().warnings, [behind]);
}

#[test]
fn the_clusters_behind_a_paused_canary_name_it() {
    let strategy = json!({"type": "Progressive",
        "progressive": {"mandatoryDecisionGroups": [{"groupIndex": 0}]}});
    let mut fleet = Fleet::new(&["c1"], "").strategy(strategy);
    let mut rest = Fleet::new(&["c2"], "").decisions.unwrap().remove(0);
    rest["metadata"]["labels"]["cluster.open-cluster-management.io/decision-group-index"] =
        json!("1");
    fleet.decisions.as_mut().unwrap().push(rest);
    fleet.set["spec"]["onFailure"] = json!("Rollback");
    fleet.set["metadata"]["annotations"]["muster.dev/paused-clusters"] = json!("c1");
    assert_eq!(
        cluster(&fleet, "c2").message,
        "it has no work, and it is waiting for the canary while c1 is paused"
    );
}
