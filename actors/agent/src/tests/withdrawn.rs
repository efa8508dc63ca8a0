//! A spec that the hub has withdrawn by the time it arrives does not run.

use http::Method;

use super::*;

fn maps(names: &[&str]) -> Value {
    let manifests = names.iter().map(|name| config_map(name, json!({})));
    workload(manifests.collect::<Vec<_>>())
}

async fn with_a_work_of_a_set() -> AgentFixture {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world.create_in_set("app", "w", maps(&["v1"])).await;
    world.settled("w").await;
    tokio::time::sleep(POLL).await;
    world.spoke_gate.clear();
    world
}

#[actix::test]
async fn a_spec_that_was_withdrawn_before_its_first_pass_creates_nothing() {
    let world = with_a_work_of_a_set().await;
    world.hub_gate.fail_next("manifestworks/w", Fault::Held);
    world.edit_work("w", maps(&["v1", "v2"])).await;
    world.hub_gate.wait_for_held().await;
    world.edit_work("w", maps(&["v1"])).await;
    world.hub_gate.release();
    world.settled("w").await;
    let mut requests = world.spoke_gate.requests();
    requests.retain(|(method, path)| method != Method::GET && path.contains("configmaps"));
    assert!(requests.is_empty(), "{requests:?}");
    world.end().await;
}

#[actix::test]
async fn a_spec_that_the_hub_does_not_confirm_is_applied_after_a_wait() {
    let world = with_a_work_of_a_set().await;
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
