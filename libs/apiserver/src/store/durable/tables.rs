//! The layout of the database.

use std::borrow::Cow;

use redb::{Database, TableDefinition, WriteTransaction};

use super::journal::Epoch;
use crate::encryption::Cipher;

/// Resource, namespace and name.
pub(super) type RowKey = (&'static str, &'static str, &'static str);
/// The SHA-256 of a dictionary.
pub(super) type DictionaryId = [u8; 32];

/// The objects. See [`super::rows`] for their encoding.
pub(super) const OBJECTS: TableDefinition<'_, RowKey, &[u8]> = TableDefinition::new("objects");
/// The number of rows that need a dictionary, and its bytes.
pub(super) const DICTIONARIES: TableDefinition<'_, &DictionaryId, (i64, &[u8])> =
    TableDefinition::new("dictionaries");
/// `format`, `revision` and, unless the format is [`COMPLETE`], `epoch`. An encrypted database also
/// has `key`, the ID of its key.
pub(super) const META: TableDefinition<'_, &str, u64> = TableDefinition::new("muster-apiserver");

/// The format of a database that holds every acknowledged write.
pub(super) const COMPLETE: u64 = 1;
/// The format of a database whose journal may hold more. Releases without a journal reject it.
pub(super) const NEEDS_JOURNAL: u64 = 2;
/// The format of a database with compressed rows. Its journal is needed unless the epoch is 0.
pub(super) const HAS_DICTIONARIES: u64 = 3;
/// Like [`HAS_DICTIONARIES`], with one key for all rows, dictionaries and objects in the journal.
pub(super) const ENCRYPTED: u64 = 4;

pub(super) fn begin_write(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut write = database.begin_write()?;
    // Otherwise redb takes damage in the last commit for a torn write, and silently returns to the
    // commit before. It also speeds up the start after a crash.
    write.set_quick_repair(true);
    Ok(write)
}

pub(super) fn write_meta(
    write: &WriteTransaction,
    revision: u64,
    epoch: Option<Epoch>,
    has_dictionaries: bool,
    cipher: &Cipher,
) -> Result<(), redb::Error> {
    let mut meta = write.open_table(META)?;
    let format = match epoch {
        _ if cipher.id().is_some() => ENCRYPTED,
        _ if has_dictionaries => HAS_DICTIONARIES,
        Some(_) => NEEDS_JOURNAL,
        None => COMPLETE,
    };
    meta.insert("format", format)?;
    meta.insert("revision", revision)?;
    meta.insert("epoch", epoch.map_or(0, Epoch::get))?;
    if let Some(id) = cipher.id() {
        meta.insert("key", id)?;
    }
    Ok(())
}

pub(super) fn decrypt<'a>(cipher: &Cipher, value: &'a [u8]) -> Result<Cow<'a, [u8]>, redb::Error> {
    cipher
        .open(value)
        .map_err(|error| redb::Error::Corrupted(error.to_string()))
}
