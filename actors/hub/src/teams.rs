//! Watches what limits the namespaces of a hub: cluster sets, their bindings, and executors.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, LocalBoxStream};
use k8s_openapi::api::core::v1::Namespace;
use kube::runtime::watcher::{self, Event};
use kube::{Api, Resource, ResourceExt};
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::constants::{EXECUTOR_LABEL, TEAM_LABEL};
use muster_fleet::cluster_sets::Membership;
use muster_fleet::teams::{Bindings, TeamRules};
use muster_kubeclient::answer_of;
use muster_runtime::watching::{WATCH_TIMEOUT_SECONDS, watch_some};
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::views::ObjectName;
use crate::{HubDeps, Teams};

/// A server that has just started can forbid everything for a moment.
const REFUSALS_TO_BELIEVE: u32 = 3;

/// All objects of one kind.
enum Update {
    Sets(Vec<ManagedClusterSet>),
    Bindings(Vec<(String, String)>),
    Executors(Vec<(String, String)>),
    Teams(Vec<String>),
}

/// Yields the rules once all are known, and after each change.
pub(super) fn watch_teams(
    deps: &HubDeps,
    actor: &str,
    teams: Teams,
) -> LocalBoxStream<'static, Arc<TeamRules>> {
    let all = watcher::Config::default;
    let set = |mut set: ManagedClusterSet| {
        // A change of the status changes no rule.
        (set.metadata.resource_version, set.metadata.managed_fields) = (None, None);
        serde_json::json!({"metadata": set.metadata, "spec": set.spec})
    };
    let binding =
        |it: ManagedClusterSetBinding| (it.namespace().unwrap_or_default(), it.spec.cluster_set);
    let executor = |it: Namespace| Some((it.name_any(), it.labels().get(EXECUTOR_LABEL)?.clone()));
    let mut updates = Vec::new();
    if teams.bindings {
        let parse = |all: Vec<_>| all.into_iter().flat_map(serde_json::from_value).collect();
        updates.push(
            lists(deps, actor, all(), set)
                .map(parse)
                .map(Update::Sets)
                .boxed_local(),
        );
        updates.push(
            lists(deps, actor, all(), binding)
                .map(Update::Bindings)
                .boxed_local(),
        );
    }
    let confines = teams.bindings && teams.confines_teams;
    if confines {
        let (actor, config) = (format!("{actor}/labelled"), all().labels(TEAM_LABEL));
        let labelled = lists(deps, &actor, config, |it: Namespace| it.name_any());
        updates.push(labelled.map(Update::Teams).boxed_local());
    }
    if teams.executors {
        let tied = lists(deps, actor, all().labels(EXECUTOR_LABEL), executor);
        let tied = tied.map(|all| all.into_iter().flatten().collect());
        updates.push(tied.map(Update::Executors).boxed_local());
    }
    if updates.is_empty() {
        return stream::once(ready(Arc::default())).boxed_local();
    }
    let mut sets = (!teams.bindings).then(Vec::new);
    let mut bindings = (!teams.bindings).then(Vec::new);
    let mut executors = (!teams.executors).then(Vec::new);
    let mut labelled = (!confines).then(Vec::new);
    let mut combine = move |update| {
        match update {
            Update::Sets(all) => sets = Some(all),
            Update::Bindings(all) => bindings = Some(all),
            Update::Executors(all) => executors = Some(all),
            Update::Teams(all) => labelled = Some(all),
        }
        let mut bound = Bindings::new(bindings.clone()?, teams.is_strict);
        if confines {
            let tied = executors.iter().flatten().map(|it| it.0.clone());
            bound.confine_teams(tied.chain(labelled.clone()?));
        }
        Some(Arc::new(TeamRules {
            membership: Membership::new(sets.as_ref()?),
            bindings: bound,
            executors: executors.iter().flatten().cloned().collect(),
        }))
        .filter(|_| executors.is_some())
    };
    let rules = stream::select_all(updates).filter_map(move |update| ready(combine(update)));
    rules.boxed_local()
}

/// Yields all objects of a kind whenever one changes. A kind that is not served has none. Nor has one
/// that the hub has never been allowed to read, because its role may be older than this watch.
fn lists<K, T>(
    deps: &HubDeps,
    actor: &str,
    mut config: watcher::Config,
    reduce: fn(K) -> T,
) -> LocalBoxStream<'static, Vec<T>>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Clone + PartialEq + Send + 'static,
{
    config.timeout = Some(WATCH_TIMEOUT_SECONDS);
    let (kind, is_strict) = (K::plural(&()), deps.settings.teams.is_strict);
    let name = format!("{actor}/teams/{kind}");
    let health = if is_strict {
        deps.health.stream(name)
    } else {
        deps.health.optional_stream(&name)
    };
    let (mut objects, mut sent, mut refusals) = (BTreeMap::new(), None::<Vec<T>>, 0);
    let pick = move |event: Result<Event<K>, &watcher::Error>| {
        let is_complete = !matches!(event, Ok(Event::Init | Event::InitApply(_)));
        match event {
            Ok(Event::Init) => objects.clear(),
            Ok(Event::InitApply(it) | Event::Apply(it)) => {
                objects.insert(ObjectName::from_meta(it.meta()), reduce(it));
            }
            Ok(Event::Delete(it)) => drop(objects.remove(&ObjectName::from_meta(it.meta()))),
            Ok(Event::InitDone) => {}
            Err(error) => match answer_of(error)?.code {
                404 => objects.clear(),
                403 if !is_strict && sent.as_ref().is_none_or(Vec::is_empty) => {
                    refusals += 1;
                    if refusals < REFUSALS_TO_BELIEVE {
                        return Some(None);
                    } else if refusals == REFUSALS_TO_BELIEVE {
                        warn!(%kind, "the hub may not list these, so they do not limit teams");
                    }
                }
                _ => return None,
            },
        }
        let all = is_complete.then(|| objects.values().cloned().collect::<Vec<_>>());
        let changed = all.filter(|all| sent.as_ref() != Some(all));
        Some(changed.inspect(|all| sent = Some(all.clone())))
    };
    watch_some(
        &deps.io,
        Api::<K>::all(deps.client.clone()),
        config,
        health,
        pick,
    )
    .filter_map(ready)
    .boxed_local()
}
