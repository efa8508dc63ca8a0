//! Whether a live object works, by fixed rules for its kind.
//!
//! The rules are those of kstatus (`kubernetes-sigs/cli-utils`: `pkg/kstatus/status`). Where it
//! passes anything, they are Argo CD's. `docs/safe-rollouts.md` lists the differences.
//!
//! A work asks for them with one entry of `manifestConfigs`, see [`request`]. Other agents find no
//! object for that entry, so it is harmless there.

mod kinds;
mod object;
pub mod pods;
mod state;
#[cfg(test)]
mod tests;
mod workloads;

use jiff::Timestamp;
use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_api::work::{ConditionRuleType, ManifestConfigOption};
use serde_json::{Value, json};

use self::object::Object;
pub use self::state::Health;
use crate::manifest::Gvk;

impl Health {
    /// Judges a live object of this type.
    pub fn of(gvk: Gvk<'_>, object: &Value, now: Timestamp) -> Self {
        let object = Object(object);
        generic(object).unwrap_or_else(|| match rule_for(gvk) {
            Some(rule) => rule(object, now),
            None => ready_condition(object),
        })
    }
}

/// Returns the entry of `manifestConfigs` that asks for the health of all objects.
pub fn request() -> Value {
    let rule = |condition| json!({"condition": condition, "type": "WellKnownConditions"});
    json!({
        "resourceIdentifier": {"group": "*", "resource": "*", "namespace": "*", "name": "*"},
        "conditionRules": [rule(MANIFEST_PROGRESSING), rule(MANIFEST_DEGRADED)],
    })
}

/// Returns whether the options of a work contain the [`request`].
pub fn is_requested(entries: &[ManifestConfigOption]) -> bool {
    entries.iter().any(|entry| {
        let mut rules = entry.condition_rules.iter();
        entry.resource_identifier.resource == "*"
            && rules.any(|rule| {
                rule.condition == MANIFEST_PROGRESSING
                    && rule.type_ == ConditionRuleType::WellKnownConditions
            })
    })
}

/// Returns whether objects of a type can be anything but healthy, and so are worth a watch.
pub fn applies_to(gvk: Gvk<'_>) -> bool {
    let is_built_in = !gvk.group.contains('.')
        || gvk.group.ends_with(".k8s.io") && !gvk.group.starts_with("gateway.");
    !is_built_in || rule_for(gvk).is_some()
}

/// Returns whether the health of a type can change without a change of its object.
pub fn needs_polling(gvk: Gvk<'_>) -> bool {
    matches!(
        (gvk.group, gvk.kind),
        ("apps", _) | ("batch", "Job") | ("", "Pod")
    )
}

type Rule = fn(Object<'_>, Timestamp) -> Health;

fn rule_for(gvk: Gvk<'_>) -> Option<Rule> {
    Some(match (gvk.group, gvk.kind) {
        ("apps", "Deployment") => |it, _| workloads::deployment(it),
        ("apps", "StatefulSet") => |it, _| workloads::stateful_set(it),
        ("apps", "DaemonSet") => |it, _| workloads::daemon_set(it),
        ("apps", "ReplicaSet") => |it, _| workloads::replica_set(it),
        ("batch", "Job") => |it, _| workloads::job(it),
        ("batch", "CronJob") => |it, _| workloads::cron_job(it),
        ("", "Pod") => pods::pod,
        ("", "PersistentVolumeClaim") => |it, _| kinds::claim(it),
        ("", "Service") => |it, _| kinds::service(it),
        ("networking.k8s.io", "Ingress") => |it, _| kinds::load_balancer(it),
        ("apiextensions.k8s.io", "CustomResourceDefinition") => |it, _| kinds::definition(it),
        ("apiregistration.k8s.io", "APIService") => |it, _| kinds::api_service(it),
        ("policy", "PodDisruptionBudget") => |it, _| kinds::disruption_budget(it),
        ("autoscaling", "HorizontalPodAutoscaler") => |it, _| kinds::autoscaler(it),
        _ => return None,
    })
}

/// The rules for every kind.
fn generic(object: Object<'_>) -> Option<Health> {
    if object.has("/metadata/deletionTimestamp") {
        return Some(Health::progressing("Terminating", "it is being deleted"));
    }
    let generation = object.integer("/metadata/generation");
    if let Some((generation, observed)) =
        generation.zip(object.integer("/status/observedGeneration"))
        && generation != observed
    {
        let text = format!("its controller has seen generation {observed}, not {generation}");
        return Some(Health::progressing("LatestGenerationNotObserved", text));
    }
    let mut true_ones = object.conditions().filter(|it| it.is_true());
    true_ones.find_map(|it| match it.text("/type") {
        "Reconciling" => Some(it.progressing()),
        "Stalled" => Some(it.failed()),
        _ => None,
    })
}

fn ready_condition(object: Object<'_>) -> Health {
    let Some(ready) = object.condition("Ready") else {
        return Health::Succeeded;
    };
    let observed = ready.integer("/observedGeneration");
    if observed.is_some() && observed < object.integer("/metadata/generation") {
        Health::progressing(
            "LatestGenerationNotObserved",
            "Ready is of an earlier generation",
        )
    } else if ready.is_true() {
        Health::Succeeded
    } else {
        ready.progressing()
    }
}
