//! A database file that gets its name once it is complete.

use std::fs::File;
use std::path::Path;

use redb::Database;
use redb::backends::FileBackend;

/// redb's page cache. Reads never reach the file, so it only has to hold the pages of a commit.
pub(super) const CACHE_BYTES: usize = 4 << 20;

pub(in crate::store) fn directory(file: &Path) -> &Path {
    file.parent()
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Makes the name of a new file durable. Otherwise a power failure could lose the whole file.
pub(super) fn sync_directory(file: &Path) -> std::io::Result<()> {
    File::open(directory(file))?.sync_all()
}

/// Creates an empty database in a temporary file beside `path`. Only its owner can read it.
pub(super) fn draft(path: &Path) -> Result<(Database, tempfile::TempPath), redb::Error> {
    let (file, name) = tempfile::NamedTempFile::new_in(directory(path))?.into_parts();
    let database = Database::builder()
        .set_cache_size(CACHE_BYTES)
        .create_with_backend(FileBackend::new(file)?)?;
    Ok((database, name))
}
