//! What each kind of credential can do at an embedded hub.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use http::Method;
use jiff::Timestamp;
use muster_pki::Key;
use muster_pki::jwt::Signer;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::fixture::{CLUSTERS, Hub, LIMIT, REQUESTS, answers, expect, run, words};
use crate::support::own_process::OwnProcess;
use crate::support::{Rest, Servers, Story, eventually, kubectl_at, unique_name, within};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_cluster_reads_and_writes_nothing_of_another,
        a_token_can_only_ask_to_join,
        each_kind_of_token_names_its_user_and_is_audited,
        the_providers_keys_are_fetched_once_it_is_up,
        an_unusable_file_is_reported_with_its_setting,
        claims_policy_and_trusted_users_follow_their_settings,
        the_dashboard_asks_for_a_login_over_https,
        the_signer_issues_only_client_certificates,
    ]
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Tries every verb on every kind and subresource for the objects of `cluster`, and returns what is
/// not forbidden.
async fn not_forbidden(hub: &Hub, user: &Rest, cluster: &str) -> Result<BTreeSet<String>> {
    let groups = hub.rest.get("/apis").await?.ok()?;
    let versions = items(&groups["groups"])
        .filter_map(|group| group["preferredVersion"]["groupVersion"].as_str());
    let (mut allowed, mut tried) = (BTreeSet::new(), 0);
    for prefix in versions
        .map(|version| format!("/apis/{version}"))
        .chain(["/api/v1".to_owned()])
    {
        for resource in items(&hub.rest.get(&prefix).await?.ok()?["resources"]) {
            let name = resource["name"].as_str().context("no name")?;
            let (plural, subresource) = name.split_at(name.find('/').unwrap_or(name.len()));
            let scope = if resource["namespaced"] == true {
                format!("/namespaces/{cluster}")
            } else {
                String::new()
            };
            let (all, one) = (
                format!("{prefix}{scope}/{plural}"),
                format!("{prefix}{scope}/{plural}/{cluster}{subresource}"),
            );
            for verb in items(&resource["verbs"]).filter_map(Value::as_str) {
                let (method, path) = match verb {
                    "get" => (Method::GET, one.clone()),
                    "list" => (Method::GET, all.clone()),
                    "watch" => (Method::GET, format!("{all}?watch=true&timeoutSeconds=1")),
                    "create" if subresource.is_empty() => (Method::POST, all.clone()),
                    "create" => (Method::POST, one.clone()),
                    "update" => (Method::PUT, one.clone()),
                    "patch" => (Method::PATCH, one.clone()),
                    "delete" => (Method::DELETE, one.clone()),
                    _ => (Method::DELETE, all.clone()),
                };
                tried += 1;
                if user.send(method, &path, None, None).await?.code != 403 {
                    allowed.insert(format!("{verb} {name}"));
                }
            }
        }
    }
    ensure!(tried > 300, "only {tried} requests");
    // Every user may ask about itself.
    allowed.retain(|right| !right.starts_with("create selfsubject"));
    Ok(allowed)
}

fn rights(table: &[(&str, &str)]) -> BTreeSet<String> {
    table
        .iter()
        .flat_map(|(resource, verbs)| {
            verbs
                .split(' ')
                .map(move |verb| format!("{verb} {resource}"))
        })
        .collect()
}

/// OCM's agents need these. A request holds a public key and no secret.
const REQUEST_RIGHTS: (&str, &str) = ("certificatesigningrequests", "create get list watch");

