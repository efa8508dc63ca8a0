//! The tree of `muster explain mwrs`, filtered by the name, state and labels of its clusters.

use std::collections::HashMap;

use axum::extract::State;
use axum::http::Uri;
use muster_ctl::fetch;
use muster_ctl::works::Detail;
use muster_fleet::replicaset::ClusterState;
use muster_inspect::explain::{FetchedSet, Node, explain_set};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use super::api::{Answer, Parameters, offload, read_set, set_name};
use super::feed::{Feed, set_in};
use super::viewer::Viewer;

/// The most clusters of a placement in an answer.
const MAX_CLUSTERS: usize = 100;
/// A request lists every work of its set, so there is one at a time.
static TURNS: Semaphore = Semaphore::const_new(1);

/// The hub knows more than the objects tell, so the states in its snapshot of the set come first.
fn take_states(tree: &mut Node, snapshot: &Value) {
    let mut states = HashMap::new();
    for cluster in snapshot["clusters"].as_array().into_iter().flatten() {
        let state = ClusterState::deserialize(&cluster["state"]).ok();
        states.extend(cluster["name"].as_str().zip(state));
    }
    for cluster in tree.children.iter_mut().flat_map(|it| &mut it.children) {
        let known = states.get(cluster.name.as_str()).copied();
        cluster.cluster_state = known.or(cluster.cluster_state);
    }
}

pub(super) async fn get(State(feed): State<Feed>, uri: Uri, mut viewer: Viewer) -> Answer {
    let asked = Parameters::of(&uri);
    let selector = viewer.selector(asked.get("labels")).await?;
    let hub = viewer.hub_for(set_name(asked.get("set"))?.0).await?;
    let overview = feed.current().await;
    offload(&TURNS, async move || {
        let (namespace, name) = set_name(asked.get("set"))?;
        let set = read_set(&hub, namespace, name).await?;
        let detail = Detail::for_tree(&set);
        let (mut fetched, notes) = fetch::set(&hub, set, detail).await?;
        let overview: Value = overview.parse().unwrap_or_default();
        let narrowed = |fetched: &FetchedSet| {
            let mut tree = explain_set(fetched);
            take_states(&mut tree, set_in(&overview, asked.get("set")));
            let matched = tree.narrow(MAX_CLUSTERS, |cluster| {
                let known = fetched.clusters.get(&cluster.name);
                let labels = known.and_then(|it| it.metadata.labels.as_ref());
                let state = cluster.cluster_state.unwrap_or_default().to_string();
                ["", &cluster.name].contains(&asked.get("cluster"))
                    && ["", &state].contains(&asked.get("state"))
                    && selector.matches_with(|key| Some(&**labels?.get(key)?))
            });
            (tree, matched)
        };
        let (mut tree, mut matched) = narrowed(&fetched);
        if detail == Detail::Conditions {
            let shown = tree.children.iter().flat_map(|it| &it.children);
            let shown = shown.map(|it| it.name.clone()).collect();
            fetch::add_objects(&hub, &mut fetched, shown).await?;
            (tree, matched) = narrowed(&fetched);
        }
        Ok(json!({"tree": tree, "matched": matched, "notes": notes}))
    })
    .await
}
