//! The user's side of a [live query](muster_query).
//!
//! It polls its own object. A right to watch would also show the answers of other users.

use std::time::Duration;

use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use muster_contract::query::{Answer, Content, Question, State};
use muster_query::fleet_query::{Batch, Clusters, IDLE_LIMIT, Spec, resource};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{CommandError, failed_to};

const FIRST_DELAY: Duration = Duration::from_millis(10);
const MAX_DELAY: Duration = Duration::from_millis(500);
/// A hub that serves a query writes to it more often than this.
const MAX_SILENCE: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A query that exists on the hub. [End](Self::end) it, or the hub does after a while.
#[derive(Debug)]
pub struct Query {
    api: Api<DynamicObject>,
    /// Random, because it is all that one needs to read the answers.
    name: String,
    /// The number of the last batch, and the resource version of the last read.
    seen: (u64, Option<String>),
    /// What the hub knows: the acknowledged batch, the number of renewals, and the time of the last.
    told: (u64, u64, Instant),
    gives_up: Instant,
    delay: Duration,
}

impl Query {
    /// Creates a query in the first of `namespaces` in which the user may.
    pub async fn start(
        client: &Client,
        namespaces: &[&str],
        (question, clusters): (&Question, Clusters),
        limit: Duration,
    ) -> Result<Self, CommandError> {
        question.validate().map_err(CommandError::usage)?;
        // The client waits out a hub that answers 429, for as long as that asks.
        let created = Box::pin(Self::create(
            client,
            namespaces,
            (question, clusters),
            limit,
        ));
        let late =
            || format!("the hub did not take the query within {limit:?}; it may be overloaded");
        let created = timeout(limit + REQUEST_TIMEOUT, created).await;
        created.unwrap_or_else(|_| Err(CommandError::Incomplete(late())))
    }

    async fn create(
        client: &Client,
        namespaces: &[&str],
        (question, clusters): (&Question, Clusters),
        limit: Duration,
    ) -> Result<Self, CommandError> {
        let (params, whoami) = (PostParams::default(), Api::all(client.clone()));
        let review = whoami.create(&params, &SelfSubjectReview::default()).await;
        let review = review.map_err(failed_to("ask the hub who this user is"))?;
        let spec = Spec {
            question: question.clone(),
            clusters,
            timeout_seconds: limit.as_secs().max(1).try_into().unwrap_or(u32::MAX),
            user: review
                .status
                .and_then(|it| it.user_info)
                .unwrap_or_default(),
            acknowledged: 0,
            renewals: 0,
        };
        let name = format!("{:032x}", rand::random::<u128>());
        let object = DynamicObject::new(&name, &resource()).data(json!({"spec": spec}));
        let mut refusal = CommandError::usage("a query needs a namespace on the hub");
        for namespace in namespaces {
            let api = Api::namespaced_with(client.clone(), namespace, &resource());
            let Err(source) = api.create(&params, &object).await else {
                let now = Instant::now();
                return Ok(Self {
                    api,
                    name,
                    seen: (0, None),
                    told: (0, 0, now),
                    gives_up: now + limit + REQUEST_TIMEOUT,
                    delay: FIRST_DELAY,
                });
            };
            if matches!(&source, kube::Error::Api(it) if it.code == 404 && it.details.as_ref().is_none_or(|it| it.name.is_empty()))
            {
                let why = "this hub serves no live queries; see hub.queries";
                return Err(CommandError::Refused(why.to_owned()));
            }
            refusal = failed_to("create a query")(source);
            if !refusal.is_forbidden() {
                break;
            }
        }
        Err(refusal)
    }

    /// Acknowledges the previous batch, waits a moment, and returns the next if it is there.
    pub async fn poll(&mut self) -> Result<Option<Batch>, CommandError> {
        let batch = match timeout(REQUEST_TIMEOUT, Box::pin(self.read())).await {
            Ok(Ok(batch)) => batch,
            Ok(Err(kube::Error::Api(status))) if status.code == 404 => {
                return Err(CommandError::Incomplete(
                    "the hub has ended the query".to_owned(),
                ));
            }
            Ok(Err(source)) if matches!(&source, kube::Error::Api(it) if it.code < 429) => {
                return Err(failed_to("read the answers")(source));
            }
            // Another hub may take over.
            Ok(Err(_)) | Err(_) => None,
        };
        let Some(batch) = batch.filter(|it| it.sequence > self.seen.0) else {
            self.delay = MAX_DELAY.min(self.delay * 5 / 4);
            let why = "no hub is serving the query, so its answer is not complete";
            let is_late = Instant::now() > self.gives_up;
            return if is_late {
                Err(CommandError::Incomplete(why.to_owned()))
            } else {
                Ok(None)
            };
        };
        (self.seen.0, self.delay) = (batch.sequence, FIRST_DELAY);
        self.gives_up = Instant::now() + MAX_SILENCE;
        if batch.error.is_empty() {
            Ok(Some(batch))
        } else {
            Err(CommandError::Refused(batch.error))
        }
    }

    async fn read(&mut self) -> kube::Result<Option<Batch>> {
        let (acknowledged, renewals, at) = self.told;
        if acknowledged < self.seen.0 || at.elapsed() > IDLE_LIMIT / 4 {
            let spec = json!({"spec": {"acknowledged": self.seen.0, "renewals": renewals + 1}});
            let (params, patch) = (PatchParams::default(), Patch::Merge(spec));
            let patched = self.api.patch_metadata(&self.name, &params, &patch).await;
            if patched.is_err() {
                sleep(self.delay).await;
            }
            patched?;
            self.told = (self.seen.0, renewals + 1, Instant::now());
        }
        sleep(self.delay).await;
        // The status still has the previous batch, which can be large.
        if self
            .api
            .get_metadata(&self.name)
            .await?
            .metadata
            .resource_version
            == self.seen.1
        {
            return Ok(None);
        }
        let object = self.api.get(&self.name).await?;
        self.seen.1 = object.metadata.resource_version;
        Ok(Batch::deserialize(&object.data["status"]).ok())
    }

    /// Deletes the query, which ends it in the clusters too.
    pub async fn end(self) {
        let _ = timeout(
            REQUEST_TIMEOUT,
            self.api.delete(&self.name, &DeleteParams::default()),
        )
        .await;
    }
}

/// Takes the content out of an answer. If that is damaged, the answer has failed.
pub fn open(answer: Answer) -> (Answer, Content) {
    match answer.unpack() {
        Ok(content) => (Answer::empty(answer.state, answer.message), content),
        Err(error) => (Answer::empty(State::Failed, error), Content::default()),
    }
}

/// Asks one cluster.
pub async fn ask(
    client: &Client,
    namespaces: &[&str],
    (question, cluster): (&Question, &str),
    limit: Duration,
) -> Result<(Answer, Content), CommandError> {
    let clusters = Clusters::Names(vec![cluster.to_owned()]);
    let mut query = Box::pin(Query::start(
        client,
        namespaces,
        (question, clusters),
        limit,
    ))
    .await?;
    let answer = async {
        loop {
            if let Some((_, answer)) = query.poll().await?.and_then(|mut it| it.answers.pop()) {
                return Ok(open(answer));
            }
        }
    };
    let answer = Box::pin(answer).await;
    Box::pin(query.end()).await;
    answer
}
