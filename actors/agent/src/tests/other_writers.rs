//! Objects that the server normalises, and that controllers or other sets write, too.

use kube::core::{ApiResource, DynamicObject, GroupVersionKind};

use super::*;

impl AgentFixture {
    /// Patches an object as another field manager.
    async fn merge_as(&self, manager: &str, object: &Value, patch: Value) {
        let gvk = muster_contract::manifest::Gvk::of(object);
        let type_ = ApiResource::from_gvk(&GroupVersionKind::gvk(gvk.group, gvk.version, gvk.kind));
        let client = self.spoke_world.server.client();
        let api = Api::<DynamicObject>::namespaced_with(client, "ns1", &type_);
        let params = PatchParams {
            field_manager: Some(manager.to_owned()),
            ..PatchParams::default()
        };
        let name = object["metadata"]["name"].as_str().unwrap();
        api.patch(name, &params, &Patch::Merge(patch))
            .await
            .unwrap();
    }
}

#[actix::test]
async fn what_a_manifest_omits_survives_and_what_the_server_drops_causes_no_write() {
    for strategy in ["Update", "ServerSideApply"] {
        let mut world = AgentFixture::start().await;
        let web = |image: &str| {
            let mut web = deployment("web");
            web["spec"].as_object_mut().unwrap().remove("replicas");
            web["metadata"]["annotations"] = Value::Null;
            web["spec"]["template"]["spec"] = json!({"hostNetwork": false, "volumes": [],
                "containers": [{"name": "c", "image": image, "env": [{"name": "A", "value": ""}],
                    "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "1000m"}}}]});
            web
        };
        let spec = |image| with_default(workload([web(image)]), strategy);
        world.create_work("w", spec("a:1")).await;
        world.settled("w").await;
        world.spoke_gate.clear();
        let theirs = json!({"metadata": {"annotations": {"revision": "1"}}, "spec": {"replicas": 12,
            "template": {"metadata": {"annotations": {"restartedAt": "now"}}}}});
        world.merge_as("controller", &web(""), theirs).await;
        world.polls(2).await;
        world.restart().await;
        world.polls(2).await;
        assert_eq!(world.spoke_gate.writes(), [], "{strategy}");

        world.edit_work("w", spec("a:2")).await;
        world.settled("w").await;
        let live = world.get(deploy("web")).await.unwrap();
        let template = &live["spec"]["template"];
        assert_eq!(live["spec"]["replicas"], 12, "{strategy}");
        assert_eq!(template["metadata"]["annotations"]["restartedAt"], "now");
        assert_eq!(template["spec"]["containers"][0]["image"], "a:2");

        // A zero value is still enforced.
        let drift = json!({"spec": {"template": {"spec": {"hostNetwork": true}}}});
        world.merge_as("intruder", &web(""), drift).await;
        let text = "work w restored spec.template.spec.hostNetwork, changed by intruder";
        world.event("DriftRepaired", text).await;
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn a_fight_is_reported_backs_off_and_ends() {
    let world = AgentFixture::with(|it| it.poll_interval = Duration::from_secs(30)).await;
    let map = config_map("a", json!({"a": "ours"}));
    world.create_work("w", workload([map.clone()])).await;
    world.settled("w").await;
    world.spoke_gate.clear();
    for _ in 0..200 {
        world
            .merge_as("operator", &map, json!({"data": {"b": "theirs"}}))
            .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let repairs = world.spoke_gate.writes();
    let repairs = repairs
        .iter()
        .filter(|it| it.1.ends_with("configmaps/a"))
        .count();
    assert!((8..=13).contains(&repairs), "{repairs} repairs");
    let fight = work_message(&world.settled("w").await, "Contested");
    assert!(
        fight.starts_with("ConfigMap ns1/a: contested by another writer, and repaired "),
        "{fight}"
    );
    assert!(fight.ends_with("data.b, changed by operator"), "{fight}");

    tokio::time::sleep(Duration::from_secs(900)).await;
    assert_eq!(work_message(&world.settled("w").await, "Contested"), "");
    assert_eq!(world.get(cm("a")).await.unwrap()["data"], map["data"]);
    world.end().await;
}

#[actix::test]
async fn a_warning_stays_in_the_status_until_the_manifest_is_corrected() {
    let mut world = AgentFixture::start().await;
    let mut web = deployment("web");
    web["spec"]["replica"] = 3.into();
    world.create_work("w", workload([web])).await;
    world.settled("w").await;
    world.restart().await;
    world.polls(2).await;
    let warning = work_message(&world.settled("w").await, "Warning");
    assert_eq!(
        warning,
        "Deployment ns1/web: unknown field \"spec.replica\""
    );
    world.edit_work("w", workload([deployment("web")])).await;
    assert_eq!(work_message(&world.settled("w").await, "Warning"), "");
    world.end().await;
}

#[actix::test]
async fn the_later_of_two_sets_reports_a_conflict_and_takes_over_when_the_other_leaves() {
    for strategy in ["Update", "ServerSideApply"] {
        let world = AgentFixture::start().await;
        let spec = |value| with_default(workload([config_map("a", json!({"k": value}))]), strategy);
        world.create_in_set("first", "w1", spec("1")).await;
        world.settled("w1").await;
        world.create_in_set("second", "w2", spec("2")).await;
        let work = world
            .work("w2", |it| has_condition(it, WORK_APPLIED, "False"))
            .await;
        let expected =
            "conflict with set default/first, whose manifest for this object differs at data.k";
        assert!(
            message(&work, 0, WORK_APPLIED).ends_with(expected),
            "{work:?}"
        );
        world.spoke_gate.clear();
        world.polls(5).await;
        assert_eq!(world.spoke_gate.writes(), []);

        world.edit_work("w1", spec("3")).await;
        world.settled("w1").await;
        let before = world.get(cm("a")).await.unwrap();
        assert_eq!(before["data"]["k"], "3");
        world.delete_work("w1").await;
        world.settled("w2").await;
        let after = world.get(cm("a")).await.unwrap();
        assert_eq!(after["data"]["k"], "2");
        assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
        world.end().await;
        tokio::time::resume();
    }
}

#[actix::test]
async fn two_sets_keep_each_others_compatible_fields_and_each_can_drop_its_own() {
    let world = AgentFixture::start().await;
    let spec = |data| with_default(workload([config_map("a", data)]), "ServerSideApply");
    let has = async |data: Value| {
        world.polls(2).await;
        world.spoke_gate.clear();
        world.polls(3).await;
        assert_eq!(world.spoke_gate.writes(), []);
        assert_eq!(world.get(cm("a")).await.unwrap()["data"], data);
    };
    let first = spec(json!({"a": "1", "x": "1"}));
    world.create_in_set("first", "w1", first).await;
    world.settled("w1").await;
    world
        .create_in_set("second", "w2", spec(json!({"b": "2"})))
        .await;
    world.settled("w2").await;
    has(json!({"a": "1", "x": "1", "b": "2"})).await;
    world.edit_work("w1", spec(json!({"a": "3"}))).await;
    world.settled("w1").await;
    has(json!({"a": "3", "b": "2"})).await;
    world.delete_work("w1").await;
    has(json!({"b": "2"})).await;
    world.end().await;
}

#[actix::test]
async fn shared_data_keeps_the_fields_of_a_set_that_leaves() {
    let world = AgentFixture::start().await;
    let spec = |manifest| with_default(workload([manifest]), "ServerSideApply");
    let mut kept = config_map("a", json!({"password": "1"}));
    kept["metadata"]["annotations"] = json!({"muster.dev/keep": "true"});
    world.create_in_set("first", "w1", spec(kept)).await;
    world.settled("w1").await;
    let second = |data| spec(config_map("a", data));
    let both = second(json!({"b": "2", "c": "3"}));
    world.create_in_set("second", "w2", both).await;
    world.settled("w2").await;
    world.delete_work("w1").await;
    world.polls(3).await;
    world.edit_work("w2", second(json!({"b": "4"}))).await;
    world.settled("w2").await;
    let left = world.get(cm("a")).await.unwrap();
    assert_eq!(left["data"], json!({"password": "1", "b": "4"}));
    assert_eq!(left["metadata"]["annotations"]["muster.dev/keep"], "true");
    world.end().await;
}

#[actix::test]
async fn two_works_of_one_set_neither_conflict_nor_fight() {
    let world = AgentFixture::start().await;
    for (name, value) in [("old", "1"), ("new", "2")] {
        let spec = workload([config_map("a", json!({"k": value}))]);
        world.create_in_set("app", name, spec).await;
        world.settled(name).await;
    }
    world.spoke_gate.clear();
    world.polls(3).await;
    assert_eq!(world.spoke_gate.writes(), []);
    assert_eq!(world.get(cm("a")).await.unwrap()["data"]["k"], "2");
    world.delete_work("new").await;
    world
        .object(cm("a"), |it| it.unwrap()["data"]["k"] == "1")
        .await;
    world.end().await;
}

#[actix::test]
async fn another_field_manager_drops_the_keys_of_the_earlier_one() {
    let world = AgentFixture::start().await;
    let spec = |manager: &str, data: &Value| {
        let mut spec = with_default(workload([config_map("a", data.clone())]), "ServerSideApply");
        let settings = json!({"fieldManager": manager});
        spec["manifestConfigs"][0]["updateStrategy"]["serverSideApply"] = settings;
        spec
    };
    world
        .create_work("w", spec("work-agent", &json!({"a": "1", "b": "1"})))
        .await;
    world.settled("w").await;
    for (manager, data) in [
        ("work-agent-x", json!({"a": "2"})),
        ("work-agent", json!({"c": "3"})),
    ] {
        world.edit_work("w", spec(manager, &data)).await;
        world.settled("w").await;
        assert_eq!(world.get(cm("a")).await.unwrap()["data"], data);
    }
    world.end().await;
}

#[actix::test]
async fn a_freeze_lasts_its_length_whatever_the_clock_of_the_hub_says() {
    let world = AgentFixture::start().await;
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "b"}))]))
        .await;
    world.settled("w").await;
    let freeze = async |text: &str| {
        let patch = json!({"metadata": {"annotations": {"muster.dev/frozen-until": text}}});
        world.patch_work("w", patch).await;
    };
    freeze("2000-01-01T00:00:00Z[left=3600]").await;
    world.polls(2).await;
    world
        .merge(cm("cm1"), json!({"data": {"a": "hotfix"}}))
        .await;
    world.polls(3).await;
    assert_eq!(world.get(cm("cm1")).await.unwrap()["data"]["a"], "hotfix");
    freeze("2999-01-01T00:00:00Z[left=1]").await;
    world.polls(2).await;
    #[allow(
        clippy::disallowed_methods,
        reason = "a freeze follows the wall clock, which is not paused"
    )]
    std::thread::sleep(std::time::Duration::from_secs(1));
    eventually(
        || world.get(cm("cm1")),
        |it| it.as_ref().is_some_and(|it| it["data"]["a"] == "b"),
    )
    .await;
}

#[actix::test]
async fn a_generation_that_a_webhook_has_made_is_not_reported_unseen() {
    let world = AgentFixture::start().await;
    let with_new_spec = |work: &mut Value| work["metadata"]["generation"] = json!(2);
    world.hub_gate.fail(move |method, path| {
        let is_finalizer = method == http::Method::PATCH && path.ends_with("/manifestworks/w");
        is_finalizer.then_some(Fault::Rewritten(with_new_spec))
    });
    world
        .create_work("w", workload([config_map("cm1", json!({"a": "b"}))]))
        .await;
    let work = world
        .work("w", |it| has_condition(it, WORK_APPLIED, "True"))
        .await;
    let conditions = &status(&work).conditions;
    assert!(
        conditions
            .iter()
            .all(|it| it.observed_generation == Some(1)),
        "{conditions:?}"
    );
    world.end().await;
}
