//! Files and directories that only their owner can read, whatever the umask.
//!
//! Use this crate for anything that may contain a Secret: databases, keys, event logs and Git
//! clones. Wider permissions on existing files are removed, and that is logged. Without Unix
//! permissions, the functions behave like the standard library's.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;

/// The permission bits for group and others.
#[cfg(unix)]
const OTHERS: u32 = 0o077;

/// Reads a file that a user has saved, such as one with a password or a token.
///
/// # Errors
///
/// Fails like [`fs::read`], and unless the file is UTF-8, or UTF-16 with a byte order mark.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    match encoding_rs::UTF_8.decode(&fs::read(path)?) {
        (text, _, false) => Ok(text.into_owned()),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "not valid UTF-8",
        )),
    }
}

/// Creates a directory and its missing parents, all owner-only. Restricts the directory if it
/// exists, but leaves existing parents alone.
///
/// # Errors
///
/// See [`fs::create_dir_all`].
pub fn create_dir_all(dir: &Path) -> io::Result<()> {
    create_missing(dir)?;
    narrow(dir)
}

/// Creates the missing parents of a file, owner-only. Leaves existing ones alone, because they may
/// be shared, like `/var/log`.
///
/// # Errors
///
/// See [`fs::create_dir_all`].
pub fn create_parents(file: &Path) -> io::Result<()> {
    match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => create_missing(parent),
        _ => Ok(()),
    }
}

fn create_missing(dir: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(dir)
}

/// Opens or creates a file according to `options`, and makes it owner-only.
///
/// # Errors
///
/// See [`OpenOptions::open`].
pub fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    let file = options.open(path)?;
    narrow(path)?;
    Ok(file)
}

/// Replaces the contents of a private file. After a crash, it has either the old or the new ones.
///
/// # Errors
///
/// Fails if the file or a temporary file beside it cannot be written.
pub fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    let mut options = OpenOptions::new();
    let mut file = open(
        draft.as_ref(),
        options.write(true).create(true).truncate(true),
    )?;
    io::Write::write_all(&mut file, contents)?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// Removes the permissions of group and others. Only logs a message if that is not allowed or the
/// directory is meant to be shared.
///
/// # Errors
///
/// Fails if the metadata of `path` cannot be read.
#[cfg(unix)]
pub fn narrow(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;

    /// Set on world-writable directories such as `/tmp`.
    const STICKY: u32 = 0o1000;

    let found = fs::metadata(path)?;
    let mode = found.permissions().mode() & 0o7777;
    // Devices and pipes, such as `/dev/null`, store nothing and are not ours to change.
    if mode & OTHERS == 0 || !(found.is_file() || found.is_dir()) {
        return Ok(());
    }
    let shown = path.display();
    let mode_before = format!("{mode:04o}");
    if found.is_dir() && mode & STICKY != 0 {
        tracing::warn!(path = %shown, mode = mode_before, "directory is shared with other users");
        return Ok(());
    }
    let private = fs::Permissions::from_mode(mode & !OTHERS);
    match fs::set_permissions(path, private) {
        Ok(()) => {
            tracing::warn!(path = %shown, mode = mode_before, "removed access for other users");
        }
        Err(error) => {
            tracing::warn!(
                path = %shown, mode = mode_before, %error,
                "failed to remove access for other users"
            );
        }
    }
    Ok(())
}

/// Does nothing on systems without Unix permissions.
///
/// # Errors
///
/// Fails if the metadata of `path` cannot be read.
#[cfg(not(unix))]
pub fn narrow(path: &Path) -> io::Result<()> {
    fs::metadata(path).map(|_| ())
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| fs::write(&file, bytes).and_then(|()| read_text(&file));
        for bytes in [
            &b"a\xc3\xa9"[..],
            b"\xef\xbb\xbfa\xc3\xa9",
            b"\xff\xfea\0\xe9\0",
        ] {
            assert_eq!(read(bytes).unwrap(), "aé");
        }
        assert_eq!(
            read(b"a\xe9").unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }

    #[test]
    fn special_files_keep_their_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let _socket = UnixListener::bind(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
        narrow(&path).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o666);
    }
}
