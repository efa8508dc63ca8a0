//! Data goes only after a yes, and what stays can be found.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{has, on_terminal};
use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![
        a_script_keeps_data_until_someone_deletes_what_was_kept,
        a_yes_waits_for_an_agent_and_covers_only_what_was_listed,
    ];
    stories.extend(once![
        a_failed_release_takes_back_its_fields_but_no_object_or_schema,
        a_piped_terminal_is_asked_about_the_claims_of_a_stateful_set,
        a_restore_keeps_the_claim_that_the_backup_lacks,
    ]);
    stories
}

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}}";
const APPLY: &str = "apply web -f - --wait --timeout 2m";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn joined(documents: &[&str]) -> String {
    documents.join("\n---\n")
}

/// A set whose manifests go to a namespace that it creates.
struct Site {
    bed: Bed,
    name: String,
}

impl Site {
    async fn start(servers: &Servers, setup: impl Into<Setup<'_>>) -> Result<Self> {
        let (bed, name) = (Bed::start(servers, setup).await?, unique_name("data"));
        let line = format!("{APPLY} --all-clusters --target-namespace {name}");
        bed.exits(0, &line, MAP).await?;
        Ok(Self { bed, name })
    }

    fn live(&self, resource: &str, name: &str) -> Live {
        let collection = format!("/api/v1/namespaces/{}/{resource}", self.name);
        self.bed.live(&collection, name)
    }

    /// Creates a volume for a claim, and returns the claim's manifest.
    async fn claim(&self, name: &str) -> Result<String> {
        let volume = json!({"metadata": {"name": format!("{}-{name}", self.name)},
            "spec": {"hostPath": {"path": "/data"}, "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "1Gi"}, "claimRef": {"namespace": self.name, "name": name}}});
        let volumes = self.bed.live("/api/v1/persistentvolumes", "");
        volumes.create(&volume).await?;
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        Ok(claim.to_string())
    }

    fn group(&self) -> String {
        format!("{}.example.com", self.name)
    }

    fn definition(&self, fields: &[&str]) -> String {
        let fields = fields.iter().map(|it| (*it, json!({"type": "string"})));
        let schema = json!({"type": "object", "properties": Value::from_iter(fields)});
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("widgets.{}", self.group())},
            "spec": {"group": self.group(), "scope": "Cluster",
                "names": {"kind": "Widget", "plural": "widgets"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema}}]}})
        .to_string()
    }

    /// Waits until `muster kept` lists exactly these objects, each as `name cause`.
    async fn has_kept(&self, expected: &[&str]) -> Result<()> {
        eventually(LIMIT, "the list of kept objects", || async {
            let ended = self.bed.run("kept web -o json", "").await?;
            ensure!(ended.code == Some(0), "{ended:#?}");
            let list: Value = serde_json::from_str(&ended.stdout)?;
            let items = list["items"].as_array().into_iter().flatten();
            let line = |it: &Value| format!("{} {}", it["object"]["name"], it["cause"]);
            let lines = items.map(|it| line(it).replace('"', "").replace(&self.name, "NAME"));
            let mut lines: Vec<_> = lines.collect();
            lines.sort();
            ensure!(lines == expected, "{list:#}");
            Ok(())
        })
        .await
    }
}

/// Returns the UID of an object that is not being deleted.
async fn uid(object: &Live) -> Result<Value> {
    let mut metadata = object.get().await?["metadata"].take();
    ensure!(metadata["deletionTimestamp"].is_null(), "{metadata}");
    Ok(metadata["uid"].take())
}

async fn a_script_keeps_data_until_someone_deletes_what_was_kept(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let setup = Setup {
        hub_settings: "hub.queries = false",
        ..driver.into()
    };
    let site = Site::start(&servers, setup).await?;
    let (bed, name) = (&site.bed, &site.name);
    let whole = joined(&[MAP, &site.claim("data").await?, &site.definition(&[])]);
    bed.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data");
    let widget = bed.live(&format!("/apis/{}/v1/widgets", site.group()), "mine");
    let mine = json!({"apiVersion": format!("{}/v1", site.group()), "kind": "Widget",
        "metadata": {"name": "mine"}});
    eventually(LIMIT, "the CRD to be served", || widget.create(&mine)).await?;
    let uids = async || anyhow::Ok([uid(&claim).await?, uid(&widget).await?]);
    let before = uids().await?;

    bed.exits(0, "rollout undo web", "").await?;
    site.has_kept(&["data RolledBack", "widgets.NAME.example.com RolledBack"])
        .await?;
    bed.exits(0, APPLY, &whole).await?;
    site.has_kept(&[]).await?;

    let printed = bed.exits(0, APPLY, MAP).await?;
    has(&printed, &["/data", "widgets.", "muster kept delete web"])?;
    let widgets = "widgets.NAME.example.com ManifestRemoved";
    site.has_kept(&["data ManifestRemoved", widgets]).await?;

    bed.exits(0, "delete web --timeout 2m", "").await?;
    site.live("configmaps", "app").is_absent().await?;
    site.has_kept(&["NAME SetDeleted", "data ManifestRemoved", widgets])
        .await?;
    has(
        &bed.exits(0, "kept -A", "").await?,
        &["default/web", EDGE, "SetDeleted"],
    )?;
    has(
        &bed.exits(1, "kept delete web", "").await?,
        &["--yes deletes", "widgets (1): mine"],
    )?;
    ensure!(uids().await? == before);

    let forget = format!("kept forget web --object {name}-none");
    has(&bed.exits(0, &forget, "").await?, &["forgotten: 0"])?;
    bed.exits(0, "kept delete web --yes", "").await?;
    bed.live("/api/v1/namespaces", name).disappears().await?;
    widget.disappears().await?;
    site.has_kept(&[]).await
}

