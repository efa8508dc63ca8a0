//! Creates and opens the database file and its journal.

use std::collections::{BTreeMap, HashMap};
use std::fs::OpenOptions;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use crossbeam_channel::Sender;
use redb::backends::FileBackend;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend};

use super::disk::Disk;
use super::draft::{CACHE_BYTES, draft, sync_directory};
use super::journal::{Epoch, Journal, ReplayError};
use super::rows::{RowReader, RowWriter, expand};
use super::tables::{self, FORMAT, META, OBJECTS};
use crate::encryption::{Cipher, Keyring};
use crate::store::cache::Objects;
use crate::store::change::ObjectId;
use crate::store::compressor::{Compressed, Compressor};
use crate::store::open_error::OpenError;
use crate::store::packer::Packer;
use crate::store::specs::link_all;
use crate::store::stored::{ObjectKey, Stored};

/// Rows that are passed to the indexing thread at a time.
const BATCH_ROWS: usize = 256;

pub(in crate::store) struct Opened {
    pub(in crate::store) disk: Disk,
    pub(in crate::store) objects: Objects,
}

/// Opens the file, or creates it if there is none. Never replaces an existing file.
pub(in crate::store) fn open(
    path: &Path,
    packer: &mut Packer,
    keys: &Keyring,
) -> Result<Opened, OpenError> {
    match std::fs::metadata(path) {
        Ok(found) if found.len() == 0 => {
            return Err(OpenError::Damaged {
                path: path.to_owned(),
                why: "the file is empty".to_owned(),
            });
        }
        Ok(_) => muster_privatefiles::narrow(path).map_err(|e| OpenError::io(path, e))?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            create::<OpenError>(path, 1, keys, std::iter::empty())?;
        }
        Err(e) => return Err(OpenError::io(path, e)),
    }
    // redb panics on some kinds of damage.
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        open_existing(path, packer, keys)
    }))
    .unwrap_or_else(|_| Err(OpenError::damaged(path, "it has an invalid page")))
}

pub(in crate::store) fn reopen(path: &Path) -> Result<Database, redb::DatabaseError> {
    Database::builder().set_cache_size(CACHE_BYTES).open(path)
}

fn open_existing(path: &Path, packer: &mut Packer, keys: &Keyring) -> Result<Opened, OpenError> {
    let mut database = match reopen(path) {
        Ok(database) => database,
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => {
            return Err(OpenError::in_use(path));
        }
        Err(redb::DatabaseError::Storage(redb::StorageError::Io(e)))
            if e.raw_os_error().is_some() =>
        {
            return Err(OpenError::io(path, e));
        }
        Err(e) => return Err(OpenError::damaged(path, e)),
    };
    // Otherwise a corrupt value would go unnoticed until it is read.
    database
        .check_integrity()
        .map_err(|e| OpenError::damaged(path, e))?;
    load(database, path, packer, keys, || open_journal(path))
}

fn journal_path(database: &Path) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push("-journal");
    path.into()
}

/// Returns whether the file or its journal is locked. A server closes one after the other.
pub(crate) fn is_in_use(database: &Path) -> bool {
    let is_locked = |path: &Path| {
        let file = OpenOptions::new().read(true).write(true).open(path).ok();
        let file = file.and_then(|it| FileBackend::new(it).ok());
        file.is_some_and(|it| {
            matches!(
                it.try_lock_range(Bound::Unbounded, Bound::Unbounded),
                Ok(false)
            )
        })
    };
    is_locked(&journal_path(database)) || is_locked(database)
}

/// Opens or creates the journal of a database, and locks it.
fn open_journal(database: &Path) -> Result<Journal, OpenError> {
    let path = &journal_path(database);
    let mut options = OpenOptions::new();
    let file = muster_privatefiles::open(path, options.read(true).write(true).create(true))
        .and_then(|file| sync_directory(path).map(|()| file))
        .map_err(|e| OpenError::io(path, e))?;
    let file = FileBackend::new(file).map_err(|e| OpenError::io(path, e))?;
    // Like redb, go on without a lock on a file system that has none.
    if let Ok(false) = file.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
        return Err(OpenError::in_use(database));
    }
    Ok(Journal::new(file))
}

