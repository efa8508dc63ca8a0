//! kubectl and muster get the same kubeconfigs and environments.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use muster_testing::free_ports;
use serde_json::{Value, json};
use tokio::process::Command;

use super::site::{Site, TRACE};
use crate::support::live::LIMIT;
use crate::support::middleboxes::{Middlebox, REMOTE};
use crate::support::muster::{Muster, PROGRAM};
use crate::support::{Servers, Story, eventually, leaks};

pub(super) fn stories() -> Vec<Story> {
    once![
        muster_takes_the_route_and_the_credentials_that_kubectl_takes,
        an_agent_follows_its_token_and_outlives_another_clusters_plugin,
    ]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Direct,
    Proxied,
    Fails,
}

const VARIABLES: [&str; 6] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// Runs a program with this kubeconfig and these variables, and returns its errors too.
async fn outcome(
    mut command: Command,
    (file, env): (&str, &str),
    proxy: &Middlebox,
) -> Result<(Outcome, String)> {
    let before = proxy.lines("CONNECT ")?.len();
    for name in VARIABLES {
        command.env_remove(name);
    }
    let variables = env.split(' ').filter_map(|pair| pair.split_once('='));
    command.args(["--kubeconfig", file]).envs(variables);
    let output = command.output().await?;
    let outcome = match (
        output.status.success(),
        proxy.lines("CONNECT ")?.len() > before,
    ) {
        (true, true) => Outcome::Proxied,
        (true, false) => Outcome::Direct,
        (false, _) => Outcome::Fails,
    };
    Ok((outcome, String::from_utf8(output.stderr)?))
}

fn plugin(script: &str) -> Value {
    json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "IfAvailable",
        "command": "sh", "args": ["-c", script, "yellow-canary-of-the-arguments"],
        "env": [{"name": "KEY", "value": "yellow-canary-of-the-environment"}]}})
}

fn issuing(status: &Value) -> Value {
    let credential = json!({"apiVersion": "client.authentication.k8s.io/v1",
        "kind": "ExecCredential", "status": status});
    plugin(&format!("printf %s '{credential}'"))
}

const FAILING: &str = "echo $KEY $0; echo $KEY $0 >&2; exit 1";
const PROMPTING: &str = "echo $KEY $0; echo enter the code >&2; exit 1";

/// Makes a key and an X.509 v1 certificate, and adds that to the file `clients.pem`.
async fn old_certificate(dir: &Path, curve: &str) -> Result<Value> {
    let script = format!(
        "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN={curve} \
         -keyout {curve}.key | openssl x509 -req -signkey {curve}.key | tee -a clients.pem >{curve}.crt"
    );
    let mut command = Command::new("sh");
    let output = command
        .args(["-c", &script])
        .current_dir(dir)
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(json!({"client-certificate": format!("{curve}.crt"), "client-key": format!("{curve}.key")}))
}

