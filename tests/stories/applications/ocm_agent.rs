//! The promises about data hold in a cluster that runs OCM's agent.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{DEFINITIONS, uid};
use super::fixture::{App, WAIT, has};
use super::keys::database;
use super::leaving::write;
use crate::support::bed::{EDGE, HubKind};
use crate::support::live::LIMIT;
use crate::support::manifests::{
    annotated, bulk, claim, collection, config_map, definition, deployment, documents, object,
    secret,
};
use crate::support::ocm_agent::OcmAgent;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        an_update_keeps_what_others_have_written_and_a_deletion_keeps_data,
        a_first_release_that_fails_loses_no_namespace,
        a_deletion_that_would_lose_data_needs_a_yes,
        the_object_of_a_stranger_needs_a_takeover,
        a_set_that_is_written_by_hand_leaves_a_stranger_alone,
        what_the_agent_cannot_check_or_run_is_refused,
        a_key_stays_and_a_new_installation_does_not_replace_it,
        a_key_in_a_set_of_its_own_is_neither_replaced_nor_deleted,
        a_set_that_adopts_everything_needs_no_takeover,
        a_workload_is_judged_by_its_feedback,
        an_object_that_was_never_applied_is_surveyed_again,
        a_set_that_is_written_by_hand_replaces_no_key_that_it_finds,
        a_first_release_that_takes_over_is_judged,
        going_back_deletes_nothing_that_was_taken_over,
        a_key_moves_between_the_works_of_its_set,
        a_release_succeeds_after_a_switch_back,
        a_hub_on_kubernetes_surveys_with_stubs_that_no_cluster_accepts,
        a_switch_back_brings_the_orphaning_rules_into_force,
        a_deletion_right_after_a_switch_back_keeps_data,
        a_deletion_before_the_first_report_after_a_switch_back_keeps_data,
        a_release_is_judged_after_a_switch_there_and_back,
        no_work_writes_an_object_whose_resource_the_hub_cannot_guess,
        a_rollback_restores_a_replaced_key_and_names_an_added_one,
    ]
}

async fn start(servers: &Servers) -> Result<(App, OcmAgent)> {
    switch(App::start(servers).await?).await
}

async fn switch(mut app: App) -> Result<(App, OcmAgent)> {
    app.bed.stop_agent(EDGE).await?;
    // OCM's work agent sends no heartbeats.
    app.bed.kubectl("delete leases -n edge --all", "").await?;
    let (hub, spoke) = (app.bed.hub_rest().await?, app.bed.cluster().rest());
    let agent = OcmAgent::start(hub, EDGE, spoke.clone());
    Ok((app, agent))
}

async fn an_update_keeps_what_others_have_written_and_a_deletion_keeps_data(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (secret, data) = (object("v1", "Secret", "keys"), claim("data"));
    let marked = annotated(config_map("marked", ""), "muster.dev/keep", "true");
    let release = |image| {
        [
            secret.clone(),
            data.clone(),
            marked.clone(),
            deployment("web", image),
        ]
    };
    let web = app.live(&deployment("web", ""));
    app.apply(WAIT, &release("web:1")).await?;
    app.live(&secret)
        .merge(json!({"data": {"key": "eA=="}}))
        .await?;
    app.live(&data)
        .merge(json!({"spec": {"volumeName": "bound"}}))
        .await?;
    web.merge(json!({"spec": {"replicas": 3}})).await?;

    app.apply(WAIT, &release("web:2")).await?;
    ensure!(app.live(&secret).get().await?["data"]["key"] == "eA==");
    let spec = web.get().await?["spec"].take();
    ensure!(
        spec["replicas"] == 3 && spec.to_string().contains("web:2"),
        "{spec}"
    );

    app.bed.exits(0, "delete app", "").await?;
    web.disappears().await?;
    uid(&app.live(&data)).await?;
    uid(&app.live(&marked)).await.map(drop)
}

