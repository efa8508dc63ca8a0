//! Finds crate roots by Cargo's rules.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

use crate::finding::{Finding, Result};
use crate::repo::{Repo, file_name, join, parent};

/// For each kind of target: its manifest table, its discovery switch and its directory.
const KINDS: [(&str, &str, &str); 4] = [
    ("bin", "autobins", "src/bin"),
    ("test", "autotests", "tests"),
    ("bench", "autobenches", "benches"),
    ("example", "autoexamples", "examples"),
];

/// A library, binary, build script, integration test, bench or example.
pub(crate) struct Target {
    pub(crate) package: String,
    pub(crate) name: String,
    pub(crate) root: String,
}

/// Returns the targets of all packages.
pub(crate) fn targets(repo: &Repo) -> Result<Vec<Target>> {
    let sources: Vec<&str> = repo.files_of_type("rs").map(|(path, _)| path).collect();
    let mut targets = Vec::new();
    for (path, text) in repo
        .files()
        .filter(|(path, _)| file_name(path) == "Cargo.toml")
    {
        let manifest =
            DeTable::parse(text).map_err(|error| Finding::new(path, 1, error.message()))?;
        let manifest = DeValue::Table(manifest.into_inner());
        let Some(package) = string(&manifest, &["package", "name"]) else {
            continue;
        };
        for (root, name) in roots(&sources, parent(path), &manifest, package) {
            targets.push(Target {
                package: package.to_owned(),
                name: name.to_owned(),
                root,
            });
        }
    }
    Ok(targets)
}

/// Returns whether a file is under a `tests` directory.
pub(crate) fn is_test_file(path: &str) -> bool {
    path.split('/').any(|part| part == "tests")
}

/// Returns the root file and the name of each target of the package in `dir`.
fn roots<'a>(
    sources: &[&'a str],
    dir: &str,
    manifest: &'a DeValue<'a>,
    package: &'a str,
) -> BTreeMap<String, &'a str> {
    let lib = string(manifest, &["lib", "path"]).unwrap_or("src/lib.rs");
    let mut roots =
        BTreeMap::from([lib, "src/main.rs", "build.rs"].map(|file| (join(dir, file), package)));
    roots.retain(|root, _| sources.contains(&root.as_str()));
    for (table, switch, subdir) in KINDS {
        let discover =
            get(manifest, &["package", switch]).and_then(DeValue::as_bool) != Some(false);
        let mut declared = Vec::new();
        for entry in get(manifest, &[table])
            .and_then(DeValue::as_array)
            .into_iter()
            .flatten()
        {
            let name = string(entry.get_ref(), &["name"]).unwrap_or(package);
            declared.push(name);
            roots.extend(string(entry.get_ref(), &["path"]).map(|path| (join(dir, path), name)));
        }
        let prefix = join(dir, subdir) + "/";
        for source in sources {
            if let Some(file) = source.strip_prefix(&prefix)
                && let Some(name) = file.strip_suffix("/main.rs").or(file.strip_suffix(".rs"))
                && !name.contains('/')
                && (discover || declared.contains(&name))
            {
                roots.insert((*source).to_owned(), name);
            }
        }
    }
    roots
}

fn get<'a>(value: &'a DeValue<'a>, keys: &[&str]) -> Option<&'a DeValue<'a>> {
    keys.iter()
        .try_fold(value, |value, key| Some(value.get(*key)?.get_ref()))
}

fn string<'a>(value: &'a DeValue<'a>, keys: &[&str]) -> Option<&'a str> {
    get(value, keys)?.as_str()
}
