//! A team's way from staging to production, and what the hub remembers of it.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{App, WAIT, has};
use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::LIMIT;
use crate::support::manifests::{
    bulk, claim, config_map, deployment, documents, hook, job, secret,
};
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        stages_are_approved_by_name_and_by_those_who_may,
        a_policy_restricts_approvals_on_kubernetes,
        a_promotion_has_all_parts_and_hooks_and_only_the_secrets_that_are_asked_for,
        a_promotion_changes_no_text_that_looks_like_a_variable,
        a_team_gets_no_kept_data_unasked,
        wrong_flags_write_nothing,
        drift_and_a_freeze_show_on_the_hub,
    ]
}

async fn prints(bed: &Bed, line: &str, expected: &[&str]) -> Result<()> {
    eventually(LIMIT, line, || async {
        let ended = bed.run(line, "").await?;
        has(&(ended.stdout + &ended.stderr), expected)
    })
    .await
}

/// Gives a user the verbs on everything that `muster apply` uses in `default`.
async fn grant(bed: &Bed, user: &str, verbs: &[&str], resources: &[&str]) -> Result<()> {
    let rbac = "rbac.authorization.k8s.io";
    let role = json!({"apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": {"name": user},
        "rules": [{"apiGroups": ["*"], "resources": resources, "verbs": verbs}]});
    let binding = json!({"apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding",
        "metadata": {"name": user}, "roleRef": {"apiGroup": rbac, "kind": "Role", "name": user},
        "subjects": [{"apiGroup": rbac, "kind": "User", "name": user}]});
    let input = documents(&[role, binding]);
    bed.kubectl("create -f -", &input).await.map(drop)
}

const WRITE: [&str; 7] = [
    "get", "list", "watch", "create", "update", "patch", "delete",
];
const OF_SETS: [&str; 4] = [
    "manifestworkreplicasets",
    "placements",
    "placementdecisions",
    "controllerrevisions",
];

async fn stages_are_approved_by_name_and_by_those_who_may(servers: Arc<Servers>) -> Result<()> {
    let history = three_stages(&servers, HubKind::Embedded).await?;
    ensure!(!history.contains("word of their clients"), "{history}");
    Ok(())
}

async fn a_policy_restricts_approvals_on_kubernetes(servers: Arc<Servers>) -> Result<()> {
    let history = three_stages(&servers, HubKind::Kubernetes).await?;
    has(&history, &["word of their clients"])
}

