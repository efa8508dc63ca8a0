//! A consent belongs to one release.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use super::data::{APPLY, MAP, Site, joined, uid};
use super::fixture::has;
use crate::support::bed::{EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_work_that_stays_behind_loses_the_consent_of_its_release,
        a_restore_revives_no_consent,
        turning_the_protection_off_does_not_cover_what_leaves_with_that,
        a_namespace_goes_with_its_own_unavailable_api_service,
        a_namespace_that_was_called_kept_stays_when_it_has_become_empty,
    ]
}

async fn works_have_consent(site: &Site, expected: bool) -> Result<()> {
    eventually(LIMIT, "the consent of the work", || async {
        let line = "get manifestworks -A -o jsonpath={.items[*].metadata.annotations}";
        let annotations = site.bed.kubectl(line, "").await?;
        let has_consent = annotations.contains("muster.dev/consent");
        ensure!(has_consent == expected, "{annotations}");
        Ok(())
    })
    .await
}

/// Drops a claim with a yes while the agent is away. The commands come before the agent returns, and
/// `later` after that.
async fn the_claim_stays_after(
    servers: &Servers,
    commands: &[&str],
    later: Option<&str>,
) -> Result<()> {
    let mut site = Site::start(servers, Driver::Kube).await?;
    let whole = joined(&[MAP, &site.claim("data").await?]);
    site.exits(0, APPLY, &whole).await?;
    let claim = site.live("persistentvolumeclaims", "data");
    let before = uid(&claim).await?;

    site.bed.stop_agent(EDGE).await?;
    site.exits(0, "apply SET -f - --yes", MAP).await?;
    works_have_consent(&site, true).await?;
    for line in commands {
        let input = if line.contains("-f -") { &*whole } else { "" };
        site.exits(0, line, input).await?;
    }
    works_have_consent(&site, false).await?;
    site.bed.start_agent(EDGE).await?;
    if let Some(line) = later {
        eventually(LIMIT, line, || site.exits(0, line, "")).await?;
    }
    site.has_kept(&["data ManifestRemoved"]).await?;
    ensure!(uid(&claim).await? == before);
    Ok(())
}

async fn a_work_that_stays_behind_loses_the_consent_of_its_release(
    servers: Arc<Servers>,
) -> Result<()> {
    the_claim_stays_after(&servers, &["rollout pause SET", "apply SET -f -"], None).await
}

async fn a_restore_revives_no_consent(servers: Arc<Servers>) -> Result<()> {
    let send_back = Some("rollout approve SET --restore");
    the_claim_stays_after(&servers, &["store new-epoch"], send_back).await
}

async fn turning_the_protection_off_does_not_cover_what_leaves_with_that(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let (leaving, staying) = (site.claim("leaving").await?, site.claim("staying").await?);
    let whole = joined(&[MAP, &leaving, &staying]);
    site.exits(0, APPLY, &whole).await?;

    let line = format!("{APPLY} --protect-data=false");
    let printed = site.exits(0, &line, &joined(&[MAP, &staying])).await?;
    has(&printed, &["keeping these objects", "/leaving"])?;
    site.has_kept(&["leaving ManifestRemoved"]).await?;
    site.drops(MAP).await?;
    let claim = |name| site.live("persistentvolumeclaims", name);
    claim("staying").disappears().await?;
    uid(&claim("leaving")).await.map(drop)
}

async fn a_namespace_goes_with_its_own_unavailable_api_service(
    servers: Arc<Servers>,
) -> Result<()> {
    // Such an APIService holds up the deletion of every Namespace in its cluster.
    let setup = Setup {
        own_cluster: true,
        ..Setup::default()
    };
    let site = Site::start(&servers, setup).await?;
    let group = site.group();
    let service = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": format!("v1.{group}"), "annotations": {"muster.dev/health": "ignore"}},
        "spec": {"group": group, "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "insecureSkipTLSVerify": true, "service": {"namespace": site.name, "name": "none"}}});
    let whole = joined(&[MAP, &service.to_string()]);
    site.exits(0, APPLY, &whole).await?;
    eventually(LIMIT, "the group to be listed", || async {
        let groups = site.bed.cluster().rest().get("/apis").await?.ok()?;
        has(&groups.to_string(), &[&group])
    })
    .await?;

    let printed = site.exits(0, "delete SET --timeout 2m", "").await?;
    ensure!(!printed.contains("keep"), "{printed}");
    let namespace = site.bed.live("/api/v1/namespaces", &site.name);
    namespace.disappears().await
}

async fn a_namespace_that_was_called_kept_stays_when_it_has_become_empty(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let name = format!("{}-extra", site.name);
    let extra = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    let whole = joined(&[MAP, &extra.to_string()]);
    site.exits(0, APPLY, &whole).await?;
    let maps = format!("/api/v1/namespaces/{name}/configmaps");
    let (theirs, object) = (
        site.bed.live(&maps, "theirs"),
        json!({"metadata": {"name": "theirs"}}),
    );
    theirs.create(&object).await?;

    site.exits(0, "rollout pause SET", "").await?;
    let printed = site.exits(0, "apply SET -f -", MAP).await?;
    has(&printed, &["-extra: keep"])?;
    theirs.delete().await?;
    site.exits(0, "rollout resume SET", "").await?;
    site.has_kept(&["NAME-extra ManifestRemoved"]).await?;
    uid(&site.bed.live("/api/v1/namespaces", &name))
        .await
        .map(drop)
}
