//! One page of clusters, worst first, with the release and the images of each of their sets.
//!
//! The states come from the hub's view of each set. The images come from the works, because overrides
//! and variables change those of a release.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use axum::extract::State;
use axum::http::Uri;
use jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::work::RawManifestWork;
use muster_api::{conditions, constants as names};
use muster_apimachinery::validation::is_dns_label;
use muster_contract::clock::AgentClock;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_contract::reasons::MANIFEST_DRIFTED;
use muster_ctl::error::failed_to;
use muster_ctl::fetch::{Notes, optional};
use muster_ctl::works::{self, Detail};
use muster_fleet::blueprint::template_id;
use muster_fleet::replicaset::{ClusterState, is_paused, owner_label};
use muster_inspect::explain::{FetchedWork, WorkStart, agent_verdict, work_verdict};
use muster_kubeclient::list_each;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::{Answer, Parameters, Refusal, offload};
use super::feed::Feed;
use super::images::{Contents, with_image};
use super::viewer::Viewer;

const PAGE_SIZE: usize = 50;
static TURNS: Semaphore = Semaphore::const_new(2);

/// A set, or a work without one, on one cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
struct Cell {
    state: ClusterState,
    message: String,
    /// When that state began.
    since: Option<Timestamp>,
    /// The release in its work.
    runs: Option<u64>,
    /// Whether its agent is offline, and has not reported on that work.
    is_unconfirmed: bool,
    /// Why it lacks a release.
    wait: Value,
    /// Whether the set has a newer release.
    is_behind: bool,
    /// Whether the agent has yet to apply its work.
    is_pending: bool,
    has_drifted: bool,
    images: BTreeSet<String>,
    /// Whether the state comes from the hub's view, which the works do not overrule.
    #[serde(skip)]
    is_viewed: bool,
}

type Cells = BTreeMap<String, Cell>;

#[derive(Debug, Default, Serialize)]
struct Cluster {
    name: String,
    labels: BTreeMap<String, String>,
    /// Its state apart from any set.
    own: Cell,
    sets: Cells,
    works: Cells,
    #[serde(skip)]
    clock: AgentClock,
}

impl Cluster {
    fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.sets
            .values()
            .chain(self.works.values())
            .chain([&self.own])
    }

    fn state(&self) -> ClusterState {
        self.cells().map(|it| it.state).max().unwrap_or_default()
    }

    /// A paused or an offline cluster can be behind too.
    fn is(&self, state: &str) -> bool {
        state.is_empty()
            || state == self.state().to_string()
            || state == ClusterState::Behind.to_string() && self.cells().any(|it| it.is_behind)
    }
}

