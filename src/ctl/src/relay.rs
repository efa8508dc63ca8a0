//! The user's side of a [request that the hub relays](muster_query::relay).

use std::time::Duration;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{DeleteParams, DynamicObject, PostParams};
use kube::core::Status;
use kube::{Api, Client, ResourceExt};
use muster_fleet::application::STAGED_LABEL;
use muster_query::kept::{PROGRESS_ANNOTATION, REQUEST_LABEL, RequestState, page_name};
use muster_query::relay::{self, Action, DryRuns, Order, Tried, View};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A hub that runs has taken a request up by then.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// What the hub gets for its own reads and writes, and to wait for its turn.
const HUB_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub enum Unanswered {
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The hub has given up.
    #[error("{0}")]
    Failed(String),
    #[error(
        "no hub has answered; it must run, and may need the right to watch controllerrevisions"
    )]
    NoHub,
    #[error("the clusters have not answered in time")]
    Late,
    #[error(transparent)]
    Content(#[from] relay::Error),
}

/// The relay stands in for requests to the API, and so fails like one.
impl From<Unanswered> for kube::Error {
    fn from(error: Unanswered) -> Self {
        match error {
            Unanswered::Api(error) => error,
            other => Self::Api(Box::new(Status {
                code: 503,
                message: other.to_string(),
                ..Status::default()
            })),
        }
    }
}

/// Returns a request that the hub takes up.
pub fn request(name: &str, data: Value) -> ControllerRevision {
    let mut request = ControllerRevision {
        data: RawExtension(data),
        revision: Some(0),
        ..ControllerRevision::default()
    };
    request.metadata.name = Some(name.to_owned());
    (request.labels_mut()).insert(REQUEST_LABEL.to_owned(), "true".to_owned());
    request
}

/// Waits until the hub has answered a request, and returns the number of pages.
pub async fn await_pages(
    api: &Api<ControllerRevision>,
    name: &str,
    limit: Duration,
) -> Result<usize, Unanswered> {
    let began = Instant::now();
    loop {
        let request = api.get_metadata(name).await?;
        let progress = request.annotations().get(PROGRESS_ANNOTATION);
        match progress.and_then(|it| serde_json::from_str(it).ok()) {
            Some(RequestState::Pages(pages)) => return Ok(pages),
            Some(RequestState::Failed(why)) => return Err(Unanswered::Failed(why)),
            None if began.elapsed() > START_TIMEOUT => return Err(Unanswered::NoHub),
            _ if began.elapsed() > limit => return Err(Unanswered::Late),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

/// One request about a set.
pub struct Relay {
    requests: Api<ControllerRevision>,
    pages: Api<DynamicObject>,
    name: String,
    set: String,
}

impl std::fmt::Debug for Relay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Relay")
            .field("set", &self.set)
            .finish_non_exhaustive()
    }
}

impl Relay {
    /// A preview needs no right to Secrets.
    pub fn new(client: &Client, namespace: &str, set: &str, is_preview: bool) -> Self {
        let prefix = if is_preview {
            relay::PREVIEW_PREFIX
        } else {
            "muster-relay-"
        };
        let name = format!("{prefix}{:016x}", rand::random::<u64>());
        Self {
            // The hub patches its progress into a request.
            requests: Api::namespaced(
                muster_kubeclient::with_go_escapes(client.clone()),
                namespace,
            ),
            pages: Api::namespaced_with(client.clone(), namespace, &relay::page_kind(&name)),
            name,
            set: set.to_owned(),
        }
    }

    /// Returns the works of the set in `clusters`, or in all if that is empty. Returns `None` if the
    /// user may not ask, or may not read the answer.
    pub async fn view(self, specs: bool, clusters: &[String]) -> kube::Result<Option<View>> {
        let clusters = clusters.to_vec();
        match Box::pin(self.ask(Action::View { specs, clusters }, HUB_TIMEOUT)).await {
            Err(Unanswered::Api(kube::Error::Api(status))) if status.is_forbidden() => Ok(None),
            view => Ok(Some(view?)),
        }
    }

    /// Has the agents try specs with the executor of the set's namespace.
    pub async fn try_all(self, asked: &DryRuns) -> Result<Tried, Unanswered> {
        let question = relay::pack(&self.name, asked)?;
        let pages = question.len();
        for (position, mut page) in question.into_iter().enumerate() {
            page.metadata.name = Some(relay::question_name(&self.name, position));
            // The hub deletes it, also if the request never comes.
            (page.labels_mut()).insert(STAGED_LABEL.to_owned(), "true".to_owned());
            self.pages.create(&PostParams::default(), &page).await?;
        }
        let limit = asked.timeout.min(relay::MAX_TIMEOUT) + HUB_TIMEOUT;
        Box::pin(self.ask(Action::Try { pages }, limit)).await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        action: Action,
        limit: Duration,
    ) -> Result<T, Unanswered> {
        let (set, delete) = (self.set.clone(), DeleteParams::default());
        let request = request(&self.name, json!({relay::KEY: Order { set, action }}));
        self.requests
            .create(&PostParams::default(), &request)
            .await?;
        let count = await_pages(&self.requests, &self.name, limit).await;
        let _ = self.requests.delete(&self.name, &delete).await;
        let mut pages = Vec::new();
        for position in 0..count? {
            let name = page_name(&self.name, position);
            pages.push(self.pages.get(&name).await?);
            let _ = self.pages.delete(&name, &delete).await;
        }
        Ok(relay::unpack(&pages)?)
    }
}