async fn muster_takes_the_route_and_the_credentials_that_kubectl_takes(
    servers: Arc<Servers>,
) -> Result<()> {
    use Outcome::{Direct, Fails, Proxied};
    let (kubectl, site) = (servers.kubectl()?, Site::start(&servers, &[], "").await?);
    let proxy = Middlebox::proxy(&servers, &site.dir).await?;
    let (url, token, port) = (proxy.proxy_url(), site.token("ann").await?, site.ports[0]);
    let with = |key: &str, value: &str| {
        let mut cluster = site.cluster()?;
        cluster[key] = value.into();
        anyhow::Ok(cluster)
    };
    let (hub, ann) = (site.cluster()?, json!({"token": token}));
    let local = with("server", &format!("https://127.0.0.1:{port}"))?;
    let named = with("proxy-url", &url)?;
    let dead = format!("HTTPS_PROXY=http://127.0.0.1:{}", free_ports::<1>()[0]);
    let set = format!("HTTPS_PROXY={url}");
    let routes = [
        (&hub, String::new(), Direct),
        (&hub, set.clone(), Proxied),
        (&hub, set.to_lowercase().replace("http://", ""), Proxied),
        (&hub, format!("HTTP_PROXY={url}"), Direct),
        (&hub, format!("{set} NO_PROXY=a,{REMOTE}"), Direct),
        (&hub, format!("{set} no_proxy={REMOTE}/8"), Direct),
        (
            &hub,
            format!("{set} NO_PROXY={REMOTE}:1,127.0.0.1"),
            Proxied,
        ),
        (&hub, set.replace("ann:", "bob:"), Fails),
        (&hub, dead.clone(), Fails),
        (&local, dead.clone(), Direct),
        (&named, format!("{dead} NO_PROXY=*"), Proxied),
        (&named, format!("{set} NO_PROXY=*"), Proxied),
    ];
    let mut cases: Vec<_> = routes
        .map(|(at, env, to)| (at, ann.clone(), env, [to; 2]))
        .into();

    let old = old_certificate(&site.dir, "P-256").await?;
    let large = old_certificate(&site.dir, "P-521").await?;
    let directives = format!(
        "ssl_verify_client on; ssl_client_certificate clients.pem; location / {{
         proxy_pass https://127.0.0.1:{port}; proxy_set_header Authorization 'Bearer {token}'; }}"
    );
    let gateway = Middlebox::nginx(&servers, &site.dir, &directives).await?;
    let gateway_url = format!("https://127.0.0.1:{}", gateway.port);
    let guarded = json!({"server": gateway_url, "certificate-authority": "nginx-ca.pem"});
    let read = |name: &str| std::fs::read_to_string(site.dir.join(name));
    let pair =
        json!({"clientCertificateData": read("P-256.crt")?, "clientKeyData": read("P-256.key")?});
    let file = site.write("token", &format!("{token}\r\n"))?;
    let users = [
        (&hub, json!({"tokenFile": file}), [Direct; 2]),
        (&hub, json!({"tokenFile": "absent"}), [Fails; 2]),
        (&hub, json!({"token": "wrong"}), [Fails; 2]),
        (&hub, issuing(&ann), [Direct; 2]),
        (&hub, plugin(PROMPTING), [Fails; 2]),
        (&guarded, ann.clone(), [Fails; 2]),
        (&guarded, old, [Direct; 2]),
        (&guarded, issuing(&pair), [Direct; 2]),
        (&guarded, large, [Direct, Fails]),
    ];
    cases.extend(users.map(|(at, user, expected)| (at, user, String::new(), expected)));

    for (number, (cluster, user, env, expected)) in cases.into_iter().enumerate() {
        let file = site.kubeconfig(cluster, &user)?;
        let (mut theirs, mut ours) = (Command::new(&kubectl), Command::new(PROGRAM));
        theirs.args(["get", "--raw", "/api/v1/namespaces/edge"]);
        ours.arg("clusters");
        let theirs = outcome(theirs, (&file, &env), &proxy).await?;
        let ours = outcome(ours, (&file, &env), &proxy).await?;
        leaks::search("muster clusters", &ours.1);
        let prompts = [&theirs.1, &ours.1].map(|it| it.contains("enter the code"));
        ensure!(prompts[0] == prompts[1], "{theirs:?} {ours:?}");
        ensure!(
            [theirs.0, ours.0] == expected,
            "case {number}: {theirs:?} {ours:?}"
        );
        ensure!(
            theirs.0 == ours.0 || ours.1.contains("P-521 is not supported"),
            "{ours:?}"
        );
    }
    Ok(())
}

async fn an_agent_follows_its_token_and_outlives_another_clusters_plugin(
    servers: Arc<Servers>,
) -> Result<()> {
    let (site, spoke) = (
        Site::start(&servers, &[], "").await?,
        servers.own_embedded().await?,
    );
    let proxy = Middlebox::proxy(&servers, &site.dir).await?;
    let token = site.write("token", &site.token("first").await?)?;
    let settings = format!(
        "transport.driver = 'kube'\nagent.leader_election = false\nhub.kubeconfig = '{}'\n\
         clusters = [{{ name = 'away', kubeconfig = '{}' }}, {{ name = 'edge', kubeconfig = '{}' }}]",
        site.kubeconfig(&site.cluster()?, &json!({"tokenFile": token}))?,
        site.kubeconfig(&site.cluster()?, &plugin(FAILING))?,
        spoke.cluster().kubeconfig().display()
    );
    let env = [
        TRACE.into(),
        format!("HTTPS_PROXY={}", proxy.proxy_url()).into(),
    ];
    let agent = Muster::start_in(&env, &site.dir.join("agent"), "agent", &settings).await?;
    site.put(0, "one").await?;
    site.applied(1, LIMIT).await?;
    ensure!(!proxy.lines("CONNECT ")?.is_empty());
    eventually(LIMIT, "the plugin to be named", || async {
        let (_, reasons) = agent.get("/readyz").await?;
        ensure!(
            reasons.contains("the credential plugin sh failed"),
            "{reasons}"
        );
        Ok(())
    })
    .await?;

    site.write("token", &site.token("second").await?)?;
    site.revoke("first").await?;
    site.put(0, "two").await?;
    site.applied(1, LIMIT).await
}
