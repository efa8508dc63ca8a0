//! Serves one query: asks its clusters, and passes their answers on in batches.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_apimachinery::validation::is_dns_subdomain;
use muster_contract::query::carrier::MAX_AGE;
use muster_contract::query::{Answer, State, carrier};
use muster_kubeclient::api_text::text;
use muster_query::Fanout;
use muster_query::fleet_query::{
    Batch, Clusters, FOREIGN_USER, IDLE_LIMIT, MAX_CLUSTERS, Spec, resource,
};
use muster_work::health::hub_rules::HubRule;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::info;

use super::audience::{Asker, Reach};
use super::carriers::{self, CONCURRENT_WRITES, Carrier};
use crate::{HubDeps, Teams, metrics};

/// How often deadlines are checked.
const TICK: Duration = Duration::from_millis(200);
/// An empty batch tells the user that the hub is still there.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// A `FleetQuery` without its answers.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) uid: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) generation: i64,
    /// The number of the batch in its status.
    pub(super) sequence: u64,
    pub(super) spec: Value,
}

impl Query {
    pub(super) fn user(&self) -> &str {
        self.spec["user"]["username"].as_str().unwrap_or_default()
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.spec["acknowledged"].as_u64().unwrap_or_default()
    }
}

/// Why a query ends early. The user reads this.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the hub or this user has too many queries; try again")]
    Busy,
    #[error("the query is invalid: {0}")]
    Invalid(String),
    #[error("the hub cannot tell who asks; apply deploy/kustomize/components/hub-queries/api.yaml")]
    NoAdmission,
    #[error("the query has more than {MAX_CLUSTERS} clusters")]
    TooManyClusters,
    #[error("no cluster that is open to this user matches")]
    NoClusters,
    #[error("a query ends after {} minutes", MAX_AGE.as_secs() / 60)]
    TooOld,
    #[error("the hub has failed: {}", text(.0))]
    Api(#[from] kube::Error),
}

pub(super) struct Session {
    client: Client,
    api: Api<DynamicObject>,
    teams: Teams,
    health_rules: Arc<[HubRule]>,
    query: Query,
    id: String,
    acknowledged: watch::Receiver<u64>,
    /// The clusters that may have a carrier.
    asked: Vec<String>,
}

impl Session {
    pub(super) fn new(
        deps: &HubDeps,
        query: Query,
        id: String,
        acknowledged: watch::Receiver<u64>,
    ) -> Self {
        Self {
            client: deps.client.clone(),
            api: Api::namespaced_with(deps.client.clone(), &query.namespace, &resource()),
            teams: deps.settings.teams,
            health_rules: Arc::clone(&deps.health_rules.health),
            query,
            id,
            acknowledged,
            asked: Vec::new(),
        }
    }

    /// Serves the query until its user has deleted it or has left, and then removes what is left.
    pub(super) async fn run(mut self, is_admitted: bool) {
        let mut renewals = self.acknowledged.clone();
        let mut left = pin!(async move {
            while let Ok(Ok(())) = timeout(IDLE_LIMIT, renewals.changed()).await {}
        });
        let has_left = tokio::select! {
            () = Box::pin(self.serve(is_admitted)) => false,
            () = &mut left => true,
        };
        let carriers = self.asked.drain(..).map(|cluster| Carrier {
            purpose: carrier::Purpose::Query,
            id: self.id.clone(),
            cluster,
            is_deleted: false,
        });
        let removed = carriers::remove(self.client.clone(), carriers.collect());
        let deleted = async {
            if !has_left {
                let _ = timeout(IDLE_LIMIT, left).await;
            }
            // Usually its user has deleted it. If this fails, it waits for the next list.
            if self.acknowledged.has_changed().is_ok() {
                let _ = self
                    .api
                    .delete(&self.query.name, &DeleteParams::default())
                    .await;
            }
        };
        tokio::join!(removed, deleted);
    }

    async fn serve(&mut self, is_admitted: bool) {
        let served = if is_admitted {
            timeout(MAX_AGE, self.answer())
                .await
                .unwrap_or(Err(Error::TooOld))
        } else {
            Err(Error::Busy)
        };
        let (
            Query {
                namespace, spec, ..
            },
            user,
        ) = (&self.query, self.query.user());
        let error = served.err().map(|it| it.to_string());
        info!(namespace, user, question = %spec["question"], clusters = self.asked.len(), error, "query served");
        if let Some(error) = error {
            let sequence = self.query.sequence;
            let _ = self
                .acknowledged
                .wait_for(|read| *read >= sequence)
                .await
                .map(drop);
            let _ = self
                .publish(Batch {
                    error,
                    is_last: true,
                    ..Batch::default()
                })
                .await;
        }
    }

