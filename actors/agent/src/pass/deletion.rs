//! A pass over an application that is being deleted.
//!
//! ```text
//! hooks ─► delete the records ─► remove their objects ─► none left ─► release records and works
//!                                      │
//!                                      └─ some left: report them, requeue
//! ```

use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::WorkName;
use muster_api::constants::INVENTORY_ANNOTATION;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::inventory::Item;
use muster_contract::reasons::{REASON_PART_REMOVED, REASON_WORK_REPLACED};
use muster_work::apply::ledger::Ledger;
use muster_work::data_kinds::DataKinds;
use muster_work::executor::Rights;
use muster_work::ownership::{ObjectId, Orphans};
use muster_work::plan::gate::Limits;
use muster_work::plan::hook::{for_event, is_hook};
use muster_work::plan::release::Release;
use muster_work::protection::{Policy, is_container, keep_annotation};
use muster_work::removal::{CAUSE_ANNOTATION, Cause};
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;

use crate::application::{Application, is_follower};
use crate::client::calls::{ApiError, if_found};
use crate::client::rest_mapper::MapError;
use crate::client::{applied_work, inventory, removed_works};
use crate::env::{Env, HubLiveness};
use crate::metrics::ReconcileResult;
use crate::pass::hooks::{lives_on, run_delete_hooks};
use crate::pass::judge::{Judge, Terms};
use crate::pass::memory::Memory;
use crate::pass::occupants::Remover;
use crate::pass::outcome::Outcome;
use crate::pass::part::{Decoded, Manifests, Part};
use crate::pass::removal::{Listing, SIBLING_TIMEOUT, Sweep};
use crate::pass::{lineage, takeover, work_status};
use crate::work::Work;

/// How long a further part that was deleted without an order waits for the deletion of the first part.
const UNORDERED_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of removing a record.
pub(crate) enum RecordRemoval {
    /// Record and objects are gone.
    Gone,
    /// Something is still there.
    Waits {
        /// A description of the first blocker.
        what: String,
        /// A request that failed.
        error: Option<ApiError>,
    },
}

impl RecordRemoval {
    const fn waits(what: String) -> Self {
        Self::Waits { what, error: None }
    }
}

/// Evicts a record whose work is missing from the hub, as far as possible now.
pub(crate) async fn remove_record(
    env: &Env,
    record: &AppliedManifestWork,
) -> Result<RecordRemoval, ApiError> {
    // A user may have deleted the record of a work that the hub has yet to send.
    let is_missing = record.metadata.deletion_timestamp.is_none()
        || applied_work::eviction_start(record).is_some()
        || env.liveness() == HubLiveness::Always;
    let is_missing = is_missing && applied_work::other_name(record, &env.cluster).is_none();
    let begun = applied_work::annotation(record, CAUSE_ANNOTATION).and_then(Cause::parse);
    let cause = begun.or(is_missing.then_some(Cause::Evicted));
    Box::pin(remove_without_work(env, record, cause)).await
}

/// Removes a record whose work is missing from the hub, and leaves all its objects.
pub(crate) async fn give_up(
    env: &Env,
    record: &AppliedManifestWork,
) -> Result<RecordRemoval, ApiError> {
    // Store the cause first, because the record's eviction also acts on the deletion.
    let cause = json!({CAUSE_ANNOTATION: Cause::WorkLost.as_str()});
    let record = applied_work::annotate(&env.writer, &applied_work::owner(record), cause).await?;
    remove_record(env, &record).await
}

/// Removes a record using only its own labels and ledger. Without a cause, all its objects stay.
pub(crate) async fn remove_without_work(
    env: &Env,
    record: &AppliedManifestWork,
    cause: Option<Cause>,
) -> Result<RecordRemoval, ApiError> {
    let Ledger { rights, kinds, .. } = applied_work::ledger(record);
    let mut terms = Terms::new(cause, Limits::new(&rights, Policy::default()));
    terms.limits.kinds = &kinds;
    let removal = Removal {
        env,
        works: &[],
        terms,
        order: None,
    };
    Box::pin(removal.remove(vec![record.clone()])).await
}

