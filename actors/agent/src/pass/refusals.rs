//! Turns a manifest that is refused permanently into a failure of its health.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::conditions::is_true_for;
use muster_api::constants::{MANIFEST_DEGRADED, MANIFEST_PROGRESSING, WORK_DEGRADED};
use muster_work::health::Health;
use tokio::time::Instant;

use crate::pass::state::{Object, Pass};

/// Rights, quotas and ServiceAccounts that the same work brings take a moment to have effect.
const GRACE: Duration = Duration::from_secs(5);

/// Fails the objects whose refusal has outlasted the grace, if the work has a health check.
pub(super) fn fail_refused(pass: &mut Pass<'_>, objects: &mut [Object]) {
    let is_final = |it: &Object| it.report.applied.as_ref().is_err_and(|it| it.is_final);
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
