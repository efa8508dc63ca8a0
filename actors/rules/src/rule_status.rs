//! Computes the status of a rule, without I/O.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::rules::{UnresolvedResource, WatchCounts, WatchRuleStatus};
use muster_api::{conditions, constants as names};
use muster_contract::conditions::{self as set_conditions, Status};
use muster_watchrules::watch_rules::{RulePart, StreamKey};

use crate::rule_slot::ObservedRule;
use muster_informers::{Area, Coverage, Denial, Unwatched};

/// Maximum length of one message in a status.
const MAX_MESSAGE_BYTES: usize = 1024;

/// The inputs of a rule's status, besides the rule itself.
pub(crate) struct RuleFacts<'a> {
    /// The rule's part of the plan. `None` if the rule is invalid or not planned yet.
    pub(crate) part: Option<&'a RulePart>,
    /// The names of the configured sinks, if the rule's destination is not one of them.
    pub(crate) sinks: Option<Vec<String>>,
    /// The error of the last discovery.
    pub(crate) discovery: Option<&'a str>,
    /// The coverage of each subscribed stream.
    pub(crate) coverage: &'a BTreeMap<StreamKey, Coverage>,
    /// The error of the rule's sink.
    pub(crate) failing: Option<String>,
    pub(crate) events: (u64, Option<Timestamp>),
}

/// Returns the desired status of a rule.
pub(crate) fn status(
    destination: &str,
    observed: &ObservedRule,
    facts: &RuleFacts<'_>,
    now: Timestamp,
) -> WatchRuleStatus {
    let none = RulePart::default();
    let part = facts.part.unwrap_or(&none);
    let watched: Vec<&Coverage> = part
        .streams
        .iter()
        .filter_map(|stream| facts.coverage.get(stream))
        .collect();
    let synced = watched.iter().filter(|it| ***it == Coverage::Watched);
    let missing = missing(part, facts.coverage);
    let (ready, reason, message) = readiness(destination, observed, part, facts, &missing);
    let reason = reason.to_owned();
    let before = conditions::find(&observed.status.conditions, names::WATCH_RULE_READY);
    let ready = if ready { Status::True } else { Status::False };
    let since = before
        .filter(|before| before.status == ready.as_str())
        .map(|before| before.last_transition_time.clone());
    let ready = set_conditions::new(
        names::WATCH_RULE_READY,
        ready,
        &reason,
        message,
        Some(observed.generation),
        now,
    );
    let number = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    WatchRuleStatus {
        observed_generation: Some(observed.generation),
        conditions: vec![Condition {
            last_transition_time: since.unwrap_or(ready.last_transition_time),
            ..ready
        }],
        types: number(part.types),
        watches: WatchCounts {
            total: number(watched.len()),
            synced: number(synced.count()),
        },
        unresolved: missing
            .into_iter()
            .take(WatchRuleStatus::MAX_UNRESOLVED)
            .collect(),
        events: i64::try_from(facts.events.0).unwrap_or(i64::MAX),
        last_event_time: facts.events.1.map(Time),
    }
}

/// Returns the resources of a rule that are not watched, each with the reason.
fn missing(part: &RulePart, coverage: &BTreeMap<StreamKey, Coverage>) -> Vec<UnresolvedResource> {
    let unresolved = part.unresolved.iter().map(|it| UnresolvedResource {
        resource: it.resource.clone(),
        reason: it.reason.as_str().to_owned(),
        message: it.message.clone(),
    });
    let unwatched = part.streams.iter().filter_map(|stream| {
        let (reason, message) = match coverage.get(stream)? {
            Coverage::Polled(Unwatched::Refused(denial, cause)) => {
                let reason = match denial {
                    Denial::Forbidden => names::REASON_FORBIDDEN,
                    Denial::NotServed => names::REASON_TYPE_UNKNOWN,
                    Denial::NotWatchable => names::REASON_NOT_WATCHABLE,
                };
                (reason, cause.to_string())
            }
            Coverage::Polled(Unwatched::Full(limit)) => {
                let text =
                    format!("all {limit} watches of the agent (watch.max_watches) serve others");
                (names::REASON_WAITING_FOR_WATCH, text)
            }
            Coverage::Polled(Unwatched::Failing(cause)) => {
                (names::REASON_WATCH_FAILED, cause.to_string())
            }
            Coverage::Opening | Coverage::Watched => return None,
        };
        Some(UnresolvedResource {
            resource: Area::from(stream).to_string(),
            reason: reason.to_owned(),
            message,
        })
    });
    let short = |it: UnresolvedResource| UnresolvedResource {
        message: truncate(it.message),
        ..it
    };
    unresolved.chain(unwatched).map(short).collect()
}

