//! Sends one [request](muster_query::kept) through the hub, and collects the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use muster_contract::query::kept::Entry;
use muster_query::kept::{FLEET_NAMESPACE, Order, Page, page_name};
use serde::Deserialize;
use serde_json::json;

use crate::cli::client::interrupt::interruptible;
use muster_ctl::access::Access;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::relay::{self, Unanswered};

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
        let request = relay::request(&name, json!(order));
        let create = async |namespace: &str| {
            // The hub patches its progress into the request.
            let client = muster_kubeclient::with_go_escapes(access.client.clone());
            let api = Api::<ControllerRevision>::namespaced(client, namespace);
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
        let pages = relay::await_pages(api, name, limit).await;
        let pages = pages.map_err(|error| match error {
            Unanswered::Api(source) => failed_to("read the hub's answer")(source),
            Unanswered::Failed(why) => CommandError::Refused(why),
            other => CommandError::Incomplete(other.to_string()),
        })?;
        let mut survey = Self::default();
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
