//! `RuleSupervisor`: keeps the watches and routes of a cluster in line with its rules.
//!
//! ```text
//!  RulesChanged ─► debounce ─┐                       ┌─► SetRoutes         to each EventQueue
//!  CrdChanged ───► 1 s ──────┼─► discovery ─► plan ──┼─► SetAreas          to WatchSupervisor
//!  heartbeat ────────────────┘                       └─► RestartInformers  (watch.restart)
//!
//!  AreaCoverageChanged, SinkStatusChanged ─► rule statuses, once a second
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, MessageResult,
    ResponseActFuture, StreamHandler, Supervised, WrapFuture,
};
use futures::StreamExt;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Api;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher;
use muster_api::conditions;
use muster_api::constants::WATCH_RULE_READY;
use muster_informers::{AreaCoverageChanged, SetAreas};
use muster_runtime::events::{AGENT_COMPONENT, Recorder, Reporter};
use muster_runtime::supervision::{Snapshot, Stop, Timer};
use muster_runtime::watching::watch;
use muster_watchrules::debouncer::{self, Debouncer};
use muster_watchrules::watch_rules::RuleSnapshot;
use serde::Serialize;
use tokio::time::Instant;
use tracing::{debug, info};

use crate::area_subscriptions::{AreaSubscriptions, Change};
use crate::config::{ClusterDeps, RuleSettings, RulesDeps};
use crate::event_queue::{QueueDeps, SinkStatusChanged};
use crate::informer_commands::InformerCommands;
use crate::planner::{Planned, Planner};
use crate::request::with_timeout;
use crate::rule_slot::{RuleReceiver, Rules, RulesChanged, SlotFilled};
use crate::running_sinks::Sinks;
use crate::sink_routes::SetRoutes;
use crate::status_writer::{self, ClusterFacts, StatusWriter};
use crate::supervisor_state::{Action, Input, State, Trigger};
use crate::{discovery, metrics};

/// A new CRD is served a moment after it is created, and a chart installs several.
const CRD_DELAY: Duration = Duration::from_secs(1);
/// How often rule statuses are updated and refused commands are retried.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The snapshot of a rule supervisor.
#[derive(Debug, Clone, Serialize)]
pub struct RuleSupervisorState {
    /// Revision of the rules in the current plan.
    pub revision: u64,
    /// The subscribed areas.
    pub areas: Vec<String>,
    /// Number of types with an open watch.
    pub types: usize,
    /// Rules with unresolved resources, each with its first reason.
    pub unresolved: BTreeMap<String, String>,
    /// The rules that are not ready, each with the reason in its status.
    pub not_ready: BTreeMap<String, String>,
    /// The error of the last discovery, if it failed.
    pub discovery: Option<String>,
    /// Number of plans that added or removed areas.
    pub updates: u64,
}

/// A CRD was created, updated or deleted.
#[derive(Debug)]
struct CrdChanged;

/// Plans the watches of a cluster's rules and supervises the queues of its sinks.
pub(crate) struct RuleSupervisor {
    deps: ClusterDeps,
    settings: RuleSettings,
    state: State,
    slot: RuleReceiver,
    /// The newest rules. Statuses use these.
    rules: Arc<Rules>,
    debouncer: Debouncer,
    /// The newest rules that passed the debouncer. Plans use these, whatever their trigger.
    debounced: Option<Arc<RuleSnapshot>>,
    planner: Planner,
    planned: Option<Planned>,
    subscriptions: AreaSubscriptions,
    informers: InformerCommands,
    sinks: Sinks,
    statuses: StatusWriter,
    events: Recorder,
    discovery_retry: Timer,
    crd_timer: Timer,
    /// The time of the last plan, until all its watches have synced.
    opening_since: Option<Instant>,
    updates: u64,
}