/// Returns the history.
async fn three_stages(servers: &Servers, hub: HubKind) -> Result<String> {
    let setup = Setup {
        hub,
        hub_settings: "hub.restrict_approvals = true",
        ..Setup::default()
    };
    let mut bed = Bed::start(servers, setup).await?;
    for cluster in ["one", "two"] {
        bed.register(cluster).await?;
        bed.start_agent(cluster).await?;
    }
    grant(&bed, "ann", &WRITE, &OF_SETS).await?;
    grant(&bed, "bob", &["get", "patch", "approve"], &OF_SETS).await?;
    let namespace = bed.cluster().namespace().await?;
    let stages = format!("--stage dev=name=two --stage staging=name=one --stage prod=name={EDGE}");
    let line = format!(
        "apply app -f - {stages} --gate manual --substitute --target-namespace {namespace} -m commit-1"
    );
    let input = documents(&[config_map("app", "${cluster.name}")]);
    bed.exits_as("ann", 0, &line, &input).await?;
    let status = "rollout status app --watch=false";
    prints(&bed, status, &["approval after group dev"]).await?;

    // Kubernetes starts to enforce a policy a moment after it is created.
    eventually(LIMIT, "the refusal", || async {
        let line = "annotate mwrs app approved.muster.dev/dev=x --as ann --dry-run=server";
        let refused = bed.kubectl(line, "").await.err();
        has(&format!("{refused:?}"), &["verb approve"])
    })
    .await?;
    for line in [
        "rollout approve app",
        "apply app -f - --gate=",
        "apply app -f - --stage all=name --stage none=a=b",
    ] {
        let refused = bed.exits_as("ann", 1, line, &input).await?;
        has(&refused, &["verb approve"])?;
    }
    let part = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 0, "data": {},
        "metadata": {"name": "part", "labels": {"muster.dev/part-of": "default.app"}}});
    bed.kubectl("create -f - --as ann", &part.to_string())
        .await?;
    for (line, refusal) in [
        ("delete controllerrevision part", "verb approve"),
        (
            r#"patch placement app --type merge -p {"spec":{"numberOfClusters":1}}"#,
            "verb approve",
        ),
        (
            r#"patch mwrs app --type merge -p {"spec":{"massRemoval":{"percent":100}}}"#,
            "verb approve",
        ),
        ("delete mwrs app", "verb approve"),
        ("delete placement app", "verb approve"),
        (
            r#"patch mwrs app --type merge -p {"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"Secret","name":"a","uid":"1"}]}}"#,
            "verb approve",
        ),
        (
            "annotate controllerrevisions --all --overwrite muster.dev/changed-by=bob",
            "only the hub",
        ),
    ] {
        let refused = bed.kubectl(&format!("{line} --as ann"), "").await.err();
        has(&format!("{line}: {refused:?}"), &[refusal])?;
    }
    let said = bed.exits_as("bob", 0, "rollout approve app", "").await?;
    has(&said, &["group dev approved"])?;
    prints(&bed, status, &["approval after group staging"]).await?;
    let map = bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), "app");
    map.is_absent().await?;
    let by_name = "rollout approve app --group staging";
    bed.exits_as("bob", 0, by_name, "").await?;
    map.has_data(json!({"text": EDGE})).await?;

    let input = documents(&[config_map("app", "second")]);
    bed.exits_as("ann", 0, "apply app -f -", &input).await?;
    prints(&bed, status, &["approval after group dev"]).await?;
    bed.exits_as("bob", 0, "rollout abort app", "").await?;
    let people = [
        "commit-1",
        "ann",
        "revision 1: dev approved by bob, staging approved by bob",
        "revision 2: aborted by bob",
    ];
    prints(&bed, "rollout history app", &people).await?;
    let history = bed.exits(0, "rollout history app", "").await?;
    ensure!(history.matches("commit-1").count() == 1, "{history}");
    Ok(history)
}

async fn a_promotion_has_all_parts_and_hooks_and_only_the_secrets_that_are_asked_for(
    servers: Arc<Servers>,
) -> Result<()> {
    let staging = App::start(&servers).await?;
    let (bed, prod) = (&staging.bed, staging.bed.cluster().namespace().await?);
    let release = |image, password| {
        let mut all = bulk("app", 3);
        all.push(hook(job("migrate", "migrate"), "pre-install,pre-upgrade"));
        all.extend([deployment("web", image), secret("db", password)]);
        all
    };
    staging.apply(WAIT, &release("web:1", "one")).await?;
    let whole = bed.exits(0, "rollout history app --revision 1", "").await?;
    has(&whole, &["app-bulk-0", "app-bulk-2", "migrate", "web:1"])?;

    let promote = format!("apply prod --from app {WAIT}");
    let first = format!("{promote} --all-clusters --target-namespace {prod}");
    has(&bed.exits(2, &first, "").await?, &["db", "--copy-secrets"])?;
    let copy = format!("{first} --copy-secrets");
    grant(bed, "ann", &WRITE, &OF_SETS).await?;
    has(&bed.exits_as("ann", 1, &copy, "").await?, &["secrets"])?;
    bed.exits(0, &copy, "").await?;
    let in_prod = async |root: &str, resource: &str, name: &str| -> Result<Value> {
        let all = format!("{root}/v1/namespaces/{prod}/{resource}");
        bed.live(&all, name).get().await
    };
    in_prod("/api", "configmaps", "app-bulk-2").await?;
    let first_run = in_prod("/apis/batch", "jobs", "migrate").await?;

    staging.apply(WAIT, &release("web:2", "two")).await?;
    let bad = documents(&release("missing:3", "three"));
    let line = format!("apply app -f - {WAIT}");
    bed.exits(3, &line, &bad).await?;
    has(&bed.exits(0, &promote, "").await?, &["revision 2"])?;
    let web = async || in_prod("/apis/apps", "deployments", "web").await;
    has(&web().await?.to_string(), &["web:2"])?;
    ensure!(in_prod("/api", "secrets", "db").await?["data"]["password"] == "b25l");
    let second_run = in_prod("/apis/batch", "jobs", "migrate").await?;
    ensure!(second_run["metadata"]["uid"] != first_run["metadata"]["uid"]);
    let older = format!("{promote} --from-revision 1");
    bed.exits(0, &older, "").await?;
    has(&web().await?.to_string(), &["web:1"])
}

