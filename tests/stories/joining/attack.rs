//! Every port of a hub is attacked while its clients go on. `tests/attack` runs this at full size.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, stream};
use kube::config::Kubeconfig;
use muster_cloudevents::bus::tls::{Pem, Tls, TlsSource};
use muster_cloudevents::bus::{Bus, BusEvent, Mqtt, MqttOptions, Session};
use muster_cloudevents::{Message, Outgoing};
use muster_fuzz::Corpus;
use muster_grpc::proto::PUBLISH;
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::fixture::{AVAILABLE, CLUSTERS, Hub, LIMIT, works};
use crate::support::knobs::number;
use crate::support::own_process::OwnProcess;
use crate::support::works::{manifests, work_condition};
use crate::support::{Servers, Story, eventually, on_free_ports, unique_name, within};

pub(super) fn stories() -> Vec<Story> {
    let stories = once![
        clients_are_served_during_an_attack,
        slow_clients_lock_nobody_out,
        a_secret_stays_in_its_object
    ];
    stories
        .into_iter()
        .map(|story| story.within(Duration::from_secs(1800)))
        .collect()
}

const ATTACKERS: usize = 16;
/// What a connection that sends nothing may cost the hub.
const MAX_IDLE_BYTES: f64 = 32_768.0;
const CLUSTER: &str = "edge-1";

/// How long each round of legitimate calls took.
struct Rounds(Vec<Duration>);

impl fmt::Display for Rounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sorted = self.0.clone();
        sorted.sort();
        let p99 = sorted[(sorted.len() * 99).div_ceil(100) - 1];
        write!(f, "p99 {p99:.0?} of {} rounds", sorted.len())
    }
}

/// A hub with all its ports, and a cluster that has joined over gRPC.
struct Target {
    hub: Hub,
    agent: OwnProcess,
    /// The addresses of the API, gRPC, the broker and the metrics.
    ports: [SocketAddr; 4],
}

impl Target {
    async fn start(servers: &Servers, more: &str) -> Result<Self> {
        let [grpc] = on_free_ports(|ports| async move { Ok(ports) }).await?;
        let settings = format!(
            "transport.driver = 'grpc'\ngrpc.listen = '127.0.0.1:{grpc}'\nbroker.listen = 'BROKER'\n\
             broker.allow_anonymous = true\n"
        );
        let hub = Hub::start(servers, &settings).await?;
        let agent = hub.join(
            &(hub.token("--auto-accept").await? + more),
            CLUSTER,
            CLUSTER,
        )?;
        hub.shows(CLUSTER, AVAILABLE, "True").await?;
        let port = async |what| hub.process.port(what).await;
        let ports = [
            port("hub API").await?,
            grpc,
            port("MQTT broker started").await?,
            port("probes").await?,
        ];
        Ok(Self {
            hub,
            agent,
            ports: ports.map(|port| (Ipv4Addr::LOCALHOST, port).into()),
        })
    }

    /// Uses each port once with a new or an open connection, and returns how long that took.
    async fn serves(&self) -> Result<Duration> {
        let began = Instant::now();
        self.hub.rest.get(CLUSTERS).await?.ok()?;
        ensure!(self.hub.process.get("/healthz").await?.0 == 200);
        let options = MqttOptions::new(self.ports[2].to_string(), unique_name("client"));
        let mut client = Mqtt::new(options)?.open(Session::default());
        let event = client.events.recv().await;
        ensure!(matches!(event, Some(BusEvent::Subscribed)), "{event:?}");
        client
            .publisher
            .publish(Outgoing {
                topic: "t".to_owned(),
                message: Message::default(),
            })
            .await?;
        self.hub.deliver(CLUSTER, &unique_name("work")).await?;
        Ok(began.elapsed())
    }

    async fn serves_repeatedly(&self) -> Result<Rounds> {
        let mut rounds = Vec::new();
        for _ in 0..number("MUSTER_ATTACK_ROUNDS", 1) {
            rounds.push(within(LIMIT, "the clients to be served", self.serves()).await??);
        }
        Ok(Rounds(rounds))
    }

    /// Repeats [`Self::serves`] until `attack` has ended.
    async fn serves_during(&self, attack: impl Future<Output = ()>) -> Result<Rounds> {
        let (attack, mut rounds) = (futures::future::maybe_done(attack), Vec::new());
        let mut attack = std::pin::pin!(attack);
        while attack.as_mut().output_mut().is_none() {
            let mut round = Box::pin(within(LIMIT, "the clients to be served", self.serves()));
            let took = tokio::select! {
                took = &mut round => took,
                () = &mut attack => round.await,
            };
            rounds.push(took?.with_context(|| self.hub.process.log())?);
        }
        Ok(Rounds(rounds))
    }