/// Creates the file with these objects. It appears atomically, and never replaces another.
pub(crate) fn create<E: From<OpenError>>(
    path: &Path,
    revision: u64,
    keys: &Keyring,
    objects: impl Iterator<Item = Result<(Arc<str>, Stored), E>>,
) -> Result<(), E> {
    if path.exists() {
        return Err(OpenError::io(
            path,
            "it already exists; stop the server and move it away first",
        )
        .into());
    }
    muster_privatefiles::create_parents(path).map_err(|e| OpenError::io(path, e))?;
    let (database, draft) = draft(path).map_err(|e| OpenError::io(path, e))?;
    let mut invalid = Ok(());
    let objects = objects.map_while(|object| object.map_err(|e| invalid = Err(e)).ok());
    initialise(&database, revision, &keys.current(), objects)
        .map_err(|e| OpenError::io(path, e))?;
    invalid?;
    drop(database);
    draft
        .persist_noclobber(path)
        .map_err(|e| OpenError::io(path, e))?;
    Ok(sync_directory(path).map_err(|e| OpenError::io(path, e))?)
}

pub(super) fn initialise(
    database: &Database,
    revision: u64,
    cipher: &Cipher,
    objects: impl Iterator<Item = (Arc<str>, Stored)>,
) -> Result<(), redb::Error> {
    let write = tables::begin_write(database)?;
    let mut compressor = Compressor::default();
    let mut rows = RowWriter::open(&write, &mut compressor, cipher)?;
    for (resource, object) in objects {
        rows.set(&resource, &object.key, Some(&object))?;
    }
    rows.finish()?;
    tables::write_meta(&write, revision, None, cipher)?;
    write.commit()?;
    Ok(())
}

/// Reads all objects from the database and its journal.
pub(super) fn load(
    database: Database,
    path: &Path,
    packer: &mut Packer,
    keys: &Keyring,
    open_journal: impl FnOnce() -> Result<Journal, OpenError>,
) -> Result<Opened, OpenError> {
    let Meta {
        format,
        revision,
        epoch,
        cipher,
    } = read_meta(&database, path, keys)?;
    let mut journal = open_journal()?;
    let commits = match epoch.map(|epoch| journal.replay(epoch)) {
        // It may be left from another database, and have plain text.
        None if cipher.id().is_some() => {
            journal
                .erase()
                .map_err(|e| OpenError::io(&journal_path(path), e))?;
            Vec::new()
        }
        None => Vec::new(),
        Some(Ok(commits)) => commits,
        Some(Err(ReplayError::Io(e))) => return Err(OpenError::io(&journal_path(path), e)),
        Some(Err(e)) => {
            let journal = journal_path(path);
            let why = format!("its last writes are in {}, but {e}", journal.display());
            return Err(OpenError::damaged(path, why));
        }
    };
    if format < FORMAT {
        // An earlier release would misread the next frame, so a checkpoint comes first.
        journal.begin(None);
    }
    let mut objects = read_objects(&database, path, packer, cipher.clone())?;
    let mut disk = Disk::new(database, journal, revision, cipher);
    for commit in commits {
        disk.revision = commit.revision;
        for (id, json) in commit.objects {
            let object = (!json.is_empty()).then(|| {
                let json = disk
                    .cipher
                    .open(&json)
                    .map_err(|e| OpenError::damaged(path, e))?;
                let json = expand(json).map_err(|e| OpenError::damaged(path, e))?;
                parse(&id, json, path)
            });
            disk.unsaved.insert(id, object.transpose()?);
        }
    }
    for (id, object) in &disk.unsaved {
        let of_resource = objects.entry(id.resource.clone()).or_default();
        match object {
            Some(object) => of_resource.insert(object.key.clone(), object.clone()),
            None => of_resource.remove(&id.key),
        };
    }
    link_all(&objects)
        .map_err(|id| OpenError::damaged(path, format!("{id}: its spec is missing")))?;
    Ok(Opened { disk, objects })
}

/// What a database says of itself.
struct Meta {
    format: u64,
    revision: u64,
    /// Set if the journal is needed.
    epoch: Option<Epoch>,
    cipher: Cipher,
}

