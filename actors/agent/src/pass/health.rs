//! Derives the conditions of an object, including its health.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::ManifestResourceMeta;
use muster_contract::manifest::Gvk;
use muster_work::condition_rules::RulePlan;
use muster_work::executor::Rights;
use muster_work::health::history::{Inherited, own_failure};
use muster_work::health::nodes::{self, Excuse};
use muster_work::health::pods::{CurrentPods, own_finding, stuck_pod};
use muster_work::health::revision::Revision;
use muster_work::health::{Finding, Health, Suspect, claims, is_unreadable, unjudged};
use serde_json::Value;
use tracing::debug;

use crate::cache::failures::{Generation, History, LastFinding, Past};
use crate::client::calls::ApiError;
use crate::client::spoke::{Spoke, Target};
use crate::env::Env;
use crate::gate::{Collection, Reader};
use crate::pass::evaluation::{derive_conditions, own_health};
use crate::pass::evidence::{self, namespace_of, uid_of};
use crate::pass::operated;
use crate::work::Work;

/// The most pods that are read for one workload. A bad template shows in nearly all of them.
const MAX_PODS: u32 = 50;
/// The most pods that are read to find a single one.
const MAX_PODS_SEARCHED: u32 = 500;
/// Ten times what a Deployment keeps by default.
const MAX_REPLICA_SETS: u32 = 100;
/// How long an object may be progressing before the Events and the log of its pod are read.
const EVIDENCE_DELAY: Duration = Duration::from_secs(3);

/// The conditions of an object.
#[derive(Debug, Default)]
pub(crate) struct Derived {
    /// Those of the user's rules and of the health rules, or `None` if there are none.
    pub(crate) conditions: Option<Vec<Condition>>,
    /// Whether they can change without a change of the object.
    pub(crate) needs_polling: bool,
}

/// The health of an object.
pub(super) struct Judged {
    pub(super) finding: Finding,
    /// Whether its pods are still watched for restarts or errors.
    is_observed: bool,
    /// What was left out of the verdict.
    excuse: Option<String>,
}

impl From<Health> for Judged {
    fn from(health: Health) -> Self {
        Self {
            finding: health.into(),
            is_observed: false,
            excuse: None,
        }
    }
}

/// Evaluates the rules for an object of a work. Pods that `are_new` are observed even if they are ready.
pub(crate) async fn conditions(
    env: &Env,
    work: &Work,
    rights: &Rights,
    rules: &RulePlan,
    object: Value,
    are_new: bool,
) -> Derived {
    let (mut health, mut needs_polling) = (None, false);
    if rules.has_health() {
        let Judged {
            finding,
            is_observed,
            mut excuse,
        } = Box::pin(judge(env, work, rights, rules, &object, are_new)).await;
        needs_polling = is_observed || finding.health.needs_polling(Gvk::of(&object));
        let (passes, now) = (finding.health == Health::Succeeded, Timestamp::now());
        if passes && rules.hub_rule().is_none() && Box::pin(is_unjudged(&env.spoke, &object)).await
        {
            excuse = Some(unjudged::UNREADABLE.to_owned());
        }
        health = Some(match excuse.filter(|_| passes) {
            Some(why) => unjudged::conditions(&why, work.generation, now),
            None => finding.health.conditions(work.generation, now).into(),
        });
    }
    let mut conditions = derive_conditions(rules.clone(), object, work.generation).await;
    if let Some(health) = health {
        conditions.get_or_insert_default().extend(health);
    }
    Derived {
        conditions,
        needs_polling,
    }
}

async fn is_unjudged(spoke: &Spoke, object: &Value) -> bool {
    let gvk = Gvk::of(object);
    is_unreadable(gvk, object, true)
        && (is_unreadable(gvk, object, false)
            || spoke.mapper.find(gvk).await.is_ok_and(|it| it.has_status))
}

