//! Lists a set's works: at startup to fill the cache, and periodically to check it.
//!
//! If the watch or the router lost an event, the cache would stay stale forever. The sweep
//! refetches each work that differs. Every difference indicates a bug and is counted.

use std::collections::HashMap;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use kube::Api;
use kube::api::ListParams;
use muster_api::constants as names;
use muster_core::replicaset::{WorkKey, owner_label};
use muster_runtime::listing::list_each;
use tracing::{debug, warn};

use super::state::{Listing, ReplicaSetAggregator};
use crate::metrics;
use crate::views::{MetadataView, OwnedWork, WorkReducer, WorkView, parse_version, work_key};
use crate::write_error::WriteError;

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
        let works: Api<WorkView> = Api::all(self.deps.client.clone());
        let task = self.deps.io.run(async move {
            let (mut reducer, mut owned) = (WorkReducer::default(), Vec::new());
            list_each(&works, &params, |work| owned.extend(reducer.reduce(work))).await?;
            Ok::<_, kube::Error>(owned)
        });
        ctx.spawn(task.into_actor(self).map(|result, actor, ctx| {
            match result
                .map_err(WriteError::from)
                .and_then(|response| response.map_err(Into::into))
            {
                Ok(list) => {
                    actor.set.tick(Timestamp::now());
                    for OwnedWork { key, facts, .. } in list {
                        if !actor.changed_during_list.contains(&key) {
                            actor.set.set_work(key, facts);
                        }
                    }
                    actor.listing = Listing::Idle;
                    actor.changed_during_list.clear();
                    actor.status_schedule.dirty = true;
                    actor.reconcile(ctx);
                }
                Err(error) => {
                    let delay = actor.status_schedule.backoff.failed();
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to list works, retrying"
                    );
                    ctx.run_later(delay, Self::list_works);
                }
            }
        }));
    }

    /// Lists the metadata of the set's works and compares it with the cache.
    pub(super) fn sweep(&mut self, ctx: &mut Context<Self>) {
        if !self.can_reconcile() || self.listing != Listing::Idle {
            return;
        }
        self.listing = Listing::Sweep;
        self.changed_during_list.clear();
        let works = Api::all(self.deps.client.clone());
        let task = self.deps.io.run(list_versions(works, self.work_selector()));
        ctx.spawn(task.into_actor(self).map(|result, actor, ctx| {
            let listed = result.map_err(WriteError::from);
            match listed.and_then(|response| response.map_err(Into::into)) {
                Ok(listed) => actor.compare(&listed, ctx),
                // The next sweep serves as the retry.
                Err(error) => {
                    debug!(replica_set = %actor.id, error = error.text(), "periodic sweep failed");
                }
            }
            actor.listing = Listing::Idle;
            actor.changed_during_list.clear();
        }));
    }

    fn compare(&mut self, listed: &Versions, ctx: &mut Context<Self>) {
        let mut stale = Vec::new();
        for (key, version) in listed {
            let known = self.set.work(key);
            if known.is_none_or(|known| known.version != *version) {
                stale.push((key.clone(), known.and_then(|known| known.version)));
            }
        }
        let gone = self
            .set
            .work_keys()
            .filter(|key| !listed.contains_key(*key));
        stale.extend(gone.map(|key| (key.clone(), self.cached_version(key))));
        // Updates received since the list began are newer than the list.
        stale.retain(|(key, _)| {
            !self.changed_during_list.contains(key) && !self.in_flight.contains(key)
        });
        for (key, known) in stale {
            self.refetch(key, known, ctx);
        }
    }

    fn cached_version(&self, key: &WorkKey) -> Option<u64> {
        self.set.work(key).and_then(|known| known.version)
    }

    /// Refetches a work that differs from its cached version, `known`.
    fn refetch(&self, key: WorkKey, known: Option<u64>, ctx: &mut Context<Self>) {
        let works: Api<WorkView> = Api::namespaced(self.deps.client.clone(), &key.cluster);
        let name = key.name.clone();
        let task = self.deps.io.run(async move {
            let work = works.get_opt(&name).await?;
            let owned = work.and_then(|work| OwnedWork::new(work).ok());
            Ok::<_, kube::Error>(owned.map(|owned| owned.facts))
        });
        ctx.spawn(task.into_actor(self).map(move |result, actor, ctx| {
            let Ok(Ok(facts)) = result else {
                return; // the next sweep finds it again
            };
            if actor.cached_version(&key) != known {
                return; // an update arrived in the meantime
            }
            warn!(
                replica_set = %actor.id, cluster = key.cluster.as_str(), work = key.name.as_str(),
                "sweep found a stale work in the cache"
            );
            metrics::stale_work_found();
            // Skip the version check: a hub restored from a backup has lower versions.
            actor.set.tick(Timestamp::now());
            match facts {
                Some(facts) => actor.set.set_work(key, facts),
                None => actor.work_changed(key, None),
            }
            actor.status_schedule.dirty = true;
            actor.reconcile(ctx);
        }));
    }
}

/// Keeps nothing else of a work, because all sets of a hub may be listing at the same time.
async fn list_versions(works: Api<MetadataView>, selector: String) -> kube::Result<Versions> {
    let (mut versions, params) = (Versions::new(), ListParams::default().labels(&selector));
    list_each(&works, &params, |MetadataView { metadata }| {
        versions.insert(work_key(&metadata), parse_version(&metadata));
    })
    .await?;
    Ok(versions)
}
