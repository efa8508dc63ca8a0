//! Runs a hub or an agent for works over MQTT in its own process, so that the broker and
//! measurement do not count.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actix::Addr;
use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWork, RawManifestWork};
use muster_apiserver::Storage;
use muster_hub::WorkSource;
use muster_runtime::supervision::Snapshot;
use muster_workclient::events::{AgentWorks, EventLink};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::events::{
    Counted, Meter, SOURCE, Traffic, agent_events, agent_of, mqtt, source_session,
};
use super::process::{self, Process};
use super::{fixtures, hub, machine, servers, slow};

/// The program's argument that makes it a side.
pub const ARGUMENT: &str = "event_side";
/// The cluster of the hub and the agent.
pub const CLUSTER: &str = "c0";
/// Works that are written at a time.
const CONCURRENCY: usize = 16;
/// A hub that restarts may take a while with all its works.
const LIMIT: Duration = Duration::from_secs(600);
/// Works of a cluster, where a hub has many.
const IN_CLUSTER: usize = 100;

/// The annotation with the time at which the hub has changed a work.
const PING: &str = "ping";

/// The state that a side reports.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct State {
    /// Its bus traffic.
    pub traffic: Traffic,
    /// Works whose last state is not at the broker yet.
    pub waiting: usize,
    /// Works that have the status of their generation.
    pub done: usize,
    /// The sum of the numbers that the command `report` has put into statuses.
    pub reported: usize,
    /// The latest time from a `ping` on the hub until the work was here, and how many there were.
    pub ping: (Duration, usize),
    /// Current resident memory.
    pub resident_kib: u64,
    /// Peak resident memory since the last reset.
    pub peak_kib: u64,
}

/// The cost of starting a hub.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Started {
    /// Seconds until its API has opened its file.
    pub opened: f64,
    /// Seconds until it has joined the broker; without one, until it has listed the works.
    pub joined: f64,
    /// Works.
    pub works: usize,
    /// Resident memory after startup.
    pub resident_kib: u64,
    /// Peak resident memory during startup.
    pub peak_kib: u64,
}

/// Runs a side until the end of standard input: `event_side KIND ARGUMENTS`.
pub fn run() -> Result<()> {
    let begun = machine::gate_clock();
    let mut arguments = std::env::args().skip_while(|arg| arg != ARGUMENT).skip(1);
    let kind = arguments.next().context("a side of no kind")?;
    let arguments: Vec<String> = arguments.collect();
    let given: Vec<&str> = arguments.iter().map(String::as_str).collect();
    servers::block_on_for(LIMIT, async {
        match (kind.as_str(), given.as_slice()) {
            ("hub", [broker, works]) => hub(broker, works.parse()?).await,
            ("agent", [broker]) => agent(broker).await,
            ("fill", [file, works]) => fill(Path::new(file), works.parse()?).await,
            ("restart", [file, broker]) => restart(begun, file.into(), Some(broker)).await,
            ("list", [file]) => restart(begun, file.into(), None).await,
            other => bail!("no such side: {other:?}"),
        }
    })
}

