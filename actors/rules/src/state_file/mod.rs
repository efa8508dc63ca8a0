//! Records which objects a sink has, across restarts of the agent.
//!
//! Without it, a restarted agent would resend every object and miss deletions. An event is recorded
//! after its delivery, so an agent that is killed in between delivers it again.

#[cfg_attr(not(feature = "file-store"), path = "no_database.rs")]
mod database;
mod error;

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use muster_runtime::supervision::{IoError, panic_text};
use muster_watchrules::rule_events::{ObjectKey, Record, State};
use muster_workqueue::Coalescer;

use database::{Database, open, read, write};
pub(crate) use error::StateFileError;

/// Maximum number of unwritten records, about 40 MB. Objects beyond that may be sent to the sink
/// again after a restart.
const MAX_UNWRITTEN: usize = 100_000;

/// The objects that a sink has. Resource versions are not stored, so they are 0.
pub(crate) type Delivered = HashMap<ObjectKey, State>;

/// The state file of one sink of one cluster.
#[derive(Debug)]
pub(crate) struct StateFile {
    path: PathBuf,
    /// `None` after an error: redb accepts no transaction until the file is reopened.
    database: Option<Database>,
    /// Records that could not be written. The next write includes them.
    unwritten: Coalescer<ObjectKey, Option<State>>,
}

impl StateFile {
    /// Opens or creates the file. A damaged file is an error: replacing it would resend every object.
    pub(crate) fn open(path: &Path) -> Result<Self, StateFileError> {
        Ok(Self {
            path: path.to_owned(),
            database: Some(open(path)?),
            unwritten: Coalescer::new(),
        })
    }

    pub(crate) fn load(&mut self) -> Result<Delivered, StateFileError> {
        self.transact(|_, database| read(database))
    }

    /// Writes these records, and those of earlier calls that failed.
    pub(crate) fn record(&mut self, records: &[Record]) -> Result<(), StateFileError> {
        self.transact(|file, database| {
            let new = records.iter().map(|Record { key, has }| (key, has));
            write(database, file.unwritten.iter().chain(new))
        })
        .inspect_err(|_| self.buffer(records))?;
        self.unwritten = Coalescer::new();
        Ok(())
    }

    /// Keeps these records for the next write, without touching the file.
    pub(crate) fn buffer(&mut self, records: &[Record]) {
        for Record { key, has } in records {
            if self.unwritten.len() < MAX_UNWRITTEN || self.unwritten.get(key).is_some() {
                self.unwritten.push(key.clone(), has.clone());
            }
        }
    }

    /// Runs a transaction. An error or a panic closes the database, and the next call reopens it.
    fn transact<T>(
        &mut self,
        transaction: impl FnOnce(&Self, &Database) -> Result<T, database::Error>,
    ) -> Result<T, StateFileError> {
        let attempt = AssertUnwindSafe(|| {
            let database = self.database.take().map_or_else(|| open(&self.path), Ok)?;
            let output = transaction(self, &database)
                .map_err(|error| StateFileError::file(&self.path, error))?;
            self.database = Some(database);
            Ok(output)
        });
        catch_unwind(attempt).map_err(|panic| IoError::Panicked(panic_text(&*panic).to_owned()))?
    }

    /// Makes writes fail until the result is dropped: its lock keeps the file from being reopened.
    #[cfg(test)]
    pub(crate) fn block_writes(&mut self) -> Database {
        self.database.take().unwrap()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_watchrules::watch_plan::Resource;

    use super::*;

    fn key(group: &str, namespace: &str, name: &str) -> ObjectKey {
        ObjectKey {
            resource: Resource::new(group, "v1", "things"),
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    #[test]
    fn delivered_objects_survive_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("c1/sink.redb");
        // These keys would collide if their parts were simply joined.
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
        let mut file = StateFile::open(&path).unwrap();
        assert!(file.load().unwrap().is_empty());
        let records: Vec<Record> = (0..)
            .zip(&keys)
            .map(|(n, key)| Record {
                key: key.clone(),
                has: has(n),
            })
            .collect();
        file.record(&records).unwrap();
        let gone = Record {
            key: keys[0].clone(),
            has: None,
        };
        file.record(&[gone]).unwrap();
        drop(file);
        let delivered = StateFile::open(&path).unwrap().load().unwrap();
        assert_eq!(delivered.len(), 2);
        for (n, key) in (1..).zip(&keys[1..]) {
            assert_eq!(delivered.get(key).cloned(), has(n), "{key}");
        }
    }

    #[test]
    fn an_unusable_file_is_reported_and_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sink.redb");
        std::fs::write(&path, "something else").unwrap();
        let error = StateFile::open(&path).unwrap_err().to_string();
        assert!(error.contains("sink.redb"), "{error}");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "something else");
        let error = StateFile::open(&path.join("below/it"))
            .unwrap_err()
            .to_string();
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
        let mut file = StateFile::open(&folder.path().join("sink.redb")).unwrap();
        let blocked = file.block_writes();
        file.record(&[record("first")]).unwrap_err();
        drop(blocked);
        file.record(&[record("second")]).unwrap();
        assert_eq!(file.load().unwrap().len(), 2);
    }

    #[test]
    fn a_full_record_buffer_accepts_only_updates() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = StateFile::open(&folder.path().join("sink.redb")).unwrap();
        let records: Vec<_> = (0..=MAX_UNWRITTEN)
            .map(|n| record(&n.to_string()))
            .collect();
        file.buffer(&records);
        file.buffer(&[Record {
            has: None,
            ..record("0")
        }]);
        assert_eq!(file.unwritten.len(), MAX_UNWRITTEN);
        assert_eq!(file.unwritten.get(&records[0].key), Some(&None));
    }
}
