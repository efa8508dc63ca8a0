//! The last resort for a status that is too large for the hub even without its large values.
//!
//! Messages are cut, and manifest entries and custom conditions are left out, so that the essential
//! conditions of the work, which still cover every manifest, get through. The work then has the
//! condition `StatusTruncated=True`.

use std::collections::HashSet;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions as read;
use muster_api::constants::{self as names, MANIFEST_COMPLETE};
use muster_api::work::{ManifestCondition, ManifestWorkStatus};
use muster_contract::reasons::{STATUS_NOT_SENDABLE, STATUS_TRUNCATED};

use crate::conditions::{self, Status};

const MESSAGE: &str = "The status is too large for the hub, so parts of it are left out; \
                       split the work or request fewer values";

/// Maximum length of each work condition's message in a truncated status.
const MAX_MESSAGE_CHARS: usize = 512;

/// Conditions that the hub acts on, even if they come from rules.
const ESSENTIAL: [&str; 5] = [
    names::WORK_APPLIED,
    names::WORK_AVAILABLE,
    names::WORK_COMPLETE,
    names::WORK_DEGRADED,
    names::WORK_PROGRESSING,
];

/// Returns whether parts of a status were left out.
pub fn is_truncated(conditions: &[Condition]) -> bool {
    read::find(conditions, STATUS_TRUNCATED).is_some()
}

/// The size limit for a work's status.
#[derive(Debug, Clone, Default)]
pub enum StatusBudget {
    /// Everything.
    #[default]
    Unlimited,
    /// The essential conditions, all completions, and this many bytes of the rest.
    Bytes(usize),
    /// The essential conditions without messages, and the completions that the hub already has.
    Exhausted,
}

impl StatusBudget {
    /// Shrinks the budget because `sent` was too large. Returns whether there was any left.
    pub fn shrink(&mut self, sent: &ManifestWorkStatus) -> bool {
        let conditions = sent.conditions.iter().map(condition_cost);
        let entries = sent.resource_status.manifests.iter().map(entry_cost);
        let used: usize = conditions.chain(entries).sum();
        *self = match *self {
            Self::Unlimited => Self::Bytes(used / 2),
            Self::Bytes(0) => Self::Exhausted,
            Self::Bytes(bytes) => Self::Bytes(used.min(bytes) / 2),
            Self::Exhausted => return false,
        };
        true
    }

    /// Omits whatever does not fit and sets `StatusTruncated`. `on_hub` is the hub's current
    /// status.
    pub fn truncate(
        &self,
        status: &mut ManifestWorkStatus,
        on_hub: &ManifestWorkStatus,
        now: Timestamp,
    ) {
        let (mut remaining, message_chars) = match *self {
            Self::Unlimited => return,
            Self::Bytes(bytes) => (bytes, MAX_MESSAGE_CHARS),
            Self::Exhausted => (0, 0),
        };
        let mut spend = |cost: usize| {
            let fits = cost <= remaining;
            if fits {
                remaining -= cost;
            }
            fits
        };
        let full = status.clone();
        status.conditions.retain_mut(|condition| {
            if let Some((end, _)) = condition.message.char_indices().nth(message_chars) {
                condition.message.replace_range(end.., "…");
            }
            spend(condition_cost(condition))
        });
        let entries = &mut status.resource_status.manifests;
        *entries = std::mem::take(entries)
            .into_iter()
            .filter_map(|entry| {
                if spend(entry_cost(&entry)) {
                    Some(entry)
                } else {
                    completion(&entry)
                }
            })
            .collect();
        if matches!(self, Self::Exhausted) {
            let hub_entries = on_hub.resource_status.manifests.iter();
            let recorded: HashSet<_> = hub_entries
                .filter(|entry| read::is_true(&entry.conditions, MANIFEST_COMPLETE))
                .map(object_key)
                .collect();
            entries.retain(|entry| recorded.contains(&object_key(entry)));
        }
        if *status != full {
            let since = read::find(&on_hub.conditions, STATUS_TRUNCATED)
                .map_or(now, |existing| existing.last_transition_time.0);
            let condition = conditions::new(
                STATUS_TRUNCATED,
                Status::True,
                STATUS_NOT_SENDABLE,
                MESSAGE,
                None,
                since,
            );
            conditions::set(&mut status.conditions, condition);
        }
    }
}

/// Returns the part of an entry that keeps a finished Job from running again, if it is complete.
fn completion(entry: &ManifestCondition) -> Option<ManifestCondition> {
    let complete = read::find(&entry.conditions, MANIFEST_COMPLETE)?;
    (complete.status == read::TRUE).then(|| ManifestCondition {
        resource_meta: entry.resource_meta.clone(),
        conditions: vec![Condition {
            message: String::new(),
            ..complete.clone()
        }],
        ..ManifestCondition::default()
    })
}

