//! The values of Secrets reach their clusters, and nothing that a viewer can read.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::fixture::{CANARY, Site, on_each_hub, path, reports, set};
use crate::support::bed::{EDGE, HubKind};
use crate::support::docs::{Shell, section};
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = once![a_reference_waits_until_a_policy_has_checked_its_author];
    stories.extend(on_each_hub![
        a_secret_is_shipped_rolled_back_and_deleted_unseen,
        a_reference_follows_its_secret,
        values_in_a_template_stay_out_of_errors_and_revisions,
    ]);
    stories
}

const SETS: &str = "manifestworkreplicasets";

pub(super) fn secret(version: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"},
        "stringData": {"password": format!("{}-{version}", CANARY[0])}})
}

/// Waits until the cluster's Secret has this version.
pub(super) async fn has(site: &Site, version: &str) -> Result<()> {
    let password = BASE64_STANDARD.encode(format!("{}-{version}", CANARY[0]));
    site.on_edge("secrets", "db")
        .has_data(json!({"password": password}))
        .await
        .map(drop)
}

/// Fails if a value is in these kinds on the hub, in a status of a work, or in what commands print.
async fn is_unseen(site: &Site, kinds: &[&str]) -> Result<()> {
    let mut texts = vec![site.rest.get("/api/v1/events").await?.ok()?.to_string()];
    for kind in kinds {
        texts.push(
            site.rest
                .get(&path("default", kind))
                .await?
                .ok()?
                .to_string(),
        );
    }
    let works = site.rest.get(&path(EDGE, "manifestworks")).await?.ok()?;
    let works = works["items"].as_array().context("no items")?;
    texts.extend(
        works
            .iter()
            .map(|it| format!("{} {}", it["metadata"], it["status"])),
    );
    for line in [
        "get works -o yaml",
        "status",
        "explain mwrs db",
        "rollout history db --revision 2",
    ] {
        let ended = site.bed.run(line, "").await?;
        ensure!(!ended.stdout.is_empty(), "muster {line}: {ended:?}");
        texts.push(ended.stdout + &ended.stderr);
    }
    // The leak test searches these.
    for process in [site.bed.hub()?, site.bed.agent(EDGE)?] {
        for page in ["/dashboard/overview", "/debug/actors", "/metrics"] {
            ensure!(process.code_of(page).await? == 200);
        }
    }
    let leak = texts
        .iter()
        .find(|text| CANARY.iter().any(|it| text.contains(it)));
    ensure!(leak.is_none(), "{leak:?}");
    Ok(())
}

async fn has_no_secrets(site: &Site) -> Result<()> {
    let all = site.all("default", "secrets");
    all.is("be none", |it| it["items"] == json!([]))
        .await
        .map(drop)
}

async fn a_secret_is_shipped_rolled_back_and_deleted_unseen(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let site = Site::on(&servers, hub, "").await?;
    let apply = format!(
        "apply db -f - --all-clusters --target-namespace {} --wait",
        site.namespace
    );
    for (version, verb) in [("1", "created"), ("2", "configured"), ("2", "unchanged")] {
        let printed = site
            .bed
            .exits(0, &apply, &secret(version).to_string())
            .await?;
        ensure!(printed.contains(&format!("db {verb}")), "{printed}");
        has(&site, version).await?;
    }
    let diff = site
        .bed
        .exits(1, "diff db -f -", &secret("3").to_string())
        .await?;
    ensure!(
        diff.contains("Secret") && !CANARY.iter().any(|it| diff.contains(it)),
        "{diff}"
    );
    site.bed
        .exits(0, "diff db -f -", &secret("2").to_string())
        .await?;

    // The cluster refuses the other object, so the set goes back by itself.
    let invalid = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"/": ""}});
    let line = format!("{apply} --progress-deadline 3s");
    let ended = site
        .bed
        .run(&line, &format!("{}{invalid}", secret("3")))
        .await?;
    ensure!(ended.code != Some(0), "{ended:?}");
    reports(&site.on_hub("default", SETS, "db"), "RolledBack").await?;
    has(&site, "2").await?;

    site.bed
        .exits(0, "rollout undo db --to-revision 1", "")
        .await?;
    has(&site, "1").await?;
    is_unseen(&site, &[SETS, "controllerrevisions"]).await?;
    let shown = site
        .bed
        .exits(0, "get works -o yaml --show-secrets", "")
        .await?;
    ensure!(shown.contains(CANARY[1]), "{shown}");
    // An unchanged pipeline does not bring the undone value back.
    site.bed.exits(3, &apply, &secret("2").to_string()).await?;
    has(&site, "1").await?;

    site.bed.exits(0, "delete db", "").await?;
    site.on_edge("secrets", "db").disappears().await?;
    has_no_secrets(&site).await
}

