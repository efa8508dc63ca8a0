//! A pass that ends between creating and recording an object leaks nothing.

use http::Method;
use muster_api::constants::INVENTORY_ANNOTATION;

use super::*;

const DOWN: Fault = Fault::Refused(500, "InternalError", "down");

fn maps(strategy: &str, names: &[&str]) -> Value {
    let manifests = names.iter().map(|name| config_map(name, json!({"a": "b"})));
    let mut spec = workload(manifests.collect::<Vec<_>>());
    spec["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "ns1", "name": "b"},
        "updateStrategy": {"type": strategy},
    }]);
    spec
}

impl AgentFixture {
    /// Fails all requests after the next write of a ConfigMap.
    fn interrupt_after_write(&self) {
        let mut has_written = false;
        self.spoke_gate.fail(move |method, path| {
            let fault = has_written.then_some(DOWN);
            has_written |= method != Method::GET && path.contains("configmaps");
            fault
        });
    }

    /// Waits for the object `b`, and starts a new agent with another spec.
    async fn resume_with(&mut self, spec: Value) {
        self.object(cm("b"), |object| object.is_some()).await;
        self.edit_work("w", spec).await;
        self.restart().await;
        self.spoke_gate.fail(|_, _| None);
    }

    async fn has_only_a(&self) {
        self.object(cm("b"), |object| object.is_none()).await;
        self.settled("w").await;
        eventually(|| self.recorded("w"), |all| all == &["configmaps/a"]).await;
        let annotations = self.record("w").await.unwrap().metadata.annotations;
        assert_eq!(
            annotations.unwrap()[INVENTORY_ANNOTATION],
            r#"[["v1","ConfigMap","ns1","a"]]"#
        );
    }
}

#[actix::test]
async fn an_unrecorded_object_is_removed_with_its_manifest() {
    let mut world = AgentFixture::start().await;
    for strategy in ["Update", "CreateOnly", "ServerSideApply"] {
        // The object of a new work.
        world.interrupt_after_write();
        world.create_work("w", maps(strategy, &["b"])).await;
        world.resume_with(maps(strategy, &["a"])).await;
        world.has_only_a().await;

        // One that a later spec adds.
        world.interrupt_after_write();
        world.edit_work("w", maps(strategy, &["b", "a"])).await;
        world.resume_with(maps(strategy, &["a"])).await;
        world.has_only_a().await;

        // One that is created again, with another UID than the recorded one.
        world.edit_work("w", maps(strategy, &["b", "a"])).await;
        world.settled("w").await;
        world.interrupt_after_write();
        let old = world.get(cm("b")).await.unwrap();
        let uid = old["metadata"]["uid"].as_str().unwrap();
        world.spoke.delete(cm("b"), uid, None).await.unwrap();
        world.resume_with(maps(strategy, &["a"])).await;
        world.has_only_a().await;

        world.delete_work("w").await;
        world.work_gone("w").await;
    }
    world.end().await;
}

#[actix::test]
async fn a_record_without_an_inventory_gets_one_before_a_new_object() {
    let mut world = AgentFixture::start().await;
    world.create_work("w", maps("Update", &["a"])).await;
    world.settled("w").await;
    let name = world.record("w").await.unwrap().metadata.name.unwrap();
    let patch = json!({"metadata": {"annotations": null}});
    let target = crate::client::spoke::Target::record(&name);
    world.spoke.merge::<Value>(target, &patch).await.unwrap();
    world.restart().await;
    world.polls(2).await;
    let record = world.record("w").await.unwrap();
    assert_eq!(crate::client::applied_work::inventory(&record), "");

    world.interrupt_after_write();
    world.edit_work("w", maps("Update", &["b", "a"])).await;
    world.resume_with(maps("Update", &["a"])).await;
    world.has_only_a().await;
    world.end().await;
}

#[actix::test]
async fn an_unreadable_object_delays_only_its_own_removal() {
    let mut world = AgentFixture::start().await;
    world.interrupt_after_write();
    world.create_work("w", maps("Update", &["b"])).await;
    world.resume_with(maps("Update", &["a"])).await;
    let gate = &world.spoke_gate;
    gate.fail(|_, path| path.ends_with("configmaps/b").then_some(DOWN));
    world.settled("w").await;
    assert!(world.get(cm("b")).await.is_some());
    gate.fail(|_, _| None);
    world.has_only_a().await;
    world.end().await;
}

#[actix::test]
async fn manifests_that_could_not_be_applied_leave_the_inventory() {
    let world = AgentFixture::start().await;
    let forbidden = Fault::Refused(403, "Forbidden", "no");
    let gate = &world.spoke_gate;
    gate.fail(move |_, path| path.contains("deployments").then(|| forbidden.clone()));
    let unknown = json!({"apiVersion": "x.io/v1", "kind": "X", "metadata": {"name": "x"}});
    let manifests = [deployment("web"), unknown, config_map("a/b", json!({}))];
    world.create_work("w", workload(manifests)).await;
    let has_failed = |work: &_| has_condition(work, WORK_APPLIED, "False");
    world.work("w", has_failed).await;
    world.edit_work("w", maps("Update", &["a"])).await;
    world.has_only_a().await;
    world.end().await;
}

#[actix::test]
async fn an_unrecorded_orphan_stays() {
    let mut world = AgentFixture::start().await;
    world.interrupt_after_write();
    let mut spec = maps("ServerSideApply", &["b"]);
    spec["deleteOption"] = json!({"propagationPolicy": "Orphan"});
    world.create_work("w", spec).await;
    world.resume_with(maps("Update", &["a"])).await;
    world.settled("w").await;
    world.polls(2).await;
    assert!(world.get(cm("b")).await.is_some());
    world.end().await;
}