/// Which works have the status of their generation.
#[derive(Default)]
struct Tally {
    done: AtomicUsize,
    reported: AtomicUsize,
    by_uid: Mutex<HashMap<String, (bool, usize)>>,
    /// The annotation of the last ping, and [`State::ping`].
    ping: Mutex<(String, (Duration, usize))>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Generation {
    observed_generation: Option<i64>,
    message: String,
}

#[derive(Deserialize)]
struct Observed {
    #[serde(default)]
    conditions: Vec<Generation>,
}

/// Returns whether a work has the status of its generation, and the number in that status.
fn progress(work: &RawManifestWork) -> (bool, usize) {
    let status = work.status.as_deref();
    let observed = status.and_then(|raw| serde_json::from_str::<Observed>(raw.get()).ok());
    let first = observed.and_then(|observed| observed.conditions.into_iter().next());
    first.map_or((false, 0), |first| {
        let is_done = first.observed_generation == work.metadata.generation;
        (is_done, first.message.parse().unwrap_or_default())
    })
}

impl Tally {
    fn ping(&self) -> MutexGuard<'_, (String, (Duration, usize))> {
        self.ping.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn seen(&self, work: &RawManifestWork, meter: &Meter) {
        if let Some(sent) = work.annotations().get(PING) {
            let (last, (delay, count)) = &mut *self.ping();
            if std::mem::replace(last, sent.clone()) != *sent {
                let sent = Duration::from_nanos(sent.parse().unwrap_or_default());
                (*delay, *count) = (machine::monotonic().saturating_sub(sent), *count + 1);
            }
        }
        let (done, number) = progress(work);
        let mut by_uid = self.by_uid.lock().unwrap_or_else(PoisonError::into_inner);
        let before = by_uid.insert(work.uid().unwrap_or_default(), (done, number));
        let (was_done, previous) = before.unwrap_or_default();
        if number != previous {
            self.reported
                .fetch_add(number.wrapping_sub(previous), Ordering::SeqCst);
            meter.touch();
        }
        match (was_done, done) {
            (false, true) => {
                self.done.fetch_add(1, Ordering::SeqCst);
                meter.touch();
            }
            (true, false) => {
                self.done.fetch_sub(1, Ordering::SeqCst);
            }
            _ => {}
        }
    }
}

/// Answers `state` and `forget`; everything else is done by `other`.
async fn serve_commands(
    link: &EventLink,
    meter: &Meter,
    tally: &Tally,
    mut other: impl AsyncFnMut(&str) -> Result<()>,
) -> Result<()> {
    let mut commands = process::commands();
    let mut ballast = Vec::new();
    while let Some(command) = commands.recv().await {
        match command.as_str() {
            "state" => {}
            "forget" => {
                drop(std::mem::take(&mut ballast));
                machine::forget_peak()?;
                if slow::injected() {
                    // Allocate a multiple of the current memory.
                    let bytes = usize::try_from(machine::resident_kib()? * 1024 * 3)?;
                    ballast = vec![1_u8; bytes];
                }
            }
            command => other(command).await?,
        }
        let state = State {
            traffic: meter.read(),
            waiting: link.waiting(),
            done: tally.done.load(Ordering::SeqCst),
            reported: tally.reported.load(Ordering::SeqCst),
            ping: tally.ping().1,
            resident_kib: machine::resident_kib()?,
            peak_kib: machine::peak_kib()?,
        };
        println!("{}", serde_json::to_string(&state)?);
    }
    Ok(())
}

/// Watches the hub's works until the first error.
fn watch(client: Client) -> stream::BoxStream<'static, watcher::Event<RawManifestWork>> {
    watcher(
        Api::<RawManifestWork>::all(client),
        watcher::Config::default(),
    )
    .scan((), |(), event| std::future::ready(event.ok()))
    .boxed()
}

fn work_name(number: usize) -> String {
    format!("web-{number}")
}

/// Starts a hub's API with this many works for [`CLUSTER`].
pub async fn hub_with_works(works: usize) -> Result<Client> {
    let client = servers::hub_api().await?.client();
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let namespace = serde_json::from_value(json!({"metadata": {"name": CLUSTER}}))?;
    let params = PostParams::default();
    namespaces.create(&params, &namespace).await?;
    let api: Api<ManifestWork> = Api::namespaced(client.clone(), CLUSTER);
    let create = async |number| -> Result<()> {
        let mut work = fixtures::event_work("", &work_name(number), CLUSTER)?;
        work.metadata.uid = None;
        api.create(&params, &work).await?;
        Ok(())
    };
    stream::iter((0..works).map(create))
        .buffer_unordered(CONCURRENCY)
        .try_collect::<()>()
        .await?;
    Ok(client)
}

