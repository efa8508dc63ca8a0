//! What a member of a team can find out, and what a repeated `muster team create` keeps.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{CANARY, Site, on_each_hub, reports, says};
use super::secrets::secret;
use crate::support::bed::{EDGE, HubKind};
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![a_member_explains_and_compares_only_the_sets_of_the_team]
}

const SETS: &str = "manifestworkreplicasets";

fn map(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}})
}

async fn a_member_explains_and_compares_only_the_sets_of_the_team(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let mut site = Site::on(&servers, hub, "hub.require_bindings = true").await?;
    site.bed.register("far").await?;
    site.bed.start_agent("far").await?;
    site.move_cluster("far", "blue").await?;
    let web = |text, version| format!("{}\n---\n{}", map("web", text), secret(version));
    let said = site.follow_the_page(&servers, &web("one", "1")).await?;
    says(&said, &["executor ready in 1 cluster"])?;
    let line = "team create blue --cluster-set blue --no-executor";
    site.bed.exits(0, line, "").await?;
    let line = "apply web -n blue -f - --all-clusters --wait";
    site.bed
        .exits(0, line, &map("theirs", "one").to_string())
        .await?;

    let status = site.member(0, "status", "").await?;
    says(
        &status,
        &["showing only namespace", "web", "cannot list ManifestWorks"],
    )?;
    ensure!(!status.contains("theirs"), "{status}");
    let status = site.member(0, "status -o json", "").await?;
    says(&status, &["cannot list ManifestWorks"])?;
    for line in ["status -A", "status -n blue"] {
        says(&site.member(1, line, "").await?, &["forbidden"])?;
    }

    // Only a dry run on the cluster can know of a new object that exists.
    says(
        &site.member(0, "diff web -f -", &web("one", "1")).await?,
        &["(edge): no changes"],
    )?;
    let changed = site.member(1, "diff web -f -", &web("two", "2")).await?;
    says(&changed, &["(edge):", "data.text", "two", "Secret"])?;
    ensure!(!CANARY.iter().any(|it| changed.contains(it)), "{changed}");
    site.on_edge("configmaps", "new")
        .create(&map("new", "there"))
        .await?;
    let line = "diff new -f - --all-clusters";
    let new = site
        .member(1, line, &map("new", "here").to_string())
        .await?;
    says(&new, &["in 1 cluster (edge):", "there"])?;

    let elsewhere = site.bed.cluster().namespace().await?;
    let mut foreign = map("key", "hidden-text");
    foreign["metadata"]["namespace"] = json!(elsewhere);
    let maps = format!("/api/v1/namespaces/{elsewhere}/configmaps");
    site.bed.live(&maps, "key").create(&foreign).await?;
    foreign["data"]["text"] = json!("guess");
    let refused = site.member(2, line, &foreign.to_string()).await?;
    ensure!(
        refused.contains("not allowed") && !refused.contains("hidden-text"),
        "{refused}"
    );

    site.member(0, "apply bad -f - --all-clusters", &foreign.to_string())
        .await?;
    reports(&site.on_hub(&site.namespace, SETS, "bad"), "not allowed").await?;
    let cause = site.member(0, "explain mwrs bad", "").await?;
    says(
        &cause,
        &[
            "failed: ",
            "ConfigMap",
            "ManagedCluster edge",
            "not allowed",
        ],
    )?;
    let own = site.member(0, "explain mwrs web -o wide", "").await?;
    ensure!(
        own.starts_with("ok: ") && !own.contains("far") && !own.contains("theirs"),
        "{own}"
    );
    says(
        &site.member(1, "explain mwrs web -n blue", "").await?,
        &["forbidden"],
    )?;
    says(
        &site.member(2, "diff web -n blue", "").await?,
        &["forbidden"],
    )?;
    says(
        &site.member(2, "diff web --cluster far", "").await?,
        &["not one of its clusters"],
    )?;
    for kind in ["secrets", "controllerrevisions"] {
        let all = site.all(&site.namespace, kind).get().await?.to_string();
        ensure!(!all.contains("muster-relay"), "{all}");
    }

    a_member_sees_what_a_change_removes(&site).await?;
    a_repeat_adds_and_keeps(&site).await?;
    let revoke = format!(
        "-n muster-teams delete serviceaccount {}.ann",
        site.namespace
    );
    site.bed.kubectl(&revoke, "").await?;
    eventually(LIMIT, "the kubeconfig to be refused", || {
        site.member(1, "explain mwrs web", "")
    })
    .await?;
    Ok(())
}

async fn a_repeat_adds_and_keeps(site: &Site) -> Result<()> {
    const LEVEL: &str = "pod-security.kubernetes.io/enforce";
    let (team, bed) = (&site.namespace, &site.bed);
    let create = async |flags: &str| {
        bed.exits(0, &format!("team create {team} {flags}"), "")
            .await
    };
    let level = async || {
        let home = bed.live("/api/v1/namespaces", team).get().await?;
        anyhow::Ok(home["metadata"]["labels"][LEVEL].clone())
    };
    create(&format!(
        "--cluster-set {team} --user bob --pod-security restricted"
    ))
    .await?;
    says(
        &create("--cluster-set blue").await?,
        &["executor ready in 2 clusters"],
    )?;
    ensure!(level().await? == "restricted");
    let works = site.all(EDGE, "manifestworks").get().await?.to_string();
    ensure!(works.contains(&format!("muster-teams.{team}")), "{works}");
    site.runs("bob", 0, &format!("explain mwrs web -n {team}"), "")
        .await?;

    // The team becomes one of an earlier release.
    let remove = r#"[{"op":"remove","path":"/spec/manifestWorkTemplate/workload/manifests/0/metadata/labels"}]"#;
    bed.kubectl(
        &format!("-n muster-teams patch {SETS} {team} --type=json -p {remove}"),
        "",
    )
    .await?;
    for (flags, text) in [
        ("", "without Pod Security"),
        ("--pod-security baseline", "1 of 1 have a level"),
    ] {
        create(&format!("--cluster-set blue {flags}")).await?;
        says(&bed.run("check hub", "").await?.stdout, &[text])?;
    }
    ensure!(level().await? == "baseline");
    Ok(())
}

async fn a_member_sees_what_a_change_removes(site: &Site) -> Result<()> {
    let web = |text, version| format!("{}\n---\n{}", map("web", text), secret(version));
    let preview = site.member(0, "delete web --dry-run", "").await?;
    says(&preview, &["/web: delete"])?;
    let narrower = "apply web -f - -l nothing=here";
    let left = site.member(0, narrower, &web("one", "1")).await?;
    says(&left, &["leaves 1 cluster: edge"])?;
    site.member(0, "apply web -f - --all-clusters --wait", &web("one", "1"))
        .await?;
    Ok(())
}
