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

/// The database file could not be opened. It was not modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file is corrupt or not a database.
    #[error("failed to open storage {}: the file is damaged or not a database: {why}", path.display())]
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

pub(crate) struct Opened {
    pub(crate) database: Database,
    pub(crate) revision: u64,
    pub(crate) objects: Vec<(Arc<str>, Stored)>,
}

/// Opens the file, or creates it if there is none. Never replaces an existing file.
pub(crate) fn open(path: &Path) -> Result<Opened, OpenError> {
    let io = |why: String| OpenError::Io {
        path: path.to_owned(),
        why,
    };
    match std::fs::metadata(path) {
        Ok(found) if found.len() == 0 => {
            return Err(OpenError::Damaged {
                path: path.to_owned(),
                why: "the file is empty".to_owned(),
            });
        }
        Ok(_) => muster_privatefiles::narrow(path).map_err(|e| io(e.to_string()))?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => create(path)?,
        Err(e) => return Err(io(e.to_string())),
    }
    let damaged = |why: String| OpenError::Damaged {
        path: path.to_owned(),
        why,
    };
    let mut database = match Database::builder().open(path) {
        Ok(database) => database,
        Err(redb::DatabaseError::DatabaseAlreadyOpen) => {
            return Err(io("another process has it open".to_owned()));
        }
        Err(redb::DatabaseError::Storage(redb::StorageError::Io(e)))
            if e.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            return Err(io(e.to_string()));
        }
        Err(e) => return Err(damaged(e.to_string())),
    };
    // Otherwise a corrupt value would go unnoticed until it is read.
    database
        .check_integrity()
        .map_err(|e| damaged(e.to_string()))?;
    let (revision, objects) = load(&database, path)?;
    Ok(Opened {
        database,
        revision,
        objects,
    })
}

/// Creates a temporary file and renames it, so that a crash leaves no partial file.
fn create(path: &Path) -> Result<(), OpenError> {
    let io = |why: String| OpenError::Io {
        path: path.to_owned(),
        why,
    };
    muster_privatefiles::create_parents(path).map_err(|e| io(e.to_string()))?;
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    let draft = PathBuf::from(draft);
    match std::fs::remove_file(&draft) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(io(e.to_string())),
        _ => {}
    }
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create_new(true);
    let file = muster_privatefiles::open(&draft, &mut options).map_err(|e| io(e.to_string()))?;
    let file = FileBackend::new(file).map_err(|e| io(e.to_string()))?;
    let database = Database::builder()
        .create_with_backend(file)
        .map_err(|e| io(e.to_string()))?;
    initialise(&database).map_err(|e| io(e.to_string()))?;
    drop(database);
    std::fs::rename(&draft, path).map_err(|e| io(e.to_string()))
}

pub(super) fn initialise(database: &Database) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        write.open_table(OBJECTS)?;
        let mut meta = write.open_table(META)?;
        meta.insert("format", FORMAT)?;
        meta.insert("revision", 1)?;
    }
    write.commit()?;
    Ok(())
}

type Loaded = (u64, Vec<(Arc<str>, Stored)>);

pub(super) fn load(database: &Database, path: &Path) -> Result<Loaded, OpenError> {
    let damaged = |why: String| OpenError::Damaged {
        path: path.to_owned(),
        why,
    };
    let foreign = |why: String| OpenError::Foreign {
        path: path.to_owned(),
        why,
    };
    let read = database.begin_read().map_err(|e| damaged(e.to_string()))?;
    let meta = match read.open_table(META) {
        Ok(meta) => meta,
        Err(redb::TableError::TableDoesNotExist(_)) => {
            return Err(foreign("it belongs to another program".to_owned()));
        }
        Err(e) => return Err(damaged(e.to_string())),
    };
    let number = |key: &str| -> Result<u64, OpenError> {
        let found = meta.get(key).map_err(|e| damaged(e.to_string()))?;
        found
            .map(|v| v.value())
            .ok_or_else(|| damaged(format!("{key} is missing")))
    };
    let format = number("format")?;
    if format != FORMAT {
        return Err(foreign(format!("its format {format} is not {FORMAT}")));
    }
    let revision = number("revision")?;
    let table = read
        .open_table(OBJECTS)
        .map_err(|e| damaged(e.to_string()))?;
    let mut objects = Vec::new();
    let mut resource: Arc<str> = Arc::from("");
    for row in table.iter().map_err(|e| damaged(e.to_string()))? {
        let (key, value) = row.map_err(|e| damaged(e.to_string()))?;
        let (plural, namespace, name) = key.value();
        if *resource != *plural {
            resource = Arc::from(plural);
        }
        let stored = Stored::from_bytes(Bytes::copy_from_slice(value.value()), &[])
            .map_err(|why| damaged(format!("{plural} {namespace}/{name}: {why}")))?;
        if stored.key.namespace != namespace || stored.key.name != name {
            return Err(damaged(format!(
                "{plural} {namespace}/{name}: it holds another object"
            )));
        }
        objects.push((resource.clone(), stored));
    }
    Ok((revision, objects))
}
