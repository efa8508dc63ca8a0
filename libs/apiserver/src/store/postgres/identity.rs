//! Recognizes a database that is empty, or holds another store than before.
//!
//! The identity of a store is the UID of its namespace `kube-system`, which backups keep.

use std::io::ErrorKind;

use serde_json::Value;
use tokio_postgres::Client;

use super::error::PostgresError;
use super::options::Postgres;
use crate::store::cache::Cache;

/// `pg_restore` creates the keys after all rows.
const KEYS: &str = "SELECT count(*) FROM pg_indexes WHERE schemaname = current_schema()
    AND indexname IN ('muster_store_pkey', 'muster_log_pkey', 'muster_objects_pkey')";

const NAMESPACE: &str =
    "SELECT l.object FROM muster_objects AS o JOIN muster_log AS l USING (revision)
    WHERE (o.resource, o.namespace, o.name) = ('namespaces', '', 'kube-system')";

/// Returns the store that the database must hold, or `None` if any will do.
pub(super) fn expected(
    database: &Postgres,
    cache: &Cache,
) -> Result<Option<String>, PostgresError> {
    let Some(path) = &database.identity_file else {
        return Ok(cache.identity());
    };
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|id| !id.is_empty())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(cache.identity()),
        Err(error) => Err(PostgresError::File {
            path: path.clone(),
            why: error.to_string(),
        }),
    }
}

/// Fails unless the database holds the expected store. It writes nothing.
pub(super) async fn check(client: &Client, expected: Option<&str>) -> Result<(), PostgresError> {
    let Some(expected) = expected else {
        return Ok(());
    };
    let mut found = None;
    if client.query_one(KEYS, &[]).await?.try_get::<_, i64>(0)? == 3
        && let Some(row) = client.query_opt(NAMESPACE, &[]).await?
    {
        let namespace: Value = serde_json::from_slice(row.try_get(0)?).unwrap_or_default();
        found = namespace["metadata"]["uid"].as_str().map(str::to_owned);
    }
    if found.as_deref() == Some(expected) {
        return Ok(());
    }
    let expected = expected.to_owned();
    Err(PostgresError::OtherStore { expected, found })
}
