//! The database and its journal. Commits go to the journal until it is full. A checkpoint then
//! moves them into the database, where an object that changed many times is written once.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use redb::{Database, DatabaseError, TableDefinition};

use super::draft::{draft, sync_directory};
use super::journal::{Epoch, Journal};
use super::rekey::{self, Replaced};
use super::rows::RowWriter;
use super::tables;
use crate::encryption::Cipher;
use crate::store::change::{Change, ObjectId};
use crate::store::compressor::Compressor;
use crate::store::stored::Stored;

/// Holds filler while the free space is probed.
const PROBE: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("probe");
/// Bounds of the filler, which is as large as the failed writes. A nearly full disk still takes a
/// few bytes, and readiness would flap.
const MIN_PROBE_BYTES: usize = 1 << 20;
const MAX_PROBE_BYTES: usize = 4 << 20;

pub(in crate::store) struct Disk {
    /// `None` if it could not be opened again. The journal's lock keeps other processes out.
    database: Option<Database>,
    journal: Journal,
    compressor: Compressor,
    /// The key of both files.
    pub(super) cipher: Cipher,
    /// The objects whose row in the database is out of date. `None` stands for a deletion.
    pub(super) unsaved: BTreeMap<ObjectId, Option<Arc<Stored>>>,
    /// The revision of the last commit, even if that failed, so that none is used twice.
    pub(in crate::store) revision: u64,
}

impl Disk {
    pub(super) fn new(database: Database, journal: Journal, revision: u64, cipher: Cipher) -> Self {
        Self {
            database: Some(database),
            journal,
            compressor: Compressor::default(),
            cipher,
            unsaved: BTreeMap::new(),
            revision,
        }
    }

    /// Makes changes durable. After an error, only [`Self::recover`] may be called.
    pub(super) fn commit(&mut self, changes: &[Change]) -> Result<(), redb::Error> {
        for change in changes {
            self.unsaved.insert(change.id(), change.stored().cloned());
            self.revision = change.object.revision;
        }
        let result = match self.journal.append(self.revision, changes, &self.cipher) {
            Ok(true) => Ok(()),
            Ok(false) => self.checkpoint(Some(rand::random())),
            Err(error) => Err(error.into()),
        };
        if result.is_err() {
            // They may have reached the disk anyway. The next checkpoint undoes that.
            for change in changes.iter().rev() {
                self.unsaved.insert(change.id(), change.previous.clone());
            }
        }
        result
    }

    /// Brings the database up to date. The journal continues with `next`, if there is one.
    fn checkpoint(&mut self, next: Option<Epoch>) -> Result<(), redb::Error> {
        // After a failure it is unknown which epoch the database names.
        self.journal.begin(None);
        if next.is_some() {
            self.journal.allocate()?;
        }
        let write = tables::begin_write(self.database()?)?;
        let mut rows = RowWriter::open(&write, &mut self.compressor, &self.cipher)?;
        for (id, object) in &self.unsaved {
            rows.set(&id.resource, &id.key, object.as_deref())?;
        }
        rows.finish()?;
        tables::write_meta(&write, self.revision, next, &self.cipher)?;
        write.commit()?;
        self.unsaved.clear();
        self.journal.begin(next);
        Ok(())
    }

    fn database(&mut self) -> Result<&mut Database, redb::Error> {
        self.database.as_mut().ok_or(redb::Error::PreviousIo)
    }

    /// Undoes a failed commit, and checks that there is room for `needed_bytes` again. After an I/O
    /// error, redb rejects every transaction until the file is reopened.
    pub(super) fn recover(
        &mut self,
        reopen: impl FnOnce() -> Result<Database, DatabaseError>,
        needed_bytes: usize,
    ) -> Result<(), redb::Error> {
        self.database = None;
        self.database = Some(reopen()?);
        self.checkpoint(None)?;
        let mut filler = vec![0; needed_bytes.clamp(MIN_PROBE_BYTES, MAX_PROBE_BYTES)];
        // Zeros take no room on a file system that compresses.
        rand::fill(&mut filler[..]);
        let write = tables::begin_write(self.database()?)?;
        write.open_table(PROBE)?.insert(0, &*filler)?;
        write.commit()?;
        let write = tables::begin_write(self.database()?)?;
        write.delete_table(PROBE)?;
        Ok(write.commit()?)
    }

    /// Returns free pages to the file system.
    pub(super) fn compact(&mut self) -> Result<(), redb::Error> {
        self.checkpoint(None)?;
        self.database()?.compact()?;
        Ok(())
    }

    /// Replaces the database at `path` with a copy under another key. A crash leaves one of them.
    pub(super) fn rekey(&mut self, path: &Path, cipher: Cipher) -> Result<(), redb::Error> {
        let path = path.canonicalize()?;
        self.checkpoint(None)?;
        self.journal.erase()?;
        let (copy, name) = draft(&path)?;
        let old = self.database.as_ref().ok_or(redb::Error::PreviousIo)?;
        rekey::copy((old, &self.cipher), (&copy, &cipher), self.revision)?;
        let replaced = Replaced::open(&path)?;
        name.persist(&path).map_err(|error| error.error)?;
        (self.database, self.cipher) = (Some(copy), cipher);
        // No write may be acknowledged while a crash could bring the old file back.
        sync_directory(&path).inspect_err(|_| self.database = None)?;
        Ok(replaced.erase()?)
    }

    /// Leaves a database that is complete without its journal.
    pub(super) fn close(mut self) -> Result<(), redb::Error> {
        if self.journal.is_active() {
            self.checkpoint(None)?;
        }
        Ok(())
    }
}
