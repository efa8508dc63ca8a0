//! Reports offline agents on ManagedClusters and works, and releases the works of abandoned
//! clusters. The rules are in [`muster_fleet::departures`].
//!
//! ```text
//! ManagedClusters, presence, PendingDeletions ──► departed clusters ──► their terminating works
//! works with the label muster.dev/abandoned ──────────────────────────────┘
//! ```
//!
//! Works are listed in periodic, bounded rounds, and only for clusters that are offline, are
//! abandoned, or have pending deletions but no ManagedCluster. A work's condition stores the start
//! of its grace period, so a restart does not reset it.

mod round;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    Recipient, StreamHandler, Supervised, WrapFuture,
};
use futures::StreamExt;
use futures::future::join_all;
use jiff::Timestamp;
use kube::Api;
use kube::runtime::watcher;
use muster_api::ClusterName;
use muster_api::constants as names;
use muster_fleet::departures::{AbandonReason, Departure, availability};
use muster_kubeclient::with_outlines;
use muster_runtime::supervision::{Snapshot, Stop};
use muster_runtime::watching::{WatchEvent, watch};
use serde::Serialize;
use tokio::time::timeout;
use tracing::debug;

use self::round::{AvailabilityUpdate, Round, run_round};
use crate::HubDeps;
use crate::known_keys::KnownKeys;
use crate::managed_clusters::{ClusterEvent, ClusterView, watch_clusters};
use crate::pending_deletions::ListPendingDeletions;
use crate::views::{ObjectName, WorkView};

/// The mailbox carries only queries. Watch events arrive through streams.
const MAILBOX_CAPACITY: usize = 16;
/// At 5 ms per list, a full round takes half a second.
const CLUSTERS_PER_ROUND: usize = 100;
/// Maximum number of labelled works per round. Released works make room for the rest.
const WORKS_PER_ROUND: usize = 500;
/// Maximum number of deleted clusters to remember. The first by name are evicted.
const MAX_DELETED_CLUSTERS: usize = 10_000;
/// How long to wait for pending deletions. A restarting actor must not hold up the round.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// An event from one of the actor's watches.
#[derive(Debug)]
pub(super) enum Event {
    Cluster(ClusterEvent),
    /// A labelled work and, if it is terminating, the meaning of its label.
    Work(WatchEvent<(ObjectName, Option<AbandonReason>)>),
}

/// The actor's snapshot.
#[derive(Debug, Serialize)]
struct DeparturesSnapshot {
    away: usize,
    given_up: usize,
    labelled_works: usize,
}

/// Reports offline agents and releases the works of abandoned clusters.
#[derive(Debug)]
pub struct Departures {
    deps: HubDeps,
    /// The actors that watch works.
    work_watchers: Vec<Recipient<ListPendingDeletions>>,
    /// Clusters with pending deletions, as of the last round.
    pending_deletions: BTreeSet<ClusterName>,
    known_clusters: KnownKeys<ClusterName>,
    clusters: HashMap<ClusterName, ClusterView>,
    /// Clusters whose ManagedCluster was deleted: seen by this process, or recorded on a work.
    deleted_clusters: BTreeSet<ClusterName>,
    /// Terminating works that a user labelled as abandoned.
    known_works: KnownKeys<ObjectName>,
    started: Timestamp,
    round_in_flight: bool,
    /// The last cluster of the previous round. The next round continues after it.
    cursor: ClusterName,
}

impl Departures {
    /// Starts the actor on the current arbiter. It queries `work_watchers` before each round.
    pub fn start(deps: HubDeps, work_watchers: Vec<Recipient<ListPendingDeletions>>) -> Addr<Self> {
        let registry = deps.registry.clone();
        registry.start("Departures", "hub", Self::new(deps, work_watchers))
    }

