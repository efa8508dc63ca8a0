//! A Secret that data needs stays with that data, and keeps its values unless someone asks.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{APPLY, DEFINITIONS, MAP, Site, joined, uid};
use super::fixture::has;
use crate::support::bed::{EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{annotated, claim, deployment, documents, object, secret};
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_new_password_needs_its_own_flag,
        a_takeover_replaces_no_password_even_if_the_cluster_was_not_asked,
        an_undo_brings_no_password_from_before_the_claim,
        an_undo_keeps_the_password_and_a_rollback_restores_it,
        a_key_that_is_deleted_after_an_undo_never_gets_the_old_password,
        a_deleted_key_gets_back_its_changed_or_kept_password,
        a_deleted_key_whose_pods_are_gone_never_gets_the_old_password,
        a_record_tells_nothing_of_a_password_and_a_restore_still_holds_it,
        an_edit_of_a_set_replaces_a_password_only_with_permission,
        a_referenced_key_rotates,
        a_release_after_a_restore_brings_no_old_value_of_a_referenced_key,
        a_password_that_was_changed_in_the_cluster_is_no_drift,
        a_printed_set_replaces_no_password,
        a_release_after_a_restore_is_compared_with_the_cluster,
        the_way_back_to_a_backup_replaces_no_password,
        a_variable_in_a_key_does_not_follow_its_label,
        a_label_renames_no_workload_without_a_release,
        a_key_stays_until_its_claim_goes,
        a_generated_key_outlives_its_owner,
    ]
}

const CLAIMS: &str = "persistentvolumeclaims";
const FLAGS: [&str; 2] = ["--keep-values", "--replace-secret"];
/// The values `one` and `two`.
const ONE: &str = "b25l";
const TWO: &str = "dHdv";

