//! Derives the conditions of an object, including its health.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::ManifestResourceMeta;
use muster_work::condition_rules::RulePlan;
use muster_work::executor::{Rights, Verb};
use muster_work::health::history::{Inherited, own_failure};
use muster_work::health::pods::{CurrentPods, stuck_pod};
use muster_work::health::{Health, claims, is_unreadable, unjudged};
use muster_work::manifest::Gvk;
use serde_json::Value;
use tracing::debug;

use crate::cache::failures::{Past, Verdict};
use crate::client::calls::ApiError;
use crate::client::spoke::{Spoke, Target};
use crate::env::Env;
use crate::pass::evaluation::{derive_conditions, own_health};

/// The most pods that are read for one workload. A bad template shows in nearly all of them.
const MAX_PODS: u32 = 50;
/// The most pods that are read to find a single one.
const MAX_PODS_SEARCHED: u32 = 500;

/// Returns the conditions of the user's rules and of the health rules, or `None` if there are none.
pub(crate) async fn conditions(
    env: &Env,
    rights: &Rights,
    rules: &RulePlan,
    object: Value,
    generation: i64,
) -> Option<Vec<Condition>> {
    if !rules.has_health() {
        return derive_conditions(rules.clone(), object, generation).await;
    }
    let pods = Target {
        group: "",
        version: "v1",
        resource: "pods",
        namespace: namespace_of(&object),
        name: "",
    };
    let own = own_health(rules.hub_rule(), &object).await;
    let needs_right = !rights.is_agent() && own != Health::Succeeded;
    let health = if needs_right && !env.may(rights, Verb::List, pods).await.unwrap_or(false) {
        own.noting("; the executor may not list pods to find out more")
    } else {
        Box::pin(judge(&env.spoke, &object, own, generation)).await
    };
    let passes = health == Health::Succeeded && rules.hub_rule().is_none();
    let health = if passes && Box::pin(is_unjudged(&env.spoke, &object)).await {
        unjudged::conditions(generation, Timestamp::now())
    } else {
        health.conditions(generation, Timestamp::now()).into()
    };
    let derived = derive_conditions(rules.clone(), object, generation).await;
    Some(derived.into_iter().flatten().chain(health).collect())
}

async fn is_unjudged(spoke: &Spoke, object: &Value) -> bool {
    let gvk = Gvk::of(object);
    is_unreadable(gvk, object, true)
        && (is_unreadable(gvk, object, false)
            || spoke.mapper.find(gvk).await.is_ok_and(|it| it.has_status))
}

/// Adds what the cluster and the past say to the `health` in an object's own status.
async fn judge(spoke: &Spoke, object: &Value, health: Health, generation: i64) -> Health {
    let gvk = Gvk::of(object);
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
    if health == Health::Succeeded {
        spoke.failures.forget(uid);
        return match Health::before_first_status(gvk, object, Timestamp::now()) {
            Some(waiting) if spoke.mapper.find(gvk).await.is_ok_and(|it| it.has_status) => waiting,
            _ => health,
        };
    }
    if let Some(class) = claims::class_to_check(object) {
        return judge_claim(spoke, object, class, health).await;
    }
    let inherited = match spoke.failures.past(uid, generation) {
        Past::Known(inherited) => inherited,
        Past::Unhealthy(Verdict { pods, failure }) => {
            let pods = match pods {
                Some(selector) => spoke.pods(namespace_of(object), &selector, MAX_PODS).await,
                None => Ok(Vec::new()),
            };
            Inherited::new(failure, &pods.unwrap_or_default())
        }
    };
    let current = CurrentPods::of(object);
    let verdict = Verdict {
        pods: current.as_ref().map(|it| it.selector.clone()),
        failure: own_failure(object, &health),
    };
    (spoke.failures).record(uid, generation, inherited.clone(), verdict);
    let health = inherited.excuse(object, health);
    let Some(current) = current else {
        return health;
    };
    let explained = judge_pods(spoke, object, &current, health.clone(), &inherited).await;
    explained.unwrap_or_else(|error| without(health, "list pods", &error))
}

async fn judge_pods(
    spoke: &Spoke,
    workload: &Value,
    current: &CurrentPods,
    health: Health,
    inherited: &Inherited,
) -> Result<Health, ApiError> {
    let namespace = namespace_of(workload);
    let pods = spoke.pods(namespace, &current.selector, MAX_PODS).await?;
    let health = current.explain(health, &pods, inherited);
    let (Health::Progressing(_), Some(others)) = (&health, &current.others) else {
        return Ok(health);
    };
    let others = spoke.pods(namespace, others, MAX_PODS_SEARCHED).await?;
    Ok(stuck_pod(&others).unwrap_or(health))
}

/// A claim that is bound only for a pod is healthy while no pod mounts it.
async fn judge_claim(spoke: &Spoke, claim: &Value, class: &str, health: Health) -> Health {
    let class = Target {
        group: "storage.k8s.io",
        version: "v1",
        resource: "storageclasses",
        namespace: "",
        name: class,
    };
    match spoke.get::<Value>(class).await {
        Ok(Some(class)) if claims::waits_for_consumer(&class) => {}
        Ok(Some(_)) => return health,
        Ok(None) => return health.noting(", which does not exist"),
        Err(error) => return without(health, "get storageclasses", &error),
    }
    match spoke.pods(namespace_of(claim), "", MAX_PODS_SEARCHED).await {
        Ok(pods) if claims::is_mounted(claim, &pods) => health,
        Ok(_) => Health::Succeeded,
        Err(error) => without(health, "list pods", &error),
    }
}

/// Returns the health of an object that is judged by its own status, because a request has failed.
fn without(health: Health, request: &str, error: &ApiError) -> Health {
    if error.is_forbidden() {
        return health.noting(&format!("; the agent may not {request} to find out more"));
    }
    debug!(request, %error, "failed to read more about an object, going by its own status");
    health
}

fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Returns whether the health in these conditions can change without a change of the object.
pub(crate) fn awaits_pods(meta: &ManifestResourceMeta, conditions: &[Condition]) -> bool {
    let gvk = Gvk {
        group: &meta.group,
        version: &meta.version,
        kind: &meta.kind,
    };
    Health::from_conditions(conditions).is_some_and(|health| health.needs_polling(gvk))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use http::{Request, Response};
    use kube::client::Body;
    use muster_runtime::supervision;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn every_list_of_pods_has_a_limit() {
        let (queries, seen) = mpsc::channel();
        let service = tower::service_fn(move |request: Request<Body>| {
            let query = request.uri().query().unwrap_or_default();
            let limit = query.split('&').find_map(|it| it.strip_prefix("limit="));
            if request.uri().path().ends_with("/pods") {
                queries.send(limit.unwrap_or_default().to_owned()).unwrap();
            }
            let answer = json!({"volumeBindingMode": "WaitForFirstConsumer", "items": []});
            let body = Body::from(answer.to_string().into_bytes());
            async { Ok::<_, tower::BoxError>(Response::new(body)) }
        });
        let client = kube::Client::new(service, "default");
        let spoke = Spoke::new("test", client, supervision::Health::new());

        let workload = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"namespace": "shop", "name": "db", "uid": "1", "generation": 1},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "db"}}},
            "status": {"observedGeneration": 1, "updateRevision": "db-1"}});
        judge(&spoke, &workload, own_health(None, &workload).await, 1).await;
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["50", "500"]);

        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "shop", "name": "data", "uid": "2"},
            "spec": {"storageClassName": "local"}, "status": {"phase": "Pending"}});
        judge(&spoke, &claim, own_health(None, &claim).await, 1).await;
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["500"]);
    }
}
