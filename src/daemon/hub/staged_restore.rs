//! Swaps in the files that `muster restore` has prepared in the data directory.
//!
//! A hub in a pod cannot be stopped for a restore, because that ends the command too. So the command
//! prepares the files beside the running hub, which then exits, and takes them at its next start.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::store_guard::confirm_store;
use muster_settings::Settings;

/// Has the prepared files, from the moment at which they are complete.
const STAGED: &str = "restored";
/// Gets the files that the first restore replaces. Later ones have `replaced.2` and so on.
const REPLACED: &str = "replaced";
/// Names that directory, among the prepared files.
const PLACE: &str = "place";
const STORE: &str = "hub.redb";
/// These describe the store that is replaced.
const OF_STORE: [&str; 3] = ["hub.redb-journal", "store-sets", STORE];
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the directories for replaced files, in the order of their use.
fn places(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let later = (2..u32::MAX).map(|number| dir.join(format!("{REPLACED}.{number}")));
    std::iter::once(dir.join(REPLACED)).chain(later)
}

/// Hands the files in `draft`, which is in the data directory, to the hub. Returns where the files
/// that they replace will be.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub fn stage(dir: &Path, draft: &Path) -> io::Result<PathBuf> {
    let place = places(dir).find(|it| !it.exists());
    let place = place.ok_or(ErrorKind::AlreadyExists)?;
    let name = place.file_name().unwrap_or_default();
    fs::write(draft.join(PLACE), name.as_encoded_bytes())?;
    ignore_absence(fs::remove_dir_all(dir.join(STAGED)))?;
    fs::rename(draft, dir.join(STAGED))?;
    fs::File::open(dir)?.sync_all()?;
    Ok(place)
}

/// Moves the prepared files into place, if there are any. No process may have the store open. After
/// an interruption, the next call goes on.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub fn swap(dir: &Path) -> io::Result<()> {
    let staged = dir.join(STAGED);
    if !staged.is_dir() {
        return Ok(());
    }
    let place = match fs::read_to_string(staged.join(PLACE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => REPLACED.to_owned(),
        read => read?,
    };
    let replaced = dir.join(place);
    muster_privatefiles::create_dir_all(&replaced)?;
    let retire = |name: &Path| ignore_absence(fs::rename(dir.join(name), replaced.join(name)));
    if staged.join(STORE).exists() {
        OF_STORE.iter().try_for_each(|it| retire(it.as_ref()))?;
        confirm_store(dir)?;
        fs::rename(staged.join(STORE), dir.join(STORE))?;
    }
    for entry in fs::read_dir(&staged)? {
        let name = PathBuf::from(entry?.file_name());
        if name != Path::new(PLACE) {
            retire(&name)?;
            fs::rename(staged.join(&name), dir.join(&name))?;
        }
    }
    fs::remove_dir_all(staged)?;
    // It stays only if something was replaced.
    let _ = fs::remove_dir(replaced);
    fs::File::open(dir)?.sync_all()
}

/// Returns the name of the prepared files once there are some.
pub(crate) async fn wait_for_restore(settings: &Settings) -> String {
    let Some(staged) = settings.hub.data_dir.as_ref().map(|it| it.join(STAGED)) else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(INTERVAL).await;
        if staged.is_dir() {
            // The end of a container would cut off the report of the command.
            tokio::time::sleep(INTERVAL).await;
            return staged.display().to_string();
        }
    }
}

fn ignore_absence(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