async fn a_first_release_that_fails_loses_no_namespace(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let theirs = app.live(&claim("theirs"));
    theirs.create(&claim("theirs")).await?;
    let (good, mut invalid) = (config_map("good", ""), config_map("invalid", ""));
    invalid["data"] = json!({"no key": ""});
    let namespace = object("v1", "Namespace", &app.namespace);
    app.apply("", &[namespace, good.clone(), invalid]).await?;
    let has_report = |it: &Value| it["status"]["conditions"].is_array();
    app.works("be reported", |all| {
        !all.is_empty() && all.iter().all(has_report)
    })
    .await?;
    app.live(&good).appears().await?;

    app.bed.exits(0, "delete app", "").await?;
    app.live(&good).disappears().await?;
    uid(&app.bed.live("/api/v1/namespaces", &app.namespace)).await?;
    uid(&theirs).await.map(drop)
}

async fn a_deletion_that_would_lose_data_needs_a_yes(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (all, data) = (
        [config_map("map", ""), claim("data")],
        app.live(&claim("data")),
    );
    // The protection comes without a release, so the work gets no orphaning rules.
    app.apply(&format!("{WAIT} --protect-data=false"), &all)
        .await?;
    app.apply(&format!("{WAIT} --protect-data"), &all).await?;
    let is_protected = |it: &Value| it["metadata"]["labels"]["muster.dev/protect-data"] == "true";
    app.works("be protected", |all| all.iter().all(is_protected))
        .await?;

    for (line, input) in [
        ("delete app", String::new()),
        ("apply app -f -", documents(&all[..1])),
    ] {
        let printed = app.bed.exits(1, line, &input).await?;
        has(
            &printed,
            &["cannot keep this data", "/data: delete", "--yes"],
        )?;
        uid(&data).await?;
    }
    app.bed.exits(0, "delete app --yes", "").await?;
    data.disappears().await
}

async fn the_object_of_a_stranger_needs_a_takeover(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (theirs, mine) = (config_map("shared", "theirs"), config_map("shared", "mine"));
    let map = app.live(&theirs);
    map.create_as("workflow-controller", &theirs).await?;
    app.apply(WAIT, &[config_map("own", "")]).await?;
    let all = [config_map("own", ""), mine];
    let printed = app.bed.exits(1, "apply app -f -", &documents(&all)).await?;
    has(
        &printed,
        &["did not create ConfigMap", "/shared", "--take-over"],
    )?;
    map.has_data(json!({"text": "theirs"})).await?;
    app.apply(&format!("{WAIT} --take-over"), &all).await?;
    map.has_data(json!({"text": "mine"})).await.map(drop)
}

async fn a_set_that_is_written_by_hand_leaves_a_stranger_alone(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (own, mine) = (config_map("own", ""), config_map("shared", "mine"));
    let map = app.live(&mine);
    (map.create_as("workflow-controller", &config_map("shared", "theirs"))).await?;
    let both = [own.clone(), mine];
    let is_refused = async || {
        eventually(LIMIT, "the refusal", || async {
            let set = app.bed.kubectl("get mwrs app -o json", "").await?;
            has(&set, &["did not create ConfigMap", "/shared"])
        })
        .await?;
        map.has_data(json!({"text": "theirs"})).await
    };

    // The first work of a cluster, whose agent the hub does not know yet.
    write(&app, &[EDGE], &both, json!([])).await?;
    is_refused().await?;
    app.live(&own).is_absent().await?;
    write(&app, &[EDGE], &both[..1], json!([])).await?;
    app.bed.exits(0, "rollout status app", "").await?;
    uid(&app.live(&own)).await?;

    write(&app, &[EDGE], &both, json!([])).await?;
    is_refused().await?;
    // A policy that is stricter than the default is no permission.
    let never = r#"patch mwrs app --type merge -p {"spec":{"adoptionPolicy":"Never"}}"#;
    app.bed.kubectl(never, "").await?;
    app.bed
        .exits(3, "rollout status app --timeout 8s", "")
        .await?;
    is_refused().await?;
    app.bed.kubectl("delete mwrs app", "").await?;
    app.live(&own).disappears().await?;
    map.has_data(json!({"text": "theirs"})).await?;

    let id = json!({"resource": "configmaps", "namespace": app.namespace, "name": "shared"});
    let permission = json!([{"resourceIdentifier": id, "updateStrategy": {"type": "Update"}}]);
    write(&app, &[EDGE], &both, permission).await?;
    map.has_data(json!({"text": "mine"})).await?;
    app.live(&own).appears().await.map(drop)
}