async fn a_promotion_changes_no_text_that_looks_like_a_variable(
    servers: Arc<Servers>,
) -> Result<()> {
    let plain = App::start(&servers).await?;
    let (bed, other) = (&plain.bed, plain.bed.cluster().namespace().await?);
    plain
        .apply(WAIT, &[config_map("map", "$${a} ${b}")])
        .await?;
    let line =
        format!("apply other -f - --all-clusters --target-namespace {other} --substitute {WAIT}");
    bed.exits(
        0,
        &line,
        &documents(&[config_map("map", "${cluster.name}")]),
    )
    .await?;
    has(
        &bed.exits(1, "apply app --from other", "").await?,
        &["has variables", "--substitute"],
    )?;
    bed.exits(0, &format!("apply other --from app {WAIT}"), "")
        .await?;
    let map = bed.live(&format!("/api/v1/namespaces/{other}/configmaps"), "map");
    map.has_data(json!({"text": "$${a} ${b}"})).await.map(drop)
}

async fn a_team_gets_no_kept_data_unasked(servers: Arc<Servers>) -> Result<()> {
    let app = App::start(&servers).await?;
    app.apply(WAIT, &[claim("data")]).await?;
    app.bed.exits(0, "delete app", "").await?;
    prints(&app.bed, "kept -A", &["/data"]).await?;
    let line = format!("team create {} --cluster-set global", app.namespace);
    let refused = app.bed.exits(1, &line, "").await?;
    has(&refused, &["others use", "/data", "--yes"])
}

async fn wrong_flags_write_nothing(servers: Arc<Servers>) -> Result<()> {
    let bed = App::start(&servers).await?.bed;
    let file = bed.dir().join("overrides.yaml");
    std::fs::write(
        &file,
        "- {clusterSelectr: {}, target: {kind: ConfigMap, name: app}}",
    )?;
    let many: Vec<_> = (0..17).map(|it| format!("--stage s{it}=a=b")).collect();
    for (flags, expected) in [
        ("--stage dev".to_owned(), "NAME=SELECTOR"),
        ("--stage a=b=c".to_owned(), "two or more"),
        ("--stage 11=a=b".to_owned(), "no number"),
        ("--stage dev=a=b --stage dev=a=c".to_owned(), "dev"),
        ("--stage dev=a=b --gate manual=prod".to_owned(), "prod"),
        (many.join(" "), "16 stages"),
        (format!("--all-clusters -m {}", "x".repeat(1025)), "1024"),
        (format!("--overrides {}", file.display()), "clusterSelectr"),
    ] {
        let input = documents(&[config_map("app", "")]);
        let line = format!("apply app -f - {flags}");
        has(&bed.exits(2, &line, &input).await?, &[expected])?;
    }
    let written = bed.kubectl("get mwrs,placements -o name", "").await?;
    ensure!(written.is_empty(), "{written}");
    Ok(())
}

async fn drift_and_a_freeze_show_on_the_hub(servers: Arc<Servers>) -> Result<()> {
    let (app, map) = (App::start(&servers).await?, config_map("app", "right"));
    app.apply(WAIT, std::slice::from_ref(&map)).await?;
    let bed = &app.bed;
    app.live(&map)
        .merge(json!({"data": {"text": "wrong"}}))
        .await?;
    eventually(LIMIT, "the Event", || async {
        let line = "get events --field-selector involvedObject.name=app,reason=DriftRepaired";
        has(&bed.kubectl(line, "").await?, &[EDGE, "data.text"])
    })
    .await?;
    let hub = bed.hub()?;
    hub.metric_is("muster_mwrs_drift_repairs_total", "", 1.0)
        .await?;
    let freeze = format!("rollout freeze app --cluster {EDGE} --for 1h");
    bed.exits(0, &freeze, "").await?;
    for line in ["status", "explain mwrs app"] {
        prints(bed, line, &["frozen", EDGE]).await?;
    }
    Ok(())
}
