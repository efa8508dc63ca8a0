//! Watched objects. Polls are off by default, so updates come from watches.

use muster_api::constants::{STATUS_FEEDBACK_SYNCED, WORK_AVAILABLE};
use muster_runtime::supervision::Snapshot;
use muster_watchrules::watch_plan::WatchLimits;
use serde_json::{Value, json};

use super::actors::{GetWorkActor, Panic};
use super::*;

/// Long enough to process a change, and far shorter than the poll interval.
const SOON: Duration = Duration::from_secs(5);

async fn start_agent(adjust: impl FnOnce(&mut AgentSettings)) -> AgentFixture {
    AgentFixture::with(|settings| {
        settings.poll_interval = NO_POLL;
        adjust(settings);
    })
    .await
}

fn watch(group: &str, resource: &str, name: &str, rules: Value) -> Value {
    let mut config = json!({
        "resourceIdentifier": {
            "group": group, "resource": resource, "namespace": "ns1", "name": name,
        },
        "feedbackScrapeType": "Watch",
    });
    config["feedbackRules"] = rules;
    config
}

fn data(name: &str) -> Value {
    json!([{"type": "JSONPaths", "jsonPaths": [{"name": name, "path": format!(".data.{name}")}]}])
}

fn spec(manifests: impl Into<Vec<Value>>, configs: impl Into<Vec<Value>>) -> Value {
    let mut spec = workload(manifests);
    spec["manifestConfigs"] = configs.into().into();
    spec
}

/// Returns a spec with a Deployment whose replicas are watched.
fn watched_deployment(name: &str) -> Value {
    let rules = json!([{"type": "WellKnownStatus"}]);
    spec(
        [deployment(name)],
        [watch("apps", "deployments", name, rules)],
    )
}

fn replicas(count: i64) -> Value {
    json!({
        "replicas": count, "readyReplicas": count, "availableReplicas": count,
        "updatedReplicas": count,
    })
}

fn ready(work: &ManifestWork) -> Option<i64> {
    let values = values(work, 0);
    let ready = values.iter().find(|(name, _)| *name == "ReadyReplicas");
    ready.and_then(|(_, value)| value.as_i64())
}

/// Waits for the first pass and the initial lists, then clears the request logs.
async fn wait_until_idle(world: &AgentFixture, work: &str) {
    world.settled(work).await;
    tokio::time::sleep(SOON).await;
    world.hub_gate.clear();
    world.spoke_gate.clear();
}

/// Starts an idle agent that watches the `phase` of a read-only ConfigMap.
async fn with_a_chatty_object() -> AgentFixture {
    let world = start_agent(|_| {}).await;
    let object = config_map("chatty", json!({"phase": "a"}));
    let mut config = watch("", "configmaps", "chatty", data("phase"));
    config["updateStrategy"] = json!({"type": "ReadOnly"});
    let _: Value = world.spoke.create(cm("chatty"), &object).await.unwrap();
    world.create_work("w", spec([object], [config])).await;
    wait_until_idle(&world, "w").await;
    world
}

#[actix::test]
async fn a_change_is_reported_immediately_without_reading_the_cluster() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    for count in 1..4 {
        world.set_status(deploy("web"), replicas(count)).await;
        world
            .work_within(SOON, "w", |work| ready(work) == Some(count))
            .await;
    }
    assert_eq!(world.spoke_gate.requests(), []);
    assert_eq!(world.hub_gate.requests().len(), 3, "one patch per change");
    world.end().await;
}

