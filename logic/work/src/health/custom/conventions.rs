//! Judges any custom resource by the names in its status.
//!
//! Nothing says whether an unknown operator retries, so nearly every fault is a wait. A name that
//! the conventions do not know has no effect.

use serde_json::Value;

use super::conditions::{self, Condition};
use super::fields;
use super::words::{Meaning, lists};
use crate::health::object::Object;
use crate::health::state::Health;

/// The conditions that sum up an object. The first that it has counts.
const SUMMARIES: [&str; 3] = ["Ready", "Available", "Succeeded"];
/// The goals and changes that count even if the summary is good. Others may be optional features.
const ESSENTIALS: &str = "Accepted Available Healthy Programmed Reconciled ResolvedRefs Synced \
    Progressing RollingOut ScalingDown ScalingUp Updating Upgrading";
/// The fields that sum up an object.
const STATE_FIELDS: [&str; 5] = ["phase", "state", "health", "status", "compliant"];
/// The states and conditions that an object does not leave by itself.
const FINAL_STATES: &str = "Aborted Failed";
/// The flags that must not be false, and those that must not be true.
const GOOD_FLAGS: &str =
    "accepted applied healthy ready readyToUse reconciled success synced valid";
const BAD_FLAGS: &str = "degraded failed";
/// How many levels of objects below the status are read.
const MAX_DEPTH: usize = 2;

/// What the top of a status says. The better that is, the fewer conditions can overrule it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Open,
    /// Its state is a good one.
    Settled,
    /// Its summary condition is true.
    Ready,
}

pub(super) fn judge(object: Object<'_>) -> Health {
    let status = Object(&object.0["status"]);
    let mut own = conditions::own(object);
    if let Some(stale) = staleness(&own) {
        return stale;
    }
    if object.integer("/spec/replicas") == Some(0) {
        own.retain(|it| {
            !["Ready", "Available"]
                .iter()
                .any(|word| it.type_.ends_with(word))
        });
    }
    let is_ready = summary(&own).is_some_and(|it| it.status == Some(true));
    if !is_ready && let Some(failure) = final_state(status, &own) {
        return failure;
    }
    let is_settled = is_ready
        || STATE_FIELDS
            .iter()
            .any(|name| matches!(state(status, name), Some(Meaning::Goal | Meaning::Steady)));
    let standing = match (is_ready, is_settled) {
        (true, _) => Standing::Ready,
        (false, true) => Standing::Settled,
        (false, false) => Standing::Open,
    };
    let in_part =
        |part: Vec<Condition<'_>>| staleness(&part).or_else(|| unmet(&part, Standing::Open));
    unmet(&own, standing)
        .or_else(|| conditions::nested(object).find_map(in_part))
        .or_else(|| {
            let mut names = STATE_FIELDS.into_iter();
            let name = names.find(|name| is_bad(state(status, name)))?;
            Some(fields::progressing(status, name))
        })
        .or_else(|| {
            let details =
                || detail(status, MAX_DEPTH).or_else(|| lacking_replicas(object, "ready"));
            (!is_settled).then(details)?
        })
        // Old pods can keep an object ready.
        .or_else(|| lacking_replicas(object, "updated"))
        .unwrap_or(Health::Succeeded)
}

/// Returns whether the status has anything that [`judge`] knows, good or bad.
pub(super) fn is_readable(object: Object<'_>) -> bool {
    let mut all = conditions::own(object)
        .into_iter()
        .chain(conditions::nested(object).flatten());
    all.any(|it| Meaning::of(it.type_).is_some() && !is_aside(it.type_))
        || has_known_field(&object.0["status"], MAX_DEPTH)
        || counters(object).next().is_some()
}

/// Returns whether [`judge`] would notice that the status is that of an earlier generation.
pub(super) fn names_generation(object: Object<'_>) -> bool {
    let names_one = |all: Vec<Condition<'_>>| match summary(&all) {
        Some(summary) => summary.is_stale.is_some(),
        None => all.iter().any(|it| it.is_stale.is_some()),
    };
    object.integer("/status/observedGeneration").is_some()
        || names_one(conditions::own(object))
        || conditions::nested(object).any(names_one)
}

