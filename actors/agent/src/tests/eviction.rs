//! Eviction of records whose work is missing from the hub.

use jiff::{SignedDuration, Timestamp};
use muster_api::work::AppliedManifestWorkSpec;

use super::*;

const GRACE: Duration = Duration::from_secs(600);

fn record_target(name: &str) -> Target<'_> {
    Target {
        group: "work.open-cluster-management.io",
        version: "v1",
        resource: "appliedmanifestworks",
        namespace: "",
        name,
    }
}

fn new_record(hub_id: &str, agent_id: &str, work: &str) -> AppliedManifestWork {
    let hash = hub_hash(hub_id);
    let name = applied_work_name(&hash, work);
    let spec = AppliedManifestWorkSpec {
        hub_hash: hash,
        agent_id: agent_id.to_owned(),
        manifest_work_name: work.to_owned(),
    };
    let mut record = AppliedManifestWork::new(&name, spec);
    record.metadata.finalizers = Some(vec![
        muster_api::constants::APPLIED_MANIFEST_WORK_FINALIZER.to_owned(),
    ]);
    record
}

fn name(record: &AppliedManifestWork) -> &str {
    record.metadata.name.as_deref().unwrap()
}

fn eviction_start(record: Option<&Value>) -> Option<&str> {
    record?["status"]["evictionStartTime"].as_str()
}

/// Creates a record that owns one ConfigMap.
async fn create_record(world: &AgentFixture, record: &AppliedManifestWork, object: &str) {
    let created: AppliedManifestWork = world
        .spoke
        .create(record_target(name(record)), record)
        .await
        .unwrap();
    let mut config_map = config_map(object, json!({}));
    config_map["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "AppliedManifestWork",
        "name": name(&created), "uid": created.metadata.uid,
    }]);
    let object: Value = if world.get(cm(object)).await.is_some() {
        let owners = json!({"metadata": {
            "ownerReferences": config_map["metadata"]["ownerReferences"],
        }});
        world.merge(cm(object), owners).await
    } else {
        world.spoke.create(cm(object), &config_map).await.unwrap()
    };
    let resources = json!([{
        "version": "v1", "resource": "configmaps", "namespace": "ns1",
        "name": object["metadata"]["name"], "uid": object["metadata"]["uid"],
    }]);
    let status = json!({"appliedResources": resources});
    world.set_status(record_target(name(record)), status).await;
}

/// Moves the start of an eviction into the past.
async fn backdate_eviction(world: &AgentFixture, record: &AppliedManifestWork, by: Duration) {
    let start = Timestamp::now() - SignedDuration::try_from(by).unwrap();
    let status = json!({"evictionStartTime": start.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()});
    world.set_status(record_target(name(record)), status).await;
}

async fn start_agent() -> AgentFixture {
    AgentFixture::with(|settings| settings.eviction_grace = GRACE).await
}

#[actix::test]
async fn a_record_without_a_work_is_evicted_after_the_grace_period() {
    let world = start_agent().await;
    let record = new_record(HUB_ID, &hub_hash(HUB_ID), "fakework");
    create_record(&world, &record, "cm1").await;
    let target = record_target(name(&record));
    world
        .object(target, |record| eviction_start(record).is_some())
        .await;
    assert!(world.get(cm("cm1")).await.is_some());
    // Unrelated changes to the record do not move the deadline.
    world
        .merge(target, json!({"metadata": {"labels": {"a": "b"}}}))
        .await;
    backdate_eviction(&world, &record, GRACE / 2).await;
    world.polls(1).await;
    assert!(world.get(target).await.is_some());
    backdate_eviction(&world, &record, GRACE + Duration::from_secs(2)).await;
    world.object(target, |record| record.is_none()).await;
    assert!(world.get(cm("cm1")).await.is_none());
    world.end().await;
}

/// Without a source, the agent never treats works as deleted. Nor does it right after a source
/// connects, because the source has yet to send its works.
#[actix::test]
async fn without_a_source_nothing_is_evicted() {
    let (link, state) = watch::channel(ConnectionState::Connecting);
    let (source, source_active) = watch::channel(None);
    let hub_link = HubLink {
        state,
        source_active,
        lag: Lag::default(),
    };
    let world = AgentFixture::linked(|settings| settings.eviction_grace = GRACE, hub_link).await;
    let record = new_record(HUB_ID, &hub_hash(HUB_ID), "fakework");
    create_record(&world, &record, "cm1").await;
    let target = record_target(name(&record));
    backdate_eviction(&world, &record, GRACE * 10).await;
    world.polls(2).await;
    assert!(world.get(target).await.is_some());
    let not_ready = world.deps.health.not_ready();
    assert_eq!(not_ready, ["cluster1 events: not synced yet"]);

    let lost = ConnectionState::Lost {
        reason: "connection refused".to_owned(),
        since: Timestamp::UNIX_EPOCH,
    };
    link.send_replace(lost.clone());
    world.polls(2).await;
    assert!(world.get(target).await.is_some());
    let not_ready = world.deps.health.not_ready();
    assert!(
        not_ready[0].contains("connection refused (lost at 1970"),
        "{not_ready:?}"
    );

    link.send_replace(ConnectionState::Subscribed);
    world.polls(2).await;
    assert!(world.get(target).await.is_some(), "there is no source");
    assert_eq!(world.deps.health.not_ready(), [""; 0]);
    source.send_replace(Some(Timestamp::now()));
    world.polls(2).await;
    assert!(
        world.get(target).await.is_some(),
        "the grace period starts now"
    );
    // A source that connected long ago has had time to send the work.
    source.send_replace(Some(Timestamp::UNIX_EPOCH));
    world.object(target, |record| record.is_none()).await;
    assert!(world.get(cm("cm1")).await.is_none());
    world.end().await;
}