/// Reads the records of an application that its deletion is for.
async fn records_of(
    env: &Env,
    application: &Application,
) -> Result<Vec<AppliedManifestWork>, ApiError> {
    let mut records = Vec::new();
    for work in application.members.iter().map(|it| &it.work) {
        let name = applied_work::name_of(&env.identity, &work.name);
        let record = applied_work::get(&env.spoke, &name).await?;
        records.extend(record.filter(|it| !lineage::is_spared(env, it, work)));
    }
    Ok(records)
}

/// Notes the works of these records as removed, so that a restored hub does not install them again.
async fn note_removed(
    env: &Env,
    application: &Application,
    records: &[AppliedManifestWork],
) -> Result<(), ApiError> {
    let works = application.members.iter().map(|it| &it.work);
    let new: Vec<_> = works
        .filter(|work| (records.iter()).any(|it| it.spec.manifest_work_name == *work.name))
        .map(|it| it.offer(&env.cluster))
        .filter(|it| env.liveness() == HubLiveness::Always || it.has_unique_uid())
        .map(|it| it.spec)
        .filter(|it| !env.records.is_removed(it))
        .collect();
    if new.is_empty() {
        return Ok(());
    }
    match removed_works::add(&env.writer, &new).await {
        Err(error) if error.is_forbidden() || error.is_invalid() => {
            let (cluster, work) = (env.cluster.as_str(), application.first().name.as_str());
            warn!(cluster, work, %error, "failed to note a removed work, which a restore may bring back");
            Ok(())
        }
        added => added,
    }
}

/// Removes the records of an application that is being deleted.
async fn remove_application(
    env: &Env,
    application: &Application,
    memory: &mut Memory,
) -> Result<RecordRemoval, ApiError> {
    let (work, mut records) = (application.first(), records_of(env, application).await?);
    let Some(record) = records.first() else {
        return Ok(RecordRemoval::Gone);
    };
    Box::pin(note_removed(env, application, &records)).await?;
    // The options may have changed just before the deletion, without a pass in between.
    let decoded = Decoded::leniently(application);
    let parts = Part::all(application, &decoded);
    let (first, manifests) = (&parts[0], Manifests::of(&parts, true));
    let policy = (work.policy()).with_delete_option(first.spec.delete_option.as_ref());
    let order = work.removal.as_deref();
    if policy.is_on() && policy.set.is_some() && order.is_none() && first.orphans != Orphans::All {
        // The records stay until the set writes the work again, or until they are evicted.
        let (cluster, work) = (env.cluster.as_str(), work.name.as_str());
        warn!(
            cluster,
            work, "work was not deleted by its set, keeping its objects"
        );
        for record in &records {
            let lost = json!({CAUSE_ANNOTATION: Cause::WorkLost.as_str()});
            if_found(
                applied_work::annotate(&env.writer, &applied_work::owner(record), lost).await,
            )?;
        }
        return Ok(RecordRemoval::Gone);
    }
    let Ledger {
        mut rights,
        mut kinds,
        release,
        ..
    } = applied_work::ledger(record);
    // A deletion event may have no spec.
    if !first.spec.workload.manifests.is_empty() {
        rights = Rights::of(first.spec.executor.as_ref());
        kinds = DataKinds::of(&first.spec.manifest_configs);
    }
    let is_rollback = order == Some(Cause::RolledBack.as_str()) || takeover::is_due(work);
    let cause = if is_rollback {
        Cause::RolledBack
    } else {
        Cause::WorkDeleted
    };
    let keeping = manifests
        .wanted()
        .filter(|it| keep_annotation(&it.object).is_some());
    let keeping: Vec<_> = keeping.collect();
    let mut terms = Terms {
        orphans: Some(&first.orphans).filter(|it| **it != Orphans::new(None)),
        consent: work.consent.as_deref(),
        wanted: work.wanted.as_deref(),
        keeping: &keeping,
        ..Terms::new(Some(cause), Limits::new(&rights, policy))
    };
    terms.limits.kinds = &kinds;
    let works: Vec<_> = parts.iter().map(|it| it.work.name.clone()).collect();
    let removal = Removal {
        env,
        works: &works,
        terms,
        order,
    };
    let has = |event| {
        manifests
            .wanted()
            .any(|it| is_hook(&it.object) && for_event(&it.object, event).is_some())
    };
    let release = release.filter(|_| record.metadata.deletion_timestamp.is_none());
    if let Some(release) = release.map(Release::into_deletion).filter(|it| !it.done)
        && is_uninstall(work)
        && first.orphans != Orphans::All
        && (has("pre-delete") || has("post-delete"))
        && (release.prepared || !Box::pin(removal.spares_workload(&manifests, &records)).await?)
    {
        if !release.prepared
            && let Some(hook) =
                Box::pin(run_delete_hooks(env, &parts, terms.limits, memory)).await?
        {
            return Ok(RecordRemoval::waits(hook));
        }
        if has("post-delete") {
            // Hooks need their Namespace, and may need each other.
            let hooks = Box::pin(hook_objects(env, &manifests)).await?;
            let stays = |object: &AppliedManifestResourceMeta| {
                let id = ObjectId::from(object);
                is_container(id) || hooks.iter().any(|it| ObjectId::from(it) == id)
            };
            let records = records_of(env, application).await?;
            if let waits @ RecordRemoval::Waits { .. } =
                Box::pin(removal.sweep(records, stays)).await?
            {
                return Ok(waits);
            }
            if let Some(hook) =
                Box::pin(run_delete_hooks(env, &parts, terms.limits, memory)).await?
            {
                return Ok(RecordRemoval::waits(hook));
            }
        }
        records = records_of(env, application).await?;
    }
    Box::pin(removal.remove(records)).await
}

