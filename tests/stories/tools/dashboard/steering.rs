//! Each action of the dashboard, on a cluster with controllers and two simulated ones.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_contract::hash::Digest;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{click, count, has_no_complaints, is, look_at, submit};
use crate::stories::rollouts::rollout::{deployment, placement, set};
use crate::support::bed::{Bed, Setup};
use crate::support::browser::Browser;
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![an_incident_is_handled_in_the_browser]
}

const STATE: &str = ".set .title .chip";
const CAUSE: [&str; 2] = ["exited with code 1", "on cluster edge"];
/// A part of every log, which would be markup if it were not escaped.
const LOG_LINE: &str = "<b id='evil'>";

struct Desk {
    bed: Bed,
    browser: Browser,
    namespace: String,
}

impl Desk {
    async fn ship(&self, image: &str, on_failure: Option<&str>) -> Result<()> {
        let mut workload = deployment(2);
        workload["metadata"]["namespace"] = json!(self.namespace);
        workload["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}});
        let mut web = set(&json!([namespace, workload]));
        let spec = &mut web["spec"];
        let config = &mut spec["manifestWorkTemplate"]["manifestConfigs"][0];
        config["resourceIdentifier"]["namespace"] = json!(self.namespace);
        config["feedbackScrapeType"] = "Watch".into();
        spec["healthCheck"] = "WellKnown".into();
        spec["placementRefs"][0]["rolloutStrategy"] = json!({"type": "ProgressivePerGroup"});
        spec["gates"] = json!([{"type": "Manual", "after": "canary"}]);
        if let Some(action) = on_failure {
            spec["onFailure"] = action.into();
        }
        self.bed.kubectl("apply -f -", &web.to_string()).await?;
        Ok(())
    }

    /// Clicks an action of the set, confirms it, and waits for the state that follows.
    async fn act(&self, action: &str, state: &str) -> Result<()> {
        let browser = &self.browser;
        click(browser, &format!(".set [data-action={action}]")).await?;
        click(browser, "#confirm").await?;
        let dialog = "return document.querySelector('dialog')?.innerText ?? ''";
        browser.shows("no dialog", dialog, str::is_empty).await?;
        is(browser, STATE, &[state]).await.map(drop)
    }

    async fn log_in(&self, token: &str) -> Result<()> {
        click(&self.browser, "#login").await?;
        submit(&self.browser, "dialog form", &[("token", token)]).await?;
        is(&self.browser, "#user", &["Log out"]).await.map(drop)
    }

    /// Sends a request with these headers, and returns the response.
    async fn post(&self, route: &str, headers: &str, body: &Value) -> Result<String> {
        let body = body.to_string();
        let request = format!(
            "POST /dashboard/{route} HTTP/1.0\r\n{headers}content-type: application/json\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut connection = TcpStream::connect(self.bed.hub()?.address()).await?;
        connection.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        connection.read_to_string(&mut response).await?;
        Ok(response)
    }
}

async fn an_incident_is_handled_in_the_browser(servers: Arc<Servers>) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let audit = dir.path().join("audit.log");
    let setup = Setup {
        hub_settings: &format!("auth.audit_log = '{}'", audit.display()),
        agent_settings: "agent.queries = 'all'\nsimulator.pace = '50ms'",
        ..Setup::default()
    };
    let mut bed = Bed::start(&servers, setup).await?;
    for cluster in ["east", "west"] {
        bed.register(cluster).await?;
        bed.start_agent(cluster).await?;
    }
    let desk = Desk {
        bed,
        browser: servers.browser().await?,
        namespace: unique_name("shop"),
    };
    let (bed, browser) = (&desk.bed, &desk.browser);
    let mut all = placement();
    all["spec"] = json!({"decisionStrategy": {"groupStrategy": {"decisionGroups": [
        {"groupName": "canary", "groupClusterSelector": {
            "labelSelector": {"matchLabels": {"name": "edge"}}}}]}}});
    bed.kubectl("apply -f -", &all.to_string()).await?;
    desk.ship("web:1", None).await?;
    browser.open(&bed.hub()?.url("/#/sets/default/web")).await?;
    is(browser, ".waves", &["all/canary", "Manual gate", "closed"]).await?;
    look_at(browser, "gate").await?;

    let token = only_a_user_with_the_right_acts(&desk).await?;
    desk.log_in(&token).await?;
    desk.act("approve", "ready").await?;
    for (action, state) in [
        ("pause", "paused"),
        ("resume", "ready"),
        ("freeze", "frozen"),
        ("unfreeze", "ready"),
    ] {
        desk.act(action, state).await?;
    }
    a_rollback_keeps_its_cause(&desk).await?;
    only_a_user_with_the_right_reads_the_kept_log(&desk).await?;
    a_failing_revision_is_read_and_undone(&desk).await?;

    click(browser, "a[href='#/clusters/edge']").await?;
    click(browser, ".own-sets [data-action=freeze]").await?;
    click(browser, "#confirm").await?;
    is(browser, ".own-sets", &["Unfreeze", "web:1"]).await?;
    look_at(browser, "cluster").await?;
    click(browser, ".own-sets a").await?;
    desk.act("unfreeze", "ready").await?;

    all["spec"]["predicates"] =
        json!([{"requiredClusterSelector": {"labelSelector": {"matchLabels": {"a": "b"}}}}]);
    bed.kubectl("apply -f -", &all.to_string()).await?;
    is(browser, ".set", &["Approve removal", "3 of 3 clusters"]).await?;
    let token = bed.kubectl("create token oncall", "").await?;
    let headers = format!(
        "x-muster-dashboard: 1\r\nauthorization: Bearer {}\r\n",
        token.trim()
    );
    let stale = json!({"set": "default/web", "action": "approve-removal", "digest": Digest::of(&["other"])});
    let response = desk.post("steer", &headers, &stale).await?;
    ensure!(response.contains("the clusters have changed"), "{response}");
    let stale = json!({"set": "default/web", "action": "approve-removal", "template": "0",
        "digest": Digest::of(&["east", "edge", "west"])});
    let response = desk.post("steer", &headers, &stale).await?;
    ensure!(response.contains("the release has changed"), "{response}");
    desk.act("approve-removal", "").await?;
    let deployments = format!("/apis/apps/v1/namespaces/{}/deployments", desk.namespace);
    bed.live(&deployments, "web").disappears().await?;
    is_audited(&audit).await?;
    has_no_complaints(browser).await?;
    desk.browser.close().await
}

/// Returns the token of one who may.
async fn only_a_user_with_the_right_acts(desk: &Desk) -> Result<String> {
    let (bed, browser) = (&desk.bed, &desk.browser);
    click(browser, ".set [data-action=approve]").await?;
    let command = ["read-only", "muster rollout approve web -n default"];
    is(browser, "dialog", &command).await?;
    ensure!(browser.run(&count("#confirm")).await? == "0");
    browser.press("\u{e00c}").await?;
    let focused = "return document.activeElement.dataset.action ?? ''";
    let is_back = |it: &str| it == "approve";
    browser.shows("the focus", focused, is_back).await?;
    browser.press("\u{e004}\u{e007}").await?;
    is(browser, "dialog", &["muster rollout pause web"]).await?;
    browser.press("\u{e00c}").await?;

    for line in [
        "create serviceaccount guest",
        "create serviceaccount oncall",
        "create clusterrolebinding oncall --clusterrole=cluster-admin --serviceaccount=default:oncall",
    ] {
        bed.kubectl(line, "").await?;
    }
    let guest = bed.kubectl("create token guest", "").await?;
    let oncall = bed.kubectl("create token oncall", "").await?;
    let [guest, oncall] = [guest, oncall].map(|it| it.trim().to_owned());
    let (own, foreign) = (
        "x-muster-dashboard: 1\r\n",
        "sec-fetch-site: cross-site\r\n",
    );
    let bearer = |token| format!("authorization: Bearer {token}\r\n");
    for (headers, refusal) in [
        (own.to_owned(), "log in first"),
        (bearer(&oncall), "cross-site"),
        (bearer(&oncall) + own + foreign, "cross-site"),
        (bearer(&guest) + own, "forbidden"),
    ] {
        let pause = json!({"set": "default/web", "action": "pause"});
        let response = desk.post("steer", &headers, &pause).await?;
        ensure!(response.contains(refusal), "{response}");
    }
    let stale = json!({"set": "default/web", "action": "approve", "digest": Digest::of(&["east"])});
    let response = desk.post("steer", &(bearer(&oncall) + own), &stale).await?;
    ensure!(response.contains("the clusters have changed"), "{response}");
    Ok(oncall)
}

async fn a_rollback_keeps_its_cause(desk: &Desk) -> Result<()> {
    let browser = &desk.browser;
    desk.ship("crash:2", Some("Rollback")).await?;
    is(browser, STATE, &["rolled back"]).await?;
    is(browser, ".set .cause", &["Release 2 failed"]).await?;
    let cause = is(browser, ".set .cause .message", &CAUSE).await?;
    ensure!(cause.starts_with("Deployment "), "{cause}");
    is(browser, ".set .kept .log", &[LOG_LINE]).await?;
    is(browser, ".running", &["release 1 (web:1) in 3 clusters"]).await?;
    look_at(browser, "cause").await?;

    click(browser, "a[href='#/clusters']").await?;
    is(browser, ".fleet", &["has failed here", &cause]).await?;
    click(browser, "a[href='#/sets']").await?;
    is(browser, ".sets .detail", &[&cause]).await?;
    let is_cut = "const it = document.querySelector('.sets .detail'); \
        return String(it.scrollWidth > it.clientWidth || it.scrollHeight > it.clientHeight)";
    ensure!(browser.run(is_cut).await? == "false", "the cause is cut");
    click(browser, ".sets a").await
}

async fn only_a_user_with_the_right_reads_the_kept_log(desk: &Desk) -> Result<()> {
    let bed = &desk.bed;
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "no-logs"}, "rules": [
            {"apiGroups": ["muster.dev"], "resources": ["fleetqueries"], "verbs": ["*"]},
            {"apiGroups": ["cluster.open-cluster-management.io"],
                "resources": ["managedclusters/objects"], "verbs": ["get"]}]});
    bed.kubectl("apply -f -", &role.to_string()).await?;
    let bind =
        "create clusterrolebinding guest --clusterrole=no-logs --serviceaccount=default:guest";
    bed.kubectl(bind, "").await?;
    let record = r"get mwrs web -o jsonpath={.metadata.annotations.muster\.dev/failed}";
    let failure: Value = bed.kubectl(record, "").await?.parse()?;
    let asked = json!({"set": "default/web", "template": failure["template"], "cluster": "edge"});
    for (user, may) in [("oncall", true), ("guest", false)] {
        let token = bed.kubectl(&format!("create token {user}"), "").await?;
        let token = token.trim();
        let headers = format!("x-muster-dashboard: 1\r\nauthorization: Bearer {token}\r\n");
        let response = desk.post("failure-log", &headers, &asked).await?;
        ensure!(response.contains(LOG_LINE) == may, "{user}: {response}");
        ensure!(response.contains("refused") != may, "{user}: {response}");
    }
    Ok(())
}

