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
        a_failed_release_withdraws_its_fields_and_leaves_objects_and_schemas,
        a_piped_terminal_is_asked_about_the_claims_of_a_stateful_set,
        a_restore_keeps_the_claim_that_the_backup_lacks,
        a_restored_etcd_brings_back_no_deleted_set,
        a_stopped_agent_remembers_a_deleted_set,
        a_smaller_stateful_set_keeps_its_claims,
        a_claim_stays_in_the_dialect_that_carries_no_label,
        a_kept_namespace_stays_with_what_stays_in_it,
        a_takeover_leaves_the_namespace_and_a_detach_names_the_data,
    ]);
    stories
}

pub(super) const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}}";
pub(super) const APPLY: &str = "apply SET -f - --wait --timeout 2m";
pub(super) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

pub(super) fn joined(documents: &[&str]) -> String {
    documents.join("\n---\n")
}

pub(super) fn stateful_set(deletes: &str, replicas: u8) -> String {
    let labels = json!({"app": "db"});
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels},
            "persistentVolumeClaimRetentionPolicy": {deletes: "Delete"},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
            "template": {"metadata": {"labels": labels},
                "spec": {"containers": [{"name": "db", "image": "web:1"}]}}}})
    .to_string()
}

/// A set that creates a namespace of its name. Other stories share the cluster's list of kept objects.
pub(super) struct Site {
    pub(super) bed: Bed,
    pub(super) name: String,
}

impl Site {
    pub(super) async fn start(servers: &Servers, setup: impl Into<Setup<'_>>) -> Result<Self> {
        let (bed, name) = (Bed::start(servers, setup).await?, unique_name("data"));
        let line = format!("{APPLY} --all-clusters --target-namespace {name}");
        let site = Self { bed, name };
        site.exits(0, &line, MAP).await?;
        Ok(site)
    }

    /// Runs a command in which `SET` stands for the name.
    pub(super) async fn exits(&self, code: i32, line: &str, input: &str) -> Result<String> {
        let line = line.replace("SET", &self.name);
        self.bed.exits(code, &line, input).await
    }

    /// Ships a release that the brake holds, and approves it, which is no consent to delete data.
    /// Returns what the apply has printed.
    pub(super) async fn drops(&self, input: &str) -> Result<String> {
        let printed = self.exits(0, "apply SET -f -", input).await?;
        has(&printed, &["waits for muster rollout approve --removal"])?;
        let approve = || self.exits(0, "rollout approve SET --removal", "");
        eventually(LIMIT, "the approval", approve).await?;
        self.exits(0, "rollout status SET --timeout 2m", "").await?;
        Ok(printed)
    }

    /// Returns the cluster to the backup, once it is held.
    pub(super) async fn sends_back(&self) -> Result<()> {
        let approve = || self.exits(0, "rollout approve SET --restore", "");
        eventually(LIMIT, "the hold", approve).await.map(drop)
    }

    pub(super) fn live(&self, resource: &str, name: &str) -> Live {
        let collection = format!("/api/v1/namespaces/{}/{resource}", self.name);
        self.bed.live(&collection, name)
    }

