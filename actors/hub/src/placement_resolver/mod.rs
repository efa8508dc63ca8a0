//! Resolves placements on a hub that has no scheduler.
//!
//! Watches ManagedClusters, Placements and PlacementDecisions. On each change, it evaluates the
//! affected placements with [`muster_fleet::placement`] and updates their decisions and status. All
//! state comes from the API, so a restart loses nothing.
//!
//! On an embedded hub, it also maintains the ManagedClusterSets and their bindings.

mod cluster_sets;
mod decision_plan;
mod pause;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    SpawnHandle, StreamHandler, Supervised, WrapFuture,
};
use futures::StreamExt;
use jiff::Timestamp;
use kube::runtime::watcher;
use kube::{Api, Resource, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_fleet::placement::{
    ClusterFacts, balances, date_taints, has_other_scheduler, next_expiry,
};
use muster_fleet::teams::TeamRules;
use muster_kubeclient::api_text;
use muster_runtime::supervision::{Backoff, BackoffPolicy, IoError, Registry, Snapshot, Stop};
use muster_runtime::watching::{WatchEvent, watch};
use muster_workqueue::Coalescer;
use serde::Serialize;
use tokio::time::Instant;
use tracing::warn;

use self::cluster_sets::ClusterSets;
use self::decision_plan::{DecisionPlan, decide, is_current};
use self::pause::{FleetChanges, Pause};
use crate::teams::watch_teams;
use crate::views::ObjectName;
use crate::{HubDeps, Teams};

/// The mailbox carries only queries. Watch events arrive through streams.
const MAILBOX_CAPACITY: usize = 16;
/// Batches a burst of events, such as at startup, into one reconcile.
const BATCH_WINDOW: Duration = Duration::from_millis(5);
/// Maximum placements that are written at once. A new cluster can change all of them.
const MAX_IN_FLIGHT: usize = 32;
/// Counting the clusters of the sets takes a pass over the fleet, so it is done at most this often.
const SETS_INTERVAL: Duration = Duration::from_secs(1);
/// The timer for a toleration is set again after this long, in case the wall clock has jumped.
const MAX_EXPIRY_WAIT: Duration = Duration::from_secs(3600);

/// A write failed.
#[derive(Debug, thiserror::Error)]
enum ResolveError {
    /// The API server rejected the request or was unreachable.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The task panicked or was cancelled.
    #[error(transparent)]
    Io(#[from] IoError),
}

impl ResolveError {
    fn text(&self) -> String {
        match self {
            Self::Api(error) => api_text::text(error),
            Self::Io(error) => error.to_string(),
        }
    }
}

/// An event from one of the resolver's watches.
#[derive(Debug)]
enum Event {
    Cluster(WatchEvent<ManagedCluster>),
    Placement(WatchEvent<Placement>),
    Decision(WatchEvent<PlacementDecision>),
    Set(WatchEvent<ManagedClusterSet>),
    Binding(WatchEvent<ManagedClusterSetBinding>),
    Teams(Arc<TeamRules>),
}

/// The resolver's snapshot.
#[derive(Debug, Serialize)]
struct ResolverSnapshot {
    clusters: usize,
    placements: usize,
    waiting: usize,
    synced: bool,
}

/// Writes the decisions and status of Placements on a hub that has no scheduler.
#[derive(Debug)]
pub struct PlacementResolver {
    deps: HubDeps,
    clusters: BTreeMap<String, ClusterFacts>,
    sets: ClusterSets,
    teams: Arc<TeamRules>,
    placements: HashMap<ObjectName, Placement>,
    /// Decisions by placement and by name.
    decisions: HashMap<ObjectName, BTreeMap<String, PlacementDecision>>,
    placement_by_decision: HashMap<ObjectName, ObjectName>,
    /// Whether clusters, placements, decisions and teams have been listed, in that order.
    synced: [bool; 4],
    /// Placements to reconcile, oldest first.
    waiting: Coalescer<ObjectName, ()>,
    /// Placements that are being written.
    in_flight: HashSet<ObjectName>,
    pauses: HashMap<ObjectName, Pause>,
    /// The timers of placements with a toleration that will expire.
    expiries: HashMap<ObjectName, SpawnHandle>,
    fleet_changes: FleetChanges,
    backoffs: HashMap<ObjectName, Backoff>,
    scheduled: bool,
}

impl PlacementResolver {
    /// Starts the resolver on the current arbiter.
    pub fn start(deps: HubDeps) -> Addr<Self> {
        let registry: Registry = deps.registry.clone();
        registry.start("PlacementResolver", "hub", Self::new(deps))
    }

    fn new(deps: HubDeps) -> Self {
        Self {
            deps,
            clusters: BTreeMap::new(),
            sets: ClusterSets::default(),
            teams: Arc::default(),
            placements: HashMap::new(),
            decisions: HashMap::new(),
            placement_by_decision: HashMap::new(),
            synced: [false; 4],
            waiting: Coalescer::new(),
            in_flight: HashSet::new(),
            pauses: HashMap::new(),
            expiries: HashMap::new(),
            fleet_changes: FleetChanges::new(),
            backoffs: HashMap::new(),
            scheduled: false,
        }
    }

    fn synced(&self) -> bool {
        self.synced.iter().all(|synced| *synced)
    }

    fn cluster_changed(&mut self, cluster: ManagedCluster, ctx: &mut Context<Self>) {
        let (name, sets) = (
            cluster.name_any(),
            self.teams.membership.sets_of(cluster.labels()),
        );
        let mut facts = ClusterFacts::new(cluster, sets);
        let before = self.clusters.get(&name);
        let taints = before.map_or(&[][..], |it| &it.taints);
        date_taints(&mut facts.taints, taints, Timestamp::now());
        if before != Some(&facts) {
            self.clusters.insert(name, facts);
            self.fleet_changed(ctx);
        }
    }

    fn fleet_changed(&mut self, ctx: &mut Context<Self>) {
        if let Some(delay) = self.fleet_changes.add() {
            ctx.run_later(delay, |actor, ctx| {
                actor.fleet_changes.clear();
                actor.requeue_all();
                actor.schedule_reconcile(ctx);
            });
        }
    }

    fn teams_changed(&mut self, teams: Arc<TeamRules>) {
        for cluster in self.clusters.values_mut() {
            cluster.sets = teams.membership.sets_of(&cluster.labels);
        }
        (self.teams, self.synced[3]) = (teams, true);
        self.requeue_all();
    }

    fn reconcile_sets(&mut self, ctx: &mut Context<Self>) {
        let is_synced = self.synced() && self.sets.sets.synced && self.sets.bindings.synced;
        if !self.sets.dirty || self.sets.in_flight || !is_synced {
            return;
        }
        (self.sets.dirty, self.sets.in_flight) = (false, true);
        let (writes, client) = (
            self.sets.plan(&self.teams.membership, &self.clusters),
            self.deps.client.clone(),
        );
        let task = self.deps.io.run(async move {
            let mut result = Ok(());
            for write in writes {
                result = result.and(Box::pin(write.send(client.clone())).await);
            }
            result
        });
        let done = async move { Ok::<_, ResolveError>(task.await??) };
        ctx.spawn(done.into_actor(self).map(|result, actor, _| {
            actor.sets.in_flight = false;
            if let Err(error) = result {
                warn!(
                    error = error.text(),
                    "failed to write cluster sets, retrying"
                );
                actor.sets.dirty = true;
            }
        }));
    }

    fn requeue_all(&mut self) {
        self.sets.dirty = true;
        for id in self.placements.keys() {
            self.waiting.push(id.clone(), ());
        }
    }

    fn placement_changed(&mut self, placement: Placement) {
        let id = ObjectName::from_meta(&placement.metadata);
        self.waiting.push(id.clone(), ());
        self.placements.insert(id, placement);
    }

    fn decision_changed(&mut self, decision: PlacementDecision) {
        self.decision_deleted(&decision); // it may belong to another placement now

        let id = ObjectName::from_meta(&decision.metadata);
        let labels = decision.metadata.labels.as_ref();
        let Some(placement) = labels.and_then(|labels| labels.get(names::PLACEMENT_LABEL)) else {
            return;
        };
        let placement = ObjectName {
            namespace: id.namespace.clone(),
            name: placement.clone(),
        };
        self.placement_by_decision
            .insert(id.clone(), placement.clone());
        self.waiting.push(placement.clone(), ());
        self.decisions
            .entry(placement)
            .or_default()
            .insert(id.name, decision);
    }

    fn decision_deleted(&mut self, decision: &PlacementDecision) {
        let id = ObjectName::from_meta(&decision.metadata);
        let Some(placement) = self.placement_by_decision.remove(&id) else {
            return;
        };
        if let Some(decisions) = self.decisions.get_mut(&placement) {
            decisions.remove(&id.name);
            if decisions.is_empty() {
                self.decisions.remove(&placement);
            }
        }
        self.waiting.push(placement, ());
    }

    /// Schedules a reconcile of the waiting placements.
    fn schedule_reconcile(&mut self, ctx: &mut Context<Self>) {
        if !self.scheduled && self.synced() && !self.waiting.is_empty() {
            self.scheduled = true;
            ctx.run_later(BATCH_WINDOW, |actor, ctx| {
                actor.scheduled = false;
                actor.reconcile(ctx);
            });
        }
    }

    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        if !self.synced() {
            return; // a relist has begun; its end schedules another reconcile
        }
        for _ in 0..self.waiting.len() {
            if self.in_flight.len() >= MAX_IN_FLIGHT {
                break; // the next response schedules another reconcile
            }
            let Some((id, ())) = self.waiting.pop() else {
                break;
            };
            if self.in_flight.contains(&id) || self.is_paused(&id) {
                self.waiting.push(id, ()); // reconciled when its writes and its pause are over
                continue;
            }
            let started = Instant::now();
            let existing = self.decisions.get(&id).cloned().unwrap_or_default();
            let now = Timestamp::now();
            self.await_expiry(&id, now, ctx);
            let Some(plan) = self.plan(&id, &existing, now) else {
                self.fleet_changes.found_nothing(started.elapsed());
                continue;
            };
            let large = self.placements.get(&id).and_then(pause::spec_if_large);
            self.in_flight.insert(id.clone());
            let client = self.deps.client.clone();
            let placement = id.clone();
            let task = self.deps.io.run(async move {
                if !existing.is_empty()
                    && !is_current(client.clone(), &placement, &existing).await?
                {
                    return Ok(None); // the event that is on its way requeues the placement
                }
                plan.apply(client, placement.namespace).await?;
                Ok::<_, kube::Error>(large.map(|spec| Pause::after(started.elapsed(), spec)))
            });
            let done = async move { Ok::<_, ResolveError>(task.await??) };
            ctx.spawn(done.into_actor(self).map(move |result, actor, ctx| {
                actor.in_flight.remove(&id);
                match result {
                    Ok(pause) => {
                        actor.backoffs.remove(&id);
                        if let Some(pause) = pause {
                            actor.pause(id, pause, ctx);
                        }
                    }
                    Err(error) => actor.retry_later(id, &error, ctx),
                }
                actor.schedule_reconcile(ctx);
            }));
        }
    }

    /// Reconciles a placement again when one of its tolerations expires.
    fn await_expiry(&mut self, id: &ObjectName, now: Timestamp, ctx: &mut Context<Self>) {
        if let Some(timer) = self.expiries.remove(id) {
            ctx.cancel_future(timer);
        }
        let taints = self.clusters.values().flat_map(|it| &it.taints);
        let placement = self.placements.get(id);
        let Some(expiry) = placement.and_then(|it| next_expiry(&it.spec, taints, now)) else {
            return;
        };
        let delay = expiry.duration_since(now).unsigned_abs();
        let due = id.clone();
        let timer = ctx.run_later(delay.min(MAX_EXPIRY_WAIT), move |actor, ctx| {
            actor.expiries.remove(&due);
            actor.waiting.push(due, ());
            actor.schedule_reconcile(ctx);
        });
        self.expiries.insert(id.clone(), timer);
    }

    fn retry_later(&mut self, id: ObjectName, error: &ResolveError, ctx: &mut Context<Self>) {
        let backoff = self.backoffs.entry(id.clone());
        let delay = backoff
            .or_insert_with(|| Backoff::new(BackoffPolicy::REQUEST))
            .failed();
        let error = error.text();
        warn!(placement = %id, error, ?delay, "failed to write decisions, retrying");
        ctx.run_later(delay, move |actor, ctx| {
            actor.waiting.push(id, ());
            actor.schedule_reconcile(ctx);
        });
    }

    fn pause(&mut self, id: ObjectName, pause: Pause, ctx: &mut Context<Self>) {
        ctx.run_later(pause.remaining(), |actor, ctx| {
            actor.pauses.retain(|_, it| !it.remaining().is_zero());
            actor.schedule_reconcile(ctx);
        });
        self.pauses.insert(id, pause);
    }

    fn is_paused(&self, id: &ObjectName) -> bool {
        let both = self.pauses.get(id).zip(self.placements.get(id));
        both.is_some_and(|(pause, placement)| pause.applies_to(placement))
    }

    /// Returns the writes that a placement needs, or `None` if it is up to date.
    fn plan(
        &self,
        id: &ObjectName,
        existing: &BTreeMap<String, PlacementDecision>,
        now: Timestamp,
    ) -> Option<DecisionPlan> {
        let plan = match self.placements.get(id) {
            Some(placement) if has_other_scheduler(&placement.metadata) => return None,
            Some(placement) if placement.metadata.deletion_timestamp.is_none() => decide(
                placement,
                &self.clusters,
                &self.teams.bindings,
                existing,
                self.uses(id, placement),
                now,
            ),
            // Another scheduler's decisions may be there before their placement.
            _ => {
                let own = existing.values().filter(|decision| {
                    let mut owners = decision.owner_references().iter();
                    owners.any(|it| it.kind == Placement::kind(&()))
                });
                DecisionPlan {
                    deletes: own.map(ResourceExt::name_any).collect(),
                    ..DecisionPlan::default()
                }
            }
        };
        (!plan.is_empty()).then_some(plan)
    }

    /// Counts the other placements of each cluster, if a placement needs that.
    fn uses(&self, id: &ObjectName, placement: &Placement) -> BTreeMap<String, u32> {
        let mut uses = BTreeMap::new();
        if balances(&placement.spec) {
            let others = self.decisions.iter().filter(|(other, _)| *other != id);
            let statuses = others
                .flat_map(|(_, all)| all.values())
                .flat_map(|it| &it.status);
            for decision in statuses.flat_map(|it| &it.decisions) {
                *uses.entry(decision.cluster_name.clone()).or_default() += 1;
            }
        }
        uses
    }
}

impl Actor for PlacementResolver {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let HubDeps {
            client, io, health, ..
        } = &self.deps;
        let all = watcher::Config::default;
        let clusters: Api<ManagedCluster> = Api::all(client.clone());
        let placements: Api<Placement> = Api::all(client.clone());
        let decisions: Api<PlacementDecision> = Api::all(client.clone());
        let stream = |name: &str| health.stream(format!("resolver/{name}"));
        ctx.add_stream(
            watch(io, clusters, all(), stream("managedclusters"), |c| c).map(Event::Cluster),
        );
        ctx.add_stream(
            watch(io, placements, all(), stream("placements"), |p| p).map(Event::Placement),
        );
        ctx.add_stream(
            watch(io, decisions, all(), stream("placementdecisions"), |d| d).map(Event::Decision),
        );
        let settings = &self.deps.settings;
        let teams = Teams {
            executors: false,
            bindings: settings.teams.bindings || settings.cluster_sets,
            ..settings.teams
        };
        ctx.add_stream(watch_teams(&self.deps, "resolver", teams).map(Event::Teams));
        if settings.cluster_sets {
            let (sets, bindings) = (Api::all(client.clone()), Api::all(client.clone()));
            ctx.add_stream(
                watch(io, sets, all(), stream("managedclustersets"), |s| s).map(Event::Set),
            );
            ctx.add_stream(
                watch(
                    io,
                    bindings,
                    all(),
                    stream("managedclustersetbindings"),
                    |b| b,
                )
                .map(Event::Binding),
            );
            ctx.run_interval(SETS_INTERVAL, Self::reconcile_sets);
        }
    }
}

