//! P5 (part): how many works a second get from one source to 100 agents over a broker.
//!
//! All works change at once. Each agent decodes its specs into a store that keeps only versions. A
//! round ends when all are acknowledged and stored. The baseline, in alternating rounds, sends bare
//! QoS 1 messages of the same size to 100 subscribers that discard them. For the ceiling, `serde_json`
//! also writes the metadata of each, and reads that and the spec. All works have one template, so
//! the spec is not written again.
//!
//! A second figure leaves out the agents, which would not share a real hub's cores: the source sends
//! to the baseline's subscribers.
//!
//! Muster's own broker shares the process with both ends. mosquitto is a process of its own; it logs
//! every message, for either side.

use std::collections::{BTreeSet, HashMap};
use std::hint::black_box;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_api::ClusterName;
use muster_api::work::ManifestWork;
use muster_cloudevents::bus::Bus;
use muster_cloudevents::client::{
    AgentClient, AgentEntry, AgentStore, ClientOptions, ConnectionState, ReadError, SourceClient,
    SourceEntry, SourceStore, SpecOutcome, StatusOutcome, Subscription, WriteError,
};
use muster_cloudevents::protocol::StatusMeta;
use muster_cloudevents::resync::{Resource, StatusHashes};
use muster_cloudevents::work::WorkCodec;
use muster_cloudevents::{Action, Agent, Message, Outgoing, Source};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::support::bare_codec::parse_spec;
use crate::support::bare_mqtt::Bare;
use crate::support::events::{CODEC, SOURCE, agent_of, broker, bytes_of, dialect, mqtt};
use crate::support::figure::{Figure, Report};
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers, slow};
use crate::tests_support::{MosquittoConf, Servers};

pub(crate) const ROUNDS: usize = sized(21, 2);
pub(crate) const AGENTS: usize = sized(100, 10);
const WORKS_EACH: usize = sized(20, 4);
pub(crate) const WORKS: usize = AGENTS * WORKS_EACH;
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The goal, as a fraction of the broker's raw throughput.
const MIN_RATIO: f64 = 0.9;

/// The works of the source, which nobody but the bench changes.
struct Works(Mutex<HashMap<String, Arc<ManifestWork>>>);

impl Works {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<ManifestWork>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All go to this version.
    fn change(&self, version: i64) {
        for work in self.lock().values_mut() {
            Arc::make_mut(work).metadata.generation = Some(version);
        }
    }
}

fn known(work: &ManifestWork) -> SourceEntry {
    SourceEntry {
        uid: work.uid().into(),
        cluster: work.metadata.namespace.clone().unwrap_or_default().into(),
        version: work.version(),
        deleting: false,
        last_sequence_id: None,
    }
}

impl SourceStore for Works {
    type Resource = ManifestWork;

    fn cluster_entries(&self, cluster: &str) -> Vec<SourceEntry> {
        let works = self.lock();
        works
            .values()
            .filter(|work| work.metadata.namespace.as_deref() == Some(cluster))
            .map(|work| known(work))
            .collect()
    }

    fn find(&self, uid: &str) -> Option<SourceEntry> {
        self.lock().get(uid).map(|work| known(work))
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        slow::spin(Duration::from_millis(1));
        Ok(self.lock().get(uid).cloned())
    }

    fn clusters(&self) -> BTreeSet<ClusterName> {
        BTreeSet::new()
    }

    fn status_hashes(&self, _: &str) -> StatusHashes {
        StatusHashes::default()
    }

    async fn store_status(
        &self,
        _: ManifestWork,
        _: StatusMeta,
    ) -> Result<StatusOutcome, WriteError> {
        Ok(StatusOutcome::Stored)
    }
}

/// The number of works that the agents have yet to receive in this round.
#[derive(Default)]
struct Missing {
    count: AtomicUsize,
    none: Notify,
}

/// An agent's store: versions by uid.
struct Versions {
    taken: Mutex<HashMap<String, i64>>,
    missing: Arc<Missing>,
}

impl Versions {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, i64>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn held(uid: &str, version: i64) -> AgentEntry {
    AgentEntry {
        uid: uid.into(),
        source: SOURCE.into(),
        version,
        deleting: false,
    }
}

impl AgentStore for Versions {
    type Resource = ManifestWork;

    fn entries(&self) -> Vec<AgentEntry> {
        let taken = self.lock();
        taken
            .iter()
            .map(|(uid, version)| held(uid, *version))
            .collect()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        self.lock().get(uid).map(|version| held(uid, *version))
    }

    async fn get(&self, _: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        Ok(None)
    }

    fn status_hash(&self, _: &str) -> String {
        String::new()
    }