    fn new(deps: HubDeps, work_watchers: Vec<Recipient<ListPendingDeletions>>) -> Self {
        Self {
            deps,
            work_watchers,
            pending_deletions: BTreeSet::new(),
            known_clusters: KnownKeys::default(),
            clusters: HashMap::new(),
            deleted_clusters: BTreeSet::new(),
            known_works: KnownKeys::default(),
            started: Timestamp::now(),
            round_in_flight: false,
            cursor: ClusterName::default(),
        }
    }

    /// Returns whether each agent is connected, and since when. Omits agents that disconnected less
    /// than `away_after` ago. One that an earlier hub has seen connected has been away since the start.
    fn agents(&self) -> BTreeMap<ClusterName, (bool, Timestamp)> {
        let now = Timestamp::now();
        let grace = self.deps.settings.away_after;
        let Some(agents) = &self.deps.agents else {
            return BTreeMap::new();
        };
        let settled = |connected: bool, since: Timestamp| {
            let elapsed = Duration::try_from(now.duration_since(since));
            connected || elapsed.unwrap_or_default() >= grace
        };
        let agents = agents.borrow();
        let seen = (agents.iter()).map(|(name, agent)| (name, (agent.connected, agent.since)));
        let lost = self.clusters.iter().filter(|(name, cluster)| {
            let reason = cluster.available.as_ref().map(|it| &*it.reason);
            reason == Some(names::REASON_AGENT_CONNECTED) && !agents.contains_key(*name)
        });
        let all = seen.chain(lost.map(|(name, _)| (name, (false, self.started))));
        all.filter(|(_, (connected, since))| settled(*connected, *since))
            .map(|(name, state)| (name.clone(), state))
            .collect()
    }

    /// Returns the clusters whose agents may never clean up their works.
    fn departures(&self) -> BTreeMap<ClusterName, Departure> {
        let agents = self.agents();
        let connected = |cluster: &str| agents.get(cluster).is_some_and(|(online, _)| *online);
        let mut all = BTreeMap::new();
        for (cluster, (is_connected, since)) in &agents {
            if !is_connected {
                all.insert(cluster.clone(), Departure::Offline(*since));
            }
        }
        for (name, cluster) in &self.clusters {
            if connected(name) && cluster.abandoned != Some(AbandonReason::Annotated) {
                continue; // its agent will clean up
            }
            if let Some(cause) = cluster.abandoned {
                all.insert(name.clone(), Departure::Abandoned(cause));
            } else if let Some(since) = cluster.offline_since {
                all.entry(name.clone()).or_insert(Departure::Offline(since));
            }
        }
        for name in self.deleted_clusters.iter().filter(|name| !connected(name)) {
            all.insert(name.clone(), Departure::Abandoned(AbandonReason::Deleted));
        }
        let report_after = self.deps.settings.away_after;
        for name in &self.pending_deletions {
            if !self.clusters.contains_key(name) && !connected(name) {
                all.entry(name.clone())
                    .or_insert(Departure::Unregistered { report_after });
            }
        }
        all
    }

    /// Returns updates for the ManagedCluster conditions that disagree with agent presence.
    fn availability_updates(&self) -> Vec<AvailabilityUpdate> {
        let agents = self.agents();
        let outdated = agents.iter().filter_map(|(name, (connected, since))| {
            let cluster = self.clusters.get(name)?;
            let awaits_heartbeat = cluster.has_joined && *connected && cluster.available.is_none();
            if cluster.externally_managed || awaits_heartbeat {
                return None;
            }
            let condition = availability(cluster.available.as_deref(), *connected, *since)?;
            Some(AvailabilityUpdate {
                cluster: name.clone(),
                condition,
            })
        });
        outdated.take(CLUSTERS_PER_ROUND).collect()
    }