async fn a_reference_follows_its_secret(servers: Arc<Servers>, hub: HubKind) -> Result<()> {
    let site = Site::on(&servers, hub, "").await?;
    let shell = Shell::new(site.bed.dir(), &servers.kubectl()?, site.bed.hub_file())?;
    let shell = shell
        .with("shop", &site.namespace)
        .with("PASSWORD", &format!("{}-1", CANARY[0]));
    let page = section("docs/secrets.md", "By reference")?;
    shell.save(page.texts("yaml")[0])?;
    shell.run(&page.lines()).await?;
    has(&site, "1").await?;

    let source = site.on_hub("default", "secrets", "db-login");
    let change = async |version| {
        source
            .merge(json!({"stringData": secret(version)["stringData"]}))
            .await
    };
    change("2").await?;
    has(&site, "2").await?;
    let refusal = site.bed.exits(1, "rollout undo db", "").await?;
    ensure!(
        refusal.contains("only a referenced Secret has changed"),
        "{refusal}"
    );
    eventually(LIMIT, "the history to name the Secret", || async {
        let history = site.bed.exits(0, "rollout history db", "").await?;
        ensure!(
            history.contains("new value of Secret db-login"),
            "{history}"
        );
        Ok(())
    })
    .await?;

    // The manifest's own entries stay out of the set too.
    let mixed = json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"extra": CANARY[0], "password": "replaced"},
        "metadata": {"name": "db", "annotations": {"muster.dev/data-from": "db-login"}}});
    let password = BASE64_STANDARD.encode(format!("{}-2", CANARY[0]));
    for (line, input) in [
        ("apply db -f - --wait", mixed.to_string()),
        ("apply db --from db --wait", String::new()),
    ] {
        site.bed.exits(0, line, &input).await?;
        let data = json!({"extra": BASE64_STANDARD.encode(CANARY[0]), "password": password});
        site.on_edge("secrets", "db").has_data(data).await?;
        is_unseen(&site, &[SETS, "controllerrevisions"]).await?;
    }
    site.bed
        .exits(0, "rollout undo db --to-revision 1", "")
        .await?;
    has(&site, "2").await?;

    // A new value waits like any other revision.
    site.bed.exits(0, "rollout pause db", "").await?;
    let seen = |it: &Value| it["metadata"]["annotations"]["muster.dev/secrets-seen"].clone();
    let before = seen(&site.on_hub("default", SETS, "db").get().await?);
    change("3").await?;
    let has_seen = |it: &Value| {
        seen(it) != before
            && seen(it) == it["metadata"]["annotations"]["muster.dev/secretSnapshots"]
    };
    site.on_hub("default", SETS, "db")
        .is("take the value", has_seen)
        .await?;
    has(&site, "2").await?;
    source.delete().await?;
    site.bed.exits(0, "rollout resume db", "").await?;
    has(&site, "3").await?;
    is_unseen(&site, &[SETS, "controllerrevisions"]).await?;

    let missing = json!({"spec": {"secretRefs": [{"name": "typo", "target": {"name": "db"}}]}});
    let db = site.on_hub("default", SETS, "db");
    db.merge(missing).await?;
    reports(&db, "typo").await?;
    has(&site, "3").await
}

