//! Where a server keeps its objects.

use std::io::BufRead;
use std::path::PathBuf;

use crate::encryption::Keyring;
#[cfg(feature = "postgres")]
use crate::store::postgres::{self, Postgres};
use crate::store::{Limits, OpenError, Store, durable};
use crate::verbs::backup::{Backup, BackupEntry, RestoreError};

/// The storage backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Storage {
    /// In memory only.
    #[default]
    Memory,
    /// This database file, and a journal whose name adds `-journal`. A write is acknowledged after
    /// its commit. Beyond 8 MiB, only the index of larger objects stays in memory.
    ///
    /// It fails to open without the feature `file-store`, which is on by default.
    Redb(PathBuf),
    /// Like [`Self::Redb`], with a database that other servers may share. A request over HTTPS sees
    /// every write that any of them has acknowledged. A client in process sees its own server's
    /// writes at once, and those of the others a moment later.
    ///
    /// The server starts without the database, and answers with 503 until it is there.
    #[cfg(feature = "postgres")]
    Postgres(Postgres),
    /// Like [`Self::Redb`], on a disk for tests. All objects stay in memory.
    #[cfg(any(test, feature = "simulated-disk"))]
    Simulated(durable::SimulatedDisk),
}

impl Storage {
    /// Returns whether other servers may write to it.
    pub const fn is_shared(&self) -> bool {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(_) => true,
            _ => false,
        }
    }

    /// Returns whether a server has its file open, so that another would fail to start. Only one
    /// server may use a file, and this does not reserve it.
    pub fn is_in_use(&self) -> bool {
        matches!(self, Self::Redb(path) if durable::is_in_use(path))
    }

    pub(super) fn open(&self, limits: Limits, keys: &Keyring) -> Result<Store, OpenError> {
        match self {
            Self::Memory => Ok(Store::in_memory(limits)),
            Self::Redb(path) => Store::durable(limits, path, keys),
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => Ok(Store::shared(limits, database.with_keys(keys))),
            #[cfg(any(test, feature = "simulated-disk"))]
            Self::Simulated(disk) => Store::simulated(limits, disk),
        }
    }

    /// Fills a new storage with the entries of a backup that pass `keep`, and returns their number.
    /// The objects keep their UIDs, generations, owners and statuses. This blocks on the backup, and
    /// on a database file.
    ///
    /// # Errors
    ///
    /// Fails if the backup is damaged or truncated, or if the storage has objects or cannot be
    /// written.
    pub async fn restore(
        &self,
        backup: Backup<impl BufRead>,
        keep: impl Fn(&BackupEntry) -> bool,
    ) -> Result<usize, RestoreError> {
        let keys = Keyring::default();
        self.restore_with(backup, &keys, |entry| Some(entry).filter(&keep))
            .await
    }

    /// Like [`Self::restore`], into a storage that `keys` encrypt. `edit` may change or drop each entry.
    /// It gets [generated](crate::SharedSpecs::generated_label) objects without their specs.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::restore`].
    #[cfg_attr(
        not(feature = "postgres"),
        allow(clippy::unused_async, reason = "one interface")
    )]
    pub async fn restore_with(
        &self,
        backup: Backup<impl BufRead>,
        keys: &Keyring,
        edit: impl Fn(BackupEntry) -> Option<BackupEntry>,
    ) -> Result<usize, RestoreError> {
        // Two restores of one backup must not hand out the same revisions, even if its own
        // is ahead of the clock, as it is for a while after a restore.
        let now = jiff::Timestamp::now().as_microsecond().unsigned_abs();
        let revision = backup.revision.saturating_add(now % (1 << 32)).max(now);
        let mut count = 0;
        // A database assigns new revisions.
        let objects = backup.rows(Some(revision).filter(|_| !self.is_shared()), |entry| {
            let mut entry = edit(entry)?;
            if self.is_shared() {
                crate::model::object::set_meta(&mut entry.object, "resourceVersion", ().into());
            }
            count += 1;
            Some(entry)
        });
        match self {
            Self::Memory => return Err(RestoreError::Memory),
            #[cfg(any(test, feature = "simulated-disk"))]
            Self::Simulated(disk) => {
                durable::create_simulated(disk, revision, objects.collect::<Result<_, _>>()?)?;
            }
            Self::Redb(path) => durable::create(path, revision, keys, objects)?,
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => {
                postgres::create(&database.with_keys(keys), objects).await?;
            }
        }
        Ok(count)
    }
}
