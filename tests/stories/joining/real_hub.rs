//! A real kube-apiserver as the hub, and another one as the spoke.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use muster_pki::{Authority, SigningRequest};
use serde_json::{Value, json};

use super::fixture::{
    AVAILABLE, CLUSTERS, Hub, LIMIT, REQUESTS, answers, expect, run, words, works,
};
use crate::stories::installing::deploy::apply;
use crate::stories::installing::rights::as_account;
use crate::support::own_process::OwnProcess;
use crate::support::{Cluster, RealApiServer, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_cluster_joins_a_real_hub_and_leaves_its_objects_running,
        an_agent_in_a_pod_keeps_its_credentials_in_a_secret,
    ]
}

const SECRET: &str = "/api/v1/namespaces/muster-agent/secrets/hub-kubeconfig-secret";

/// Applies what `muster init` writes for Kubernetes, and returns a kubeconfig for its account.
async fn install(cluster: &Cluster, dir: &Path, role: &str, flags: &str) -> Result<String> {
    let files = dir.join(unique_name(role));
    let init = format!(
        "init {role} --on kubernetes --image example.org/muster --dir {} {flags}",
        files.display()
    );
    expect(run(&init).await?, 0, "kubectl apply -k .")?;
    apply(cluster, &files).await?;
    as_account(
        cluster,
        dir,
        &format!("system:serviceaccount:muster-{role}:muster-{role}"),
    )
    .await
}

/// Starts a hub that has only the rights of its manifests.
async fn real_hub(
    servers: &Servers,
    dir: PathBuf,
    authority: &Authority,
) -> Result<(RealApiServer, Hub)> {
    std::fs::write(dir.join("clients.crt"), authority.pem())?;
    let flags = [
        format!("--client-ca-file={}/clients.crt", dir.display()),
        "--enable-bootstrap-token-auth".to_owned(),
    ];
    let api = servers.own_api_server().await?.restart_with(&flags).await?;
    let account = install(api.cluster(), &dir, "hub", "--transport kube").await?;
    let settings = format!(
        "hub.api = \"kubeconfig\"\nhub.kubeconfig = \"{account}\"\nregistration.controller = true"
    );
    let hub = Hub::with_settings(api.cluster().kubeconfig().to_owned(), dir, &settings).await?;
    answers(&hub.rest, CLUSTERS, 200).await?;
    Ok((api, hub))
}

/// Signs an approved request, as kube-controller-manager would.
async fn sign(hub: &Hub, authority: &Authority, name: &str) -> Result<()> {
    let path = format!("{REQUESTS}/{name}");
    let request = eventually(LIMIT, "the approval", || async {
        let request = hub.rest.get(&path).await?.ok()?;
        ensure!(
            request["status"]["conditions"][0]["type"] == "Approved",
            "{}",
            hub.process.log()
        );
        Ok(request)
    })
    .await?;
    let request = SigningRequest::parse(
        &STANDARD.decode(request["spec"]["request"].as_str().context("no PEM")?)?,
    )?;
    let (now, hour) = (Timestamp::now(), SignedDuration::from_hours(1));
    let status = json!({"status": {"certificate": STANDARD.encode(authority.issue(&request, now - hour..now + hour)?)}});
    hub.rest
        .merge_patch(&format!("{path}/status"), &status)
        .await?
        .ok()
        .map(drop)
}

async fn a_cluster_joins_a_real_hub_and_leaves_its_objects_running(
    servers: Arc<Servers>,
) -> Result<()> {
    let authority = Authority::generate()?;
    let (api, hub) = real_hub(
        &servers,
        servers.new_dir(&unique_name("joining"))?,
        &authority,
    )
    .await?;
    let spoke = servers.own_api_server().await?;

    let flags = hub.join_flags(&hub.token("--auto-accept").await?, "edge-1", "edge-1");
    let flags = format!(
        "{flags} --kubeconfig {}",
        spoke.cluster().kubeconfig().display()
    );
    let agent = OwnProcess::of_role("join", &words(&flags))?;
    let request = eventually(LIMIT, "the request", || async {
        let all = hub.rest.get(REQUESTS).await?.ok()?;
        let name = all["items"][0]["metadata"]["name"].as_str();
        name.map(str::to_owned).with_context(|| agent.log())
    });
    sign(&hub, &authority, &request.await?).await?;

    hub.shows("edge-1", AVAILABLE, "True")
        .await
        .with_context(|| agent.log())?;
    hub.has_taints("edge-1", &[]).await?;
    hub.deliver("edge-1", "kept").await?;
    let own = hub.as_agent("edge-1").await?;
    answers(&own, &works("default"), 403).await?;
    hub.run("detach edge-1 --orphan", 0, "detached").await?;
    answers(&own, &works("edge-1"), 403).await?;
    spoke
        .cluster()
        .rest()
        .get("/api/v1/namespaces/default/configmaps/kept")
        .await?
        .ok()?;
    spoke.stop().await?;
    api.stop().await
}

