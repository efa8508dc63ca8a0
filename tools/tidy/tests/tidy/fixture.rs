//! Small repositories in temporary directories.

use std::fs;

use muster_tidy::{Check, Repo};
use tempfile::TempDir;

pub(crate) const MANIFEST: &str = "[package]\nname = 'fixture'";

/// Writes a package with the given files.
pub(crate) fn checkout(files: &[(&str, &str)]) -> TempDir {
    let root = TempDir::new().unwrap();
    for (path, text) in [("Cargo.toml", MANIFEST), ("Cargo.lock", "")]
        .iter()
        .chain(files)
    {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

pub(crate) fn findings(check: &str, files: &[(&str, &str)]) -> Vec<String> {
    let repo = Repo::load(checkout(files).path()).unwrap();
    Check::named(check)
        .unwrap()
        .run(&repo)
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// Returns `path:line` of each finding.
pub(crate) fn places(check: &str, files: &[(&str, &str)]) -> Vec<String> {
    let place = |finding: &String| finding.split_once(": ").unwrap().0.to_owned();
    findings(check, files).iter().map(place).collect()
}
