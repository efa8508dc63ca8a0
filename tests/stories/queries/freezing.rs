//! `muster rollout freeze`.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{has, map};
use crate::stories::teams::fixture::Site;
use crate::support::Driver;
use crate::support::bed::EDGE;
use crate::support::works::manifest_condition;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    on_each_driver![a_hotfix_survives_until_the_freeze_ends]
}

async fn drift_is(site: &Site, status: &str) -> Result<()> {
    let is_reported = |all: &Value| {
        // The Namespace comes first.
        let drift = manifest_condition(&all["items"][0], 1, "Drifted");
        drift.is_ok_and(|it| it["status"] == status)
    };
    let works = site.all(EDGE, "manifestworks");
    works.is("report drift", is_reported).await.map(drop)
}

async fn a_hotfix_survives_until_the_freeze_ends(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut site = Site::start(&servers, driver.into()).await?;
    let apply = format!(
        "apply web -f - --all-clusters --target-namespace {}",
        site.namespace
    );
    let (object, text) = (site.on_edge("configmaps", "web"), |it| json!({"text": it}));
    let one = map("web", "one").to_string();
    site.bed.exits(0, &apply, &one).await?;
    object.has_data(text("one")).await?;

    let freeze = "rollout freeze web --cluster edge --for 2h";
    has(&site.bed.exits(0, freeze, "").await?, &["frozen in edge"])?;
    drift_is(&site, "False").await?;
    object.merge(json!({"data": text("hotfix")})).await?;
    drift_is(&site, "True").await?;
    let two = map("web", "two").to_string();
    site.bed.exits(0, &apply, &two).await?;
    site.bed.stop_agent(EDGE).await?;
    object.merge(json!({"data": text("one")})).await?;
    site.bed.start_agent(EDGE).await?;
    drift_is(&site, "False").await?;
    object.merge(json!({"data": text("hotfix")})).await?;
    drift_is(&site, "True").await?;
    let kept = object.get().await?;
    ensure!(kept["data"] == text("hotfix"), "{kept}");
    site.bed.exits(0, "rollout unfreeze web", "").await?;
    object.has_data(text("two")).await?;

    site.bed.exits(0, "rollout freeze web --for 2h", "").await?;
    drift_is(&site, "False").await?;
    object.merge(json!({"data": text("hotfix")})).await?;
    drift_is(&site, "True").await?;
    site.bed.exits(0, "rollout freeze web --for 2s", "").await?;
    object.has_data(text("two")).await?;
    let set = site.on_hub("default", "manifestworkreplicasets", "web");
    let has_thawed = |it: &Value| it["metadata"]["annotations"]["muster.dev/frozen"].is_null();
    set.is("thaw", has_thawed).await?;
    let is_clean = |it: &Value| !it.to_string().contains(r#""type":"Drifted""#);
    site.all(EDGE, "manifestworks")
        .is("forget the drift", is_clean)
        .await?;
    let too_long = site.bed.exits(2, "rollout freeze web --for 999h", "");
    has(&too_long.await?, &["--for"])
}