/// Returns a Deployment that uses the Secret `db` and the claim `data`.
pub(super) fn database() -> Value {
    let mut database = deployment("db", "web:1");
    database["spec"]["replicas"] = 0.into();
    let pod = &mut database["spec"]["template"]["spec"];
    pod["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "db"}}]);
    pod["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    database
}

fn chart(password: &str) -> String {
    let objects = [secret("db", password), claim("data"), database()];
    joined(&[MAP, &documents(&objects)])
}

fn workload(site: &Site, resource: &str) -> Live {
    let collection = format!("/apis/apps/v1/namespaces/{}/{resource}", site.name);
    site.bed.live(&collection, "db")
}

async fn has_password(site: &Site, expected: &str) -> Result<()> {
    let live = site.live("secrets", "db").get().await?;
    ensure!(live["data"]["password"] == expected, "{live}");
    Ok(())
}

/// Checks that an apply is refused with both ways on, and leaves the set as it is.
async fn is_refused(site: &Site, flags: &str, input: &str) -> Result<()> {
    let line = format!(
        "get mwrs {} -o jsonpath={{.metadata.generation}}",
        site.name
    );
    let before = site.bed.kubectl(&line, "").await?;
    let apply = format!("apply SET -f - {flags}");
    has(&site.exits(1, apply.trim_end(), input).await?, &FLAGS)?;
    ensure!(site.bed.kubectl(&line, "").await? == before);
    Ok(())
}

async fn a_new_password_needs_its_own_flag(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.exits(0, APPLY, &chart("one")).await?;
    for flags in ["", "--yes", "--take-over", "--dry-run"] {
        is_refused(&site, flags, &chart("two")).await?;
    }
    let both = format!("{APPLY} --keep-values db --replace-secret db");
    has(&site.exits(2, &both, &chart("two")).await?, &["too"])?;
    let other = format!("{APPLY} --replace-secret other");
    has(&site.exits(2, &other, &chart("two")).await?, &["no such"])?;

    let replace = format!("{APPLY} --replace-secret db");
    site.exits(0, &replace, &chart("two")).await?;
    has_password(&site, TWO).await?;
    has(&site.exits(0, APPLY, &chart("two")).await?, &["unchanged"])?;
    is_refused(&site, "", &chart("three")).await?;

    let keep = format!("{APPLY} --keep-values db");
    site.exits(0, &keep, &chart("three")).await?;
    has_password(&site, TWO).await
}

async fn an_undo_keeps_the_password_and_a_rollback_restores_it(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let replace = format!("{APPLY} --replace-secret db");
    let mut first = secret("db", "one");
    first["stringData"]["user"] = "two".into();
    let first = joined(&[MAP, &documents(&[first, claim("data"), database()])]);
    site.exits(0, APPLY, &first).await?;
    let second = chart("two").replace("web:1", "web:2");
    site.exits(0, &replace, &second).await?;

    // The old pods get the entry that they need, and later releases of these manifests go on.
    let key = site.live("secrets", "db");
    for command in ["rollout undo SET", "rollout restart SET"] {
        site.exits(0, command, "").await?;
        site.exits(0, "rollout status SET --timeout 2m", "").await?;
        key.has_data(json!({"password": TWO, "user": TWO})).await?;
    }
    let pods = workload(&site, "deployments").get().await?;
    has(&pods["spec"].to_string(), &["web:1"])?;

    // The cluster has this password already, so a fix needs no flag.
    let fix = first.replace(r#""one""#, r#""two""#);
    site.exits(0, APPLY, &fix).await?;

    site.exits(0, &replace, &first).await?;
    has_password(&site, ONE).await?;

    let mut invalid = object("v1", "ConfigMap", "invalid");
    invalid["data"] = json!({"no key": ""});
    let failing = joined(&[&chart("three"), &documents(&[invalid])]);
    site.exits(3, &format!("{replace} --progress-deadline 5s"), &failing)
        .await?;
    let restored = json!({"password": ONE, "user": TWO});
    key.has_data(restored).await.map(drop)
}

async fn a_key_that_is_deleted_after_an_undo_never_gets_the_old_password(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    let (key, replace) = (
        site.live("secrets", "db"),
        format!("{APPLY} --replace-secret db"),
    );
    site.exits(0, APPLY, &chart("one")).await?;
    site.exits(0, &replace, &chart("two")).await?;
    site.exits(0, "rollout undo SET", "").await?;
    site.exits(0, "rollout status SET --timeout 2m", "").await?;
    key.delete().await?;
    key.appears().await?;
    has_password(&site, TWO).await?;

    // An agent that has restarted knows only that the manifest is wrong.
    site.bed.stop_agent(EDGE).await?;
    key.delete().await?;
    site.bed.start_agent(EDGE).await?;
    is_protected(&site).await?;
    key.is_absent().await?;
    site.exits(0, &replace, &chart("two")).await?;
    has_password(&site, TWO).await?;

    // The manifest that has matched brings the key back, and a later one does not.
    site.bed.stop_agent(EDGE).await?;
    key.delete().await?;
    site.bed.start_agent(EDGE).await?;
    key.appears().await?;
    has_password(&site, TWO).await?;
    site.bed.stop_agent(EDGE).await?;
    key.delete().await?;
    edit(&site, secret("db", "one"), json!([])).await?;
    reports(&site, r#""password": "one""#).await?;
    site.bed.start_agent(EDGE).await?;
    is_protected(&site).await?;
    key.is_absent().await.map(drop)
}

async fn a_deleted_key_gets_back_its_changed_or_kept_password(servers: Arc<Servers>) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    let key = site.live("secrets", "db");
    site.exits(0, APPLY, &chart("one")).await?;
    key.merge(json!({"data": {"password": TWO}})).await?;
    is_protected(&site).await?;
    key.delete().await?;
    // The report from before the deletion has the same text.
    key.appears().await?;
    reports(&site, "keeps its present values").await?;
    has_password(&site, TWO).await?;

    let keep = format!("{APPLY} --keep-values db");
    site.exits(0, &keep, &chart("three")).await?;
    key.delete().await?;
    key.appears().await?;
    has_password(&site, TWO).await?;

    site.bed.stop_agent(EDGE).await?;
    key.delete().await?;
    site.bed.start_agent(EDGE).await?;
    reports(&site, "had other values than its manifest").await?;
    key.is_absent().await?;
    let replace = format!("{APPLY} --keep-values= --replace-secret db");
    site.exits(0, &replace, &chart("one")).await?;
    has_password(&site, ONE).await?;

    // The edit of a kept value needs no write, and is noted anyway.
    site.exits(0, &keep, &chart("one")).await?;
    key.merge(json!({"data": {"password": TWO}})).await?;
    eventually(LIMIT, "the note in the record", || async {
        has(&json!(records(&site).await?).to_string(), &["superseded"])
    })
    .await?;
    key.delete().await?;
    key.appears().await?;
    has_password(&site, TWO).await
}

/// Returns the records of the works of a site.
async fn records(site: &Site) -> Result<Vec<Value>> {
    let path = "/apis/work.open-cluster-management.io/v1/appliedmanifestworks";
    let list = site.bed.cluster().rest().get(path).await?.ok()?;
    let all = list["items"].as_array().into_iter().flatten();
    let own = all.filter(|it| it.to_string().contains(&site.name));
    Ok(own.cloned().collect())
}

async fn a_deleted_key_whose_pods_are_gone_never_gets_the_old_password(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    let objects = documents(&[secret("db", "one"), claim("data")]);
    site.exits(0, APPLY, &joined(&[MAP, &objects])).await?;
    // That is what the removal of another set with its pods leaves behind.
    let changed = json!({"metadata": {"annotations": {"muster.dev/key-to": "data"}},
        "data": {"password": TWO}});
    let key = site.live("secrets", "db");
    key.merge(changed).await?;
    is_protected(&site).await?;

    site.bed.stop_agent(EDGE).await?;
    key.delete().await?;
    site.bed.start_agent(EDGE).await?;
    reports(&site, "had other values than its manifest").await?;
    key.is_absent().await.map(drop)
}

async fn a_record_tells_nothing_of_a_password_and_a_restore_still_holds_it(
    servers: Arc<Servers>,
) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    let release = |password| joined(&[MAP, &documents(&[secret("db", password)])]);
    let digests = async |site: &Site| {
        let record = records(site).await?.remove(0);
        let lineage = record["metadata"]["annotations"]["muster.dev/lineage"].as_str();
        let lineage: Value = serde_json::from_str(lineage.unwrap_or_default())?;
        let values = lineage.as_object().into_iter().flat_map(|it| it.values());
        let digests = values.filter(|it| it.as_str().is_some_and(|it| it.len() == 12));
        anyhow::Ok(digests.cloned().collect::<Vec<_>>())
    };
    site.exits(0, APPLY, &release("one")).await?;
    let first = digests(&site).await?;
    site.bed.back_up_etcd().await?;
    site.exits(0, APPLY, &release("two")).await?;
    ensure!(!first.is_empty() && digests(&site).await? == first);

    site.bed.stop_hub().await?;
    site.bed.restore_etcd().await?;
    site.exits(0, "store new-epoch", "").await?;
    site.bed.start_hub().await?;
    reports(&site, "HeldAfterRestore").await?;
    has_password(&site, TWO).await?;
    let approve = || site.exits(0, "rollout approve SET --restore", "");
    eventually(LIMIT, "the approval", approve).await?;
    let key = site.live("secrets", "db");
    key.has_data(json!({"password": ONE})).await.map(drop)
}

/// Changes the set without `muster apply`, which would check the values first.
async fn edit(site: &Site, key: Value, configs: Value) -> Result<()> {
    let manifests = [key, claim("data"), database()].map(|mut it| {
        it["metadata"]["namespace"] = json!(site.name);
        it
    });
    let template = json!({"workload": {"manifests": manifests}, "manifestConfigs": configs});
    let spec = json!({"secretRefs": null, "onFailure": "Stop",
        "manifestWorkTemplate": template});
    let patch = json!({"spec": spec});
    let line = format!("patch mwrs {} --type merge -p {patch}", site.name);
    site.bed.kubectl(&line, "").await.map(drop)
}

async fn an_edit_of_a_set_replaces_a_password_only_with_permission(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.exits(0, APPLY, &chart("one")).await?;
    edit(&site, secret("db", "two"), json!([])).await?;
    is_protected(&site).await?;
    has_password(&site, ONE).await?;

    let id = json!({"resource": "secrets", "namespace": site.name, "name": "db"});
    let own = json!([{"resourceIdentifier": id, "updateStrategy": {"type": "Update"}}]);
    edit(&site, secret("db", "two"), own).await?;
    let key = site.live("secrets", "db");
    key.has_data(json!({"password": TWO})).await.map(drop)
}

async fn a_takeover_replaces_no_password_even_if_the_cluster_was_not_asked(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    for (live, object) in [
        (site.live("secrets", "db"), secret("db", "one")),
        (site.live(CLAIMS, "data"), claim("data")),
        (workload(&site, "deployments"), database()),
    ] {
        live.create_as("helm", &object).await?;
    }
    is_refused(&site, "--take-over --yes", &chart("two")).await?;

    site.bed.stop_agent(EDGE).await?;
    let line = "apply SET -f - --take-over";
    site.exits(0, line, &chart("two")).await?;
    site.bed.start_agent(EDGE).await?;
    let status = site.exits(3, "rollout status SET --timeout 2m", "").await?;
    has(&status, &["is the key to claim data"])?;
    has_password(&site, ONE).await?;

    let keep = format!("{APPLY} --take-over --keep-values db");
    site.exits(0, &keep, &chart("three")).await?;
    has_password(&site, ONE).await?;
    // The set has never had the password that the cluster has kept.
    is_refused(&site, "--keep-values=", &chart("three")).await?;
    let replace = format!("{APPLY} --replace-secret db");
    site.exits(0, &replace, &chart("two")).await?;
    has_password(&site, TWO).await
}

async fn a_password_that_was_changed_in_the_cluster_is_no_drift(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    site.exits(0, APPLY, &chart("one")).await?;
    let key = site.live("secrets", "db");
    key.merge(json!({"data": {"password": null}})).await?;
    key.has_data(json!({"password": ONE})).await?;

    key.merge(json!({"data": {"password": TWO}})).await?;
    eventually(LIMIT, "the agent's refusal", || async {
        let line = format!("explain mwrs {}", site.name);
        has(&format!("{:?}", site.bed.run(&line, "").await?), &FLAGS)
    })
    .await?;
    let update = chart("one").replace("web:1", "web:2");
    site.bed
        .run(&APPLY.replace("SET", &site.name), &update)
        .await?;
    has_password(&site, TWO).await?;

    let keep = format!("{APPLY} --keep-values db");
    site.exits(0, &keep, &update).await?;
    has_password(&site, TWO).await?;

    // Each request replaces it once.
    let replace = format!("{APPLY} --keep-values= --replace-secret db");
    for _ in 0..2 {
        site.exits(0, &replace, &update).await?;
        has_password(&site, ONE).await?;
        has(&site.exits(0, &replace, &update).await?, &["unchanged"])?;
        key.merge(json!({"data": {"password": TWO}})).await?;
        let status = || site.exits(3, "rollout status SET --watch=false", "");
        has(&eventually(LIMIT, "the refusal", status).await?, &FLAGS)?;
        has_password(&site, TWO).await?;
    }
    Ok(())
}

async fn an_undo_brings_no_password_from_before_the_claim(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    // Only the Secrets of a set's first release lack the annotation that refuses a replacement.
    let apply = "apply early -f - --all-clusters --target-namespace SET --wait --timeout 2m";
    for input in [
        secret("db", "one").to_string(),
        secret("db", "two").to_string(),
        documents(&[secret("db", "two"), claim("data"), database()]),
    ] {
        site.exits(0, apply, &input).await?;
    }
    site.exits(0, "rollout undo early --to-revision 1", "")
        .await?;
    site.exits(0, "rollout status early --timeout 2m", "")
        .await?;
    has_password(&site, TWO).await
}

async fn a_referenced_key_rotates(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let rotate = async |password| {
        let input = secret("login", password).to_string();
        site.bed.kubectl("apply -f -", &input).await
    };
    rotate("one").await?;
    let reference = annotated(
        object("v1", "Secret", "db"),
        "muster.dev/data-from",
        "login",
    );
    let input = documents(&[reference, claim("data"), database()]);
    site.exits(0, APPLY, &joined(&[MAP, &input])).await?;
    has_password(&site, ONE).await?;
    rotate("two").await?;
    let key = site.live("secrets", "db");
    key.has_data(json!({"password": TWO})).await?;

    let other = secret("mistyped", "three").to_string();
    site.bed.kubectl("apply -f -", &other).await?;
    is_refused(
        &site,
        "",
        &joined(&[MAP, &input.replace("login", "mistyped")]),
    )
    .await
}

async fn a_release_after_a_restore_brings_no_old_value_of_a_referenced_key(
    servers: Arc<Servers>,
) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    let key = site.live("secrets", "db");
    let rotate = async |site: &Site, password| {
        let input = secret("login", password).to_string();
        site.bed.kubectl("apply -f -", &input).await
    };
    let db = object("v1", "Secret", "db");
    let db = annotated(db, "muster.dev/data-from", "login");
    let input = joined(&[MAP, &documents(&[db, claim("data"), database()])]);
    rotate(&site, "one").await?;
    site.exits(0, APPLY, &input).await?;
    site.bed.back_up_etcd().await?;
    rotate(&site, "two").await?;
    key.has_data(json!({"password": TWO})).await?;
    let later = object("v1", "ConfigMap", "later").to_string();
    site.exits(0, APPLY, &joined(&[&input, &later])).await?;

    site.bed.stop_hub().await?;
    site.bed.restore_etcd().await?;
    site.exits(0, "store new-epoch", "").await?;
    site.bed.start_hub().await?;
    reports(&site, "HeldAfterRestore").await?;
    is_refused(&site, "", &input).await?;
    let add = async |name: &str| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": site.name, "name": name}});
        let end = "/spec/manifestWorkTemplate/workload/manifests/-";
        let patch = json!([{"op": "add", "path": end, "value": map}]);
        let line = format!("patch mwrs {} --type json -p {patch}", site.name);
        site.bed.kubectl(&line, "").await
    };
    add("second").await?;
    is_protected(&site).await?;
    has_password(&site, TWO).await?;

    // The new value goes out with the stable manifests, which are those of the backup.
    site.exits(0, "rollout abort SET", "").await?;
    reports(&site, "HeldAfterRestore").await?;
    rotate(&site, "two").await?;
    eventually(LIMIT, "the hold of the rotation", || async {
        let list = site.bed.kubectl("get manifestworks -n edge -o json", "");
        let work = serde_json::from_str::<Value>(&list.await?)?["items"][0].take();
        let applied = &work["status"]["conditions"][0];
        has(&work["spec"].to_string(), &[TWO])?;
        ensure!(applied["observedGeneration"] == work["metadata"]["generation"]);
        has(&applied.to_string(), &["HeldAfterRestore"])
    })
    .await?;

    // Once the hub has the present value, rotations count again.
    add("third").await?;
    let is_done = || site.exits(0, "rollout status SET --timeout 1m", "");
    eventually(LIMIT, "the release", is_done).await?;
    rotate(&site, "one").await?;
    key.has_data(json!({"password": ONE})).await.map(drop)
}

