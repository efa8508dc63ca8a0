//! The first step of a pass: the record must name a work's objects before they are created.

use std::sync::Arc;

use muster_api::work::AppliedManifestWork;
use muster_contract::inventory::Inventory;
use muster_work::apply::ledger::{LEDGER_ANNOTATION, Ledger};
use muster_work::ownership::Owner;
use serde_json::{Value, json};

use crate::apply_error::ApplyError;
use crate::cache::records::{KnownRecord, version_of};
use crate::client::calls::ApiError;
use crate::client::{applied_work, inventory};
use crate::env::Env;
use crate::pass::lineage::{Hold, admit, admit_new};
use crate::pass::memory::{Memory, PartMemory};
use crate::pass::part::Part;
use crate::requeue::RequeueReasons;

/// The record of a work.
pub(super) enum Record {
    /// It was just created, for a work that has never been applied.
    New(Box<AppliedManifestWork>),
    Read(Box<AppliedManifestWork>),
    Known(KnownRecord),
}

impl Record {
    /// Creates or updates the record, unless the remembered one is current or the work is held.
    async fn ensure(
        env: &Env,
        (part, parts): (&Part<'_>, &[Part<'_>]),
        objects: Inventory,
        memory: &PartMemory,
        requeue: &mut RequeueReasons,
    ) -> Result<Result<Self, Hold>, ApiError> {
        let (work, annotation) = (part.work, objects.annotation());
        let is_admitted = work.deleting || memory.admitted == Some(work.offer_digest());
        if let Some(known) = &memory.record
            && is_admitted
            && known.holds(&env.records, &work.labels)
            && known.has_inventory(&annotation)
        {
            return Ok(Ok(Self::Known(known.clone())));
        }
        let name = applied_work::name_of(&env.identity, &work.name);
        let listed = Box::pin(env.preload.record(&name)).await;
        let version = env.records.version(&name);
        let mut existing = listed.filter(|it| version == Some(version_of(it)));
        // If neither the status nor the watch shows the record, it is created without a read.
        let unseen = part.before.resource_status.manifests.is_empty() && version.is_none();
        let offer = work.offer(&env.cluster);
        if existing.is_none() && (!unseen || offer.spec.restore.is_some()) {
            existing = applied_work::get(&env.spoke, &name).await?;
        }
        if existing.is_none() {
            if !is_admitted && let Some(hold) = Box::pin(admit_new(env, work, &offer)).await? {
                return Ok(Err(hold));
            }
            let (spoke, identity) = (&env.writer, &env.identity);
            existing = match applied_work::create(spoke, identity, work, &offer.spec, &annotation)
                .await?
            {
                Some(record) if unseen => return Ok(Ok(Self::New(Box::new(record)))),
                Some(record) => Some(record),
                None => applied_work::get(&env.spoke, &name).await?,
            };
        }
        let record = existing.ok_or_else(|| ApiError::Malformed("it was just deleted".into()))?;
        if record.metadata.deletion_timestamp.is_some() {
            return Ok(Ok(Self::Read(Box::new(record))));
        } else if let Some(other) = applied_work::other_name(&record, &env.cluster) {
            return Ok(Err(Hold::OtherName(other)));
        }
        let was_missing = applied_work::missing_since(&record).is_some();
        let updated = applied_work::update(&env.writer, &env.identity, work, record);
        let mut record = Box::pin(updated).await?;
        if !work.deleting
            && let Some(hold) =
                Box::pin(admit(env, (work, parts), &offer, &mut record, was_missing)).await?
        {
            return Ok(Err(hold));
        }
        if applied_work::inventory(&record) != annotation
            && !Box::pin(inventory::is_redundant(&env.spoke, &record, &objects)).await
        {
            record = Box::pin(inventory::replace(&env.writer, record, objects, requeue)).await?;
        }
        Ok(Ok(Self::Read(Box::new(record))))
    }

    /// Returns the record, if this pass has read it.
    pub(super) fn read(&self) -> Option<&AppliedManifestWork> {
        match self {
            Self::New(record) | Self::Read(record) => Some(record),
            Self::Known(_) => None,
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

/// The records of an application, one for each part.
#[derive(Default)]
pub(super) struct Records {
    pub(super) all: Vec<Record>,
    pub(super) names: Arc<[String]>,
    owners: Vec<Owner>,
    /// Whether the application has never been applied.
    pub(super) are_new: bool,
}

impl Records {
    /// Brings each record up to date, and takes the ledger from those that had to be read. A new
    /// record inherits the ledger in memory, which is from a record that was deleted.
    pub(super) async fn ensure(
        env: &Env,
        parts: &[Part<'_>],
        inventories: &[Inventory],
        memory: &mut Memory,
        requeue: &mut RequeueReasons,
    ) -> Result<Result<Self, Hold>, ApplyError> {
        let mut all = Vec::with_capacity(parts.len());
        for (at, (part, objects)) in parts.iter().zip(inventories).enumerate() {
            let known = &memory.parts[at];
            let record = Record::ensure(env, (part, parts), objects.clone(), known, requeue);
            let record = Box::pin(record).await.map_err(|source| {
                let name = applied_work::name_of(&env.identity, &part.work.name);
                ApplyError::Record { name, source }
            })?;
            let record = match record {
                Ok(record) => record,
                Err(hold) => return Ok(Err(hold)),
            };
            memory.parts[at].admitted = Some(part.work.offer_digest());
            if let Some(read) = record.read() {
                let annotation = applied_work::annotation(read, LEDGER_ANNOTATION);
                memory.parts[at].ledger = annotation.map(str::to_owned);
                memory.parts[at].breaks = applied_work::lineage(read).and_then(|it| it.breaks);
                match annotation.map(Ledger::parse) {
                    Some(ledger) if at == 0 => memory.ledger = ledger,
                    Some(ledger) => memory.ledger.absorb(ledger),
                    None => {}
                }
            }
            all.push(record);
        }
        let owners: Vec<_> = all.iter().map(Record::owner).collect();
        Ok(Ok(Self {
            names: owners.iter().map(|it| it.name.clone()).collect(),
            owners,
            are_new: all.iter().all(|it| matches!(it, Record::New(_))),
            all,
        }))
    }

    /// Drops the records but keeps their owner references, so that the pass cannot write or prune a record.
    pub(super) fn seal(&mut self) {
        (self.all, self.are_new) = (Vec::new(), false);
    }

    pub(super) fn owner(&self, part: usize) -> Owner {
        self.owners[part].clone()
    }

    /// Returns the parts whose records own an object.
    pub(super) fn owners_of(&self, live: &Value) -> Vec<usize> {
        let all = self.owners.iter().enumerate();
        all.filter(|it| it.1.owns(live)).map(|it| it.0).collect()
    }

    /// Writes the ledger to the first record if it has changed. The others only get what a removal
    /// needs.
    pub(super) async fn save_ledger(
        &mut self,
        env: &Env,
        memory: &mut Memory,
    ) -> Result<(), ApiError> {
        let further = Ledger {
            rights: memory.ledger.rights.clone(),
            kinds: memory.ledger.kinds.clone(),
            ..Ledger::default()
        };
        for (at, record) in self.all.iter_mut().enumerate() {
            let annotation = if at == 0 { &memory.ledger } else { &further }.annotation();
            if annotation != memory.parts[at].ledger {
                let annotations = json!({LEDGER_ANNOTATION: annotation});
                let saved = applied_work::annotate(&env.writer, &self.owners[at], annotations);
                *record = Record::Read(Box::new(saved.await?));
                memory.parts[at].ledger = annotation;
            }
        }
        Ok(())
    }
}
