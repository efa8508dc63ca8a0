//! Derives the conditions of an object, including its health.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::ManifestResourceMeta;
use muster_core::condition_rules::RulePlan;
use muster_core::health::pods::CurrentPods;
use muster_core::health::{Health, needs_polling};
use muster_core::manifest::Gvk;
use serde_json::Value;
use tracing::debug;

use crate::client::spoke::Spoke;
use crate::pass::evaluation::derive_conditions;

/// The most pods that are read for one workload. A bad template shows in nearly all of them.
const MAX_PODS: u32 = 50;

/// Returns the conditions of the user's rules and of the health rules, or `None` if there are none.
pub(crate) async fn conditions(
    spoke: &Spoke,
    rules: &RulePlan,
    object: Value,
    generation: i64,
) -> Option<Vec<Condition>> {
    if !rules.has_health() {
        return derive_conditions(rules.clone(), object, generation).await;
    }
    let health = Box::pin(judge(spoke, &object))
        .await
        .conditions(generation, Timestamp::now());
    let derived = derive_conditions(rules.clone(), object, generation).await;
    Some(derived.into_iter().flatten().chain(health).collect())
}

async fn judge(spoke: &Spoke, object: &Value) -> Health {
    let health = Health::of(Gvk::of(object), object, Timestamp::now());
    let Some(current) = CurrentPods::of(object).filter(|_| health != Health::Succeeded) else {
        return health;
    };
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    match spoke.pods(namespace, &current.selector, MAX_PODS).await {
        Ok(pods) => current.explain(health, &pods, Timestamp::now()),
        Err(error) => {
            debug!(%error, "failed to list the pods of a workload, going by its own status");
            health
        }
    }
}

/// Returns whether a workload with these conditions could fail without a change of its object.
pub(crate) fn awaits_pods(meta: &ManifestResourceMeta, conditions: &[Condition]) -> bool {
    let gvk = Gvk {
        group: &meta.group,
        version: &meta.version,
        kind: &meta.kind,
    };
    needs_polling(gvk)
        && matches!(
            Health::from_conditions(conditions),
            Some(Health::Progressing(_))
        )
}