fn read_meta(database: &Database, path: &Path, keys: &Keyring) -> Result<Meta, OpenError> {
    let foreign = |why: String| OpenError::Foreign {
        path: path.to_owned(),
        why,
    };
    let read = database
        .begin_read()
        .map_err(|e| OpenError::damaged(path, e))?;
    let meta = match read.open_table(META) {
        Ok(meta) => meta,
        Err(redb::TableError::TableDoesNotExist(_)) => {
            return Err(foreign("it belongs to another program".to_owned()));
        }
        Err(e) => return Err(OpenError::damaged(path, e)),
    };
    let optional = |key: &str| {
        let found = meta.get(key).map_err(|e| OpenError::damaged(path, e))?;
        Ok::<_, OpenError>(found.map(|it| it.value()))
    };
    let number = |key: &str| {
        optional(key)?.ok_or_else(|| OpenError::damaged(path, format!("{key} is missing")))
    };
    let format = number("format")?;
    let epoch = match format {
        1 => None,
        2..=FORMAT => Epoch::new(number("epoch")?),
        _ => {
            return Err(foreign(format!(
                "its format {format} is newer than {FORMAT}"
            )));
        }
    };
    let cipher = keys.find(optional("key")?);
    Ok(Meta {
        format,
        revision: number("revision")?,
        epoch,
        cipher: cipher.map_err(|e| foreign(e.to_string()))?,
    })
}

/// A row on its way from the reading thread to the indexing one.
struct Row {
    id: ObjectId,
    json: Bytes,
    compressed: Option<Compressed>,
    /// Set if the reading thread had the time.
    parsed: Option<Arc<Stored>>,
}

/// Reads the rows on one thread and indexes them on this one. They share the parsing.
fn read_objects(
    database: &Database,
    path: &Path,
    packer: &mut Packer,
    cipher: Cipher,
) -> Result<Objects, OpenError> {
    std::thread::scope(|scope| {
        let (sender, batches) = crossbeam_channel::bounded(4);
        let reader = scope.spawn(move || read_rows(database, path, cipher, &sender));
        let mut sorted: HashMap<Arc<str>, Vec<_>> = HashMap::new();
        let mut held = 0;
        for Row {
            id,
            json,
            compressed,
            parsed,
        } in batches.into_iter().flatten()
        {
            let object = parsed.map_or_else(|| parse(&id, json, path), Ok)?;
            held += object.size();
            let smaller = match &compressed {
                Some(compressed) => packer.place(&object, Some(compressed), held, None),
                None => packer.pack(&id.resource, &object, held, None),
            };
            let object = smaller.map_or(object, Arc::new);
            let of_resource = sorted.entry(id.resource).or_default();
            of_resource.push((object.key.clone(), object));
        }
        let read = reader.join();
        read.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            .map_err(|e| OpenError::damaged(path, e))?;
        let maps = sorted.into_iter();
        Ok(maps
            .map(|(resource, objects)| (resource, BTreeMap::from_iter(objects)))
            .collect())
    })
}

/// Sends the rows in order, until the receiver gives up.
fn read_rows(
    database: &Database,
    path: &Path,
    cipher: Cipher,
    batches: &Sender<Vec<Row>>,
) -> Result<(), redb::Error> {
    let read = database.begin_read()?;
    let (table, reader) = (read.open_table(OBJECTS)?, RowReader::open(&read, cipher)?);
    let mut rows = table.iter()?.map(|row| {
        let (key, row) = row?;
        let (resource, namespace, name) = key.value();
        let id = ObjectId {
            resource: resource.into(),
            key: ObjectKey::new(namespace, name),
        };
        let (json, compressed) = reader.decode(row.value())?;
        // The other thread repeats a failure, and reports it.
        let parsed = batches
            .is_full()
            .then(|| parse(&id, json.clone(), path).ok());
        Ok(Row {
            id,
            json,
            compressed,
            parsed: parsed.flatten(),
        })
    });
    loop {
        let batch = rows.by_ref().take(BATCH_ROWS);
        let batch: Vec<_> = batch.collect::<Result<_, redb::Error>>()?;
        if batch.is_empty() || batches.send(batch).is_err() {
            return Ok(());
        }
    }
}

fn parse(id: &ObjectId, json: Bytes, path: &Path) -> Result<Arc<Stored>, OpenError> {
    let damaged = |why: &dyn std::fmt::Display| OpenError::damaged(path, format!("{id}: {why}"));
    let object = Stored::from_bytes(json, &[]).map_err(|why| damaged(&why))?;
    if object.key != id.key {
        return Err(damaged(&"it holds another object"));
    }
    Ok(Arc::new(object))
}
