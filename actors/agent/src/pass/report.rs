//! Writes observations to the status of a work, without a pass.

use std::sync::Arc;

use jiff::Timestamp;
use muster_api::conditions::is_true;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_DEGRADED};
use muster_api::work::ManifestWorkStatus;
use muster_informers::{ObjectState, Observation, SubscriptionId};
use muster_watchdog::working_on;
use muster_work::apply::Digest;
use muster_work::feedback::is_truncated;
use muster_work::health::sources;
use serde_json::Value;

use crate::application::Application;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::metrics::{self, ReconcileResult};
use crate::object_key::key_of;
use crate::pass::check::are_harmless;
use crate::pass::health::{awaits_pods, conditions};
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
use crate::pass::rechecks::has_verdict;
use crate::pass::work_status::{self, ObservedManifest};
use crate::work::Work;

/// Patches the statuses of an application that has had a pass. Skips subscriptions that have ended.
/// Asks for a pass if one of the `edited` objects needs it. Reads the workloads that wait for their
/// pods if that `is_due`.
pub(crate) async fn report(
    env: &Env,
    work: Work,
    memory: Memory,
    observations: &[(SubscriptionId, Observation)],
    edited: &[Arc<str>],
    is_due: bool,
) -> Outcome {
    let application = Application::of(env, work.clone());
    let mut outcome = Outcome::new(Some(work), memory, ReconcileResult::Ok);
    if application.shape() != outcome.memory.shape || !application.is_complete {
        outcome.again = true;
        return outcome;
    }
    for (at, member) in application
        .members
        .iter()
        .enumerate()
        .filter(|it| !it.1.is_surplus)
    {
        let (work, before, memory) = (&member.work, member.work.status(), &mut outcome.memory);
        let (mut observed, mut needs_pass) =
            evaluate(env, work, &before, memory, observations).await;
        if is_due {
            needs_pass |= Box::pin(recheck(env, work, &before, memory, &mut observed)).await;
        }
        let now = Timestamp::now();
        let compose = |before: &_| work_status::observe(before, &observed, work.generation, now);
        if let Some(part) = memory.parts.get_mut(at).filter(|_| !observed.is_empty()) {
            let written = env
                .hub
                .patch_feedback(work, &before, &mut part.refused, compose)
                .await;
            memory.note_status(work, written.as_ref().ok().and_then(Option::as_ref));
            outcome.written(env, at, written);
        }
        outcome.again |= needs_pass;
    }
    for (_, observation) in observations.iter().filter(|_| outcome.error.is_none()) {
        metrics::feedback_latency(observation.since.elapsed());
    }
    if !edited.is_empty() && !outcome.again {
        let are_harmless = are_harmless(env, &application, &mut outcome.memory, edited);
        outcome.again = !Box::pin(are_harmless).await;
    }
    outcome
}

/// Reads and evaluates the workloads that wait for their pods, unless they are `observed` already.
/// Returns whether they need a pass.
async fn recheck(
    env: &Env,
    work: &Work,
    before: &ManifestWorkStatus,
    memory: &mut Memory,
    observed: &mut Vec<ObservedManifest>,
) -> bool {
    let mut has_any_verdict = false;
    for known in &before.resource_status.manifests {
        let (meta, key) = (&known.resource_meta, key_of(&known.resource_meta));
        if !memory.rechecks.contains(&key) || observed.iter().any(|it| it.meta == *meta) {
            continue;
        }
        let Some(subscribed) = memory.subscriptions.get_mut(&key) else {
            return true;
        };
        if subscribed.ordinal != meta.ordinal {
            continue;
        }
        let filter = Arc::clone(&subscribed.filter);
        let polled = subscribed.poll_reason().map(ToString::to_string);
        // The read is not recorded, or the watch's event for an edit would be dropped as known.
        let Ok(Some(object)) = env.spoke.get::<Value>(Target::from(meta)).await else {
            return true;
        };
        let plans = filter.plans.clone();
        let feedback = plans.feedback.evaluate(&object, filter.limits);
        let rights = &memory.ledger.rights;
        let derived = conditions(env, work, rights, &plans.rules, object, false).await;
        has_any_verdict |= has_verdict(derived.conditions.as_deref());
        if !derived.needs_polling {
            memory.rechecks.remove(&key);
        }
        observed.push(ObservedManifest {
            meta: meta.clone(),
            read: Some((feedback, derived.conditions)),
            plans,
            polled,
        });
    }
    (memory.is_waiting || memory.is_observing) && has_any_verdict
}

/// Evaluates the observations of the objects in a status. Also returns whether they need a pass.
async fn evaluate(
    env: &Env,
    work: &Work,
    before: &ManifestWorkStatus,
    memory: &mut Memory,
    observations: &[(SubscriptionId, Observation)],
) -> (Vec<ObservedManifest>, bool) {
    let mut observed = Vec::new();
    // Only a full pass can update a truncated status.
    let mut needs_pass = is_truncated(&before.conditions);
    for (id, observation) in observations {
        let key = id.key();
        let Some(subscribed) = memory.subscriptions.by_id(id) else {
            continue;
        };
        let manifests = &before.resource_status.manifests;
        let known = usize::try_from(subscribed.ordinal)
            .ok()
            .and_then(|ordinal| manifests.get(ordinal))
            .filter(|known| key_of(&known.resource_meta) == **key);
        let Some(known) = known else { continue };
        let runs = &memory.ledger.runs;
        let is_refused = is_true(&known.conditions, MANIFEST_DEGRADED)
            && !is_true(&known.conditions, MANIFEST_APPLIED);
        let is_followed = known.resource_meta.group == sources::GROUP
            && subscribed.filter.plans.rules.has_health();
        if is_refused || is_followed || !runs.is_empty() && runs.contains_key(&Digest::of(&&**key))
        {
            // Only a pass knows that a refusal has ended, that a Job which is removed was done, or what
            // a source means for its followers.
            needs_pass = true;
            continue;
        }
        working_on(Arc::clone(key));
        let filter = Arc::clone(&subscribed.filter);
        let plans = filter.plans.clone();
        let read = match &observation.object {
            Some(object) => {
                let (feedback, derived) = if let Some(feedback) = &observation.feedback {
                    (feedback.clone(), None)
                } else {
                    let Ok(object) = filter.decode(object) else {
                        continue;
                    };
                    let feedback = plans.feedback.evaluate(&object, filter.limits);
                    let rights = &memory.ledger.rights;
                    let derived = conditions(env, work, rights, &plans.rules, object, false).await;
                    let (meta, all) = (&known.resource_meta, derived.conditions.as_deref());
                    if derived.needs_polling && !memory.rechecks.admit(meta, all) {
                        // A pass starts looking at the pods.
                        needs_pass |= !awaits_pods(meta, &known.conditions);
                    }
                    needs_pass |= (memory.is_waiting || memory.is_observing) && has_verdict(all);
                    (feedback, derived.conditions)
                };
                if !plans.feedback.is_empty() {
                    metrics::feedback_evaluated(!feedback.errors.is_empty());
                }
                Some((feedback, derived))
            }
            None if observation.state == ObjectState::Deleted => None,
            None => continue,
        };
        subscribed.record_reported(observation);
        memory.quiet_since = None;
        observed.push(ObservedManifest {
            meta: known.resource_meta.clone(),
            read,
            plans,
            polled: subscribed.poll_reason().map(ToString::to_string),
        });
    }
    (observed, needs_pass)
}
