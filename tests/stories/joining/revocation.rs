//! Each kind of credential on each transport, through its end and a restore.
//!
//! Every case has a cluster with one work, and listens to it like an agent. A credential that has ended
//! must get no later Secret, while its neighbours get each one.

use std::pin::Pin;
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use futures::{AsyncBufReadExt as _, Stream, StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use muster_cloudevents::bus::tls::{Pem, Tls};
use muster_grpc::client::{Dialer, GrpcOptions, Token};
use muster_grpc::proto::SubscriptionRequest;
use muster_pki::jwt::Signer;
use muster_pki::{Authority, Key, SigningRequest, Subject};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio_util::task::AbortOnDropHandle;

use super::fixture::{Hub, LIMIT, words, works};
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![no_secret_follows_the_end_of_a_credential]
}

/// How long a credential that expires is valid.
const SHORT: SignedDuration = SignedDuration::from_secs(25);
/// The minute in which a stream must end, and time for a busy machine.
const END_LIMIT: Duration = Duration::from_secs(100);
const ISSUER: &str = "https://id.example.org";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Transport {
    Kube,
    Grpc,
    Mqtt,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Certificate,
    /// A static token, or a password at the broker.
    Listed,
    Account,
    Provider,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    Never,
    Revoked,
    Expired,
}

struct Case {
    kind: Kind,
    end: End,
    cluster: String,
    /// Empty with a certificate, which is in files.
    token: String,
}

fn cases(transport: Transport) -> Vec<Case> {
    let kinds = [
        Kind::Certificate,
        Kind::Listed,
        Kind::Account,
        Kind::Provider,
    ];
    let kinds = &kinds[..if transport == Transport::Mqtt { 2 } else { 4 }];
    let all = kinds
        .iter()
        .flat_map(|kind| [End::Never, End::Revoked, End::Expired].map(|end| (*kind, end)));
    let case = |(kind, end)| Case {
        kind,
        end,
        cluster: format!("{kind:?}-{end:?}").to_lowercase(),
        token: String::new(),
    };
    all.filter(|it| *it != (Kind::Listed, End::Expired))
        .map(case)
        .collect()
}

/// Writes the files of tokens and passwords, with the cases that `is_valid` names.
fn write_lists(dir: &std::path::Path, cases: &[Case], is_valid: fn(End) -> bool) -> Result<()> {
    let (mut tokens, mut users) = (Vec::new(), Vec::new());
    for Case { cluster, .. } in cases
        .iter()
        .filter(|it| it.kind == Kind::Listed && is_valid(it.end))
    {
        tokens.push(format!("key-{cluster},{cluster},1"));
        users.push(format!(
            "user {cluster} {} agent {cluster}",
            muster_broker::hash_password(&format!("key-{cluster}"))
        ));
    }
    muster_privatefiles::replace(&dir.join("tokens.csv"), tokens.join("\n").as_bytes())?;
    Ok(muster_privatefiles::replace(
        &dir.join("users"),
        users.join("\n").as_bytes(),
    )?)
}

