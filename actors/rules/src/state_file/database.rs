//! The format of a state file: one redb table.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use muster_watchrules::rule_events::{ObjectKey, State};
use muster_watchrules::watch_plan::Resource;
use redb::backends::FileBackend;
pub(super) use redb::{Database, Error};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

use super::error::StateFileError;

/// The hash and UID of an object, and the rules that select its deletion.
type Row = (&'static [u8; 32], &'static str, Vec<&'static str>);

const OBJECTS: TableDefinition<'_, &str, Row> = TableDefinition::new("objects");

pub(super) fn open(path: &Path) -> Result<Database, StateFileError> {
    let io_error = |error| StateFileError::file(path, error);
    if let Some(folder) = path.parent() {
        muster_privatefiles::create_dir_all(folder).map_err(io_error)?;
    }
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = muster_privatefiles::open(path, &mut options).map_err(io_error)?;
    FileBackend::new(file)
        .and_then(|file| Database::builder().create_with_backend(file))
        .map_err(|error| StateFileError::file(path, error))
}

pub(super) fn read(database: &Database) -> Result<HashMap<ObjectKey, State>, Error> {
    let mut delivered = HashMap::new();
    let table = match database.begin_read()?.open_table(OBJECTS) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(delivered),
        table => table?,
    };
    for entry in table.iter()? {
        let (key, row) = entry?;
        let (hash, uid, rules) = row.value();
        if let Ok(key) = decode_key(key.value()) {
            let state = State {
                uid: uid.into(),
                version: 0,
                hash: *hash,
                on_delete: rules.into_iter().map(Arc::from).collect(),
            };
            delivered.insert(key, state);
        }
    }
    Ok(delivered)
}

pub(super) fn write<'a>(
    database: &Database,
    records: impl Iterator<Item = (&'a ObjectKey, &'a Option<State>)>,
) -> Result<(), Error> {
    let transaction = database.begin_write()?;
    let mut table = transaction.open_table(OBJECTS)?;
    for (key, state) in records {
        // Encoding strings cannot fail.
        let Ok(key) = encode_key(key) else { continue };
        if let Some(state) = state {
            let rules = state.on_delete.iter().map(|rule| &**rule).collect();
            table.insert(key.as_str(), (&state.hash, &*state.uid, rules))?;
        } else {
            table.remove(key.as_str())?;
        }
    }
    drop(table);
    Ok(transaction.commit()?)
}

/// Encodes a key as a JSON array, which is unambiguous whatever its parts contain.
fn encode_key(key: &ObjectKey) -> serde_json::Result<String> {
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

fn decode_key(text: &str) -> serde_json::Result<ObjectKey> {
    let [group, version, resource, namespace, name]: [String; 5] = serde_json::from_str(text)?;
    Ok(ObjectKey {
        resource: Resource::new(group, version, resource),
        namespace: namespace.into(),
        name: name.into(),
    })
}
