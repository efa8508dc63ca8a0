//! Starts and stops the aggregators, and routes the changes of sets, works and Secrets to them.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use muster_fleet::replicaset::{Pins, WorkKey, owner_label};
use muster_runtime::supervision::stop;
use tracing::info;

use super::state::{ReplicaSets, SetEntry};
use super::watches::CompiledSet;
use crate::aggregator::ReplicaSetAggregator;
use crate::set_messages::{SetUpdate, Shared};
use crate::views::{ObjectName, OwnedWork};

/// How long to wait for an aggregator to stop. It only has to flush its status.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl ReplicaSets {
    pub(super) fn set_changed(&mut self, set: CompiledSet, ctx: &Context<Self>) {
        let CompiledSet { view, compiled } = set;
        let id = ObjectName::from_meta(&view.metadata);
        self.known_sets.insert(&id);
        // A set must know what it waits for before it sees its template. Invalid options keep that.
        let needs = match compiled.error {
            Some(_) => self.dependencies.needs(&id).to_vec(),
            None => compiled.config.depends_on.clone(),
        };
        let generation = Some(view.metadata.generation.unwrap_or_default());
        let affected = self.dependencies.set_changed(&id, generation, &needs);
        self.send_dependencies(affected);
        if let Some(set) = self.sets.get_mut(&id) {
            let refs_changed = set.view.spec.placement_refs != view.spec.placement_refs;
            if refs_changed {
                self.placement_refs.remove(&id, &set.view);
                self.placement_refs.insert(&id, &view);
            }
            set.view = Arc::clone(&view);
            set.compiled = Arc::clone(&compiled);
            self.send(&id, SetUpdate::Set(Arc::clone(&view), compiled));
            if refs_changed {
                for placement in &view.spec.placement_refs {
                    self.send_placement_to(&id, placement.name.clone());
                }
            }
            return;
        }
        let label = Arc::<str>::from(owner_label(&id.namespace, &id.name));
        let router = ctx.address().recipient();
        // An earlier set of the same name may have left works behind, and the router does not cache
        // them. During the initial list, the watch will still deliver them.
        let list_works = self.synced();
        let addr = ReplicaSetAggregator::start(
            self.deps.clone(),
            id.clone(),
            router,
            Shared {
                values: self.values.reader(),
                uptime: self.uptime.subscribe(),
                right_of_way: self.right_of_way.clone(),
                successors: ctx.address().recipient(),
                wanted: ctx.address().recipient(),
            },
            list_works,
        );
        self.placement_refs.insert(&id, &view);
        self.by_label.insert(label.clone(), id.clone());
        self.sets.insert(
            id.clone(),
            SetEntry {
                addr,
                view,
                compiled,
                label,
            },
        );
        self.send_full_state(&id);
    }

    pub(super) fn set_deleted(&mut self, id: &ObjectName, ctx: &mut Context<Self>) {
        self.known_sets.remove(id);
        let Some(set) = self.sets.remove(id) else {
            return;
        };
        self.placement_refs.remove(id, &set.view);
        let affected = self.dependencies.set_changed(id, None, &[]);
        self.send_dependencies(affected);
        self.by_label.remove(&set.label);
        self.unsynced.remove(id);
        info!(replica_set = %id, "replica set deleted");
        let stopped = async move { stop(&set.addr, STOP_TIMEOUT).await };
        ctx.spawn(stopped.into_actor(self).map(|_, _, _| ()));
    }

    /// Notifies the sets that refer to a Secret, or to any if a list has ended.
    pub(super) fn secret_changed(&mut self, secret: Option<&ObjectName>) {
        let concerned = self.sets.iter().filter(|(id, set)| {
            let mut all = set
                .compiled
                .config
                .blueprint
                .variations()
                .secret_refs
                .iter();
            // The pins also name the Secrets of a release that goes on instead of the spec.
            let pins = || Pins::read(&set.view.metadata);
            match secret {
                Some(it) if it.namespace != id.namespace => false,
                Some(it) => {
                    all.any(|reference| it.name == reference.name) || pins().get(&it.name).is_some()
                }
                None => all.next().is_some() || pins() != Pins::default(),
            }
        });
        for set in concerned.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.send(&set, SetUpdate::Secrets);
        }
    }

    pub(super) fn work_changed(&mut self, work: Result<OwnedWork, WorkKey>) {
        let OwnedWork {
            owner,
            key,
            facts,
            deletion_pending,
        } = match work {
            Ok(work) => work,
            // The owner label was removed, or a fake server ignored the selector.
            Err(key) => return self.work_deleted(&key),
        };
        let (owner, set) = match self.by_label.get_key_value(owner.as_str()) {
            Some((label, set)) => (Arc::clone(label), Some(set.clone())),
            None => (owner.into(), None),
        };
        if let Some(previous) = self.owners.insert(&key, &owner) {
            self.work_left(&key, &previous);
        }
        self.deletions
            .update(&key.cluster, &key.name, deletion_pending);
        match set {
            Some(set) => self.send(&set, SetUpdate::Work(key, Some(Box::new(facts)))),
            None => {
                self.unowned.entry(owner).or_default().insert(key, facts);
            }
        }
    }

    pub(super) fn work_deleted(&mut self, key: &WorkKey) {
        self.deletions.update(&key.cluster, &key.name, false);
        if let Some(owner) = self.owners.remove(key) {
            self.work_left(key, &owner);
        }
    }

    fn work_left(&mut self, key: &WorkKey, owner: &str) {
        if let Some(set) = self.by_label.get(owner).cloned() {
            self.send(&set, SetUpdate::Work(key.clone(), None));
        } else if let Some(works) = self.unowned.get_mut(owner) {
            works.remove(key);
            if works.is_empty() {
                self.unowned.remove(owner);
            }
        }
    }
}