#[actix::test]
async fn irrelevant_changes_write_nothing_and_a_flapping_value_is_rate_limited() {
    let world = with_a_chatty_object().await;
    let status = |beat: i64| json!({"metadata": {"annotations": null}, "status": {"beat": beat}});
    for beat in 0..100 {
        world.merge(cm("chatty"), status(beat)).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(world.hub_gate.writes(), []);
    assert_eq!(world.spoke_gate.requests(), []);

    let started = tokio::time::Instant::now();
    for flip in 0..500 {
        let phase = if flip % 2 == 0 { "b" } else { "c" };
        world
            .merge(cm("chatty"), json!({"data": {"phase": phase}}))
            .await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    world
        .merge(cm("chatty"), json!({"data": {"phase": "last"}}))
        .await;
    let last = [("phase", json!("last"))];
    world
        .work_within(SOON, "w", |work| values(work, 0) == last)
        .await;
    // The clock also advances while a server is busy, so derive the limit from the elapsed time:
    // two writes per second, a burst, and one for each pass that checks for drift.
    let took = started.elapsed();
    let writes = world.hub_gate.writes().len();
    let passes = world.spoke_gate.requests().len();
    assert!(passes <= 11, "{passes} passes, so they do not back off");
    let limit = took.as_millis() / 500 + 11 + passes as u128;
    assert!(
        writes >= 10 && writes as u128 <= limit,
        "{writes} in {took:?}"
    );
    world.end().await;
}

/// Shutdown flushes an observed value that the rate limit has delayed.
#[actix::test]
async fn the_last_value_is_reported_before_shutdown() {
    let world = with_a_chatty_object().await;
    // Use up the burst, so that the next report has to wait for half a second.
    for flip in 0..40 {
        let change = json!({"data": {"phase": format!("p{flip}")}});
        world.merge(cm("chatty"), change).await;
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let hub = world.works();
    let before = values(&hub.get("w").await.unwrap(), 0)[0].1.clone();
    assert_ne!(before, json!("p39"), "the value must still be pending");
    let started = tokio::time::Instant::now();
    world.end().await;
    assert!(started.elapsed() < Duration::from_millis(400));
    let after = hub.get("w").await.unwrap();
    assert_eq!(values(&after, 0), [("phase", json!("p39"))]);
}

#[actix::test]
async fn an_unresponsive_hub_delays_shutdown_only_briefly() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    world
        .hub_gate
        .fail(|method, _| (method == "PATCH").then_some(Fault::Silent));
    world.set_status(deploy("web"), replicas(2)).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    let started = tokio::time::Instant::now();
    world.end().await;
    let took = started.elapsed();
    assert!((1..4).contains(&took.as_secs()), "{took:?}");
}

/// The deletion appears in the status before it is repaired.
#[actix::test]
async fn a_deleted_object_is_reported_and_recreated_immediately() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    world.set_status(deploy("web"), replicas(2)).await;
    world
        .work_within(SOON, "w", |work| ready(work) == Some(2))
        .await;
    let seen = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let collected = std::sync::Arc::clone(&seen);
    let works = world.works();
    let watching = tokio::spawn(async move {
        use futures::StreamExt;
        let config = kube::runtime::watcher::Config::default();
        let mut events = std::pin::pin!(kube::runtime::watcher(works, config));
        while let Some(Ok(event)) = events.next().await {
            if let kube::runtime::watcher::Event::Apply(work) = event {
                let available = manifest_statuses(&work, WORK_AVAILABLE).join("");
                collected.lock().unwrap().push((available, ready(&work)));
            }
        }
    });
    tokio::time::sleep(Duration::from_millis(100)).await;
    let before = world.get(deploy("web")).await.unwrap();
    let uid = before["metadata"]["uid"].as_str().unwrap().to_owned();
    world.spoke.delete(deploy("web"), &uid, None).await.unwrap();
    let recreated = |object: Option<&Value>| {
        object.is_some_and(|object| object["metadata"]["uid"] != before["metadata"]["uid"])
    };
    world.object_within(SOON, deploy("web"), recreated).await;
    world
        .work_within(SOON, "w", |work| {
            has_condition(work, WORK_AVAILABLE, "True") && ready(work).is_none()
        })
        .await;
    tokio::time::sleep(SOON).await;
    watching.abort();
    let seen = seen.lock().unwrap().clone();
    assert_eq!(seen.first(), Some(&("False".to_owned(), None)), "{seen:?}");
    let record = world.record("w").await.unwrap();
    let recorded = &record.status.unwrap().applied_resources[0].uid;
    assert_ne!(**recorded, uid, "the record has the new UID");
    world.end().await;
}

#[actix::test]
async fn drift_is_repaired_immediately_and_repeated_drift_backs_off() {
    let world = start_agent(|_| {}).await;
    let object = config_map("cm1", json!({"a": "wanted"}));
    let config = watch("", "configmaps", "cm1", data("a"));
    world.create_work("w", spec([object], [config])).await;
    wait_until_idle(&world, "w").await;
    let repaired =
        |object: Option<&Value>| object.is_some_and(|live| live["data"]["a"] == "wanted");
    world
        .merge(cm("cm1"), json!({"data": {"a": "other"}}))
        .await;
    world.object_within(SOON, cm("cm1"), repaired).await;

    world.spoke_gate.clear();
    for _ in 0..1_000 {
        world
            .merge(cm("cm1"), json!({"data": {"a": "other"}}))
            .await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let writes = world.spoke_gate.writes().len();
    assert!((5..=15).contains(&writes), "{writes} repairs in 20 s");
    world
        .object_within(Duration::from_secs(120), cm("cm1"), repaired)
        .await;
    world.end().await;
}

#[actix::test]
async fn a_harmless_edit_reads_only_its_object_with_updates() {
    scale_and_then_drift("Update").await;
}

#[actix::test]
async fn a_harmless_edit_reads_only_its_object_with_applies() {
    scale_and_then_drift("ServerSideApply").await;
}

async fn scale_and_then_drift(strategy: &str) {
    let world = start_agent(|_| {}).await;
    let mut web = deployment("web");
    web["spec"].as_object_mut().unwrap().remove("replicas");
    web["metadata"]["labels"] = json!({"tier": "web"});
    let maps = (0..20).map(|it| config_map(&format!("cm{it}"), json!({"a": "b"})));
    let mut config = watch(
        "apps",
        "deployments",
        "web",
        json!([{"type": "WellKnownStatus"}]),
    );
    config["updateStrategy"] = json!({"type": strategy});
    let manifests: Vec<_> = maps.chain([web]).collect();
    world.create_work("w", spec(manifests, [config])).await;
    wait_until_idle(&world, "w").await;
    for count in 2..14 {
        let scale = json!({"spec": {"replicas": count}});
        world.merge(deploy("web"), scale).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let read: Vec<_> = world.spoke_gate.reads().into_keys().collect();
    assert_eq!(
        read,
        ["/apis/apps/v1/namespaces/ns1/deployments/web"],
        "{strategy}"
    );
    assert_eq!(world.spoke_gate.writes(), [], "{strategy}");

    let drift = json!({"metadata": {"labels": {"tier": null}}});
    world.merge(deploy("web"), drift).await;
    let is_repaired =
        |it: Option<&Value>| it.is_some_and(|it| it["metadata"]["labels"]["tier"] == "web");
    world.object_within(SOON, deploy("web"), is_repaired).await;
    world.end().await;
}

#[actix::test]
async fn a_missing_object_is_reported_once_it_is_created() {
    let world = start_agent(|_| {}).await;
    let object = config_map("late", json!({}));
    let mut config = watch("", "configmaps", "late", data("v"));
    config["updateStrategy"] = json!({"type": "ReadOnly"});
    world.create_work("w", spec([object], [config])).await;
    world
        .work("w", |work| {
            manifest_statuses(work, WORK_AVAILABLE) == ["False"]
        })
        .await;
    tokio::time::sleep(SOON).await;
    let object = config_map("late", json!({"v": "7"}));
    let _: Value = world.spoke.create(cm("late"), &object).await.unwrap();
    let seven = [("v", json!("7"))];
    world
        .work_within(SOON, "w", |work| {
            values(work, 0) == seven && manifest_statuses(work, WORK_AVAILABLE) == ["True"]
        })
        .await;
    world.end().await;
}

fn open(world: &AgentFixture) -> usize {
    world.spoke_gate.watches("configmaps") + world.spoke_gate.watches("deployments")
}

#[actix::test]
async fn a_watch_closes_when_it_is_no_longer_needed() {
    let world = start_agent(|_| {}).await;
    let config = |scrape: &str| {
        let mut config = watch("", "configmaps", "cm1", data("a"));
        config["feedbackScrapeType"] = scrape.into();
        config
    };
    let object = || config_map("cm1", json!({"a": "1"}));
    world
        .create_work("w", spec([object()], [config("Watch")]))
        .await;
    eventually(|| async { open(&world) }, |open| *open == 1).await;
    world
        .edit_work("w", spec([object()], [config("Poll")]))
        .await;
    eventually(|| async { open(&world) }, |open| *open == 0).await;
    world
        .edit_work("w", spec([object()], [config("WATCH")]))
        .await;
    eventually(|| async { open(&world) }, |open| *open == 1).await;
    world
        .edit_work(
            "w",
            spec([config_map("other", json!({}))], [config("Watch")]),
        )
        .await;
    eventually(|| async { open(&world) }, |open| *open == 0).await;
    world
        .edit_work("w", spec([object()], [config("Watch")]))
        .await;
    eventually(|| async { open(&world) }, |open| *open == 1).await;
    world.delete_work("w").await;
    world.work_gone("w").await;
    eventually(|| async { open(&world) }, |open| *open == 0).await;
    world.end().await;
}

#[actix::test]
async fn an_object_over_the_watch_limit_is_polled_until_a_slot_is_free() {
    let world = start_agent(|settings| settings.watch.max_watches = 1).await;
    let watched = |name: &str| {
        let config = watch("", "configmaps", name, data("a"));
        spec([config_map(name, json!({"a": "1"}))], [config])
    };
    world.create_work("first", watched("cm1")).await;
    wait_until_idle(&world, "first").await;
    world.create_work("second", watched_deployment("web")).await;
    let reason = "polled instead of watched: all 1 watches of the agent (watch.max_watches) serve \
               other objects";
    let reports_polling = |work: &ManifestWork| {
        manifest_statuses(work, STATUS_FEEDBACK_SYNCED) == ["True"]
            && message(work, 0, STATUS_FEEDBACK_SYNCED) == reason
    };
    world.work("second", reports_polling).await;
    world.delete_work("first").await;
    world.work_gone("first").await;
    world
        .work("second", |work| {
            message(work, 0, STATUS_FEEDBACK_SYNCED).is_empty()
        })
        .await;
    world.set_status(deploy("web"), replicas(3)).await;
    world
        .work_within(SOON, "second", |work| ready(work) == Some(3))
        .await;

    // Lower the limit at runtime. A poll picks up the value that the closed watch missed.
    let limits = WatchLimits {
        max_watches: 0,
        ..WatchLimits::default()
    };
    let settings = AgentSettings {
        watch: limits,
        ..world.deps.settings.clone()
    };
    world
        .agent
        .send(crate::ChangeSettings(settings))
        .await
        .unwrap();
    world.set_status(deploy("web"), replicas(4)).await;
    world
        .work_within(SOON, "second", |work| {
            ready(work) == Some(4)
                && message(work, 0, STATUS_FEEDBACK_SYNCED).contains("all 0 watches")
        })
        .await;
    assert_eq!(open(&world), 0);
    world.end().await;
}

#[actix::test]
async fn rule_conditions_update_immediately() {
    let world = start_agent(|_| {}).await;
    let mut config = watch("", "configmaps", "cm1", json!([]));
    config["conditionRules"] = json!([{
        "type": "CEL", "condition": "Ripe",
        "celExpressions": ["object.data.a == 'ripe'"],
    }]);
    config["updateStrategy"] = json!({"type": "CreateOnly"});
    let object = config_map("cm1", json!({"a": "green"}));
    world.create_work("w", spec([object], [config])).await;
    world
        .work("w", |work| manifest_statuses(work, "Ripe") == ["False"])
        .await;
    tokio::time::sleep(SOON).await;
    world.merge(cm("cm1"), json!({"data": {"a": "ripe"}})).await;
    world
        .work_within(SOON, "w", |work| {
            manifest_statuses(work, "Ripe") == ["True"]
        })
        .await;
    world.end().await;
}

#[actix::test]
async fn stop_when_ready_closes_the_watch_of_a_ready_work() {
    let world = start_agent(|settings| {
        settings.stop_when_ready = true;
        settings.poll_interval = Duration::from_secs(60);
    })
    .await;
    let opens = || eventually(|| async { open(&world) }, |open| *open == 1);
    let closes = || {
        let probe = || async { open(&world) };
        eventually_within(Duration::from_secs(240), probe, |open| *open == 0)
    };
    world.create_work("w", watched_deployment("web")).await;
    opens().await;
    closes().await;
    // A poll finds new values, which reopens the watch until they are stable.
    world.set_status(deploy("web"), replicas(3)).await;
    world
        .work_within(Duration::from_secs(120), "w", |work| ready(work) == Some(3))
        .await;
    opens().await;
    closes().await;
    // A spec change also reopens it.
    let mut spec = watched_deployment("web");
    spec["workload"]["manifests"][0]["spec"]["replicas"] = 2.into();
    world.edit_work("w", spec).await;
    opens().await;
    closes().await;
    world.end().await;
}

/// Simulates a dead connection that neither end has noticed.
#[actix::test]
async fn a_stalled_watch_is_detected_and_replaced() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let missed = || {
        let metrics = recorder.handle().render();
        let mut lines = metrics.lines();
        let line = lines.find_map(|line| line.strip_prefix("muster_watch_missed_total "));
        line.map(ToOwned::to_owned)
    };
    let world = start_agent(|settings| settings.poll_interval = Duration::from_secs(60)).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    world.set_status(deploy("web"), replicas(1)).await;
    world
        .work_within(SOON, "w", |work| ready(work) == Some(1))
        .await;
    world.spoke_gate.mute_watches();
    world.set_status(deploy("web"), replicas(2)).await;
    // The next poll finds the value.
    world
        .work_within(Duration::from_secs(80), "w", |work| ready(work) == Some(2))
        .await;
    assert_eq!(missed(), None);
    // The poll after that detects that the watch missed it.
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(missed().as_deref(), Some("1"));
    world.set_status(deploy("web"), replicas(3)).await;
    world
        .work_within(SOON, "w", |work| ready(work) == Some(3))
        .await;
    world.end().await;
}

#[actix::test]
async fn a_failed_report_is_retried() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    world
        .hub_gate
        .fail(|method, _| (method == http::Method::PATCH).then_some(Fault::Broken));
    world.set_status(deploy("web"), replicas(3)).await;
    tokio::time::sleep(SOON).await;
    world.hub_gate.allow();
    world
        .work_within(Duration::from_secs(60), "w", |work| ready(work) == Some(3))
        .await;
    world.end().await;
}

/// One watch covers the wider scope, and its events are routed by object name.
#[actix::test]
async fn many_objects_of_one_work_share_a_watch() {
    let world = start_agent(|settings| settings.watch.max_watches = 1).await;
    let names: Vec<_> = (0..40).map(|index| format!("cm{index}")).collect();
    let objects: Vec<_> = names
        .iter()
        .map(|name| config_map(name, json!({"a": "0"})))
        .collect();
    let mut config = watch("", "configmaps", "*", data("a"));
    config["updateStrategy"] = json!({"type": "CreateOnly"});
    world.create_work("w", spec(objects, [config])).await;
    wait_until_idle(&world, "w").await;
    assert_eq!(open(&world), 1);
    for name in &names {
        world.merge(cm(name), json!({"data": {"a": "1"}})).await;
    }
    let one = [("a", json!("1"))];
    world
        .work_within(SOON, "w", |work| {
            (0..40).all(|index| values(work, index) == one)
        })
        .await;
    let patches = world.hub_gate.writes().len();
    assert!(
        patches < 20,
        "{patches}: simultaneous changes must be batched"
    );
    world.end().await;
}

#[actix::test]
async fn a_healthy_agent_exports_its_gauges() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = ::metrics::set_default_local_recorder(&recorder);
    let value = |name: &str| {
        let page = recorder.handle().render();
        let series = format!("{name}{{cluster=\"{CLUSTER}\"}} ");
        page.lines()
            .find_map(|line| line.strip_prefix(&series))
            .map(str::to_owned)
    };
    let world = start_agent(|_| {}).await;
    tokio::time::sleep(SOON).await;
    assert_eq!(value("muster_agent_works").as_deref(), Some("0"));
    assert_eq!(value("muster_agent_evicting_works").as_deref(), Some("0"));
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    assert_eq!(value("muster_agent_spoke_reachable").as_deref(), Some("1"));
    world.end().await;
}

