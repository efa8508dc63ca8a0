//! Loads an agent with works in steps, then measures it while idle.

use std::collections::HashSet;
use std::fmt::Debug;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use muster_api::work::ManifestWork;
use muster_apiserver::ApiServer;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::agent::{Agent, CLUSTER};
use super::requests::{Kind, Requests};
use super::size::lasting;
use super::{fixtures, machine};

/// Poll interval while idle: upstream's default.
pub const IDLE_POLL: Duration = lasting(10_000, 1_000);
/// How long the agent is watched idling, without works and with all of them.
pub const WINDOW_WITHOUT: Duration = lasting(6_000, 1_000);
pub const WINDOW: Duration = lasting(20_000, 3_000);

/// From the last report to the reading of memory.
const SETTLE: Duration = lasting(2_000, 500);
/// How long a step may take.
const LOAD_LIMIT: Duration = Duration::from_secs(140);
/// Works created at a time.
const CONCURRENCY: usize = 16;
/// How many objects are changed after the idle period.
const DRIFTS: usize = 5;

/// How many such windows make `whole`.
pub fn windows_in(whole: Duration, window: Duration) -> f64 {
    whole.as_secs_f64() / window.as_secs_f64()
}

/// The servers that answer and count the agent's requests.
pub struct Backend {
    /// The hub.
    pub hub: ApiServer,
    /// The cluster.
    pub spoke: ApiServer,
}

impl Backend {
    /// Requests so far.
    fn requests(&self) -> Requests {
        Requests::of_embedded("hub", &self.hub).and(Requests::of_embedded("spoke", &self.spoke))
    }
}

/// The load on the agent.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Works at each step.
    pub steps: &'static [usize],
    /// Manifests of each work: a Deployment with feedback rules, the others are ConfigMaps.
    pub manifests: usize,
    /// Poll interval meanwhile, so that each work has reported soon.
    pub poll: Duration,
}

/// What was measured.
pub struct Measured {
    /// Resident bytes at each number of works.
    pub resident: Vec<(usize, u64)>,
    /// CPU milliseconds per idle minute with all works.
    pub cpu: f64,
    pub cpu_alone: f64,
    /// The requests within [`WINDOW`].
    pub requests: Requests,
    pub passes: u64,
    /// The longest time from the drift of a settled object to its repair.
    pub repair: Duration,
}

/// The agent's surroundings.
struct Fixture {
    works: Api<ManifestWork>,
    load: Load,
    /// Works that have reported that their Deployment is ready.
    reported: watch::Receiver<usize>,
}

impl Fixture {
    /// Loads works up to `count` and waits until each reports that its Deployment is ready.
    async fn load(&mut self, from: usize, count: usize) -> Result<()> {
        let (works, manifests) = (&self.works, self.load.manifests);
        let create = async |number| {
            let name = format!("work-{number:04}");
            let work = json!({
                "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
                "metadata": {"name": name},
                "spec": fixtures::work_spec_of(&name, "default", manifests)});
            works
                .create(&PostParams::default(), &serde_json::from_value(work)?)
                .await?;
            anyhow::Ok(())
        };
        stream::iter(from..count)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY, create)
            .await?;
        let all = self.reported.wait_for(|reported| *reported == count);
        let waited = timeout(LOAD_LIMIT, all).await.map(|seen| seen.map(drop));
        let reported = *self.reported.borrow();
        waited.with_context(|| {
            format!("{reported} of {count} works had reported after {LOAD_LIMIT:?}")
        })??;
        Ok(())
    }
}

fn reports_ready(work: &ManifestWork) -> bool {
    let manifests = work
        .status
        .iter()
        .flat_map(|status| &status.resource_status.manifests);
    manifests
        .flat_map(|manifest| &manifest.status_feedback.values)
        .any(|value| value.name == "ReadyReplicas" && value.value.integer == Some(3))
}

/// Streams the objects of `api` and their changes. Failed watches restart, which happens on a real
/// server right after a CRD is created.
fn seen<K>(api: Api<K>) -> impl Stream<Item = K>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let objects = watcher(api, watcher::Config::default())
        .default_backoff()
        .applied_objects();
    objects.filter_map(async |seen| {
        seen.inspect_err(|error| eprintln!("watching again: {error}"))
            .ok()
    })
}

/// Counts the works that have reported. Uses a watch, because lists would load the server.
async fn count_reports(works: Api<ManifestWork>, counted: watch::Sender<usize>) -> Result<()> {
    let mut reported = HashSet::new();
    let mut works = pin!(seen(works));
    while let Some(work) = works.next().await {
        if reports_ready(&work) && reported.insert(work.name_any()) {
            counted.send_replace(reported.len());
        }
    }
    Ok(())
}

