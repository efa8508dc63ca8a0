//! People and pipelines log in at real OpenID Connect providers.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Hub, LIMIT, expect, run};
use crate::stories::tools::dashboard::fixture::{click, is, submit};
use crate::support::browser::Browser;
use crate::support::parts::Part;
use crate::support::process::Process;
use crate::support::{Rest, Servers, Story, eventually, on_free_ports, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![a_pipeline_ships_and_a_member_approves_without_handling_a_token]
}

fn https(port: u16, token: Option<&str>) -> Result<Rest> {
    let mut config = kube::Config::new(format!("https://127.0.0.1:{port}").parse()?);
    config.accept_invalid_certs = true;
    config.auth_info.token = token.map(|it| it.to_owned().into());
    Ok(Rest::new(config.try_into()?))
}

struct Provider {
    port: u16,
    _process: Process,
}

impl Provider {
    async fn start(servers: &Servers, dir: &Path, port: u16, page: &str) -> Result<Self> {
        let program = servers.part(Part::Provider)?.join("provider.mjs");
        let args = [port.to_string().into(), dir.into(), page.into()];
        let ready = || async { https(port, None)?.get("/jwks").await?.ok() };
        let (process, _) = Process::start(
            "provider",
            &program,
            &args,
            &dir.join(format!("{port}.log")),
            ready,
        )
        .await?;
        Ok(Self {
            port,
            _process: process,
        })
    }

    async fn issue(&self, claims: Value) -> Result<String> {
        let issued = https(self.port, None)?
            .post("/issue", &claims)
            .await?
            .ok()?;
        Ok(issued["token"].as_str().context("no token")?.to_owned())
    }
}

/// Checks which tokens the hub takes, and returns that of the pipeline.
async fn tokens_are_judged(hub: &Hub, people: &Provider, pipelines: &Provider) -> Result<String> {
    let status = async |token: &str| {
        anyhow::Ok(
            hub.as_token(Some(token))
                .await?
                .get("/api/v1/namespaces/red/secrets")
                .await?
                .code,
        )
    };
    let mut roles: Vec<_> = (0..1000)
        .map(|it| format!("00000000-0000-4000-8000-{it:012}"))
        .collect();
    roles.push("red".to_owned());
    let member = people
        .issue(json!({"email": "ann@red", "realm_access": {"roles": roles}}))
        .await?;
    ensure!(status(&member).await? == 200);
    let pipeline = pipelines
        .issue(json!({"sub": "shop", "owner": "acme"}))
        .await?;
    ensure!(status(&pipeline).await? == 200);
    let (body, _) = pipeline.rsplit_once('.').context("no signature")?;
    let (_, signature) = member.rsplit_once('.').context("no signature")?;
    for (why, token) in [
        (
            "of a stranger",
            pipelines
                .issue(json!({"sub": "shop", "owner": "other"}))
                .await?,
        ),
        ("signed by the other issuer", format!("{body}.{signature}")),
        ("unsigned", format!("{body}.")),
        ("malformed", "a.b.c".to_owned()),
        (
            "too large",
            people
                .issue(json!({"email": "ann@red", "more": "x".repeat(150_000)}))
                .await?,
        ),
    ] {
        ensure!(status(&token).await? == 401, "{why}");
    }
    hub.process
        .says("the claim owner lacks the required value")
        .await?;
    Ok(pipeline)
}

async fn session(browser: &Browser) -> Result<String> {
    is(browser, "#user", &["oidc:ann@red"]).await?;
    browser
        .shows("a session", "return sessionStorage['muster-token']", |it| {
            !it.is_empty()
        })
        .await
}

