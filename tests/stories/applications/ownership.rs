//! muster deletes only what it has created or taken over, and nothing that it was asked to keep.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{APPLY, MAP, Site, joined, uid};
use super::fixture::has;
use crate::support::bed::{Bed, EDGE};
use crate::support::live::{LIMIT, Live, owners};
use crate::support::manifests::{annotated, claim, config_map, documents, hook, object, secret};
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![a_mark_to_keep_reaches_a_cluster_that_has_missed_its_release];
    stories.extend(once![
        a_work_without_a_set_leaves_its_claims_and_what_it_has_not_created,
        a_hook_leaves_the_pod_of_someone_else_alone,
        a_takeover_ends_when_an_edit_adds_an_object,
        the_record_lets_no_other_agent_delete_data,
        a_set_on_its_way_keeps_an_object_whose_name_has_a_variable,
        a_yes_names_the_volume_that_goes_with_a_claim,
        what_is_called_kept_while_the_agent_is_away_is_kept,
    ]);
    stories
}

const CLAIMS: &str = "persistentvolumeclaims";

async fn a_work_without_a_set_leaves_its_claims_and_what_it_has_not_created(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let works = format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}/manifestworks");
    let work = Live::new(bed.hub_rest().await?, &works, "plain");
    let [old, shared, own] = [
        bed.cluster().namespace().await?,
        unique_name("a"),
        unique_name("b"),
    ];
    let live = |namespace: &str, resource: &str, name: &str| {
        bed.live(&format!("/api/v1/namespaces/{namespace}/{resource}"), name)
    };
    let within = |namespace: &str, mut object: Value| {
        object["metadata"]["namespace"] = namespace.into();
        object
    };
    let create = async |manifests: Value, option: Value| {
        let mut manifest = object(
            "work.open-cluster-management.io/v1",
            "ManifestWork",
            "plain",
        );
        manifest["spec"] = json!({"workload": {"manifests": manifests}, "deleteOption": option});
        work.create(&manifest).await?;
        let is_applied = |it: &Value| it["type"] == "Applied" && it["status"] == "True";
        let has_applied = |it: &Value| {
            (it["status"]["conditions"].as_array()).is_some_and(|it| it.iter().any(is_applied))
        };
        work.is("be applied", has_applied).await
    };
    let (login, data) = (live(&old, "secrets", "login"), live(&old, CLAIMS, "data"));
    login.create(&secret("login", "one")).await?;
    let manifests = json!([
        object("v1", "Namespace", &shared),
        object("v1", "Namespace", &own),
        within(&own, config_map("app", "a")),
        within(&old, config_map("app", "a")),
        within(&old, secret("login", "two")),
        within(&old, claim("data")),
    ]);
    create(manifests, Value::Null).await?;
    login.has_data(json!({"password": "dHdv"})).await?;
    let theirs = live(&shared, "configmaps", "theirs");
    theirs.create(&config_map("theirs", "a")).await?;

    work.delete().await?;
    work.disappears().await?;
    live(&old, "configmaps", "app").is_absent().await?;
    bed.live("/api/v1/namespaces", &own).is_absent().await?;
    for object in [
        &login,
        &data,
        &theirs,
        &bed.live("/api/v1/namespaces", &shared),
    ] {
        uid(object).await?;
    }

    let option = json!({"propagationPolicy": "Foreground"});
    create(json!([within(&old, claim("scratch"))]), option).await?;
    work.delete().await?;
    live(&old, CLAIMS, "scratch").disappears().await
}

async fn a_hook_leaves_the_pod_of_someone_else_alone(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let pod = |image: &str| {
        let mut pod = object("v1", "Pod", "migrate");
        pod["spec"] =
            json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]});
        pod
    };
    let live = site.live("pods", "migrate");
    let before = eventually(LIMIT, "the namespace to take pods", || async {
        live.create(&pod("web:1")).await
    })
    .await?;
    let input = joined(&[MAP, &hook(pod("task:1"), "pre-upgrade").to_string()]);
    let printed = site.exits(3, APPLY, &input).await?;
    has(&printed, &["a hook with its name would replace it"])?;
    ensure!(uid(&live).await? == before["metadata"]["uid"]);
    ensure!(live.get().await?["spec"]["containers"][0]["image"] == "web:1");

    site.exits(0, "apply SET -f - --take-over", &input).await?;
    let is_hook = |it: &Value| it["spec"]["containers"][0]["image"] == "task:1";
    live.is("be the hook", is_hook).await.map(drop)
}

