//! Brings the database back after a failed commit, such as on a full disk.
//!
//! After an I/O error redb rejects every transaction until the file is opened again.

use std::time::Duration;

use muster_workqueue::{Backoff, BackoffPolicy};
use redb::{Database, DatabaseError, TableDefinition};

use super::file::{META, OBJECTS};
use crate::store::change::Change;

/// Holds filler while the free space is probed.
const PROBE: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("probe");
/// Bounds of the filler, which is as large as the failed writes. A nearly full disk still takes a
/// few bytes, and readiness would flap.
const MIN_PROBE_BYTES: usize = 1 << 20;
const MAX_PROBE_BYTES: usize = 4 << 20;

/// Delays between attempts. Each attempt reads the whole file.
const RETRY: BackoffPolicy =
    BackoffPolicy::new(Duration::from_millis(100), Duration::from_secs(10));

/// A database whose last commit failed.
pub(super) struct Recovery {
    /// Useless for writes, but its file lock keeps other processes out between attempts.
    broken: Option<Database>,
    /// The writes that were rejected, oldest first.
    rejected: Vec<Change>,
    backoff: Backoff,
}

impl Recovery {
    pub(super) fn new(broken: Database, rejected: Vec<Change>) -> Self {
        Self {
            broken: Some(broken),
            rejected,
            backoff: Backoff::new(RETRY),
        }
    }

    /// Returns how long to wait before the next attempt.
    pub(super) fn next_delay(&mut self) -> Duration {
        self.backoff.failed_without_jitter()
    }

    /// Returns the database once it matches the state in memory and has room again.
    pub(super) fn attempt(
        &mut self,
        reopen: impl FnOnce() -> Result<Database, DatabaseError>,
    ) -> Result<Database, redb::Error> {
        self.broken = None;
        let database = reopen()?;
        if let Err(error) = self
            .roll_back(&database)
            .and_then(|()| self.probe(&database))
        {
            self.broken = Some(database);
            return Err(error);
        }
        Ok(database)
    }

    /// Removes the rejected writes: a commit whose sync failed may be in the file anyway.
    fn roll_back(&self, database: &Database) -> Result<(), redb::Error> {
        let write = database.begin_write()?;
        {
            // Their revisions are not reused.
            let revision = self.rejected.last().map_or(0, |last| last.object.revision);
            let mut meta = write.open_table(META)?;
            let found = meta.insert("revision", revision)?;
            if found.is_some_and(|found| found.value() > revision) {
                let why = "another process has written to it; restart this one";
                return Err(std::io::Error::other(why).into());
            }
            let mut objects = write.open_table(OBJECTS)?;
            for change in self.rejected.iter().rev() {
                match &change.previous {
                    Some(previous) => objects.insert(change.row(), &**previous.bytes())?,
                    None => objects.remove(change.row())?,
                };
            }
        }
        Ok(write.commit()?)
    }

    fn probe(&self, database: &Database) -> Result<(), redb::Error> {
        let sizes = self
            .rejected
            .iter()
            .map(|change| change.object.bytes().len());
        let mut filler = vec![0; sizes.sum::<usize>().clamp(MIN_PROBE_BYTES, MAX_PROBE_BYTES)];
        // Zeros take no room on a file system that compresses.
        rand::fill(&mut filler[..]);
        let write = database.begin_write()?;
        write.open_table(PROBE)?.insert(0, &*filler)?;
        write.commit()?;
        let write = database.begin_write()?;
        write.delete_table(PROBE)?;
        Ok(write.commit()?)
    }
}