async fn a_cluster_reads_and_writes_nothing_of_another(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let _agents = (hub.member("edge-1").await?, hub.member("edge-2").await?);
    let own = hub.as_agent("edge-1").await?;
    let allowed = not_forbidden(&hub, &own, "edge-2").await?;
    ensure!(allowed == rights(&[REQUEST_RIGHTS]), "{allowed:?}");
    answers(
        &own,
        "/apis/work.open-cluster-management.io/v1/manifestworks",
        403,
    )
    .await?;

    let path = format!("{CLUSTERS}/edge-1");
    eventually(LIMIT, "an update without a conflict", || async {
        let mut cluster = own.get(&path).await?.ok()?;
        cluster["metadata"]["labels"] =
            json!({"cluster.open-cluster-management.io/clusterset": "prod"});
        let answer = own.put(&path, &cluster).await?;
        ensure!(
            answer.code == 403 && answer.body.to_string().contains("cluster set"),
            "{}",
            answer.body
        );
        Ok(())
    })
    .await
}

async fn a_token_can_only_ask_to_join(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let token = hub
        .as_token(hub.token("").await?.rsplit(' ').next())
        .await?;
    let allowed = not_forbidden(&hub, &token, "default").await?;
    ensure!(
        allowed == rights(&[REQUEST_RIGHTS, ("managedclusters", "create get list watch")]),
        "{allowed:?}"
    );
    let cluster = json!({"apiVersion": "cluster.open-cluster-management.io/v1", "kind": "ManagedCluster",
        "metadata": {"name": "edge-1"}, "spec": {"hubAcceptsClient": true}});
    let answer = token.post(CLUSTERS, &cluster).await?;
    ensure!(
        answer.code == 403 && answer.body.to_string().contains("HubAcceptsClient"),
        "{}",
        answer.body
    );

    let subject = muster_pki::Subject::new("admin", ["system:masters"]);
    let mut request = muster_registration::request::new("r", "edge-1", "a", &Key::generate()?)?;
    request.spec.request.0 =
        muster_pki::SigningRequest::create(&subject, &Key::generate()?)?.into_bytes();
    ensure!(token.post(REQUESTS, &json!(request)).await?.code == 403);

    let anonymous = hub.as_token(None).await?;
    ensure!(not_forbidden(&hub, &anonymous, "default").await?.is_empty());
    for (path, code) in [
        ("/version", 200),
        ("/livez", 200),
        ("/readyz", 200),
        ("/api", 403),
        ("/metrics", 403),
        (muster_apiserver::BACKUP_PATH, 403),
    ] {
        ensure!(anonymous.get(path).await?.code == code, "{path}");
    }
    Ok(())
}

/// Returns the user of a token, or the status code if there is none.
async fn user_of(hub: &Hub, token: &str) -> Result<Value> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let answer = hub
        .as_token(Some(token))
        .await?
        .post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &review)
        .await?;
    Ok(answer
        .body
        .pointer("/status/userInfo")
        .cloned()
        .unwrap_or(json!(answer.code)))
}