    /// Creates a bootstrap token. Each is a user of its own.
    async fn token(&self) -> Result<String> {
        let flags = self.hub.token("").await?;
        Ok(flags.rsplit(' ').next().unwrap_or_default().to_owned())
    }

    fn tls(&self) -> Result<Arc<ClientConfig>> {
        let kubeconfig = Kubeconfig::read_from(&self.hub.kubeconfig)?;
        let cluster = kubeconfig.clusters[0].cluster.clone();
        let ca = cluster.and_then(|it| it.certificate_authority_data);
        let tls = Tls {
            ca: Some(Pem::Data(STANDARD.decode(ca.context("no CA")?)?)),
            ..Tls::default()
        };
        Ok(TlsSource::new(tls).load()?)
    }

    fn resident_bytes(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.hub.process.id()?))?;
        let kib = status
            .split_once("RssAnon:")
            .and_then(|(_, rest)| rest.split_whitespace().next());
        Ok(kib.context("no RssAnon")?.parse::<f64>()? * 1024.0)
    }
}

fn h2_frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [
        &payload.len().to_be_bytes()[5..],
        &[kind, flags, 0, 0, 0, stream],
        payload,
    ]
    .concat()
}

/// Returns the bytes of an HTTP/2 connection with one POST. Names and values are under 127 bytes.
fn h2_post(path: &str, token: &str, body: &[u8]) -> Vec<u8> {
    let authorization = format!("Bearer {token}");
    let headers = [
        (":method", "POST"),
        (":scheme", "https"),
        (":authority", "localhost"),
        (":path", path),
        ("content-type", "application/grpc"),
        ("authorization", &authorization),
    ];
    let literal = |text: &str| [&text.len().to_be_bytes()[7..], text.as_bytes()].concat();
    let block = headers.map(|(name, value)| [vec![0], literal(name), literal(value)].concat());
    let message = [&[0], &body.len().to_be_bytes()[4..], body].concat();
    let frames = [
        h2_frame(4, 0, 0, &[]),
        h2_frame(1, 4, 1, &block.concat()),
        h2_frame(0, 1, 1, &message),
    ];
    [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frames.concat(),
    ]
    .concat()
}

/// Returns the end of a request line, and the headers of a client with this token.
fn head(token: &str) -> String {
    format!("HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n")
}

/// Returns conversations of HTTP clients that have a bootstrap token.
fn http_corpus(token: &str) -> Result<Corpus> {
    let capture = include_str!("../../../transports/grpc/tests/wire/registration.jsonl");
    let is_event = |line: &&str| line.contains("\"Publish\"") && line.contains("\"client\"");
    let frame: Value = serde_json::from_str(capture.lines().find(is_event).context("no event")?)?;
    let event = STANDARD.decode(frame["message"].as_str().context("no message")?)?;
    let head = head(token);
    Ok(Corpus::text([
        format!("GET /metrics {head}Accept-Encoding: gzip\r\n\r\nGET /readyz {head}\r\n").into(),
        format!("GET {CLUSTERS}?limit=1 {head}Connection: upgrade\r\nUpgrade: websocket\r\n\r\n")
            .into(),
        format!("POST {CLUSTERS} {head}Transfer-Encoding: chunked\r\n\r\n2\r\n{{}}\r\n0\r\n\r\n")
            .into(),
        format!("PUT /dashboard/explain?kind=work {head}Content-Length: 2\r\n\r\n{{}}").into(),
        h2_post(PUBLISH, token, &event),
        h2_post("/grpc.health.v1.Health/Check", "", b""),
    ]))
}

/// Returns the captured conversation of OCM's agent with its broker.
fn mqtt_corpus() -> Result<Corpus> {
    let mut packets = Vec::new();
    for capture in [
        include_str!("../../../transports/cloudevents/tests/wire/mqtt-connect-agent.json"),
        include_str!("../../../transports/cloudevents/tests/wire/mqtt-subscribe-agent.json"),
        include_str!("../../../transports/cloudevents/tests/wire/specresync-request.json"),
    ] {
        let capture: Value = serde_json::from_str(capture)?;
        for digits in capture["packet_hex"]
            .as_str()
            .context("no packet")?
            .as_bytes()
            .chunks(2)
        {
            packets.push(u8::from_str_radix(str::from_utf8(digits)?, 16)?);
        }
    }
    Ok(Corpus::text([packets]))
}

async fn connect_tls(
    address: SocketAddr,
    tls: &Arc<ClientConfig>,
) -> std::io::Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(address).await?;
    let connector = TlsConnector::from(Arc::clone(tls));
    connector.connect(address.ip().into(), socket).await
}

async fn send<S: AsyncWrite + Unpin>(mut stream: S, bytes: &[u8]) -> std::io::Result<S> {
    stream.write_all(bytes).await?;
    stream.flush().await?;
    Ok(stream)
}