    /// Fetches the pending deletions, then starts a round.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let mut queries = Vec::new();
        for recipient in &self.work_watchers {
            queries.push(timeout(QUERY_TIMEOUT, recipient.send(ListPendingDeletions)));
        }
        ctx.spawn(
            join_all(queries)
                .into_actor(self)
                .map(|replies, actor, ctx| {
                    actor.pending_deletions.clear();
                    for reply in replies {
                        if let Ok(Ok(pending)) = reply {
                            actor.pending_deletions.extend(pending.clusters);
                        } else {
                            debug!("failed to list pending deletions, retrying next round");
                        }
                    }
                    actor.start_round(ctx);
                }),
        );
    }

    /// Starts a round for the next clusters, unless one is running.
    fn start_round(&mut self, ctx: &mut Context<Self>) {
        if self.round_in_flight || !self.known_clusters.synced {
            return;
        }
        let all = self.departures();
        let clusters = next_round(&all, &self.cursor);
        let labelled = self.known_works.all.iter().take(WORKS_PER_ROUND);
        let labelled: Vec<ObjectName> = labelled.cloned().collect();
        let availability_updates = self.availability_updates();
        if clusters.is_empty() && labelled.is_empty() && availability_updates.is_empty() {
            return;
        }
        self.cursor = clusters
            .last()
            .map_or_else(ClusterName::default, |(name, _)| name.clone());
        self.round_in_flight = true;
        let task = self.deps.io.run(run_round(Round {
            client: with_outlines(&self.deps.client),
            events: self.deps.events.clone(),
            grace: self.deps.settings.abandon_after,
            clusters,
            labelled,
            availability_updates,
        }));
        ctx.spawn(task.into_actor(self).map(|result, actor, _| {
            actor.round_in_flight = false;
            match result {
                Ok(empty) => {
                    // A deleted cluster gets no new works.
                    for cluster in empty {
                        actor.deleted_clusters.remove(&cluster);
                    }
                }
                Err(error) => debug!(%error, "failed to check departed clusters"),
            }
        }));
    }

    fn cluster_changed(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::Watch(WatchEvent::Listing) => self.known_clusters.begin_list(),
            ClusterEvent::Watch(WatchEvent::Item(cluster) | WatchEvent::Changed(cluster)) => {
                self.known_clusters.insert(&cluster.name);
                self.deleted_clusters.remove(&cluster.name);
                self.clusters.insert(cluster.name.clone(), cluster);
            }
            ClusterEvent::Watch(WatchEvent::Gone(cluster)) => {
                self.known_clusters.remove(&cluster.name);
                self.cluster_deleted(cluster.name);
            }
            ClusterEvent::Watch(WatchEvent::Listed) => {
                for name in self.known_clusters.finish_list() {
                    self.cluster_deleted(name);
                }
            }
            // The router logs this. Presence and work labels still apply.
            ClusterEvent::Unreadable(_) => self.known_clusters.synced = true,
        }
    }

    fn work_changed(&mut self, work: ObjectName, cause: Option<AbandonReason>) {
        if cause == Some(AbandonReason::Labelled) {
            self.known_works.insert(&work);
            return;
        }
        self.known_works.remove(&work);
        if cause == Some(AbandonReason::Deleted)
            && !self.clusters.contains_key(work.namespace.as_str())
        {
            remember(&mut self.deleted_clusters, work.namespace.into());
        }
    }

    fn cluster_deleted(&mut self, name: ClusterName) {
        self.clusters.remove(&name);
        remember(&mut self.deleted_clusters, name);
    }
}

/// Returns the next clusters after `cursor`, wrapping around at the end.
fn next_round(
    all: &BTreeMap<ClusterName, Departure>,
    cursor: &str,
) -> Vec<(ClusterName, Departure)> {
    let (before, after): (Vec<_>, Vec<_>) =
        all.iter().partition(|(name, _)| name.as_str() <= cursor);
    let round = after.into_iter().chain(before).take(CLUSTERS_PER_ROUND);
    round
        .map(|(name, departure)| (name.clone(), *departure))
        .collect()
}

fn remember(deleted_clusters: &mut BTreeSet<ClusterName>, name: ClusterName) {
    deleted_clusters.insert(name);
    if deleted_clusters.len() > MAX_DELETED_CLUSTERS {
        deleted_clusters.pop_first();
    }
}