async fn each_kind_of_token_names_its_user_and_is_audited(servers: Arc<Servers>) -> Result<()> {
    let (dir, provider) = (
        servers.new_dir(&unique_name("joining"))?,
        Signer::new(&Key::generate()?)?,
    );
    std::fs::write(dir.join("keys.json"), provider.jwks().to_string())?;
    std::fs::write(dir.join("tokens.csv"), "s3cret,alice,1,\"dev,ops\"\n")?;
    let settings = r#"[auth]
        token_file = "DIR/tokens.csv"
        oidc_issuer = "https://id.example.org"
        oidc_audience = "muster"
        oidc_jwks = "DIR/keys.json"
        audit_log = "DIR/audit.log""#;
    let hub = Hub::start_in(dir, settings).await?;
    let alice = user_of(&hub, "s3cret").await?;
    ensure!(
        alice["username"] == "alice" && alice["groups"][1] == "ops",
        "{alice}"
    );

    let claims = json!({"iss": "https://id.example.org", "aud": "muster", "sub": "bob",
        "groups": ["system:masters"], "exp": Timestamp::now().as_second() + 3600});
    let bob = user_of(&hub, &provider.sign(&claims)?).await?;
    ensure!(
        bob["username"] == "oidc:bob" && bob["groups"][0] == "oidc:system:masters",
        "{bob}"
    );
    for (claim, value) in [
        ("aud", json!("other")),
        ("iss", json!("https://other")),
        ("exp", json!(1)),
    ] {
        let mut wrong = claims.clone();
        wrong[claim] = value;
        ensure!(
            user_of(&hub, &provider.sign(&wrong)?).await? == 401,
            "{claim}"
        );
    }
    ensure!(user_of(&hub, &Signer::new(&Key::generate()?)?.sign(&claims)?).await? == 401);

    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "ci"}});
    hub.rest.post(accounts, &account).await?.created()?;
    let request =
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let issued = hub
        .rest
        .post(&format!("{accounts}/ci/token"), &request)
        .await?
        .created()?;
    let token = issued["status"]["token"].as_str().context("no token")?;
    ensure!(user_of(&hub, token).await?["username"] == "system:serviceaccount:default:ci");
    hub.rest.delete(&format!("{accounts}/ci")).await?.ok()?;
    hub.rest.post(accounts, &account).await?.created()?;
    ensure!(
        user_of(&hub, token).await? == 401,
        "the token of a deleted account works for its namesake"
    );

    answers(&hub.as_token(Some("s3cret")).await?, "/api/v1/secrets", 403).await?;
    eventually(LIMIT, "the refusal to be audited", || async {
        let log = std::fs::read_to_string(hub.dir.join("audit.log"))?;
        let event: Value = serde_json::from_str(
            log.lines()
                .find(|line| line.contains("/api/v1/secrets"))
                .context("no event")?,
        )?;
        ensure!(
            event["user"]["username"] == "alice"
                && event["verb"] == "list"
                && event["responseStatus"]["code"] == 403,
            "{event}"
        );
        ensure!(!log.contains("s3cret") && !log.contains(token));
        Ok(())
    })
    .await
}

async fn the_providers_keys_are_fetched_once_it_is_up(servers: Arc<Servers>) -> Result<()> {
    let (dir, provider) = (
        servers.new_dir(&unique_name("joining"))?,
        Signer::new(&Key::generate()?)?,
    );
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join("roots.crt"), made.cert.pem())?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let flags = format!(
        "--set hub.listen=127.0.0.1:0 --set hub.data_dir={}/data --set auth.oidc_issuer=https://id \
         --set auth.oidc_audience=muster --set auth.oidc_jwks=https://{}/realm/keys",
        dir.display(),
        listener.local_addr()?
    );
    let process = OwnProcess::start(&[], "hub", &words(&flags), |command| {
        command.env("SSL_CERT_FILE", dir.join("roots.crt"))
    })?;
    let hub = Hub::of(process, dir.join("data/kubeconfig"), dir).await?;
    let token = provider.sign(&json!({"iss": "https://id", "aud": "muster", "sub": "bob",
        "exp": Timestamp::now().as_second() + 3600}))?;
    drop(within(LIMIT, "the first request", listener.accept()).await??);
    hub.process.says("failed to load").await?;
    ensure!(user_of(&hub, &token).await? == 401);

    let config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::ring::default_provider().into(),
    )
    .with_safe_default_protocol_versions()?
    .with_no_client_auth()
    .with_single_cert(
        vec![made.cert.der().clone()],
        PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into()),
    )?;
    let (socket, _) = within(LIMIT, "the second request", listener.accept()).await??;
    let mut stream = BufReader::new(TlsAcceptor::from(Arc::new(config)).accept(socket).await?);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    ensure!(line.starts_with("GET /realm/keys "), "{line}");
    let keys = provider.jwks().to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{keys}",
        keys.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.flush().await?;
    eventually(LIMIT, "the token to be accepted", || async {
        ensure!(
            user_of(&hub, &token).await?["username"] == "oidc:bob",
            "{}",
            hub.process.log()
        );
        Ok(())
    })
    .await
}