    async fn answer(&mut self) -> Result<(), Error> {
        let invalid = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let spec = Spec::deserialize(&self.query.spec).map_err(|it| invalid(&it))?;
        spec.question.validate().map_err(|it| invalid(&it))?;
        if let Clusters::Names(names) = &spec.clusters {
            if let Some(name) = names.iter().find(|it| !is_dns_subdomain(it)) {
                return Err(invalid(&format_args!("{name:?} is not a cluster name")));
            } else if names.len() > MAX_CLUSTERS {
                return Err(Error::TooManyClusters);
            }
        }
        self.client = muster_kubeclient::patient(self.client.clone(), spec.timeout());
        self.api = Api::namespaced_with(self.client.clone(), &self.query.namespace, &resource());
        self.check_admission().await?;
        let asker = Asker {
            client: &self.client,
            namespace: &self.query.namespace,
            spec: &spec,
            teams: self.teams,
        };
        let audience = Box::pin(asker.audience()).await?;
        match audience.len() {
            0 => Err(Error::NoClusters),
            1..=MAX_CLUSTERS => Box::pin(self.fan_out(&spec, &audience)).await,
            _ => Err(Error::TooManyClusters),
        }
    }

    /// Believes `spec.user` only if the API server refuses a query in another user's name.
    async fn check_admission(&self) -> Result<(), Error> {
        let spec = json!({"spec": {"user": {"username": "system:muster:nobody"}}});
        let forged = DynamicObject::new(&self.id, &resource()).data(spec);
        let params = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        match self.api.create(&params, &forged).await {
            Ok(_) => Err(Error::NoAdmission),
            Err(error) if text(&error).contains(FOREIGN_USER) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn fan_out(
        &mut self,
        spec: &Spec,
        audience: &BTreeMap<String, Reach>,
    ) -> Result<(), Error> {
        let reached = audience
            .iter()
            .filter(|it| it.1.is_ok())
            .map(|it| it.0.clone());
        let request = carrier::Request::new(
            spec.question.clone(),
            reached.clone().count(),
            spec.timeout(),
        );
        let rules: Vec<_> = self.health_rules.iter().map(HubRule::entry).collect();
        let mut fanout = Fanout::new(reached, spec.timeout(), spec.question.watch);
        for (cluster, answer) in audience
            .iter()
            .filter_map(|it| Some((it.0, it.1.clone().err()?)))
        {
            fanout.settle(cluster, answer);
        }
        let (client, id) = (self.client.clone(), self.id.clone());
        let ask = |cluster: String| {
            let executor = audience
                .get(&cluster)
                .and_then(|it| it.as_ref().ok()?.as_ref());
            let (client, id, spec) = (
                client.clone(),
                &id,
                carrier::spec(&request, executor, &rules),
            );
            async move { (carriers::create(client, id, &cluster, &spec).await, cluster) }
        };
        let only = audience.keys().next().filter(|_| audience.len() == 1);
        let own = watcher::Config::default().labels(&format!("{}={id}", carrier::LABEL));
        let works = muster_kubeclient::watcher(
            carriers::api(client.clone(), only.map(String::as_str)),
            own,
        );
        let mut works = pin!(works.default_backoff().applied_objects());
        let (mut asking, mut tick) = (FuturesUnordered::new(), interval(TICK));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (began, mut published) = (Instant::now(), None::<Instant>);
        loop {
            while asking.len() < CONCURRENT_WRITES
                && let Some(cluster) = fanout.next_to_ask(began.elapsed())
            {
                self.asked.push(cluster.clone());
                asking.push(Box::pin(ask(cluster)));
            }
            let is_read = *self.acknowledged.borrow_and_update() >= self.query.sequence;
            let is_due =
                fanout.has_updates() || published.is_none_or(|at| at.elapsed() > KEEP_ALIVE);
            // Whatever is ready goes first, so that answers share a batch.
            tokio::select! {
                biased;
                Some((created, cluster)) = asking.next() => if let Err(error) = created {
                    fanout.settle(&cluster, Answer::empty(State::Failed, Error::Api(error)));
                },
                _ = tick.tick() => fanout.expire(began.elapsed()),
                () = std::future::ready(()), if is_read && is_due => {
                    let (answers, clusters) = (fanout.take(), audience.len());
                    for (_, answer) in &answers {
                        metrics::query_answered(answer.state);
                    }
                    let is_last = fanout.is_done();
                    self.publish(Batch { clusters, answers, is_last, ..Batch::default() }).await?;
                    if is_last {
                        return Ok(());
                    }
                    published = Some(Instant::now());
                }
                Ok(()) = self.acknowledged.changed() => {}
                Some(work) = works.next() => if let Ok(work) = work
                    && let Some(answer) = carrier::answer(&work.data["status"])
                {
                    fanout.answered(&work.namespace().unwrap_or_default(), answer, began.elapsed());
                },
            }
        }
    }

    async fn publish(&mut self, batch: Batch) -> kube::Result<()> {
        let sequence = self.query.sequence + 1;
        let patch =
            json!({"metadata": {"uid": self.query.uid}, "status": Batch { sequence, ..batch }});
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        self.api
            .patch_status(&self.query.name, &params, &patch)
            .await?;
        self.query.sequence = sequence;
        Ok(())
    }
}
