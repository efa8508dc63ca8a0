//! Jobs and hooks, with the Job controller and its time to live.

use std::sync::Arc;

use anyhow::{Result, ensure};
use muster_contract::annotations::HOOKS_LABEL;
use serde_json::{Value, json};

use super::fixture::{Site, set_of};
use crate::support::bed::EDGE;
use crate::support::{Driver, Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![hooks_run_once_and_in_order];
    stories.extend(once![
        a_job_runs_once_for_each_manifest_and_is_recreated_on_request
    ]);
    stories
}

fn job(site: &Site, name: &str, image: &str, ttl: Option<u32>) -> Value {
    let mut job = site.manifest("batch/v1", "Job", name);
    job["spec"] = json!({"backoffLimit": 0, "template": {"spec": {
        "restartPolicy": "Never", "containers": [{"name": "c", "image": image}]}}});
    if let Some(ttl) = ttl {
        job["spec"]["ttlSecondsAfterFinished"] = ttl.into();
    }
    job
}

/// Returns the names of the objects in the namespace that the agent has applied, in order.
fn applied(site: &Site) -> Result<Vec<String>> {
    let writes = site.bed.writes()?;
    let applies = writes
        .iter()
        .filter(|it| it.contains(&site.namespace) && it.contains("force=true"));
    let names = applies.filter_map(|it| it.split('?').next()?.rsplit('/').next());
    Ok(names.map(str::to_owned).collect())
}

async fn hooks_run_once_and_in_order(servers: Arc<Servers>, driver: Driver) -> Result<()> {
    let mut site = Site::start(&servers, driver).await?;
    let work = |site: &Site, image: &str| {
        let hook = |name, events: &str| {
            let mut job = job(site, name, image, Some(0));
            job["metadata"]["annotations"] = json!({"helm.sh/hook": events});
            job
        };
        let manifests = [
            hook("post", "post-install,post-upgrade"),
            site.config_map("main", image),
            hook("pre", "pre-install,pre-upgrade"),
        ];
        let set = set_of("", "ServerSideApply", &manifests);
        json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"namespace": EDGE, "name": "app", "labels": {HOOKS_LABEL: "Helm"}},
            "spec": set["spec"]["manifestWorkTemplate"]})
    };
    site.apply(&work(&site, "job:1")).await?;
    site.reports("Applied", "Apply manifest work complete")
        .await?;
    for name in ["pre", "post"] {
        site.live("apis/batch/v1", "jobs", name)
            .disappears()
            .await?;
    }
    site.reports("Available", "All resources are available")
        .await?;
    let mut writes = site.writes_of_a_restart(1).await?;
    // The record may still list the Jobs.
    writes.retain(|it| !it.contains("/appliedmanifestworks"));
    ensure!(writes.is_empty(), "{writes:#?}");

    site.apply(&work(&site, "crash:2")).await?;
    site.reports("Applied", "pre: the hook failed: BackoffLimitExceeded")
        .await?;
    site.apply(&work(&site, "job:3")).await?;
    site.reports("Applied", "Apply manifest work complete")
        .await?;
    let order = applied(&site)?.join(" ");
    ensure!(order == "pre main post pre pre main post", "{order}");
    Ok(())
}

async fn a_job_runs_once_for_each_manifest_and_is_recreated_on_request(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let set = |image, recreate: &str| {
        let mut stays = job(&site, "stays", image, None);
        stays["metadata"]["annotations"] = json!({"muster.dev/recreate": recreate});
        set_of(
            "web",
            "ServerSideApply",
            &[job(&site, "expires", "job:1", Some(0)), stays],
        )
    };
    site.roll_out(&set("job:1", "false")).await?;
    let [expires, stays] = ["expires", "stays"].map(|it| site.live("apis/batch/v1", "jobs", it));
    expires.disappears().await?;
    let first = stays.get().await?;

    site.apply(&set("job:2", "false")).await?;
    let refusal = "Job.batch \"stays\" is invalid: spec.template: field is immutable";
    site.reports("Applied", refusal).await?;
    site.roll_out(&set("job:2", "true")).await?;
    let second = stays.get().await?;
    let is_new = second["metadata"]["uid"] != first["metadata"]["uid"];
    ensure!(is_new && second["status"]["succeeded"] == 1, "{second}");
    let all = applied(&site)?;
    ensure!(
        all.iter().filter(|it| *it == "expires").count() == 1,
        "{all:?}"
    );
    Ok(())
}