async fn values_in_a_template_stay_out_of_errors_and_revisions(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let mut site = Site::on(&servers, hub, "").await?;
    let placement = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
        "kind": "Placement", "metadata": {"name": "all"}, "spec": {}});
    site.on_hub("default", "placements", "all")
        .create(&placement)
        .await?;
    let namespace = site.namespace.clone();
    let spec = |name: &str, version: &str, config: &Value| {
        let (mut manifest, mut config) = (secret(version), config.clone());
        manifest["metadata"] = json!({"namespace": namespace, "name": name});
        config["resourceIdentifier"] =
            json!({"resource": "secrets", "namespace": namespace, "name": name});
        json!({"placementRefs": [{"name": "all"}],
            "manifestWorkTemplate": {"workload": {"manifests": [manifest]}, "manifestConfigs": [config]}})
    };
    let db = site.on_hub("default", SETS, "db");
    db.create(&set("db", &spec("db", "1", &json!({})))).await?;
    has(&site, "1").await?;
    site.bed.exits(0, "rollout status db", "").await?;
    let first = is_concealed(&site, 1).await?;
    db.merge(json!({"spec": spec("db", "2", &json!({}))}))
        .await?;
    has(&site, "2").await?;

    // The first revision becomes what an earlier release has written.
    let stored = first["data"]["masked"]
        .to_string()
        .replace("(hidden)", "yellow-canary-1");
    let mut earlier = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 1,
        "data": {"spec": stored.parse::<Value>()?}});
    for field in ["name", "labels", "annotations", "ownerReferences"] {
        earlier["metadata"][field] = first["metadata"][field].clone();
    }
    let name = first["metadata"]["name"].as_str().context("no name")?;
    let revision = site.on_hub("default", "controllerrevisions", name);
    site.on_hub("default", "secrets", name).delete().await?;
    revision.delete().await?;
    revision.create(&earlier).await?;
    site.bed.stop_hub().await?;
    site.bed.start_hub().await?;
    is_concealed(&site, 1).await?;
    site.bed.exits(0, "rollout undo db", "").await?;
    has(&site, "1").await?;

    let jq = json!({"updateStrategy": {"type": "ServerSideApply", "serverSideApply": {"ignoreFields":
        [{"condition": "OnSpokePresent", "jqPathExpressions": [".stringData[].password"]}]}}});
    let paths = json!({"feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "a", "path": ".data.password[0]"}]}]});
    let cel = json!({"conditionRules": [{"condition": "Shown", "type": "CEL",
        "celExpressions": ["int(object.data.password) > 0"]}]});
    let mut patched = spec("patch", "1", &json!({}));
    patched["overrides"] = json!([{"target": {"kind": "Secret", "name": "patch"},
        "jsonPatch": [{"op": "test", "path": "/stringData/password", "value": CANARY[0]}]}]);
    let mut substituted = spec("variable", "${yellow-canary}", &json!({}));
    substituted["substitute"] = json!(true);
    let mut refused = spec("server", "1", &json!({}));
    refused["manifestWorkTemplate"]["workload"]["manifests"][0]["data"] = json!(CANARY[0]);
    for (name, spec, text) in [
        ("jq", spec("jq", "1", &jq), "jq"),
        (
            "path",
            spec("path", "1", &paths),
            "StatusFeedbackSyncFailed",
        ),
        (
            "cel",
            spec("cel", "1", &cel),
            "ConditionRuleExpressionError",
        ),
        ("patch", patched, "overrides[0]"),
        ("variable", substituted, "variable"),
        ("server", refused, "AppliedManifestFailed"),
    ] {
        let live = site.on_hub("default", SETS, name);
        let answer = site
            .rest
            .post(&path("default", SETS), &set(name, &spec))
            .await?;
        // The embedded hub refuses a set that can work for no cluster.
        if answer.code == 400 {
            let refusal = answer.body.to_string();
            ensure!(
                refusal.contains(text) && !refusal.contains(CANARY[0]),
                "{refusal}"
            );
            continue;
        }
        if spec["overrides"].is_array() || spec["substitute"] == true {
            reports(&live, text).await?;
        } else {
            let work = muster_fleet::replicaset::work_name("default", name, "all");
            reports(&site.on_hub(EDGE, "manifestworks", &work), text).await?;
        }
        let status = live.get().await?["status"].to_string();
        ensure!(!CANARY.iter().any(|it| status.contains(it)), "{status}");
    }
    is_unseen(&site, &["controllerrevisions"]).await
}

/// Waits until no revision has a value, and returns the one with this number.
async fn is_concealed(site: &Site, number: u8) -> Result<Value> {
    let find = |all: &Value| {
        all["items"]
            .as_array()?
            .iter()
            .find(|it| it["revision"] == number)
            .cloned()
    };
    let all = site.all("default", "controllerrevisions");
    let all = all
        .is("have no value", |it| {
            find(it).is_some() && !it.to_string().contains(CANARY[0])
        })
        .await?;
    find(&all).context("no such revision")
}

async fn a_reference_waits_until_a_policy_has_checked_its_author(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::on(&servers, HubKind::Kubernetes, "").await?;
    let binding = "validatingadmissionpolicybinding muster-sets";
    eventually(LIMIT, "the hub's policy", || async {
        site.bed.kubectl(&format!("delete {binding}"), "").await
    })
    .await?;
    site.bed
        .kubectl("create -f -", &secret("1").to_string())
        .await?;
    let manifest = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "db", "annotations": {"muster.dev/data-from": "db"}}});
    let apply = format!(
        "apply db -f - --all-clusters --target-namespace {}",
        site.namespace
    );
    site.bed.exits(0, &apply, &manifest.to_string()).await?;
    let set = site.on_hub("default", SETS, "db");
    reports(&set, "no admission policy checks").await?;
    let mut applied = secret("1");
    applied["metadata"]["name"] = "applied".into();
    let line = apply.replace("apply db", "apply applied");
    site.bed.exits(0, &line, &applied.to_string()).await?;
    reports(
        &site.on_hub("default", SETS, "applied"),
        "no admission policy checks",
    )
    .await?;
    site.bed.exits(0, "delete applied", "").await?;

    // Times of creation are in whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let policies = include_str!("../../../deploy/policies/hub.yaml");
    site.bed
        .kubectl("apply --server-side --force-conflicts -f -", policies)
        .await?;
    let uid = site
        .bed
        .kubectl(&format!("get {binding} -o jsonpath={{.metadata.uid}}"), "")
        .await?;
    let guard = format!("muster.dev/guard={uid}");
    reports(&set, &guard).await?;
    ensure!(site.all(EDGE, "manifestworks").get().await?["items"] == json!([]));
    site.bed
        .kubectl(&format!("annotate mwrs db {guard}"), "")
        .await?;
    has(&site, "1").await?;

    site.bed.kubectl(&format!("delete {binding}"), "").await?;
    let mut other = secret("2");
    other["metadata"]["name"] = "other".into();
    site.bed.kubectl("create -f -", &other.to_string()).await?;
    let reference = json!({"name": "other", "target": {"name": "db"}});
    set.merge(json!({"spec": {"secretRefs": [reference]}}))
        .await?;
    reports(&set, "no admission policy checks").await?;
    has(&site, "1").await
}
