//! `RuleStore`: watches and compiles the WatchRules and ClusterWatchRules of a cluster.
//!
//! An invalid rule does not affect the others, and its status names the invalid field. Nothing is
//! published before both kinds are listed, so a start never looks like an empty set of rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, MessageResult, Recipient,
    SpawnHandle, StreamHandler, Supervised, WrapFuture,
};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Namespace;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::rules::{ClusterWatchRule, WatchRule, WatchRuleStatus};
use muster_watchrules::watch_rules::{
    CompiledRule, RuleError, RuleKind, RuleName, compile_cluster_watch_rule, compile_watch_rule,
};
use serde::Serialize;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::ClusterDeps;
use crate::rule_slot::{ObservedRule, RulePublisher, Rules, SlotFilled};
use muster_runtime::spans;
use muster_runtime::supervision::{Snapshot, Stop, tell};
use muster_runtime::watching::{WatchEvent, watch};

/// How often a namespace is read while it is being deleted.
const NAMESPACE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the watches of a namespace may lag behind its end.
const DRAIN_TIME: Duration = Duration::from_secs(10);

/// A rule object, compiled on the watch's worker.
#[derive(Debug)]
struct ParsedRule {
    name: RuleName,
    observed: ObservedRule,
    compiled: Result<CompiledRule, RuleError>,
}

#[derive(Debug)]
struct RuleEvent(RuleKind, WatchEvent<ParsedRule>);

/// The snapshot of a rule store.
#[derive(Debug, Clone, Serialize)]
pub struct RuleStoreReport {
    /// Number of valid rules.
    pub rules: usize,
    /// The invalid rules, each with its error.
    pub wrong: BTreeMap<String, String>,
    /// Grows with each effective change.
    pub revision: u64,
    /// Whether all rules have been listed.
    pub ready: bool,
}

/// Owns the rules of a cluster.
pub(crate) struct RuleStore {
    deps: ClusterDeps,
    /// The items of the lists in progress.
    listing: BTreeMap<RuleKind, Vec<ParsedRule>>,
    publisher: RulePublisher,
    supervisor: Recipient<SlotFilled>,
    streams: Vec<SpawnHandle>,
    /// The deleted rules that last until their namespaces have gone.
    lingering: BTreeMap<RuleName, SpawnHandle>,
}

impl RuleStore {
    pub(crate) const fn new(
        deps: ClusterDeps,
        publisher: RulePublisher,
        supervisor: Recipient<SlotFilled>,
    ) -> Self {
        Self {
            deps,
            listing: BTreeMap::new(),
            publisher,
            supervisor,
            streams: Vec::new(),
            lingering: BTreeMap::new(),
        }
    }

    fn wake_supervisor(&self) {
        // If its mailbox is full, the supervisor finds the rules on its next tick.
        let _ = tell(&self.supervisor, SlotFilled);
    }

    /// Drops a deleted rule. One that goes with its namespace first records the rest of that deletion.
    fn retire(&mut self, name: RuleName, ctx: &mut Context<Self>) {
        let ended = end_of_deletion(self.deps.client.clone(), name.namespace.clone());
        let (ended, own) = (self.deps.io.run(ended).into_actor(self), name.clone());
        let handle = ctx.spawn(ended.map(move |_, actor, _| {
            actor.lingering.remove(&own);
            if actor.publisher.change(|rules| rules.compiled.remove(&own)) {
                actor.wake_supervisor();
            }
        }));
        self.lingering.insert(name, handle);
    }
}

/// Waits while a namespace is being deleted, and then for the last events of its watches.
async fn end_of_deletion(client: Client, namespace: Option<Arc<str>>) {
    let Some(name) = namespace else { return };
    let api = Api::<PartialObjectMeta<Namespace>>::all(client);
    let mut was_terminating = false;
    loop {
        match api.get_opt(&name).await {
            Ok(Some(it)) if it.metadata.deletion_timestamp.is_some() => was_terminating = true,
            Ok(None) => return sleep(DRAIN_TIME).await,
            Err(_) if was_terminating => {}
            Ok(Some(_)) | Err(_) => return,
        }
        sleep(NAMESPACE_INTERVAL).await;
    }
}

/// Stores the observed state of a rule. Returns the compiled rule if it is valid.
fn observe(cluster: &str, rules: &mut Rules, rule: ParsedRule) -> Option<CompiledRule> {
    if let Err(error) = &rule.compiled {
        let _span = spans::rule(&rule.name).entered();

        let previous = rules.observed.get(&rule.name);
        if previous.is_none_or(|previous| previous.error != rule.observed.error) {
            warn!(cluster, %error, "failed to parse rule");
        }
    }
    rules.observed.insert(rule.name, rule.observed.into());
    rule.compiled.ok()
}