async fn a_takeover_ends_when_an_edit_adds_an_object(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let [first, later] = ["first", "later"].map(|it| site.live("configmaps", it));
    for (live, name) in [(&first, "first"), (&later, "later")] {
        live.create_as("helm", &config_map(name, "theirs")).await?;
    }
    let input = joined(&[MAP, &config_map("first", "ours").to_string()]);
    site.exits(0, &format!("{APPLY} --take-over"), &input)
        .await?;
    let before = later.get().await?;

    let mut added = config_map("later", "ours");
    added["metadata"]["namespace"] = site.name.clone().into();
    let end = "/spec/manifestWorkTemplate/workload/manifests/-";
    let patch = json!([{"op": "add", "path": end, "value": added}]);
    let line = format!("patch mwrs {} --type json -p {patch}", site.name);
    site.bed.kubectl(&line, "").await?;
    let printed = site.exits(3, "rollout status SET --timeout 2m", "").await?;
    has(&printed, &["muster did not create this object"])?;
    ensure!(later.get().await?["data"] == before["data"]);

    let open = config_map("${cluster.labels['name']}", "ours").to_string();
    let line = "apply SET -f - --take-over --substitute";
    has(&site.exits(2, line, &open).await?, &["needs fixed names"])
}

/// OCM's agent deletes each object that a record lists with its UID, whatever the work says by then.
async fn the_record_lets_no_other_agent_delete_data(servers: Arc<Servers>) -> Result<()> {
    const GUARD: &str = "muster-data";
    let site = Site::start(&servers, Driver::Kube).await?;
    let data = site.claim("data").await?;
    let input = joined(&[MAP, &data, &secret("db", "one").to_string()]);
    site.exits(0, APPLY, &input).await?;
    let map = site.live("configmaps", "app").get().await?;
    ensure!(!owners(&map).contains(&GUARD), "{map}");
    let records = "/apis/work.open-cluster-management.io/v1/appliedmanifestworks";
    let guard = uid(&site.bed.live(records, GUARD)).await?;
    for live in [site.live(CLAIMS, "data"), site.live("secrets", "db")] {
        let object = live.get().await?;
        let last = &object["metadata"]["ownerReferences"][2];
        ensure!(last["name"] == GUARD && last["uid"] == guard, "{object}");
    }

    site.exits(0, "delete SET --yes", "").await?;
    site.live("secrets", "db").disappears().await
}