async fn an_unusable_file_is_reported_with_its_setting(servers: Arc<Servers>) -> Result<()> {
    let file = servers.new_dir(&unique_name("joining"))?.join("invalid");
    std::fs::write(&file, "nonsense")?;
    for key in [
        "auth.token_file",
        "auth.oidc_jwks",
        "auth.audit_policy_file",
    ] {
        expect(
            run(&format!("hub --set auth.oidc_issuer=https://127.0.0.1:1 --set auth.oidc_audience=a --set {key}={}", file.display())).await?,
            2,
            key,
        )?;
    }
    Ok(())
}

async fn the_dashboard_asks_for_a_login_over_https(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("joining"))?;
    let (tokens, manifest) = (dir.join("tokens.csv"), dir.join("web.yaml"));
    std::fs::write(&tokens, "a,alice,1\nb,bob,2\n")?;
    let settings = "auth.token_file = \"DIR/tokens.csv\"\ntelemetry.https_listen = \"127.0.0.1:0\"\n\
                    telemetry.https_requires_login = true";
    let hub = Hub::start_in(dir, settings).await?;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = json!({"metadata": {"name": "viewer"}, "rules": [{"verbs": ["get"], "nonResourceURLs": ["/", "/dashboard/*", "/debug/*", "/metrics"]}]});
    hub.rest
        .post(&format!("{rbac}/clusterroles"), &role)
        .await?
        .created()?;
    let binding = json!({"metadata": {"name": "viewer"}, "roleRef": {"kind": "ClusterRole", "name": "viewer"},
        "subjects": [{"kind": "User", "name": "alice"}]});
    hub.rest
        .post(&format!("{rbac}/clusterrolebindings"), &binding)
        .await?
        .created()?;
    let port = hub.process.port("probes over HTTPS").await?;
    let browser = |token: Option<&str>| {
        let mut config = kube::Config::new(format!("https://127.0.0.1:{port}").parse()?);
        config.accept_invalid_certs = true;
        config.auth_info.token = token.map(|token| token.to_owned().into());
        anyhow::Ok(Rest::new(config.try_into()?))
    };
    for (token, code) in [
        (None, 401),
        (Some("wrong"), 401),
        (Some("b"), 403),
        (Some("a"), 200),
    ] {
        let rest = browser(token)?;
        for (path, code) in [
            ("/", 200),
            ("/dashboard/overview", if code == 401 { code } else { 200 }),
            ("/debug/actors", code),
            ("/metrics", code),
            // Every user may get this one.
            ("/readyz", if code == 401 { code } else { 200 }),
        ] {
            ensure!(rest.get(path).await?.code == code, "{token:?} {path}");
        }
    }

    for path in ["/metrics", "/readyz"] {
        ensure!(hub.process.get(path).await?.0 == 200, "{path} over HTTP");
    }

    // Alice is in one of two teams.
    let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}";
    std::fs::write(&manifest, map)?;
    for (team, user) in [("red", "alice"), ("blue", "bob")] {
        hub.run(
            &format!("team create {team} --cluster-set a --no-executor --user {user}"),
            0,
            "written",
        )
        .await?;
        hub.run(
            &format!(
                "apply web -n {team} -f {} --all-clusters",
                manifest.display()
            ),
            0,
            "created",
        )
        .await?;
    }
    let alice = browser(Some("a"))?;
    eventually(LIMIT, "Alice to see her team's set", || async {
        let overview = alice.get("/dashboard/overview").await?.ok()?.to_string();
        ensure!(
            overview.contains("red/web") && !overview.contains("blue"),
            "{overview}"
        );
        Ok(())
    })
    .await?;
    for (team, code) in [("red", 200), ("blue", 403)] {
        let answer = alice
            .get(&format!("/dashboard/explain?set={team}/web"))
            .await?;
        ensure!(answer.code == code, "{answer:?}");
    }
    let answer = alice
        .get("/dashboard/explain?set=red/web&labels=region")
        .await?;
    ensure!(answer.code == 403, "{answer:?}");

    muster_privatefiles::replace(&tokens, b"c,alice,1\n")?;
    eventually(LIMIT, "the new token to replace the old", || async {
        ensure!(user_of(&hub, "a").await? == 401);
        ensure!(user_of(&hub, "c").await?["username"] == "alice");
        Ok(())
    })
    .await
}

