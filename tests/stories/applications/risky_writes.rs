//! No create or update destroys data, and neither does a yes that was meant for something else.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{APPLY, DEFINITIONS, MAP, Site, joined, stateful_set, uid};
use super::fixture::has;
use crate::support::bed::{EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{annotated, secret};
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_stateful_set_that_is_created_again_keeps_the_claims_of_surplus_pods,
        a_released_volume_does_not_get_a_policy_that_erases_it,
        a_crd_of_someone_else_keeps_its_newer_schema,
        a_crd_of_the_set_loses_only_fields_without_values,
        a_restore_leaves_a_crd_at_its_newer_schema,
        a_secret_with_kept_values_stays_as_long_as_data_does,
        a_yes_does_not_reach_what_asks_to_be_kept,
        a_kept_namespace_stays_for_a_claim_that_a_pod_uses,
    ]
}

const CLAIMS: &str = "persistentvolumeclaims";

fn volume_of(site: &Site, claim: &str) -> Live {
    let name = format!("{}-{claim}", site.name);
    site.bed.live("/api/v1/persistentvolumes", &name)
}

fn reader_of(claim: &str) -> Value {
    json!({"metadata": {"name": "reader"}, "spec": {
        "containers": [{"name": "reader", "image": "web:1"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}})
}

fn definition_of(site: &Site) -> Live {
    let name = format!("widgets.{}", site.group());
    site.bed.live(DEFINITIONS, &name)
}

/// Creates a user's object with a value in the field `new`.
async fn widget_of(site: &Site) -> Result<Live> {
    let path = format!("/apis/{}/v1/widgets", site.group());
    let widget = site.bed.live(&path, "theirs");
    let object = json!({"apiVersion": format!("{}/v1", site.group()), "kind": "Widget",
        "metadata": {"name": "theirs"}, "new": "value"});
    eventually(LIMIT, "the CRD to be served", || widget.create(&object)).await?;
    Ok(widget)
}

async fn has_new_field(site: &Site) -> Result<bool> {
    let spec = definition_of(site).get().await?["spec"].to_string();
    Ok(spec.contains("\"new\""))
}

async fn a_stateful_set_that_is_created_again_keeps_the_claims_of_surplus_pods(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    site.claim("data-db-0").await?;
    site.claim("data-db-1").await?;
    let mut manifest: Value = stateful_set("whenScaled", 1).parse()?;
    let spec = manifest["spec"].as_object_mut();
    spec.and_then(|it| it.remove("replicas"));
    site.exits(0, APPLY, &manifest.to_string()).await?;
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets", site.name);
    let (set, pod) = (site.bed.live(&path, "db"), site.live("pods", "db-1"));
    set.merge(json!({"spec": {"replicas": 2}})).await?;
    pod.appears().await?;
    let claim = site.live(CLAIMS, "data-db-1");
    let before = uid(&claim).await?;

    site.bed.stop_agent(EDGE).await?;
    let orphan = json!({"propagationPolicy": "Orphan"});
    let rest = site.bed.cluster().rest();
    rest.delete_with(set.path(), &orphan).await?.ok()?;
    set.disappears().await?;
    site.bed.start_agent(EDGE).await?;
    pod.disappears().await?;
    site.has_kept(&["data-db-1 ScaledDown"]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}

async fn a_released_volume_does_not_get_a_policy_that_erases_it(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let manifest = |policy: &str| {
        json!({"apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": format!("{}-disk", site.name)},
            "spec": {"hostPath": {"path": "/data"}, "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "1Gi"}, "storageClassName": site.name,
                "persistentVolumeReclaimPolicy": policy}})
        .to_string()
    };
    site.exits(0, APPLY, &manifest("Retain")).await?;
    let volume = volume_of(&site, "disk");
    let claim = json!({"namespace": site.name, "name": "gone", "uid": "1"});
    volume.merge(json!({"spec": {"claimRef": claim}})).await?;

    let printed = site.exits(3, APPLY, &manifest("Delete")).await?;
    has(&printed, &["would erase the volume"])?;
    let spec = volume.get().await?["spec"].take();
    ensure!(spec["persistentVolumeReclaimPolicy"] == "Retain", "{spec}");
    Ok(())
}

async fn a_crd_of_someone_else_keeps_its_newer_schema(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let newer = site.definition(&["old", "new"]).parse()?;
    definition_of(&site).create(&newer).await?;
    let older = joined(&[MAP, &site.definition(&["old"])]);
    let warning = ["the field .new of v1", "muster did not create it"];
    has(&site.exits(0, "diff SET -f -", &older).await?, &warning)?;
    site.exits(0, APPLY, &older).await?;
    ensure!(has_new_field(&site).await?);

    let take_over = format!("{APPLY} --take-over");
    site.exits(0, &take_over, &older).await?;
    let is_older = |it: &Value| !it["spec"].to_string().contains("\"new\"");
    definition_of(&site)
        .is("be older", is_older)
        .await
        .map(drop)
}

async fn a_crd_of_the_set_loses_only_fields_without_values(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let with = |fields| joined(&[MAP, &site.definition(fields)]);
    site.exits(0, APPLY, &with(&["old", "new"])).await?;
    let widget = widget_of(&site).await?;

    site.exits(0, APPLY, &with(&["old"])).await?;
    ensure!(has_new_field(&site).await?);
    let printed = site.exits(3, APPLY, &with(&["old", "next"])).await?;
    has(
        &printed,
        &["the field .new, in which an object has a value"],
    )?;
    ensure!(widget.get().await?["new"] == "value");

    widget.merge(json!({"new": null})).await?;
    site.exits(0, APPLY, &with(&["old", "last"])).await?;
    ensure!(!has_new_field(&site).await?);
    Ok(())
}

async fn a_restore_leaves_a_crd_at_its_newer_schema(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    let map = |text| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "app"}, "data": {"a": text}})
            .to_string()
    };
    let first = joined(&[&map("1"), &site.definition(&["old"])]);
    site.exits(0, APPLY, &first).await?;
    site.bed.back_up_etcd().await?;
    let second = joined(&[&map("2"), &site.definition(&["old", "new"])]);
    site.exits(0, APPLY, &second).await?;

    site.bed.stop_hub().await?;
    site.bed.stop_agent(EDGE).await?;
    site.bed.restore_etcd().await?;
    site.exits(0, "store new-epoch", "").await?;
    site.bed.start_hub().await?;
    site.bed.start_agent(EDGE).await?;
    site.sends_back().await?;
    // The CRD has its turn before the ConfigMap.
    let map = site.live("configmaps", "app");
    map.has_data(json!({"a": "1"})).await?;
    ensure!(has_new_field(&site).await?);
    Ok(())
}