async fn a_key_stays_until_its_claim_goes(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let (key, data) = (site.live("secrets", "db"), site.live(CLAIMS, "data"));
    site.exits(0, APPLY, &chart("one")).await?;
    let yes = format!("{APPLY} --yes");
    has(
        &site.exits(0, &yes, MAP).await?,
        &["/data: delete", "/db: delete"],
    )?;
    key.disappears().await?;
    data.disappears().await?;

    // No pod shows the key by the time that it leaves.
    site.exits(0, APPLY, &chart("one")).await?;
    let idle = documents(&[secret("db", "one"), claim("data")]);
    site.exits(0, &yes, &joined(&[MAP, &idle])).await?;
    workload(&site, "deployments").disappears().await?;
    let printed = site.exits(0, "delete SET --timeout 2m", "").await?;
    has(&printed, &["/data: keep", "/db: keep"])?;
    site.has_kept(&["NAME SetDeleted", "data SetDeleted", "db SetDeleted"])
        .await?;

    let again = "apply SET -f - --all-clusters --target-namespace SET";
    has(&site.exits(1, again, &chart("two")).await?, &FLAGS)?;
    has_password(&site, ONE).await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    key.disappears().await
}

async fn a_generated_key_outlives_its_owner(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let definition = site.definition(&[]).replace("Cluster", "Namespaced");
    let definitions = site.bed.live(DEFINITIONS, "");
    definitions.create(&definition.parse()?).await?;
    let api = format!("{}/v1", site.group());
    let widgets = format!("/apis/{api}/namespaces/{}/widgets", site.name);
    eventually(LIMIT, "the CRD to be served", || async {
        site.bed.cluster().rest().get(&widgets).await?.ok()
    })
    .await?;
    let widget = object(&api, "Widget", "db").to_string();
    site.exits(0, APPLY, &joined(&[MAP, &widget])).await?;

    // As its operator would.
    let widget = site.bed.live(&widgets, "db");
    let owner =
        json!([{"apiVersion": api, "kind": "Widget", "name": "db", "uid": uid(&widget).await?}]);
    let mut set = database();
    set["kind"] = "StatefulSet".into();
    set["spec"]["template"]["spec"]["volumes"] = json!([]);
    set["spec"]["volumeClaimTemplates"] = json!([claim("data")]);
    let (key, other) = (site.live("secrets", "db"), site.live("secrets", "other"));
    let pods = workload(&site, "statefulsets");
    for (live, mut object) in [
        (&key, secret("db", "one")),
        (&other, secret("other", "one")),
        (&pods, set),
    ] {
        object["metadata"]["ownerReferences"] = owner.clone();
        live.create(&object).await?;
    }
    let data = site.live(CLAIMS, "data-db-0");
    data.create(&claim("data-db-0")).await?;

    site.drops(MAP).await?;
    for live in [&widget, &pods, &other] {
        live.disappears().await?;
    }
    let has_one_owner = |it: &Value| it["metadata"]["ownerReferences"][1].is_null();
    key.is("lose its first owner", has_one_owner).await?;
    site.has_kept(&["db ManifestRemoved"]).await?;
    let printed = site.exits(0, "kept delete SET --yes", "").await?;
    has(&printed, &["the key to persistentvolumeclaims"])?;
    has_password(&site, ONE).await?;

    site.exits(0, "delete SET --timeout 2m", "").await?;
    site.exits(0, "kept delete SET --yes", "").await?;
    key.disappears().await?;
    data.disappears().await
}