/// Judges an object by its own status, its pods and its past.
pub(super) async fn judge(
    env: &Env,
    work: &Work,
    rights: &Rights,
    rules: &RulePlan,
    object: &Value,
    are_new: bool,
) -> Judged {
    let (spoke, gvk, uid) = (&env.spoke, Gvk::of(object), uid_of(object));
    let (own, reader) = (
        own_health(rules.hub_rule(), object).await,
        Reader::new(env, rights),
    );
    if own == Health::Succeeded
        && let Some(behind) = Box::pin(operated::behind_source(reader, object)).await
    {
        return behind.into();
    }
    let generation = Generation {
        work: Arc::clone(&work.uid),
        number: work.generation,
    };
    let past = spoke.failures.past(uid, &generation);
    let current = CurrentPods::of(object, &Revision::Unknown).or_else(|| match &past {
        Past::Known(history) => history.pods.clone(),
        Past::Nothing | Past::Unhealthy(_) => None,
    });
    let must_stay_up = !work.min_success_time().is_zero()
        && current
            .as_ref()
            .map_or(is_pod(object), CurrentPods::must_stay_up);
    if own == Health::Succeeded && !(must_stay_up && (are_new || matches!(past, Past::Known(_)))) {
        spoke.failures.forget(uid, work.template.as_ref());
        return match Health::before_first_status(gvk, object, spoke.now()) {
            Some(waiting) if spoke.mapper.find(gvk).await.is_ok_and(|it| it.has_status) => waiting,
            _ => own,
        }
        .into();
    }
    let Some(all) = (reader.collection(Target::core("pods", namespace_of(object)))).await else {
        return own
            .noting("; the executor may not list pods to find out more")
            .into();
    };
    if let Some(class) = claims::class_to_check(object) {
        return judge_claim(spoke, all, object, class, own).await.into();
    }
    let mut history = recall(all, past).await;
    let current = match Box::pin(revision(reader, object, &mut history)).await {
        Revision::Unknown => current,
        Revision::Pending => None,
        known @ Revision::Known(_) => CurrentPods::of(object, &known).or(history.pods.clone()),
    };
    let verdict = LastFinding {
        pods: current.as_ref().map(|it| it.selector.clone()),
        failure: own_failure(object, &own),
    };
    let own = history.inherited.excuse(object, own);
    let (mut finding, pods) = match with_pods(
        all,
        object,
        current.as_ref(),
        own.clone(),
        &history.inherited,
    )
    .await
    {
        Ok((finding, pods)) => (finding, Some(pods)),
        Err(error) => (without(own, "list pods", &error).into(), None),
    };
    let mut excuse = None;
    if let Some(it) = Box::pin(without_dead_nodes(spoke, all, object, &finding.health)).await {
        finding.suspect.take_if(|_| it.health == Health::Succeeded);
        (finding.health, excuse) = (it.health, Some(it.note));
    }
    let (time, now) = (work.min_success_time(), history.since.elapsed());
    // A failure in the pods of a workload that is not ready ends with a change of that workload.
    let mut is_observed = must_stay_up && pods.is_some() && !finding.health.is_failed();
    if let Some(pods) = pods.filter(|_| must_stay_up) {
        finding = history.restarts.judge(finding, &pods, time, now);
        history.pods = current.filter(|_| finding.health == Health::Succeeded);
        is_observed &= !history.restarts.is_over(time, now);
    }
    if let Some(explained) = Box::pin(operated::with_pods(all, object, &finding.health)).await {
        (finding.health, is_observed) = (explained, true);
    }
    if finding.health.is_failed() || finding.names_pod() || now >= EVIDENCE_DELAY {
        finding = evidence::gather(env, work, reader, object, finding).await;
    }
    finding = with_last_suspect(finding, &mut history.suspect);
    if finding.health == Health::Succeeded && history.restarts.is_over(time, now) {
        spoke.failures.forget(uid, work.template.as_ref());
    } else {
        spoke.failures.record(uid, generation, history, verdict);
    }
    Judged {
        finding,
        is_observed,
        excuse,
    }
}

/// Remembers the pod that a finding names, or gives a failure without one the last that was named.
fn with_last_suspect(mut finding: Finding, last: &mut Option<Suspect>) -> Finding {
    if finding.names_pod() {
        last.clone_from(&finding.suspect);
    } else if let Some(suspect) = last.clone().filter(|_| finding.health.is_failed()) {
        let cause = suspect.cause.as_deref().unwrap_or_default();
        finding.health = finding.health.noting(&format!(": {cause}"));
        finding.suspect = Some(suspect);
    }
    finding
}

/// Returns the history of this generation, which starts with what was failing before it.
async fn recall(all: Collection<'_>, past: Past) -> History {
    match past {
        Past::Nothing => History::new(Inherited::default()),
        Past::Known(history) => *history,
        Past::Unhealthy(LastFinding { pods, failure }) => {
            let pods = match pods {
                Some(selector) => all.select(&selector, MAX_PODS).await,
                None => Ok(Vec::new()),
            };
            History::new(Inherited::new(failure, &pods.unwrap_or_default()))
        }
    }
}