fn has_known_field(parent: &Value, depth: usize) -> bool {
    let entries = parent.as_object().into_iter().flatten();
    let mut entries = entries.filter(|(name, _)| !is_history(name));
    entries.any(|(name, value)| match value {
        Value::Bool(_) => lists(GOOD_FLAGS, name) || lists(BAD_FLAGS, name),
        Value::String(text) => is_state_field(name) && Meaning::of(text).is_some(),
        _ => depth > 0 && has_known_field(value, depth - 1),
    })
}

fn summary<'a>(all: &[Condition<'a>]) -> Option<Condition<'a>> {
    let find = |type_| all.iter().find(|it| it.type_ == type_).copied();
    SUMMARIES.into_iter().find_map(find)
}

fn state(parent: Object<'_>, name: &str) -> Option<Meaning> {
    Meaning::of(parent.0[name].as_str()?)
}

fn is_bad(meaning: Option<Meaning>) -> bool {
    matches!(meaning, Some(Meaning::Change | Meaning::Fault))
}

/// A condition about one step may keep its generation, so one current condition is enough.
fn staleness(all: &[Condition<'_>]) -> Option<Health> {
    let none_is_current = all.iter().all(|it| it.is_stale != Some(false));
    let is_stale = |it: &Condition<'_>| it.is_stale == Some(true);
    let stale = match summary(all) {
        Some(summary) => Some(summary).filter(is_stale),
        None => all
            .iter()
            .copied()
            .find(|it| none_is_current && is_stale(it)),
    };
    stale.map(Condition::outdated)
}

fn final_state(status: Object<'_>, own: &[Condition<'_>]) -> Option<Health> {
    let condition = own.iter().find(|it| {
        lists(FINAL_STATES, it.type_) && it.status == Some(true) && it.is_stale != Some(true)
    });
    let field = STATE_FIELDS
        .into_iter()
        .find(|name| lists(FINAL_STATES, &fields::scalar(&status.0[*name])));
    let cause = condition.map(|it| it.progressing());
    let cause = cause.or_else(|| Some(fields::progressing(status, field?)));
    cause.map(Health::into_failure)
}