impl RuleSupervisor {
    pub(crate) fn new(deps: ClusterDeps, rules: RulesDeps, slot: RuleReceiver) -> Self {
        let reporter = Reporter {
            component: AGENT_COMPONENT,
            prunes: false,
        };
        Self {
            state: State::Starting,
            slot,
            rules: Arc::default(),
            debouncer: Debouncer::new(rules.settings.debounce, rules.settings.debounce_max),
            debounced: None,
            planner: Planner::new(&rules),
            planned: None,
            subscriptions: AreaSubscriptions::default(),
            informers: InformerCommands::new(
                deps.supervisor.clone().recipient(),
                deps.supervisor.clone().recipient(),
            ),
            sinks: Sinks::new(rules.sinks),
            statuses: StatusWriter::default(),
            events: Recorder::start(&deps.io, deps.client.clone(), reporter),
            discovery_retry: Timer::default(),
            crd_timer: Timer::default(),
            opening_since: None,
            updates: 0,
            settings: rules.settings,
            deps,
        }
    }

    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        let (state, actions) = self.state.step(input);
        self.state = state;
        for action in actions {
            match action {
                Action::Discover(trigger) => self.discover(trigger, ctx),
                Action::Plan(trigger) => self.plan(trigger, ctx),
            }
        }
    }

    fn start_sinks(&self, ctx: &mut Context<Self>) {
        let restore = self
            .sinks
            .restore(self.settings.data_dir.clone(), self.deps.cluster.clone());
        let restore = self.deps.io.run(restore).into_actor(self);
        ctx.spawn(restore.map(|restored, actor, ctx| {
            if actor.state == State::Stopping {
                return;
            }
            let deps = QueueDeps {
                cluster: actor.deps.cluster.as_str().into(),
                room: actor.settings.room,
                reader: Arc::new(actor.deps.client.clone()),
                io: actor.deps.io.clone(),
                health: actor.deps.health.clone(),
                supervisor: ctx.address().recipient(),
            };
            for (name, restored) in restored.unwrap_or_default() {
                actor
                    .sinks
                    .start(&name, restored, deps.clone(), &actor.deps.registry);
            }
            actor.step(Input::SinksRestored, ctx);
        }));
    }

    fn receive_rules(&mut self, ctx: &mut Context<Self>) {
        let Some(RulesChanged(rules)) = self.slot.take() else {
            return;
        };
        let previous = std::mem::replace(&mut self.rules, rules);
        if previous.revision() != self.rules.revision() {
            self.debounce(debouncer::Input::Changed, ctx);
        }
    }

    fn debounce(&mut self, input: debouncer::Input, ctx: &mut Context<Self>) {
        match self.debouncer.step(input, Instant::now().into_std()) {
            Some(debouncer::Action::Fire) => {
                self.debounced = self.rules.compiled.snapshot();
                self.step(Input::PlanRequested(Trigger::Rules), ctx);
            }
            Some(debouncer::Action::StartTimer(delay)) => {
                ctx.run_later(delay, |actor, ctx| {
                    actor.debounce(debouncer::Input::TimerExpired, ctx);
                });
            }
            None => {}
        }
    }

    fn discover(&self, trigger: Trigger, ctx: &mut Context<Self>) {
        let (client, timeout) = (self.deps.client.clone(), self.settings.discovery_limit);
        let scan = async move { with_timeout(timeout, discovery::scan(&client)).await };
        let scan = self.deps.io.run(scan).into_actor(self);
        ctx.spawn(scan.map(move |scan, actor, ctx| {
            let scan = scan.unwrap_or_else(|error| Err(error.into()));
            if scan.is_err() {
                metrics::update("error", trigger.label());
            }
            actor.discovery_retry.cancel(ctx);
            if let Some(delay) = actor.planner.discovered(&actor.deps.cluster, scan) {
                actor.discovery_retry.set(ctx, delay, |actor, ctx| {
                    actor.step(Input::PlanRequested(Trigger::Discovery), ctx);
                });
            }
            actor.step(Input::DiscoveryFinished, ctx);
        }));
    }

    fn plan(&mut self, trigger: Trigger, ctx: &Context<Self>) {
        // The first plan does not wait for the debouncer.
        if self.debouncer.is_idle() || self.debounced.is_none() {
            self.debounced = self.rules.compiled.snapshot();
        }
        let started = Instant::now();
        let Some(planned) = self
            .debounced
            .clone()
            .and_then(|rules| self.planner.plan(rules))
        else {
            return;
        };
        let revision = planned.rules.revision;
        let is_partial = planned
            .plan
            .rules
            .values()
            .any(|part| !part.unresolved.is_empty());
        metrics::unresolved(&self.deps.cluster, &planned.plan);
        let previous = self.planned.replace(planned);
        let change = self.update_routes(ctx);
        if change == Change::Areas {
            self.updates += 1;
            self.opening_since = Some(started);
            // A plan with any trigger may be the first to see new rules.
            let rules_changed = previous.is_some_and(|old| old.rules.revision != revision);
            if self.settings.wholesale && rules_changed && self.subscriptions.len() > 0 {
                self.informers.restart();
            }
        }
        self.send_commands();
        metrics::types(&self.deps.cluster, self.subscriptions.watched_types());
        let result = match change {
            Change::None if self.planner.discovery_error().is_some() => return, // already counted
            Change::None => "noop",
            Change::Routes => "routed",
            Change::Areas if is_partial => "partial",
            Change::Areas => "applied",
        };
        metrics::update(result, trigger.label());
        if change != Change::None {
            info!(
                cluster = self.deps.cluster.as_str(),
                revision,
                areas = self.subscriptions.len(),
                trigger = trigger.label(),
                changed = ?change,
                "applied watch plan"
            );
        }
    }

    /// Routes the plan around refused watches and queues the resulting commands. It queues them even
    /// if nothing changed, which repairs a command that its recipient lost in a panic.
    fn update_routes(&mut self, ctx: &Context<Self>) -> Change {
        let Some(planned) = &self.planned else {
            return Change::None;
        };
        let refused = self.subscriptions.refused();
        let routes = planned.plan.routes(
            &planned.rules,
            |sink| self.sinks.mailbox(sink).is_some(),
            |stream| refused.contains(stream),
        );
        let mailbox = |sink: &str| self.sinks.mailbox(sink).cloned();
        let change = self.subscriptions.update(&planned.plan, routes, mailbox);
        let rules = planned.rules.rules.keys().map(ToString::to_string);
        let observed = self.rules.observed.keys();
        let unplanned = observed.filter(|name| !planned.rules.rules.contains_key(*name));
        self.sinks.set_routes(SetRoutes {
            routers: self.subscriptions.routers(),
            catalog: Arc::clone(&planned.catalog),
            catalog_settled: planned.catalog_settled,
            rules: Arc::new(rules.collect()),
            snapshot: Arc::clone(&planned.rules),
            unplanned: unplanned.map(|name| name.namespace.clone()).collect(),
            exclusions: Arc::clone(&planned.exclusions),
            relist: false,
        });
        self.update_areas(ctx);
        change
    }

    fn update_areas(&mut self, ctx: &Context<Self>) {
        self.informers.set_areas(SetAreas {
            areas: self.subscriptions.for_informers(),
            subscriber: ctx.address().recipient(),
        });
    }

    /// Sends the queued commands. Queues go first: they must know a router before it sends to them.
    fn send_commands(&mut self) {
        let accepted = [self.sinks.flush(), self.informers.flush()];
        if accepted.contains(&false) {
            debug!(
                cluster = self.deps.cluster.as_str(),
                "command refused, retrying"
            );
        }
    }

    fn write_statuses(&mut self, ctx: &mut Context<Self>) {
        let plan = self.planned.as_ref().map(|planned| &planned.plan);
        let coverage = plan.map(|plan| self.subscriptions.coverage(plan));
        let facts = ClusterFacts {
            plan,
            sinks: &self.sinks,
            discovery: self.planner.discovery_error(),
            coverage: &coverage.unwrap_or_default(),
        };
        let writes = self.statuses.take_due(&self.rules, &facts);
        if writes.is_empty() {
            return;
        }
        let write = status_writer::write(self.deps.client.clone(), self.events.clone(), writes);
        let write = self.deps.io.run(write).into_actor(self);
        ctx.spawn(write.map(|failed, actor, _| actor.statuses.finish(failed.unwrap_or_default())));
    }

    fn heartbeat(&mut self, ctx: &mut Context<Self>) {
        debug!(
            cluster = self.deps.cluster.as_str(),
            areas = self.subscriptions.len(),
            revision = self.planned_revision(),
            "rule watch heartbeat"
        );
        if self.sinks.all_started() {
            self.step(Input::PlanRequested(Trigger::Heartbeat), ctx);
        } else {
            self.start_sinks(ctx);
        }
    }

    fn planned_revision(&self) -> u64 {
        self.planned
            .as_ref()
            .map_or(0, |planned| planned.rules.revision)
    }

    fn watch_crds(&self, ctx: &mut Context<Self>) {
        let deps = &self.deps;
        let health = deps
            .health
            .optional_stream(format!("{} CRDs", deps.cluster));
        let api: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(deps.client.clone());
        let crds = watch(&deps.io, api, watcher::Config::default(), health, |_| ());
        ctx.add_stream(crds.map(|_| CrdChanged));
    }
}