    async fn store_spec(&self, work: ManifestWork) -> Result<SpecOutcome, WriteError> {
        let version = work.version();
        let before = self.lock().insert(work.uid().to_owned(), version);
        let is_new = before != Some(version);
        if is_new && self.missing.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.missing.none.notify_one();
        }
        Ok(SpecOutcome::Stored)
    }
}

/// A source with the works of all agents.
struct Hub {
    works: Arc<Works>,
    source: SourceClient<WorkCodec, Works>,
    version: i64,
    _subscription: Subscription,
}

impl Hub {
    async fn start(bus: &dyn Bus) -> Result<Self> {
        let mut works = HashMap::new();
        for cluster in (0..AGENTS).map(cluster) {
            for number in 0..WORKS_EACH {
                let work = work(&cluster, number)?;
                works.insert(work.uid().to_owned(), Arc::new(work));
            }
        }
        let works = Arc::new(Works(Mutex::new(works)));
        let source = Source::new(SOURCE, dialect(), CODEC)?;
        let source = SourceClient::new(source, Arc::clone(&works), ClientOptions::default());
        let subscription = source.subscribe(bus);
        subscribed(source.state()).await?;
        Ok(Self {
            works,
            source,
            version: 1,
            _subscription: subscription,
        })
    }

    /// Changes all works. Returns the seconds until they have `arrived` and are acknowledged.
    async fn round(&mut self, arrived: impl Future<Output = Result<()>>) -> Result<f64> {
        self.version += 1;
        self.works.change(self.version);
        let uids: Vec<String> = self.works.lock().keys().cloned().collect();
        let begin = Instant::now();
        for uid in &uids {
            self.source.changed(uid);
        }
        arrived.await?;
        // Broker and agents may be quicker than the acknowledgements.
        while self.source.waiting() > 0 {
            ensure!(
                begin.elapsed() < WAIT_TIMEOUT,
                "acknowledgements are missing"
            );
            tokio::task::yield_now().await;
        }
        Ok(begin.elapsed().as_secs_f64())
    }
}

/// A source and its agents at a broker.
pub(crate) struct Fleet {
    hub: Hub,
    missing: Arc<Missing>,
    _subscriptions: Vec<Subscription>,
}

fn work(cluster: &str, number: usize) -> Result<ManifestWork> {
    let uid = muster_cloudevents::work::uid(SOURCE, cluster, &number.to_string());
    Ok(fixtures::event_work(
        &uid,
        &format!("web-{number}"),
        cluster,
    )?)
}

/// Returns one of the source's events for an agent.
fn spec_for(agent: usize) -> Result<Outgoing> {
    let source = Source::new(SOURCE, dialect(), CODEC)?;
    Ok(source.send(Action::UpdateRequest, &work(&cluster(agent), 0)?)?)
}

/// Returns one of the source's messages, and its size on the wire.
pub(crate) fn message() -> Result<(Message, usize)> {
    let outgoing = spec_for(AGENTS - 1)?;
    let bytes = bytes_of(&outgoing.topic, &outgoing.message);
    Ok((outgoing.message, bytes))
}

fn cluster(index: usize) -> String {
    format!("c{index}")
}

async fn subscribed(mut state: watch::Receiver<ConnectionState>) -> Result<()> {
    let subscribed = state.wait_for(|state| *state == ConnectionState::Subscribed);
    tokio::time::timeout(WAIT_TIMEOUT, subscribed)
        .await
        .context("a client does not get to the broker")??;
    Ok(())
}

impl Fleet {
    pub(crate) async fn start(broker: &str) -> Result<Self> {
        Self::on(&mqtt(broker, "hub-source")?, |cluster| {
            mqtt(broker, &agent_of(cluster))
        })
        .await
    }

    /// Starts the source on `bus`, and each agent on the bus that `bus_of` returns for its cluster.
    pub(crate) async fn on<B: Bus>(
        bus: &dyn Bus,
        bus_of: impl Fn(&str) -> Result<B>,
    ) -> Result<Self> {
        let missing = Arc::new(Missing::default());
        let options = ClientOptions::default();
        let mut subscriptions = Vec::new();
        let mut states = Vec::new();
        for agent in 0..AGENTS {
            let (cluster, id) = (cluster(agent), agent_of(&cluster(agent)));
            let store = Versions {
                taken: Mutex::default(),
                missing: Arc::clone(&missing),
            };
            let bus = bus_of(&cluster)?;
            let agent = Agent::new(id, cluster, dialect(), CODEC)?;
            let client = AgentClient::new(agent, Arc::new(store), options);
            subscriptions.push(client.subscribe(&bus as &dyn Bus));
            states.push(client.state());
        }
        let hub = Hub::start(bus).await?;
        for state in states {
            subscribed(state).await?;
        }
        let mut fleet = Self {
            hub,
            missing,
            _subscriptions: subscriptions,
        };
        // Warm up, and let the initial traffic finish.
        fleet.round().await?;
        Ok(fleet)
    }

