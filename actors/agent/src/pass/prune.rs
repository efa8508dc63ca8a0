//! The step of a pass that removes the objects that have left the spec.

use std::collections::HashSet;

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{MANIFEST_PROGRESSING, WORK_APPLIED};
use muster_api::work::{AppliedManifestResourceMeta, ManifestWorkStatus};
use muster_contract::conditions::notes::{KEPT, LEAVING, NOT_RESTORED, PRUNING_DEFERRED};
use muster_contract::inventory::{Inventory, Item};
use muster_work::apply::before_takeover::is_noted;
use muster_work::apply::refusal::shorten;
use muster_work::ownership::{ObjectId, untracked};
use muster_work::plan::departure::Standing;
use muster_work::protection::{BEFORE_TAKEOVER_ANNOTATION, may_hold_data};
use muster_work::removal::Cause;
use tokio::time::Instant;

use crate::cache::records::KnownRecord;
use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::object_key::key_of_id;
use crate::pass::judge::Terms;
use crate::pass::memory::Pruning;
use crate::pass::occupants::Remover;
use crate::pass::record::Record;
use crate::pass::removal::{Listing, SIBLING_TIMEOUT, Sweep};
use crate::pass::state::{Object, Pass, Tally, Tracked};
use crate::pass::work_status::{ManifestReport, ReadOutcome};

/// The most objects in the condition [`LEAVING`].
const MAX_LEAVING: usize = 100;

fn is_healthy(report: &ManifestReport) -> bool {
    let derived = report.derived.as_deref().unwrap_or_default();
    report.applied.is_ok()
        && matches!(report.seen, ReadOutcome::Found | ReadOutcome::NotNeeded(_))
        && read::find(derived, MANIFEST_PROGRESSING).is_none_or(|it| it.status == read::FALSE)
}

/// Names the objects that lack their values from before a takeover, if there are any.
pub(super) fn describe_unrestored(pruning: &Pruning) -> Option<String> {
    (!pruning.unrestored.is_empty()).then(|| {
        format!(
            "the values from before the takeover are not restored in {}: restore them, and remove \
             the annotation {BEFORE_TAKEOVER_ANNOTATION}",
            shorten(&pruning.unrestored.join(", "))
        )
    })
}

/// Adds the conditions that name the objects that were not deleted.
pub(super) fn report(pruning: &Pruning, status: &mut ManifestWorkStatus, generation: i64) {
    let (conditions, now) = (&mut status.conditions, Timestamp::now());
    PRUNING_DEFERRED.set(conditions, &pruning.deferred, generation, now);
    let unrestored = describe_unrestored(pruning);
    NOT_RESTORED.set(conditions, &unrestored.unwrap_or_default(), generation, now);
    let leaving: Vec<_> = pruning.leaving.iter().map(|it| &it.1).collect();
    let leaving = (!leaving.is_empty()).then(|| serde_json::json!(leaving).to_string());
    LEAVING.set(conditions, &leaving.unwrap_or_default(), generation, now);
    // After a restart, only the status knows what this generation has released.
    let is_current =
        KEPT.find(conditions).map(|it| it.observed_generation) == Some(Some(generation));
    if !pruning.kept.is_empty() || !is_current {
        KEPT.set(
            conditions,
            &shorten(&pruning.kept.join("; ")),
            generation,
            now,
        );
    }
}

