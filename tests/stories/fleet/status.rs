//! Reads the status of a set.

use serde_json::Value;

use super::history::Ending;

/// A status that is about the set's current spec, or else null.
#[derive(Debug, Clone, Copy)]
pub(super) struct Status<'a>(pub(super) &'a Value);

impl<'a> Status<'a> {
    pub(super) fn of(set: &'a Value) -> Self {
        let status = &set["status"];
        let is_current = status["observedGeneration"] == set["metadata"]["generation"];
        Self(if is_current { status } else { &Value::Null })
    }

    fn condition(self, kind: &str) -> &'a Value {
        let mut all = self.0["conditions"].as_array().into_iter().flatten();
        all.find(|it| it["type"] == kind).unwrap_or(&Value::Null)
    }

    pub(super) fn is(self, kind: &str) -> bool {
        self.condition(kind)["status"] == "True"
    }

    pub(super) fn phase(self) -> &'a str {
        self.0["phase"].as_str().unwrap_or_default()
    }

    pub(super) fn message(self) -> &'a str {
        self.0["message"].as_str().unwrap_or_default()
    }

    /// Returns the reason of the condition `Progressing`.
    pub(super) fn reason(self) -> &'a str {
        let reason = self.condition("Progressing")["reason"].as_str();
        reason.unwrap_or_default()
    }

    pub(super) fn is_at_gate(self) -> bool {
        self.reason() == "Paused" && self.message().contains("approv")
    }

    pub(super) fn verdict(self) -> Option<Ending> {
        if self.is("Ready") {
            return Some(Ending::Complete);
        }
        let has_failed = matches!(
            self.reason(),
            "RolloutFailed" | "RollingBack" | "RolledBack"
        );
        has_failed.then_some(Ending::Failed)
    }

    /// Returns one line for a report.
    pub(super) fn summary(self) -> String {
        format!("{}, {}: {}", self.phase(), self.reason(), self.message())
    }
}
