//! Lists a set's works: at startup to fill the cache, and periodically to check it.
//!
//! If the watch or the router lost an event, the cache would stay stale forever. The sweep
//! refetches each work that differs. Every difference indicates a bug and is counted.

use std::collections::HashMap;

use actix::{
    ActorFutureExt, ActorStreamExt, AsyncContext, Context, ResponseActFuture, WrapFuture,
    WrapStream, fut,
};
use futures::{StreamExt, stream};
use kube::Api;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use muster_api::constants as names;
use muster_api::work::ManifestWork;
use muster_fleet::controller::Input;
use muster_fleet::replicaset::{WorkFacts, WorkKey, owner_label};
use muster_kubeclient::{list_each, with_outlines};
use tracing::{debug, warn};

use super::state::{Listing, Reconcile, ReplicaSetAggregator};
use crate::metrics;
use crate::views::{OwnedWork, WorkReducer, WorkView, parse_version, work_key};
use crate::write_error::WriteError;

/// Maximum concurrent reads of stale works. After a restore from backup, all may be stale.
const MAX_REFETCHES: usize = 32;

/// The works of a set, each with its resource version.
type Versions = HashMap<WorkKey, Option<u64>>;

impl ReplicaSetAggregator {
    /// Returns the label selector for the works of this set.
    fn work_selector(&self) -> String {
        let owner = owner_label(&self.id.namespace, &self.id.name);
        let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        format!("{label}={owner}")
    }

    /// Lists the works of this set to fill the cache after a start or restart.
    pub(super) fn list_works(&mut self, ctx: &mut Context<Self>) {
        let params = ListParams::default().labels(&self.work_selector());
        let works: Api<WorkView> = Api::all(with_outlines(&self.deps.client));
        let task = self.request(async move {
            let mut reducer = WorkReducer::default();
            let mut owned = Vec::new();
            list_each(&works, &params, |work| owned.extend(reducer.reduce(work))).await?;
            Ok::<_, kube::Error>(owned)
        });
        let listed = task.into_actor(self);
        ctx.spawn(listed.map(|result, actor, ctx| actor.works_listed(result, ctx)));
    }

    fn works_listed(
        &mut self,
        result: Result<Vec<OwnedWork>, WriteError>,
        ctx: &mut Context<Self>,
    ) {
        match result {
            Ok(list) => {
                for OwnedWork { key, facts, .. } in list {
                    if !self.changed_during_list.contains(&key) {
                        self.take(Input::Listed(key, facts.into()));
                    }
                }
                self.listing = Listing::Idle;
                self.changed_during_list.clear();
                self.status.dirty = true;
                self.reconcile(ctx);
            }
            Err(error) => {
                let delay = self.status.backoff.failed();
                warn!(
                    replica_set = %self.id, error = error.text(),
                    "failed to list works, retrying"
                );
                ctx.run_later(delay, Self::list_works);
            }
        }
    }

    /// Lists the metadata of the set's works, and refetches those that differ from the cache.
    pub(super) fn sweep(&mut self) -> ResponseActFuture<Self, ()> {
        if !self.can_reconcile() || self.listing != Listing::Idle {
            return Box::pin(fut::ready(()));
        }
        self.listing = Listing::Sweep;
        self.changed_during_list.clear();
        let works = Api::all(self.deps.client.clone());
        let listed = self.request(list_versions(works, self.work_selector()));
        Box::pin(listed.into_actor(self).then(|listed, actor, _| {
            let stale = match listed {
                Ok(listed) => actor.stale_works(&listed),
                // The next sweep serves as the retry.
                Err(error) => {
                    debug!(replica_set = %actor.id, error = error.text(), "periodic sweep failed");
                    Versions::new()
                }
            };
            actor.listing = Listing::Idle;
            actor.changed_during_list.clear();
            actor.refetch(stale)
        }))
    }

    /// Returns the works that differ from `listed`, with their cached versions.
    fn stale_works(&self, listed: &Versions) -> Versions {
        let changed = listed.iter().filter_map(|(key, version)| {
            let known = self.controller.set().work(key).map(|known| known.version);
            (known != Some(*version)).then(|| key.clone())
        });
        let gone = self
            .controller
            .set()
            .work_keys()
            .filter(|key| !listed.contains_key(key));
        changed
            .chain(gone)
            // Updates received since the list began are newer than the list.
            .filter(|key| {
                !self.changed_during_list.contains(key) && !self.controller.is_in_flight(key)
            })
            .map(|key| (key.clone(), self.cached_version(&key)))
            .collect()
    }

    fn cached_version(&self, key: &WorkKey) -> Option<u64> {
        self.controller
            .set()
            .work(key)
            .and_then(|known| known.version)
    }

    fn refetch(&self, stale: Versions) -> ResponseActFuture<Self, ()> {
        let (client, io) = (self.deps.client.clone(), self.deps.io.clone());
        let reads = stream::iter(stale).map(move |(key, known)| {
            let task = io.run(fetch(client.clone(), key.clone()));
            async move { (key, known, task.await) }
        });
        let reads = reads.buffer_unordered(MAX_REFETCHES).into_actor(self);
        let repairs = reads.map(|(key, known, result), actor, ctx| {
            // The next sweep retries a failed read. An update in the meantime supersedes it.
            if let Ok(Ok(facts)) = result
                && actor.cached_version(&key) == known
            {
                actor.replace_stale(key, facts);
                actor.reconcile(ctx);
            }
        });
        Box::pin(repairs.finish())
    }

    fn replace_stale(&mut self, key: WorkKey, facts: Option<WorkFacts>) {
        warn!(
            replica_set = %self.id, cluster = key.cluster.as_str(), work = key.name.as_str(),
            "sweep found a stale work in the cache"
        );
        metrics::stale_work_found();
        // Skip the version check: a hub restored from a backup has lower versions.
        self.take(match facts {
            Some(facts) => Input::Listed(key, facts.into()),
            None => Input::Work(key, None),
        });
    }
}

/// Returns `None` if the work is gone or belongs to no set.
async fn fetch(client: kube::Client, key: WorkKey) -> kube::Result<Option<WorkFacts>> {
    let works: Api<WorkView> = Api::namespaced(with_outlines(&client), &key.cluster);
    let work = works.get_opt(&key.name).await?;
    let owned = work.and_then(|work| OwnedWork::new(work).ok());
    Ok(owned.map(|owned| owned.facts))
}

async fn list_versions(
    works: Api<PartialObjectMeta<ManifestWork>>,
    selector: String,
) -> kube::Result<Versions> {
    let mut versions = Versions::new();
    let params = ListParams::default().labels(&selector);
    list_each(&works, &params, |PartialObjectMeta { metadata, .. }| {
        versions.insert(work_key(&metadata), parse_version(&metadata));
    })
    .await?;
    Ok(versions)
}
