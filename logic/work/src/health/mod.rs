//! Whether a live object works, by fixed rules for its kind.
//!
//! The rules are those of kstatus (`kubernetes-sigs/cli-utils`: `pkg/kstatus/status`). Where it
//! passes anything, they are Argo CD's. `docs/health.md` lists the differences. Custom
//! resources are judged by the conventions of operators, and by a table for widely used kinds.
//!
//! A state that Kubernetes can resolve by itself is progressing. The hub's deadline ends the wait.
//!
//! A work asks for them with one entry of `manifestConfigs`, see [request](muster_contract::entries::health_request). Other agents find no
//! object for that entry, so it is harmless there.

pub mod by_feedback;
mod cause;
pub mod claims;
mod containers;
mod custom;
mod finding;
pub mod history;
pub mod hub_rules;
mod kinds;
pub mod nodes;
mod object;
pub mod observation;
pub mod pods;
pub mod restarts;
pub mod revision;
pub mod sources;
mod state;
#[cfg(test)]
mod tests;
pub mod unjudged;
mod workloads;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_api::work::{ConditionRule, ConditionRuleType};
use muster_contract::annotations::HEALTH_ANNOTATION;
use serde_json::Value;

pub use self::cause::Cause;
pub use self::finding::{Finding, Suspect};
use self::object::Object;
pub use self::state::Health;
use muster_contract::manifest::Gvk;

/// How long a new custom resource waits for its first status. Some never get one.
const FIRST_STATUS_GRACE: SignedDuration = SignedDuration::from_secs(30);
const NO_STATUS: &str = "NoStatus";
/// The groups of Kubernetes itself under `k8s.io`. Others there, such as `snapshot.storage`, have CRDs.
const BUILT_IN_GROUPS: &[&str] = &[
    "admissionregistration",
    "apiextensions",
    "apiregistration",
    "authentication",
    "authorization",
    "certificates",
    "coordination",
    "discovery",
    "events",
    "flowcontrol.apiserver",
    "internal.apiserver",
    "lifecycle",
    "networking",
    "node",
    "rbac.authorization",
    "resource",
    "scheduling",
    "storage",
    "storagemigration",
];

impl Health {
    /// Judges a live object of this type.
    pub fn of(gvk: Gvk<'_>, object: &Value) -> Self {
        if is_ignored(object) {
            return Self::Succeeded;
        }
        let object = Object(object);
        if !is_built_in(gvk)
            && !object.has("/metadata/deletionTimestamp")
            && (custom::is_suspended(object) || custom::is_repeating(gvk, object))
        {
            return Self::Succeeded;
        }
        generic(object).unwrap_or_else(|| match rule_for(gvk) {
            Some(rule) => rule(object),
            None if is_built_in(gvk) => ready_condition(object),
            None => custom::judge(gvk, object),
        })
    }

    /// Judges a live object by the conditions that [the hub's rule](hub_rules) for its kind has yielded.
    pub fn by_hub_rule(object: &Value, results: &[Condition]) -> Self {
        if is_ignored(object) {
            return Self::Succeeded;
        }
        outdated(Object(object)).unwrap_or_else(|| hub_rules::verdict(results))
    }

    /// Returns the health of a new custom resource that has no status yet. It applies only if its
    /// type has a status subresource.
    pub fn before_first_status(gvk: Gvk<'_>, object: &Value, now: Timestamp) -> Option<Self> {
        let created = Object(object).text("/metadata/creationTimestamp");
        let age = now.duration_since(created.parse().ok()?);
        // A clock that is far behind must not prolong the wait.
        let is_new = age.abs() < FIRST_STATUS_GRACE;
        (is_new && !is_built_in(gvk) && !is_ignored(object) && Object(&object["status"]).is_empty())
            .then(|| Self::progressing(NO_STATUS, "its controller has not written a status yet"))
    }

    /// Returns whether an object of this type can leave this state without a change of its own.
    pub fn needs_polling(&self, gvk: Gvk<'_>) -> bool {
        if !matches!(self, Self::Progressing(_)) {
            return false;
        }
        self.has_reason(NO_STATUS)
            || self.has_reason(sources::BEHIND)
            || matches!(
                (gvk.group, gvk.kind),
                ("apps", _) | ("batch", "Job") | ("", "Pod" | "PersistentVolumeClaim")
            )
    }
}

/// Returns whether [`Health::of`] finds nothing to go by in a custom resource. An empty status counts
/// only if the type has a status subresource, because otherwise none is to be expected.
pub fn is_unreadable(gvk: Gvk<'_>, object: &Value, has_status: bool) -> bool {
    !is_built_in(gvk)
        && !is_ignored(object)
        && !custom::is_suspended(Object(object))
        && (has_status || !Object(&object["status"]).is_empty())
        && !custom::is_readable(gvk, Object(object))
}

