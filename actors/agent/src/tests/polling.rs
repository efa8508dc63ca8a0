//! Polls are skipped while the change detector finds nothing, and only then.

use muster_testing::WatchFault;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;
use crate::ChangeSettings;

const INTERVAL: Duration = Duration::from_secs(60);
/// The interval plus the highest jitter, and time for the pass.
const LONGEST_POLL: Duration = Duration::from_secs(76);
const AT_ONCE: Duration = Duration::from_secs(1);
const CONFIG_MAPS: &str = "/api/v1/namespaces/ns1/configmaps";

/// Starts an agent with `works` idle works. Each has a ConfigMap and a polled Deployment.
async fn idle_agent(works: usize, adjust: impl FnOnce(&mut AgentSettings)) -> AgentFixture {
    let world = AgentFixture::with(|settings| {
        settings.poll_interval = INTERVAL;
        adjust(settings);
    })
    .await;
    for number in 0..works {
        let name = format!("w{number}");
        world.create_work(&name, spec(&name, "Poll")).await;
        world.settled(&name).await;
    }
    wait_until_idle(&world).await;
    world
}

fn spec(name: &str, scrape_type: &str) -> Value {
    let mut spec = workload([deployment(name), config_map(name, json!({"a": "b"}))]);
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {
            "group": "apps", "resource": "deployments", "namespace": "ns1", "name": name,
        },
        "feedbackRules": [{"type": "WellKnownStatus"}],
        "feedbackScrapeType": scrape_type,
    }]);
    spec
}

async fn wait_until_idle(world: &AgentFixture) {
    sleep(LONGEST_POLL * 3).await;
    world.hub_gate.clear();
    world.spoke_gate.clear();
}

/// Returns the paths of the single objects that were read.
fn objects_read(world: &AgentFixture) -> Vec<String> {
    let paths = world.spoke_gate.reads().into_keys();
    paths.filter(|path| !path.ends_with('s')).collect()
}

/// Changes the ConfigMap of a work, and waits for its repair.
async fn drift_is_repaired_within(limit: Duration, world: &AgentFixture, name: &str) {
    let drift = json!({"data": {"a": "drifted"}});
    world.merge(cm(name), drift).await;
    let is_repaired = |object: Option<&Value>| object.is_some_and(|it| it["data"]["a"] == "b");
    world.object_within(limit, cm(name), is_repaired).await;
}

/// Changes the status of a work's Deployment, and waits for the feedback.
async fn status_is_reported_within(limit: Duration, world: &AgentFixture, name: &str, count: i64) {
    let replicas = json!({"replicas": count});
    world.set_status(deploy(name), replicas).await;
    let is_reported = |work: &ManifestWork| values(work, 0) == [("Replicas", json!(count))];
    world.work_within(limit, name, is_reported).await;
}

#[actix::test]
async fn settled_works_cause_no_request() {
    let world = idle_agent(5, |_| {}).await;
    sleep(INTERVAL * 30).await;
    assert_eq!(world.spoke_gate.requests(), []);
    assert_eq!(world.hub_gate.requests(), []);
    assert_eq!(world.spoke_gate.watches("configmaps"), 1);
    assert_eq!(world.spoke_gate.watches("deployments"), 1);
    world.end().await;
}

#[actix::test]
async fn drift_is_repaired_at_once_and_only_its_work_is_read() {
    let world = idle_agent(5, |_| {}).await;
    drift_is_repaired_within(AT_ONCE, &world, "w3").await;

    let scaled = json!({"spec": {"replicas": 7}});
    world.merge(deploy("w3"), scaled).await;
    let is_repaired = |it: Option<&Value>| it.is_some_and(|it| it["spec"]["replicas"] == 1);
    world
        .object_within(AT_ONCE, deploy("w3"), is_repaired)
        .await;

    let maps: Api<k8s_openapi::api::core::v1::ConfigMap> =
        Api::namespaced(world.spoke_world.server.client(), "ns1");
    maps.delete("w3", &DeleteParams::default()).await.unwrap();
    world
        .object_within(AT_ONCE, cm("w3"), |it| it.is_some())
        .await;

    sleep(LONGEST_POLL * 2).await;
    let read = objects_read(&world);
    assert!(read.iter().all(|path| path.ends_with("w3")), "{read:?}");
    world.end().await;
}

#[actix::test]
async fn harmless_edits_read_their_object_and_delay_no_repair() {
    let world = idle_agent(1, |_| {}).await;
    for count in 0..100 {
        let note = json!({"metadata": {"annotations": {"count": count.to_string()}}});
        world.merge(cm("w0"), note).await;
        sleep(AT_ONCE).await;
    }
    // Only the polls that were saved up or are due read the rest of the work.
    let reads = world.spoke_gate.reads();
    let others = reads["/apis/apps/v1/namespaces/ns1/deployments/w0"];
    assert!(others <= 6, "{reads:?}");
    drift_is_repaired_within(AT_ONCE, &world, "w0").await;
    world.end().await;
}

