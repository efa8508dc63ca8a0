//! An application is installed, stays quiet, upgrades, rolls back and is deleted.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::fixture::{delivered, existing, has, idle_writes, shop};
use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_bed![an_application_lives_its_whole_life];
    stories.extend(once![
        a_large_application_survives_the_crd_of_ocm,
        printed_objects_can_be_applied_by_another_tool,
        a_canary_and_a_dependency_go_first,
    ]);
    stories
}

const APPLY: &str = "apply shop -f - --wait --timeout 4m";
const LARGE: usize = 300_000;

async fn an_application_lives_its_whole_life(
    servers: Arc<Servers>,
    mut setup: Setup<'static>,
) -> Result<()> {
    setup.agent_settings = "feedback.poll_interval = '1s'";
    // The garbage collector deletes the placement of a set.
    if setup.hub == HubKind::Kubernetes {
        setup.hub = HubKind::Controlled;
    }
    let mut bed = Bed::start(&servers, setup).await?;
    let name = &unique_name("shop");
    let first = format!("{APPLY} -l name={EDGE} --target-namespace {name}");
    let printed = bed
        .exits(0, &first, &shop(name, "v1", "web:1", LARGE))
        .await?;
    let expected = [
        "created: 11 objects in 3 works",
        "left out the Helm hook Pod smoke (test)",
    ];
    has(&printed, &expected)?;

    // What autoscalers and the application itself do.
    let core = format!("/api/v1/namespaces/{name}");
    let web = bed.live(
        &format!("/apis/apps/v1/namespaces/{name}/deployments"),
        "web",
    );
    let keys = bed.live(&format!("{core}/secrets"), "keys");
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let webhook = bed.live(webhooks, name);
    web.merge(json!({"spec": {"replicas": 3}})).await?;
    keys.merge(json!({"data": {"key": "a2V5"}})).await?;
    let ca = json!([{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "Y2E="}]);
    bed.cluster()
        .rest()
        .json_patch(webhook.path(), &ca)
        .await?
        .ok()?;
    let runs = async |image: &str| {
        let live = web.get().await?;
        let pod = &live["spec"]["template"]["spec"];
        ensure!(
            pod["containers"][0]["image"] == image && live["spec"]["replicas"] == 3,
            "{live}"
        );
        ensure!(pod["volumes"][0]["secret"]["defaultMode"] == 0o400, "{pod}");
        ensure!(keys.get().await?["data"]["key"] == "a2V5");
        ensure!(webhook.get().await?["webhooks"][0]["clientConfig"]["caBundle"] == "Y2E=");
        Ok(())
    };

    let printed = bed
        .exits(0, APPLY, &shop(name, "v1", "web:1", LARGE))
        .await?;
    has(&printed, &["unchanged"])?;
    let writes = idle_writes(&bed, Duration::from_secs(5)).await?;
    ensure!(writes.is_empty(), "{writes:#?}");
    bed.stop_agent(EDGE).await?;
    bed.start_agent(EDGE).await?;
    runs("web:1").await?;

    // Both CRDs now fit into the first work, so every other object moves.
    let tills = format!("tills.{name}.example.com");
    let tills = bed.live(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        &tills,
    );
    let uids = async || {
        let both = [web.get().await?, tills.get().await?];
        anyhow::Ok(both.map(|it| it["metadata"]["uid"].clone()))
    };
    let before = uids().await?;
    let printed = bed.exits(0, APPLY, &shop(name, "v2", "web:2", 0)).await?;
    has(&printed, &["configured: 11 objects in 1 work"])?;
    runs("web:2").await?;
    let rules = |version| bed.live(&format!("{core}/configmaps"), &format!("rules-{version}"));
    rules("v2")
        .has_data(json!({"match": "=", "replacement": "${1}"}))
        .await?;
    rules("v1").disappears().await?;
    let jobs = format!("/apis/batch/v1/namespaces/{name}/jobs");
    let migrate = bed.live(&jobs, "migrate").get().await?;
    ensure!(migrate.to_string().contains("migrate:v2") && migrate["status"]["succeeded"] == 1);
    let announced = bed.creations(&format!("{jobs}/announce?"))?;
    ensure!(announced == 2, "{announced} runs for two versions");

    let printed = bed
        .exits(3, APPLY, &shop(name, "v3", "web:missing", LARGE))
        .await?;
    has(&printed, &["ImagePullBackOff", "rolled back"])?;
    runs("web:2").await?;
    ensure!(uids().await? == before, "an object was deleted");

    let all = delivered(&bed).await?;
    ensure!(all.len() >= 11, "{all:#?}");
    bed.exits(0, "delete shop --timeout 4m", "").await?;
    let left = existing(&bed, &all).await?;
    ensure!(left.is_empty(), "{left:#?}");
    eventually(LIMIT, "the hub to be empty", || async {
        let kinds = "get mwrs,placements,controllerrevisions,manifestworks -A -o name";
        let left = bed.kubectl(kinds, "").await?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
    .await
}

/// Removes what muster adds to the spec from the hub's CRD.
async fn use_crd_of_ocm(bed: &Bed) -> Result<()> {
    let rest = bed.hub_rest().await?;
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/\
        manifestworkreplicasets.work.open-cluster-management.io";
    let mut crd = rest.get(path).await?.ok()?;
    let fields = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
    let fields = crd.pointer_mut(fields).and_then(Value::as_object_mut);
    let upstream = [
        "manifestWorkTemplate",
        "placementRefs",
        "cascadeDeletionPolicy",
    ];
    fields
        .context("no fields")?
        .retain(|name, _| upstream.contains(&&**name));
    rest.put(path, &crd).await?.ok()?;
    let sets = "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/\
        manifestworkreplicasets?dryRun=All";
    let mut probe = crate::stories::rollouts::rollout::set(&json!([]));
    probe["spec"]["hooks"] = "Helm".into();
    eventually(LIMIT, "the CRD to prune", || async {
        ensure!(rest.post(sets, &probe).await?.created()?["spec"]["hooks"].is_null());
        Ok(())
    })
    .await
}

async fn a_large_application_survives_the_crd_of_ocm(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let bed = Bed::start(&servers, setup).await?;
    use_crd_of_ocm(&bed).await?;
    let name = &unique_name("shop");
    let first = format!("{APPLY} --all-clusters --target-namespace {name} --on-failure stop");
    bed.exits(0, &first, &shop(name, "v1", "web:1", LARGE))
        .await?;
    // Only the last part changes.
    bed.exits(0, APPLY, &shop(name, "v1", "web:2", LARGE))
        .await?;
    let web = bed.live(
        &format!("/apis/apps/v1/namespaces/{name}/deployments"),
        "web",
    );
    has(&web.get().await?.to_string(), &["web:2"])?;
    let annotations = bed
        .kubectl("get mwrs shop -o jsonpath={.metadata.annotations}", "")
        .await?;
    has(
        &annotations,
        &[
            r#"/onFailure":"Stop""#,
            r#"/hooks":"Helm""#,
            "/parts",
            "/massRemoval",
        ],
    )?;
    let printed = bed
        .exits(0, "diff shop -f -", &shop(name, "v1", "web:2", LARGE))
        .await?;
    has(&printed, &["(edge): no changes"])
}

async fn printed_objects_can_be_applied_by_another_tool(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let bed = Bed::start(&servers, setup).await?;
    let name = &unique_name("shop");
    let line =
        format!("apply shop -f - --all-clusters --target-namespace {name} -o yaml --show-secrets");
    let objects = bed
        .run(&line, &shop(name, "v1", "web:1", LARGE))
        .await?
        .stdout;
    // For Argo CD. `recipes` has Flux apply and prune such objects.
    has(&objects, &["Prune=false"])?;
    has(
        &bed.exits(1, "diff shop -f -", &objects).await?,
        &["first: create"],
    )?;
    bed.kubectl("apply --server-side -f -", &objects).await?;
    bed.exits(0, "rollout status shop --timeout 4m", "").await?;
    let exported = bed.kubectl("get mwrs,placements -o yaml", "").await?;
    has(
        &bed.exits(0, "diff mwrs shop -f -", &exported).await?,
        &["no changes"],
    )?;
    has(
        &bed.exits(2, "apply shop -f -", &exported).await?,
        &["this is the set itself"],
    )
}

async fn a_canary_and_a_dependency_go_first(servers: Arc<Servers>) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Kube).await?;
    bed.register("early").await?;
    bed.start_agent("early").await?;
    let namespace = bed.cluster().namespace().await?;
    let map = |name| format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}");
    let flags = format!("-f - --all-clusters --target-namespace {namespace}");
    let gate = r#"--gate {"type":"Manual","after":"canray"}"#;
    let mistyped = format!("apply web {flags} --canary name=early {gate}");
    has(
        &bed.exits(2, &mistyped, &map("web")).await?,
        &["there is no group \"canray\""],
    )?;
    let mistyped = format!("apply web {flags} --canary name=first --gate manual");
    has(
        &bed.exits(1, &mistyped, &map("web")).await?,
        &["--canary matches none", "no gate would hold"],
    )?;
    let line = format!("apply web {flags} --canary name=early --gate manual --depends-on db");
    has(
        &bed.exits(3, &format!("{line} --wait --timeout 2s"), &map("web"))
            .await?,
        &["created"],
    )?;
    let clusters = "get manifestworks -A -o jsonpath={.items[*].metadata.namespace}";
    ensure!(bed.kubectl(clusters, "").await?.is_empty());

    bed.exits(
        0,
        &format!("apply db {flags} --wait --timeout 2m"),
        &map("db"),
    )
    .await?;
    eventually(LIMIT, "the rollout to reach the gate", || async {
        let gate = "get mwrs web -o jsonpath={.status.rollout.gate.type}";
        ensure!(bed.kubectl(gate, "").await? == "Manual");
        Ok(())
    })
    .await?;
    let web = bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), "web");
    web.is_absent().await?;
    bed.exits(0, "rollout approve web", "").await?;
    web.appears().await.map(drop)
}