impl Case {
    /// The hub's own keys sign, because it issues nothing that expires within a story.
    async fn issue(&mut self, hub: &Hub, provider: &Signer) -> Result<()> {
        let (name, now) = (&self.cluster, Timestamp::now());
        let until = now
            + if self.end == End::Expired {
                SHORT
            } else {
                SignedDuration::from_hours(1)
            };
        let read = |file: &str| std::fs::read_to_string(hub.dir.join("data/pki").join(file));
        let mut claims =
            json!({"iss": ISSUER, "aud": "muster", "sub": name, "exp": until.as_second()});
        let user = match self.kind {
            Kind::Certificate => {
                let (group, key) = (
                    format!("system:open-cluster-management:{name}"),
                    Key::generate()?,
                );
                let subject = Subject::new(
                    format!("{group}:a"),
                    [&*group, "system:open-cluster-management:managed-clusters"],
                );
                let request =
                    SigningRequest::parse(SigningRequest::create(&subject, &key)?.as_bytes())?;
                let authority = Authority::new(read("ca.crt")?, Key::parse(&read("ca.key")?)?)?;
                std::fs::write(hub.dir.join(format!("{name}.key")), key.to_pem())?;
                return Ok(std::fs::write(
                    hub.dir.join(format!("{name}.crt")),
                    authority.issue(&request, now..until)?,
                )?);
            }
            Kind::Listed => {
                self.token = format!("key-{name}");
                name.clone()
            }
            Kind::Account => {
                let account = hub
                    .rest
                    .post(ACCOUNTS, &json!({"metadata": {"name": name}}))
                    .await?
                    .created()?;
                for claim in ["iss", "aud"] {
                    claims[claim] = json!("https://kubernetes.default.svc");
                }
                claims["kubernetes.io"] =
                    json!({"namespace": "default", "serviceaccount": account["metadata"]});
                self.token =
                    Signer::new(&Key::parse(&read("service-account.key")?)?)?.sign(&claims)?;
                format!("system:serviceaccount:default:{name}")
            }
            Kind::Provider => {
                self.token = provider.sign(&claims)?;
                format!("oidc:{name}")
            }
        };
        let binding = json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "User", "name": user}]});
        hub.rest.post(BINDINGS, &binding).await?.created().map(drop)
    }

    async fn revoke(&self, hub: &Hub) -> Result<()> {
        let name = &self.cluster;
        match self.kind {
            Kind::Certificate => hub
                .run(&format!("detach {name} --revoke --yes"), 0, "")
                .await
                .map(drop),
            Kind::Listed => Ok(()),
            Kind::Account => hub
                .rest
                .delete(&format!("{ACCOUNTS}/{name}"))
                .await?
                .ok()
                .map(drop),
            Kind::Provider => hub
                .rest
                .delete(&format!("{BINDINGS}/{name}"))
                .await?
                .ok()
                .map(drop),
        }
    }

    async fn open(&self, servers: &Servers, hub: &Hub, transport: Transport) -> Result<Messages> {
        let (name, ca) = (&self.cluster, hub.dir.join("data/pki/ca.crt"));
        let files = ["crt", "key"].map(|it| format!("{}/{name}.{it}", hub.dir.display()));
        let [certificate, key] = files.map(|it| (self.kind == Kind::Certificate).then_some(it));
        let token = Some(self.token.clone()).filter(|it| !it.is_empty());
        Ok(match transport {
            Transport::Kube => {
                let kubeconfig = Kubeconfig::read_from(&hub.kubeconfig)?;
                let mut config =
                    Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
                        .await?;
                let login = &mut config.auth_info;
                (login.token, login.client_certificate, login.client_key) =
                    (token.map(Into::into), certificate, key);
                let request = http::Request::get(works(name) + "?watch=true").body(Vec::new())?;
                let lines = Client::try_from(config)?
                    .request_stream(request)
                    .await?
                    .lines();
                lines.filter_map(async |it| it.ok()).boxed()
            }
            Transport::Grpc => {
                let pem = |file: String| Pem::File(file.into());
                let port = hub.process.says("serving gRPC address=127.0.0.1:").await?;
                let options = GrpcOptions {
                    tls: Some(Tls {
                        ca: Some(Pem::File(ca)),
                        identity: certificate.map(pem).zip(key.map(pem)),
                        ..Tls::default()
                    }),
                    token: token.map(Token::Inline),
                    ..GrpcOptions::new(format!("127.0.0.1:{port}"))
                };
                let subscription = SubscriptionRequest {
                    source: String::new(),
                    cluster_name: name.clone(),
                    data_type: "io.open-cluster-management.works.v1alpha1.manifestbundles"
                        .to_owned(),
                };
                let channel = Dialer::new(options)?.dial().await?;
                let events = channel.subscribe(subscription).await?.into_inner();
                let texts = events.filter_map(async |it| {
                    Some(String::from_utf8_lossy(&it.ok()?.binary_data).into_owned())
                });
                // The connection lasts as long as the channel.
                texts
                    .chain(stream::once(async {
                        drop(channel);
                        String::new()
                    }))
                    .boxed()
            }
            Transport::Mqtt => {
                let port = hub
                    .process
                    .says("MQTT broker started address=127.0.0.1:")
                    .await?;
                let login = match certificate.zip(key) {
                    Some((certificate, key)) => format!("--cert {certificate} --key {key}"),
                    None => format!("-u {name} -P {}", self.token),
                };
                let flags = format!(
                    "--cafile {} {login} -i {name} -t sources/hub/clusters/{name}/sourceevents",
                    ca.display()
                );
                let mut command = servers.subscriber(port.parse()?)?;
                let mut child = command
                    .args(words(&flags))
                    .stdout(Stdio::piped())
                    .stderr(Stdio::null())
                    .spawn()?;
                let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
                let next = |(mut lines, child): (tokio::io::Lines<_>, _)| async {
                    Some((lines.next_line().await.ok()??, (lines, child)))
                };
                stream::unfold((lines, child), next).boxed()
            }
        })
    }

    /// One that is refused has ended at once.
    async fn listen(&self, servers: &Servers, hub: &Hub, transport: Transport) -> Listener {
        let opened = self.open(servers, hub, transport).await;
        let received = Arc::new(Mutex::new(
            opened
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default(),
        ));
        let record = Arc::clone(&received);
        let messages = stream::iter(opened.ok()).flatten();
        let task = tokio::spawn(messages.for_each(move |it| {
            record
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push_str(&it);
            async {}
        }));
        Listener {
            received,
            task: AbortOnDropHandle::new(task),
        }
    }
}

type Messages = Pin<Box<dyn Stream<Item = String> + Send>>;

struct Listener {
    received: Arc<Mutex<String>>,
    task: AbortOnDropHandle<()>,
}

