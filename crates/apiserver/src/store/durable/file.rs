//! The layout of the database file, and how it is created and loaded.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use redb::backends::FileBackend;

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::store::Stored;

/// Maps resource, namespace and name to JSON.
pub(super) const OBJECTS: TableDefinition<'_, (&str, &str, &str), &[u8]> =
    TableDefinition::new("objects");
/// `format` and `revision`.
pub(super) const META: TableDefinition<'_, &str, u64> = TableDefinition::new("muster-apiserver");
const FORMAT: u64 = 1;

/// redb's page cache. Reads never reach the file, so it only has to hold the pages of a commit.
const CACHE_BYTES: usize = 4 << 20;

/// The database file could not be opened. It was not modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file is corrupt or not a database.
    #[error("failed to open storage {}: the file is damaged or not a database: {why}; move it away and restore a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The database error.
        why: String,
    },
    /// The file belongs to another program or has a newer format.
    #[error("failed to open storage {}: {why}", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The mismatch.
        why: String,
    },
    /// The file is inaccessible.
    #[error("failed to open storage {}: {why}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        why: String,
    },
}

impl OpenError {
    fn io(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Io {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }

    fn damaged(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}

pub(crate) struct Opened {
    pub(crate) database: Database,
    pub(crate) revision: u64,
    pub(crate) objects: Vec<(Arc<str>, Arc<Stored>)>,
}

/// Opens the file, or creates it if there is none. Never replaces an existing file.
pub(crate) fn open(path: &Path) -> Result<Opened, OpenError> {
    match std::fs::metadata(path) {
        Ok(found) if found.len() == 0 => {
            return Err(OpenError::Damaged {
                path: path.to_owned(),
                why: "the file is empty".to_owned(),
            });
        }
        Ok(_) => muster_privatefiles::narrow(path).map_err(|e| OpenError::io(path, e))?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            create::<OpenError>(path, 1, std::iter::empty())?;
        }
        Err(e) => return Err(OpenError::io(path, e)),
    }
    // redb panics on some kinds of damage.
    std::panic::catch_unwind(|| open_existing(path))
        .unwrap_or_else(|_| Err(OpenError::damaged(path, "it has an invalid page")))
}

pub(in crate::store) fn reopen(path: &Path) -> Result<Database, redb::DatabaseError> {
    Database::builder().set_cache_size(CACHE_BYTES).open(path)
}

fn open_existing(path: &Path) -> Result<Opened, OpenError> {
    let mut database = match reopen(path) {
        Ok(database) => database,
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => {
            return Err(OpenError::io(path, "another process has it open"));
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
    let (revision, objects) = load(&database, path)?;
    Ok(Opened {
        database,
        revision,
        objects,
    })
}

/// Creates the file with these objects. It appears atomically, and never replaces another.
pub(crate) fn create<E: From<OpenError>>(
    path: &Path,
    revision: u64,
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
    let dir = path
        .parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    // Only its owner can read a temporary file.
    let (file, draft) = tempfile::NamedTempFile::new_in(dir)
        .map_err(|e| OpenError::io(path, e))?
        .into_parts();
    let file = FileBackend::new(file).map_err(|e| OpenError::io(path, e))?;
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .create_with_backend(file)
        .map_err(|e| OpenError::io(path, e))?;
    let mut invalid = Ok(());
    let objects = objects.map_while(|object| object.map_err(|e| invalid = Err(e)).ok());
    initialise(&database, revision, objects).map_err(|e| OpenError::io(path, e))?;
    invalid?;
    drop(database);
    draft
        .persist_noclobber(path)
        .map_err(|e| OpenError::io(path, e))?;
    // Otherwise a power failure could lose the file's name, and with it acknowledged writes.
    let synced = std::fs::File::open(dir).and_then(|dir| dir.sync_all());
    Ok(synced.map_err(|e| OpenError::io(path, e))?)
}

pub(super) fn initialise(
    database: &Database,
    revision: u64,
    objects: impl Iterator<Item = (Arc<str>, Stored)>,
) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        let mut table = write.open_table(OBJECTS)?;
        for (resource, object) in objects {
            table.insert(
                (&*resource, &*object.key.namespace, &*object.key.name),
                &**object.bytes(),
            )?;
        }
        let mut meta = write.open_table(META)?;
        meta.insert("format", FORMAT)?;
        meta.insert("revision", revision)?;
    }
    write.commit()?;
    Ok(())
}

type Loaded = (u64, Vec<(Arc<str>, Arc<Stored>)>);

pub(super) fn load(database: &Database, path: &Path) -> Result<Loaded, OpenError> {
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
    let number = |key: &str| -> Result<u64, OpenError> {
        let found = meta.get(key).map_err(|e| OpenError::damaged(path, e))?;
        found
            .map(|v| v.value())
            .ok_or_else(|| OpenError::damaged(path, format!("{key} is missing")))
    };
    let format = number("format")?;
    if format != FORMAT {
        return Err(foreign(format!("its format {format} is not {FORMAT}")));
    }
    let revision = number("revision")?;
    let table = read
        .open_table(OBJECTS)
        .map_err(|e| OpenError::damaged(path, e))?;
    let mut objects = Vec::new();
    let mut resource: Arc<str> = Arc::from("");
    for row in table.iter().map_err(|e| OpenError::damaged(path, e))? {
        let (key, value) = row.map_err(|e| OpenError::damaged(path, e))?;
        let (plural, namespace, name) = key.value();
        if *resource != *plural {
            resource = Arc::from(plural);
        }
        let stored =
            Stored::from_bytes(Bytes::copy_from_slice(value.value()), &[]).map_err(|why| {
                OpenError::damaged(path, format!("{plural} {namespace}/{name}: {why}"))
            })?;
        if *stored.key.namespace != *namespace || *stored.key.name != *name {
            return Err(OpenError::damaged(
                path,
                format!("{plural} {namespace}/{name}: it holds another object"),
            ));
        }
        objects.push((resource.clone(), Arc::new(stored)));
    }
    Ok((revision, objects))
}
