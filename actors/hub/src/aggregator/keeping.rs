//! Remembers the objects that a release has [marked to be kept](Keeping), and tells the works of clusters
//! that have missed that release.

use actix::Context;
use muster_contract::annotations::WANTED_ANNOTATION;
use muster_contract::wanted::Wanted;
use muster_fleet::blueprint::Keeping;
use muster_fleet::replicaset::WorkKey;
use serde_json::{Value, json};
use tracing::warn;

use super::lookup::{RETRY_DELAY, Wake};
use super::state::{Reconcile, ReplicaSetAggregator, StoredKeeping};

impl ReplicaSetAggregator {
    /// Notes which objects the set's template asks to keep, and writes that list to the set if it has changed.
    pub(super) fn store_keeping(&mut self, ctx: &mut Context<Self>) {
        let Some(view) = self.controller.object().cloned() else {
            return;
        };
        let blueprint = self
            .controller
            .blueprint()
            .filter(|it| it.has_parts())
            .cloned();
        let (state, metadata) = (&mut self.lookups.keeping, &view.metadata);
        if state.uid != metadata.uid {
            let stored = Keeping::read(metadata.annotations.as_ref());
            *state = StoredKeeping {
                uid: metadata.uid.clone(),
                current: stored.clone(),
                stored,
                ..StoredKeeping::default()
            };
        }
        if let Some(blueprint) = blueprint.filter(|it| state.followed != Some(it.hash())) {
            state.followed = Some(blueprint.hash());
            state.current.follow(blueprint.names());
        }
        if state.lookup.is_busy() || state.stored == state.current {
            return;
        }
        let keeping = state.current.clone();
        let patch = json!({"uid": metadata.uid, "annotations": keeping.patch()});
        let response = self.patch_metadata(&patch);
        self.lookups.keeping.lookup.start(
            ctx,
            |actor| &mut actor.lookups.keeping.lookup,
            response,
            Self::reconcile,
            |actor, written, _| {
                if let Err(error) = written {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to record the objects to keep, retrying"
                    );
                    return Wake::After(RETRY_DELAY);
                }
                actor.lookups.keeping.stored = keeping;
                Wake::Now
            },
        );
    }

    /// Adds the objects to the patch that precedes the deletion of a work. One that has the template
    /// knows them already.
    pub(super) fn with_keeping(&self, key: &WorkKey, order: Option<Value>) -> Option<Value> {
        let template = self.controller.set().template_hash();
        let is_behind =
            (self.controller.set().work(key)).is_some_and(|it| Some(it.spec_hash) != template);
        let values = self.shared.values.borrow().get(&key.cluster).cloned();
        let (keeping, mut wanted) = (&self.lookups.keeping.current, Wanted::default());
        wanted.keep(keeping.in_cluster(&key.cluster, values.as_deref(), |_| !is_behind));
        if wanted.is_empty() {
            return order;
        }
        let mut order = order.unwrap_or_default();
        order["metadata"]["annotations"][WANTED_ANNOTATION] = wanted.to_string().into();
        Some(order)
    }
}