impl Supervised for PlacementResolver {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self::new(self.deps.clone());
    }
}

impl StreamHandler<Event> for PlacementResolver {
    fn handle(&mut self, event: Event, ctx: &mut Self::Context) {
        match event {
            Event::Teams(teams) => self.teams_changed(teams),
            Event::Set(event) => {
                self.sets.sets.apply(event);
                self.sets.dirty = true;
            }
            Event::Binding(event) => {
                self.sets.bindings.apply(event);
                self.sets.dirty = true;
            }
            // A list replaces the cache. Nothing is reconciled until it is complete.
            Event::Cluster(WatchEvent::Listing) => {
                self.synced[0] = false;
                self.clusters.clear();
            }
            Event::Cluster(WatchEvent::Item(c) | WatchEvent::Changed(c)) => {
                self.cluster_changed(c, ctx);
            }
            Event::Cluster(WatchEvent::Gone(c)) => {
                self.clusters.remove(&c.metadata.name.unwrap_or_default());
                self.fleet_changed(ctx);
            }
            Event::Cluster(WatchEvent::Listed) => {
                self.synced[0] = true;
                self.requeue_all();
            }
            Event::Placement(WatchEvent::Listing) => {
                self.synced[1] = false;
                self.placements.clear();
            }
            Event::Placement(WatchEvent::Item(p) | WatchEvent::Changed(p)) => {
                self.placement_changed(p);
            }
            Event::Placement(WatchEvent::Gone(p)) => {
                let id = ObjectName::from_meta(&p.metadata);
                self.placements.remove(&id);
                self.waiting.push(id, ());
            }
            Event::Placement(WatchEvent::Listed) => {
                self.synced[1] = true;
                for id in self.decisions.keys() {
                    self.waiting.push(id.clone(), ());
                }
            }
            Event::Decision(WatchEvent::Listing) => {
                self.synced[2] = false;
                self.decisions.clear();
                self.placement_by_decision.clear();
            }
            Event::Decision(WatchEvent::Item(d) | WatchEvent::Changed(d)) => {
                self.decision_changed(d);
            }
            Event::Decision(WatchEvent::Gone(d)) => self.decision_deleted(&d),
            Event::Decision(WatchEvent::Listed) => {
                self.synced[2] = true;
                self.requeue_all();
            }
        }
        self.schedule_reconcile(ctx);
    }

    /// Keeps the actor running, unlike the default. The streams end only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for PlacementResolver {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&ResolverSnapshot {
            clusters: self.clusters.len(),
            placements: self.placements.len(),
            waiting: self.waiting.len() + self.in_flight.len(),
            synced: self.synced(),
        })
    }
}

impl Handler<Stop> for PlacementResolver {
    type Result = ();

    /// Stops immediately. Interrupted writes are planned again after the next start.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
