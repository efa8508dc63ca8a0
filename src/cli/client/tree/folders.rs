//! Finds the applications of a tree: the folders that have a `muster.yaml`, and none further down.

use std::path::{Path, PathBuf};

use muster_ctl::error::CommandError;
use muster_ctl::input::APPLICATION_FILE;

use super::file::Entries;

/// The most applications of one command.
pub(super) const MAX_APPLICATIONS: usize = 1_000;
/// The name that a user may give the file by mistake.
const MISSPELT: &str = "muster.yml";

/// Returns the one name of a folder: its real path, from the working directory if it is in that.
pub(super) fn normalized(path: &Path) -> Result<PathBuf, CommandError> {
    let real = path
        .canonicalize()
        .map_err(|error| unreadable(path, &error))?;
    let here = std::env::current_dir().and_then(|it| it.canonicalize());
    Ok(
        match here.ok().and_then(|here| real.strip_prefix(here).ok()) {
            Some(inside) if inside == Path::new("") => ".".into(),
            Some(inside) => inside.to_owned(),
            None => real,
        },
    )
}

fn unreadable(path: &Path, error: &std::io::Error) -> CommandError {
    CommandError::usage(format_args!("failed to read {}: {error}", path.display()))
}

pub(super) fn has_file(folder: &Path) -> bool {
    folder.join(APPLICATION_FILE).symlink_metadata().is_ok()
}

/// Returns each application in or below a folder, with its keys.
pub(super) fn find(folder: &Path) -> Result<Vec<(PathBuf, Entries)>, CommandError> {
    let mut found = Vec::new();
    visit(folder, inherited(folder)?, &mut found)?;
    Ok(found)
}

/// Returns the keys of the folders above this one, up to the top of its repository. An application
/// has the same rules whether the command gets its folder or the whole tree.
fn inherited(folder: &Path) -> Result<Entries, CommandError> {
    let real = folder
        .canonicalize()
        .map_err(|error| unreadable(folder, &error))?;
    let top = real.ancestors().position(|it| it.join(".git").exists());
    let above: Vec<_> = real
        .ancestors()
        .skip(1)
        .take(top.unwrap_or(usize::MAX))
        .collect();
    let mut entries = Entries::default();
    for parent in above.into_iter().rev().filter(|it| has_file(it)) {
        entries.add(Entries::read(&normalized(parent)?)?);
    }
    Ok(entries)
}

/// Follows no link to a folder, so it cannot loop.
fn visit(
    folder: &Path,
    mut entries: Entries,
    found: &mut Vec<(PathBuf, Entries)>,
) -> Result<(), CommandError> {
    let refused = |path: &Path, problem: &str| {
        Err(CommandError::usage(format_args!(
            "{}: {problem}",
            path.display()
        )))
    };
    if has_file(folder) {
        entries.add(Entries::read(folder)?);
    } else if folder.join(MISSPELT).exists() {
        return refused(&folder.join(MISSPELT), "rename it to muster.yaml");
    }
    let children = std::fs::read_dir(folder).and_then(Iterator::collect);
    let mut children: Vec<std::fs::DirEntry> =
        children.map_err(|error| unreadable(folder, &error))?;
    children
        .retain(|it| it.path().is_dir() && !it.file_name().as_encoded_bytes().starts_with(b"."));
    children.sort_by_key(std::fs::DirEntry::file_name);
    let before = found.len();
    for child in children.iter().map(std::fs::DirEntry::path) {
        let child = child.strip_prefix(".").unwrap_or(&child);
        if !child.is_symlink() {
            visit(child, entries.clone(), found)?;
        } else if has_file(child) {
            return refused(
                child,
                "a link cannot be an application; share values in a parent folder",
            );
        }
    }
    if has_file(folder) && found.len() == before {
        found.push((folder.to_owned(), entries));
    }
    if found.len() > MAX_APPLICATIONS {
        return refused(
            folder,
            &format!("more than {MAX_APPLICATIONS} applications"),
        );
    }
    Ok(())
}