async fn an_agent_in_a_pod_keeps_its_credentials_in_a_secret(servers: Arc<Servers>) -> Result<()> {
    let (hub, server) = tokio::try_join!(Hub::start(&servers, ""), servers.own_api_server())?;
    let (spoke, dir) = (server.cluster(), hub.dir.display());
    install(
        spoke,
        &hub.dir,
        "hub",
        "--transport mqtt --broker broker:8883",
    )
    .await?;
    let account = install(
        spoke,
        &hub.dir,
        "agent",
        "--name edge-1 --transport mqtt --broker broker:8883",
    )
    .await?;
    // No controller fills aggregated roles here.
    let bind = "create clusterrolebinding works --clusterrole works-apps --serviceaccount muster-agent:muster-agent";
    spoke
        .kubectl(&bind.split(' ').collect::<Vec<_>>())
        .await?
        .ok()?;
    let bootstrap = hub
        .run("token create --print-kubeconfig", 0, "token:")
        .await?;
    std::fs::write(hub.dir.join("bootstrap"), bootstrap)?;
    // Each pod starts with an empty directory.
    let pod = || {
        let flags = format!(
            "--spoke-cluster-name edge-1 --spoke-kubeconfig {account} --set transport.driver=kube \
             --set registration.dir={dir}/{} --set registration.bootstrap_kubeconfig={dir}/bootstrap \
             --set registration.secret=muster-agent/hub-kubeconfig-secret",
            unique_name("pod")
        );
        OwnProcess::of_role("agent", &words(&flags))
    };
    let has = async |key: &str| {
        eventually(LIMIT, key, || async {
            let secret = spoke.rest().get(SECRET).await?.ok()?;
            ensure!(secret["data"][key].is_string());
            Ok(secret["data"].clone())
        })
        .await
    };
    let mut first = pod()?;
    first.says("waiting for the hub to accept").await?;
    has("pending.key").await?;
    first.kill().await?;

    let mut second = pod()?;
    second.says("waiting for the hub to accept").await?;
    // The certificate is kept until it can be saved.
    let role = "/apis/rbac.authorization.k8s.io/v1/namespaces/muster-agent/roles/muster-agent-join";
    let allow = async |verbs: Value| {
        let patch = json!([{"op": "replace", "path": "/rules/0/verbs", "value": verbs}]);
        spoke.rest().json_patch(role, &patch).await?.ok()
    };
    allow(json!(["get"])).await?;
    hub.run("accept edge-1", 0, "approved").await?;
    second.says("failed to save the credentials").await?;
    let edit = json!({"data": {"cluster-name": STANDARD.encode("other")}});
    spoke.rest().merge_patch(SECRET, &edit).await?.ok()?;
    allow(json!(["get", "update"])).await?;
    let data: Value = has("tls.key").await?;
    ensure!(data["cluster-name"] == STANDARD.encode("edge-1"));
    for key in ["agent-name", "kubeconfig", "tls.crt"] {
        ensure!(data[key].is_string(), "{key}");
    }
    second.kill().await?;

    let token = hub.run("token list", 0, "").await?;
    let token = words(token.lines().nth(1).context("no token")?).remove(0);
    hub.run(&format!("token delete {token}"), 0, "deleted")
        .await?;
    let third = pod()?;
    third.says("muster is up").await?;
    hub.shows("edge-1", AVAILABLE, "True")
        .await
        .with_context(|| third.log())?;
    hub.deliver("edge-1", "first")
        .await
        .with_context(|| third.log())?;
    let requests = hub.rest.get(REQUESTS).await?.ok()?;
    ensure!(
        requests["items"].as_array().map(Vec::len) == Some(1),
        "{requests}"
    );
    server.stop().await
}