async fn a_key_stays_and_a_new_installation_does_not_replace_it(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let chart = |password| [secret("db", password), claim("data"), database()];
    let (key, first) = (app.live(&secret("db", "")), json!({"password": "b25l"}));
    app.apply(WAIT, &chart("one")).await?;
    app.apply(&format!("{WAIT} --yes"), &chart("one")[..2])
        .await?;
    app.bed.exits(0, "delete app", "").await?;
    app.live(&database()).disappears().await?;

    for flags in ["", " --take-over"] {
        let line = format!(
            "apply app -f - --all-clusters --target-namespace {}{flags}",
            app.namespace
        );
        let printed = app.bed.exits(1, &line, &documents(&chart("two"))).await?;
        has(&printed, &["--keep-values", "--replace-secret"])?;
    }
    app.apply(&format!("{WAIT} --keep-values db"), &chart("two"))
        .await?;
    key.has_data(first).await?;
    app.apply(&format!("{WAIT} --replace-secret db"), &chart("two"))
        .await?;
    key.has_data(json!({"password": "dHdv"})).await.map(drop)
}

async fn a_key_in_a_set_of_its_own_is_neither_replaced_nor_deleted(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (key, own) = (app.live(&secret("db", "")), config_map("own", ""));
    let login = |password| [secret("db", password), own.clone()];
    app.apply(WAIT, &login("one")).await?;
    let namespace = &app.namespace;
    let line = format!("apply data -f - --all-clusters --target-namespace {namespace} {WAIT}");
    let data = documents(&[claim("data"), database()]);
    app.bed.exits(0, &line, &data).await?;

    let printed = (app
        .bed
        .exits(1, "apply app -f -", &documents(&login("two"))))
    .await?;
    has(&printed, &["--keep-values", "--replace-secret"])?;
    app.bed.exits(0, "delete app", "").await?;
    app.live(&own).disappears().await?;
    key.has_data(json!({"password": "b25l"})).await.map(drop)
}

async fn a_set_that_adopts_everything_needs_no_takeover(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (own, mine) = (config_map("own", ""), config_map("shared", "mine"));
    let map = app.live(&mine);
    (map.create_as("workflow-controller", &config_map("shared", "theirs"))).await?;
    app.apply(WAIT, std::slice::from_ref(&own)).await?;
    let always = r#"patch mwrs app --type merge -p {"spec":{"adoptionPolicy":"Always"}}"#;
    app.bed.kubectl(always, "").await?;
    app.apply(WAIT, &[own, mine]).await?;
    map.has_data(json!({"text": "mine"})).await.map(drop)
}