/// Names the objects of the hooks. One of a type that the cluster lacks has none.
async fn hook_objects(
    env: &Env,
    manifests: &Manifests,
) -> Result<Vec<AppliedManifestResourceMeta>, ApiError> {
    let hooks = manifests.wanted().filter(|it| is_hook(&it.object));
    let items: Vec<_> = hooks.map(|it| Item::of(&it.object)).collect();
    let mut objects = Vec::new();
    for item in items {
        match inventory::resolve(&env.spoke, &item).await {
            Ok(object) => objects.push(object),
            Err(MapError::NoKind { .. }) => {}
            Err(MapError::Discovery { source, .. }) => return Err(source),
        }
    }
    Ok(objects)
}

/// Returns whether the deletion of a work takes its application from the cluster, with its hooks.
fn is_uninstall(work: &Work) -> bool {
    let others = [
        REASON_PART_REMOVED,
        REASON_WORK_REPLACED,
        Cause::RolledBack.as_str(),
    ];
    let is_ordered = work
        .removal
        .as_deref()
        .map_or(work.set().is_none(), |it| !others.contains(&it));
    is_ordered && work.place().is_none() && work.hooks.as_ref().is_some_and(|it| !it.are_skipped)
}

/// The removal of records with their objects.
struct Removal<'a> {
    env: &'a Env,
    /// Their works, if those exist.
    works: &'a [WorkName],
    terms: Terms<'a>,
    order: Option<&'a str>,
}

