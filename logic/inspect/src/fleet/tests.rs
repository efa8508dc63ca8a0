//! Tests of the report.

use serde_json::{Value, json};

use super::*;

fn condition(type_: &str, status: &str, since: &str) -> Value {
    json!({"type": type_, "status": status, "observedGeneration": 1, "reason": "R",
        "message": format!("{type_} is {status}"), "lastTransitionTime": since})
}

/// Builds a set that the hub has processed.
fn set(namespace: &str, name: &str, phase: &str, ready: &str) -> (Id, SetLine) {
    let since = "2026-01-01T00:00:00Z";
    let set = serde_json::from_value(json!({
        "metadata": {"namespace": namespace, "name": name, "generation": 1},
        "spec": {"placementRefs": [{"name": "all"}]},
        "status": {"phase": phase, "message": "so and so",
            "conditions": [condition("Ready", ready, since),
                condition("Progressing", "False", since)],
            "summary": {"desiredTotal": 3, "updated": 2, "available": 1}}}))
    .unwrap();
    ((namespace.into(), name.into()), SetLine::read(&set))
}

fn work(cluster: &str, name: &str, owner: Option<&str>, conditions: &Value) -> (Id, WorkLine) {
    let key = "work.open-cluster-management.io/manifestworkreplicaset";
    let labels = owner.map_or(json!({}), |owner| json!({key: owner}));
    let work = serde_json::from_value(json!({
        "metadata": {"namespace": cluster, "name": name, "generation": 1, "labels": labels},
        "status": {"conditions": conditions}}))
    .unwrap();
    ((cluster.into(), name.into()), WorkLine::read(&work))
}

fn fleet() -> Fleet {
    let healthy = json!([
        condition("Applied", "True", "2026-01-01T00:00:00Z"),
        condition("Available", "True", "2026-01-01T00:00:00Z")
    ]);
    let failed = |at: &str| json!([condition("Applied", "False", at)]);
    let late = failed("2026-01-01T00:02:00Z");
    Fleet {
        sets: BTreeMap::from([
            set("default", "web", "Progressing", "False"),
            set("other", "db", "Ready", "True"),
        ]),
        works: BTreeMap::from([
            work("c1", "web-1", Some("default.web"), &healthy),
            work("c1", "db-1", Some("other.db"), &healthy),
            work("c2", "web-1", Some("default.web"), &late),
            work("c2", "own", None, &failed("2026-01-01T00:01:00Z")),
            work("c3", "web-1", Some("default.web"), &json!(null)),
        ]),
        clusters: BTreeMap::from([("c4".to_owned(), ClusterLine::default())]),
        ..Fleet::default()
    }
}

#[test]
fn a_fleet_is_summarized_by_set_and_cluster() {
    let report = fleet().report(None);
    assert_eq!(report.state, State::Failed);
    let sets: Vec<_> = report
        .sets
        .iter()
        .map(|row| (&*row.name, row.state, row.desired, row.failed))
        .collect();
    assert_eq!(
        sets,
        [("web", State::Failed, 3, 1), ("db", State::Ok, 3, 0)]
    );
    let clusters: Vec<_> = report
        .clusters
        .iter()
        .map(|row| {
            let numbers = [row.works, row.applied, row.available, row.failing];
            (&*row.name, row.state, numbers, &*row.message)
        })
        .collect();
    assert_eq!(
        clusters,
        [
            // The oldest failure is reported.
            (
                "c2",
                ClusterState::Failed,
                [2, 0, 0, 2],
                "own: Applied is False"
            ),
            (
                "c3",
                ClusterState::Waiting,
                [1, 0, 0, 0],
                "web-1: no agent has processed it"
            ),
            ("c1", ClusterState::Ok, [2, 2, 2, 0], ""),
            ("c4", ClusterState::Ok, [0, 0, 0, 0], "")
        ]
    );
    assert_eq!(
        report.clusters[0].since,
        "2026-01-01T00:01:00Z".parse().ok()
    );
    let works: Vec<_> = report
        .works
        .iter()
        .map(|row| (&*row.cluster, &*row.name))
        .collect();
    assert_eq!(works, [("c2", "own")]);
}

#[test]
fn a_namespace_report_covers_only_its_sets_and_their_works() {
    let report = fleet().report(Some("other"));
    assert_eq!(report.state, State::Ok);
    let clusters: Vec<_> = report
        .clusters
        .iter()
        .map(|row| (&*row.name, row.works))
        .collect();
    assert_eq!(
        (report.sets.len(), clusters, report.works.len()),
        (1, vec![("c1", 1)], 0)
    );
}