/// Makes every new Deployment ready at once, as no controller does here.
async fn make_ready(client: Client) -> Result<()> {
    let deployments: Api<Deployment> = Api::namespaced(client, "default");
    let mut created = pin!(seen(deployments.clone()));
    while let Some(deployment) = created.next().await {
        let status = deployment.status.as_ref();
        if status.is_none_or(|status| status.ready_replicas.is_none()) {
            let patch = Patch::Merge(json!({"status": fixtures::deployment_status(3)}));
            let name = deployment.name_any();
            deployments
                .patch_status(&name, &PatchParams::default(), &patch)
                .await?;
        }
    }
    Ok(())
}

/// Measures an agent that reaches its servers with the kubeconfigs in `dir`. Its cluster is
/// registered.
pub async fn measure(backend: &Backend, dir: &Path, load: Load) -> Result<Measured> {
    let works: Api<ManifestWork> = Api::namespaced(backend.hub.client(), CLUSTER);
    let (counted, reported) = watch::channel(0);
    let mut world = Fixture {
        works: works.clone(),
        load,
        reported,
    };
    let agent = Agent::start(dir, load.poll)?;
    let helpers = Box::pin(async {
        let spoke = backend.spoke.client();
        tokio::try_join!(make_ready(spoke), count_reports(works, counted))
    });
    tokio::select! {
        ended = helpers => {
            ended?;
            anyhow::bail!("a watch of the bench ended")
        }
        measured = Box::pin(steps(backend, &mut world, agent)) => measured,
    }
}

async fn steps(backend: &Backend, world: &mut Fixture, mut agent: Agent) -> Result<Measured> {
    let mut resident = Vec::new();
    let mut cpu_alone = f64::NAN;
    let mut loaded = 0;
    for &works in world.load.steps {
        world.load(loaded, works).await?;
        loaded = works;
        sleep(SETTLE).await;
        if works == 0 {
            cpu_alone = idle(&mut agent, WINDOW_WITHOUT).await?;
        }
        resident.push((works, agent.usage().await?.resident_kib * 1024));
    }
    agent.poll_each(IDLE_POLL).await?;
    // New settings make every work poll once.
    let settle = async {
        sleep(IDLE_POLL).await;
        while agent.settled().await? < u64::try_from(loaded)? {
            sleep(SETTLE).await;
        }
        anyhow::Ok(())
    };
    let settled = timeout(LOAD_LIMIT, settle).await;
    settled.context("the works did not settle")??;
    sleep(SETTLE).await;
    let (passes, requests) = (agent.passes().await?, backend.requests());
    let cpu = idle(&mut agent, WINDOW).await?;
    let idle_passes = agent.passes().await? - passes;
    let after = backend.requests();
    let idle_requests = after.clone().since(&requests);
    let repair = repair_drift(backend.spoke.client(), loaded).await?;
    // Otherwise "no requests" could only mean that the counts are not read right.
    let of_repairs = backend.requests().since(&after);
    ensure!(of_repairs.count(Kind::reads) > 0 && of_repairs.count(|kind| !kind.reads()) > 0);
    Ok(Measured {
        resident,
        cpu_alone,
        cpu,
        requests: idle_requests,
        passes: idle_passes,
        repair,
    })
}

/// Changes ConfigMaps of the first `works`, one after another. Returns the longest time to a repair.
async fn repair_drift(client: Client, works: usize) -> Result<Duration> {
    let config_maps: Api<ConfigMap> = Api::namespaced(client, "default");
    let mut longest = Duration::ZERO;
    for number in (0..works).take(DRIFTS) {
        let name = format!("work-{number:04}");
        let wanted = config_maps.get(&name).await?.data;
        let drift = Patch::Merge(json!({"data": null}));
        let started = Instant::now();
        let drifted = config_maps
            .patch(&name, &PatchParams::default(), &drift)
            .await?;
        let params = WatchParams::default().fields(&format!("metadata.name={name}"));
        let version = drifted.resource_version().context("no resource version")?;
        let mut events = pin!(config_maps.watch(&params, &version).await?);
        let repaired = timeout(LOAD_LIMIT, events.try_next()).await??;
        ensure!(
            matches!(&repaired, Some(WatchEvent::Modified(it)) if it.data == wanted),
            "{name} was not repaired: {repaired:?}"
        );
        longest = longest.max(started.elapsed());
    }
    Ok(longest)
}

/// CPU milliseconds a minute while nothing happens.
async fn idle(agent: &mut Agent, window: Duration) -> Result<f64> {
    let before = agent.usage().await?.cpu_nanos;
    sleep(window).await;
    let used = agent.usage().await?.cpu_nanos - before;
    let minute = Duration::from_secs(60);
    Ok(machine::millis(Duration::from_nanos(used)) * windows_in(minute, window))
}
