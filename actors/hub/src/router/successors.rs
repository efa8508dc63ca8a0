//! Asks the sets that may want the objects of one that is leaving clusters, or drops those objects.

use actix::{Context, Handler, ResponseFuture};
use futures::future::join_all;
use muster_api::conditions::is_true;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONDITION_READY as READY;
use muster_contract::wanted::Wanted;
use muster_fleet::blueprint::Objects;
use muster_fleet::replicaset::Successor;

use super::dependency_graph::neighbour;
use super::state::{ReplicaSets, SetEntry};
use crate::set_messages::{FindSuccessors, FindWanted, IsSuccessor, Wants};
use crate::views::ObjectName;

impl ReplicaSets {
    /// Returns the sets that have yet to arrive somewhere. One with another executor than `other` comes
    /// with the namespace of its own, because only an agent knows of further rights.
    fn arriving<'a>(
        &'a self,
        other: &'a ObjectName,
    ) -> impl Iterator<Item = (&'a ObjectName, &'a SetEntry, Option<String>)> {
        let executor = move |set: &ObjectName| self.teams.as_ref()?.executors.get(&set.namespace);
        let arriving =
            (self.sets.iter()).filter(move |(id, set)| set.is_arriving() && *id != other);
        arriving.map(move |(id, set)| {
            let own = executor(id).filter(|it| Some(*it) != executor(other));
            let namespace = own.and_then(|it| it.split('.').next());
            (id, set, namespace.map(str::to_owned))
        })
    }
}

impl Handler<FindSuccessors> for ReplicaSets {
    type Result = ResponseFuture<Vec<Successor>>;

    fn handle(&mut self, asked: FindSuccessors, _: &mut Context<Self>) -> Self::Result {
        let names = asked.blueprint.names();
        let shares =
            |own: &Objects<'_>| names.vary() || own.shared(&names.as_written(), None).is_some();
        let candidates = self.arriving(&asked.set).filter(|(id, set, _)| {
            // A set that depends on the leaving one could never arrive.
            let mut needs = set.compiled.config.depends_on.iter();
            !needs.any(|it| neighbour(id, it) == asked.set) && set.may_have(shares)
        });
        let answers =
            candidates.map(|(_, set, within)| set.addr.send(IsSuccessor(asked.clone(), within)));
        let answers = join_all(answers);
        Box::pin(async move {
            // An aggregator that has stopped has lost its set.
            let mut found: Vec<_> = answers.await.into_iter().flatten().flatten().collect();
            found.sort_by(|a, b| a.set.cmp(&b.set));
            found
        })
    }
}

impl Handler<FindWanted> for ReplicaSets {
    type Result = ResponseFuture<Wanted>;

    fn handle(&mut self, asked: FindWanted, _: &mut Context<Self>) -> Self::Result {
        let has_any = |own: &Objects<'_>| asked.objects.iter().any(|it| own.contains(*it, None));
        let answers: Vec<_> = (self.arriving(&asked.set))
            .filter(|(_, set, _)| set.may_have(has_any))
            .map(|(id, set, within)| (id.to_string(), set.addr.send(Wants(asked.clone(), within))))
            .collect();
        Box::pin(async move {
            let mut wanted = Wanted::default();
            for (set, answer) in answers {
                wanted.add(set, answer.await.unwrap_or_default());
            }
            wanted
        })
    }
}

impl SetEntry {
    fn is_arriving(&self) -> bool {
        let (metadata, status) = (&self.view.metadata, &self.view.status);
        // A release that is not ready may yet go back, and one that has gone back is not ready either.
        let has_arrived = status.observed_generation == metadata.generation
            && is_true(&status.conditions, READY)
            && status.summary.desired_total > 0
            && status.summary.applied >= status.summary.desired_total;
        metadata.deletion_timestamp.is_none() && !has_arrived
    }

    /// Only its aggregator knows the objects in its parts, and the values of their variables.
    fn may_have(&self, has: impl Fn(&Objects<'_>) -> bool) -> bool {
        let own = &self.compiled.config.blueprint;
        !own.has_parts() || own.names().vary() || has(&own.names().as_written())
    }
}
