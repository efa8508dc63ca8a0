//! `KeptRequests`: takes the [requests of `muster kept`](muster_query::kept) to the clusters, and
//! serves those that [relay works](muster_query::relay).
//!
//! Each request gets a task on a worker. After a restart, one without its answers starts again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    StreamHandler, Supervised, WrapFuture,
};
use futures::{StreamExt, stream};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_contract::query::{Answer, State, carrier};
use muster_inspect::explain::agent_verdict;
use muster_kubeclient::api_text::text;
use muster_kubeclient::list_each;
use muster_query::kept::{
    ANSWER_LABEL, FLEET_NAMESPACE, Order, PROGRESS_ANNOTATION, Page, REQUEST_LABEL, RequestState,
    page_name,
};
use muster_runtime::supervision::{Snapshot, Stop};
use muster_runtime::watching::{WatchEvent, watch};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::info;

use super::audience::Team;
use super::carriers::{self, Reply};
use super::relay::{self, Relay};
use crate::{HubDeps, Teams};

/// The most requests that ask clusters at once, and the most clusters that each waits for.
const MAX_SERVED: usize = 4;
const MAX_WAITING: usize = 32;
/// So that the requests of one team leave turns for the others.
const MAX_SERVED_PER_NAMESPACE: usize = 2;
/// How long an agent gets for its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the user gets to read the answers.
const LINGER: Duration = Duration::from_secs(60);
/// With one more answer of the largest size, a page still fits into etcd.
const PAGE_BYTES: usize = 512 << 10;

/// The actor that serves `muster kept`.
#[derive(Debug)]
pub struct KeptRequests {
    deps: HubDeps,
    /// The UIDs of the requests that have a task.
    open: HashSet<String>,
    turns: Arc<Semaphore>,
    /// The turns of each namespace that has a task.
    shares: HashMap<String, Arc<Semaphore>>,
}

impl KeptRequests {
    /// Starts the actor on the current arbiter.
    pub fn start(deps: HubDeps) -> Addr<Self> {
        let registry = deps.registry.clone();
        registry.start("KeptRequests", "hub", Self::new(deps))
    }

    fn new(deps: HubDeps) -> Self {
        Self {
            deps,
            open: HashSet::new(),
            turns: Arc::new(Semaphore::new(MAX_SERVED)),
            shares: HashMap::new(),
        }
    }
}

/// Why a request gets no answers. The user reads this.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the request is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("the hub has failed: {}", text(.0))]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Relay(#[from] relay::Error),
}

/// One request.
struct Task {
    client: Client,
    teams: Teams,
    request: ControllerRevision,
}

impl Task {
    fn api(&self) -> Api<ControllerRevision> {
        let namespace = self.request.namespace().unwrap_or_default();
        Api::namespaced(self.client.clone(), &namespace)
    }

    fn uid(&self) -> String {
        self.request.uid().unwrap_or_default()
    }

    /// Serves the request, and later removes what its user has not.
    async fn run(self, share: Arc<Semaphore>, turns: Arc<Semaphore>) {
        let progress = self.request.annotations().get(PROGRESS_ANNOTATION);
        if progress
            .is_none_or(|it| json!(RequestState::Asking) == it.parse::<Value>().unwrap_or_default())
        {
            self.report(&RequestState::Asking).await;
            let _share = share.acquire().await;
            let _turn = turns.acquire().await;
            let served = Box::pin(self.serve()).await;
            let progress = served.map_or_else(
                |it| RequestState::Failed(it.to_string()),
                RequestState::Pages,
            );
            self.report(&progress).await;
        }
        sleep(LINGER).await;
        let own = ListParams::default().labels(&format!("{ANSWER_LABEL}={}", self.uid()));
        let (api, mut names) = (self.api(), Vec::new());
        if let Ok(pages) = api.list_metadata(&own).await {
            names.extend(pages.iter().map(ResourceExt::name_any));
        }
        for name in names.into_iter().chain([self.request.name_any()]) {
            let _ = api.delete(&name, &DeleteParams::default()).await;
        }
    }

    /// If this fails, the user has left or gives up.
    async fn report(&self, progress: &RequestState) {
        let annotations = json!({PROGRESS_ANNOTATION: json!(progress).to_string()});
        let patch = json!({"metadata": {"uid": self.uid(), "annotations": annotations}});
        let (name, params) = (self.request.name_any(), PatchParams::default());
        let _ = (self
            .api()
            .patch_metadata(&name, &params, &Patch::Merge(patch)))
        .await;
    }

