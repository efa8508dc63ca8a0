//! A spec that the hub has withdrawn by the time it arrives does not run.

use http::Method;
use jiff::{SignedDuration, Timestamp};

use super::*;

fn maps(names: &[&str]) -> Value {
    let manifests = names.iter().map(|name| config_map(name, json!({})));
    workload(manifests.collect::<Vec<_>>())
}

async fn with_a_work_of_a_set(link: Option<HubLink>) -> AgentFixture {
    let crds = muster_api::crds::hub();
    let world = AgentFixture::build(|settings| settings.poll_interval = NO_POLL, crds, link).await;
    world.create_in_set("app", "w", maps(&["v1"])).await;
    world.settled("w").await;
    tokio::time::sleep(POLL).await;
    world.spoke_gate.clear();
    world
}

#[track_caller]
fn assert_nothing_was_written(world: &AgentFixture) {
    let mut requests = world.spoke_gate.requests();
    requests.retain(|(method, path)| method != Method::GET && path.contains("configmaps"));
    assert!(requests.is_empty(), "{requests:?}");
}

#[actix::test]
async fn a_spec_that_was_withdrawn_before_its_first_pass_creates_nothing() {
    let world = with_a_work_of_a_set(None).await;
    world.hub_gate.fail_next("manifestworks/w", Fault::Held);
    world.edit_work("w", maps(&["v1", "v2"])).await;
    world.hub_gate.wait_for_held().await;
    world.edit_work("w", maps(&["v1"])).await;
    world.hub_gate.release();
    world.settled("w").await;
    assert_nothing_was_written(&world);
    world.end().await;
}

#[actix::test]
async fn over_a_bus_a_late_spec_waits_for_the_rollback_behind_it() {
    let (_link, state) = watch::channel(ConnectionState::Subscribed);
    let (_source, source_active) = watch::channel(Some(Timestamp::now()));
    let lag = Lag::default();
    let link = HubLink {
        state,
        source_active,
        lag: lag.clone(),
    };
    let world = with_a_work_of_a_set(Some(link)).await;
    let late = lag.record(SignedDuration::from_mins(1));
    world.edit_work("w", maps(&["v1", "v2"])).await;
    drop(late);
    tokio::time::sleep(Duration::from_millis(500)).await;
    world.edit_work("w", maps(&["v1"])).await;
    world.settled("w").await;
    assert_nothing_was_written(&world);
    world.end().await;
}

#[actix::test]
async fn a_spec_that_the_hub_does_not_confirm_is_applied_after_a_wait() {
    let world = with_a_work_of_a_set(None).await;
    world.hub_gate.fail(|method, path| {
        (method == Method::GET && path.ends_with("manifestworks/w")).then_some(Fault::Broken)
    });
    world.edit_work("w", maps(&["v1", "v2"])).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(world.get(cm("v2")).await, None);
    world
        .object_within(TIMEOUT * 3, cm("v2"), |it| it.is_some())
        .await;
    world.end().await;
}
