//! Copies a database to a new file under another key. Rewriting rows in place would leave the old
//! ones in free pages.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;

use bytes::Bytes;
use redb::{Database, ReadableDatabase, ReadableTable, TableError};

use super::tables::{self, DICTIONARIES, OBJECTS};
use crate::encryption::Cipher;

/// Fills the empty database `to` with the rows of `from`, which must need no journal.
pub(super) fn copy(
    (from, old): (&Database, &Cipher),
    (to, new): (&Database, &Cipher),
    revision: u64,
) -> Result<(), redb::Error> {
    let convert = |value: &[u8]| {
        let plain = tables::decrypt(old, value)?.into_owned();
        Ok::<_, redb::Error>(new.seal(Bytes::from(plain)))
    };
    let (read, write) = (from.begin_read()?, tables::begin_write(to)?);
    {
        let mut objects = write.open_table(OBJECTS)?;
        for row in read.open_table(OBJECTS)?.iter()? {
            let (key, value) = row?;
            objects.insert(key.value(), &*convert(value.value())?)?;
        }
        let mut dictionaries = write.open_table(DICTIONARIES)?;
        match read.open_table(DICTIONARIES) {
            Err(TableError::TableDoesNotExist(_)) => {}
            table => {
                for entry in table?.iter()? {
                    let (id, value) = entry?;
                    let (rows, json) = value.value();
                    dictionaries.insert(id.value(), (rows, &*convert(json)?))?;
                }
            }
        }
    }
    tables::write_meta(&write, revision, None, new)?;
    Ok(write.commit()?)
}

/// A file that is about to be replaced.
pub(super) struct Replaced(File);

impl Replaced {
    pub(super) fn open(path: &std::path::Path) -> io::Result<Self> {
        OpenOptions::new().write(true).open(path).map(Self)
    }

    /// Overwrites it with zeros, unless it still has a name.
    pub(super) fn erase(mut self) -> io::Result<()> {
        let metadata = self.0.metadata()?;
        if metadata.nlink() == 0 {
            io::copy(&mut io::repeat(0).take(metadata.len()), &mut self.0)?;
        }
        self.0.sync_data()
    }
}
