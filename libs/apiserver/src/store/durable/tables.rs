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
/// `format`, `revision` and `epoch`, which is 0 unless the journal is needed. An encrypted database also
/// has `key`, the ID of its key.
pub(super) const META: TableDefinition<'_, &str, u64> = TableDefinition::new("muster-apiserver");

/// The format that this release writes. Each of the earlier ones lacks a part of it: format 4 has no
/// shared specs, 3 no key, 2 no dictionaries, and 1 no journal.
pub(super) const FORMAT: u64 = 5;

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
    cipher: &Cipher,
) -> Result<(), redb::Error> {
    let mut meta = write.open_table(META)?;
    meta.insert("format", FORMAT)?;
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