async fn a_yes_waits_for_an_agent_and_covers_only_what_was_listed(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut site = Site::start(&servers, driver).await?;
    let (listed, renewed) = (site.claim("listed").await?, site.claim("renewed").await?);
    let whole = joined(&[MAP, &listed, &renewed]);
    site.bed.exits(0, APPLY, &whole).await?;
    site.bed.stop_agent(EDGE).await?;
    let printed = site.bed.exits(0, "delete web --yes --wait=false", "");
    has(&printed.await?, &["deleting this data:", "/listed: delete"])?;

    // Creation times are whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let claim = site.live("persistentvolumeclaims", "renewed");
    let mut copy = claim.get().await?;
    claim.delete().await?;
    claim.disappears().await?;
    copy["metadata"]["resourceVersion"].take();
    let before = claim.create(&copy).await?["metadata"]["uid"].take();

    site.bed.start_agent(EDGE).await?;
    site.has_kept(&["NAME SetDeleted", "renewed SetDeleted"])
        .await?;
    site.live("persistentvolumeclaims", "listed")
        .disappears()
        .await?;
    site.bed.exits(0, "kept forget web", "").await?;
    site.has_kept(&[]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}

async fn a_failed_release_takes_back_its_fields_but_no_object_or_schema(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let first = joined(&[MAP, &site.definition(&["old"])]);
    site.bed.exits(0, APPLY, &first).await?;
    let theirs = site.live("configmaps", "theirs");
    let object = json!({"metadata": {"name": "theirs"}, "data": {"own": "1"}});
    theirs.create(&object).await?;
    let before = uid(&theirs).await?;

    let patch = "{apiVersion: v1, kind: ConfigMap, metadata: {name: theirs}, data: {added: '2'}}";
    let broken = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {\
        selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, \
        spec: {containers: [{name: web, image: 'web:missing'}]}}}}";
    let second = joined(&[MAP, &site.definition(&["old", "new"]), patch, broken]);
    has(&site.bed.exits(3, APPLY, &second).await?, &["rolled back"])?;
    theirs.has_data(json!({"own": "1"})).await?;
    let definition = format!("widgets.{}", site.group());
    let definition = site.bed.live(DEFINITIONS, &definition).get().await?;
    has(&definition["spec"].to_string(), &["\"new\""])?;

    site.bed
        .exits(0, "delete web --yes --timeout 2m", "")
        .await?;
    ensure!(uid(&theirs).await? == before);
    Ok(())
}

async fn a_piped_terminal_is_asked_about_the_claims_of_a_stateful_set(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let template: Value = serde_json::from_str(&site.claim("data-db-0").await?)?;
    let labels = json!({"app": "db"});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"selector": {"matchLabels": labels},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": template["spec"]}],
            "template": {"metadata": {"labels": labels},
                "spec": {"containers": [{"name": "db", "image": "web:1"}]}}}});
    let whole = joined(&[MAP, &set.to_string()]);
    site.bed.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data-db-0");
    let is_owned = |it: &Value| it["metadata"]["ownerReferences"].is_array();
    claim.is("have an owner", is_owned).await?;

    let line = format!("echo '{MAP}' | $MUSTER {APPLY} 2>&1 | cat");
    let printed = on_terminal(&site.bed, &line, "n\n").await?.1;
    has(&printed, &["data-db-0", "[y/N]", "nothing was changed"])?;
    uid(&claim).await?;
    on_terminal(&site.bed, &line, "y\n").await?;
    claim.disappears().await
}

async fn a_restore_keeps_the_claim_that_the_backup_lacks(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        agent_settings: "agent.eviction_grace = '2s'",
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.bed.back_up_etcd().await?;
    let later = MAP.replace("app", "later");
    let whole = joined(&[MAP, &later, &site.claim("data").await?]);
    site.bed.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data");
    let before = uid(&claim).await?;

    site.bed.restore_etcd().await?;
    site.live("configmaps", "later").disappears().await?;
    site.has_kept(&["data Evicted"]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}