#[actix::test]
async fn replacing_an_informer_causes_no_pass_and_no_status_write() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    // The new list will have a version that the work has never received.
    world
        .set_status(deploy("web"), json!({"collisionCount": 1}))
        .await;
    tokio::time::sleep(SOON).await;
    let work = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    let before = work.send(Snapshot).await.unwrap();
    world.spoke_gate.mute_watches();
    let mut settings = world.deps.settings.clone();
    settings.watch.widen_after += 1;
    world
        .agent
        .send(crate::ChangeSettings(settings))
        .await
        .unwrap();
    tokio::time::sleep(SOON).await;
    // New settings schedule a poll.
    let mut before = before;
    before["polling"] = true.into();
    assert_eq!(work.send(Snapshot).await.unwrap(), before);
    assert_eq!(world.hub_gate.writes(), []);
    world.set_status(deploy("web"), replicas(2)).await;
    world
        .work_within(SOON, "w", |work| ready(work) == Some(2))
        .await;
    world.end().await;
}

#[actix::test]
async fn a_panic_or_a_cancelled_pass_leaks_no_subscription() {
    let world = start_agent(|_| {}).await;
    world.create_work("w", watched_deployment("web")).await;
    wait_until_idle(&world, "w").await;
    // The pass after the restart subscribes, and then hangs while reading.
    world
        .spoke_gate
        .fail(|_, path| path.contains("deployments/web").then_some(Fault::Silent));
    let work = world.agent.send(GetWorkActor("w")).await.unwrap().unwrap();
    world.spoke_world.expect_panic();
    assert!(work.send(Panic).await.is_err());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(work.send(Snapshot).await.unwrap()["running"], true);
    assert_eq!(open(&world), 1);
    assert!(stop(&work, SOON).await);
    eventually(|| async { open(&world) }, |open| *open == 0).await;
    world.end().await;
}