#[actix::test]
async fn no_object_is_created_before_it_is_in_the_inventory() {
    let world = AgentFixture::start().await;
    world.create_work("w", maps("Update", &["a"])).await;
    world.settled("w").await;
    let gate = &world.spoke_gate;
    gate.fail(|method, _| (method == Method::PATCH).then_some(DOWN));
    world.edit_work("w", maps("Update", &["a", "b"])).await;
    let has_failed = |work: &_| has_condition(work, WORK_APPLIED, "False");
    let work = world.work("w", has_failed).await;
    assert!(message(&work, 1, WORK_APPLIED).contains("failed to record the work"));
    assert_eq!(world.get(cm("b")).await, None);
    world.end().await;
}

#[actix::test]
async fn an_interrupted_server_side_apply_never_loses_its_owner() {
    let mut world = AgentFixture::start().await;
    let mut spec = maps("ServerSideApply", &["b"]);
    world.interrupt_after_write();
    world.create_work("w", spec.clone()).await;
    spec["workload"]["manifests"][0]["data"]["a"] = "changed".into();
    world.resume_with(spec).await;
    // One write at a time: the first hands the reference over, and the second applies.
    for data in ["b", "changed"] {
        world.interrupt_after_write();
        world.restart().await;
        world.polls(1).await;
        let object = world.get(cm("b")).await.unwrap();
        assert!(object["metadata"]["ownerReferences"][0].is_object());
        assert_eq!(object["data"]["a"], data);
    }
    world.end().await;
}

#[actix::test]
async fn a_server_side_apply_starts_over_if_its_object_is_deleted() {
    delete_during_apply(None, 409).await;
}

#[actix::test]
async fn a_server_side_apply_starts_over_if_its_object_is_replaced() {
    delete_during_apply(Some(config_map("b", json!({}))), 422).await;
}

/// Checks that the server refuses the apply with `code`, and that the same pass recovers.
async fn delete_during_apply(replacement: Option<Value>, code: u16) {
    let world = AgentFixture::start().await;
    let mut spec = maps("ServerSideApply", &["b"]);
    world.create_work("w", spec.clone()).await;
    world.settled("w").await;
    let old = world.get(cm("b")).await.unwrap();
    let uid = old["metadata"]["uid"].as_str().unwrap();

    let (gate, mut held) = (&world.spoke_gate, Some(Fault::Held));
    gate.fail(move |method, path| {
        held.take_if(|_| method == Method::PATCH && path.contains("configmaps"))
    });
    spec["workload"]["manifests"][0]["data"]["a"] = "changed".into();
    world.edit_work("w", spec).await;
    gate.wait_for_held().await;
    world.spoke.delete(cm("b"), uid, None).await.unwrap();
    if let Some(other) = replacement {
        world.spoke.create::<Value>(cm("b"), &other).await.unwrap();
    }
    gate.release();

    // A failure would count against a rollout.
    let has_failed = |work: &_| has_condition(work, WORK_APPLIED, "False");
    let is_done = |work: &_| has_failed(work) || has_condition(work, WORK_APPLIED, "True");
    assert!(!has_failed(&world.work("w", is_done).await));
    assert_eq!(gate.responses(code), 1, "{:?}", gate.log());
    let object = world.get(cm("b")).await.unwrap();
    assert!(object["metadata"]["ownerReferences"][0].is_object());
    assert_eq!(object["data"]["a"], "changed");
    world.end().await;
}

#[actix::test]
async fn a_write_whose_result_is_lost_counts_as_new_pods() {
    let mut world = AgentFixture::start().await;
    let spec = |image: &str| {
        let mut web = deployment("web");
        web["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
        let mut spec = with_default(workload([web]), "ServerSideApply");
        let configs = spec["manifestConfigs"].as_array_mut().unwrap();
        configs.push(muster_contract::entries::health_request());
        spec
    };
    let ready = |generation: i64| {
        json!({"observedGeneration": generation, "replicas": 1, "updatedReplicas": 1,
            "readyReplicas": 1, "availableReplicas": 1, "conditions": [
                {"type": "Available", "status": "True"},
                {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}]})
    };
    // First the request after the write fails, and then the agent ends before it has the response.
    for (generation, restarts) in [(1, false), (2, true)] {
        let mut faults = if restarts {
            vec![Some(Fault::HeldResponse)]
        } else {
            vec![Some(Fault::Held), None]
        };
        world.spoke_gate.fail(move |method, path| {
            let is_write = method != Method::GET && path.contains("deployments");
            is_write.then(|| faults.pop().unwrap_or(Some(DOWN)))?
        });
        if restarts {
            world.edit_work("w", spec("web:2")).await;
        } else {
            world.create_work("w", spec("web:1")).await;
        }
        let is_written =
            |it: Option<&Value>| it.is_some_and(|it| it["metadata"]["generation"] == generation);
        world.object(deploy("web"), is_written).await;
        world.spoke_gate.wait_for_held().await;
        world.set_status(deploy("web"), ready(generation)).await;
        if !restarts {
            world.spoke_gate.release();
            let has_failed = |it: &ManifestWork| has_condition(it, "Applied", "False");
            world.work("w", has_failed).await;
        }
        world.spoke_gate.fail(|_, _| None);
        if restarts {
            world.restart().await;
        }
        let is_healthy = |it: &ManifestWork| {
            let mut all = status(it).conditions.iter();
            all.all(|it| it.observed_generation == Some(generation))
                && has_condition(it, "Applied", "True")
                && has_condition(it, "Progressing", "False")
        };
        let work = world.work("w", is_healthy).await;
        assert!(has_condition(&work, "PodsReplaced", "True"), "{generation}");
    }
    world.end().await;
}