/// Removes the objects that have left the application, and updates its records.
pub(super) async fn clean_up(
    pass: &mut Pass<'_>,
    objects: &[Object],
    inventories: &[Inventory],
) -> Result<(), ApiError> {
    // While one manifest cannot be resolved, it may be for any of the recorded objects.
    let is_unresolved = objects
        .iter()
        .any(|it| matches!(it.tracked, Tracked::Unresolved));
    forget_removed(pass, is_unresolved);
    if pass.records.all.is_empty() {
        return Ok(());
    }
    pass.memory.forget_records();
    pass.records.save_ledger(pass.env, pass.memory).await?;
    pass.memory.pruning.deferred.clear();
    // After the hub was restored or replaced, the spec of a new work may still be catching up.
    let is_new = read::find(&pass.parts[0].before.conditions, WORK_APPLIED).is_none();
    let reports = || objects.iter().map(|it| &it.report);
    let standing = if is_unresolved || is_new || !pass.limits.lets_write() {
        Standing::Held
    } else if reports().any(ManifestReport::is_waiting)
        || pass.observer.checks_health && !reports().all(is_healthy)
    {
        Standing::Unsettled
    } else {
        Standing::Settled
    };
    if standing != Standing::Held {
        pass.memory.pruning.unrestored.clear();
    }
    let is_rollback = pass.parts[0].work.is_rollback;
    let cause = if is_rollback {
        Cause::RolledBack
    } else {
        Cause::ManifestRemoved
    };
    let (mut positions, mut listings, mut deferred) = (Vec::new(), Vec::new(), Vec::new());
    for (at, record) in std::mem::take(&mut pass.records.all)
        .into_iter()
        .enumerate()
    {
        let Some(mut listing) = list(pass, at, record, objects).await? else {
            continue;
        };
        let Listing {
            staying, leaving, ..
        } = &mut listing;
        pass.tally.requeue.pending |= is_new && !is_unresolved && !leaving.is_empty();
        // The work may get healthy only once these have their values back.
        let urgent = if is_rollback && standing == Standing::Unsettled {
            Box::pin(taken_over(pass.env, leaving)).await
        } else {
            HashSet::new()
        };
        let waits = |it: &mut AppliedManifestResourceMeta| {
            let id = ObjectId::from(&*it);
            // An object that still has its manifest is only missing, as a finished Job may be.
            let is_missing =
                standing != Standing::Held && pass.tally.objects.contains_key(&*key_of_id(id));
            !is_missing && !standing.removes(id, is_rollback) && !urgent.contains(&it.uid)
        };
        for object in leaving.extract_if(.., waits) {
            deferred.push(object.clone());
            staying.push(object);
        }
        positions.push(at);
        listings.push(listing);
    }
    if !is_unresolved {
        Box::pin(defer(pass, deferred, standing)).await;
    }
    if listings.iter().any(|it| !it.leaving.is_empty()) {
        Box::pin(sweep(pass, cause, &mut listings, inventories)).await;
    }
    for (at, listing) in positions.into_iter().zip(listings) {
        let record = listing.store(pass.env).await?;
        pass.memory.parts[at].record = Some(KnownRecord::new(&record, &pass.parts[at].work.labels));
    }
    Ok(())
}

/// Returns the UIDs of the objects in which a takeover has replaced values.
async fn taken_over(env: &Env, objects: &[AppliedManifestResourceMeta]) -> HashSet<String> {
    let mut uids = HashSet::new();
    for object in objects {
        if let Ok(Some(live)) = env.spoke.get(Target::from(object)).await
            && is_noted(&live)
            && live["metadata"]["uid"] == object.uid
        {
            uids.insert(object.uid.clone());
        }
    }
    uids
}

/// Takes note of the objects that have left, and stay for now.
async fn defer(pass: &mut Pass<'_>, objects: Vec<AppliedManifestResourceMeta>, standing: Standing) {
    if standing == Standing::Unsettled && !objects.is_empty() {
        pass.wait();
        let names: Vec<_> = objects
            .iter()
            .map(|it| Target::from(it).to_string())
            .collect();
        let names = shorten(&names.join(", "));
        pass.memory.pruning.deferred = format!("removed once the work is healthy: {names}");
    }
    name_leaving(pass.env, &mut pass.memory.pruning, objects).await;
}