#[test]
fn a_failed_set_is_reported_regardless_of_its_works() {
    let mut fleet = Fleet::default();
    fleet
        .sets
        .extend([set("default", "web", "Failed", "False")]);
    assert_eq!(fleet.report(None).state, State::Failed);
    let unseen = serde_json::from_value(json!({
        "metadata": {"namespace": "default", "name": "web", "generation": 1}, "spec": {}}));
    let unseen = SetLine::read(&unseen.unwrap());
    fleet.sets.insert(("default".into(), "web".into()), unseen);
    let report = fleet.report(None);
    assert_eq!(
        (report.state, &*report.sets[0].message),
        (State::Waiting, "no hub has processed this generation")
    );
}

#[test]
fn an_offline_agent_makes_its_cluster_unknown() {
    let offline = serde_json::from_value(
        json!({"metadata": {}, "spec": {}, "status": {"conditions": [
        condition("ManagedClusterConditionAvailable", "Unknown", "2026-01-01T00:00:00Z")]}}),
    );
    let line = ClusterLine::read(&offline.unwrap());
    assert_eq!(
        (&*line.agent.reason, line.agent.since),
        ("AgentAway", "2026-01-01T00:00:00Z".parse().ok())
    );
    let mut fleet = fleet();
    fleet.clusters.insert("c1".to_owned(), line);
    for namespace in [None, Some("other")] {
        let rows = fleet.report(namespace).clusters;
        let row = rows.iter().find(|it| it.name == "c1").unwrap();
        assert_eq!(row.state, ClusterState::Unknown);
    }
}

const HELD: &str = "2026-01-02T00:00:00Z";

fn held_set(annotations: &Value, conditions: &Value) -> SetLine {
    let set = json!({"metadata": {"annotations": annotations}, "spec": {},
        "status": {"conditions": conditions}});
    SetLine::read(&serde_json::from_value(set).unwrap())
}

#[test]
fn a_paused_cluster_has_the_time_that_the_hub_has_recorded() {
    let cluster = json!({"spec": {}, "metadata": {"annotations": {"muster.dev/paused": "true"}}});
    let line = ClusterLine::read(&serde_json::from_value(cluster).unwrap());
    let mut fleet = fleet();
    fleet.clusters.insert("c1".to_owned(), line);
    let annotations = json!({"muster.dev/held-since": json!({"c1": HELD}).to_string()});
    let web = held_set(&annotations, &json!([]));
    fleet.sets.insert(("default".into(), "web".into()), web);
    let rows = fleet.report(None).clusters;
    let row = rows.iter().find(|it| it.name == "c1").unwrap();
    assert_eq!(
        (row.state, row.since),
        (ClusterState::Paused, HELD.parse().ok())
    );
}

#[test]
fn a_paused_frozen_braked_or_clusterless_set_says_since_when() {
    let holds = json!({"*": HELD}).to_string();
    let frozen = "*=2126-01-01T00:00:00Z";
    let mut empty = condition(
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED,
        "False",
        HELD,
    );
    empty["reason"] = json!(names::REASON_PLACEMENT_DECISION_EMPTY);
    for (annotations, conditions) in [
        (
            json!({"muster.dev/paused": "true", "muster.dev/held-since": holds}),
            json!([]),
        ),
        (
            json!({"muster.dev/frozen": frozen, "muster.dev/held-since": holds}),
            json!([]),
        ),
        (
            json!({}),
            json!([condition("RemovalPending", "True", HELD)]),
        ),
        (json!({}), json!([empty])),
    ] {
        let row = held_set(&annotations, &conditions).row(&Id::default(), 0, None);
        assert_eq!(row.since, HELD.parse().ok(), "{annotations} {conditions}");
    }
    assert_eq!(fleet().report(None).sets[0].since, None);
}

