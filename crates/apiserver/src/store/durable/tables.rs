//! The layout of the database.

use redb::{Database, TableDefinition, WriteTransaction};

use super::journal::Epoch;

/// Maps resource, namespace and name to JSON.
pub(super) const OBJECTS: TableDefinition<'_, (&str, &str, &str), &[u8]> =
    TableDefinition::new("objects");
/// `format`, `revision` and, with [`NEEDS_JOURNAL`], `epoch`.
pub(super) const META: TableDefinition<'_, &str, u64> = TableDefinition::new("muster-apiserver");

/// The format of a database that holds every acknowledged write.
pub(super) const COMPLETE: u64 = 1;
/// The format of a database whose journal may hold more. Releases without a journal reject it.
pub(super) const NEEDS_JOURNAL: u64 = 2;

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
) -> Result<(), redb::Error> {
    let mut meta = write.open_table(META)?;
    meta.insert("format", epoch.map_or(COMPLETE, |_| NEEDS_JOURNAL))?;
    meta.insert("revision", revision)?;
    meta.insert("epoch", epoch.map_or(0, Epoch::get))?;
    Ok(())
}
