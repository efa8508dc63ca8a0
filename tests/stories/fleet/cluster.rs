//! A simulated cluster whose pods start and fail on request, and that records all it is given.

use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use futures::stream::BoxStream;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::history::{Event, Health, History};
use super::inputs::Inputs;
use super::shape::ClusterId;
use super::version::{NAME, Pods, Quality, REVERSAL, Version};
use crate::support::{EmbeddedApiServer, Rest, Servers};

/// How long pods take to start, so that clusters which change together are seen to overlap.
const PACE: Duration = Duration::from_millis(120);

/// What is wrong with a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) is_sick: bool,
    pub(super) is_stalled: bool,
}

pub(super) struct SimulatedCluster {
    pub(super) server: EmbeddedApiServer,
    pub(super) faults: watch::Sender<Faults>,
    /// Ends the controller when it is dropped.
    tasks: JoinSet<()>,
}

impl SimulatedCluster {
    pub(super) async fn start(servers: &Servers, id: ClusterId, history: History) -> Result<Self> {
        let server = servers.own_embedded().await?;
        let (faults, client) = (watch::Sender::default(), server.cluster().client());
        let deployments = changes(Api::<Deployment>::all(client.clone()));
        let secrets = changes(Api::<Secret>::all(client.clone()));
        let jobs = changes(Api::<Job>::all(client));
        let controller = Controller {
            id,
            history,
            rest: server.cluster().rest(),
            faults: faults.subscribe(),
            workload: None,
            inputs: None,
            finished: Vec::new(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(controller.run(deployments, jobs, secrets));
        Ok(Self {
            server,
            faults,
            tasks,
        })
    }

    pub(super) async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.server.stop().await;
    }
}

fn changes<K>(api: Api<K>) -> BoxStream<'static, K>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned + Send + 'static,
{
    let events = watcher(api, watcher::Config::default()).default_backoff();
    let objects = events.applied_objects();
    objects.filter_map(async |it| it.ok()).boxed()
}

/// The Deployment of a cluster.
struct Workload {
    pods: Pods,
    uid: Option<String>,
    generation: Option<i64>,
    /// When its pods can start. `None` once that time has passed.
    starts_at: Option<Instant>,
    has_started: bool,
    health: Health,
    is_reported: bool,
}

struct Controller {
    id: ClusterId,
    history: History,
    rest: Rest,
    faults: watch::Receiver<Faults>,
    workload: Option<Workload>,
    inputs: Option<Inputs>,
    /// The UIDs of the Jobs that have run.
    finished: Vec<Option<String>>,
}

impl Controller {
    async fn run(
        mut self,
        mut deployments: BoxStream<'static, Deployment>,
        mut jobs: BoxStream<'static, Job>,
        mut secrets: BoxStream<'static, Secret>,
    ) {
        loop {
            let starts_at = self.workload.as_ref().and_then(|it| it.starts_at);
            tokio::select! {
                Some(job) = jobs.next() => self.finish(&job).await,
                Some(deployment) = deployments.next() => self.observe(&deployment),
                Some(secret) = secrets.next() => self.configure(&secret),
                Ok(()) = self.faults.changed() => {}
                () = sleep_until(starts_at.unwrap_or_else(Instant::now)), if starts_at.is_some() => {
                    if let Some(workload) = &mut self.workload {
                        workload.starts_at = None;
                    }
                }
                else => return,
            }
            self.report().await;
        }
    }

    async fn finish(&mut self, job: &Job) {
        let is_new = !self.finished.contains(&job.uid());
        let Some(version) = Version::of(&json!(job)).filter(|_| is_new) else {
            return;
        };
        self.finished.push(job.uid());
        let name = job.name_any();
        self.history.push(if name == REVERSAL {
            Event::Reverted(self.id, version)
        } else {
            Event::Migrated(self.id, version)
        });
        let now = jiff::Timestamp::now().strftime("%FT%TZ").to_string();
        let conditions =
            ["SuccessCriteriaMet", "Complete"].map(|it| json!({"type": it, "status": "True"}));
        let change = json!({"metadata": {"uid": job.uid()}, "status": {
            "succeeded": 1, "startTime": now, "completionTime": now, "conditions": conditions}});
        let path = format!("/apis/batch/v1/namespaces/default/jobs/{name}/status");
        // The Job may be gone.
        let _ = self.rest.merge_patch(&path, &change).await;
    }

    fn configure(&mut self, secret: &Secret) {
        if let Some(inputs) = Inputs::of(secret)
            && self.inputs.replace(inputs) != Some(inputs)
        {
            self.history.push(Event::Configured(self.id, inputs));
        }
    }

    fn observe(&mut self, deployment: &Deployment) {
        let Some(pods) = Pods::of(&json!(deployment)) else {
            return;
        };
        let (uid, generation) = (deployment.uid(), deployment.metadata.generation);
        if let Some(known) = self.workload.as_mut().filter(|it| it.pods == pods) {
            known.is_reported &= known.uid == uid && known.generation == generation;
            (known.uid, known.generation) = (uid, generation);
            return;
        }
        self.history.push(Event::Got(self.id, pods.clone()));
        self.workload = Some(Workload {
            pods,
            uid,
            generation,
            starts_at: Some(Instant::now() + PACE),
            has_started: false,
            health: Health::Starting,
            is_reported: false,
        });
    }

    async fn report(&mut self) {
        let faults = *self.faults.borrow();
        let Some(workload) = &mut self.workload else {
            return;
        };
        let is_due = workload.starts_at.is_none();
        workload.has_started |= is_due && !faults.is_stalled;
        let health = match workload.pods.version.quality {
            _ if faults.is_sick && is_due => Health::Failing,
            Quality::Good if workload.has_started => Health::Healthy,
            Quality::Bad if workload.has_started => Health::Failing,
            _ => Health::Starting,
        };
        if health != workload.health {
            self.history.push(Event::Became(self.id, health));
            (workload.health, workload.is_reported) = (health, false);
        }
        if !std::mem::replace(&mut workload.is_reported, true) {
            let path = format!("/apis/apps/v1/namespaces/default/deployments/{NAME}/status");
            let change = json!({"metadata": {"uid": workload.uid}, "status": status(workload)});
            // The Deployment may be gone.
            let _ = self.rest.merge_patch(&path, &change).await;
        }
    }
}

fn status(workload: &Workload) -> Value {
    let mut progressing = match workload.health {
        Health::Starting => json!({"status": "True", "reason": "ReplicaSetUpdated"}),
        Health::Healthy => json!({"status": "True", "reason": "NewReplicaSetAvailable"}),
        Health::Failing => json!({"status": "False", "reason": "ProgressDeadlineExceeded"}),
    };
    progressing["type"] = json!("Progressing");
    // An agent tells a new failure from an old one by the name of the ReplicaSet.
    let (number, generation) = (workload.pods.version.number, workload.generation);
    let replica_set = format!("{NAME}-{number}-{}", generation.unwrap_or_default());
    progressing["message"] = json!(format!("ReplicaSet {replica_set}"));
    let is_healthy = workload.health == Health::Healthy;
    let available =
        json!({"type": "Available", "status": if is_healthy { "True" } else { "False" }});
    let ready = u8::from(is_healthy);
    json!({"observedGeneration": generation, "replicas": 1, "updatedReplicas": 1,
        "readyReplicas": ready, "availableReplicas": ready,
        "conditions": [available, progressing]})
}