impl Actor for Departures {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let clusters = watch_clusters(&self.deps, "departures/managedclusters");
        ctx.add_stream(clusters.map(Event::Cluster));
        let works: Api<WorkView> = Api::all(with_outlines(&self.deps.client));
        let labelled = watcher::Config::default().labels(names::ABANDONED);
        let stream = self.deps.health.stream("departures/manifestworks");
        let name = |work: WorkView| {
            let deleting = work.metadata.deletion_timestamp.is_some();
            let cause = AbandonReason::from_label(&work.metadata).filter(|_| deleting);
            (ObjectName::from_meta(&work.metadata), cause)
        };
        ctx.add_stream(watch(&self.deps.io, works, labelled, stream, name).map(Event::Work));
        ctx.run_interval(self.deps.settings.departures_interval, Self::tick);
    }
}

impl Supervised for Departures {
    fn restarting(&mut self, _: &mut Self::Context) {
        let mut fresh = Self::new(self.deps.clone(), self.work_watchers.clone());
        fresh.known_clusters.all = std::mem::take(&mut self.known_clusters.all);
        fresh.deleted_clusters = std::mem::take(&mut self.deleted_clusters);
        *self = fresh;
    }
}

impl StreamHandler<Event> for Departures {
    fn handle(&mut self, event: Event, _: &mut Self::Context) {
        match event {
            Event::Cluster(event) => self.cluster_changed(event),
            Event::Work(WatchEvent::Listing) => self.known_works.begin_list(),
            Event::Work(WatchEvent::Item((work, cause)) | WatchEvent::Changed((work, cause))) => {
                self.work_changed(work, cause);
            }
            Event::Work(WatchEvent::Gone((work, _))) => self.known_works.remove(&work),
            Event::Work(WatchEvent::Listed) => {
                self.known_works.finish_list();
            }
        }
    }

    /// Keeps the actor running, unlike the default. The streams end only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for Departures {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let all = self.departures();
        let is_offline = |departure: &&Departure| !matches!(departure, Departure::Abandoned(_));
        let away = all.values().filter(is_offline).count();
        Snapshot::of(&DeparturesSnapshot {
            away,
            given_up: all.len() - away,
            labelled_works: self.known_works.all.len(),
        })
    }
}

impl Handler<Stop> for Departures {
    type Result = ();

    /// Stops immediately. An interrupted round is repeated after the next start.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_cycle_through_all_offline_clusters() {
        let away = Departure::Offline(Timestamp::UNIX_EPOCH);
        let all: BTreeMap<ClusterName, Departure> = (0..250)
            .map(|n| (format!("c{n:03}").into(), away))
            .collect();
        let mut cursor = String::new();
        let mut seen = Vec::new();
        for _ in 0..5 {
            let round = next_round(&all, &cursor);
            assert_eq!(round.len(), CLUSTERS_PER_ROUND);
            cursor = round.last().unwrap().0.to_string();
            seen.extend(round.into_iter().map(|(name, _)| name));
        }
        let first: BTreeSet<&ClusterName> = seen[..250].iter().collect();
        assert_eq!(first.len(), 250, "no cluster repeats within a cycle");
        assert_eq!(seen[..250], seen[250..]);
        let few: BTreeMap<ClusterName, Departure> = [("c1".into(), away)].into();
        assert_eq!(next_round(&few, "c1").len(), 1);
    }

    #[test]
    fn the_set_of_deleted_clusters_is_bounded() {
        let mut deleted_clusters = BTreeSet::new();
        for n in 0..MAX_DELETED_CLUSTERS + 7 {
            remember(&mut deleted_clusters, format!("c{n:06}").into());
        }
        assert_eq!(
            (deleted_clusters.len(), deleted_clusters.contains("c000006")),
            (MAX_DELETED_CLUSTERS, false)
        );
    }
}