impl Actor for RuleSupervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.start_sinks(ctx);
        self.watch_crds(ctx);
        ctx.run_interval(self.settings.heartbeat, Self::heartbeat);
        ctx.run_interval(TICK_INTERVAL, |actor, ctx| {
            actor.receive_rules(ctx);
            actor.send_commands();
            actor.write_statuses(ctx);
        });
        self.receive_rules(ctx);
    }
}

impl Supervised for RuleSupervisor {
    fn restarting(&mut self, _: &mut Self::Context) {
        // Rules, subscriptions and queues stay. The next plan repairs any difference between them.
        self.state = State::Starting;
        self.debouncer.reset();
        self.statuses = StatusWriter::default();
    }
}

impl Handler<SlotFilled> for RuleSupervisor {
    type Result = ();

    fn handle(&mut self, _: SlotFilled, ctx: &mut Self::Context) {
        if let Some(delay) = self.slot.cooldown() {
            ctx.run_later(delay, Self::receive_rules);
        } else {
            self.receive_rules(ctx);
        }
    }
}

impl Handler<AreaCoverageChanged> for RuleSupervisor {
    type Result = ();

    fn handle(&mut self, coverage: AreaCoverageChanged, ctx: &mut Self::Context) {
        let refused = self.subscriptions.refused();
        self.subscriptions.set_coverage(coverage.0);
        if self.subscriptions.refused() != refused {
            self.update_routes(ctx);
            self.send_commands();
        }
        metrics::types(&self.deps.cluster, self.subscriptions.watched_types());
        if let Some(since) = self
            .opening_since
            .take_if(|_| !self.subscriptions.is_opening())
        {
            metrics::update_took(since.elapsed());
        }
    }
}