#[actix::test]
async fn a_workload_that_loses_a_pod_is_polled_without_reading_other_objects() {
    let world = start_agent(|_| {}).await;
    let manifests = [deployment("web"), config_map("other", json!({}))];
    let configs = [muster_contract::entries::health_request()];
    world.create_work("w", spec(manifests, configs)).await;
    world.object(deploy("web"), |it| it.is_some()).await;
    let report = async |count: i64, progressing: &str| {
        let status = json!({"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1,
            "readyReplicas": count, "availableReplicas": count,
            "conditions": [{"type": "Available", "status": "True"},
                {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}]});
        world.set_status(deploy("web"), status).await;
        world
            .work("w", |it| has_condition(it, "Progressing", progressing))
            .await;
        tokio::time::sleep(TIMEOUT).await;
    };
    let reads = |part: &str| {
        let requests = world.spoke_gate.requests();
        requests.iter().filter(|it| it.1.ends_with(part)).count()
    };
    report(1, "False").await;
    world.spoke_gate.clear();

    report(0, "True").await;
    assert!(reads("deployments/web") > 2, "it is polled");
    report(1, "False").await;
    assert_eq!(reads("configmaps/other"), 0);

    world.spoke_gate.clear();
    tokio::time::sleep(TIMEOUT).await;
    assert_eq!(reads("deployments/web"), 0, "the polling has ended");
    world.end().await;
}

#[actix::test]
async fn scaling_a_workload_during_its_release_reads_no_other_object() {
    let world = start_agent(|_| {}).await;
    let mut web = deployment("web");
    web["spec"].as_object_mut().unwrap().remove("replicas");
    let configs = [muster_contract::entries::health_request()];
    let spec = spec([web, config_map("other", json!({}))], configs);
    world
        .create_work("w", workload([config_map("other", json!({}))]))
        .await;
    world.settled("w").await;
    let observed = json!({muster_contract::annotations::MIN_SUCCESS_ANNOTATION: "30"});
    let patch = json!({"metadata": {"annotations": observed}, "spec": spec});
    world.patch_work("w", patch).await;
    world
        .work("w", |it| has_condition(it, "Progressing", "True"))
        .await;
    tokio::time::sleep(SOON).await;
    world.spoke_gate.clear();
    for count in 2..8 {
        world
            .merge(deploy("web"), json!({"spec": {"replicas": count}}))
            .await;
        tokio::time::sleep(SOON).await;
    }
    let mut requests = world.spoke_gate.requests();
    requests.retain(|(_, path)| path.ends_with("configmaps/other"));
    assert!(requests.is_empty(), "{requests:?}");
    world.end().await;
}
