//! The files of a checkout. Paths are relative to its root and use `/`.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

/// Path prefixes of golden data, captures, lock files and other text that we do not write.
const VERBATIM: &[&str] = &[
    "Cargo.lock",
    "LICENSE",
    "transports/cloudevents/tests/design/",
    "transports/cloudevents/tests/wire/",
    "deploy/crds/",
    "tests/golden/",
    "tests/stories/installing/crds/go-objects.json",
];

/// A checkout, read into memory.
#[derive(Debug, Default)]
pub struct Repo {
    /// Directories, symbolic links and binary files have no text.
    entries: BTreeMap<String, Option<String>>,
}

impl Repo {
    /// Reads everything under `root` except `.git` and build output.
    pub fn load(root: &Path) -> io::Result<Self> {
        let mut repo = Self::default();
        repo.read_dir(root, "")?;
        Ok(repo)
    }

    fn read_dir(&mut self, dir: &Path, prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let path = join(prefix, &entry.file_name().to_string_lossy());
            // Cargo tags its target directory, whatever the name.
            if path == ".git" || path == "target" || entry.path().join("CACHEDIR.TAG").exists() {
                continue;
            }
            let mut text = None;
            if entry.file_type()?.is_dir() {
                self.read_dir(&entry.path(), &path)?;
            } else if entry.file_type()?.is_file() {
                text = String::from_utf8(fs::read(entry.path())?).ok();
            }
            self.entries.insert(path, text);
        }
        Ok(())
    }

    /// Returns whether it has a file.
    pub fn exists(&self, path: &str) -> bool {
        path.is_empty() || self.entries.contains_key(path)
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.entries.get(path)?.as_deref()
    }

    /// Returns the path and text of each text file that we write ourselves.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries
            .iter()
            .filter(|(path, _)| !is_verbatim(path))
            .filter_map(|(path, text)| Some((path.as_str(), text.as_deref()?)))
    }

    /// Returns the [`Self::files`] with the given extension.
    pub(crate) fn files_of_type(&self, wanted: &str) -> impl Iterator<Item = (&str, &str)> {
        self.files()
            .filter(move |(path, _)| extension(path) == wanted)
    }

    /// Returns the text files with the given extension in a directory, also the generated ones.
    pub(crate) fn files_in(&self, dir: &str, wanted: &str) -> impl Iterator<Item = (&str, &str)> {
        self.entries
            .iter()
            .filter(move |(path, _)| parent(path) == dir && extension(path) == wanted)
            .filter_map(|(path, text)| Some((path.as_str(), text.as_deref()?)))
    }
}

fn is_verbatim(path: &str) -> bool {
    match file_name(path) {
        "README.md" => false,
        "go.mod" | "go.sum" => true,
        _ => VERBATIM.iter().any(|prefix| path.starts_with(prefix)),
    }
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

pub(crate) fn extension(path: &str) -> &str {
    file_name(path)
        .rsplit_once('.')
        .map_or("", |(_, extension)| extension)
}

/// Joins two paths and resolves `.` and `..`.
pub(crate) fn join(dir: &str, relative: &str) -> String {
    let mut parts = Vec::new();
    for part in dir.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Returns the number of the line that contains a byte offset.
pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}