async fn a_pipeline_ships_and_a_member_approves_without_handling_a_token(
    servers: Arc<Servers>,
) -> Result<()> {
    let dir = servers.new_dir(&unique_name("company"))?;
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join("id.crt"), made.cert.pem())?;
    std::fs::write(dir.join("id.key"), made.signing_key.serialize_pem())?;
    let [first, second, port] = on_free_ports(|ports| async move { Ok(ports) }).await?;
    let page = format!("https://127.0.0.1:{port}/");
    let start = |port| Provider::start(&servers, &dir, port, &page);
    let (people, pipelines) = tokio::try_join!(start(first), start(second))?;
    let settings = format!(
        "telemetry.https_listen = '127.0.0.1:{port}'
        [[issuers]]
        url = 'https://127.0.0.1:{first}'
        ca_file = 'DIR/id.crt'
        client_id = 'muster'
        username_claim = 'email'
        groups_claim = 'realm_access.roles'
        [[issuers]]
        url = 'https://127.0.0.1:{second}'
        ca_file = 'DIR/id.crt'
        audiences = ['muster']
        prefix = 'ci:'
        required_claims = {{ owner = 'acme' }}"
    );
    let hub = Hub::start_in(dir.clone(), &settings).await?;
    let _agents = tokio::try_join!(hub.member("dev"), hub.member("prod"))?;
    for cluster in ["dev", "prod"] {
        let labels = json!({"metadata": {"labels": {"env": cluster}}});
        hub.rest
            .merge_patch(&format!("{}/{cluster}", super::fixture::CLUSTERS), &labels)
            .await?
            .ok()?;
    }
    for team in ["red --group oidc:red --user ci:shop", "blue"] {
        hub.run(
            &format!("team create {team} --cluster-set default --no-executor"),
            0,
            "written",
        )
        .await?;
    }
    let token = tokens_are_judged(&hub, &people, &pipelines).await?;
    hub.run("check hub", 0, &format!("127.0.0.1:{second}"))
        .await?;

    // The kubeconfig of the members works for the pipeline, with its token in place of the plugin.
    let mut kubeconfig: Value = serde_saphyr::from_str(
        &hub.run("kubeconfig --login --team red", 0, "oidc-login")
            .await?,
    )?;
    ensure!(
        kubeconfig["users"][0]["user"]
            .as_object()
            .is_some_and(|it| it.keys().eq(["exec"])),
        "{kubeconfig}"
    );
    kubeconfig["users"][0]["user"] = json!({"token": token});
    std::fs::write(dir.join("ci"), kubeconfig.to_string())?;
    std::fs::write(
        dir.join("web.yaml"),
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}",
    )?;
    let (file, as_pipeline) = (
        format!("-f {}/web.yaml", dir.display()),
        format!("--kubeconfig {}/ci", dir.display()),
    );
    let stages = "--stage dev=env=dev --stage prod=env=prod --gate manual=prod";
    expect(
        run(&format!("apply web {file} {stages} {as_pipeline}")).await?,
        0,
        "created",
    )?;
    hub.run(
        &format!("apply other -n blue {file} --all-clusters"),
        0,
        "created",
    )
    .await?;

    a_member_approves(&servers, &people, port, &as_pipeline).await
}

async fn a_member_approves(
    servers: &Servers,
    people: &Provider,
    port: u16,
    as_pipeline: &str,
) -> Result<()> {
    let browser = servers.browser().await?;
    browser.open(&format!("https://127.0.0.1:{port}/")).await?;
    is(&browser, "main", &["Log in to see"]).await?;
    click(&browser, "#login").await?;
    submit(&browser, "#account", &[("email", "ann@red")]).await?;
    let first_session = https(port, Some(&session(&browser).await?))?;
    let sets = is(&browser, "main", &["red/web"]).await?;
    ensure!(!sets.contains("blue"), "{sets}");
    let refused = first_session
        .get("/dashboard/explain?set=blue/other")
        .await?;
    ensure!(
        refused.code == 403
            && refused
                .body
                .to_string()
                .contains("list manifestworkreplicasets"),
        "{refused:?}"
    );
    click(&browser, "a[href='#/process']").await?;
    is(&browser, "main", &["needs the right to list all sets"]).await?;
    click(&browser, "a[href='#/matrix']").await?;
    is(
        &browser,
        ".pages",
        &["the clusters of your sets, without their labels"],
    )
    .await?;
    submit(
        &browser,
        "[data-key=Matrix] form",
        &[("labels", "env!=prod")],
    )
    .await?;
    is(
        &browser,
        "main",
        &["only a user who may list all sets and works"],
    )
    .await?;
    for selector in [
        "a[href='#/sets']",
        "a[href='#/sets/red/web']",
        "[data-action=approve]",
        "#confirm",
    ] {
        click(&browser, selector).await?;
    }
    eventually(LIMIT, "the history to name her", || async {
        expect(
            run(&format!("rollout history web {as_pipeline}")).await?,
            0,
            "oidc:ann@red",
        )
    })
    .await?;

    click(&browser, "#logout").await?;
    is(&browser, "#connection", &["logged out"]).await?;
    ensure!(first_session.get("/dashboard/overview").await?.code == 401);
    // The provider still knows this browser.
    click(&browser, "#login").await?;
    session(&browser).await?;
    is(&browser, "main", &["red/web"]).await?;
    https(people.port, None)?
        .post("/dismiss", &json!({}))
        .await?
        .ok()?;
    let ended = is(&browser, "body", &["Your login has expired", "logged out"]).await?;
    ensure!(!ended.contains("red/web"), "{ended}");
    browser.close().await
}