/// Sends the bytes, and reads the answers for a moment.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    bytes: &[u8],
) -> std::io::Result<()> {
    let mut stream = send(stream, bytes).await?;
    // Closing at once would cancel the requests.
    let mut sink = tokio::io::sink();
    let _ = timeout(
        Duration::from_millis(30),
        tokio::io::copy(&mut stream, &mut sink),
    )
    .await;
    Ok(())
}

/// Opens connections that each send a mutation. With `tls`, three of four do so after a
/// handshake, and the rest in its place.
async fn flood(address: SocketAddr, corpus: &Corpus, tls: Option<&Arc<ClientConfig>>) {
    let count = usize::try_from(number("MUSTER_ATTACK_MALFORMED", 200)).unwrap_or_default();
    let inputs = corpus
        .mutations(number("MUSTER_ATTACK_SEED", 0))
        .take(count)
        .enumerate();
    let attack = async |(index, bytes): (usize, Vec<u8>)| match tls.filter(|_| index % 4 != 0) {
        None => exchange(TcpStream::connect(address).await?, &bytes).await,
        Some(tls) => exchange(connect_tls(address, tls).await?, &bytes).await,
    };
    let attacks: Vec<_> = inputs.map(attack).collect();
    stream::iter(attacks)
        .buffer_unordered(ATTACKERS)
        .count()
        .await;
}

async fn clients_are_served_during_an_attack(servers: Arc<Servers>) -> Result<()> {
    let target = Target::start(&servers, "").await?;
    let (http, mqtt) = (http_corpus(&target.token().await?)?, mqtt_corpus()?);
    let ([api, grpc, broker, metrics], tls) = (target.ports, target.tls()?);
    let quiet = target.serves_repeatedly().await?;
    for (name, address, corpus, tls) in [
        ("API", api, &http, Some(&tls)),
        ("gRPC port", grpc, &http, Some(&tls)),
        ("broker", broker, &mqtt, None),
        ("metrics port", metrics, &http, None),
    ] {
        let rounds = target.serves_during(flood(address, corpus, tls)).await?;
        println!("attack: malformed connections at the {name}: {rounds}; quiet: {quiet}");
    }

    let (before, mut idle) = (target.resident_bytes()?, Vec::new());
    let count = u32::try_from(number("MUSTER_ATTACK_IDLE", 400))?;
    for (_, address) in (0..count).zip(target.ports.iter().cycle()) {
        idle.push(TcpStream::connect(address).await?);
    }
    let took = within(LIMIT, "the clients to be served", target.serves()).await??;
    let grown = target.resident_bytes()? - before;
    println!(
        "attack: {count} idle connections: a round {took:.0?}, memory +{:.1} MB",
        grown / 1e6
    );
    ensure!(
        grown < 20e6 + MAX_IDLE_BYTES * f64::from(count),
        "{grown} bytes"
    );
    let log = target.hub.process.log();
    let panics: Vec<_> = log
        .lines()
        .filter(|line| line.contains("panicked"))
        .collect();
    ensure!(panics.is_empty(), "{panics:#?}");
    println!("attack: the hub logged {} lines", log.lines().count());
    Ok(())
}

/// Starts a write whose body never comes. Returns `None` if the hub has no memory for it.
async fn stalled_write(
    api: SocketAddr,
    tls: &Arc<ClientConfig>,
    token: &str,
    query_bytes: usize,
) -> Result<Option<TlsStream<TcpStream>>> {
    let (query, head) = ("x".repeat(query_bytes), head(token));
    let request =
        format!("POST {CLUSTERS}?{query} {head}Content-Length: 2\r\nExpect: 100-continue\r\n\r\n");
    let mut stream = send(connect_tls(api, tls).await?, request.as_bytes()).await?;
    let mut status = [0; 12];
    within(LIMIT, "a status line", stream.read_exact(&mut status)).await??;
    match str::from_utf8(&status)? {
        "HTTP/1.1 100" => Ok(Some(stream)),
        "HTTP/1.1 429" => Ok(None),
        other => bail!("unexpected answer: {other}"),
    }
}