/// Notes objects that the cluster has and the spec lacks, for [`report`].
pub(super) async fn name_leaving(
    env: &Env,
    pruning: &mut Pruning,
    mut objects: Vec<AppliedManifestResourceMeta>,
) {
    objects.sort_by_key(|it| !may_hold_data(it.into()));
    objects.truncate(MAX_LEAVING);
    let known = &mut pruning.leaving;
    known.retain(|(uid, _)| objects.iter().any(|it| it.uid == *uid));
    for object in objects {
        // The record lacks the kind, so the object is read.
        if !known.iter().any(|(uid, _)| *uid == object.uid)
            && let Ok(Some(live)) = env.spoke.get(Target::from(&object)).await
        {
            known.push((object.uid, Item::of(&live)));
        }
    }
}

/// Drops what is remembered of manifests that have left.
fn forget_removed(pass: &mut Pass<'_>, is_unresolved: bool) {
    let (
        Tally {
            objects, stopped, ..
        },
        memory,
    ) = (&pass.tally, &mut *pass.memory);
    memory
        .warnings
        .retain(|object, _| objects.contains_key(object));
    memory
        .applied
        .retain(|object, _| objects.contains_key(object));
    if stopped.is_none() {
        memory
            .subscriptions
            .retain(|object| objects.contains_key(object));
    }
    if !is_unresolved {
        memory.keys.retain(|object, _| objects.contains_key(object));
        memory.ledger.retain(objects.keys().map(|key| &**key));
    }
}

/// Compares the record of a part with the application's objects, unless it is known to be current.
async fn list(
    pass: &mut Pass<'_>,
    at: usize,
    record: Record,
    objects: &[Object],
) -> Result<Option<Listing>, ApiError> {
    let existing = objects.iter().filter_map(|it| match &it.tracked {
        Tracked::Object(object, holders) => Some((object, holders.contains(&at))),
        Tracked::Absent | Tracked::Unresolved => None,
    });
    let existing: Vec<_> = existing.collect();
    let mut staying: Vec<_> = existing
        .iter()
        .filter(|it| it.1)
        .map(|it| it.0.clone())
        .collect();
    staying.sort();
    let record = match record {
        Record::New(record) | Record::Read(record) => Some(*record),
        Record::Known(known) if known.lists(&staying) => {
            pass.memory.parts[at].record = Some(known);
            return Ok(None);
        }
        Record::Known(known) => applied_work::get(&pass.env.spoke, &known.owner.name).await?,
    };
    pass.tally.requeue.pending |= record.is_none();
    Ok(record.map(|record| {
        let elsewhere: HashSet<_> = existing.iter().map(|it| ObjectId::from(it.0)).collect();
        let mut leaving = untracked(applied_work::recorded(&record), &staying);
        leaving.retain(|it| !elsewhere.contains(&it.into()));
        Listing {
            record,
            staying,
            leaving,
        }
    }))
}

/// Removes what is leaving from the listings, as far as possible now.
pub(super) async fn sweep(
    pass: &mut Pass<'_>,
    cause: Cause,
    listings: &mut [Listing],
    inventories: &[Inventory],
) {
    let first = &pass.parts[0];
    let since = pass.memory.pruning.since.get_or_insert_with(Instant::now);
    let works: Vec<_> = pass.parts.iter().map(|it| it.work.name.clone()).collect();
    let remaining: Vec<_> = inventories
        .iter()
        .flat_map(|it| it.items().to_vec())
        .collect();
    let remover = Remover::Works {
        works: &works,
        records: &pass.records.names,
        set: first.work.set(),
        remaining: &remaining,
        may_wait: since.elapsed() < SIBLING_TIMEOUT,
    };
    let terms = Terms {
        orphans: Some(&first.orphans),
        consent: first.work.consent.as_deref(),
        wanted: first.work.wanted.as_deref(),
        ..Terms::new(Some(cause), pass.limits)
    };
    let swept = Sweep::run(pass.env, terms, remover, None, listings).await;
    if let Some(error) = &swept.error {
        pass.tally.requeue.retry(error);
    }
    pass.tally.requeue.pending |= listings.iter().any(|it| !it.leaving.is_empty());
    pass.memory.pruning.kept.extend(swept.kept);
    pass.memory.pruning.unrestored = swept.unrestored;
}