/// Returns the first condition that holds an object back.
fn unmet(all: &[Condition<'_>], standing: Standing) -> Option<Health> {
    let summary = summary(all).filter(|it| it.status != Some(true));
    let other = || all.iter().copied().find(|it| holds_back(it, standing));
    summary.or_else(other).map(Condition::progressing)
}

fn holds_back(condition: &Condition<'_>, standing: Standing) -> bool {
    if is_aside(condition.type_) {
        return false;
    }
    let reason = Meaning::of(condition.reason);
    let is_essential = match standing {
        Standing::Open => true,
        Standing::Settled => {
            (ESSENTIALS.split_whitespace()).any(|it| condition.type_.ends_with(it))
        }
        Standing::Ready => lists(ESSENTIALS, condition.type_),
    };
    match (Meaning::of(condition.type_), condition.status) {
        (Some(Meaning::Fault), status) => status == Some(true),
        // A step that is under way counts, whatever it is called.
        (None | Some(Meaning::Goal), None | Some(false))
            if standing != Standing::Ready && condition.reason == "Waiting" =>
        {
            true
        }
        _ if !is_essential => false,
        (Some(Meaning::Goal), status) => status != Some(true),
        // As in a Deployment, `Progressing` may stay true, with a reason that says it is done.
        (Some(Meaning::Change), Some(true)) => reason != Some(Meaning::Goal),
        (Some(Meaning::Change), _) => condition.reason == "ProgressDeadlineExceeded",
        // The polarity is unknown, and a good reason may be a negated goal, such as `NotApplied`.
        (_, Some(false)) => ["Failed", "Failure", "Error"]
            .iter()
            .any(|it| condition.reason.contains(it) && reason == Some(Meaning::Fault)),
        _ => false,
    }
}

fn is_aside(condition: &str) -> bool {
    is_history(condition) || condition.contains("Warning")
}

/// A backup that failed last night says nothing about a new template.
fn is_history(name: &str) -> bool {
    let starts = ["last", "Last", "previous"];
    !name.starts_with("lastOperation") && starts.iter().any(|it| name.starts_with(it))
}

/// Searches a status that has no good summary. Lists are left out, because many are histories.
fn detail(parent: Object<'_>, depth: usize) -> Option<Health> {
    let entries = parent.0.as_object()?.iter();
    let mut entries = entries.filter(|(name, _)| !is_history(name));
    entries.find_map(|(name, value)| {
        if is_bad_field(name, value) {
            return Some(fields::progressing(parent, name));
        }
        detail(Object(value), depth.checked_sub(1)?)
    })
}

fn is_state_field(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    STATE_FIELDS.iter().any(|it| name.ends_with(it))
}

fn is_bad_field(name: &str, value: &Value) -> bool {
    let is_error = lists("error errorMessage failureMessage failureReason", name);
    match value {
        Value::Bool(flag) => lists(if *flag { BAD_FLAGS } else { GOOD_FLAGS }, name),
        Value::String(text) if is_error => !text.is_empty(),
        Value::String(text) if is_state_field(name) => is_bad(Meaning::of(text)),
        Value::String(text) => {
            let name = name.to_ascii_lowercase();
            let counts = text.split_once('/');
            let counts =
                counts.and_then(|(have, wanted)| have.parse::<u32>().ok().zip(wanted.parse().ok()));
            (name.ends_with("replicas") || name.contains("ready"))
                && counts.is_some_and(|(have, wanted)| have < wanted)
        }
        Value::Object(_) => is_error && !Object(value).text("/message").is_empty(),
        Value::Array(items) => lists("errors validationErrors", name) && !items.is_empty(),
        _ => false,
    }
}

/// How many replicas are in a state.
struct Counter {
    state: &'static str,
    have: i64,
    wanted: i64,
}

/// Returns the counters that a status has in common with a Deployment or a DaemonSet.
fn counters(object: Object<'_>) -> impl Iterator<Item = Counter> {
    let first = move |names: &[&str]| names.iter().find_map(|it| object.integer(it));
    let wanted = first(&[
        "/spec/replicas",
        "/status/replicas",
        "/status/desiredNumberScheduled",
    ]);
    let ready = first(&[
        "/status/readyReplicas",
        "/status/availableReplicas",
        "/status/numberReady",
    ]);
    // A partition, a pause or `OnDelete` may keep old pods permanently.
    let strategy = object.0["spec"]["updateStrategy"].to_string();
    let no_partitions = [
        "\"partition\":0",
        "\"partition\":\"0%\"",
        "\"partition\":\"0\"",
    ];
    let strategy = no_partitions
        .iter()
        .fold(strategy, |text, it| text.replace(it, ""));
    let keeps_old = ["\"partition\"", "\"paused\":true", "OnDelete"]
        .iter()
        .any(|it| strategy.contains(it));
    let updated = first(&["/status/updatedReplicas", "/status/updatedNumberScheduled"]);
    // `spec.replicas` may be that of one shard, while the status counts all.
    let present = wanted.max(object.integer("/status/replicas"));
    let all = [
        ("ready", ready, wanted),
        ("updated", updated.filter(|_| !keeps_old), present),
    ];
    all.into_iter().filter_map(move |(state, have, wanted)| {
        Some(Counter {
            state,
            have: have?,
            wanted: wanted?,
        })
    })
}

fn lacking_replicas(object: Object<'_>, state: &str) -> Option<Health> {
    let Counter { have, wanted, .. } =
        counters(object).find(|it| it.state == state && it.have < it.wanted)?;
    Some(Health::progressing(
        "",
        format_args!("{have} of {wanted} replicas are {state}"),
    ))
}