/// The sets that the viewer sees and asks for, by owner label: their names and their snapshots.
type Sets<'a> = HashMap<String, (&'a str, &'a Value)>;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn sets_of<'a>(overview: &'a Value, part: &str) -> Sets<'a> {
    let all = items(&overview["actors"]["ReplicaSetAggregator"]).filter_map(|set| {
        let id = set["name"].as_str().filter(|it| it.contains(part))?;
        let (namespace, name) = id.split_once('/')?;
        Some((owner_label(namespace, name), (id, &set["state"])))
    });
    all.collect()
}

/// Returns whether a set selects more clusters than its snapshot has.
fn is_cut(set: &Value) -> bool {
    let shown = u64::try_from(items(&set["clusters"]).count()).ok();
    set["status"]["summary"]["desiredTotal"].as_u64() > shown
}

/// Returns the clusters that the snapshots of the sets name. Each has only its worst ones.
fn viewed(sets: &Sets<'_>, notes: &mut Notes) -> BTreeMap<String, Cluster> {
    let mut all = BTreeMap::<_, Cluster>::new();
    for (id, set) in sets.values() {
        for cluster in items(&set["clusters"]) {
            let mut cell = Cell::deserialize(cluster).unwrap_or_default();
            let own = items(&set["view"]["running"]).find(|it| it["release"] == cluster["runs"]);
            cell.is_behind =
                cell.is_unconfirmed || own.map_or(cell.runs.is_none(), |it| it["isBehind"] == true);
            cell.is_viewed = true;
            let name = cluster["name"].as_str().unwrap_or_default().to_owned();
            all.entry(name)
                .or_default()
                .sets
                .insert((*id).to_owned(), cell);
        }
        let shown = items(&set["clusters"]).count();
        if is_cut(set)
            && items(&set["clusters"])
                .last()
                .is_some_and(|it| it["state"] != "ok")
        {
            notes.push(format!(
                "the order and the filter know the state of only the worst {shown} clusters of {id}"
            ));
        }
    }
    all
}

/// Keeps the clusters that one of the sets selects, or has a work in.
async fn keep_clusters_of(
    hub: &Client,
    sets: &Sets<'_>,
    all: &mut BTreeMap<String, Cluster>,
) -> Result<(), Refusal> {
    let has_others = |set: &Value| is_cut(set) || items(&set["view"]["leaving"]).next().is_some();
    let others = if sets.values().any(|it| has_others(it.1)) {
        with_image(hub, sets.keys(), "").await?
    } else {
        BTreeSet::new()
    };
    all.retain(|name, it| !it.sets.is_empty() || others.contains(name));
    Ok(())
}

/// No snapshot has these works, and the order and the filter need their states.
async fn add_works_without_a_set(
    hub: &Client,
    only: Option<&str>,
    all: &mut BTreeMap<String, Cluster>,
) -> Result<(), Refusal> {
    let params = ListParams::default().labels(&format!("!{OWNER_LABEL},{OTHER_WORKS}"));
    let each = |work: RawManifestWork| {
        let (name, work) = (work.name_any(), FetchedWork::read(work));
        let verdict = work_verdict(&work.metadata, &work.status.conditions);
        let cluster = all.entry(work.cluster().to_owned()).or_default();
        cluster.works.entry(name).or_default().state = verdict.state.into();
    };
    let listed = works::list(hub, only, &params, Detail::Conditions, each).await;
    listed.map_err(failed_to("list the works"))?;
    Ok(())
}

pub(super) async fn get(State(feed): State<Feed>, uri: Uri, mut viewer: Viewer) -> Answer {
    let asked = Parameters::of(&uri);
    let selector = viewer.selector(asked.get("labels")).await?;
    let (hub, sees_all) = (viewer.hub()?, viewer.sees_all().await?);
    let overview = viewer.narrow(feed.current().await).await?;
    offload(&TURNS, async move || {
        let [part, set, state, image] =
            ["name", "set", "state", "image"].map(|it| asked.get(it).to_lowercase());
        let (overview, mut notes) = (overview.parse().unwrap_or_default(), Notes::new());
        let sets = sets_of(&overview, &set);
        let mut all = viewed(&sets, &mut notes);
        // The name becomes a part of a path.
        let only = Some(asked.get("cluster")).filter(|it| is_dns_label(it));
        if sees_all {
            let params = ListParams {
                field_selector: only.map(|name| format!("metadata.name={name}")),
                ..ListParams::default()
            };
            let listed = list_each(&Api::all(hub.clone()), &params, |it: ManagedCluster| {
                let (known, agent) = (all.entry(it.name_any()).or_default(), agent_verdict(&it));
                (known.own.state, known.own.since, known.own.message) =
                    (agent.state.into(), agent.since, agent.message);
                if is_paused(it.metadata.annotations.as_ref())
                    && known.own.state < ClusterState::Paused
                {
                    known.own.state = ClusterState::Paused;
                    let paused =
                        (known.sets.values()).filter(|cell| cell.state == ClusterState::Paused);
                    known.own.since = paused.filter_map(|cell| cell.since).min();
                }
                known.clock = AgentClock::of(&it);
                known.labels = it.metadata.labels.unwrap_or_default();
            })
            .await;
            optional(listed, "ManagedClusters", &mut notes)?;
            if set.is_empty() {
                add_works_without_a_set(&hub, only, &mut all).await?;
            } else {
                keep_clusters_of(&hub, &sets, &mut all).await?;
            }
        } else {
            notes.push(
                "you see the clusters of your sets, without their labels and their other works"
                    .to_owned(),
            );
        }
        if !image.is_empty() {
            let found = with_image(&hub, sets.keys(), &image).await?;
            // A cluster with an unconfirmed work may still run that image.
            let may_have = |it: &Cluster| it.sets.values().any(|it| it.is_unconfirmed);
            all.retain(|name, it| found.contains(name) || may_have(it));
            if all.values().any(may_have) {
                notes.push(
                    "this includes the offline clusters whose images are unconfirmed".to_owned(),
                );
            }
        }
        let mut all: Vec<_> = all
            .into_iter()
            .map(|(name, it)| Cluster { name, ..it })
            .collect();
        all.retain(|it| {
            it.name.contains(&part)
                && ["", &it.name].contains(&asked.get("cluster"))
                && selector.matches(&it.labels)
                && it.is(&state)
        });
        // By length first, so that c2 comes before c10.
        let stem = |name: &str| {
            name.trim_end_matches(|it: char| it.is_ascii_digit())
                .to_owned()
        };
        all.sort_by_cached_key(|it| (Reverse(it.state()), stem(&it.name), it.name.len()));
        let (offset, total, mut rows) = (
            asked.get("offset").parse().unwrap_or(0),
            all.len(),
            Vec::new(),
        );
        let mut contents = Contents::new(&hub, asked.get("images") != "none");
        for mut cluster in all.into_iter().skip(offset).take(PAGE_SIZE) {
            let read = contents.works_in(&cluster.name).await?;
            add_works(read, &sets, sees_all && set.is_empty(), &mut cluster);
            let mut row = json!(cluster);
            row["state"] = json!(cluster.state());
            rows.push(row);
        }
        Ok(json!({"total": total, "pageSize": PAGE_SIZE, "clusters": rows, "notes": notes}))
    })
    .await
}

/// Adds what only the works of a cluster know.
fn add_works(
    read: Vec<(BTreeSet<String>, FetchedWork)>,
    sets: &Sets<'_>,
    with_others: bool,
    cluster: &mut Cluster,
) {
    for (images, work) in read {
        let cell = match sets.get(work.label(OWNER_LABEL)) {
            Some((id, set)) => cluster.sets.entry((*id).to_owned()).or_insert_with(|| {
                let revision = template_id(&work.spec_hash);
                let own = items(&set["view"]["running"]).find(|it| it["revision"] == revision);
                let is_behind = own.is_some_and(|it| it["isBehind"] == true);
                Cell {
                    state: if is_behind {
                        ClusterState::Behind
                    } else {
                        ClusterState::Ok
                    },
                    runs: own.and_then(|it| it["release"].as_u64()),
                    is_behind,
                    ..Cell::default()
                }
            }),
            None if with_others => cluster
                .works
                .entry(work.metadata.name.clone().unwrap_or_default())
                .or_default(),
            None => continue,
        };
        let (all, generation) = (
            &work.status.conditions,
            work.metadata.generation.unwrap_or_default(),
        );
        let verdict = work_verdict(&work.metadata, all);
        let (state, changed) = (
            ClusterState::from(verdict.state),
            all.iter().map(|it| it.last_transition_time.0).max(),
        );
        let is_worse = !cell.is_viewed && state > cell.state;
        if is_worse {
            cell.state = state;
        }
        // The conditions do not tell when a pause has begun.
        if is_worse || cell.since.is_none() && cell.state != ClusterState::Paused {
            let start = WorkStart::of(&work.metadata);
            let since = start.of_verdict(cluster.clock, &verdict.reason, verdict.since);
            cell.since = since.or_else(|| start.of_condition(cluster.clock, changed?));
        }
        if is_worse || cell.message.is_empty() {
            cell.message = verdict.message;
        }
        cell.is_pending |= !conditions::is_true_for(all, names::WORK_APPLIED, generation);
        cell.has_drifted |= conditions::is_true(all, MANIFEST_DRIFTED);
        cell.images.extend(images);
    }
}
