//! A cluster that joins again, as after the theft of its agent's key.

use std::sync::Arc;

use anyhow::{Result, ensure};

use crate::support::bed::{Bed, EDGE};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_driver![the_applications_of_a_revoked_cluster_keep_running]
}

async fn the_applications_of_a_revoked_cluster_keep_running(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    let mut bed = Bed::start(&servers, driver).await?;
    let namespace = bed.cluster().namespace().await?;
    let maps = format!("/api/v1/namespaces/{namespace}/configmaps");
    let apply =
        format!("apply web -f - --all-clusters --target-namespace {namespace} --wait --timeout 2m");
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}";
    bed.exits(0, &apply, map).await?;
    let before = bed.live(&maps, "web").get().await?;

    bed.stop_agent(EDGE).await?;
    bed.exits(0, "detach edge --revoke --timeout 2m", "")
        .await?;
    bed.register(EDGE).await?;
    bed.start_agent(EDGE).await?;
    eventually(LIMIT, "the new work", || async {
        let applied = "get manifestworks -n edge -o jsonpath={..status.conditions[*].reason}";
        let reasons = bed.kubectl(applied, "").await?;
        ensure!(reasons.contains("AppliedWithExtensions"), "{reasons}");
        Ok(())
    })
    .await?;
    let after = bed.live(&maps, "web").get().await?;
    ensure!(
        after["metadata"]["uid"] == before["metadata"]["uid"],
        "it was deleted and created again"
    );
    Ok(())
}