/// Identifies an entry's object regardless of its position and API version.
fn object_key(entry: &ManifestCondition) -> [String; 4] {
    let meta = &entry.resource_meta;
    [&meta.group, &meta.kind, &meta.namespace, &meta.name].map(String::clone)
}

/// Returns the bytes that an entry takes from the budget. Its completion is free.
fn entry_cost(entry: &ManifestCondition) -> usize {
    let len = |entry: &ManifestCondition| serde_json::to_vec(entry).map_or(0, |json| json.len());
    len(entry).saturating_sub(completion(entry).as_ref().map_or(0, len))
}

/// Returns the bytes that a work condition takes from the budget. Only custom rule conditions take
/// any.
fn condition_cost(condition: &Condition) -> usize {
    if conditions::is_from_rule(condition) && !ESSENTIAL.contains(&condition.type_.as_str()) {
        serde_json::to_vec(condition).map_or(0, |json| json.len())
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_keeps_completion_and_is_stable() {
        let start = Timestamp::UNIX_EPOCH;
        let entry = |type_: &str| ManifestCondition {
            conditions: vec![conditions::new(type_, Status::True, "R", "", None, start)],
            ..ManifestCondition::default()
        };
        let mut full = ManifestWorkStatus::default();
        full.resource_status
            .manifests
            .extend(["Applied", MANIFEST_COMPLETE].map(entry));
        let mut budget = StatusBudget::default();
        assert!((0..20).any(|_| !budget.shrink(&full)));

        let mut first = full.clone();
        budget.truncate(&mut first, &full, start);
        assert!(is_truncated(&first.conditions));
        let condition = read::find(&first.conditions, "StatusTruncated").unwrap();
        assert_eq!(condition.status, "True");
        assert_eq!(first.resource_status.manifests, [entry(MANIFEST_COMPLETE)]);
        budget.truncate(&mut full, &first, Timestamp::MAX);
        assert_eq!(full, first);
    }

    fn from_rule(type_: &str, status: Status, message: &str) -> Condition {
        let now = Timestamp::UNIX_EPOCH;
        conditions::new(type_, status, "ConditionRuleEvaluated", message, None, now)
    }

    fn with_jobs(complete: usize, running: usize) -> ManifestWorkStatus {
        let mut status = ManifestWorkStatus::default();
        for n in 0..complete + running {
            let mut job = ManifestCondition::default();
            job.resource_meta.name = format!("job-{n}");
            let condition = from_rule(MANIFEST_COMPLETE, (n < complete).into(), &"x".repeat(2000));
            job.conditions.push(condition);
            status.resource_status.manifests.push(job);
        }
        status
    }

    /// Returns what a hub that accepts 8 KiB ends up with, and checks that it stays that way.
    fn deliver(full: &ManifestWorkStatus, on_hub: &ManifestWorkStatus) -> ManifestWorkStatus {
        let mut budget = StatusBudget::default();
        loop {
            let mut sent = full.clone();
            budget.truncate(&mut sent, on_hub, Timestamp::UNIX_EPOCH);
            if serde_json::to_vec(&sent).unwrap().len() <= 8192 {
                assert!(is_truncated(&sent.conditions));
                for mut next in [full.clone(), sent.clone()] {
                    budget.truncate(&mut next, &sent, Timestamp::MAX);
                    assert_eq!(next, sent);
                }
                return sent;
            }
            assert!(budget.shrink(&sent), "stuck");
        }
    }

    #[test]
    fn oversized_work_conditions_are_reduced() {
        let essential = ["Applied", "Complete", "Degraded", "Progressing"];
        let custom = (0..100).map(|n| format!("Custom{n}"));
        let mut full = ManifestWorkStatus::default();
        for type_ in custom.chain(essential.map(String::from)) {
            let condition = from_rule(&type_, Status::True, &"é".repeat(5000));
            full.conditions.push(condition);
        }
        let sent = deliver(&full, &ManifestWorkStatus::default());
        for type_ in essential {
            let condition = read::find(&sent.conditions, type_).unwrap();
            assert_eq!(condition.message, "é".repeat(512) + "…");
        }
    }

    #[test]
    fn oversized_completions_are_reduced_but_never_reverted() {
        let completed = |status: &ManifestWorkStatus| -> Vec<String> {
            let manifests = status.resource_status.manifests.iter();
            manifests
                .filter(|entry| read::is_true(&entry.conditions, MANIFEST_COMPLETE))
                .map(|entry| entry.resource_meta.name.clone())
                .collect()
        };
        let first = deliver(&with_jobs(10, 90), &ManifestWorkStatus::default());
        assert_eq!(completed(&first).len(), 10);
        let second = deliver(&with_jobs(100, 0), &first);
        assert_eq!(completed(&second), completed(&first));
    }
}
