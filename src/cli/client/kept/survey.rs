//! Sends one [request](muster_query::kept) through the hub, and collects the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_contract::clock::AgentClock;
use muster_contract::query::kept::Entry;
use muster_kubeclient::list_each;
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

    /// Converts the agents' times to the hub's clock, by which it is `now`.
    pub(super) async fn correct_times(&mut self, client: &Client, now: Timestamp) {
        if self.all().next().is_none() {
            return;
        }
        let (api, all) = (
            Api::<ManagedCluster>::all(client.clone()),
            ListParams::default(),
        );
        // A team's member may not list the clusters, and gets the times as the agents wrote them.
        let _ = list_each(&api, &all, |it| self.correct(&it, now)).await;
    }

    fn correct(&mut self, cluster: &ManagedCluster, now: Timestamp) {
        let clock = AgentClock::of(cluster);
        let entries = self.entries.get_mut(&cluster.name_any());
        for entry in entries.into_iter().flatten() {
            let written = entry.kept.since;
            entry.kept.since = clock.earlier(written, None, Some(now)).unwrap_or(written);
        }
    }

    /// Iterates over the entries, each with its cluster.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &Entry)> {
        let clusters = self.entries.iter();
        clusters.flat_map(|(cluster, all)| all.iter().map(move |it| (&**cluster, it)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_kept_object_is_by_the_clock_of_the_hub() {
        let clock = json!({"type": "ManagedClusterConditionClockSynced", "status": "False",
            "reason": "R", "message": "Out of sync. The agent's clock is 2h ahead.",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let cluster =
            json!({"metadata": {"name": "c1"}, "spec": {}, "status": {"conditions": [clock]}});
        let object = json!({"version": "v1", "resource": "persistentvolumeclaims",
            "namespace": "shop", "name": "data", "uid": "u"});
        let kept = json!({"set": "default.web", "kind": "PersistentVolumeClaim", "object": object,
            "cause": "SetDeleted", "reason": "", "since": "2026-01-01T14:00:00Z", "adopted": false});
        let mut survey = Survey::default();
        for name in ["c1", "c2"] {
            let entry = Entry::new(serde_json::from_value(kept.clone()).unwrap());
            survey.entries.insert(name.to_owned(), vec![entry]);
        }
        let now = "2026-01-01T13:00:00Z".parse().unwrap();
        survey.correct(&serde_json::from_value(cluster).unwrap(), now);
        let times: Vec<_> = survey.all().map(|it| it.1.kept.since.to_string()).collect();
        assert_eq!(times, ["2026-01-01T12:00:00Z", "2026-01-01T14:00:00Z"]);
    }
}