async fn slow_clients_lock_nobody_out(servers: Arc<Servers>) -> Result<()> {
    let target = Target::start(&servers, "").await?;
    let ([api, grpc, broker, metrics], tls) = (target.ports, target.tls()?);
    let (attacker, other) = (target.token().await?, target.token().await?);
    let quiet = target.serves_repeatedly().await?;

    // Readers that ask for more than the sockets hold, and read none of it.
    let gets = |path| format!("GET {path} {}\r\n", head(&attacker)).repeat(200);
    let (schemas, scrapes) = (gets("/openapi/v3/api/v1"), gets("/metrics"));
    let mut secure = vec![send(connect_tls(api, &tls).await?, schemas.as_bytes()).await?];
    let mut plain = vec![send(TcpStream::connect(metrics).await?, scrapes.as_bytes()).await?];

    // Writers that stop within a message, a CONNECT packet and a request line.
    let publish = h2_post(PUBLISH, &attacker, &[0; 1_000]);
    for _ in 0..ATTACKERS {
        secure.push(send(connect_tls(grpc, &tls).await?, &publish[..1_000]).await?);
        plain.push(send(TcpStream::connect(broker).await?, b"\x10\x7f\0\x04MQTT").await?);
        plain.push(send(TcpStream::connect(metrics).await?, b"GET /met").await?);
    }
    // The hub reserves memory by the length of the query, so these take all that they can get.
    for query_bytes in [60_000, 10_000, 1_000, 0] {
        while let Some(stream) = stalled_write(api, &tls, &attacker, query_bytes).await? {
            secure.push(stream);
            ensure!(secure.len() < 500, "the hub accepts any number of writes");
        }
    }
    let accepted = stalled_write(api, &tls, &other, 60_000).await?;
    ensure!(accepted.is_some(), "one user has taken the memory of all");
    let (count, rounds) = (
        secure.len() + plain.len(),
        target.serves_repeatedly().await?,
    );
    println!("attack: {count} slow readers and writers: {rounds}; quiet: {quiet}");
    Ok(())
}

/// The works ask for the value in every way, and one fails to apply.
async fn a_secret_stays_in_its_object(servers: Arc<Servers>) -> Result<()> {
    const CANARY: &str = "yellow-canary-42";
    let Target { hub, agent, .. } =
        Target::start(&servers, " --set telemetry.log_level=debug").await?;
    let encoded = STANDARD.encode(CANARY);
    for (name, fields, applied) in [
        ("encoded", json!({"data": {"key": encoded}}), "True"),
        ("plain", json!({"stringData": {"key": CANARY}}), "True"),
        ("malformed", json!({"data": {"key": CANARY}}), "False"),
        ("mistyped", json!({"data": CANARY}), "False"),
        (
            "nested",
            json!({"stringData": {"key": {"inner": CANARY}}}),
            "False",
        ),
    ] {
        for strategy in ["Update", "ServerSideApply"] {
            let name = format!("{name}-{}", strategy.to_lowercase());
            let mut secret = fields.clone();
            (secret["apiVersion"], secret["kind"]) = (json!("v1"), json!("Secret"));
            secret["metadata"] = json!({"namespace": "default", "name": name});
            let mut spec = manifests([secret]);
            spec["manifestConfigs"] = json!([{
                "resourceIdentifier": {"resource": "secrets", "namespace": "default", "name": name},
                "updateStrategy": {"type": strategy},
                "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "key", "path": ".data.key"}]}],
                "conditionRules": [{"condition": "Shown", "type": "CEL", "celExpressions": ["true"],
                    "messageExpression": "object.data.key"}],
            }]);
            let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
                "metadata": {"name": name}, "spec": spec});
            hub.rest.post(&works(CLUSTER), &work).await?.created()?;
            eventually(LIMIT, &name, || async {
                let work = hub
                    .rest
                    .get(&format!("{}/{name}", works(CLUSTER)))
                    .await?
                    .ok()?;
                ensure!(
                    work_condition(&work, "Applied")?["status"] == applied,
                    "{}",
                    work["status"]
                );
                Ok(())
            })
            .await?;
        }
    }
    let mut outputs = vec![(
        "events".to_owned(),
        hub.rest.get("/api/v1/events").await?.ok()?.to_string(),
    )];
    for work in hub.rest.get(&works(CLUSTER)).await?.ok()?["items"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let name = work["metadata"]["name"].as_str().unwrap_or_default();
        outputs.push((format!("the status of {name}"), work["status"].to_string()));
    }
    for (name, process) in [("hub", &hub.process), ("agent", &agent)] {
        for path in [
            "/metrics",
            "/readyz",
            "/debug/actors",
            "/dashboard/overview",
        ] {
            outputs.push((format!("{path} of the {name}"), process.get(path).await?.1));
        }
        outputs.push((format!("the log of the {name}"), process.log()));
    }
    let mut leaks = Vec::new();
    for (place, text) in &outputs {
        let found = [CANARY, &encoded]
            .into_iter()
            .find_map(|secret| text.split_once(secret));
        let before = found.map(|(before, _)| {
            before
                .get(before.len().saturating_sub(300)..)
                .unwrap_or(before)
        });
        leaks.extend(before.map(|before| format!("{place}: …{before}")));
    }
    ensure!(leaks.is_empty(), "{leaks:#?}");
    Ok(())
}