async fn a_mark_to_keep_reaches_a_cluster_that_has_missed_its_release(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut site = Site::start(&servers, driver).await?;
    let [dropped, last, plain] = ["dropped", "last", "plain"].map(|it| config_map(it, "a"));
    let with_map = |objects: &[Value]| joined(&[MAP, &documents(objects)]);
    let keep = |it: &Value| annotated(it.clone(), "muster.dev/keep", "true");
    let first = with_map(&[dropped.clone(), last.clone(), plain.clone()]);
    site.exits(0, APPLY, &first).await?;
    let is_remembered = async |site: &Site, name: &str| {
        let line = format!(
            "get mwrs {} -o jsonpath={{.metadata.annotations}}",
            site.name
        );
        eventually(LIMIT, "the hub to see the release", || async {
            has(
                &site.bed.kubectl(&line, "").await?,
                &[&format!(r#"\"{name}\"]"#)],
            )
        })
        .await
    };

    site.bed.stop_agent(EDGE).await?;
    let marked = with_map(&[keep(&dropped), last.clone(), plain]);
    site.exits(0, "apply SET -f -", &marked).await?;
    is_remembered(&site, "dropped").await?;
    site.exits(0, "apply SET -f -", &with_map(std::slice::from_ref(&last)))
        .await?;
    eventually(LIMIT, "the work to get the release", || async {
        let line =
            format!("get manifestworks -n {EDGE} -o jsonpath={{..manifests[*].metadata.name}}");
        let names = site.bed.kubectl(&line, "").await?;
        ensure!(!names.contains("dropped"), "{names}");
        Ok(())
    })
    .await?;
    site.bed.start_agent(EDGE).await?;
    site.live("configmaps", "plain").disappears().await?;
    site.exits(0, "rollout status SET --timeout 2m", "").await?;
    uid(&site.live("configmaps", "dropped")).await?;

    site.exits(0, "rollout pause SET", "").await?;
    site.exits(0, "apply SET -f -", &with_map(&[keep(&last)]))
        .await?;
    is_remembered(&site, "last").await?;
    site.exits(0, "delete SET --timeout 2m", "").await?;
    site.live("configmaps", "app").is_absent().await?;
    uid(&site.live("configmaps", "last")).await.map(drop)
}

async fn a_set_on_its_way_keeps_an_object_whose_name_has_a_variable(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let named = |cluster: &str| ["a", "b"].map(|it| config_map(&format!("{it}-{cluster}"), "a"));
    let (old, new) = (named(EDGE), documents(&named("${cluster.name}")));
    site.exits(0, APPLY, &joined(&[MAP, &documents(&old)]))
        .await?;
    let maps = ["a", "b"].map(|it| site.live("configmaps", &format!("{it}-{EDGE}")));
    let uids = async || anyhow::Ok([uid(&maps[0]).await?, uid(&maps[1]).await?]);
    let before = uids().await?;

    let late =
        "apply next -f - --all-clusters --target-namespace SET --substitute --depends-on later";
    site.exits(0, late, &new).await?;
    site.exits(0, APPLY, &joined(&[MAP, &old[1].to_string()]))
        .await?;
    site.has_kept(&[&format!("a-{EDGE} ManifestRemoved")])
        .await?;
    site.exits(0, "delete SET --wait=false", "").await?;
    let line = format!("get mwrs {} -o jsonpath={{.status.message}}", site.name);
    eventually(LIMIT, "the removal to wait", || async {
        has(
            &site.bed.kubectl(&line, "").await?,
            &["waits for set default/next"],
        )
    })
    .await?;
    let now = "apply next -f - --depends-on= --wait --timeout 2m";
    site.exits(0, now, &new).await?;
    site.live("configmaps", "app").disappears().await?;
    ensure!(uids().await? == before);
    Ok(())
}

async fn a_yes_names_the_volume_that_goes_with_a_claim(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let claims = [site.claim("erased").await?, site.claim("retained").await?];
    site.exits(0, APPLY, &joined(&[MAP, &claims[0], &claims[1]]))
        .await?;
    let name = format!("{}-erased", site.name);
    let policy = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    site.bed
        .live("/api/v1/persistentvolumes", &name)
        .merge(policy)
        .await?;
    let printed = site.exits(0, &format!("{APPLY} --yes"), MAP).await?;
    has(
        &printed,
        &["/retained: delete", &format!("with its volume {name}")],
    )?;
    ensure!(!printed.contains("-retained"), "{printed}");
    Ok(())
}

async fn what_is_called_kept_while_the_agent_is_away_is_kept(servers: Arc<Servers>) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    let widget = object(&format!("{}/v1", site.group()), "Widget", "mine").to_string();
    let whole = joined(&[
        MAP,
        &site.definition(&[]),
        &widget,
        &site.claim("data").await?,
    ]);
    site.exits(0, APPLY, &whole).await?;

    site.bed.stop_agent(EDGE).await?;
    let printed = site.exits(0, "delete SET --wait=false", "").await?;
    let kept: Vec<_> = printed
        .lines()
        .filter(|it| it.contains(": keep,"))
        .collect();
    ensure!(
        matches!(kept[..], [only] if only.contains("/data")),
        "{printed}"
    );
    has(
        &printed,
        &[".example.com: delete, if nothing is left in it"],
    )?;
    site.bed.start_agent(EDGE).await?;
    site.has_kept(&["NAME SetDeleted", "data SetDeleted"]).await
}