/// Replaces all rules of one kind. Returns whether the change is effective.
fn replace_all(cluster: &str, rules: &mut Rules, kind: RuleKind, listed: Vec<ParsedRule>) -> bool {
    rules.observed.retain(|name, _| name.kind() != kind);
    let valid: Vec<_> = listed
        .into_iter()
        .filter_map(|rule| observe(cluster, rules, rule))
        .collect();
    let was_ready = rules.compiled.ready();
    let changed = rules.compiled.replace_all(kind, valid);
    if rules.compiled.ready() && !was_ready {
        info!(cluster, rules = rules.observed.len(), "watch rules listed");
    }
    changed
}

fn parsed<K: ResourceExt>(
    rule: &K,
    status: Option<&WatchRuleStatus>,
    compiled: Result<CompiledRule, RuleError>,
) -> ParsedRule {
    ParsedRule {
        name: RuleName {
            namespace: rule.namespace().map(Into::into),
            name: rule.name_any().into(),
        },
        observed: ObservedRule {
            generation: rule.meta().generation.unwrap_or_default(),
            status: status.cloned().unwrap_or_default(),
            error: compiled.as_ref().err().map(RuleError::fault),
        },
        compiled,
    }
}

impl Actor for RuleStore {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let stream = |kind: &str| {
            self.deps
                .health
                .stream(format!("{} {kind}", self.deps.cluster))
        };
        let config = watcher::Config::default;
        let namespaced = watch(
            &self.deps.io,
            Api::<WatchRule>::all(self.deps.client.clone()),
            config(),
            stream("watch rules"),
            |rule| parsed(&rule, rule.status.as_ref(), compile_watch_rule(&rule)),
        );
        let cluster = watch(
            &self.deps.io,
            Api::<ClusterWatchRule>::all(self.deps.client.clone()),
            config(),
            stream("cluster watch rules"),
            |rule| {
                parsed(
                    &rule,
                    rule.status.as_ref(),
                    compile_cluster_watch_rule(&rule),
                )
            },
        );
        self.streams = vec![
            ctx.add_stream(namespaced.map(|event| RuleEvent(RuleKind::WatchRule, event))),
            ctx.add_stream(cluster.map(|event| RuleEvent(RuleKind::ClusterWatchRule, event))),
        ];
    }
}

impl Supervised for RuleStore {
    fn restarting(&mut self, _: &mut Self::Context) {
        // The current rules stay in use until the relists replace them.
        self.listing.clear();
        self.streams.clear();
        self.lingering.clear();
    }
}

impl StreamHandler<RuleEvent> for RuleStore {
    fn handle(&mut self, RuleEvent(kind, event): RuleEvent, ctx: &mut Self::Context) {
        if let WatchEvent::Item(rule) | WatchEvent::Changed(rule) = &event
            && let Some(removal) = self.lingering.remove(&rule.name)
        {
            ctx.cancel_future(removal);
        }
        let cluster = &self.deps.cluster;
        let wake = match event {
            WatchEvent::Listing => {
                self.listing.insert(kind, Vec::new());
                false
            }
            WatchEvent::Item(rule) => {
                self.listing.entry(kind).or_default().push(rule);
                false
            }
            WatchEvent::Listed => {
                let listed = self.listing.remove(&kind).unwrap_or_default();
                self.publisher
                    .change(|rules| replace_all(cluster, rules, kind, listed))
            }
            WatchEvent::Changed(rule) => self.publisher.change(|rules| {
                let name = rule.name.clone();
                match observe(cluster, rules, rule) {
                    Some(compiled) => rules.compiled.put(compiled),
                    None => rules.compiled.remove(&name),
                }
            }),
            WatchEvent::Gone(rule) => {
                self.retire(rule.name.clone(), ctx);
                self.publisher.change(|rules| {
                    rules.observed.remove(&rule.name);
                    false
                })
            }
        };
        if wake {
            self.wake_supervisor();
        }
    }

    /// The streams end only with the runtime; the default would stop this actor.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Snapshot> for RuleStore {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let rules = self.publisher.rules();
        let snapshot = rules.compiled.snapshot().unwrap_or_default();
        let invalid = rules
            .observed
            .iter()
            .filter_map(|(name, rule)| Some((name, rule.error.clone()?)));
        Snapshot::of(&RuleStoreReport {
            rules: snapshot.rules.len(),
            wrong: invalid
                .map(|(name, error)| (name.to_string(), error))
                .collect(),
            revision: snapshot.revision,
            ready: rules.compiled.ready(),
        })
    }
}

impl Handler<Stop> for RuleStore {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        for stream in self.streams.drain(..) {
            ctx.cancel_future(stream);
        }
        ctx.stop();
    }
}
