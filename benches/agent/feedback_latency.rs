//! How long it takes until the hub shows that an object in a cluster has changed, all in one
//! process.
//!
//! The status of a Deployment in a cluster changes → the status of its work says so → the status of
//! the replica set says so. At 10 and 100 clusters, open loop, each work once a second: an agent
//! reports no more than ten changes of a work at once and then two a second. Then the same by poll, which its
//! interval dominates, and for 1,000 clusters over MQTT.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use actix::Addr;
use anyhow::{Context, Result};
use futures::stream::select;
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{ListParams, Patch, PatchParams, WatchEvent, WatchParams};
use kube::{Api, Client, Resource};
use muster_agent::ClusterAgent;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_hub::WorkSource;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use crate::support::events::{AgentLink, broker, connect_agent};
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::fixtures::VALUE;
use crate::support::hub::Hub;
use crate::support::open_loop::{self, Change, Seen};
use crate::support::rounds::percentile;
use crate::support::servers::{self, until};
use crate::support::size::sized;

/// Clusters, which is also changes a second over all of them: each work changes once a second.
const CLUSTERS: [usize; 2] = [sized(10, 2), sized(100, 4)];
const MQTT_CLUSTERS: usize = sized(1_000, 4);
/// The most changes a second.
const MAX_RATE: usize = 100;
/// Seconds of changes that are watched, and of those that are polled.
const WATCHED: usize = sized(18, 2);
const BY_POLL: usize = sized(8, 2);
const POLL: Duration = Duration::from_secs(1);
/// So long that no poll of a watched work falls into the bench.
const NEVER: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const WAIT_TIMEOUT: Duration = Duration::from_secs(6);
/// Names of the two places where changes are seen.
const STAGES: [&str; 2] = ["work status", "MWRS status"];

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(Duration::from_secs(600), async {
        let mut report = Report::start();
        for clusters in CLUSTERS {
            let system = System::start(clusters, "Watch", NEVER, None).await?;
            system.measure(&mut report, WATCHED, "watched").await?;
            let system = System::start(clusters, "Poll", POLL, None).await?;
            let how = format!("polled each {} s", POLL.as_secs());
            system.measure(&mut report, BY_POLL, &how).await?;
        }
        let broker = broker(0).await?;
        let address = broker.address().to_string();
        let system = System::start(MQTT_CLUSTERS, "Watch", NEVER, Some(&address)).await?;
        system.measure(&mut report, WATCHED, "over MQTT").await
    })
}

/// A hub and its clusters, each of which has the Deployment of one work.
struct System {
    deployments: Vec<Api<Deployment>>,
    /// Changes so far of each.
    made: Vec<u64>,
    /// And of all.
    changes: usize,
    seen: UnboundedReceiver<Seen>,
    _hub: (Hub, Option<Addr<WorkSource>>),
    _agents: Vec<Agent>,
}

type Agent = (Addr<ClusterAgent>, Option<AgentLink>);

impl System {
    async fn start(
        clusters: usize,
        scrape: &str,
        poll_interval: Duration,
        broker: Option<&str>,
    ) -> Result<Self> {
        let hub = Hub::start(clusters).await?;
        let source = broker.map(|broker| hub.publish(broker)).transpose()?;
        let mut deployments = Vec::new();
        let mut agents = Vec::new();
        for index in 0..clusters {
            let spoke = servers::spoke_api().await?.client();
            deployments.push(Api::namespaced(spoke.clone(), "default"));
            let mut deps = hub.agent_deps(index, spoke);
            deps.settings.poll_interval = poll_interval;
            let link = match broker {
                Some(broker) => Some(connect_agent(&mut deps, broker).await?),
                None => None,
            };
            agents.push((muster_agent::start(deps), link));
        }
        let mut template = fixtures::work_spec("web", "default");
        template["manifestConfigs"][0]["feedbackScrapeType"] = json!(scrape);
        hub.roll_out(&template, clusters).await?;
        for deployments in &deployments {
            until(
                Duration::from_secs(60),
                "the Deployment in each cluster",
                async || Ok(deployments.get_opt("web").await?.is_some()),
            )
            .await?;
        }
        let mut system = Self {
            made: vec![0; deployments.len()],
            deployments,
            changes: 0,
            seen: observe(&hub.client).await?,
            _hub: (hub, source),
            _agents: agents,
        };
        // Warm up until every work has reported.
        system.round(system.made.len().div_ceil(MAX_RATE)).await?;
        Ok(system)
    }

    async fn measure(mut self, report: &mut Report, seconds: usize, how: &str) -> Result<()> {
        let clusters = self.deployments.len();
        for (latencies, place) in self.round(seconds).await?.iter().zip(STAGES) {
            for (rank, share) in [("p50", 0.5), ("p99", 0.99)] {
                let name = format!("spoke change to {place}, {rank}, {clusters} clusters, {how}");
                let figure = Figure::new(name, percentile(latencies, share), "ms");
                report.add(figure.params(json!({"changes": latencies.len()})));
            }
        }
        Ok(())
    }

