//! One page of clusters, worst first, with the revision and the images of each of their sets.
//!
//! It reads the works themselves, because overrides and variables change the images of a revision.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use axum::extract::State;
use axum::http::Uri;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::work::RawManifestWork;
use muster_api::{conditions, constants as names};
use muster_apimachinery::labels::Selector;
use muster_ctl::error::failed_to;
use muster_ctl::fetch::{Notes, optional};
use muster_fleet::replicaset::{Revision, owner_label};
use muster_inspect::explain::{self, FetchedWork, NodeState, agent_verdict, work_verdict};
use muster_inspect::images::images;
use muster_kubeclient::list_each;
use muster_query::carrier::OTHER_WORKS;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::{Answer, Parameters, Refusal, offload};
use super::feed::Feed;
use super::viewer::Viewer;

const PAGE_SIZE: usize = 50;
/// The phases of a cluster in a set that count as a failure.
const FAILING: [&str; 4] = ["timed-out", "failed", "rolled-back", "not-applied"];
static TURNS: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Default)]
struct Cluster {
    labels: BTreeMap<String, String>,
    agent: Option<NodeState>,
    is_failing: bool,
}

/// A set, or a work without one, on one cluster.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Cell {
    state: explain::State,
    message: String,
    /// When that state began.
    since: Option<jiff::Timestamp>,
    revision: Option<i64>,
    /// Whether the set has a later revision.
    is_behind: bool,
    /// Whether the agent has yet to apply this revision.
    is_pending: bool,
    has_drifted: bool,
    images: std::collections::BTreeSet<String>,
}

pub(super) async fn get(State(feed): State<Feed>, uri: Uri, mut viewer: Viewer) -> Answer {
    let asked = Parameters::of(&uri);
    let selector = Selector::parse(asked.get("labels"));
    let selector = selector.map_err(|error| Refusal::invalid(format_args!("labels: {error}")))?;
    let (hub, sees_all) = (viewer.hub()?, viewer.sees_all().await?);
    let overview = viewer.narrow(feed.current().await).await?;
    offload(&TURNS, async move || {
        let overview: Value = overview.parse().unwrap_or_default();
        let (mut all, mut owners) = (BTreeMap::<String, Cluster>::new(), HashMap::new());
        for set in overview["actors"]["ReplicaSetAggregator"].as_array().into_iter().flatten() {
            let name = set["name"].as_str().and_then(|it| it.split_once('/'));
            owners.extend(name.map(|it| (owner_label(it.0, it.1), it)));
            for cluster in set["state"]["clusters"].as_array().into_iter().flatten() {
                let name = cluster["name"].as_str().unwrap_or_default().to_owned();
                all.entry(name).or_default().is_failing |= FAILING.iter().any(|it| cluster["stand"] == *it);
            }
        }
        let mut notes = Notes::new();
        if sees_all {
            let listed = list_each(&Api::all(hub.clone()), &ListParams::default(), |it: ManagedCluster| {
                let known = all.entry(it.name_any()).or_default();
                known.agent = Some(agent_verdict(&it));
                known.labels = it.metadata.labels.unwrap_or_default();
            })
            .await;
            optional(listed, "ManagedClusters", &mut notes)?;
        }
        let mut all: Vec<_> = all.into_iter().collect();
        all.retain(|(name, it)| {
            name.contains(asked.get("name")) && ["", name].contains(&asked.get("cluster")) && selector.matches(&it.labels)
        });
        let is_away = |it: &Cluster| it.agent.as_ref().is_some_and(|it| !it.is_ok());
        // By length first, so that c2 comes before c10.
        let stem = |name: &str| name.trim_end_matches(|it: char| it.is_ascii_digit()).to_owned();
        all.sort_by_cached_key(|(name, it)| (Reverse((it.is_failing, is_away(it))), stem(name), name.len()));
        let mut reader = Reader { hub: &hub, owners, sees_all, revisions: HashMap::new() };
        let (offset, mut rows) = (asked.get("offset").parse().unwrap_or(0), Vec::new());
        for (name, cluster) in all.iter().skip(offset).take(PAGE_SIZE) {
            let agent = cluster.agent.as_ref().map(|it| json!({"state": it.state, "message": it.message, "since": it.since}));
            let (sets, works) = reader.cells(name).await?;
            rows.push(json!({"name": name, "labels": cluster.labels, "agent": agent, "sets": sets, "works": works}));
        }
        Ok(json!({"total": all.len(), "pageSize": PAGE_SIZE, "clusters": rows, "notes": notes}))
    })
    .await
}

type Cells = BTreeMap<String, Cell>;

struct Reader<'a> {
    hub: &'a Client,
    /// The namespace and name of each set that the viewer sees, by owner label.
    owners: HashMap<String, (&'a str, &'a str)>,
    sees_all: bool,
    /// By owner label.
    revisions: HashMap<String, Vec<Revision>>,
}

impl Reader<'_> {
    /// Returns the cells of a cluster's sets, and of its other works.
    async fn cells(&mut self, cluster: &str) -> Result<(Cells, Cells), Refusal> {
        let (api, mut read) = (Api::namespaced(self.hub.clone(), cluster), Vec::new());
        let listed = list_each(
            &api,
            &ListParams::default().labels(OTHER_WORKS),
            |it: RawManifestWork| {
                let spec = it.spec.as_ref().and_then(|spec| spec.get().parse().ok());
                read.push((images(&spec.unwrap_or_default()), FetchedWork::read(it)));
            },
        )
        .await;
        listed.map_err(failed_to(format!("list the works of {cluster}")))?;
        let (mut sets, mut works) = (Cells::new(), Cells::new());
        for (images, work) in read {
            let owner = work.label(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
            let cell = match self.owners.get(owner).copied() {
                Some((namespace, name)) => {
                    let cell = sets.entry(format!("{namespace}/{name}")).or_default();
                    let known = self.revisions(namespace, owner).await;
                    let own = known.iter().find(|it| it.template == Some(work.spec_hash));
                    cell.revision = cell.revision.or(own.map(|it| it.number));
                    cell.is_behind |=
                        own.map(|it| it.number) < known.iter().map(|it| it.number).max();
                    cell
                }
                None if self.sees_all => works
                    .entry(work.metadata.name.clone().unwrap_or_default())
                    .or_default(),
                None => continue,
            };
            let (all, generation) = (
                &work.status.conditions,
                work.metadata.generation.unwrap_or_default(),
            );
            let verdict = work_verdict(&work.metadata, all);
            if verdict.state > cell.state || cell.since.is_none() {
                let changed = all.iter().map(|it| it.last_transition_time.0).max();
                cell.since = verdict.since.or(changed);
            }
            if verdict.state > cell.state {
                (cell.state, cell.message) = (verdict.state, verdict.message);
            }
            cell.is_pending |= !conditions::is_true_for(all, names::WORK_APPLIED, generation);
            cell.has_drifted |= conditions::is_true(all, names::MANIFEST_DRIFTED);
            cell.images.extend(images);
        }
        Ok((sets, works))
    }

    /// A hub that may not list revisions keeps none.
    async fn revisions(&mut self, namespace: &str, owner: &str) -> &[Revision] {
        if !self.revisions.contains_key(owner) {
            let api: Api<ControllerRevision> = Api::namespaced(self.hub.clone(), namespace);
            let own = ListParams::default()
                .labels(&format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL));
            let mut all = Vec::new();
            let _ = list_each(&api, &own, |it| all.push(Revision::read(&it))).await;
            self.revisions.insert(owner.to_owned(), all);
        }
        &self.revisions[owner]
    }
}
