//! What a sink has been told, kept over restarts of the agent.
//!
//! Without it an agent that starts again would tell of everything as new, and of nothing that has
//! gone meanwhile. It is written after the sink has taken an event: an agent that is killed between
//! the two tells it once more.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use muster_core::rule_events::{ObjectKey, Record, State};
use muster_core::watch_plan::Resource;
use redb::backends::FileBackend;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

/// Hash, uid and the rules that want to hear when it is gone.
type Had = (&'static [u8; 32], &'static str, Vec<&'static str>);

/// Object, as [`text_of`] names it, to what the sink has of it.
const TOLD: TableDefinition<'_, &str, Had> = TableDefinition::new("objects");

/// What a sink was told of objects. Their versions are of another life, and 0.
pub(super) type Told = HashMap<ObjectKey, State>;

/// The file of one sink of one cluster.
#[derive(Debug)]
pub(super) struct Memory(Mutex<File>);

#[derive(Debug)]
struct File {
    path: PathBuf,
    /// `None` after an error: redb takes no transaction until the file is opened again.
    database: Option<Database>,
    /// Records that could not be written. They go with the next write.
    unwritten: HashMap<ObjectKey, Option<State>>,
}

/// Most unwritten records that are kept, about 30 MB. Objects beyond that may be sent to the sink
/// again after a restart.
const MAX_UNWRITTEN: usize = 100_000;

impl File {
    /// Takes the database for one transaction. The caller puts it back on success.
    fn take(&mut self) -> Result<Database, String> {
        self.database.take().map_or_else(|| open(&self.path), Ok)
    }

    fn buffer(&mut self, records: &[Record]) {
        for Record { key, has } in records {
            if self.unwritten.len() < MAX_UNWRITTEN || self.unwritten.contains_key(key) {
                self.unwritten.insert(key.clone(), has.clone());
            }
        }
    }

    fn write(&mut self, records: &[Record]) -> Result<(), String> {
        let database = self.take()?;
        let record = || -> Result<(), redb::Error> {
            let write = database.begin_write()?;
            {
                let mut table = write.open_table(TOLD)?;
                let new = records.iter().map(|Record { key, has }| (key, has));
                for (key, has) in self.unwritten.iter().chain(new) {
                    // Texts always have a form in JSON.
                    let Ok(key) = text_of(key) else { continue };
                    match has {
                        Some(state) => {
                            let rules = state.on_delete.iter().map(|rule| &**rule).collect();
                            let had = (&state.hash, &*state.uid, rules);
                            drop(table.insert(key.as_str(), had)?);
                        }
                        None => drop(table.remove(key.as_str())?),
                    }
                }
            }
            write.commit()?;
            Ok(())
        };
        record().map_err(|error| told(&self.path, error))?;
        self.database = Some(database);
        self.unwritten = HashMap::new();
        Ok(())
    }
}

/// A list as JSON: no part of it can be taken for another, whatever is in it.
fn text_of(key: &ObjectKey) -> serde_json::Result<String> {
    let resource = &key.resource;
    let (namespace, name) = (&*key.namespace, &*key.name);
    serde_json::to_string(&[
        resource.group(),
        resource.version(),
        resource.resource(),
        namespace,
        name,
    ])
}

fn key_of(text: &str) -> serde_json::Result<ObjectKey> {
    let [group, version, resource, namespace, name]: [String; 5] = serde_json::from_str(text)?;
    Ok(ObjectKey {
        resource: Resource::new(group, version, resource),
        namespace: namespace.into(),
        name: name.into(),
    })
}

/// What failed, with the file.
fn told(path: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
}

fn open(path: &Path) -> Result<Database, String> {
    if let Some(folder) = path.parent() {
        muster_privatefiles::create_dir_all(folder).map_err(|error| told(path, error))?;
    }
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = muster_privatefiles::open(path, &mut options).map_err(|error| told(path, error))?;
    let file = FileBackend::new(file).map_err(|error| told(path, error))?;
    Database::builder()
        .create_with_backend(file)
        .map_err(|error| told(path, error))
}

impl Memory {
    /// Opens the file, or makes it.
    ///
    /// # Errors
    ///
    /// A text with the path. A file that is damaged is not replaced: that would tell everything anew.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        Ok(Self(Mutex::new(File {
            path: path.to_owned(),
            database: Some(open(path)?),
            unwritten: HashMap::new(),
        })))
    }

    /// All that the sink has been told and that is still there, as far as it knows.
    pub(super) fn load(&self) -> Result<Told, String> {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let database = file.take()?;
        let load = || -> Result<_, redb::Error> {
            let read = database.begin_read()?;
            let table = match read.open_table(TOLD) {
                Ok(table) => table,
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(HashMap::new()),
                Err(error) => return Err(error.into()),
            };
            let mut all = HashMap::new();
            for entry in table.iter()? {
                let (key, value) = entry?;
                let (hash, uid, rules) = value.value();
                if let Ok(key) = key_of(key.value()) {
                    let state = State {
                        uid: uid.into(),
                        version: 0,
                        hash: *hash,
                        on_delete: rules.into_iter().map(Arc::from).collect(),
                    };
                    all.insert(key, state);
                }
            }
            Ok(all)
        };
        let all = load().map_err(|error| error.to_string())?;
        file.database = Some(database);
        Ok(all)
    }

    /// Writes these records, and those of earlier calls that failed.
    pub(super) fn record(&self, records: &[Record]) -> Result<(), String> {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        file.write(records).inspect_err(|_| file.buffer(records))
    }

    /// Keeps these records for the next write, without touching the file.
    pub(super) fn buffer(&self, records: &[Record]) {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        file.buffer(records);
    }

    /// Makes writes fail until the result is dropped: its lock keeps the file from being reopened.
    #[cfg(test)]
    pub(super) fn block_writes(&self) -> Database {
        self.0.lock().unwrap().take().unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str, namespace: &str, name: &str) -> ObjectKey {
        ObjectKey {
            resource: Resource::new(group, "v1", "things"),
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    #[test]
    fn what_was_told_is_there_in_the_next_life() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("c1/sink.redb");
        // Names that would be taken for each other, were they only put together.
        let keys = [
            key("", "a", "b"),
            key("", "", "a/b"),
            key("x.example", "a\"", "b"),
        ];
        let has = |n: u8| {
            let rules = (0..n).map(|rule| Arc::from(format!("ns/{rule}")));
            Some(State {
                uid: format!("u{n}").into(),
                version: 0,
                hash: [n; 32],
                on_delete: rules.collect(),
            })
        };
        let memory = Memory::open(&path).unwrap();
        assert!(memory.load().unwrap().is_empty());
        let records: Vec<Record> = (0..)
            .zip(&keys)
            .map(|(n, key)| Record {
                key: key.clone(),
                has: has(n),
            })
            .collect();
        memory.record(&records).unwrap();
        let gone = Record {
            key: keys[0].clone(),
            has: None,
        };
        memory.record(&[gone]).unwrap();
        drop(memory);
        let had = Memory::open(&path).unwrap().load().unwrap();
        assert_eq!(had.len(), 2);
        for (n, key) in (1..).zip(&keys[1..]) {
            assert_eq!(had.get(key).cloned(), has(n), "{key}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named_and_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sink.redb");
        std::fs::write(&path, "something else").unwrap();
        let error = Memory::open(&path).unwrap_err();
        assert!(error.contains("sink.redb"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "something else");
        let error = Memory::open(&path.join("below/it")).unwrap_err();
        assert!(error.contains("below/it"), "{error}");
    }

    fn record(name: &str) -> Record {
        Record {
            key: key("", "a", name),
            has: Some(State {
                uid: name.into(),
                version: 0,
                hash: [0; 32],
                on_delete: std::iter::empty().collect(),
            }),
        }
    }

    #[test]
    fn records_of_a_failed_write_go_with_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let memory = Memory::open(&folder.path().join("sink.redb")).unwrap();
        let blocked = memory.block_writes();
        memory.record(&[record("first")]).unwrap_err();
        drop(blocked);
        memory.record(&[record("second")]).unwrap();
        assert_eq!(memory.load().unwrap().len(), 2);
    }

    #[test]
    fn a_full_record_buffer_accepts_only_updates() {
        let folder = tempfile::tempdir().unwrap();
        let memory = Memory::open(&folder.path().join("sink.redb")).unwrap();
        let records: Vec<_> = (0..=MAX_UNWRITTEN)
            .map(|n| record(&n.to_string()))
            .collect();
        memory.buffer(&records);
        memory.buffer(&[Record {
            has: None,
            ..record("0")
        }]);
        let file = memory.0.lock().unwrap();
        assert_eq!(file.unwritten.len(), MAX_UNWRITTEN);
        assert_eq!(file.unwritten[&records[0].key], None);
    }
}
