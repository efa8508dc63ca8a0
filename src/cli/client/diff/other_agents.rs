//! Finds the clusters whose agent is not muster's, once for all sets of a command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::{DeleteParams, DynamicObject, ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::conditions::{TRUE, find};
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::PROTECT_DATA_LABEL;
use muster_contract::query::carrier::{self, LABEL, Purpose};
use muster_contract::safeguard;
use muster_ctl::print;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_membership::roster::{self, Entry};
use muster_work::survey;
use serde_json::{Value, json};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep};

use super::sides::parse;

/// A cluster counts as having no agent if none has ever reported, and none reacts in this time.
pub(super) const FIRST_ANSWER: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a command has found out so far.
#[derive(Debug, Default)]
pub(crate) struct OtherAgents {
    candidates: OnceCell<Vec<String>>,
    /// The clusters of all sets so far. One probe serves all the sets that wait for it.
    requested: Mutex<BTreeSet<String>>,
    /// Whether each probed cluster has such an agent.
    probed: Mutex<BTreeMap<String, bool>>,
}

impl OtherAgents {
    /// Returns the clusters that may have such an agent, going by their heartbeats.
    pub(super) async fn candidates(&self, client: &Client) -> Vec<String> {
        let read = || async move {
            // A member of a team may read neither clusters nor works.
            let all = Box::pin(roster::read(client)).await.unwrap_or_default();
            let others = all.into_iter().filter(may_have_other_agent);
            others.map(|it| it.name).collect::<Vec<_>>()
        };
        self.candidates.get_or_init(read).await.clone()
    }

    /// Returns those of the clusters in which such an agent has reported, or answers now.
    pub(super) async fn among(&self, client: &Client, clusters: &[String]) -> BTreeSet<String> {
        self.requested.lock().await.extend(clusters.iter().cloned());
        let mut probed = self.probed.lock().await;
        if clusters.iter().any(|it| !probed.contains_key(it)) {
            let mut open = self.requested.lock().await.clone();
            open.retain(|it| !probed.contains_key(it));
            let found = Box::pin(probe(client, &open)).await;
            probed.extend(open.iter().map(|it| (it.clone(), found.contains(it))));
        }
        let mut others: BTreeSet<String> = clusters.iter().cloned().collect();
        others.retain(|it| probed.get(it) == Some(&true));
        others
    }
}

fn may_have_other_agent(cluster: &Entry) -> bool {
    let available = cluster.available.as_ref();
    cluster.agent_version.is_none()
        && (cluster.joined || available.is_none_or(|it| it.status == TRUE))
}

/// Returns whether the agent that has reported on a protected work ignores the protection.
pub(super) fn is_from_other_agent(
    work: &RawManifestWork,
    status: &ManifestWorkStatus,
) -> Option<bool> {
    let generation = find(&status.conditions, WORK_APPLIED)?.observed_generation?;
    Some(safeguard::is_ignored(
        work.labels(),
        &status.conditions,
        generation,
    ))
}

/// Returns whether one of the cluster's works shows another agent. A status of muster's agent proves
/// nothing, because OCM's may have taken its place since.
pub(super) async fn has_other_agent(client: &Client, cluster: &str) -> bool {
    let api = Api::<RawManifestWork>::namespaced(client.clone(), cluster);
    let protected = format!("{PROTECT_DATA_LABEL}=true");
    let works = api
        .list(&ListParams::default().labels(&protected).limit(1))
        .await;
    let mut works = works.into_iter().flatten();
    works.any(|it| is_from_other_agent(&it, &parse(it.status.as_deref())) == Some(true))
}

/// Creates the carrier of a survey, and returns whether that has worked.
pub(super) async fn send(client: &Client, cluster: &str, id: &str, spec: &Value) -> bool {
    let mut work = carrier::work(Purpose::DryRun(0), id, spec);
    // muster's own agent says that it follows this label, and needs no survey.
    (work.labels_mut()).insert(PROTECT_DATA_LABEL.to_owned(), "true".to_owned());
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), cluster, &carrier::resource());
    api.create(&PostParams::default(), &work).await.is_ok()
}

/// Asks all clusters at once, so that those without an agent share one wait.
async fn probe(client: &Client, clusters: &BTreeSet<String>) -> BTreeSet<String> {
    if clusters.len() > CONCURRENT_WRITES {
        let count = clusters.len();
        print::note(format_args!("checking which agent {count} clusters have"));
    }
    let id = format!("{:016x}", rand::random::<u64>());
    let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "muster-survey"}});
    let (spec, name) = (
        survey::spec(&[&manifest], &[]),
        Purpose::DryRun(0).name(&id),
    );
    let (id, spec, name) = (id.as_str(), &spec, name.as_str());
    let started = stream::iter(clusters).map(|cluster| async move {
        let is_known = has_other_agent(client, cluster).await;
        let is_asked = !is_known && send(client, cluster, id, spec).await;
        (cluster.clone(), is_known, is_asked)
    });
    let started: Vec<_> = started.buffer_unordered(CONCURRENT_WRITES).collect().await;
    let (mut others, mut asked) = (BTreeSet::new(), BTreeSet::new());
    for (cluster, is_known, is_asked) in started {
        if is_known {
            others.insert(cluster);
        } else if is_asked {
            asked.insert(cluster);
        }
    }
    others.extend(await_answers(client, id, asked.clone()).await);
    let deletions = stream::iter(&asked).map(|cluster| async move {
        let api = Api::<RawManifestWork>::namespaced(client.clone(), cluster);
        // The hub deletes a carrier that is left behind.
        let _ = api.delete(name, &DeleteParams::default()).await;
    });
    let deletions = deletions.buffer_unordered(CONCURRENT_WRITES);
    deletions.collect::<()>().await;
    others
}

/// Returns those of the `open` clusters in which another agent answers, or whose answer cannot be read.
async fn await_answers(client: &Client, id: &str, mut open: BTreeSet<String>) -> Vec<String> {
    let api = Api::<RawManifestWork>::all(client.clone());
    let params = ListParams::default().labels(&format!("{LABEL}={id}"));
    let (mut others, started) = (Vec::new(), Instant::now());
    let mut is_late = false;
    while !open.is_empty() && !is_late {
        sleep(POLL_INTERVAL).await;
        is_late = started.elapsed() >= FIRST_ANSWER;
        let Ok(works) = api.list(&params).await else {
            others.extend(open);
            break;
        };
        for work in works {
            let cluster = work.namespace().unwrap_or_default();
            let answer = is_from_other_agent(&work, &parse(work.status.as_deref()));
            if answer.is_some() && open.remove(&cluster) && answer == Some(true) {
                others.push(cluster);
            }
        }
    }
    others
}
