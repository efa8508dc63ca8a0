//! The router's watches. They decode and hash objects on the workers.

use std::collections::HashMap;

use futures::stream::LocalBoxStream;
use futures::{Stream, StreamExt};
use kube::Api;
use kube::runtime::watcher;
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_core::apply::raw_spec_hash;
use muster_core::replicaset::WorkKey;
use muster_runtime::watching::{WatchEvent, watch, watch_steps};
use tokio::sync::watch;

use crate::managed_clusters::{ClusterEvent, watch_clusters};
use crate::views::{ObjectName, OwnedWork, SetView, SpecHash, WorkReducer, WorkView};
use crate::work_events::WorkEvents;
use crate::{Agents, HubDeps};

/// An event from one of the router's watches.
#[derive(Debug)]
pub(super) enum Event {
    /// A set and the hash of its template.
    Set(WatchEvent<(SetView, SpecHash)>),
    Placement(WatchEvent<Placement>),
    Decision(WatchEvent<PlacementDecision>),
    Work(WatchEvent<Result<OwnedWork, WorkKey>>),
    Cluster(ClusterEvent),
}

/// Hashes each set's template once per generation, instead of on every status update.
#[derive(Debug, Default)]
struct TemplateHasher(HashMap<ObjectName, CachedHash>);

#[derive(Debug)]
struct CachedHash {
    uid: Option<String>,
    generation: Option<i64>,
    hash: SpecHash,
}

impl TemplateHasher {
    fn reduce(&mut self, event: WatchEvent<SetView>) -> WatchEvent<(SetView, SpecHash)> {
        let event = event.map(|set| {
            let hash = self.template_hash(&set);
            (set, hash)
        });
        match &event {
            WatchEvent::Listing => self.0.clear(),
            WatchEvent::Gone((set, _)) => {
                self.0.remove(&ObjectName::from_meta(&set.metadata));
            }
            _ => {}
        }
        event
    }

    fn template_hash(&mut self, set: &SetView) -> SpecHash {
        let name = ObjectName::from_meta(&set.metadata);
        let generation = set.metadata.generation;
        if let Some(cached) = self.0.get(&name)
            && cached.uid == set.metadata.uid
            && cached.generation == generation
        {
            return cached.hash;
        }
        let hash = raw_spec_hash(Some(&*set.spec.manifest_work_template));
        let uid = set.metadata.uid.clone();
        self.0.insert(
            name,
            CachedHash {
                uid,
                generation,
                hash,
            },
        );
        hash
    }
}

/// Starts watching sets, placements, decisions, works that belong to a set, and clusters.
pub(super) fn open_watches(deps: &HubDeps) -> [LocalBoxStream<'static, Event>; 5] {
    let HubDeps {
        client, io, health, ..
    } = deps;
    let all = watcher::Config::default;
    let sets: Api<SetView> = Api::all(client.clone());
    let placements: Api<Placement> = Api::all(client.clone());
    let decisions: Api<PlacementDecision> = Api::all(client.clone());
    let works: Api<WorkView> = Api::all(client.clone());
    let owned = all().labels(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
    let mut reducer = WorkReducer::default();
    let mut events = WorkEvents::new(deps.events.clone());
    let reduce_work = move |seen: WatchEvent<WorkView>| {
        events.observe(&seen, |work| work.status.conditions.as_slice());
        let seen = seen.map(|work| reducer.reduce(work));
        if let WatchEvent::Gone(Ok(OwnedWork { key, .. }) | Err(key)) = &seen {
            reducer.forget(key);
        }
        seen
    };
    let mut hasher = TemplateHasher::default();
    let reduce_set = move |seen: WatchEvent<SetView>| hasher.reduce(seen);
    let stream = |name: &str| health.stream(format!("hub/{name}"));
    [
        watch_steps(
            io,
            sets,
            all(),
            stream("manifestworkreplicasets"),
            reduce_set,
        )
        .map(Event::Set)
        .boxed_local(),
        watch(io, placements, all(), stream("placements"), |p| p)
            .map(Event::Placement)
            .boxed_local(),
        watch(io, decisions, all(), stream("placementdecisions"), |d| d)
            .map(Event::Decision)
            .boxed_local(),
        watch_steps(io, works, owned, stream("manifestworks"), reduce_work)
            .map(Event::Work)
            .boxed_local(),
        watch_clusters(deps, "hub/managedclusters")
            .map(Event::Cluster)
            .boxed_local(),
    ]
}

/// Agent presence changed. The new state is in [`HubDeps::agents`].
#[derive(Debug)]
pub(super) struct AgentsChanged;

pub(super) fn presence_changes(
    agents: watch::Receiver<Agents>,
) -> impl Stream<Item = AgentsChanged> {
    futures::stream::unfold(agents, |mut agents| async {
        agents.changed().await.ok()?;
        Some((AgentsChanged, agents))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_template_is_hashed_once_per_uid_and_generation() {
        let mut hasher = TemplateHasher::default();
        let mut hash = |uid: &str, generation: i64, kind: &str| {
            let set = json!({
                "metadata": {"name": "web", "uid": uid, "generation": generation},
                "spec": {"manifestWorkTemplate": {"workload": {"manifests": [{"kind": kind}]}}}});
            hasher.template_hash(&serde_json::from_value(set).unwrap())
        };
        let first = hash("u1", 1, "A");
        assert_eq!(hash("u1", 1, "ignored"), first);
        assert_ne!(hash("u1", 2, "B"), first);
        assert_eq!(hash("u2", 2, "A"), first);
    }
}
