//! The step of a pass that removes the objects that have left the spec.

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{MANIFEST_PROGRESSING, WORK_APPLIED};
use muster_api::work::{AppliedManifestResourceMeta, ManifestWorkStatus};
use muster_work::apply::refusal::shorten;
use muster_work::conditions::notes::{KEPT, PRUNING_DEFERRED};
use muster_work::ownership::{ObjectId, untracked};
use muster_work::protection::holds_data;
use muster_work::removal::Cause;
use tokio::time::Instant;

use crate::cache::records::KnownRecord;
use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::object_key::key_of_id;
use crate::pass::judge::Terms;
use crate::pass::lineage::{self, Loss};
use crate::pass::memory::Pruning;
use crate::pass::record::Record;
use crate::pass::removal::{SIBLING_TIMEOUT, Sweep};
use crate::pass::state::{Pass, Tracked};
use crate::pass::work_status::{ManifestReport, ReadOutcome};

fn is_healthy(report: &ManifestReport) -> bool {
    let derived = report.derived.as_deref().unwrap_or_default();
    report.applied.is_ok()
        && matches!(report.seen, ReadOutcome::Found | ReadOutcome::NotNeeded(_))
        && read::find(derived, MANIFEST_PROGRESSING).is_none_or(|it| it.status == read::FALSE)
}

/// Adds the conditions that name the objects that were not deleted.
pub(super) fn report(pruning: &Pruning, status: &mut ManifestWorkStatus, generation: i64) {
    let (conditions, now) = (&mut status.conditions, Timestamp::now());
    PRUNING_DEFERRED.set(conditions, &pruning.deferred, generation, now);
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

impl Pass<'_> {
    /// Removes objects that left the spec and updates the record. Returns the record if its state
    /// is known.
    pub(super) async fn clean_up(
        &mut self,
        record: Record,
        tracked: Vec<Tracked>,
        reports: &[ManifestReport],
    ) -> Result<Option<KnownRecord>, ApiError> {
        // While one manifest cannot be resolved, it may be for any of the recorded objects.
        let unresolved = tracked
            .iter()
            .any(|tracked| matches!(tracked, Tracked::Unresolved));
        let mut resources: Vec<AppliedManifestResourceMeta> = tracked
            .into_iter()
            .filter_map(|tracked| match tracked {
                Tracked::Object(meta) => Some(meta),
                Tracked::Absent | Tracked::Unresolved => None,
            })
            .collect();
        resources.sort();
        if !unresolved {
            self.memory
                .ledger
                .retain(self.objects.keys().map(|key| &**key));
        }
        let has_saved = self.save_ledger(&record.owner()).await?;
        self.memory.pruning.deferred.clear();
        let spoke = &self.env.spoke;
        let mut record = match record {
            Record::Known(known) if !has_saved && known.lists(&resources) => {
                return Ok(Some(known));
            }
            Record::New(record) | Record::Read(record) if !has_saved => *record,
            outdated => {
                let read = applied_work::get(spoke, &outdated.owner().name).await?;
                let Some(record) = read else {
                    self.requeue.pending = true;
                    return Ok(None);
                };
                record
            }
        };
        let mut left = untracked(applied_work::recorded(&record), &resources);
        // A work without Applied is new. After the hub was restored or replaced, its spec may still
        // be catching up with the record.
        let first_time = read::find(&self.before.conditions, WORK_APPLIED).is_none();
        let held = lineage::hold(self.env, self.work, &mut record, &resources, &left);
        let loss = Box::pin(held).await?;
        if let Loss::Held(held) = &loss {
            self.requeue.pending = true;
            self.memory.pruning.deferred = shorten(held);
            resources.append(&mut left);
        } else if unresolved || first_time {
            self.requeue.pending |= first_time && !unresolved && !left.is_empty();
            resources.append(&mut left);
        } else if self.extras.frozen_until.is_some() {
            resources.append(&mut left);
        } else if reports.iter().any(ManifestReport::is_waiting)
            || self.extras.checks_health && !reports.iter().all(is_healthy)
        {
            resources.extend(self.defer(&mut left));
        }
        if !left.is_empty() {
            let cause = if loss == Loss::Overdue {
                Cause::Evicted
            } else if self.work.is_rollback {
                Cause::RolledBack
            } else {
                Cause::ManifestRemoved
            };
            let since = self.memory.pruning.since.get_or_insert_with(Instant::now);
            let may_wait = since.elapsed() < SIBLING_TIMEOUT;
            let terms = Terms {
                cause: Some(cause),
                policy: self.work.policy(),
                rights: &self.memory.ledger.rights,
                orphans: Some(&self.orphans),
                consent: self.work.consent.as_deref(),
            };
            let sweep = Sweep::new(self.env, &record, terms, None, may_wait);
            let removed = Box::pin(sweep.run(left)).await;
            if let Some(error) = &removed.error {
                self.requeue.retry(error);
            }
            self.requeue.pending |= !removed.pending.is_empty();
            self.memory.pruning.kept.extend(removed.kept);
            resources.extend(removed.pending);
        }
        let record = applied_work::record_resources(spoke, record, resources).await?;
        Ok(Some(KnownRecord::new(&record, &self.work.labels)))
    }

    /// Takes the objects out of `left` that the old pods may still need.
    fn defer(
        &mut self,
        left: &mut Vec<AppliedManifestResourceMeta>,
    ) -> Vec<AppliedManifestResourceMeta> {
        // A rollback releases data at once. The next template would delete it.
        let is_rollback = self.work.is_rollback;
        let waits = |it: &mut AppliedManifestResourceMeta| {
            let id = ObjectId::from(&*it);
            // One that still has its manifest is only missing, as a finished Job may be.
            !(is_rollback && holds_data(id) || self.objects.contains_key(&*key_of_id(id)))
        };
        let deferred: Vec<_> = left.extract_if(.., waits).collect();
        if !deferred.is_empty() {
            self.wait();
            let names = deferred.iter().map(|it| Target::from(it).to_string());
            let names = shorten(&names.collect::<Vec<_>>().join(", "));
            self.memory.pruning.deferred = format!("removed once the work is healthy: {names}");
        }
        deferred
    }
}
