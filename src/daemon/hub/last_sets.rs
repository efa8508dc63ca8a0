//! The file in which an embedded hub notes its sets, so that a restore can say what it loses.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use muster_api::set::ManifestWorkReplicaSet;
use muster_apiserver::ApiServer;
use muster_fleet::release::Provenance;
use serde::Deserialize;
use serde_json::{Value, json};

/// It has a line for each set: `namespace/name`, and its state. Earlier releases noted no state.
const FILE: &str = "store-sets";

/// Returns what changes with the spec of a set, and with the values of its Secrets. After a restore, a
/// generation can come again with another spec, but not with the same time.
fn state(metadata: &Value) -> String {
    let secrets = &metadata["annotations"]["muster.dev/secretSnapshots"];
    let annotations = BTreeMap::deserialize(&metadata["annotations"]).ok();
    let started = Provenance::read(annotations.as_ref()).and_then(|it| it.time);
    json!([metadata["uid"], metadata["generation"], secrets, started]).to_string()
}

/// How a set in a backup relates to what the hub last had.
#[derive(Debug, PartialEq, Eq)]
pub enum Comparison {
    /// It is the same.
    Same,
    /// The set of this name has changed or was deleted since.
    Changed(String),
    /// The hub has noted only this name.
    Unknown(String),
}

/// The sets that a hub last had.
#[derive(Debug)]
pub struct LastSets(BTreeMap<String, Option<String>>);

impl LastSets {
    /// Reads them from a data directory, if it knows them. A hub without sets may have lost them
    /// with its directory.
    pub fn read(dir: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(dir.join(FILE)).ok()?;
        let entry = |line: &str| {
            let (name, state) = line.split_once(' ').unzip();
            (name.unwrap_or(line).to_owned(), state.map(str::to_owned))
        };
        (!text.is_empty()).then(|| Self(text.lines().map(entry).collect()))
    }

    /// Takes out the set with the name in this metadata, and compares the two.
    pub fn take(&mut self, metadata: &Value) -> Comparison {
        let field = |name: &str| metadata[name].as_str().unwrap_or_default();
        let name = format!("{}/{}", field("namespace"), field("name"));
        match self.0.remove(&name) {
            // The state in the file of 0.5 ends before the time.
            Some(Some(last)) if state(metadata).starts_with(last.trim_end_matches(']')) => {
                Comparison::Same
            }
            Some(None) => Comparison::Unknown(name),
            Some(Some(_)) | None => Comparison::Changed(name),
        }
    }

    /// Returns the names of the sets that were not taken.
    pub fn into_names(self) -> Vec<String> {
        self.0.into_keys().collect()
    }
}

/// The state of a set at a resource version.
struct Seen {
    version: u64,
    state: String,
}

/// Keeps the file up to date.
pub(super) struct SetsFile {
    path: PathBuf,
    written: Option<String>,
    seen: BTreeMap<String, Seen>,
}

impl SetsFile {
    pub(super) fn new(dir: &Path) -> Self {
        let path = dir.join(FILE);
        Self {
            written: std::fs::read_to_string(&path).ok(),
            path,
            seen: BTreeMap::new(),
        }
    }

    /// Decodes only the sets that have changed.
    pub(super) fn update(&mut self, api: &ApiServer) -> io::Result<()> {
        #[derive(Deserialize)]
        struct Head {
            metadata: Value,
        }
        let Ok(sets) = api.mirror::<ManifestWorkReplicaSet>() else {
            return Ok(());
        };
        let mut before = std::mem::take(&mut self.seen);
        for (name, version) in sets.versions() {
            let known = before.remove(&name).filter(|it| it.version == version);
            let seen = known.or_else(|| {
                let (namespace, name) = name.split_once('/')?;
                let state = state(&sets.get::<Head>(namespace, name)?.metadata);
                Some(Seen { version, state })
            });
            self.seen.extend(seen.map(|it| (name, it)));
        }
        let lines = self
            .seen
            .iter()
            .map(|(name, it)| format!("{name} {}", it.state));
        let text = lines.collect::<Vec<_>>().join("\n");
        if self.written.as_ref() != Some(&text) {
            muster_privatefiles::replace(&self.path, text.as_bytes())?;
            self.written = Some(text);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_differs_by_its_generation_and_is_unknown_in_the_file_of_an_earlier_release() {
        let set = |name, generation| json!({"namespace": "a", "name": name, "uid": "u", "generation": generation});
        let (dir, second) = (tempfile::tempdir().unwrap(), state(&set("", 2)));
        let text = format!(
            "a/same {second}\na/changed {second}\na/old\na/lost {second}\na/again {second}"
        );
        std::fs::write(dir.path().join(FILE), text).unwrap();
        let mut last = LastSets::read(dir.path()).unwrap();
        assert_eq!(last.take(&set("same", 2)), Comparison::Same);
        assert_eq!(
            last.take(&set("changed", 1)),
            Comparison::Changed("a/changed".to_owned())
        );
        assert_eq!(
            last.take(&set("old", 1)),
            Comparison::Unknown("a/old".to_owned())
        );
        let mut again = set("again", 2);
        again["annotations"] =
            json!({"muster.dev/changed-by": r#"{"time":"2027-01-01T00:00:00Z"}"#});
        assert_eq!(last.take(&again), Comparison::Changed("a/again".to_owned()));
        assert_eq!(last.into_names(), ["a/lost"]);
    }

    #[test]
    fn a_hub_that_started_on_an_empty_directory_does_not_know_its_last_sets() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "").unwrap();
        assert!(LastSets::read(dir.path()).is_none());
    }
}