async fn a_failing_revision_is_read_and_undone(desk: &Desk) -> Result<()> {
    let browser = &desk.browser;
    desk.ship("crash:3", Some("Wait")).await?;
    is(browser, ".revisions", &["crash:3"]).await?;
    // Revision 2 lies between them.
    submit(browser, "form.compare", &[]).await?;
    is(browser, ".diff .removed", &["web:1"]).await?;
    is(browser, ".diff .added", &["crash:3"]).await?;
    submit(browser, ".explain form", &[("labels", "name=edge")]).await?;
    is(browser, ".explain", &["Matching: 1 cluster"]).await?;
    let pods = format!("get pods -n {} --cluster edge", desk.namespace);
    eventually(LIMIT, "the pod to crash", || async {
        let pods = desk.bed.exits(0, &pods, "").await?;
        pods.find("CrashLoopBackOff").context(pods)
    })
    .await?;
    is(browser, ".set .failing .pod", &["Ready 0/1, Restarts"]).await?;
    click(browser, ".explain [data-view=pods] ~ [data-view=events]").await?;
    is(browser, ".explain .look", &["ScalingReplicaSet"]).await?;
    click(browser, ".explain [data-view=pods]").await?;
    is(browser, ".explain .pod .failed", &["CrashLoopBackOff"]).await?;
    is(browser, ".explain .pod .succeeded", &["Running"]).await?;
    click(browser, ".explain .pod [data-view=previous]").await?;
    let lines = [LOG_LINE, "previous run, line 3"];
    is(browser, ".explain .log", &lines).await?;
    look_at(browser, "log").await?;

    desk.act("abort", "rolled back").await?;
    is(browser, ".set", &["Release 3 failed", "aborted by"]).await?;
    let waves = is(browser, ".waves", &["all/canary"]).await?;
    let legend = is(browser, ".set .legend", &[]).await?;
    ensure!(!(waves + &legend).contains("succeeded"), "{legend}");
    look_at(browser, "rolled-back").await?;
    desk.act("retry", "").await?;
    is(browser, ".set .actions", &["Abort"]).await?;
    desk.act("undo", "").await?;
    is(browser, ".revisions tbody tr", &["web:1"]).await?;
    let second = ".revisions tbody tr:nth-last-child(2)";
    is(browser, second, &["crash:2", CAUSE[0], CAUSE[1]]).await?;
    click(browser, &format!("{second} [data-view=kept]")).await?;
    is(browser, &format!("{second} .log"), &[LOG_LINE]).await?;
    eventually(LIMIT, "the set to be ready", || async {
        let set = desk.bed.kubectl("get mwrs web -o json", "").await?;
        ensure!(set.parse::<Value>()?["status"]["phase"] == "Ready", "{set}");
        Ok(())
    })
    .await
}

async fn is_audited(log: &Path) -> Result<()> {
    let is_action = |it: &Value| {
        it["user"]["username"] == "system:serviceaccount:default:oncall"
            && it["verb"] == "patch"
            && it["objectRef"]["resource"] == "manifestworkreplicasets"
            && it["responseStatus"]["code"] == 200
    };
    eventually(LIMIT, "each action in the audit log", || async {
        let log = std::fs::read_to_string(log)?;
        let actions = log.lines().flat_map(str::parse).filter(is_action).count();
        ensure!(actions >= 11, "{actions} actions");
        Ok(())
    })
    .await
}