async fn a_printed_set_replaces_no_password(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let print = "apply printed -f - --all-clusters --target-namespace SET -o yaml --show-secrets";
    site.bed
        .exits(
            2,
            "apply printed -f - --all-clusters -o yaml",
            &chart("one"),
        )
        .await?;
    for (password, code) in [("one", 0), ("two", 3)] {
        let line = print.replace("SET", &site.name);
        let objects = site.bed.run(&line, &chart(password)).await?.stdout;
        site.bed
            .kubectl("apply --server-side -f -", &objects)
            .await?;
        let status = || site.exits(code, "rollout status printed --timeout 2m", "");
        eventually(LIMIT, "the rollout to end", status).await?;
        has_password(&site, ONE).await?;
    }
    Ok(())
}

/// Waits until the agent has refused to write the Secret.
async fn is_protected(site: &Site) -> Result<()> {
    reports(site, "KeyProtected").await
}

/// Waits until the status of a work has this text.
async fn reports(site: &Site, text: &str) -> Result<()> {
    eventually(LIMIT, "the agent's report", || async {
        let works = site.bed.kubectl("get manifestworks -n edge -o json", "");
        has(&works.await?, &[text])
    })
    .await
}

async fn a_variable_in_a_key_does_not_follow_its_label(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let label = async |value| {
        let line = format!("label managedcluster {EDGE} password={value} --overwrite");
        site.bed.kubectl(&line, "").await
    };
    label("one").await?;
    let chart = chart("${cluster.labels['password']}");
    site.exits(0, &format!("{APPLY} --substitute"), &chart)
        .await?;
    label("two").await?;
    is_protected(&site).await?;
    has_password(&site, ONE).await
}