/// Truncates a message from a server or sink, which can be of any length.
fn truncate(mut text: String) -> String {
    if text.len() > MAX_MESSAGE_BYTES {
        let fits = |end: &usize| text.is_char_boundary(*end);
        let end = (0..=MAX_MESSAGE_BYTES).rev().find(fits).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}

/// Lists unwatched resources, grouped by reason: `a, b: REASON; c: REASON`.
fn summarize(missing: &[UnresolvedResource]) -> String {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for it in missing.iter().take(WatchRuleStatus::MAX_UNRESOLVED) {
        match groups.iter_mut().find(|(cause, _)| *cause == it.message) {
            Some((_, names)) => names.push(&it.resource),
            None => groups.push((&it.message, vec![&it.resource])),
        }
    }
    let groups = groups
        .iter()
        .map(|(cause, names)| format!("{}: {cause}", names.join(", ")));
    let mut text = groups.collect::<Vec<_>>().join("; ");
    if let more @ 1.. = missing
        .len()
        .saturating_sub(WatchRuleStatus::MAX_UNRESOLVED)
    {
        text = format!("{text} (and {more} more)");
    }
    text
}

/// Returns the status, reason and message of the `Ready` condition.
fn readiness<'a>(
    destination: &str,
    observed: &ObservedRule,
    part: &RulePart,
    facts: &RuleFacts<'_>,
    missing: &'a [UnresolvedResource],
) -> (bool, &'a str, String) {
    if let Some(error) = &observed.error {
        return (false, names::REASON_INVALID_RULE, error.clone());
    }
    if let Some(sinks) = &facts.sinks {
        let text = format!(
            "spec.destination: the agent has no sink {destination:?}; it has: {}",
            sinks.join(", ")
        );
        return (false, names::REASON_UNKNOWN_DESTINATION, text);
    }
    if let (Some(error), None) = (facts.discovery, facts.part) {
        let text = format!("API discovery failed: {error}");
        return (false, names::REASON_DISCOVERY_FAILED, text);
    }
    if let Some(first) = missing.first() {
        return (false, &first.reason, summarize(missing));
    }
    if let Some(error) = &facts.failing {
        let text = format!("sink {destination}: {}", truncate(error.clone()));
        return (false, names::REASON_SINK_FAILING, text);
    }
    let opening = part.streams.iter().find(|stream| {
        let coverage = facts.coverage.get(stream);
        coverage.is_some_and(|it| *it != Coverage::Watched)
    });
    match opening {
        Some(stream) => (
            false,
            names::REASON_SYNCING,
            format!("{} is being listed", Area::from(stream)),
        ),
        None if facts.part.is_none() => {
            (false, names::REASON_SYNCING, "not processed yet".to_owned())
        }
        None => {
            let watches = part
                .streams
                .iter()
                .filter(|stream| facts.coverage.contains_key(stream));
            let text = match watches.count() {
                1 => "1 watch".to_owned(),
                number => format!("{number} watches"),
            };
            (true, names::REASON_WATCHING, text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unwatched_resources_are_grouped_by_reason_up_to_a_limit() {
        let missing = |count: usize| {
            let of = |n: usize| UnresolvedResource {
                resource: format!("r{n}"),
                reason: "R".to_owned(),
                message: ["odd", "even"][(n + 1) % 2].to_owned(),
            };
            (0..count).map(of).collect::<Vec<_>>()
        };
        assert_eq!(summarize(&missing(3)), "r0, r2: even; r1: odd");
        let all = WatchRuleStatus::MAX_UNRESOLVED;
        assert!(!summarize(&missing(all)).contains("more"));
        let text = summarize(&missing(all + 2));
        assert!(
            text.ends_with(" (and 2 more)") && !text.contains("r10"),
            "{text}"
        );
    }

    #[test]
    fn a_message_is_truncated_at_a_character_boundary() {
        let at_limit = "x".repeat(MAX_MESSAGE_BYTES);
        assert_eq!(truncate(at_limit.clone()), at_limit);
        let beyond = format!("{}é", "x".repeat(MAX_MESSAGE_BYTES - 1));
        assert_eq!(
            truncate(beyond),
            format!("{}…", "x".repeat(MAX_MESSAGE_BYTES - 1))
        );
    }
}
