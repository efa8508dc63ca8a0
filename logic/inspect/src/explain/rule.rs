//! Explains the state of a watch rule.

use jiff::Timestamp;
use muster_api::conditions::{self, TRUE};
use muster_api::constants as names;
use muster_api::rules::{ClusterWatchRule, UnresolvedResource, WatchRule, WatchRuleStatus};
use muster_watchrules::watch_rules::RuleKind;

use super::node::{Node, NodeState, State};
use super::reasons;

/// The fields of a WatchRule or ClusterWatchRule needed to explain it.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedRule {
    /// The kind.
    pub kind: RuleKind,
    /// The namespace; empty for a ClusterWatchRule.
    pub namespace: String,
    /// The name.
    pub name: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// When it was created.
    pub created: Option<Timestamp>,
    /// Name of the sink.
    pub destination: String,
    /// The status.
    pub status: WatchRuleStatus,
}

impl From<WatchRule> for FetchedRule {
    fn from(rule: WatchRule) -> Self {
        let meta = rule.metadata;
        Self {
            kind: RuleKind::WatchRule,
            namespace: meta.namespace.unwrap_or_default(),
            name: meta.name.unwrap_or_default(),
            generation: meta.generation.unwrap_or_default(),
            created: meta.creation_timestamp.map(|time| time.0),
            destination: rule.spec.destination,
            status: rule.status.unwrap_or_default(),
        }
    }
}

impl From<ClusterWatchRule> for FetchedRule {
    fn from(rule: ClusterWatchRule) -> Self {
        let meta = rule.metadata;
        Self {
            kind: RuleKind::ClusterWatchRule,
            namespace: String::new(),
            name: meta.name.unwrap_or_default(),
            generation: meta.generation.unwrap_or_default(),
            created: meta.creation_timestamp.map(|time| time.0),
            destination: rule.spec.destination,
            status: rule.status.unwrap_or_default(),
        }
    }
}

/// Maps the reason of a `Ready` condition or unresolved resource to a state.
fn state_of(reason: &str) -> State {
    match reason {
        names::REASON_SYNCING | names::REASON_WAITING_FOR_WATCH => State::Waiting,
        names::REASON_DISCOVERY_FAILED => State::Unknown,
        _ => State::Failed,
    }
}

impl FetchedRule {
    fn verdict(&self) -> NodeState {
        let ready = conditions::find(&self.status.conditions, names::WATCH_RULE_READY);
        let ready = ready.filter(|found| found.observed_generation == Some(self.generation));
        match ready {
            None => {
                let created = self.created.filter(|_| self.status.conditions.is_empty());
                let message = format!(
                    "no agent has processed generation {}: rules need an agent with sinks \
                     configured",
                    self.generation
                );
                NodeState::new(State::Waiting, reasons::NOT_SEEN, message).since(created)
            }
            Some(ready) if ready.status == TRUE => NodeState {
                message: self.activity(),
                ..NodeState::default()
            },
            Some(ready) => NodeState::from_condition(state_of(&ready.reason), ready),
        }
    }

    /// Summarizes the activity of a healthy rule.
    fn activity(&self) -> String {
        let WatchRuleStatus {
            types,
            watches,
            events,
            last_event_time,
            ..
        } = &self.status;
        let last = last_event_time.as_ref().map(|time| {
            let time = time.0.strftime("%Y-%m-%dT%H:%M:%SZ");
            format!(", the last at {time}")
        });
        format!(
            "types: {types}, watches: {}, events since the agent started: {events}{}",
            watches.synced,
            last.unwrap_or_default()
        )
    }

    fn sink(&self, verdict: &NodeState) -> Node {
        let node = Node::new("Sink", "", &*self.destination);
        let sink_reasons = [
            names::REASON_UNKNOWN_DESTINATION,
            names::REASON_SINK_FAILING,
        ];
        if sink_reasons.contains(&verdict.reason.as_str()) {
            node.with_verdict(verdict.clone())
        } else {
            node
        }
    }
}

/// Explains a rule, its sink and its unresolved resources.
pub fn explain_rule(rule: &FetchedRule) -> Node {
    let verdict = rule.verdict();
    let mut children = vec![rule.sink(&verdict)];
    // Ignore status from another generation.
    if verdict.reason != reasons::NOT_SEEN {
        let unresolved = rule.status.unresolved.iter();
        children.extend(unresolved.map(|resource| {
            let UnresolvedResource {
                resource,
                reason,
                message,
            } = resource;
            let since = verdict.since.filter(|_| verdict.reason == *reason);
            let verdict = NodeState::new(state_of(reason), reason, message).since(since);
            Node::new("Resource", "", resource).with_verdict(verdict)
        }));
    }
    Node::new(rule.kind.to_string(), &*rule.namespace, &*rule.name)
        .with_verdict(verdict)
        .with_children(children)
}