async fn a_label_renames_no_workload_without_a_release(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let label = async |value| {
        let line = format!("label managedcluster {EDGE} app={value} --overwrite");
        site.bed.kubectl(&line, "").await
    };
    label("db").await?;
    let mut named = database();
    named["metadata"]["name"] = "${cluster.labels['app']}".into();
    let input = joined(&[MAP, &named.to_string()]);
    site.exits(0, &format!("{APPLY} --substitute"), &input)
        .await?;
    label("other").await?;
    eventually(LIMIT, "the hub's refusal", || async {
        let status = site.exits(3, "rollout status SET --watch=false", "");
        has(&status.await?, &["would replace Deployment"])
    })
    .await?;
    let first = workload(&site, "deployments");
    uid(&first).await?;
    site.exits(0, "rollout restart SET", "").await?;
    first.disappears().await
}

async fn the_way_back_to_a_backup_replaces_no_password(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.exits(0, APPLY, &chart("one")).await?;
    site.bed.back_up_etcd().await?;
    site.exits(0, &format!("{APPLY} --replace-secret db"), &chart("two"))
        .await?;
    site.bed.stop_hub().await?;
    site.bed.restore_etcd().await?;
    site.exits(0, "store new-epoch", "").await?;
    site.bed.start_hub().await?;
    let approve = || site.exits(0, "rollout approve SET --restore", "");
    eventually(LIMIT, "the hold", approve).await?;
    is_protected(&site).await?;
    has_password(&site, TWO).await
}