    /// Creates a volume for a claim, and returns the claim's manifest.
    pub(super) async fn claim(&self, name: &str) -> Result<String> {
        let volume = json!({"metadata": {"name": format!("{}-{name}", self.name)},
            "spec": {"hostPath": {"path": "/data"}, "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "1Gi"}, "claimRef": {"namespace": self.name, "name": name}}});
        let volumes = self.bed.live("/api/v1/persistentvolumes", "");
        volumes.create(&volume).await?;
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        Ok(claim.to_string())
    }

    pub(super) fn group(&self) -> String {
        format!("{}.example.com", self.name)
    }

    pub(super) fn definition(&self, fields: &[&str]) -> String {
        let fields = fields.iter().map(|it| (*it, json!({"type": "string"})));
        let schema = json!({"type": "object", "properties": fields.collect::<Value>()});
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("widgets.{}", self.group())},
            "spec": {"group": self.group(), "scope": "Cluster",
                "names": {"kind": "Widget", "plural": "widgets"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema}}]}})
        .to_string()
    }

    /// Waits until `muster kept` lists exactly these objects, each as `name cause`.
    pub(super) async fn has_kept(&self, expected: &[&str]) -> Result<()> {
        eventually(LIMIT, "the list of kept objects", || async {
            let list: Value = self.exits(0, "kept SET -o json", "").await?.parse()?;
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
pub(super) async fn uid(object: &Live) -> Result<Value> {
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
    site.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data");
    let widget = bed.live(&format!("/apis/{}/v1/widgets", site.group()), "mine");
    let mine = json!({"apiVersion": format!("{}/v1", site.group()), "kind": "Widget",
        "metadata": {"name": "mine"}});
    eventually(LIMIT, "the CRD to be served", || widget.create(&mine)).await?;
    let uids = async || anyhow::Ok([uid(&claim).await?, uid(&widget).await?]);
    let before = uids().await?;

    site.exits(0, "rollout undo SET", "").await?;
    site.has_kept(&["data RolledBack", "widgets.NAME.example.com RolledBack"])
        .await?;
    site.exits(0, "rollout retry SET", "").await?;
    site.has_kept(&[]).await?;

    let printed = site.drops(MAP).await?;
    has(&printed, &["/data", "widgets.", "muster kept delete data-"])?;
    let widgets = "widgets.NAME.example.com ManifestRemoved";
    site.has_kept(&["data ManifestRemoved", widgets]).await?;

    site.exits(0, "delete SET --timeout 2m", "").await?;
    site.live("configmaps", "app").is_absent().await?;
    site.has_kept(&["NAME SetDeleted", "data ManifestRemoved", widgets])
        .await?;
    has(
        &site.exits(0, "kept -A", "").await?,
        &[&format!("default/{name}"), EDGE, "SetDeleted"],
    )?;
    has(
        &site.exits(1, "kept delete SET", "").await?,
        &["--yes deletes", "widgets (1): mine"],
    )?;
    ensure!(uids().await? == before);

    let forget = format!("kept forget SET --object {name}-none");
    has(&site.exits(0, &forget, "").await?, &["forgotten: 0"])?;
    site.exits(0, "kept delete SET --yes", "").await?;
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
    site.exits(0, APPLY, &whole).await?;
    site.bed.stop_agent(EDGE).await?;
    let printed = site.exits(0, "delete SET --yes --wait=false", "");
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
    site.exits(0, "kept forget SET", "").await?;
    site.has_kept(&[]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}

async fn a_failed_release_withdraws_its_fields_and_leaves_objects_and_schemas(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let first = joined(&[MAP, &site.definition(&["old"])]);
    site.exits(0, APPLY, &first).await?;
    let theirs = site.live("configmaps", "theirs");
    let object = json!({"metadata": {"name": "theirs"}, "data": {"own": "1"}});
    theirs.create(&object).await?;
    let before = uid(&theirs).await?;

    let patch = "{apiVersion: v1, kind: ConfigMap, metadata: {name: theirs}, data: {added: '2'}}";
    let broken = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {\
        selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, \
        spec: {containers: [{name: web, image: 'web:missing'}]}}}}";
    let second = joined(&[MAP, &site.definition(&["old", "new"]), patch, broken]);
    has(&site.exits(3, APPLY, &second).await?, &["rolled back"])?;
    theirs.has_data(json!({"own": "1"})).await?;
    let definition = format!("widgets.{}", site.group());
    let definition = site.bed.live(DEFINITIONS, &definition).get().await?;
    has(&definition["spec"].to_string(), &["\"new\""])?;

    site.exits(0, "delete SET --yes --timeout 2m", "").await?;
    ensure!(uid(&theirs).await? == before);
    Ok(())
}

async fn a_piped_terminal_is_asked_about_the_claims_of_a_stateful_set(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.claim("data-db-0").await?;
    let whole = joined(&[MAP, &stateful_set("whenDeleted", 1)]);
    site.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data-db-0");
    let is_owned = |it: &Value| it["metadata"]["ownerReferences"].is_array();
    claim.is("have an owner", is_owned).await?;

    let file = site.bed.dir().join("map.yaml");
    std::fs::write(&file, MAP)?;
    let line = format!(
        "$MUSTER apply {} -f {} 2>&1 | cat",
        site.name,
        file.display()
    );
    let printed = on_terminal(&site.bed, &line, "n\n").await?.1;
    has(
        &printed,
        &["last workload", "data-db-0", "[y/N]", "nothing was changed"],
    )?;
    uid(&claim).await?;
    on_terminal(&site.bed, &line, "y\n").await?;
    claim.disappears().await
}

async fn a_restore_keeps_the_claim_that_the_backup_lacks(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.bed.back_up_etcd().await?;
    let later = MAP.replace("app", "later");
    let whole = joined(&[MAP, &later, &site.claim("data").await?]);
    site.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data");
    let before = uid(&claim).await?;

    site.bed.restore_etcd().await?;
    site.sends_back().await?;
    site.live("configmaps", "later").disappears().await?;
    site.has_kept(&["data ManifestRemoved"]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}

async fn a_restored_etcd_brings_back_no_deleted_set(servers: Arc<Servers>) -> Result<()> {
    restore_a_deleted_set(&servers, Driver::Kube, false).await
}

async fn a_stopped_agent_remembers_a_deleted_set(servers: Arc<Servers>) -> Result<()> {
    restore_a_deleted_set(&servers, Driver::Mqtt, true).await
}

async fn restore_a_deleted_set(servers: &Servers, driver: Driver, stops_agent: bool) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..driver.into()
    };
    let mut site = Site::start(servers, setup).await?;
    site.bed.back_up_etcd().await?;
    site.exits(0, "delete SET --yes", "").await?;
    let map = site.live("configmaps", "app");
    map.disappears().await?;
    if stops_agent {
        site.bed.stop_agent(EDGE).await?;
    }
    site.bed.restore_etcd().await?;
    if stops_agent {
        site.bed.start_agent(EDGE).await?;
    }
    // Only a held cluster can be sent back.
    site.sends_back().await?;
    map.appears().await.map(drop)
}

async fn a_smaller_stateful_set_keeps_its_claims(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.claim("data-db-0").await?;
    site.claim("data-db-1").await?;
    let [one, two] = [1, 2].map(|replicas| stateful_set("whenScaled", replicas));
    site.exits(0, APPLY, &two).await?;
    let claim = site.live("persistentvolumeclaims", "data-db-1");
    let before = uid(&claim).await?;

    has(&site.exits(0, APPLY, &one).await?, &["/data-db-1: keep"])?;
    site.live("pods", "db-1").disappears().await?;
    site.has_kept(&["data-db-1 ScaledDown"]).await?;
    site.exits(0, APPLY, &two).await?;
    site.has_kept(&[]).await?;
    ensure!(uid(&claim).await? == before);

    site.exits(0, "rollout undo SET", "").await?;
    site.live("pods", "db-1").disappears().await?;
    site.has_kept(&["data-db-1 ScaledDown"]).await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    claim.disappears().await
}

async fn a_takeover_leaves_the_namespace_and_a_detach_names_the_data(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let name = bed.cluster().namespace().await?;
    let site = Site { bed, name };
    let apply = format!("{APPLY} --all-clusters --target-namespace SET --take-over");
    site.exits(0, &apply, MAP).await?;
    site.exits(0, "delete SET --yes --timeout 2m", "").await?;
    uid(&site.bed.live("/api/v1/namespaces", &site.name)).await?;

    site.exits(0, &apply, &site.claim("data").await?).await?;
    has(
        &site.exits(0, "detach edge --yes", "").await?,
        &["/data: keep"],
    )?;
    uid(&site.live("persistentvolumeclaims", "data"))
        .await
        .map(drop)
}

async fn a_kept_namespace_stays_with_what_stays_in_it(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let (theirs, pod) = (
        site.live("configmaps", "theirs"),
        site.live("pods", "reader"),
    );
    theirs
        .create(&json!({"metadata": {"name": "theirs"}}))
        .await?;
    let whole = joined(&[&MAP.replace("app", "theirs"), &site.claim("data").await?]);
    site.exits(0, APPLY, &whole).await?;
    let reader = json!({"metadata": {"name": "reader"}, "spec": {
        "containers": [{"name": "reader", "image": "web:1"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
    pod.create(&reader).await?;
    site.exits(0, "delete SET --timeout 2m", "").await?;

    let printed = site.exits(0, "kept delete SET --yes", "").await?;
    has(
        &printed,
        &["pod reader uses it", "there is nothing to delete"],
    )?;
    pod.delete().await?;
    pod.disappears().await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    site.has_kept(&["NAME SetDeleted", "theirs SetDeleted"])
        .await?;
    site.exits(0, "kept delete SET --yes --adopted", "").await?;
    theirs.disappears().await
}

async fn a_claim_stays_in_the_dialect_that_carries_no_label(servers: Arc<Servers>) -> Result<()> {
    let dialect = "mqtt.dialect = 'enhancement'";
    let setup = Setup {
        hub_settings: dialect,
        agent_settings: dialect,
        ..Driver::Mqtt.into()
    };
    let site = Site::start(&servers, setup).await?;
    let whole = joined(&[MAP, &site.claim("data").await?]);
    site.exits(0, APPLY, &whole).await?;
    site.exits(0, "delete SET --timeout 2m", "").await?;
    site.live("configmaps", "app").disappears().await?;
    uid(&site.live("persistentvolumeclaims", "data"))
        .await
        .map(drop)
}