    /// Changes all works; seconds until they have arrived.
    pub(crate) async fn round(&mut self) -> Result<f64> {
        self.missing.count.store(WORKS, Ordering::SeqCst);
        let arrived = async {
            tokio::time::timeout(WAIT_TIMEOUT, self.missing.none.notified())
                .await
                .with_context(|| {
                    let missing = self.missing.count.load(Ordering::SeqCst);
                    format!("{missing} of {WORKS} works did not arrive within {WAIT_TIMEOUT:?}")
                })
        };
        self.hub.round(arrived).await
    }
}

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        with_each_broker(async |name, broker| measure(&mut report, name, broker).await).await
    })
}

/// Calls `bench` with the name and address of muster's broker, and then with those of mosquitto.
pub(crate) async fn with_each_broker(
    mut bench: impl AsyncFnMut(&str, &str) -> Result<()>,
) -> Result<()> {
    let embedded = broker(0).await?;
    bench("muster's broker", &embedded.address().to_string()).await?;
    embedded.stop().await;
    let shared = Servers::new()?;
    match Box::pin(shared.mosquitto(MosquittoConf::default())).await {
        Ok(mosquitto) => {
            let measured = bench("mosquitto", &mosquitto.address()).await;
            mosquitto.stop().await?;
            measured?;
        }
        Err(error) if std::env::var("CI").as_deref() == Ok("true") => return Err(error),
        Err(error) => eprintln!("no mosquitto to go through: {error:#}"),
    }
    Box::pin(shared.stop(false)).await?;
    Ok(())
}

async fn measure(report: &mut Report, name: &str, broker: &str) -> Result<()> {
    {
        let mut hub = Hub::start(&mqtt(broker, "lone-source")?).await?;
        let bare = Bare::on_topics(broker, AGENTS, |_, agent| Ok(spec_for(agent)?.topic)).await?;
        let round = async || {
            bare.expect(WORKS, None);
            hub.round(bare.received()).await
        };
        let what = format!("works from a source alone over {name} (part)");
        report.add(compare(what, round, &bare, None).await?);
    }
    let mut fleet = Fleet::start(broker).await?;
    let bare = Bare::start(broker, AGENTS).await?;
    let what = format!("works to {AGENTS} agents over {name} (part)");
    report.add(compare(what, async || fleet.round().await, &bare, Some(parse_spec)).await?);
    Ok(())
}

/// Alternates between `round`, bare messages, and the ceiling, whose subscribers `read`.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
async fn compare(
    what: String,
    mut round: impl AsyncFnMut() -> Result<f64>,
    bare: &Bare,
    read: Option<fn(&Message)>,
) -> Result<Figure> {
    let (message, bytes) = message()?;
    ensure!(
        bare.send(&message, WORKS).await? > 0.0,
        "a round takes no time"
    );
    let rate = |seconds: f64| WORKS as f64 / seconds;
    let (mut works, mut messages) = (Vec::new(), Vec::new());
    let (mut cpu, mut ceilings) = (Vec::new(), Vec::new());
    let work = fixtures::event_work("uid", "web", "c0")?;
    let encode = || {
        drop(black_box(serde_json::to_vec(&work.metadata)));
        message.clone()
    };
    for _ in 0..ROUNDS {
        let before = machine::process_cpu();
        works.push(rate(round().await?));
        let spent = machine::process_cpu().saturating_sub(before);
        cpu.push(machine::micros(spent) / WORKS as f64);
        messages.push(rate(bare.send(&message, WORKS).await?));
        ceilings.push(rate(bare.exchange(encode, read, WORKS).await?));
    }
    let ratio = Ratio::of(&works, &messages);
    let figure = Figure::new("P5", what, median(&works), "works/s");
    let figure = figure.in_rounds(
        median(&messages),
        "bare MQTT messages of the same bytes, same broker and driver, alternating",
        ratio,
    );
    let is = match read {
        Some(_) => {
            "the same messages, with their metadata written and their JSON read by serde_json"
        }
        None => "the same messages, with their metadata written by serde_json",
    };
    let figure = figure.floor(MIN_RATIO * median(&messages), median(&ceilings), is);
    Ok(figure.met_in_full(ratio.median >= MIN_RATIO).params(json!({
        "agents": AGENTS, "works_each": WORKS_EACH, "message_bytes": bytes, "qos": 1,
        "cpu_us_each_in_this_process": median(&cpu),
    })))
}