    /// Changes one Deployment after the other for this many seconds, each at most once a second.
    async fn round(&mut self, seconds: usize) -> Result<[Vec<f64>; 2]> {
        let rate = self.deployments.len().min(MAX_RATE);
        let gap = Duration::from_secs(1) / u32::try_from(rate)?;
        let changes = (0..seconds * rate).map(|_| self.next()).collect();
        open_loop::run(changes, gap, WAIT_TIMEOUT, &mut self.seen).await
    }

    fn next(&mut self) -> Change {
        let index = self.changes % self.deployments.len();
        self.changes += 1;
        self.made[index] += 1;
        let number = self.made[index];
        let deployments = self.deployments[index].clone();
        let patch = json!({"status": {"readyReplicas": number}});
        let make = async move {
            deployments
                .patch_status("web", &PatchParams::default(), &Patch::Merge(patch))
                .await?;
            Ok(())
        };
        Change {
            key: index,
            number,
            make: make.boxed(),
        }
    }
}

type Changes<K> = futures::stream::BoxStream<'static, kube::Result<K>>;

/// A bare watch, from now on.
async fn changes_of<K>(api: Api<K>) -> Result<Changes<K>>
where
    K: Resource + Clone + std::fmt::Debug + DeserializeOwned + Send + 'static,
{
    let list = api.list(&ListParams::default()).await?;
    let version = list.metadata.resource_version;
    let version = version.context("a list has a version")?;
    let events = api.watch(&WatchParams::default(), &version).await?;
    let changed = events.try_filter_map(async |event| {
        Ok(match event {
            WatchEvent::Added(object) | WatchEvent::Modified(object) => Some(object),
            _ => None,
        })
    });
    Ok(changed.boxed())
}

/// The [`VALUE`] that a work reports.
fn reported(work: &ManifestWork) -> Option<i64> {
    let manifests = &work.status.as_ref()?.resource_status.manifests;
    let mut values = manifests
        .iter()
        .flat_map(|manifest| &manifest.status_feedback.values);
    values.find(|value| value.name == VALUE)?.value.integer
}

/// Tracks what the hub shows. The set sums the works' values in event order, so a change is visible
/// there once the sum reaches the total at the time of that change.
#[derive(Default)]
struct Shown {
    values: HashMap<usize, u64>,
    total: u64,
    /// Changes that works show, with the total at that time, and the replica set may not.
    waiting: VecDeque<(u64, usize, u64)>,
    /// The values seen on the replica set, with their times. A change may appear there first.
    sums: VecDeque<(u64, Instant)>,
}

impl Shown {
    fn work(&mut self, key: usize, number: u64) -> bool {
        let before = self.values.insert(key, number).unwrap_or_default();
        if number <= before {
            return false;
        }
        self.total += number - before;
        self.waiting.push_back((self.total, key, number));
        true
    }

    fn set(&mut self, sum: u64) {
        self.sums.push_back((sum, Instant::now()));
    }

    /// The next change that the replica set shows.
    fn shown(&mut self) -> Option<Seen> {
        let (total, key, number) = *self.waiting.front()?;
        while self.sums.front().is_some_and(|(sum, _)| *sum < total) {
            self.sums.pop_front();
        }
        let (_, at) = *self.sums.front()?;
        self.waiting.pop_front();
        Some(Seen {
            stage: 1,
            key,
            number,
            at,
        })
    }
}

async fn observe(hub: &Client) -> Result<UnboundedReceiver<Seen>> {
    enum Event {
        Work(usize, u64),
        Set(u64),
    }
    let works = changes_of(Api::<ManifestWork>::all(hub.clone())).await?;
    let works = works.try_filter_map(async |work| {
        let key = work.metadata.namespace.as_deref();
        let key = key.and_then(|cluster| cluster.strip_prefix('c')?.parse().ok());
        let value = reported(&work).and_then(|value| u64::try_from(value).ok());
        Ok(key.zip(value).map(|(key, value)| Event::Work(key, value)))
    });
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(hub.clone(), "default");
    let sets = changes_of(sets).await?.try_filter_map(async |set| {
        let mut values = set
            .status
            .iter()
            .flat_map(|status| &status.feedback)
            .flat_map(|object| &object.values);
        let sum = values.find_map(|value| value.sum.filter(|_| value.name == VALUE));
        Ok(sum.and_then(|sum| u64::try_from(sum).ok()).map(Event::Set))
    });
    let mut events = select(works.boxed(), sets.boxed());
    let (sender, receiver) = unbounded_channel();
    tokio::spawn(async move {
        let mut progress = Shown::default();
        while let Some(Ok(event)) = events.next().await {
            match event {
                Event::Work(key, number) => {
                    let at = Instant::now();
                    let stage = 0;
                    let seen = Seen {
                        stage,
                        key,
                        number,
                        at,
                    };
                    if progress.work(key, number) && sender.send(seen).is_err() {
                        return;
                    }
                }
                Event::Set(sum) => progress.set(sum),
            }
            while let Some(seen) = progress.shown() {
                if sender.send(seen).is_err() {
                    return;
                }
            }
        }
    });
    Ok(receiver)
}
