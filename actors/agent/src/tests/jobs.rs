//! Jobs, hooks and recreation.

use muster_contract::annotations::{HOOKS_LABEL, RECREATE_ANNOTATION};

use super::*;

pub(super) fn job(name: &str, image: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"namespace": "ns1", "name": name},
        "spec": {"template": {"spec": {
            "restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}}}})
}

fn with_ttl(mut job: Value) -> Value {
    job["spec"]["ttlSecondsAfterFinished"] = 0.into();
    job
}

pub(super) fn annotated(mut object: Value, key: &str, value: &str) -> Value {
    object["metadata"]["annotations"][key] = value.into();
    object
}

pub(super) fn run(name: &str) -> Target<'_> {
    target("batch", "jobs", name)
}

impl AgentFixture {
    /// Waits for a Job with this image, ends it, and deletes it if it has a time to live.
    pub(super) async fn finish(&self, name: &str, image: &str, has_succeeded: bool) {
        let pointer = "/spec/template/spec/containers/0/image";
        let is_it =
            |it: Option<&Value>| it.and_then(|it| it.pointer(pointer)) == Some(&json!(image));
        let live = self.object(run(name), is_it).await.unwrap();
        let types = if has_succeeded {
            ["SuccessCriteriaMet", "Complete"]
        } else {
            ["FailureTarget", "Failed"]
        };
        let conditions = types.map(|it| json!({"type": it, "status": "True", "reason": "Why"}));
        self.set_status(run(name), json!({"conditions": conditions}))
            .await;
        if live["spec"]["ttlSecondsAfterFinished"] == 0 {
            let uid = live["metadata"]["uid"].as_str().unwrap();
            self.spoke.delete(run(name), uid, None).await.unwrap();
        }
    }
}

#[actix::test]
async fn a_job_that_finishes_and_expires_while_the_agent_is_down_does_not_run_again() {
    for strategy in ["Update", "ServerSideApply"] {
        let mut world = AgentFixture::start().await;
        let spec = |image, value| {
            let manifests = [
                with_ttl(job("a", image)),
                config_map("a", json!({"k": value})),
            ];
            let mut spec = with_default(workload(manifests), strategy);
            let configs = spec["manifestConfigs"].as_array_mut().unwrap();
            configs.push(muster_contract::entries::health_request());
            spec
        };
        world.create_work("w", spec("a:1", "1")).await;
        world.settled("w").await;
        assert!(stop(&world.agent, Duration::from_secs(10)).await);
        world.finish("a", "a:1", true).await;
        world.agent = start(world.deps.clone());
        world.object(run("a"), |it| it.is_none()).await;

        world.restart().await;
        world.edit_work("w", spec("a:1", "2")).await;
        world.polls(3).await;
        assert!(has_condition(
            &world.settled("w").await,
            "Progressing",
            "False"
        ));
        assert_eq!(world.get(run("a")).await, None);

        world.edit_work("w", spec("a:2", "2")).await;
        world.finish("a", "a:2", false).await;
        world.object(run("a"), |it| it.is_none()).await;
        world.polls(1).await;
        assert!(has_condition(&world.settled("w").await, "Degraded", "True"));

        // The finalizer of a running Job does not outlast its work.
        world.edit_work("w", spec("a:3", "2")).await;
        world.settled("w").await;
        world.delete_work("w").await;
        world.work_gone("w").await;
        assert_eq!(world.get(run("a")).await, None);
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn a_complete_work_applies_its_next_spec() {
    let world = AgentFixture::start().await;
    let spec = |value: &str| {
        let mut spec = workload([job("a", "a:1"), config_map(value, json!({}))]);
        spec["manifestConfigs"] = json!([{
            "resourceIdentifier": {"group": "batch", "resource": "jobs", "namespace": "ns1", "name": "a"},
            "conditionRules": [{"type": "WellKnownConditions", "condition": "Complete"}]}]);
        spec
    };
    world.create_work("w", spec("v1")).await;
    world.finish("a", "a:1", true).await;
    world
        .work("w", |it| has_condition(it, "Complete", "True"))
        .await;
    world.edit_work("w", spec("v2")).await;
    world.object(cm("v2"), |it| it.is_some()).await;
    world.object(cm("v1"), |it| it.is_none()).await;
    world.end().await;
}

#[actix::test]
async fn an_immutable_change_recreates_on_request_but_never_data() {
    let world = AgentFixture::start().await;
    let spec = |image: &str, mode: &str| {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "ns1", "name": "data"},
            "spec": {"accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}});
        let asks = |it| annotated(it, RECREATE_ANNOTATION, "true");
        let mut long = job("silent", image);
        long["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["x".repeat(5_000)]);
        let all = [asks(with_ttl(job("asks", image))), long, asks(claim)];
        with_default(workload(all), "ServerSideApply")
    };
    world.create_work("w", spec("a:1", "ReadWriteOnce")).await;
    world.settled("w").await;
    world.edit_work("w", spec("a:2", "ReadWriteMany")).await;
    let work = world
        .work("w", |it| has_condition(it, WORK_APPLIED, "False"))
        .await;
    assert_eq!(
        manifest_statuses(&work, WORK_APPLIED),
        ["True", "False", "False"]
    );
    let [job, claim] = [1, 2].map(|at| message(&work, at, WORK_APPLIED));
    assert!(
        job.ends_with("is invalid: spec.template: field is immutable"),
        "{job}"
    );
    assert!(
        claim.contains("not recreated, because it holds data"),
        "{claim}"
    );
    world.finish("asks", "a:2", true).await;
    world
        .event("Recreated", "deleted jobs.batch ns1/asks")
        .await;
    world.end().await;
}

#[actix::test]
async fn hooks_run_in_order_and_a_failed_one_stops_the_rest() {
    let world = AgentFixture::start().await;
    let spec = |version: &str| {
        let hook = |object, events| annotated(object, "helm.sh/hook", events);
        workload([
            hook(job("post", version), "post-install,post-upgrade"),
            config_map("main", json!({"version": version})),
            hook(with_ttl(job("pre", version)), "pre-install,pre-upgrade"),
            hook(job("test", version), "test"),
        ])
    };
    world
        .create_labelled("w", json!({HOOKS_LABEL: "Helm"}), spec("v1"))
        .await;
    let shows = async |expected: [&str; 4], all: &str| {
        let is_it = |it: &_| {
            has_condition(it, WORK_APPLIED, all) && manifest_statuses(it, WORK_APPLIED) == expected
        };
        world.work("w", is_it).await
    };
    let work = shows(["Unknown", "Unknown", "Unknown", "True"], "Unknown").await;
    let applied = muster_api::conditions::find(&status(&work).conditions, WORK_APPLIED).unwrap();
    assert_eq!(applied.reason, "WaitingForHook");
    assert_eq!(world.get(cm("main")).await, None);
    world.finish("pre", "v1", true).await;
    shows(["Unknown", "True", "True", "True"], "Unknown").await;
    world.finish("post", "v1", true).await;
    world.settled("w").await;

    world.edit_work("w", spec("v2")).await;
    world.finish("pre", "v2", false).await;
    let work = shows(["Unknown", "Unknown", "False", "True"], "False").await;
    assert!(work_message(&work, WORK_APPLIED).ends_with("Job ns1/pre: the hook failed: Why"));
    assert_eq!(
        world.get(cm("main")).await.unwrap()["data"]["version"],
        "v1"
    );

    world.edit_work("w", spec("v3")).await;
    world.finish("pre", "v3", true).await;
    world.finish("post", "v3", true).await;
    world.settled("w").await;
    assert_eq!(world.get(run("test")).await, None);
    world.end().await;
}

#[actix::test]
async fn an_object_waits_for_its_crd_without_failing() {
    let world = AgentFixture::start().await;
    // As if the CRD were slow to be established.
    let gone = Fault::Refused(404, "NotFound", "not yet");
    world
        .spoke_gate
        .fail(move |_, path| path.starts_with("/apis/my.domain").then(|| gone.clone()));
    world.create_work("w", super::apply::crd_and_object()).await;
    world
        .work("w", |it| has_condition(it, WORK_APPLIED, "Unknown"))
        .await;
    world.spoke_gate.allow();
    world.settled("w").await;
    world.end().await;
}