#[actix::test]
async fn eviction_waits_for_objects_with_finalizers() {
    let world = start_agent().await;
    let record = new_record(HUB_ID, &hub_hash(HUB_ID), "fakework");
    create_record(&world, &record, "cm1").await;
    world
        .merge(
            cm("cm1"),
            json!({"metadata": {"finalizers": ["x.io/hold"]}}),
        )
        .await;
    let target = record_target(name(&record));
    world
        .object(target, |record| eviction_start(record).is_some())
        .await;
    backdate_eviction(&world, &record, GRACE * 2).await;
    world
        .object(target, |record| {
            record.is_some_and(|record| record["metadata"]["deletionTimestamp"].is_string())
        })
        .await;
    world.polls(2).await;
    assert!(world.get(target).await.is_some());
    world
        .merge(cm("cm1"), json!({"metadata": {"finalizers": null}}))
        .await;
    world
        .object_within(Duration::from_secs(120), target, |record| record.is_none())
        .await;
    world.end().await;
}

#[actix::test]
async fn a_work_that_returns_in_time_keeps_its_record() {
    let world = start_agent().await;
    let record = new_record(HUB_ID, &hub_hash(HUB_ID), "w");
    create_record(&world, &record, "cm1").await;
    let target = record_target(name(&record));
    let before = world
        .object(target, |record| eviction_start(record).is_some())
        .await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let after = world
        .object(target, |record| eviction_start(record).is_none())
        .await;
    let uid = |record: &Option<Value>| record.as_ref().unwrap()["metadata"]["uid"].clone();
    assert_eq!(uid(&before), uid(&after));
    world.polls(2).await;
    assert!(world.get(cm("cm1")).await.is_some());
    world.end().await;
}

#[actix::test]
async fn nothing_is_evicted_by_default() {
    let world = AgentFixture::with(|_| {}).await;
    let record = new_record(HUB_ID, &hub_hash(HUB_ID), "fakework");
    create_record(&world, &record, "cm1").await;
    backdate_eviction(&world, &record, GRACE * 100).await;
    let target = record_target(name(&record));
    world
        .object(target, |record| eviction_start(record).is_none())
        .await;
    world.polls(2).await;
    assert!(world.get(target).await.is_some());
    world.end().await;
}

#[actix::test]
async fn a_previous_hubs_record_goes_once_the_new_one_has_its_objects() {
    let world = AgentFixture::with(|_| {}).await;
    // A record from this agent's previous hub: same agent ID, different hub hash.
    let old = new_record("https://old-hub:6443", &hub_hash(HUB_ID), "w");
    create_record(&world, &old, "cm1").await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    let owners = |object: &Value| {
        object["metadata"]["ownerReferences"]
            .as_array()
            .unwrap()
            .len()
    };
    let shared = world.get(cm("cm1")).await.unwrap();
    world
        .object(record_target(name(&old)), |record| record.is_none())
        .await;
    let remaining = world.get(cm("cm1")).await.unwrap();
    assert_eq!(remaining["metadata"]["uid"], shared["metadata"]["uid"]);
    assert_eq!(owners(&remaining), 1);
    assert_eq!(
        remaining["metadata"]["ownerReferences"][0]["name"],
        AgentFixture::record_name("w")
    );
    world.end().await;
}

#[actix::test]
async fn the_records_of_another_agent_are_left_alone() {
    let world = start_agent().await;
    let record = new_record(HUB_ID, "another-agent", "fakework");
    create_record(&world, &record, "cm1").await;
    backdate_eviction(&world, &record, GRACE * 2).await;
    world.polls(2).await;
    assert!(world.get(record_target(name(&record))).await.is_some());
    world.end().await;
}

#[actix::test]
async fn a_deleted_record_is_recreated_before_the_next_poll() {
    let world = start_agent().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    world.polls(1).await;
    let before = world.record("w").await.unwrap();
    let client = &world.spoke;
    let uid = before.metadata.uid.as_deref().unwrap();
    client
        .delete(record_target(name(&before)), uid, None)
        .await
        .unwrap();
    // The limit is shorter than the poll interval.
    let recreated = |record: Option<&Value>| {
        record.is_some_and(|record| record["metadata"]["uid"].as_str() != Some(uid))
    };
    world
        .object_within(
            Duration::from_secs(2),
            record_target(name(&before)),
            recreated,
        )
        .await;
    world.object(cm("cm1"), |object| object.is_some()).await;
    world.settled("w").await;
    world.end().await;
}