async fn a_release_after_a_restore_is_compared_with_the_cluster(
    servers: Arc<Servers>,
) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        ..Setup::default()
    };
    let mut site = Site::start(&servers, setup).await?;
    site.exits(0, APPLY, &chart("one")).await?;
    site.bed.back_up_etcd().await?;
    let added = documents(&[deployment("a", "web:1"), deployment("b", "web:1")]);
    let replace = format!("{APPLY} --replace-secret db");
    site.exits(0, &replace, &joined(&[&chart("two"), &added]))
        .await?;
    site.bed.stop_hub().await?;
    site.bed.stop_agent(EDGE).await?;
    site.bed.restore_etcd().await?;
    site.exits(0, "store new-epoch", "").await?;
    site.bed.start_hub().await?;
    site.bed.start_agent(EDGE).await?;
    let is_held_at = async |generation: u8| {
        let line = "get manifestworks -n edge -o jsonpath={.items[0].status.conditions[?(@.reason==\"HeldAfterRestore\")].observedGeneration}";
        eventually(LIMIT, "the hold", || async {
            let observed = site.bed.kubectl(line, "").await?;
            ensure!(observed.parse::<u8>()? >= generation, "{observed}");
            let set = site.bed.kubectl("get mwrs", "").await?;
            has(&set, &["held after a restore"])
        })
        .await
    };
    is_held_at(2).await?;
    has(
        &site.exits(1, "rollout undo SET", "").await?,
        &["--restore"],
    )?;

    let preview = site.exits(0, "delete SET --dry-run", "").await?;
    has(&preview, &[&format!("Deployment.apps {}/a", site.name)])?;

    site.exits(0, "rollout restart SET", "").await?;
    is_held_at(3).await?;
    is_refused(&site, "", &joined(&[&chart("one"), &added])).await?;
    site.exits(0, "apply SET -f -", &chart("two")).await?;
    is_held_at(4).await?;
    let collection = format!("/apis/apps/v1/namespaces/{}/deployments", site.name);
    uid(&site.bed.live(&collection, "a")).await?;
    site.exits(0, APPLY, &joined(&[&chart("two"), &added]))
        .await?;
    has_password(&site, TWO).await
}
