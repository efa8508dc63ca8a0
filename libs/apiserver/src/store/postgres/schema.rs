//! Creates and migrates the tables.

use tokio_postgres::Client;

use super::error::PostgresError;

/// Each takes the schema to the next version. Never change one that has been released.
const MIGRATIONS: [&str; VERSION as usize] = [
    include_str!("migrations/1-tables.sql"),
    include_str!("migrations/2-functions.sql"),
    include_str!("migrations/3-shared-specs.sql"),
];

/// The version that this release reads and writes.
pub(super) const VERSION: i32 = 3;

/// Fails unless the schema is this release's.
pub(super) const fn check(found: i32) -> Result<(), PostgresError> {
    if found == VERSION {
        return Ok(());
    }
    Err(PostgresError::Schema {
        found,
        supported: VERSION,
    })
}

/// Brings the schema up to date. A current schema needs no right to create anything.
pub(super) async fn migrate(client: &mut Client) -> Result<(), PostgresError> {
    let found = version(client).await?;
    if found >= VERSION {
        return check(found);
    }
    let migrated = async {
        let transaction = client.transaction().await?;
        // Servers that start together take turns. The key is "muster" in ASCII.
        let lock = "SELECT pg_advisory_xact_lock(x'6d7573746572'::bigint)";
        transaction.batch_execute(lock).await?;
        let done = version(transaction.client()).await?;
        for (sql, version) in MIGRATIONS.iter().zip(1..).filter(|(_, next)| *next > done) {
            let update = format!("UPDATE muster_store SET schema_version = {version}");
            transaction.batch_execute(&[sql, &*update].concat()).await?;
        }
        transaction.commit().await
    };
    migrated.await.map_err(|source| PostgresError::Migration {
        found,
        supported: VERSION,
        source,
    })
}

async fn version(client: &Client) -> Result<i32, tokio_postgres::Error> {
    // Unlike to_regclass, this sees a table that was created while we waited for the lock.
    let table =
        "SELECT FROM pg_tables WHERE (schemaname, tablename) = (current_schema(), 'muster_store')";
    if client.query_opt(table, &[]).await?.is_none() {
        return Ok(0);
    }
    let version = "SELECT schema_version FROM muster_store";
    client.query_one(version, &[]).await?.try_get(0)
}