#[actix::test]
async fn a_poll_does_not_read_the_record() {
    let world = start_agent().await;
    world
        .create_work("w", workload([config_map("cm1", json!({}))]))
        .await;
    world.settled("w").await;
    world.polls(2).await;
    world.spoke_gate.clear();
    let annotation = json!({"metadata": {"annotations": {"other": "x"}}});
    world.merge(cm("cm1"), annotation).await;
    world.polls(3).await;
    let reads = world.spoke_gate.reads();
    assert!(
        reads.keys().all(|path| path.ends_with("/configmaps/cm1")),
        "{reads:?}"
    );
    assert!(!reads.is_empty());
    assert_eq!(world.spoke_gate.writes(), []);
    world.end().await;
}

/// Waits for the eviction to start, then backdates it well beyond the grace period.
async fn expire_grace_period(world: &AgentFixture, record: &AppliedManifestWork) {
    let target = record_target(name(record));
    world
        .object(target, |record| eviction_start(record).is_some())
        .await;
    backdate_eviction(world, record, GRACE * 2).await;
    world.polls(5).await;
}

/// The agent moved to a new hub. Its work has the same object, but writes to it fail for a while.
#[actix::test]
async fn eviction_waits_until_the_new_work_owns_the_objects() {
    let world = start_agent().await;
    let old = new_record("https://other-hub:6443", &hub_hash(HUB_ID), "w");
    create_record(&world, &old, "cm1").await;
    let before = world.get(cm("cm1")).await.unwrap();
    world.spoke_gate.fail(|method, path| {
        let refused = Fault::Refused(500, "InternalError", "no");
        let writes = *method != http::Method::GET && path.contains("configmaps");
        writes.then_some(refused)
    });
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "b"}))]))
        .await;
    expire_grace_period(&world, &old).await;
    assert!(world.get(record_target(name(&old))).await.is_some());
    let live = world.get(cm("cm1")).await.unwrap();
    assert_eq!(live["metadata"]["uid"], before["metadata"]["uid"]);

    world.spoke_gate.allow();
    world.settled("w").await;
    let gone = |object: Option<&Value>| object.is_none();
    world
        .object_within(Duration::from_secs(90), record_target(name(&old)), gone)
        .await;
    let live = world.get(cm("cm1")).await.unwrap();
    assert_eq!(live["metadata"]["uid"], before["metadata"]["uid"]);
    let owners = live["metadata"]["ownerReferences"].as_array().unwrap();
    assert_eq!(owners.len(), 1);
    assert_eq!(owners[0]["name"], AgentFixture::record_name("w"));
    world.end().await;
}

/// The hub rejects the work's finalizer, so the agent does not know the work's objects yet.
#[actix::test]
async fn eviction_waits_while_a_work_is_unprocessed() {
    let world = start_agent().await;
    let old = new_record("https://other-hub:6443", &hub_hash(HUB_ID), "w");
    create_record(&world, &old, "cm1").await;
    world.hub_gate.fail(|method, _| {
        let refused = Fault::Refused(500, "InternalError", "no");
        (*method == http::Method::PATCH).then_some(refused)
    });
    world
        .create_work("w", workload([config_map("other", json!({}))]))
        .await;
    expire_grace_period(&world, &old).await;
    assert!(world.get(cm("cm1")).await.is_some());
    world.hub_gate.allow();
    let gone = |object: Option<&Value>| object.is_none();
    world
        .object_within(Duration::from_secs(120), cm("cm1"), gone)
        .await;
    world.end().await;
}

#[actix::test]
async fn eviction_waits_while_a_spec_is_unreadable() {
    let world = AgentFixture::lenient().await;
    let settings = AgentSettings {
        eviction_grace: GRACE,
        ..world.deps.settings.clone()
    };
    world
        .agent
        .send(crate::ChangeSettings(settings))
        .await
        .unwrap();
    world
        .create_work("w", workload([config_map("other", json!({}))]))
        .await;
    world.settled("w").await;
    let unreadable = json!({"spec": {"workload": {"manifests": 7}}});
    world.patch_raw_work("w", unreadable).await;
    let old = new_record("https://other-hub:6443", &hub_hash(HUB_ID), "w");
    create_record(&world, &old, "cm1").await;
    let target = record_target(name(&old));
    world
        .object(target, |record| eviction_start(record).is_some())
        .await;
    backdate_eviction(&world, &old, GRACE * 2).await;
    world.polls(5).await;
    assert!(world.get(cm("cm1")).await.is_some());

    let spec = workload([config_map("other", json!({}))]);
    world.patch_raw_work("w", json!({ "spec": spec })).await;
    world
        .object_within(Duration::from_secs(120), target, |record| record.is_none())
        .await;
    world.end().await;
}
