//! Finds the [successors](Successor) of a set that is leaving clusters, and answers for those of others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::{Context, Handler, MessageResult};
use muster_api::ClusterName;
use muster_contract::wanted::Wanted;
use muster_fleet::blueprint::Blueprint;
use muster_fleet::controller::Input;
use muster_fleet::replicaset::{Successor, WorkKey};

use super::lookup::{Lookup, Wake};
use super::state::{Reconcile, ReplicaSetAggregator};
use crate::set_messages::{FindSuccessors, FindWanted, IsSuccessor, Wants};
use crate::write_error::WriteError;

/// How long an answer counts.
const INTERVAL: Duration = Duration::from_secs(1);

impl ReplicaSetAggregator {
    /// Asks the router for as long as a removal is due.
    pub(super) fn find_successors(&mut self, ctx: &mut Context<Self>) {
        if !self.controller.set().needs_successors() {
            self.lookups.successors = Lookup::default();
            if self.controller.set().knows_successors() {
                self.take(Input::Successors(None));
            }
            return;
        }
        let Some(blueprint) = self.controller.blueprint().cloned() else {
            return;
        };
        if self.lookups.successors.is_busy() {
            return;
        }
        let set = self.id.clone();
        let clusters = self
            .controller
            .set()
            .work_keys()
            .map(|it| it.cluster)
            .collect();
        let router = &self.shared.successors;
        self.lookups.successors.start(
            ctx,
            |actor| &mut actor.lookups.successors,
            router.send(FindSuccessors {
                set,
                blueprint,
                clusters,
            }),
            Self::reconcile,
            |actor, found, ctx| {
                actor.take(Input::Successors(found.ok()));
                actor.reconcile(ctx);
                Wake::After(INTERVAL)
            },
        );
    }

    /// Finds the objects that a first work would drop with this blueprint, and that other sets want or
    /// a release has marked to be kept.
    pub(super) fn find_wanted(
        &self,
        work: &WorkKey,
        blueprint: Arc<Blueprint>,
    ) -> impl Future<Output = Result<Wanted, WriteError>> + use<> {
        let (set, cluster) = (self.id.clone(), work.cluster.clone());
        let (held, router) = (
            self.controller.set().objects_of(work),
            self.shared.wanted.clone(),
        );
        let values = self.shared.values.borrow().get(&cluster).cloned();
        let keeping = self.lookups.keeping.current.clone();
        async move {
            let staying = blueprint.names().in_cluster(&cluster, values.as_deref());
            let stays = |object| staying.contains(object, None);
            let kept = keeping.in_cluster(&cluster, values.as_deref(), stays);
            let held = held.iter().flat_map(|it| it.iter().copied());
            let objects: Arc<[_]> = held.filter(|it| !stays(*it)).collect();
            let mut wanted = Wanted::default();
            if !objects.is_empty() {
                let question = FindWanted {
                    set,
                    cluster,
                    objects,
                };
                wanted = router.send(question).await?;
            }
            wanted.keep(kept);
            Ok(wanted)
        }
    }
}

impl Handler<IsSuccessor> for ReplicaSetAggregator {
    type Result = MessageResult<IsSuccessor>;

    fn handle(&mut self, question: IsSuccessor, _: &mut Context<Self>) -> Self::Result {
        let IsSuccessor(other, within) = question;
        let is_known = self.can_reconcile();
        let mut clusters = is_known
            .then(|| self.controller.set().expected_clusters())
            .flatten();
        let object = match self.object_names() {
            None => Some("objects that it has yet to read".to_owned()),
            Some(own) => {
                let (its, within) = (other.blueprint.names(), within.as_deref());
                let mut object = own.as_written().shared(&its.as_written(), within);
                let set = self.controller.set();
                let is_by_cluster = if object.is_some() {
                    set.failure().is_some()
                } else {
                    own.vary() || its.vary()
                };
                if is_by_cluster {
                    object = None;
                    let (values, mut found) = (self.shared.values.borrow(), BTreeSet::new());
                    let is_expected =
                        |it: &&ClusterName| clusters.iter().all(|all| all.contains(*it));
                    for cluster in other.clusters.iter().filter(is_expected) {
                        let values = values.get(cluster).map(|it| &**it);
                        let [own, its] = [own, its].map(|it| it.in_cluster(cluster, values));
                        let held = set.objects_after_failure(cluster);
                        if let Some(shared) = own.shared_besides(&its, within, &held) {
                            found.insert(cluster.clone());
                            object.get_or_insert(shared);
                        }
                    }
                    clusters = Some(found);
                }
                object
            }
        };
        MessageResult(object.map(|object| Successor {
            set: self.id.to_string(),
            object,
            clusters,
        }))
    }
}

impl Handler<Wants> for ReplicaSetAggregator {
    type Result = MessageResult<Wants>;

    fn handle(&mut self, Wants(asked, within): Wants, _: &mut Context<Self>) -> Self::Result {
        let is_expected =
            !self.can_reconcile() || self.controller.set().is_expected_in(&asked.cluster);
        // Parts that it has yet to read may have any object.
        let own = self.object_names();
        let objects = asked.objects.iter().copied().filter(|_| is_expected);
        let values = self.shared.values.borrow().get(&asked.cluster).cloned();
        let own = own.map(|it| it.in_cluster(&asked.cluster, values.as_deref()));
        let wanted =
            objects.filter(|it| own.iter().all(|own| own.contains(*it, within.as_deref())));
        MessageResult(wanted.collect())
    }
}
