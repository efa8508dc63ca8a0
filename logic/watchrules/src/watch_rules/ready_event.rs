//! Decides which changes of a rule's status produce a Kubernetes Event.

use muster_api::conditions;
use muster_api::constants as names;
use muster_api::rules::WatchRuleStatus;
use muster_contract::event_draft::EventDraft;

/// Returns the Event for a change in a rule's `Ready` condition, if any.
pub fn rule_event(before: &WatchRuleStatus, now: &WatchRuleStatus) -> Option<EventDraft> {
    let find = |status: &WatchRuleStatus| {
        conditions::find(&status.conditions, names::WATCH_RULE_READY).cloned()
    };
    let ready = find(now)?;
    let same = find(before)
        .is_some_and(|known| known.reason == ready.reason && known.message == ready.message);
    if same || ready.reason == names::REASON_SYNCING {
        return None; // unchanged or transient
    }
    Some(if ready.status == conditions::TRUE {
        EventDraft::normal(ready.reason, ready.message)
    } else {
        EventDraft::warning(ready.reason, ready.message)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(all: &[EventDraft]) -> Vec<String> {
        let line = |event: &EventDraft| {
            let kind = if event.warning { "Warning" } else { "Normal" };
            format!("{kind} {}: {}", event.reason, event.note)
        };
        all.iter().map(line).collect()
    }

    #[test]
    fn rule_failure_and_recovery_produce_events() {
        let status = |status: &str, reason: &str, message: &str| -> WatchRuleStatus {
            let ready = json!({"type": "Ready", "status": status, "reason": reason,
                "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"});
            serde_json::from_value(json!({"conditions": [ready]})).unwrap()
        };
        let history = [
            WatchRuleStatus::default(),
            status("False", "Syncing", "listing"),
            status("True", "Watching", "1 type"),
            status("False", "Forbidden", "no right to list pods"),
            status("False", "Forbidden", "no right to list pods"),
            status("True", "Watching", "1 type"),
        ];
        let events: Vec<EventDraft> = history
            .windows(2)
            .filter_map(|pair| rule_event(&pair[0], &pair[1]))
            .collect();
        assert_eq!(
            lines(&events),
            [
                "Normal Watching: 1 type",
                "Warning Forbidden: no right to list pods",
                "Normal Watching: 1 type",
            ]
        );
    }
}
