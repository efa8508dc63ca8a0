//! Sends one [request](muster_query::kept) through the hub, and collects the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{DeleteParams, PostParams};
use kube::{Api, ResourceExt};
use muster_query::kept::{
    Entry, FLEET_NAMESPACE, Order, PROGRESS_ANNOTATION, Page, Progress, REQUEST_LABEL, page_name,
};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::access::Access;
use crate::commands::interrupt::interruptible;
use crate::error::{CommandError, failed_to};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A hub that runs has taken a request up by then.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// What the clusters have said.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// By cluster.
    pub(super) entries: BTreeMap<String, Vec<Entry>>,
    /// The clusters whose answer is missing or incomplete, each with the reason.
    pub(super) gaps: BTreeMap<String, String>,
}

impl Survey {
    /// Asks as an administrator if the user is one, and else in the user's namespace.
    pub(super) async fn take(
        access: &Access,
        order: &Order,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        let name = format!("muster-kept-{:016x}", rand::random::<u64>());
        let mut request = ControllerRevision {
            data: RawExtension(json!(order)),
            revision: Some(0),
            ..ControllerRevision::default()
        };
        request.metadata.name = Some(name.clone());
        (request.labels_mut()).insert(REQUEST_LABEL.to_owned(), "true".to_owned());
        let create = async |namespace: &str| {
            let api = Api::<ControllerRevision>::namespaced(access.client.clone(), namespace);
            let created = api.create(&PostParams::default(), &request).await;
            let what = format!("ask the hub in namespace {namespace}");
            created.map(|_| api).map_err(failed_to(what))
        };
        let api = match (create(FLEET_NAMESPACE).await, &order.request.namespace) {
            (Err(error), Some(own)) if error.is_forbidden() => create(own).await?,
            (created, _) => created?,
        };
        let survey = interruptible(Self::read(&api, &name, limit)).await;
        // The hub removes what is left.
        let _ = api.delete(&name, &DeleteParams::default()).await;
        survey
    }

    async fn read(
        api: &Api<ControllerRevision>,
        name: &str,
        limit: Duration,
    ) -> Result<Self, CommandError> {
        let (began, mut survey) = (Instant::now(), Self::default());
        let pages = loop {
            let request = api.get_metadata(name).await;
            let request = request.map_err(failed_to("read the hub's answer"))?;
            let progress = request.annotations().get(PROGRESS_ANNOTATION);
            let why = match progress.and_then(|it| serde_json::from_str(it).ok()) {
                Some(Progress::Pages(pages)) => break pages,
                Some(Progress::Failed(why)) => return Err(CommandError::Refused(why)),
                None if began.elapsed() > START_TIMEOUT => {
                    "no hub has answered; it must run, and may need the right to watch controllerrevisions"
                }
                _ if began.elapsed() > limit => "the clusters have not answered in time",
                _ => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            return Err(CommandError::Incomplete(why.to_owned()));
        };
        for name in (0..pages).map(|page| page_name(name, page)) {
            let page = api.get(&name).await;
            let page = page.map_err(failed_to("read the hub's answer"))?;
            let _ = api.delete(&name, &DeleteParams::default()).await;
            let page = Page::deserialize(page.data.0).map_err(|error| {
                CommandError::Refused(format!("the hub's answer cannot be read: {error}"))
            })?;
            survey.add(page);
        }
        Ok(survey)
    }

    fn add(&mut self, page: Page) {
        for (cluster, answer) in page.answers {
            if !answer.state.is_complete() {
                self.gaps.insert(cluster.clone(), answer.message.clone());
            }
            match Entry::unpack(&answer) {
                Ok(entries) => self.entries.insert(cluster, entries).map(drop),
                Err(error) => self.gaps.insert(cluster, error.to_string()).map(drop),
            };
        }
    }

    /// Iterates over the entries, each with its cluster.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &Entry)> {
        let clusters = self.entries.iter();
        clusters.flat_map(|(cluster, all)| all.iter().map(move |it| (&**cluster, it)))
    }
}
