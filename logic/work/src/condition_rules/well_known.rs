//! Built-in condition rules for well-known kinds.

use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING, WORK_COMPLETE};
use muster_contract::reasons::MANIFEST_DRIFTED;

use muster_contract::manifest::Gvk;

/// A built-in rule, written in CEL like a user's rule.
#[derive(Debug)]
pub(super) struct WellKnown {
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    condition: &'static str,
    pub(super) expression: &'static str,
    pub(super) message: &'static str,
}

/// The conditions that have a built-in rule for some kind, here or in the health check and the diff.
pub(super) const CONDITIONS: [&str; 4] = [
    WORK_COMPLETE,
    MANIFEST_PROGRESSING,
    MANIFEST_DEGRADED,
    MANIFEST_DRIFTED,
];

/// Returns the rule for a kind and condition. The API version must match exactly.
pub(super) fn rule_for(gvk: Gvk<'_>, condition: &str) -> Option<&'static WellKnown> {
    RULES.iter().find(|rule| {
        (rule.group, rule.version, rule.kind, rule.condition)
            == (gvk.group, gvk.version, gvk.kind, condition)
    })
}

const RULES: [WellKnown; 2] = [
    // Differs from upstream: a Job that has no status yet is not finished, rather than an error.
    WellKnown {
        group: "batch",
        version: "v1",
        kind: "Job",
        condition: WORK_COMPLETE,
        expression: "has(object.status) && hasConditions(object.status) \
            && object.status.conditions\
            .filter(c, c.type == 'Complete' || c.type == 'Failed')\
            .exists(c, c.status == 'True')",
        message: "result ? 'Job is finished' : 'Job is not finished'",
    },
    WellKnown {
        group: "",
        version: "v1",
        kind: "Pod",
        condition: WORK_COMPLETE,
        expression: "object.status.phase in ['Succeeded', 'Failed']",
        message: "'Pod is in phase ' + object.status.phase",
    },
];