impl Handler<SinkStatusChanged> for RuleSupervisor {
    type Result = ();

    fn handle(&mut self, changed: SinkStatusChanged, _: &mut Self::Context) {
        self.sinks.set_status(&changed.sink, changed.status);
    }
}

impl StreamHandler<CrdChanged> for RuleSupervisor {
    fn handle(&mut self, _: CrdChanged, ctx: &mut Self::Context) {
        if !self.crd_timer.is_set() {
            self.crd_timer.set(ctx, CRD_DELAY, |actor, ctx| {
                actor.step(Input::PlanRequested(Trigger::Discovery), ctx);
            });
        }
    }

    /// The stream ends only with the runtime. The default would stop this actor.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for RuleSupervisor {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let parts = self.planned.iter().flat_map(|planned| &planned.plan.rules);
        let unresolved = parts.filter_map(|(name, part)| {
            let first = part.unresolved.first()?;
            let reason = format!("{}: {}", first.resource, first.message);
            Some((name.to_string(), reason))
        });
        let not_ready = self.rules.observed.iter().filter_map(|(name, rule)| {
            let ready = conditions::find(&rule.status.conditions, WATCH_RULE_READY)?;
            let reason = format!("{}: {}", ready.reason, ready.message);
            (ready.status != conditions::TRUE).then(|| (name.to_string(), reason))
        });
        let routers = self.subscriptions.routers();
        Snapshot::of(&RuleSupervisorState {
            revision: self.planned_revision(),
            areas: routers.keys().map(ToString::to_string).collect(),
            types: self.subscriptions.watched_types(),
            unresolved: unresolved.collect(),
            not_ready: not_ready.collect(),
            discovery: self.planner.discovery_error().map(str::to_owned),
            updates: self.updates,
        })
    }
}

/// Unsubscribes from all areas, then flushes and stops the queues.
impl Handler<Stop> for RuleSupervisor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) -> Self::Result {
        self.step(Input::Stop, ctx);
        // The queues keep their routes: removing an area would erase it from the state files.
        self.subscriptions.clear();
        self.update_areas(ctx);
        self.send_commands();
        Box::pin(self.sinks.stop().into_actor(self).map(|(), actor, ctx| {
            metrics::types(&actor.deps.cluster, 0);
            ctx.stop();
        }))
    }
}
