//! The hub's health rules for kinds.

use config::Value;
use muster_work::health::hub_rules::{HubRule, MAX_RULES_BYTES};
use serde::Deserialize;

use super::list_entry::{Entry, EntryError};
use super::lookup::origin_of;
use super::problem::Problem;

/// A `[[health_rules]]` entry.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Raw")]
pub struct HealthRule(pub HubRule);

/// An unvalidated entry.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Raw {
    kind: Option<String>,
    healthy: Option<String>,
    failed: Option<String>,
    message: Option<String>,
}

impl Entry for Raw {
    fn name(&self) -> Option<&str> {
        self.kind.as_deref()
    }

    fn check(&self) -> Result<(), EntryError> {
        Ok(HealthRule::try_from(self.clone())?.0.check()?)
    }
}

impl TryFrom<Raw> for HealthRule {
    type Error = EntryError;

    fn try_from(raw: Raw) -> Result<Self, EntryError> {
        Ok(Self(HubRule {
            kind: raw.kind.ok_or(EntryError::MissingKey("kind"))?,
            healthy: raw.healthy.ok_or(EntryError::MissingKey("healthy"))?,
            failed: raw.failed,
            message: raw.message,
        }))
    }
}

/// Names the first rule that exceeds the size of all.
pub(super) fn excess(rules: &[HealthRule], origins: &Value) -> Option<Problem> {
    let mut bytes = 0;
    let (index, HealthRule(rule)) = rules.iter().enumerate().find(|(_, rule)| {
        bytes += rule.0.entry().to_string().len();
        bytes > MAX_RULES_BYTES
    })?;
    let path = format!("health_rules[{index}]");
    Some(Problem::Entry {
        origin: origin_of(origins, &path).unwrap_or_default(),
        entry: format!("{path} ({})", rule.kind),
        message: format!(
            "brings the size of all rules above {} KiB",
            MAX_RULES_BYTES >> 10
        ),
    })
}