impl Removal<'_> {
    /// Removes the records, as far as possible now.
    async fn remove(
        &self,
        mut records: Vec<AppliedManifestWork>,
    ) -> Result<RecordRemoval, ApiError> {
        let (env, terms) = (self.env, self.terms);
        // After a crash, a terminating record without a cause would pass for one that a user has deleted. An
        // eviction needs no cause yet: its start time is on the record, and it may still be called off.
        let is_cause_first = matches!(terms.cause, Some(Cause::WorkDeleted | Cause::RolledBack));
        let cause = terms.cause.filter(|_| terms.orphans.is_none());
        for record in &mut records {
            let is_live = record.metadata.deletion_timestamp.is_none();
            if is_live && !is_cause_first {
                applied_work::delete(&env.writer, record).await?;
            }
            *record = prepare(env, record, cause).await?;
            if is_live && is_cause_first {
                applied_work::delete(&env.writer, record).await?;
            }
        }
        let mut progress = self.sweep(records.clone(), |_| false).await?;
        if matches!(progress, RecordRemoval::Gone) {
            for record in records.iter().rev() {
                if let Some(holder) = applied_work::release(&env.writer, record).await? {
                    progress = RecordRemoval::waits(holder);
                }
            }
        }
        Ok(progress)
    }

    async fn spares_workload(
        &self,
        manifests: &Manifests,
        records: &[AppliedManifestWork],
    ) -> Result<bool, ApiError> {
        let remover = Remover::Works {
            works: self.works,
            records: &[],
            set: None,
            remaining: &[],
            may_wait: false,
        };
        lives_on(
            self.env,
            self.terms.limits.rights,
            manifests,
            records,
            Judge::new(self.env, self.terms, remover),
        )
        .await
    }

    /// Removes the objects of the records, except each that `stays`.
    async fn sweep(
        &self,
        records: Vec<AppliedManifestWork>,
        stays: impl Fn(&AppliedManifestResourceMeta) -> bool,
    ) -> Result<RecordRemoval, ApiError> {
        let names: Vec<_> = records.iter().map(ResourceExt::name_any).collect();
        let set = records
            .first()
            .and_then(applied_work::set_of)
            .map(str::to_owned);
        let since = records
            .first()
            .and_then(|it| it.metadata.deletion_timestamp.as_ref());
        let remover = Remover::Works {
            works: self.works,
            records: &names,
            set: set.as_deref(),
            remaining: &[],
            may_wait: since.is_none_or(|it| {
                Timestamp::now().duration_since(it.0).unsigned_abs() < SIBLING_TIMEOUT
            }),
        };
        let list = |record: AppliedManifestWork| {
            let (staying, leaving) = applied_work::recorded(&record)
                .iter()
                .cloned()
                .partition(&stays);
            Listing {
                record,
                staying,
                leaving,
            }
        };
        let mut listings: Vec<_> = records.into_iter().map(list).collect();
        let swept = Sweep::run(self.env, self.terms, remover, self.order, &mut listings).await;
        let is_done = listings.iter().all(|it| it.leaving.is_empty());
        // A record that is about to go needs no update of its list of objects.
        if !is_done || listings.iter().any(|it| !it.staying.is_empty()) {
            for listing in listings {
                listing.store(self.env).await?;
            }
        }
        if is_done {
            return Ok(RecordRemoval::Gone);
        }
        let what = swept
            .waits_for
            .unwrap_or_else(|| "objects on the managed cluster".to_owned());
        Ok(RecordRemoval::Waits {
            what,
            error: swept.error,
        })
    }
}

/// Writes all objects and the cause to a record that is being removed, so that an agent can finish the
/// removal without the work. The record gets no cause if only the work knows which objects to orphan.
async fn prepare(
    env: &Env,
    record: &AppliedManifestWork,
    cause: Option<Cause>,
) -> Result<AppliedManifestWork, ApiError> {
    let cause = cause.map(Cause::as_str);
    let mut resources = inventory::unrecorded(&env.spoke, record).await?;
    resources.extend_from_slice(applied_work::recorded(record));
    let record = applied_work::record_resources(&env.writer, record.clone(), resources).await?;
    let is_prepared = applied_work::annotation(&record, CAUSE_ANNOTATION) == cause
        && applied_work::inventory(&record).is_empty();
    if is_prepared || applied_work::recorded(&record).is_empty() {
        return Ok(record);
    }
    let annotations = json!({CAUSE_ANNOTATION: cause, INVENTORY_ANNOTATION: null});
    let owner = applied_work::owner(&record);
    // A record without our finalizer is gone already.
    let annotated = if_found(applied_work::annotate(&env.writer, &owner, annotations).await)?;
    Ok(annotated.unwrap_or(record))
}