#[actix::test]
async fn polled_feedback_is_early_and_averages_one_report_per_interval() {
    let world = idle_agent(2, |_| {}).await;
    status_is_reported_within(AT_ONCE, &world, "w0", 1).await;
    status_is_reported_within(AT_ONCE * 3, &world, "w0", 2).await;
    let (began, mut count) = (Instant::now(), 2);
    while began.elapsed() < INTERVAL * 10 {
        count += 1;
        let status = json!({"replicas": count});
        world.set_status(deploy("w0"), status).await;
        sleep(AT_ONCE * 3).await;
    }
    let reports = world.hub_gate.writes().len();
    assert!((10..=14).contains(&reports), "{reports}");
    drift_is_repaired_within(AT_ONCE, &world, "w0").await;
    status_is_reported_within(LONGEST_POLL, &world, "w0", 0xFFFF).await;
    world.end().await;
}

#[actix::test]
async fn a_restart_reads_no_single_object_and_still_finds_each_change() {
    let mut world = idle_agent(30, |_| {}).await;
    world.restart().await;
    sleep(LONGEST_POLL * 2).await;
    // A few polls may come before the detector has confirmed their works.
    let requests = world.spoke_gate.requests();
    assert!(requests.len() < 30, "{requests:?}");
    assert_eq!(world.spoke_gate.writes(), []);

    let drift = json!({"data": {"a": "drifted"}});
    world.spoke_gate.set_latency(AT_ONCE / 10);
    world.restart().await;
    for number in 0..30 {
        world.merge(cm(&format!("w{number}")), drift.clone()).await;
        sleep(AT_ONCE / 20).await;
    }
    for name in (0..30).map(|number| format!("w{number}")) {
        let is_repaired = |it: Option<&Value>| it.is_some_and(|it| it["data"]["a"] == "b");
        world
            .object_within(LONGEST_POLL, cm(&name), is_repaired)
            .await;
    }
    world.end().await;
}

#[actix::test]
async fn a_new_spec_overtakes_a_backlog() {
    let mut world = idle_agent(7, |settings| settings.workers = 1).await;
    world.spoke_gate.set_latency(AT_ONCE);
    world.restart().await;
    sleep(AT_ONCE * 3).await;
    let map = config_map("new", json!({}));
    world.create_work("new", workload([map])).await;
    world
        .object_within(LONGEST_POLL, cm("new"), |it| it.is_some())
        .await;
    let read = objects_read(&world);
    assert!(read.len() < 10, "{read:?}");
    world.end().await;
}

#[actix::test]
async fn without_a_slot_each_round_lists_once_per_type_and_namespace() {
    let world = idle_agent(5, |settings| settings.watch.max_poll_watches = 0).await;
    assert_eq!(world.spoke_gate.watches("configmaps"), 0);
    sleep(INTERVAL * 10).await;
    let lists = world.spoke_gate.reads();
    assert_eq!(lists.len(), 2, "{lists:?}");
    assert!((8..=10).contains(&lists[CONFIG_MAPS]), "{lists:?}");
    let queries = world.spoke_gate.asked(CONFIG_MAPS, false);
    assert!(queries.last().unwrap().contains("resourceVersion=0"));

    drift_is_repaired_within(LONGEST_POLL, &world, "w1").await;
    status_is_reported_within(LONGEST_POLL, &world, "w1", 1).await;
    status_is_reported_within(LONGEST_POLL, &world, "w1", 2).await;
    let read = objects_read(&world);
    assert!(read.iter().all(|path| path.ends_with("w1")), "{read:?}");
    world.end().await;
}

#[actix::test]
async fn a_borrowed_slot_is_returned_at_once_and_the_cap_holds() {
    let world = idle_agent(2, |settings| settings.watch.max_watches = 2).await;
    let (gate, most) = (&world.spoke_gate, world.spoke_gate.most());
    assert_eq!(gate.watches("configmaps") + gate.watches("deployments"), 2);

    world.edit_work("w0", spec("w0", "Watch")).await;
    world.settled("w0").await;
    status_is_reported_within(AT_ONCE, &world, "w0", 1).await;
    wait_until_idle(&world).await;
    assert_eq!(gate.most(), most);
    // Whichever scope has lost its slot is listed instead.
    drift_is_repaired_within(LONGEST_POLL, &world, "w1").await;
    status_is_reported_within(LONGEST_POLL, &world, "w1", 1).await;
    world.end().await;
}

