//! The first step of a pass: the record must name a work's objects before they are created.

use muster_api::work::AppliedManifestWork;
use muster_work::apply::ledger::{LEDGER_ANNOTATION, Ledger};
use muster_work::inventory::Inventory;
use muster_work::ownership::Owner;

use crate::cache::records::{KnownRecord, version_of};
use crate::client::{applied_work, inventory};
use crate::env::Env;
use crate::pass::apply_error::ApplyError;
use crate::pass::memory::Memory;
use crate::requeue::RequeueReasons;
use crate::work::Work;

/// The record of a work.
pub(super) enum Record {
    /// It was just created, for a work that has never been applied.
    New(Box<AppliedManifestWork>),
    Read(Box<AppliedManifestWork>),
    Known(KnownRecord),
}

impl Record {
    /// Creates or updates the record, unless the `known` one is current.
    pub(super) async fn ensure(
        env: &Env,
        work: &Work,
        is_unreported: bool,
        objects: Inventory,
        known: Option<&KnownRecord>,
        requeue: &mut RequeueReasons,
    ) -> Result<Self, ApplyError> {
        let annotation = objects.annotation();
        if let Some(known) = known
            && known.holds(&env.records, &work.labels)
            && known.has_inventory(&annotation)
        {
            return Ok(Self::Known(known.clone()));
        }
        let name = applied_work::name_of(&env.identity, &work.name);
        let unseen = is_unreported && env.records.version(&name).is_none();
        let failed = |source| ApplyError::Record {
            name: name.clone(),
            source,
        };
        let (spoke, identity) = (&env.spoke, &env.identity);
        let listed = Box::pin(env.preload.record(&name, !is_unreported)).await;
        let ensured = match listed.filter(|it| env.records.version(&name) == Some(version_of(it))) {
            Some(listed) => {
                let updated = Box::pin(applied_work::update(spoke, identity, work, listed));
                updated.await.map(|it| (it, false))
            }
            None => applied_work::ensure(spoke, identity, work, &annotation, unseen).await,
        };
        let (mut record, created) = ensured.map_err(failed)?;
        if unseen && created {
            return Ok(Self::New(Box::new(record)));
        }
        if record.metadata.deletion_timestamp.is_none()
            && applied_work::inventory(&record) != annotation
            && !Box::pin(inventory::is_redundant(&env.spoke, &record, &objects)).await
        {
            let replaced = Box::pin(inventory::replace(&env.spoke, record, objects, requeue));
            record = replaced.await.map_err(failed)?;
        }
        Ok(Self::Read(Box::new(record)))
    }

    /// Takes the ledger from a record that was read. A new record inherits the one in memory, which
    /// is from a record that was deleted.
    pub(super) fn load_ledger(&self, memory: &mut Memory) {
        if let Self::New(record) | Self::Read(record) = self {
            let annotation = applied_work::annotation(record, LEDGER_ANNOTATION);
            memory.saved_ledger = annotation.map(str::to_owned);
            if let Some(annotation) = annotation {
                memory.ledger = Ledger::parse(annotation);
            }
        }
    }

    /// Returns whether an earlier pass has applied anything.
    pub(super) fn has_objects(&self) -> bool {
        match self {
            Self::New(record) | Self::Read(record) => !applied_work::recorded(record).is_empty(),
            Self::Known(known) => !known.lists(&[]),
        }
    }

    pub(super) fn owner(&self) -> Owner {
        match self {
            Self::New(record) | Self::Read(record) => applied_work::owner(record),
            Self::Known(known) => known.owner.clone(),
        }
    }
}