/// Returns whether a custom resource has a status that may pass for that of a later spec, because it
/// names no generation, names it too early, or cannot be read. Only time can show that a change of such
/// an object works. An object that has never changed has no earlier status.
pub fn needs_time(object: &Value) -> bool {
    let gvk = Gvk::of(object);
    !is_built_in(gvk)
        && Object(object).integer("/metadata/generation") != Some(1)
        && !is_ignored(object)
        && !custom::is_suspended(Object(object))
        && !Object(&object["status"]).is_empty()
        && (!custom::names_generation(Object(object)) || !custom::is_readable(gvk, Object(object)))
}

fn is_ignored(object: &Value) -> bool {
    object["metadata"]["annotations"][HEALTH_ANNOTATION] == "ignore"
}

fn is_built_in(gvk: Gvk<'_>) -> bool {
    let name = gvk.group.strip_suffix(".k8s.io");
    !gvk.group.contains('.') || name.is_some_and(|it| BUILT_IN_GROUPS.contains(&it))
}

/// Returns whether an object of this type is progressing because it gets new pods that keep running.
pub fn replaces_pods(group: &str, kind: &str) -> bool {
    matches!(
        (group, kind),
        ("apps", _) | ("", "Pod" | "ReplicationController") | ("argoproj.io", "Rollout")
    )
}

/// Returns whether the condition rules of an object ask for its health.
pub fn is_asked_for(rules: &[ConditionRule]) -> bool {
    rules.iter().any(|it| {
        it.type_ == ConditionRuleType::WellKnownConditions
            && [MANIFEST_PROGRESSING, MANIFEST_DEGRADED].contains(&&*it.condition)
    })
}

/// Returns whether objects of a type can be anything but healthy, and so are worth a watch.
pub fn applies_to(gvk: Gvk<'_>) -> bool {
    !is_built_in(gvk) || rule_for(gvk).is_some()
}

fn rule_for(gvk: Gvk<'_>) -> Option<fn(Object<'_>) -> Health> {
    Some(match (gvk.group, gvk.kind) {
        ("apps", "Deployment") => workloads::deployment,
        ("apps", "StatefulSet") => workloads::stateful_set,
        ("apps", "DaemonSet") => workloads::daemon_set,
        ("apps", "ReplicaSet") | ("", "ReplicationController") => workloads::replica_set,
        ("batch", "Job") => workloads::job,
        ("batch", "CronJob") => workloads::cron_job,
        ("", "Pod") => pods::pod,
        ("", "PersistentVolumeClaim") => claims::claim,
        ("", "Service") => kinds::service,
        ("networking.k8s.io", "Ingress") => kinds::load_balancer,
        ("apiextensions.k8s.io", "CustomResourceDefinition") => kinds::definition,
        ("apiregistration.k8s.io", "APIService") => kinds::api_service,
        ("policy", "PodDisruptionBudget") => kinds::disruption_budget,
        ("autoscaling", "HorizontalPodAutoscaler") => kinds::autoscaler,
        _ => return None,
    })
}

/// Returns why the status says nothing about the object as it is wanted.
fn outdated(object: Object<'_>) -> Option<Health> {
    if object.has("/metadata/deletionTimestamp") {
        return Some(Health::progressing("Terminating", "it is being deleted"));
    }
    let generation = object.integer("/metadata/generation");
    if let Some((generation, observed)) =
        generation.zip(object.integer("/status/observedGeneration"))
        && generation != observed
    {
        // Flux names a generation in the status only once it has succeeded or given up.
        let error = object.condition_at("Ready", "False");
        if let Some(error) =
            error.filter(|it| it.integer("/observedGeneration") == Some(generation))
        {
            return Some(error.progressing());
        }
        let text = format!("its controller has seen generation {observed}, not {generation}");
        return Some(Health::progressing("LatestGenerationNotObserved", text));
    }
    None
}

/// The rules for every kind.
fn generic(object: Object<'_>) -> Option<Health> {
    if let Some(outdated) = outdated(object) {
        return Some(outdated);
    }
    let mut true_ones = object.conditions().filter(|it| it.is_true());
    true_ones.find_map(|it| match it.text("/type") {
        // Flux names the step here, and its error in `Ready`.
        "Reconciling" if it.text("/reason") == "ProgressingWithRetry" => Some(
            object
                .condition_at("Ready", "False")
                .unwrap_or(it)
                .progressing(),
        ),
        "Reconciling" => Some(it.progressing()),
        "Stalled" => Some(it.failed()),
        _ => None,
    })
}

fn ready_condition(object: Object<'_>) -> Health {
    let ready = object.condition("Ready");
    let Some(ready) = ready.or_else(|| object.condition("Available")) else {
        return Health::Succeeded;
    };
    let observed = ready.integer("/observedGeneration");
    if observed.is_some() && observed < object.integer("/metadata/generation") {
        Health::progressing(
            "LatestGenerationNotObserved",
            format_args!("{} is of an earlier generation", ready.text("/type")),
        )
    } else if ready.is_true() {
        Health::Succeeded
    } else {
        ready.progressing()
    }
}