/// Returns the progress of a further part whose objects the first part's actor removes, or `None` for
/// any other work. A part that is deleted alone leaves its objects to the work that replaces it.
async fn left_to_first(
    env: &Env,
    work: &Work,
    memory: &mut Memory,
) -> Result<Option<RecordRemoval>, ApiError> {
    let place = work.place().filter(|_| is_follower(env, work));
    let first = place
        .and_then(|it| env.claims.work(it.0))
        .filter(Work::has_finalizer);
    let Some(((_, position), first)) = place.zip(first) else {
        return Ok(None);
    };
    let waits = Some(RecordRemoval::waits(format!("work {}", first.name)));
    if first.deleting {
        return Ok(waits);
    }
    if position > first.header.as_ref().map_or(0, |it| it.count) {
        // The application prunes what has left it, once it is healthy.
        let name = applied_work::name_of(&env.identity, &work.name);
        let record = applied_work::get(&env.spoke, &name).await?;
        return Ok(
            waits.filter(|_| record.is_some_and(|it| !applied_work::recorded(&it).is_empty()))
        );
    }
    let timeout = match work.removal.as_deref() {
        None => UNORDERED_TIMEOUT,
        Some(order) if [REASON_PART_REMOVED, Cause::RolledBack.as_str()].contains(&order) => {
            Duration::ZERO
        }
        Some(_) => SIBLING_TIMEOUT,
    };
    let since = memory.pruning.since.get_or_insert_with(Instant::now);
    Ok(waits
        .filter(|_| since.elapsed() < timeout)
        .or(Some(RecordRemoval::Gone)))
}

/// Advances the deletion of an application as far as possible.
pub(super) async fn run(env: &Env, application: &Application, mut outcome: Outcome) -> Outcome {
    let (work, memory) = (application.first(), &mut outcome.memory);
    env.claims.settle(work, Vec::new());
    outcome.result = ReconcileResult::Deleted;
    if !work.has_finalizer() {
        // Only other finalizers remain.
        return outcome;
    }
    let left = Box::pin(left_to_first(env, work, memory)).await.transpose();
    let is_silent = matches!(left, Some(Ok(_)));
    let progress = match left {
        Some(progress) => progress,
        None => Box::pin(remove_application(env, application, memory)).await,
    };
    let (what, error) = match progress {
        Ok(RecordRemoval::Gone) => {
            memory.forget_records();
            memory.subscriptions.clear();
            for member in application
                .members
                .iter()
                .rev()
                .filter(|it| it.work.deleting)
            {
                if let Err(error) = env.hub.remove_finalizer(&member.work).await {
                    return outcome.failed(&error, "hub");
                }
            }
            outcome.work = None;
            return outcome;
        }
        Ok(RecordRemoval::Waits { what, error }) => (what, error),
        Err(error) => (format!("the managed cluster: {error}"), Some(error)),
    };
    (outcome.result, outcome.requeue.pending) = (ReconcileResult::Pending, true);
    outcome.requeue.pods = is_silent || work.hooks.is_some();
    outcome.error = Some(what.clone());
    if let Some(error) = error {
        outcome = outcome.failed(&error, "spoke");
    }
    if !is_silent {
        let now = Timestamp::now();
        let compose = |before: &_| work_status::deleting(before, Some(&what), work.generation, now);
        outcome.written(env, 0, env.hub.patch_status(work, compose).await);
    }
    outcome
}