#[test]
fn a_cluster_that_an_undo_has_left_alone_has_the_number_of_the_undo() {
    let release = |number: u32, revision: &str, state: &str| json!({"number": number, "revision": revision, "manifests": revision, "state": state});
    let mut record = release(4, "c", "Rolling");
    record["log"] = json!([
        release(1, "a", "Complete"),
        release(2, "b", "Failed"),
        release(3, "a", "Complete")
    ]);
    let mut fleet = fleet();
    let web = fleet.sets.values_mut().next().unwrap();
    web.record = Releases::read(Some(&BTreeMap::from([(
        "muster.dev/release".to_owned(),
        record.to_string(),
    )])))
    .map(Box::new);
    for work in fleet.works.values_mut() {
        work.release = 1;
    }
    let rows = fleet.report(None).clusters;
    let row = rows.iter().find(|it| it.name == "c1").unwrap();
    assert_eq!(row.message, "set default/web has release 3 of 4");
    assert_eq!(row.behind["default/web"].release, Some(3));
}

#[test]
fn an_invalid_status_is_unknown() {
    let (id, line) = work("c1", "odd", None, &json!(5));
    let fleet = Fleet {
        works: BTreeMap::from([(id, line)]),
        ..Fleet::default()
    };
    let report = fleet.report(None);
    assert_eq!(report.state, State::Unknown);
    assert!(
        report.works[0]
            .message
            .starts_with("failed to parse its status")
    );
}

#[test]
fn the_times_of_an_agent_with_a_wrong_clock_are_shown_by_the_clock_of_the_hub() {
    for (direction, written) in [
        ("ahead", "2026-01-01T14:00:00Z"),
        ("behind", "2026-01-01T10:00:00Z"),
    ] {
        let mut clock = condition(
            "ManagedClusterConditionClockSynced",
            "False",
            "2026-01-01T00:00:00Z",
        );
        clock["message"] = json!(format!("Out of sync. The agent's clock is 2h {direction}."));
        let cluster = json!({"metadata": {}, "spec": {}, "status": {"conditions": [clock]}});
        let line = ClusterLine::read(&serde_json::from_value(cluster).unwrap());
        let failed = json!([condition("Applied", "False", written)]);
        let fleet = Fleet {
            works: BTreeMap::from([work("c1", "own", None, &failed)]),
            clusters: BTreeMap::from([("c1".to_owned(), line)]),
            ..Fleet::default()
        };
        let report = fleet.report(None);
        let expected = "2026-01-01T12:00:00Z".parse::<Timestamp>().ok();
        assert_eq!(
            [report.clusters[0].since, report.works[0].since],
            [expected; 2],
            "{direction}"
        );
    }
}

#[test]
fn a_set_counts_its_healthy_clusters_whichever_release_they_have() {
    let healthy = |fleet: &Fleet| json!(fleet.report(None).sets[0])["healthy"].clone();
    // OCM's CRD prunes the releases, so the works count, or else the summary.
    let mut fleet = fleet();
    let mut older = fleet.works[&("c1".to_owned(), "web-1".to_owned())].clone();
    older.release = 1;
    fleet.works.insert(("c3".into(), "web-1".into()), older);
    assert_eq!(healthy(&fleet), 2);
    fleet.works.clear();
    assert_eq!(healthy(&fleet), 1);
    let at_gate = json!({"metadata": {}, "spec": {}, "status": {
        "summary": {"desiredTotal": 24, "total": 24, "updated": 8, "available": 8},
        "releases": [{"release": 3, "clusters": 8, "healthy": 8},
            {"release": 2, "clusters": 16, "healthy": 15}]}});
    let web = SetLine::read(&serde_json::from_value(at_gate).unwrap());
    fleet.sets.insert(("default".into(), "web".into()), web);
    assert_eq!(healthy(&fleet), 23);
    assert_eq!(fleet.report(None).sets[0].available, 8);
}

#[test]
fn an_offline_cluster_is_unknown_although_its_last_report_on_a_set_is_a_failure() {
    let offline = json!({"metadata": {}, "spec": {}, "status": {"conditions": [
        condition("ManagedClusterConditionAvailable", "Unknown", HELD)]}});
    let line = ClusterLine::read(&serde_json::from_value(offline).unwrap());
    let mut fleet = fleet();
    fleet.clusters.insert("c2".to_owned(), line);
    let report = fleet.report(Some("default"));
    let row = &report.clusters[0];
    assert_eq!(
        (&*row.name, row.state, row.since, row.failing),
        ("c2", ClusterState::Unknown, HELD.parse().ok(), 1)
    );
    assert_eq!(report.state, State::Failed);
}

