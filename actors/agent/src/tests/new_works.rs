//! The objects of a new work are created without being read first.

use http::Method;
use muster_testing::Fault;
use serde_json::json;

use super::*;

#[actix::test]
async fn a_new_work_takes_two_requests_and_one_for_each_manifest() {
    let world = AgentFixture::with(|settings| settings.poll_interval = NO_POLL).await;
    world
        .create_work("first", workload([config_map("first", json!({}))]))
        .await;
    world.settled("first").await;
    world.spoke_gate.clear();

    let manifests = ["a", "b"].map(|name| config_map(name, json!({})));
    world.create_work("w", workload(manifests)).await;
    world.settled("w").await;
    let mut requests = world.spoke_gate.requests();
    // The change detector lists and watches whole collections.
    requests.retain(|(method, path)| method != Method::GET || !path.ends_with("configmaps"));
    let mut methods: Vec<_> = requests.iter().map(|(method, _)| method.as_str()).collect();
    // It can see an object before the pass has reported it, and then has it read afterwards.
    while methods.pop_if(|method| *method == "GET").is_some() {}
    assert_eq!(methods, ["POST", "POST", "POST", "PATCH"], "{requests:?}");
    world.end().await;
}

#[actix::test]
async fn an_existing_object_is_applied_even_if_creating_it_is_forbidden() {
    let world = AgentFixture::start().await;
    world
        .create_work("first", workload([config_map("shared", json!({}))]))
        .await;
    world.settled("first").await;
    world.spoke_gate.fail(|method, path| {
        let creates = method == Method::POST && path.ends_with("configmaps");
        creates.then_some(Fault::Refused(403, "Forbidden", "exceeded quota"))
    });

    let manifests = ["shared", "absent"].map(|name| config_map(name, json!({})));
    world.create_work("w", workload(manifests)).await;
    let work = world
        .work("w", |work| has_condition(work, "Applied", "False"))
        .await;
    assert_eq!(manifest_statuses(&work, "Applied"), ["True", "False"]);
    assert!(message(&work, 1, "Applied").contains("exceeded quota"));
    world.end().await;
}