/// Rotates all Secrets until the listeners that `is_valid` names have one, and fails if another has.
async fn rotate(
    hub: &Hub,
    (cases, listeners): (&[Case], &[Listener]),
    value: &str,
    is_valid: fn(End) -> bool,
) -> Result<()> {
    let has = |it: &Listener| {
        it.received
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(value)
    };
    // The valid ones get theirs last.
    let mut order: Vec<_> = cases.iter().zip(listeners).collect();
    order.sort_by_key(|it| is_valid(it.0.end));
    eventually(LIMIT, &format!("the Secret {value} to arrive"), || async {
        for (case, _) in &order {
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "default"},
                "stringData": {"password": unique_name(value)}});
            let patch = json!({"spec": {"workload": {"manifests": [secret]}}});
            let answer = hub.rest.merge_patch(&(works(&case.cluster) + "/db"), &patch).await?;
            // A detached cluster has no works, until the restore brings them back.
            let is_detached = (case.kind, case.end, value) == (Kind::Certificate, End::Revoked, "second");
            ensure!(answer.code == 200 || is_detached, "{answer:?}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (case, listener) in order.iter().filter(|it| is_valid(it.0.end)) {
            ensure!(has(listener), "{}: {}", case.cluster, listener.received.lock().unwrap_or_else(PoisonError::into_inner));
        }
        Ok(())
    })
    .await?;
    match order.iter().find(|it| !is_valid(it.0.end) && has(it.1)) {
        Some((case, _)) => bail!("{} has got the Secret {value}", case.cluster),
        None => Ok(()),
    }
}

async fn on(servers: &Servers, transport: Transport) -> Result<()> {
    let (dir, provider) = (
        servers.new_dir(&unique_name("revocation"))?,
        Signer::new(&Key::generate()?)?,
    );
    let mut cases = cases(transport);
    std::fs::write(dir.join("keys.json"), provider.jwks().to_string())?;
    std::fs::write(dir.join("backup.key"), "A".repeat(43) + "=")?;
    write_lists(&dir, &cases, |_| true)?;
    let driver = match transport {
        Transport::Kube => "",
        Transport::Grpc => "transport.driver = 'grpc'\ngrpc.listen = 'BROKER'",
        Transport::Mqtt => {
            "transport.driver = 'mqtt'\nbroker = {listen = 'BROKER', use_hub_ca = true, users_file = 'DIR/users'}"
        }
    };
    let auth = format!(
        "token_file = 'DIR/tokens.csv', oidc_issuer = '{ISSUER}', oidc_audience = 'muster', oidc_jwks = 'DIR/keys.json'"
    );
    let hub = Hub::start_in(dir, &format!("{driver}\nauth = {{{auth}}}")).await?;
    for Case { cluster, kind, .. } in &cases {
        if *kind == Kind::Certificate {
            hub.member(cluster).await?.kill().await?;
        } else {
            let namespace = json!({"metadata": {"name": cluster}});
            hub.rest
                .post("/api/v1/namespaces", &namespace)
                .await?
                .created()?;
        }
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db", "namespace": "default"}});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "db"}, "spec": {"workload": {"manifests": [map]}}});
        hub.rest.post(&works(cluster), &work).await?.created()?;
    }
    let mut listeners = Vec::new();
    for case in &mut cases {
        case.issue(&hub, &provider).await?;
        listeners.push(case.listen(servers, &hub, transport).await);
    }
    rotate(&hub, (&cases, &listeners), "first", |_| true).await?;
    let backup = format!(
        "{0}/hub.backup --key-file {0}/backup.key",
        hub.dir.display()
    );
    hub.run(&format!("backup {backup}"), 0, "").await?;

    let lasts = |end| end == End::Never;
    write_lists(&hub.dir, &cases, lasts)?;
    try_join_all(
        cases
            .iter()
            .filter(|it| it.end == End::Revoked)
            .map(|it| it.revoke(&hub)),
    )
    .await?;
    eventually(END_LIMIT, "the quiet streams to end", || async {
        let open = cases
            .iter()
            .zip(&listeners)
            .filter(|it| !lasts(it.0.end) && !it.1.task.is_finished());
        let open: Vec<_> = open.map(|it| &it.0.cluster).collect();
        ensure!(open.is_empty(), "{open:?}");
        Ok(())
    })
    .await?;
    rotate(&hub, (&cases, &listeners), "second", lasts).await?;

    hub.run(&format!("restore {backup} --replace"), 0, "stay so")
        .await?;
    let hub = hub.restart().await?;
    listeners.clear();
    for case in &cases {
        listeners.push(case.listen(servers, &hub, transport).await);
    }
    rotate(&hub, (&cases, &listeners), "third", lasts).await
}

async fn no_secret_follows_the_end_of_a_credential(servers: Arc<Servers>) -> Result<()> {
    let run = async |transport| {
        Box::pin(on(&servers, transport))
            .await
            .with_context(|| format!("{transport:?}"))
    };
    let results = tokio::join!(
        run(Transport::Kube),
        run(Transport::Grpc),
        run(Transport::Mqtt)
    );
    let faults: Vec<_> = <[_; 3]>::from(results)
        .into_iter()
        .filter_map(Result::err)
        .map(|it| format!("{it:#}"))
        .collect();
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}