    /// Returns the number of pages.
    async fn serve(&self) -> Result<usize, Error> {
        let order = &self.request.data.0[muster_query::relay::KEY];
        if !order.is_null() || muster_query::relay::is_preview(&self.request.name_any()) {
            let relay = Relay::new(&self.client, self.teams, &self.request);
            return Ok(Box::pin(relay.serve(Deserialize::deserialize(order)?)).await?);
        }
        let mut order = Order::deserialize(&self.request.data.0)?;
        let (namespace, mut team) = (self.request.namespace().unwrap_or_default(), None);
        if namespace != FLEET_NAMESPACE {
            team = Some(Team::of_sets(&self.client, &namespace, self.teams).await?);
            order.request.namespace = Some(namespace.clone());
        }
        let (mut named, mut clusters): (HashSet<_>, _) = (order.clusters.iter().collect(), vec![]);
        let each = |cluster: ManagedCluster| {
            let is_open = |team: &Team| team.is_open(&namespace, cluster.labels());
            let name = cluster.name_any();
            if team.as_ref().is_none_or(is_open)
                && (named.remove(&name) || order.clusters.is_empty())
            {
                let agent = agent_verdict(&cluster);
                let offline =
                    (!agent.is_ok()).then(|| Answer::empty(State::Offline, agent.message));
                clusters.push((name, offline));
            }
        };
        list_each(&Api::all(self.client.clone()), &ListParams::default(), each).await?;
        let unknown = Answer::empty(State::Refused, "it is not a cluster of this namespace");
        clusters.extend(
            named
                .into_iter()
                .map(|it| (it.clone(), Some(unknown.clone()))),
        );
        info!(namespace, action = ?order.request.action, clusters = clusters.len(), "asking for kept objects");
        let spec = &order
            .request
            .spec(team.as_ref().and_then(|it| it.executor.as_ref()));
        let answers = stream::iter(clusters).map(|(cluster, settled)| async move {
            let answer = match settled {
                Some(answer) => answer,
                None => Box::pin(self.ask(&cluster, spec)).await,
            };
            (cluster, answer)
        });
        let mut answers = answers.buffer_unordered(MAX_WAITING);
        let (mut page, mut bytes, mut pages, mut written) = (Page::default(), 0, 0, Ok(()));
        // Every carrier is seen to its end, also after a page has failed.
        while let Some((cluster, answer)) = answers.next().await {
            if answer.state != State::Answered || !answer.packed.is_empty() {
                bytes += cluster.len() + json!(answer).to_string().len();
                page.answers.insert(cluster, answer);
            }
            if bytes > PAGE_BYTES {
                written = written.and(self.write(pages, std::mem::take(&mut page)).await);
                (bytes, pages) = (0, pages + 1);
            }
        }
        written.and(self.write(pages, page).await)?;
        Ok(pages + 1)
    }

    async fn write(&self, position: usize, page: Page) -> kube::Result<()> {
        let name = page_name(&self.request.name_any(), position);
        let mut object = ControllerRevision {
            data: RawExtension(json!(page)),
            revision: Some(0),
            ..ControllerRevision::default()
        };
        object.metadata.name = Some(name.clone());
        object
            .labels_mut()
            .insert(ANSWER_LABEL.to_owned(), self.uid());
        let (api, params) = (self.api(), PostParams::default());
        match api.create(&params, &object).await {
            // From a hub that has stopped halfway.
            Err(kube::Error::Api(status)) if status.is_already_exists() => {
                api.delete(&name, &DeleteParams::default()).await?;
                api.create(&params, &object).await.map(drop)
            }
            created => created.map(drop),
        }
    }

    async fn ask(&self, cluster: &str, spec: &Value) -> Answer {
        let api = carriers::api(self.client.clone(), Some(cluster));
        let work = carrier::work(carrier::Purpose::Kept, &self.uid(), spec);
        match carriers::exchange(api, work, ANSWER_TIMEOUT, carrier::answer).await {
            Ok(Reply::Answered(answer)) => answer,
            Ok(Reply::NotAccepted) => Answer::empty(State::Answered, ""),
            Ok(Reply::Late) => Answer::empty(State::Silent, "its agent did not answer in time"),
            Err(error) => Answer::empty(State::Failed, Error::Api(error)),
        }
    }
}

impl Actor for KeptRequests {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let api: Api<ControllerRevision> = Api::all(self.deps.client.clone());
        // A hub whose role is older than this watch still delivers works.
        let health = self.deps.health.optional_stream("kept/controllerrevisions");
        let requests = watcher::Config::default().labels(REQUEST_LABEL);
        ctx.add_stream(watch(&self.deps.io, api, requests, health, Box::new));
    }
}

impl Supervised for KeptRequests {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self::new(self.deps.clone());
    }
}

impl StreamHandler<WatchEvent<Box<ControllerRevision>>> for KeptRequests {
    fn handle(&mut self, event: WatchEvent<Box<ControllerRevision>>, ctx: &mut Self::Context) {
        let (WatchEvent::Item(request) | WatchEvent::Changed(request)) = event else {
            return;
        };
        let task = Task {
            client: self.deps.client.clone(),
            teams: self.deps.settings.teams,
            request: *request,
        };
        let uid = task.uid();
        if self.open.insert(uid.clone()) {
            self.shares.retain(|_, it| Arc::strong_count(it) > 1);
            let share = self
                .shares
                .entry(task.request.namespace().unwrap_or_default());
            let share = share.or_insert_with(|| Arc::new(Semaphore::new(MAX_SERVED_PER_NAMESPACE)));
            let run = task.run(Arc::clone(share), Arc::clone(&self.turns));
            let task = self.deps.io.run(run);
            ctx.spawn(task.into_actor(self).map(move |_, actor, _| {
                actor.open.remove(&uid);
            }));
        }
    }

    /// Keeps the actor running, unlike the default. The stream ends only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for KeptRequests {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&json!({"requests": self.open.len()}))
    }
}

impl Handler<Stop> for KeptRequests {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