async fn the_signer_issues_only_client_certificates(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "").await?;
    let mut request = muster_registration::request::new("r", "edge-1", "a", &Key::generate()?)?;
    request.spec.usages = Some(vec!["client auth".to_owned(), "server auth".to_owned()]);
    hub.rest.post(REQUESTS, &json!(request)).await?.created()?;
    let approved = json!({"status": {"conditions": [{"type": "Approved", "status": "True"}]}});
    hub.rest
        .merge_patch(&format!("{REQUESTS}/r/approval"), &approved)
        .await?
        .ok()?;
    eventually(LIMIT, "the signer to refuse", || async {
        let status = hub.rest.get(&format!("{REQUESTS}/r")).await?.ok()?["status"].clone();
        ensure!(
            status["conditions"][1]["type"] == "Failed" && status["certificate"].is_null(),
            "{status}"
        );
        Ok(())
    })
    .await
}

async fn claims_policy_and_trusted_users_follow_their_settings(
    servers: Arc<Servers>,
) -> Result<()> {
    let (dir, provider) = (
        servers.new_dir(&unique_name("joining"))?,
        Signer::new(&Key::generate()?)?,
    );
    std::fs::write(dir.join("keys.json"), provider.jwks().to_string())?;
    let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [
        {"level": "Request", "verbs": ["create"], "resources": [{"group": "certificates.k8s.io"}]},
        {"level": "None"}]});
    std::fs::write(dir.join("policy.yaml"), policy.to_string())?;
    let settings = r#"registration.auto_accept_users = ["id:bob@example.org"]
        [auth]
        oidc_issuer = "https://id.example.org"
        oidc_audience = "muster"
        oidc_jwks = "DIR/keys.json"
        oidc_username_claim = "upn"
        oidc_groups_claim = "teams"
        oidc_prefix = "id:"
        audit_log = "DIR/audit.log"
        audit_policy_file = "DIR/policy.yaml""#;
    let hub = Hub::start_in(dir, settings).await?;
    let token = provider.sign(
        &json!({"iss": "https://id.example.org", "aud": "muster", "sub": "1",
        "upn": "bob@example.org", "teams": ["ops"], "exp": Timestamp::now().as_second() + 3600}),
    )?;
    hub.run(
        "token create --server https://proxy:443/",
        0,
        "join https://proxy:443 --ca-data",
    )
    .await?;
    let kubectl = async |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        kubectl_at(&servers.kubectl()?, &hub.kubeconfig, &arguments, "")
            .await?
            .ok()
    };
    let rights = "auth can-i --list --as id:bob --as-group id:ops";
    ensure!(!kubectl(rights).await?.contains("managedclusters"));
    kubectl("create clusterrolebinding ops --clusterrole open-cluster-management:bootstrap --group id:ops").await?;
    ensure!(kubectl(rights).await?.contains("managedclusters"));

    let line = hub.token("").await?;
    let (location, _) = line.rsplit_once(' ').context("no token")?;
    let _agent = hub.join(&format!("{location} {token}"), "edge-1", "edge-1")?;
    hub.shows("edge-1", "ManagedClusterJoined", "True").await?;
    eventually(LIMIT, "only the request to be audited", || async {
        let event: Value = serde_json::from_slice(&std::fs::read(hub.dir.join("audit.log"))?)?;
        ensure!(
            event["user"]["username"] == "id:bob@example.org"
                && event["requestObject"]["spec"].is_object(),
            "{event}"
        );
        Ok(())
    })
    .await
}