#[test]
fn a_cluster_that_only_a_set_knows_to_be_offline_is_unknown() {
    let set = json!({"metadata": {}, "spec": {}, "status": {"blockers": [
        {"reason": "AgentOffline", "name": "c0", "others": [{"name": "c1", "since": HELD}]}]}});
    let web = SetLine::read(&serde_json::from_value(set).unwrap());
    let mut row = ClusterRow::new("c1", None);
    web.compare(&Id::default(), Some(1), &mut row);
    assert_eq!(
        (row.state, row.since),
        (ClusterState::Unknown, HELD.parse().ok())
    );
}

#[test]
fn a_cluster_without_a_work_lacks_a_set_that_has_no_release_yet() {
    for (annotations, expected) in [
        (json!({}), ClusterState::Behind),
        (json!({"muster.dev/paused": "true"}), ClusterState::Paused),
    ] {
        let mut row = ClusterRow::new("c1", None);
        held_set(&annotations, &json!([])).compare(&Id::default(), None, &mut row);
        assert_eq!(row.state, expected);
    }
}

#[test]
fn a_large_set_is_summed_up_only_if_its_status_accounts_for_every_cluster() {
    let clusters: Vec<String> = (100..200).map(|it| format!("c{it}")).collect();
    let decided: Vec<Value> = (clusters.iter())
        .map(|it| json!({"clusterName": it, "reason": ""}))
        .collect();
    let decision = json!({"status": {"decisions": decided},
        "metadata": {"labels": {"cluster.open-cluster-management.io/placement": "all"}}});
    let decision = DecisionLine::read(&serde_json::from_value(decision).unwrap());
    let record = json!({"number": 1, "revision": "1", "manifests": "1", "state": "Complete",
        "log": []});
    let (id, mut web) = set("default", "web", "Ready", "True");
    web.desired = 100;
    web.record = Some(serde_json::from_value(record).unwrap());
    web.releases = vec![ReleaseCount {
        release: 1,
        clusters: 100,
        healthy: 99,
    }];
    let healthy = json!(["Applied", "Available"].map(|it| condition(it, "True", HELD)));
    for is_offline in [true, false] {
        let mut whole = Fleet::default();
        whole.sets.insert(id.clone(), web.clone());
        whole.decisions.insert(id.clone(), decision.clone());
        for cluster in &clusters {
            let is_late = cluster == "c150";
            let conditions = if is_late { &Value::Null } else { &healthy };
            let (key, mut line) = work(cluster, "web-1", Some("default.web"), conditions);
            line.release = 1;
            whole.works.insert(key, line);
            let mut line = ClusterLine::default();
            if is_late && is_offline {
                line.agent = NodeState::new(State::Unknown, "R", "it is offline");
            }
            whole.clusters.insert(cluster.clone(), line);
        }
        let (samples, mut partial) = (whole.samples(), whole.clone());
        assert_eq!(samples.len(), 1 + usize::from(is_offline));
        partial.works.retain(|key, _| samples.contains(&key.0));
        partial.sum_up(&samples);
        assert_eq!(partial.alike.contains_key(&id), is_offline);
        if is_offline {
            assert_eq!(partial.report(None), whole.report(None));
        }
    }
}

#[test]
fn a_work_of_a_set_has_the_state_of_its_cluster() {
    let healthy = json!(["Applied", "Available"].map(|it| condition(it, "True", HELD)));
    let (id, mut web) = set("default", "web", "Progressing", "False");
    let release = |number: u32, state: &str| {
        let revision = number.to_string().repeat(16);
        json!({"number": number, "revision": revision, "manifests": revision, "state": state})
    };
    let mut record = release(2, "Rolling");
    record["log"] = json!([release(1, "Complete")]);
    web.record = Some(serde_json::from_value(record).unwrap());
    let mut fleet = Fleet::default();
    fleet.sets.insert(id, web);
    for (cluster, number, is_paused) in [("c1", 2, true), ("c2", 1, false), ("c3", 2, false)] {
        let (key, mut line) = work(cluster, "web", Some("default.web"), &healthy);
        line.release = number;
        fleet.works.insert(key, line);
        let managed = ClusterLine {
            is_paused,
            ..ClusterLine::default()
        };
        fleet.clusters.insert(cluster.to_owned(), managed);
    }
    let expected = [ClusterState::Paused, ClusterState::Behind, ClusterState::Ok];
    let states: Vec<_> = fleet.work_states().into_iter().map(|it| it.0).collect();
    assert_eq!(states, expected);
    let rows = fleet.report(None).clusters;
    assert!(rows.iter().map(|it| it.state).eq(expected));
}