async fn hub(broker: &str, works: usize) -> Result<()> {
    let client = hub_with_works(works).await?;
    let api: Api<ManifestWork> = Api::namespaced(client.clone(), CLUSTER);
    let (meter, tally) = (Arc::new(Meter::default()), Arc::new(Tally::default()));
    let mut session = source_session(client.clone())?;
    let (counted, at) = (Arc::clone(&tally), Arc::clone(&meter));
    let mut events = watch(client).inspect(move |step| {
        if let watcher::Event::InitApply(work) | watcher::Event::Apply(work) = step {
            counted.seen(work, &at);
        }
    });
    session.load(&mut events).await;
    let bus = Counted::new(mqtt(broker, "hub-source")?, Arc::clone(&meter));
    let link = session.join(&bus);
    tokio::spawn(session.run(events));
    let mut image = 0;
    serve_commands(&link, &meter, &tally, async |command| {
        if command == "ping" {
            let now = machine::monotonic().as_nanos().to_string();
            let patch = Patch::Merge(json!({"metadata": {"annotations": {PING: now}}}));
            let (name, params) = (work_name(0), PatchParams::default());
            api.patch(&name, &params, &patch).await?;
            return Ok(());
        }
        let count: usize = command
            .strip_prefix("change ")
            .context("a hub changes works")?
            .parse()?;
        image += 1;
        let image = format!("registry.example.org/shop/web:2.{image}");
        let change = async |number| -> Result<()> {
            let name = work_name(number);
            let mut work = fixtures::event_work("", &name, CLUSTER)?.spec;
            let manifest = work.workload.manifests.first_mut();
            let manifest = manifest.context("the work has a manifest")?;
            let mut object = manifest.to_value()?;
            object["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
            *manifest = serde_json::from_value(object)?;
            let patch = Patch::Merge(json!({ "spec": work }));
            api.patch(&name, &PatchParams::default(), &patch).await?;
            Ok(())
        };
        stream::iter((0..count).map(change))
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await
    })
    .await
}

async fn agent(broker: &str) -> Result<()> {
    let (meter, tally) = (Arc::new(Meter::default()), Arc::new(Tally::default()));
    let bus = Counted::new(mqtt(broker, &agent_of(CLUSTER))?, Arc::clone(&meter));
    let works = AgentWorks::start(agent_events(CLUSTER), &bus).await?;
    let api = Api::namespaced(works.client(), CLUSTER);
    tokio::spawn(apply(api.clone(), Arc::clone(&tally), Arc::clone(&meter)));
    serve_commands(works.link(), &meter, &tally, async |command| {
        let number = command
            .strip_prefix("report ")
            .context("an agent reports")?;
        for work in api.list(&ListParams::default()).await? {
            let mut status = fixtures::event_status(work.metadata.generation.unwrap_or_default());
            status["conditions"][0]["message"] = json!(number);
            let patch = Patch::Merge(json!({"status": status}));
            api.patch_status(&work.name_any(), &PatchParams::default(), &patch)
                .await?;
        }
        Ok(())
    })
    .await
}

/// Handles works like an agent, without applying their manifests.
async fn apply(api: Api<RawManifestWork>, tally: Arc<Tally>, meter: Arc<Meter>) {
    let works = watcher(api.clone(), watcher::Config::default())
        .default_backoff()
        .applied_objects();
    // A watch that falls behind gets one error and restarts.
    let works = works.filter_map(|work| std::future::ready(work.ok()));
    // An agent encodes a typed status, which costs far less than building a tree for each work.
    let mut patches = HashMap::new();
    works
        .for_each_concurrent(CONCURRENCY, |work| {
            tally.seen(&work, &meter);
            let generation = work.metadata.generation.unwrap_or_default();
            let status = || Arc::new(json!({"status": fixtures::event_status(generation)}));
            let status = Arc::clone(patches.entry(generation).or_insert_with(status));
            let api = api.clone();
            async move {
                if let Err(error) = write(&api, &work, &status).await {
                    eprintln!("{} not written: {error}", work.name_any());
                }
            }
        })
        .await;
}

async fn write(
    api: &Api<RawManifestWork>,
    work: &RawManifestWork,
    status: &Value,
) -> kube::Result<()> {
    if progress(work).0 {
        return Ok(());
    }
    let (name, params) = (work.name_any(), PatchParams::default());
    if work.finalizers().is_empty() {
        let finalizers = json!({"metadata": {"finalizers": [MANIFEST_WORK_FINALIZER]}});
        // The patch causes an event, which triggers the status.
        api.patch(&name, &params, &Patch::Merge(finalizers)).await?;
    } else {
        api.patch_status(&name, &params, &Patch::Merge(status))
            .await?;
    }
    Ok(())
}

fn hub_cluster(number: usize) -> String {
    format!("c{}", number / IN_CLUSTER)
}

/// Returns a delivered work with its agent's status.
fn settled(number: usize) -> serde_json::Result<Value> {
    let (cluster, name) = (hub_cluster(number), work_name(number));
    let uid = muster_cloudevents::work::uid(SOURCE, &cluster, &name);
    let mut work = fixtures::event_work(&uid, &name, &cluster)?;
    work.metadata.finalizers = Some(vec![MANIFEST_WORK_FINALIZER.to_owned()]);
    serde_json::to_value(work)
}

/// Fills a file with the settled works of a hub.
async fn fill(file: &Path, works: usize) -> Result<()> {
    let server = servers::hub_api_in(Storage::Redb(file.to_owned())).await?;
    let mirror = server.mirror::<ManifestWork>()?;
    let write = async |number| -> Result<()> {
        let work = settled(number)?;
        let (cluster, name) = (hub_cluster(number), work_name(number));
        mirror
            .update(&cluster, &name, |_| Some(work.clone()))
            .await?;
        Ok(())
    };
    stream::iter((0..works).map(write))
        .buffer_unordered(1024)
        .try_collect::<()>()
        .await?;
    server.shutdown().await;
    println!("{works}");
    Ok(())
}

/// Starts a hub from a file, or only lists its works if there is no broker. The command `started`
/// returns the cost of startup, and `sent` the usage once all works are published.
async fn restart(begun: Duration, file: PathBuf, broker: Option<&str>) -> Result<()> {
    let seconds = || machine::gate_clock().saturating_sub(begun).as_secs_f64();
    let server = servers::hub_api_in(Storage::Redb(file)).await?;
    let opened = seconds();
    let client = server.client();
    let (mut source, mut works) = (None, 0);
    if let Some(broker) = broker {
        slow::spin(Duration::from_secs(3));
        let source = source.insert(hub::publish(hub::deps(client), broker)?);
        works = source_state(source, |state| state["link"] == "Subscribed").await?;
    } else {
        let mut events = watch(client);
        while let Some(watcher::Event::Init | watcher::Event::InitApply(_)) = events.next().await {
            works += 1;
        }
        // The start of the list is no work.
        works -= 1;
    }
    let started = Started {
        opened,
        joined: seconds(),
        works,
        resident_kib: machine::resident_kib()?,
        peak_kib: machine::peak_kib()?,
    };
    let mut commands = process::commands();
    while let Some(command) = commands.recv().await {
        match command.as_str() {
            "started" => println!("{}", serde_json::to_string(&started)?),
            "sent" => {
                if let Some(source) = &source {
                    source_state(source, |state| state["waiting"] == 0).await?;
                }
                let sent = Started {
                    joined: seconds(),
                    resident_kib: machine::resident_kib()?,
                    peak_kib: machine::peak_kib()?,
                    ..started
                };
                println!("{}", serde_json::to_string(&sent)?);
            }
            other => bail!("a hub that starts does not know {other}"),
        }
    }
    server.shutdown().await;
    Ok(())
}

/// Waits until the snapshot of a source satisfies `is_done`, and returns its number of works.
async fn source_state(source: &Addr<WorkSource>, is_done: fn(&Value) -> bool) -> Result<usize> {
    loop {
        let mut state = source.send(Snapshot).await?;
        if is_done(&state) {
            return Ok(serde_json::from_value(state["works"].take())?);
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// A handle to the child process.
pub struct EventSide(Process);

impl EventSide {
    /// Starts it.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        Process::start(&[&[ARGUMENT], arguments].concat()).map(Self)
    }

    /// Fills a file with the works of a hub.
    pub async fn fill(file: &str, works: usize) -> Result<()> {
        let mut process = Process::start(&[ARGUMENT, "fill", file, &works.to_string()])?;
        process.command::<usize>("").await.map(drop)
    }

    /// Gives a command to a hub or an agent.
    pub async fn command(&mut self, command: &str) -> Result<State> {
        self.0.command(command).await
    }

    /// Ends it, and waits until it has let go of its file.
    pub async fn end(self) -> Result<()> {
        self.0.end().await
    }

    /// Returns the cost of startup.
    pub async fn started(&mut self) -> Result<Started> {
        self.0.command("started").await
    }

    /// The same when all works have been sent.
    pub async fn sent(&mut self) -> Result<Started> {
        self.0.command("sent").await
    }
}