/// Looks for nodes that hold a workload up, and were down before it changed.
async fn without_dead_nodes(
    spoke: &Spoke,
    all: Collection<'_>,
    workload: &Value,
    health: &Health,
) -> Option<Excuse> {
    let is_open = matches!(health, Health::Progressing(_));
    let selector = nodes::selector(workload).filter(|_| is_open)?;
    let pods = all.select(&selector, MAX_PODS_SEARCHED).await.ok()?;
    let (mut before, mut since) = (Vec::new(), Vec::new());
    for name in nodes::silent(&pods) {
        let node = Target {
            name,
            ..Target::core("nodes", "")
        };
        match spoke.get::<Value>(node).await.ok()? {
            Some(node) if nodes::was_down(&node, workload) => before.push(name),
            Some(node) if nodes::is_down(&node) => since.push(name),
            _ => {}
        }
    }
    let mut health = health.clone();
    if !since.is_empty() {
        health = health.noting(&format!("; nodes that are down: {}", since.join(", ")));
    }
    if before.is_empty() {
        return (!since.is_empty()).then(|| Excuse {
            health,
            note: String::new(),
        });
    }
    Some(Excuse::new(workload, health, &pods, &before))
}

/// Reads which ReplicaSet has the template of a Deployment, until that is known.
async fn revision(reader: Reader<'_>, workload: &Value, history: &mut History) -> Revision {
    let generation = workload["metadata"]["generation"]
        .as_i64()
        .unwrap_or_default();
    if let Some((_, hash)) = history.revision.as_ref().filter(|it| it.0 == generation) {
        return Revision::Known(hash.clone());
    }
    let type_ = Target {
        group: "apps",
        ..Target::core("replicasets", namespace_of(workload))
    };
    let Some(selector) = Revision::selector(workload) else {
        return Revision::Unknown;
    };
    let Some(all) = reader.collection(type_).await else {
        return Revision::Unknown;
    };
    let revision = match all.select(&selector, MAX_REPLICA_SETS).await {
        Ok(all) => Revision::of(workload, &all),
        Err(error) if error.is_forbidden() => Revision::Unknown,
        Err(_) => Revision::Pending,
    };
    if let Revision::Known(hash) = &revision {
        history.revision = Some((generation, hash.clone()));
    }
    revision
}

fn is_pod(object: &Value) -> bool {
    let gvk = Gvk::of(object);
    (gvk.group, gvk.kind) == ("", "Pod")
}

/// Reads the pods of an object, and adds what they say to its own health.
async fn with_pods(
    all: Collection<'_>,
    object: &Value,
    current: Option<&CurrentPods>,
    own: Health,
    inherited: &Inherited,
) -> Result<(Finding, Vec<Value>), ApiError> {
    let Some(current) = current else {
        return Ok(if is_pod(object) {
            (own_finding(object, own), vec![object.clone()])
        } else {
            (own.into(), Vec::new())
        });
    };
    let pods = all.select(&current.selector, MAX_PODS).await?;
    if own == Health::Succeeded {
        return Ok((own.into(), pods));
    }
    let finding = current.explain(own, &pods, inherited);
    let (Health::Progressing(_), Some(others)) = (&finding.health, &current.others) else {
        return Ok((finding, pods));
    };
    let others = all.select(others, MAX_PODS_SEARCHED).await?;
    Ok((stuck_pod(&others).map_or(finding, Finding::from), pods))
}

/// A claim that is bound only for a pod is healthy while no pod mounts it.
async fn judge_claim(
    spoke: &Spoke,
    pods: Collection<'_>,
    claim: &Value,
    class: &str,
    health: Health,
) -> Health {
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
    match pods.select("", MAX_PODS_SEARCHED).await {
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
        let all = Collection::new(&spoke, Target::core("pods", "shop"));

        let workload = json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"namespace": "shop", "name": "db", "uid": "1", "generation": 1},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "db"}}},
            "status": {"observedGeneration": 1, "updateRevision": "db-1"}});
        let (pods, own) = (
            CurrentPods::of(&workload, &Revision::Unknown),
            Health::Progressing("".into()),
        );
        with_pods(
            all,
            &workload,
            pods.as_ref(),
            own.clone(),
            &Inherited::default(),
        )
        .await
        .unwrap();
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["50", "500"]);

        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": "shop", "name": "data", "uid": "2"},
            "spec": {"storageClassName": "local"}, "status": {"phase": "Pending"}});
        judge_claim(&spoke, all, &claim, "local", own).await;
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["500"]);
    }
}
