//! The entries of `manifestConfigs` that carry something else than options for one object.
//!
//! All but the request for health match no object. So they pass every schema and driver, and OCM's agent
//! ignores them.

use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_api::work::{ConditionRuleType, ManifestConfigOption};
use serde_json::{Value, json};

/// The group in the identifier of an entry that matches no object. Its resource is one of the following.
pub const GROUP: &str = "muster.dev";
/// The name is a [header](crate::parts::Header).
pub const PARTS: &str = "applicationparts";
/// The name is a kind, and the condition rules judge its health.
pub const HEALTH_RULES: &str = "healthrules";
/// The name is a kind that is data.
pub const DATA_KINDS: &str = "datakinds";
/// The name is a kind that is no data.
pub const HARMLESS_KINDS: &str = "harmlesskinds";
/// The group and the resource of the entry after which the stand-ins for OCM's agent follow.
pub const STAND_INS_MARKER: (&str, &str) = (GROUP, "standins");

/// Returns the entry of `manifestConfigs` that asks for the health of all objects.
pub fn health_request() -> Value {
    let rule = |condition| json!({"condition": condition, "type": "WellKnownConditions"});
    json!({
        "resourceIdentifier": {"group": "*", "resource": "*", "namespace": "*", "name": "*"},
        "conditionRules": [rule(MANIFEST_PROGRESSING), rule(MANIFEST_DEGRADED)],
    })
}

/// Returns whether the options of a work contain the [`health_request`].
pub fn has_health_request(entries: &[ManifestConfigOption]) -> bool {
    entries.iter().any(|entry| {
        let mut rules = entry.condition_rules.iter();
        entry.resource_identifier.resource == "*"
            && rules.any(|rule| {
                rule.condition == MANIFEST_PROGRESSING
                    && rule.type_ == ConditionRuleType::WellKnownConditions
            })
    })
}

/// Returns whether a spec, which is compact JSON, has an entry of [`HEALTH_RULES`].
pub fn has_health_rules(spec: &str) -> bool {
    spec.contains(&format!("\"resource\":\"{HEALTH_RULES}\""))
}
