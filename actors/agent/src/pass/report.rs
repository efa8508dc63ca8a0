//! Writes observations to the status of a work, without a pass.

use std::sync::Arc;

use jiff::Timestamp;
use muster_api::conditions::is_true;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_DEGRADED, MANIFEST_PROGRESSING};
use muster_api::work::ManifestWorkStatus;
use muster_informers::{ObjectState, Observation, SubscriptionId};
use muster_watchdog::working_on;
use muster_work::apply::Digest;
use muster_work::feedback::is_truncated;
use muster_work::health::sources;

use crate::application::Application;
use crate::env::Env;
use crate::metrics::{self, ReconcileResult};
use crate::object_key::key_of;
use crate::pass::check::are_harmless;
use crate::pass::health::{awaits_pods, conditions};
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
use crate::pass::work_status::{self, ObservedManifest};
use crate::work::Work;

/// Patches the statuses of an application that has had a pass. Skips subscriptions that have ended.
/// Asks for a pass if one of the `edited` objects needs it.
pub(crate) async fn report(
    env: &Env,
    work: Work,
    memory: Memory,
    observations: &[(SubscriptionId, Observation)],
    edited: &[Arc<str>],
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
        let (observed, needs_pass) = evaluate(env, work, &before, memory, observations).await;
        let now = Timestamp::now();
        let compose = |before: &_| work_status::observe(before, &observed, work.generation, now);
        if let Some(part) = memory.parts.get_mut(at).filter(|_| !observed.is_empty()) {
            let written = env
                .hub
                .patch_feedback(work, &before, &mut part.refused, compose)
                .await;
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
                    // Only a pass starts looking at the pods.
                    needs_pass |= derived.needs_polling
                        && !awaits_pods(&known.resource_meta, &known.conditions);
                    let derived = derived.conditions;
                    let is_settled = |all: &Vec<_>| {
                        !is_true(all, MANIFEST_PROGRESSING) || is_true(all, MANIFEST_DEGRADED)
                    };
                    needs_pass |= memory.is_waiting && derived.as_ref().is_some_and(is_settled);
                    (feedback, derived)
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
