//! The router's watches. They decode and hash objects on the workers.

use std::collections::HashMap;
use std::sync::Arc;

use futures::stream::LocalBoxStream;
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{ObjectMeta, PartialObjectMeta};
use kube::runtime::watcher;
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::work::RawManifestWork;
use muster_fleet::controller::{Compiled, SetView};
use muster_fleet::release::{PROVENANCE_ANNOTATION, RELEASE_ANNOTATION};
use muster_fleet::replicaset::Defaults;
use muster_fleet::replicaset::HELD_SINCE_ANNOTATION;
use muster_fleet::replicaset::WorkKey;
use muster_fleet::teams::TeamRules;
use muster_kubeclient::with_outlines;
use muster_runtime::watching::{WatchEvent, watch, watch_steps};
use tokio::sync::watch;

use crate::managed_clusters::{ClusterEvent, watch_clusters};
use crate::teams::watch_teams;
use crate::views::{ObjectName, OwnedWork, WorkReducer, WorkView};
use crate::work_events::WorkEvents;
use crate::{Agents, HubDeps};

/// An event from one of the router's watches.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "each is handled as soon as it is made"
)]
pub(super) enum Event {
    Set(WatchEvent<CompiledSet>),
    Placement(WatchEvent<Placement>),
    Decision(WatchEvent<PlacementDecision>),
    Work(WatchEvent<Result<OwnedWork, WorkKey>>),
    Cluster(ClusterEvent),
    Teams(Arc<TeamRules>),
    Secret(WatchEvent<ObjectName>),
}

/// A set and its options.
#[derive(Debug)]
pub(super) struct CompiledSet {
    pub(super) view: Arc<SetView>,
    pub(super) compiled: Arc<Compiled>,
}

/// Compiles a set when its spec or annotations change, instead of on every status update.
#[derive(Debug, Default)]
struct Compiler {
    defaults: Defaults,
    cache: HashMap<ObjectName, (ObjectMeta, Arc<Compiled>)>,
}

impl Compiler {
    fn reduce(&mut self, event: WatchEvent<SetView>) -> WatchEvent<CompiledSet> {
        let event = event.map(|set| {
            let compiled = self.compile(&set);
            CompiledSet {
                view: Arc::new(set),
                compiled,
            }
        });
        match &event {
            WatchEvent::Listing => self.cache.clear(),
            WatchEvent::Gone(set) => {
                self.cache
                    .remove(&ObjectName::from_meta(&set.view.metadata));
            }
            _ => {}
        }
        event
    }

    fn compile(&mut self, set: &SetView) -> Arc<Compiled> {
        let (name, new) = (ObjectName::from_meta(&set.metadata), &set.metadata);
        if let Some((old, compiled)) = self.cache.get(&name)
            && (&old.uid, old.generation) == (&new.uid, new.generation)
            && options(old).eq(options(new))
        {
            return Arc::clone(compiled);
        }
        let compiled = Arc::new(Compiled::new(set, self.defaults));
        self.cache
            .insert(name, (new.clone(), Arc::clone(&compiled)));
        compiled
    }
}

/// Returns the annotations of a set, except the hub's own records.
fn options(set: &ObjectMeta) -> impl Iterator<Item = (&String, &String)> {
    let all = set.annotations.iter().flatten();
    all.filter(|(key, _)| {
        ![
            RELEASE_ANNOTATION,
            PROVENANCE_ANNOTATION,
            HELD_SINCE_ANNOTATION,
        ]
        .contains(&key.as_str())
    })
}

/// Starts watching sets, placements, decisions, works that belong to a set, clusters and teams.
pub(super) fn open_watches(deps: &HubDeps) -> [LocalBoxStream<'static, Event>; 6] {
    let HubDeps {
        client, io, health, ..
    } = deps;
    let all = watcher::Config::default;
    let sets: Api<SetView> = Api::all(client.clone());
    let placements: Api<Placement> = Api::all(client.clone());
    let decisions: Api<PlacementDecision> = Api::all(client.clone());
    let works: Api<RawManifestWork> = Api::all(with_outlines(client));
    let owned = all().labels(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
    let mut reducer = WorkReducer::default();
    let mut events = WorkEvents::new(deps.events.clone());
    let reduce_work = move |seen: WatchEvent<RawManifestWork>| {
        // The task that fetches the pages of a long list is the busier one, so it skips the statuses.
        let seen = seen.map(WorkView::from);
        events.observe(&seen, |work| work.status.conditions.as_slice());
        let seen = seen.map(|work| reducer.reduce(work));
        if let WatchEvent::Gone(Ok(OwnedWork { key, .. }) | Err(key)) = &seen {
            reducer.forget(key);
        }
        seen
    };
    let mut compiler = Compiler {
        defaults: deps.settings.defaults,
        ..Compiler::default()
    };
    let reduce_set = move |seen: WatchEvent<SetView>| compiler.reduce(seen);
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
        watch_teams(deps, "hub", deps.settings.teams)
            .map(Event::Teams)
            .boxed_local(),
    ]
}

/// Starts watching the names of all Secrets.
pub(super) fn watch_secrets(deps: &HubDeps) -> LocalBoxStream<'static, Event> {
    let secrets: Api<PartialObjectMeta<Secret>> = Api::all(deps.client.clone());
    let (all, health) = (
        watcher::Config::default(),
        deps.health.optional_stream("hub/secrets"),
    );
    watch(&deps.io, secrets, all, health, |it| {
        ObjectName::from_meta(&it.metadata)
    })
    .map(Event::Secret)
    .boxed_local()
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
        let mut compiler = Compiler::default();
        let mut hash = |uid: &str, generation: i64, kind: &str| {
            let set = json!({
                "metadata": {"name": "web", "uid": uid, "generation": generation},
                "spec": {"manifestWorkTemplate": {"workload": {"manifests": [{"kind": kind}]}}}});
            compiler
                .compile(&serde_json::from_value(set).unwrap())
                .config
                .blueprint
                .hash()
        };
        let first = hash("u1", 1, "A");
        assert_eq!(hash("u1", 1, "ignored"), first);
        assert_ne!(hash("u1", 2, "B"), first);
        assert_eq!(hash("u2", 2, "A"), first);
    }
}