async fn what_the_agent_cannot_check_or_run_is_refused(servers: Arc<Servers>) -> Result<()> {
    let (app, agent) = start(&servers).await?;
    let own = config_map("own", "");
    app.apply(WAIT, std::slice::from_ref(&own)).await?;
    let mut job = annotated(
        object("batch/v1", "Job", "migrate"),
        "helm.sh/hook",
        "pre-upgrade",
    );
    job["spec"] = json!({"template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "main", "image": "task:1"}]}}});
    let apply = async |added: Value| {
        let input = documents(&[own.clone(), added]);
        app.bed.exits(1, "apply app -f -", &input).await
    };
    has(&apply(job).await?, &["cannot run the hook", "--no-hooks"])?;
    drop(agent);
    has(
        &apply(config_map("added", "")).await?,
        &["does not say which exist"],
    )
}

async fn a_workload_is_judged_by_its_feedback(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    app.apply(WAIT, &[deployment("web", "web:1")]).await?;
    let mut bad = deployment("web", "web:2");
    bad["spec"]["minReadySeconds"] = 500.into();
    let line = "apply app -f - --wait --progress-deadline 15s --min-success-time 0s";
    let printed = app.bed.exits(3, line, &documents(&[bad])).await?;
    has(&printed, &["rolled back to revision 1", "Deployment"])
}

async fn an_object_that_was_never_applied_is_surveyed_again(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (mine, mut invalid) = (config_map("shared", "mine"), config_map("shared", ""));
    invalid["data"] = json!({"no key": ""});
    app.apply("", &[invalid]).await?;
    let has_failed = |it: &Value| {
        let conditions = it["status"]["conditions"].as_array();
        conditions.is_some_and(|all| {
            all.iter()
                .any(|it| it["type"] == "Applied" && it["status"] == "False")
        })
    };
    app.works("fail", |all| all.iter().any(has_failed)).await?;
    let map = app.live(&mine);
    (map.create_as("workflow-controller", &config_map("shared", "theirs"))).await?;
    let printed = app
        .bed
        .exits(
            3,
            "apply app -f - --wait --timeout 10s",
            &documents(&[mine]),
        )
        .await?;
    has(&printed, &["did not create ConfigMap", "/shared"])?;
    map.has_data(json!({"text": "theirs"})).await.map(drop)
}

async fn a_set_that_is_written_by_hand_replaces_no_key_that_it_finds(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let with = |value: &str| {
        let mut key = object("v1", "Secret", "key");
        key["data"] = json!({"password": value});
        key
    };
    let key = app.live(&with(""));
    key.create_as("work-agent", &with("b2xk")).await?;
    write(&app, &[EDGE], &[with("bmV3")], json!([])).await?;
    eventually(LIMIT, "the refusal", || async {
        let set = app.bed.kubectl("get mwrs app -o json", "").await?;
        has(
            &set,
            &["may be the key to a claim", "muster.dev/replace-values"],
        )
    })
    .await?;
    key.has_data(json!({"password": "b2xk"})).await?;
    let asked = annotated(with("bmV3"), "muster.dev/replace-values", "true");
    write(&app, &[EDGE], &[asked], json!([])).await?;
    key.has_data(json!({"password": "bmV3"})).await.map(drop)
}

async fn a_first_release_that_takes_over_is_judged(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let mut bad = deployment("web", "web:1");
    bad["spec"]["minReadySeconds"] = 500.into();
    app.apply("--take-over", &[bad]).await?;
    eventually(LIMIT, "the Deployment to be named", || async {
        let set = app.bed.kubectl("get mwrs app -o json", "").await?;
        has(&set, &[&format!("Deployment {}/web", app.namespace)])
    })
    .await
}

async fn going_back_deletes_nothing_that_was_taken_over(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let (own, mine) = (config_map("own", ""), config_map("shared", "mine"));
    let map = app.live(&mine);
    (map.create_as("workflow-controller", &config_map("shared", "theirs"))).await?;
    app.apply(WAIT, std::slice::from_ref(&own)).await?;
    (app.apply(&format!("{WAIT} --take-over"), &[own, mine])).await?;
    app.bed.exits(0, "rollout undo app", "").await?;
    eventually(LIMIT, "the refusal", || async {
        let set = app.bed.kubectl("get mwrs app -o json", "").await?;
        has(&set, &["would delete ConfigMap", "/shared"])
    })
    .await?;
    uid(&map).await.map(drop)
}

async fn a_key_moves_between_the_works_of_its_set(servers: Arc<Servers>) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let small = [secret("db", "one"), config_map("own", "")];
    app.apply(WAIT, &small).await?;
    (app.apply(WAIT, &[&small[..], &bulk("app", 2)].concat())).await?;
    let key = app.live(&small[0]);
    key.has_data(json!({"password": "b25l"})).await.map(drop)
}

async fn a_release_succeeds_after_a_switch_back(servers: Arc<Servers>) -> Result<()> {
    let app = App::start(&servers).await?;
    let release = |image| [secret("db", "one"), deployment("web", image)];
    app.apply(WAIT, &release("web:1")).await?;
    let (app, _agent) = switch(app).await?;
    app.apply(WAIT, &release("web:2")).await
}

async fn a_hub_on_kubernetes_surveys_with_stubs_that_no_cluster_accepts(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start_on(&servers, HubKind::Kubernetes).await?;
    // Kubernetes drops these from the manifests in a set.
    let mut first = config_map("first", "");
    first["metadata"]["annotations"] = json!({});
    app.apply(WAIT, std::slice::from_ref(&first)).await?;
    let diff = app
        .bed
        .exits(0, "diff app -f -", &first.to_string())
        .await?;
    ensure!(!diff.contains("rollout of"), "{diff}");

    let (app, _agent) = switch(app).await?;
    let all = [first, config_map("second", "")];
    app.apply(WAIT, &all).await?;
    app.live(&all[1]).appears().await?;

    let stub =
        |it: &Value| muster_work::survey::spec(&[it], &[])["workload"]["manifests"][0].take();
    let (rest, maps) = (
        app.bed.cluster().rest(),
        collection(&all[0], &app.namespace),
    );
    let created = rest.post(&maps, &stub(&config_map("third", ""))).await?;
    ensure!(created.code >= 400, "{}", created.code);
    let mut update = stub(&all[0]);
    let live = app.live(&all[0]).get().await?;
    update["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    let updated = rest.put(&format!("{maps}/first"), &update).await?;
    ensure!(updated.code == 422, "{}", updated.code);
    Ok(())
}

async fn a_switch_back_brings_the_orphaning_rules_into_force(servers: Arc<Servers>) -> Result<()> {
    let app = App::start(&servers).await?;
    let data = annotated(claim("data"), "muster.dev/health", "ignore");
    app.apply(WAIT, &[config_map("own", ""), data]).await?;
    let (app, _agent) = switch(app).await?;
    // An agent that may only read leaves the work as the owner of the claim.
    let writes = |it: &Value| {
        it["metadata"]["annotations"]["muster.dev/safeguard"] == "DeleteOption"
            && it["status"]["conditions"][0]["observedGeneration"] == it["metadata"]["generation"]
    };
    app.works("let the agent write", |all| all.iter().all(writes))
        .await?;
    has(
        &app.bed.exits(0, "delete app --dry-run", "").await?,
        &["/data: keep"],
    )
}

async fn a_deletion_right_after_a_switch_back_keeps_data(servers: Arc<Servers>) -> Result<()> {
    let app = App::start(&servers).await?;
    let data = annotated(claim("data"), "muster.dev/health", "ignore");
    let all = [config_map("own", ""), data, secret("db", "one"), database()];
    app.apply(WAIT, &all).await?;
    // The pause keeps the hub from giving the work what OCM's agent needs.
    app.bed.exits(0, "rollout pause app", "").await?;
    let (app, _agent) = switch(app).await?;
    let is_taken = |it: &Value| {
        let conditions = it["status"]["conditions"].to_string();
        conditions.contains("AppliedManifestWorkComplete")
    };
    app.works("have OCM's agent", |all| all.iter().all(is_taken))
        .await?;

    app.bed.kubectl("delete mwrs app", "").await?;
    app.live(&all[0]).disappears().await?;
    for kept in &all[1..3] {
        let live = app.live(kept).get().await?;
        ensure!(live["metadata"]["deletionTimestamp"].is_null(), "{live}");
    }
    Ok(())
}

async fn a_deletion_before_the_first_report_after_a_switch_back_keeps_data(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut app = App::start(&servers).await?;
    let data = annotated(claim("data"), "muster.dev/health", "ignore");
    let all = [config_map("own", ""), data, secret("db", "one"), database()];
    app.apply(WAIT, &all).await?;
    app.bed.stop_agent(EDGE).await?;
    let (hub, spoke) = (app.bed.hub_rest().await?, app.bed.cluster().rest());
    let _agent = OcmAgent::start_mute(hub, EDGE, spoke.clone());
    let is_seen = |it: &Value| it["metadata"]["labels"]["seen"].is_string();
    app.live(&all[0]).is("be seen", is_seen).await?;

    app.bed.kubectl("delete mwrs app", "").await?;
    app.works("be gone", <[Value]>::is_empty).await?;
    app.live(&all[0]).is_absent().await?;
    for kept in &all[1..3] {
        let live = app.live(kept).get().await?;
        ensure!(live["metadata"]["deletionTimestamp"].is_null(), "{live}");
    }
    Ok(())
}

async fn a_release_is_judged_after_a_switch_there_and_back(servers: Arc<Servers>) -> Result<()> {
    let (mut app, agent) = start(&servers).await?;
    app.apply(WAIT, &[deployment("web", "web:1")]).await?;
    drop(agent);
    app.bed.start_agent(EDGE).await?;
    let is_ours = |it: &Value| it["status"].to_string().contains("AnnotationsFollowed");
    app.works("have muster's agent", |all| all.iter().all(is_ours))
        .await?;
    let (app, _agent) = switch(app).await?;
    let mut bad = deployment("web", "web:2");
    bad["spec"]["minReadySeconds"] = 500.into();
    app.apply("", &[bad]).await?;
    eventually(LIMIT, "the Deployment to be named", || async {
        let set = app.bed.kubectl("get mwrs app -o json", "").await?;
        has(&set, &[&format!("Deployment {}/web", app.namespace)])
    })
    .await
}

async fn no_work_writes_an_object_whose_resource_the_hub_cannot_guess(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start(&servers).await?;
    let group = format!("{}.example.com", app.namespace);
    let mut crd = definition(
        &group,
        &json!({"type": "object", "properties": {"data": {"type": "string"}}}),
    );
    crd["metadata"]["name"] = format!("mice.{group}").into();
    crd["spec"]["names"] = json!({"kind": "Mouse", "plural": "mice"});
    app.bed.live(DEFINITIONS, "").create(&crd).await?;
    let mouse = |name: &str, data: &str| {
        let mut mouse = object(&format!("{group}/v1"), "Mouse", name);
        mouse["data"] = data.into();
        mouse
    };
    let (stranger, own) = (mouse("stranger", "theirs"), mouse("own", "mine"));
    let live = app.live(&stranger);
    eventually(LIMIT, "the CRD", || live.create_as("kubectl", &stranger)).await?;

    // muster's agent gets the same first work, and sees the manifest as it was written.
    app.apply(WAIT, std::slice::from_ref(&own)).await?;
    app.live(&own).has_data(json!("mine")).await?;
    app.bed.exits(0, "diff app -f -", &own.to_string()).await?;
    app.bed.exits(0, "delete app --yes", "").await?;

    let (app, _agent) = switch(app).await?;
    let is_refused = async || {
        eventually(LIMIT, "the refusal", || async {
            let set = app.bed.kubectl("get mwrs app -o json", "").await?;
            has(&set, &["muster.dev/resource: mice"])
        })
        .await
    };
    write(&app, &[EDGE], &[mouse("stranger", "mine")], json!([])).await?;
    is_refused().await?;
    ensure!(live.get().await?["data"] == "theirs");

    // No rule would keep it, so a takeover does not help.
    let always = r#"patch mwrs app --type merge -p {"spec":{"adoptionPolicy":"Always"}}"#;
    app.bed.kubectl(always, "").await?;
    let wait = "rollout status app --timeout 8s";
    app.bed.exits(3, wait, "").await?;
    is_refused().await?;
    let named = annotated(mouse("stranger", "mine"), "muster.dev/resource", "mice");
    write(&app, &[EDGE], &[named], json!([])).await?;
    live.has_data(json!("mine")).await?;
    app.bed.exits(0, "delete app", "").await?;
    uid(&live).await.map(drop)
}

async fn a_rollback_restores_a_replaced_key_and_names_an_added_one(
    servers: Arc<Servers>,
) -> Result<()> {
    let (app, _agent) = start(&servers).await?;
    let chart = |password, web| vec![secret("db", password), claim("data"), database(), web];
    app.apply(WAIT, &chart("one", deployment("web", "web:1")))
        .await?;
    let mut bad = deployment("web", "web:2");
    bad["spec"]["minReadySeconds"] = 500.into();
    let with_token = |web| [chart("two", web), vec![secret("token", "a")]].concat();
    let line =
        "apply app -f - --replace-secret db --wait --progress-deadline 15s --min-success-time 0s";
    let printed = (app.bed.exits(3, line, &documents(&with_token(bad)))).await?;
    has(&printed, &["rolled back to revision 1"])?;
    let key = app.live(&secret("db", ""));
    key.has_data(json!({"password": "b25l"})).await?;

    let good = documents(&with_token(deployment("web", "web:3")));
    let printed = app.bed.exits(1, line, &good).await?;
    has(&printed, &["--keep-values token"])?;
    let line = format!("{line} --keep-values token");
    app.bed.exits(0, &line, &good).await?;
    key.has_data(json!({"password": "dHdv"})).await.map(drop)
}