async fn a_secret_with_kept_values_stays_as_long_as_data_does(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let claim = site.claim("data").await?;
    let whole = |password: &str| joined(&[MAP, &claim, &secret("key", password).to_string()]);
    let apply = format!("{APPLY} --keep-values key");
    site.exits(0, &apply, &whole("yellow-canary-1")).await?;
    let key = site.live("secrets", "key");
    let before = key.get().await?["data"].take();

    // With the claim in the set, and then with the claim kept.
    for (input, kept) in [
        (joined(&[MAP, &claim]), &["key ManifestRemoved"][..]),
        (
            MAP.to_owned(),
            &["data ManifestRemoved", "key ManifestRemoved"],
        ),
    ] {
        let printed = match kept.len() {
            1 => site.exits(0, APPLY, &input).await?,
            _ => site.drops(&input).await?,
        };
        has(&printed, &["/key: keep"])?;
        site.has_kept(kept).await?;
        site.exits(0, &apply, &whole("yellow-canary-2")).await?;
        ensure!(key.get().await?["data"] == before);
    }

    let printed = site.exits(0, &format!("{APPLY} --yes"), MAP).await?;
    has(&printed, &["/data: delete", "/key: delete"])?;
    key.disappears().await?;
    site.live(CLAIMS, "data").disappears().await?;

    let key_manifest = secret("key", "yellow-canary-3").to_string();
    let next = joined(&[&site.claim("next").await?, &key_manifest]);
    site.exits(0, &apply, &next).await?;
    site.exits(0, "delete SET --timeout 2m", "").await?;
    let kept = ["NAME SetDeleted", "key SetDeleted", "next SetDeleted"];
    site.has_kept(&kept).await?;
    let reason = "may be the key to persistentvolumeclaims";
    has(&site.exits(0, "kept SET -o wide", "").await?, &[reason])?;
    let pod = site.live("pods", "reader");
    pod.create(&reader_of("next")).await?;
    has(
        &site.exits(0, "kept delete SET --yes", "").await?,
        &[reason],
    )?;
    uid(&key).await?;
    pod.delete().await?;
    pod.disappears().await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    key.disappears().await
}

async fn a_yes_does_not_reach_what_asks_to_be_kept(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.claim("data-db-0").await?;
    let whole = joined(&[&site.claim("files").await?, &stateful_set("whenDeleted", 1)]);
    site.exits(0, APPLY, &whole).await?;
    let [of_set, files] = ["data-db-0", "files"].map(|it| site.live(CLAIMS, it));
    let is_owned = |it: &Value| it["metadata"]["ownerReferences"].is_array();
    of_set.is("have an owner", is_owned).await?;
    let keep = annotated(json!({}), "muster.dev/keep", "true");
    of_set.merge(keep.clone()).await?;
    let volume = volume_of(&site, "files");
    volume.merge(keep).await?;
    let policy = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    volume.merge(policy).await?;

    let printed = site.exits(0, "delete SET --yes --timeout 2m", "").await?;
    has(&printed, &["/db: keep", "/files: keep"])?;
    ensure!(!printed.contains("deleting this data"), "{printed}");
    site.has_kept(&["NAME SetDeleted", "db SetDeleted", "files SetDeleted"])
        .await?;
    uid(&of_set).await?;
    uid(&files).await.map(drop)
}

async fn a_kept_namespace_stays_for_a_claim_that_a_pod_uses(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let (claim, pod) = (site.live(CLAIMS, "theirs"), site.live("pods", "reader"));
    let manifest = site.claim("theirs").await?.parse()?;
    claim.create(&manifest).await?;
    pod.create(&reader_of("theirs")).await?;
    site.exits(0, "delete SET --timeout 2m", "").await?;

    let printed = site.exits(0, "kept delete SET --yes", "").await?;
    has(&printed, &["pod reader uses"])?;
    let namespace = site.bed.live("/api/v1/namespaces", &site.name);
    uid(&namespace).await?;
    pod.delete().await?;
    pod.disappears().await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    site.has_kept(&[]).await?;
    claim.disappears().await
}
