//! Turns a manifest that is refused permanently into a failure of its health.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::conditions::is_true_for;
use muster_api::constants::{
    MANIFEST_APPLIED, MANIFEST_DEGRADED, MANIFEST_PROGRESSING, WORK_DEGRADED,
};
use muster_work::health::Health;
use tokio::time::Instant;

use crate::pass::state::{Object, Pass};

/// Rights, quotas and ServiceAccounts that the same work brings take a moment to have effect.
const GRACE: Duration = Duration::from_secs(5);

/// Ends the failure of an object that is accepted now, if no rule judges its kind.
fn end_refusal(pass: &Pass<'_>, Object { part, report, .. }: &mut Object) {
    let (part, rules) = (&pass.parts[*part], &report.plans.rules);
    let (before, generation) = (&part.before, part.work.generation);
    if report.applied.is_err()
        || rules.has_health()
        || !is_true_for(&before.conditions, WORK_DEGRADED, generation)
    {
        return;
    }
    let mut entries = before.resource_status.manifests.iter();
    let entry = entries.find(|it| it.resource_meta == report.meta);
    let was_refused = entry.is_some_and(|it| {
        is_true_for(&it.conditions, MANIFEST_DEGRADED, generation)
            && !is_true_for(&it.conditions, MANIFEST_APPLIED, generation)
    });
    if was_refused {
        // What the work's own rules derive comes later, and so counts.
        let healthy = Health::Succeeded.conditions(generation, Timestamp::now());
        report.derived.get_or_insert_default().splice(..0, healthy);
    }
}

/// Fails the objects whose refusal has outlasted the grace, if the work has a health check.
pub(super) fn fail_refused(pass: &mut Pass<'_>, objects: &mut [Object]) {
    let is_final = |it: &Object| it.report.applied.as_ref().is_err_and(|it| it.is_final);
    if pass.observer.checks_health {
        for object in objects.iter_mut() {
            end_refusal(pass, object);
        }
    }
    if !pass.observer.checks_health || pass.dry_run.is_some() || !objects.iter().any(is_final) {
        pass.memory.refused_since = None;
        return;
    }
    let since = *pass.memory.refused_since.get_or_insert_with(Instant::now);
    for Object { part, report, .. } in objects.iter_mut().filter(|it| is_final(it)) {
        let (part, Err(refusal)) = (&pass.parts[*part], &report.applied) else {
            continue;
        };
        let generation = part.work.generation;
        if since.elapsed() < GRACE
            && !is_true_for(&part.before.conditions, WORK_DEGRADED, generation)
        {
            pass.wait();
            continue;
        }
        let derived = report.derived.get_or_insert_default();
        derived.retain(|it| ![MANIFEST_PROGRESSING, MANIFEST_DEGRADED].contains(&&*it.type_));
        derived.extend(Health::failed("Refused", refusal).conditions(generation, Timestamp::now()));
    }
}
