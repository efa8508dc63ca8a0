//! Decides which rule statuses are out of date, and writes them.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource};
use muster_api::rules::{ClusterWatchRule, WatchRule, WatchRuleStatus};
use muster_core::events::{EventDraft, rule_event};
use muster_core::watch_rules::{RuleName, RulePlan, StreamKey};
use serde_json::json;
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
}

impl StatusWriter {
    /// Returns the writes that are due, and assumes that they will succeed.
    pub(crate) fn take_due(&mut self, rules: &Rules, facts: &ClusterFacts<'_>) -> Vec<Write> {
        let now = Instant::now();
        self.written
            .retain(|name, _| rules.observed.contains_key(name));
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
        due
    }

    /// Makes the statuses of these rules due again after a failed write.
    pub(crate) fn retry(&mut self, rules: Vec<RuleName>) {
        for name in rules {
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

/// Writes statuses one at a time. Returns the rules whose write failed.
pub(crate) async fn write(client: Client, events: Recorder, writes: Vec<Write>) -> Vec<RuleName> {
    let mut failed = Vec::new();
    for Write {
        rule: name,
        status,
        event,
    } in writes
    {
        let patch = Patch::Merge(json!({"status": status}));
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