#[actix::test]
async fn objects_that_cannot_be_listed_are_read_at_each_poll() {
    let world = AgentFixture::with(|settings| settings.poll_interval = INTERVAL).await;
    world.spoke_gate.fail_by_uri(|method, uri| {
        let is_list = method == "GET" && uri.path().ends_with("/configmaps");
        is_list.then_some(Fault::Refused(403, "Forbidden", "no list"))
    });
    for name in ["w0", "w1"] {
        world.create_work(name, spec(name, "Poll")).await;
    }
    wait_until_idle(&world).await;
    sleep(INTERVAL * 5).await;
    let reads = world.spoke_gate.reads();
    assert!(reads[&format!("{CONFIG_MAPS}/w0")] >= 4, "{reads:?}");
    assert!(!reads.contains_key(CONFIG_MAPS), "{reads:?}");
    drift_is_repaired_within(LONGEST_POLL, &world, "w0").await;

    world.spoke_gate.allow();
    sleep(INTERVAL * 10).await;
    wait_until_idle(&world).await;
    sleep(INTERVAL * 5).await;
    assert_eq!(world.spoke_gate.requests(), []);
    world.end().await;
}

#[actix::test]
async fn a_namespace_with_much_foreign_metadata_is_not_listed_again() {
    let world = AgentFixture::with(|settings| {
        settings.poll_interval = INTERVAL;
        settings.watch.max_poll_watches = 0;
    })
    .await;
    for number in 0..3 {
        let name = format!("foreign{number}");
        let mut object = config_map(&name, json!({}));
        object["metadata"]["annotations"] = json!({"large": "x".repeat(200_000)});
        let _: Value = world.spoke.create(cm(&name), &object).await.unwrap();
    }
    for name in ["w0", "w1"] {
        world.create_work(name, spec(name, "Poll")).await;
    }
    wait_until_idle(&world).await;
    let whole_lists = || {
        let queries = world.spoke_gate.asked(CONFIG_MAPS, false).into_iter();
        let lists = queries.filter(|it| it.contains("resourceVersion=0"));
        lists.filter(|it| !it.contains("fieldSelector")).count()
    };
    assert_eq!(whole_lists(), 1);
    drift_is_repaired_within(LONGEST_POLL, &world, "w0").await;
    assert_eq!(whole_lists(), 1);
    world.end().await;
}

#[actix::test]
async fn a_busy_namespace_is_listed_instead_of_watched() {
    let world = idle_agent(2, |_| {}).await;
    let object = config_map("busy", json!({}));
    let _: Value = world.spoke.create(cm("busy"), &object).await.unwrap();
    for beat in 0..1_100 {
        let data = json!({"data": {"beat": beat.to_string()}});
        world.merge(cm("busy"), data).await;
    }
    sleep(AT_ONCE).await;
    assert_eq!(world.spoke_gate.watches("configmaps"), 0);
    assert_eq!(objects_read(&world), [""; 0]);
    drift_is_repaired_within(LONGEST_POLL, &world, "w0").await;
    world.end().await;
}

#[actix::test]
async fn no_change_is_lost_with_a_watch_that_breaks_or_hangs() {
    let world = idle_agent(2, |_| {}).await;
    world.spoke_gate.break_watches(WatchFault::Cut);
    drift_is_repaired_within(AT_ONCE * 5, &world, "w0").await;
    wait_until_idle(&world).await;

    world.spoke_gate.break_watches(WatchFault::Silent);
    let timeout = Duration::from_secs(muster_runtime::watching::WATCH_TIMEOUT_SECONDS.into());
    drift_is_repaired_within(timeout + AT_ONCE * 10, &world, "w1").await;
    world.end().await;
}

#[actix::test]
async fn an_unreachable_cluster_is_reported_at_the_next_poll() {
    let world = idle_agent(1, |_| {}).await;
    world.spoke_gate.fail(|_, _| Some(Fault::Broken));
    world.spoke_gate.break_watches(WatchFault::Cut);
    let is_unknown = |work: &ManifestWork| has_condition(work, WORK_AVAILABLE, "Unknown");
    world.work_within(LONGEST_POLL, "w0", is_unknown).await;
    world.spoke_gate.allow();
    let is_available = |work: &ManifestWork| has_condition(work, WORK_AVAILABLE, "True");
    world.work_within(LONGEST_POLL, "w0", is_available).await;
    world.end().await;
}

#[actix::test]
async fn a_status_that_others_have_changed_is_corrected_at_the_next_poll() {
    let world = idle_agent(1, |_| {}).await;
    let cleared = json!({"conditions": null, "resourceStatus": null});
    world.patch_work_status("w0", cleared).await;
    let is_available = |work: &ManifestWork| has_condition(work, WORK_AVAILABLE, "True");
    world.work_within(LONGEST_POLL, "w0", is_available).await;
    world.end().await;
}

#[actix::test]
async fn a_reload_takes_the_slots_back() {
    let world = idle_agent(2, |_| {}).await;
    let mut settings = world.deps.settings.clone();
    settings.watch.max_poll_watches = 0;
    world.agent.send(ChangeSettings(settings)).await.unwrap();
    sleep(AT_ONCE).await;
    assert_eq!(world.spoke_gate.watches("configmaps"), 0);
    drift_is_repaired_within(LONGEST_POLL, &world, "w0").await;
    world.end().await;
}
