//! Decides which rule statuses are out of date, and writes them.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource};
use muster_api::rules::{ClusterWatchRule, WatchRule, WatchRuleStatus};
use muster_contract::event_draft::EventDraft;
use muster_watchrules::watch_rules::rule_event;
use muster_watchrules::watch_rules::{RuleName, RulePlan, StreamKey};
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::debug;

use crate::request::{RequestError, with_timeout};
use crate::rule_slot::{ObservedRule, Rules};
use crate::rule_status::{RuleFacts, status};
use crate::running_sinks::Sinks;
use muster_informers::Coverage;
use muster_runtime::events::Recorder;
use muster_runtime::spans;

/// Minimum time between writes that only update the event count.
const COUNTS_INTERVAL: Duration = Duration::from_secs(10);

/// How long the watch may take to show a written status. After that, a different one is written
/// over: an earlier write may have arrived late, or the rule may have been created again.
const ECHO_TIMEOUT: Duration = Duration::from_secs(10);

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The inputs that the statuses of all rules share.
pub(crate) struct ClusterFacts<'a> {
    /// `None` before the first plan.
    pub(crate) plan: Option<&'a RulePlan>,
    pub(crate) sinks: &'a Sinks,
    /// The error of the last discovery.
    pub(crate) discovery: Option<&'a str>,
    /// The coverage of each planned stream.
    pub(crate) coverage: &'a BTreeMap<StreamKey, Coverage>,
}

/// A status to write, and the Kubernetes Event to record with it.
#[derive(Debug)]
pub(crate) struct Write {
    rule: RuleName,
    status: WatchRuleStatus,
    event: Option<EventDraft>,
}

/// Tracks status writes, to avoid repeating them.
#[derive(Debug, Default)]
pub(crate) struct StatusWriter {
    /// The last status submitted for each rule, with the time.
    written: BTreeMap<RuleName, (WatchRuleStatus, Instant)>,
    /// Whether a batch is in flight. Another one could overtake it.
    is_writing: bool,
}

impl StatusWriter {
    /// Returns the writes that are due, and assumes that they will succeed.
    pub(crate) fn take_due(&mut self, rules: &Rules, facts: &ClusterFacts<'_>) -> Vec<Write> {
        if self.is_writing {
            return Vec::new();
        }
        let now = Instant::now();
        self.written.retain(|name, (last, at)| {
            rules.observed.get(name).is_some_and(|observed| {
                now.duration_since(*at) < ECHO_TIMEOUT
                    || differs_only_in_counts(last, &observed.status)
            })
        });
        let mut due = Vec::new();
        for (name, observed) in &rules.observed {
            let next = facts.status_of(name, observed, rules);
            let last = self.written.get(name);
            if last.map_or(&observed.status, |(last, _)| last) == &next {
                continue;
            }
            let throttled = last.is_some_and(|(last, at)| {
                differs_only_in_counts(last, &next) && now.duration_since(*at) < COUNTS_INTERVAL
            });
            if !throttled {
                let before = last.map_or(&observed.status, |(last, _)| last);
                let event = rule_event(before, &next);
                self.written.insert(name.clone(), (next.clone(), now));
                due.push(Write {
                    rule: name.clone(),
                    status: next,
                    event,
                });
            }
        }
        self.is_writing = !due.is_empty();
        due
    }

    /// Ends a batch, and makes the statuses whose write has failed due again.
    pub(crate) fn finish(&mut self, failed: Vec<RuleName>) {
        self.is_writing = false;
        for name in failed {
            self.written.remove(&name);
        }
    }
}

impl ClusterFacts<'_> {
    fn status_of(
        &self,
        name: &RuleName,
        observed: &ObservedRule,
        rules: &Rules,
    ) -> WatchRuleStatus {
        let compiled = rules.compiled.snapshot().unwrap_or_default();
        let rule = compiled.rules.get(name);
        let destination = rule.map_or("", |rule| &*rule.destination);
        let sink = self.sinks.status(destination);
        let is_known = rule.is_none() || sink.is_some();
        let counts = sink.and_then(|sink| sink.counts.get(name.to_string().as_str()));
        let part = self.plan.filter(|_| rule.is_some());
        let facts = RuleFacts {
            part: part.and_then(|plan| plan.rules.get(name)),
            sinks: (!is_known).then(|| self.sinks.names()),
            discovery: self.discovery,
            coverage: self.coverage,
            failing: sink.and_then(|sink| sink.error.clone()),
            events: counts.map_or((0, None), |(count, last)| (*count, Some(*last))),
        };
        status(destination, observed, &facts, Timestamp::now())
    }
}

fn differs_only_in_counts(a: &WatchRuleStatus, b: &WatchRuleStatus) -> bool {
    let counts_of_b = WatchRuleStatus {
        events: b.events,
        last_event_time: b.last_event_time.clone(),
        ..a.clone()
    };
    counts_of_b == *b
}

/// Names the fields that are omitted when empty, or they would keep their old values.
fn merge_patch(status: &WatchRuleStatus) -> Value {
    let mut patch = json!({"status": status});
    patch["status"]["lastEventTime"] = json!(status.last_event_time);
    if status.unresolved.is_empty() {
        patch["status"]["unresolved"] = Value::Null;
    }
    patch
}

/// Writes statuses one at a time. Returns the rules whose write failed.
pub(crate) async fn write(client: Client, events: Recorder, writes: Vec<Write>) -> Vec<RuleName> {
    let mut failed = Vec::new();
    for Write {
        rule: name,
        status,
        event,
    } in writes
    {
        let patch = Patch::Merge(merge_patch(&status));
        let params = PatchParams::default();
        let written = async {
            Ok(if let Some(namespace) = &name.namespace {
                let api: Api<WatchRule> = Api::namespaced(client.clone(), namespace);
                let rule = api.patch_status(&name.name, &params, &patch).await?;
                rule.object_ref(&())
            } else {
                let api: Api<ClusterWatchRule> = Api::all(client.clone());
                let rule = api.patch_status(&name.name, &params, &patch).await?;
                rule.object_ref(&())
            })
        };
        match with_timeout(WRITE_TIMEOUT, written).await {
            Ok(rule) => {
                if let Some(event) = event {
                    let rule = ObjectReference {
                        resource_version: None,
                        ..rule
                    };
                    events.record(rule, event);
                }
            }
            // The rule was deleted.
            Err(RequestError::Api(kube::Error::Api(status))) if status.is_not_found() => {}
            Err(error) => {
                let _span = spans::rule(&name).entered();
                debug!(rule = %name, %error, "failed to write rule status");
                failed.push(name);
            }
        }
    }
    failed
}
