//! One connection to the database, and the statements that it runs.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::watch;
use tokio_postgres::{AsyncMessage, Client, Row, RowStream, Statement};
use tokio_util::task::AbortOnDropHandle;

use super::error::PostgresError;
use super::options::Postgres;
use super::{hosts, identity, schema};
use crate::encryption::Keyring;
use crate::resources::builtin::NAMESPACES;
use crate::store::cache::Objects;
use crate::store::change::{Expect, ObjectId, Write};
use crate::store::packer::Packer;
use crate::store::specs::link_all;
use crate::store::stored::Stored;

/// Every statement is a lookup by key, also while the statistics still describe empty tables. A
/// commit has to be durable, and has to see the commit before it.
const SETTINGS: &str = "SET enable_seqscan = off; SET jit = off;
    SET default_transaction_isolation = 'read committed';
    SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') = 'off';
    LISTEN muster";

const COMMIT: &str = "SELECT * FROM muster_commit($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";

/// A first row that tells whether the log continues from a revision, and then the log. One
/// statement reads both from one snapshot.
const FOLLOW: &str = "SELECT 0::bigint, '', compacted = $1 OR compacted < $1
        AND EXISTS (SELECT FROM muster_log WHERE revision = $1), ''::bytea, schema_version,
        current_setting('transaction_read_only')::bool
    FROM muster_store
    UNION ALL (SELECT revision, resource, removed, object, 0, false FROM muster_log
        WHERE revision > $1 ORDER BY 1 LIMIT $2)
    ORDER BY 1";

/// The store's revision, in a row without a resource, and all objects.
const LOAD: &str = "SELECT revision, '', false, ''::bytea FROM muster_store
    UNION ALL SELECT revision, o.resource, false, l.object
    FROM muster_objects AS o JOIN muster_log AS l USING (revision)";

/// Takes the lock of a commit, writes 256 KiB that do not compress, and takes them back.
const PROBE: &str = "SELECT FROM muster_store FOR UPDATE;
    INSERT INTO muster_log
    SELECT -1, NULL, '', true, string_agg(sha256(int4send(n)), '') FROM generate_series(1, 8192) AS n;
    DELETE FROM muster_log WHERE revision = -1";

/// The rows of the log that one statement reads.
pub(super) const LOG_ROWS: u16 = 4096;

/// A committed write.
pub(super) struct Entry {
    pub(super) revision: u64,
    pub(super) resource: Arc<str>,
    pub(super) removed: bool,
    json: Bytes,
}

impl Entry {
    fn of(row: &Row, keys: &Keyring) -> Result<Self, PostgresError> {
        Ok(Self {
            revision: row.try_get::<_, i64>(0)?.cast_unsigned(),
            resource: row.try_get::<_, &str>(1)?.into(),
            removed: row.try_get(2)?,
            json: keys.open(row.try_get(3)?)?.into(),
        })
    }

    /// Parses the object. The precondition is of no further use.
    pub(super) fn into_write(self, selectable: &[Arc<str>]) -> Result<Write, PostgresError> {
        let (revision, resource) = (self.revision, self.resource);
        let draft = Stored::from_draft(self.json, selectable).map_err(|error| {
            let why = error.to_string();
            PostgresError::Damaged { revision, why }
        })?;
        let key = draft.key.clone();
        Ok(Write {
            id: ObjectId { resource, key },
            expect: Expect::Absent,
            draft,
            removed: self.removed,
        })
    }
}

/// The result of [`Session::commit`].
pub(super) struct Committed {
    /// The store's revision before the commit.
    pub(super) before: u64,
    /// The revision of each write, unless its precondition has failed.
    pub(super) revisions: Vec<Option<u64>>,
}

/// A connection to a database with the current schema.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) keys: Keyring,
    commit: Statement,
    follow: Statement,
    pub(super) timeout: Duration,
    /// The last revision that any server has announced. It closes with the connection.
    pub(super) announced: watch::Receiver<u64>,
    _connection: AbortOnDropHandle<()>,
}

impl Session {
    /// Connects, and creates nothing in a database that lacks the `expected` store.
    pub(super) async fn connect(
        database: &Postgres,
        expected: Option<&str>,
    ) -> Result<Self, PostgresError> {
        let ((config, tls), timeout) = (database.login()?, database.timeout);
        let (mut client, mut connection, config) =
            Box::pin(hosts::connect(&config, &tls, timeout)).await?;
        let (announce, announced) = watch::channel(0);
        let connection = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut messages = futures::stream::poll_fn(|cx| connection.poll_message(cx));
            while let Some(Ok(message)) = messages.next().await {
                if let AsyncMessage::Notification(notification) = message {
                    announce.send_replace(notification.payload().parse().unwrap_or_default());
                }
            }
        }));
        // Before any setting, which would reach the pooler's other clients.
        let is_shared = hosts::shares_backend(&client, &config, &tls);
        if within(timeout + Duration::from_secs(2), is_shared).await? {
            return Err(PostgresError::Pooler);
        }
        // The database gives up on a client that we have given up on.
        let millis = timeout.as_millis().min(i32::MAX.unsigned_abs().into());
        let settings = format!(
            "SET lock_timeout = {millis}; SET idle_in_transaction_session_timeout = {millis}; {SETTINGS}"
        );
        within(timeout, client.batch_execute(&settings)).await?;
        within(timeout, identity::check(&client, expected)).await?;
        within(timeout, schema::migrate(&mut client)).await?;
        Ok(Self {
            commit: within(timeout, client.prepare(COMMIT)).await?,
            follow: within(timeout, client.prepare(FOLLOW)).await?,
            client,
            keys: database.keys.clone(),
            timeout,
            announced,
            _connection: connection,
        })
    }

    /// Fails unless the database still holds the expected store.
    pub(super) async fn identify(&self, expected: Option<&str>) -> Result<(), PostgresError> {
        within(self.timeout, identity::check(&self.client, expected)).await
    }

    /// Commits writes to different objects, at revisions above `highest`.
    pub(super) async fn commit(
        &self,
        highest: u64,
        writes: &[&Write],
    ) -> Result<Committed, PostgresError> {
        fn column<'a, T>(writes: &[&'a Write], cell: impl Fn(&'a Write) -> T) -> Vec<T> {
            writes.iter().copied().map(cell).collect()
        }
        let cipher = self.keys.current();
        let objects = column(writes, |write| match &*write.id.resource {
            // One of them is the store's identity, which is checked before any key.
            NAMESPACES => write.draft.text(),
            _ => cipher.seal(write.draft.text()),
        });
        let expected = column(writes, |write| match write.expect {
            Expect::Absent => 0,
            Expect::AbsentInActiveNamespace => -1,
            Expect::Revision(revision) => revision.cast_signed(),
        });
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 10] = [
            &schema::VERSION,
            &highest.cast_signed(),
            &column(writes, |write| &*write.id.resource),
            &column(writes, |write| &*write.id.key.namespace),
            &column(writes, |write| &*write.id.key.name),
            &expected,
            &column(writes, |write| write.draft.deleting),
            &column(writes, |write| write.removed),
            &objects.iter().map(|json| &json[..]).collect::<Vec<_>>(),
            &column(writes, |write| write.draft.base_name()),
        ];
        // Unlike query_one, this also waits for the end of the transaction.
        let rows = within(self.timeout, self.client.query(&self.commit, &parameters)).await?;
        let row = rows.first().ok_or(PostgresError::Timeout(self.timeout))?;
        let revisions = row.try_get::<_, Vec<Option<i64>>>(1)?.into_iter();
        Ok(Committed {
            before: row.try_get::<_, i64>(0)?.cast_unsigned(),
            revisions: revisions.map(|it| it.map(i64::cast_unsigned)).collect(),
        })
    }

    /// Reads up to [`LOG_ROWS`] writes after a revision, in order, and returns their number. Returns
    /// `None` if some are compacted, or if the database has lost that revision.
    pub(super) async fn read_log(
        &self,
        after: u64,
        mut apply: impl FnMut(Entry) -> Result<(), PostgresError>,
    ) -> Result<Option<u16>, PostgresError> {
        let parameters = [after.cast_signed(), LOG_ROWS.into()];
        let rows = within(
            self.timeout,
            self.client.query_raw(&self.follow, parameters),
        );
        let mut rows = pin!(rows.await?);
        let Some(first) = within(self.timeout, rows.try_next()).await? else {
            return Ok(None);
        };
        schema::check(first.try_get(4)?)?;
        if first.try_get(5)? {
            return Err(PostgresError::ReadOnly);
        }
        if !first.try_get::<_, bool>(2)? {
            return Ok(None);
        }
        let mut count = 0;
        while let Some(entry) = self.next(rows.as_mut()).await? {
            apply(entry)?;
            count += 1;
        }
        Ok(Some(count))
    }

    /// Reads all objects, and the revision that they are at.
    pub(super) async fn load(&self, mut packer: Packer) -> Result<(u64, Objects), PostgresError> {
        let rows = within(self.timeout, self.client.query_raw(LOAD, [0_i64; 0]));
        let mut rows = pin!(rows.await?);
        let (mut head, mut bytes) = (0, 0);
        let mut found: HashMap<Arc<str>, Vec<_>> = HashMap::new();
        while let Some(entry) = self.next(rows.as_mut()).await? {
            let revision = entry.revision;
            if entry.resource.is_empty() {
                head = revision;
                continue;
            }
            let Write { id, draft, .. } = entry.into_write(&[])?;
            let object = draft.at_revision(revision);
            bytes += object.size();
            let object = packer
                .pack(&id.resource, &object, bytes, None)
                .unwrap_or(object);
            let of_resource = found.entry(id.resource).or_default();
            of_resource.push((object.key.clone(), Arc::new(object)));
        }
        let objects = found.into_iter();
        let objects = objects.map(|(resource, objects)| (resource, objects.into_iter().collect()));
        let objects = objects.collect();
        link_all(&objects).map_err(|id| PostgresError::Damaged {
            revision: head,
            why: format!("{id}: its spec is missing"),
        })?;
        Ok((head, objects))
    }

    async fn next(
        &self,
        mut rows: std::pin::Pin<&mut RowStream>,
    ) -> Result<Option<Entry>, PostgresError> {
        tokio::task::consume_budget().await;
        let row = within(self.timeout, rows.try_next()).await?;
        row.as_ref()
            .map(|row| Entry::of(row, &self.keys))
            .transpose()
    }

    /// Drops some old versions. Returns whether there may be more.
    pub(super) async fn compact(&self, history: Duration) -> Result<bool, PostgresError> {
        let keep = i64::try_from(history.as_micros()).unwrap_or(i64::MAX);
        let compact = "SELECT muster_compact($1)";
        let row = within(self.timeout, self.client.query_one(compact, &[&keep])).await?;
        Ok(row.try_get(0)?)
    }

    /// Checks that the database takes writes.
    pub(super) async fn probe(&self) -> Result<(), PostgresError> {
        self.execute(PROBE).await
    }

    pub(super) async fn execute(&self, sql: &str) -> Result<(), PostgresError> {
        within(self.timeout, self.client.batch_execute(sql)).await
    }

    /// Begins a transaction that no other commit runs beside. Fails if there are objects.
    pub(super) async fn begin_if_empty(&self) -> Result<(), PostgresError> {
        self.execute("BEGIN; SELECT FROM muster_store FOR UPDATE")
            .await?;
        let any = self
            .client
            .query_opt("SELECT FROM muster_objects LIMIT 1", &[]);
        match within(self.timeout, any).await? {
            Some(_) => Err(PostgresError::NotEmpty),
            None => Ok(()),
        }
    }
}

pub(super) async fn within<T, E: Into<PostgresError>>(
    timeout: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, PostgresError> {
    match tokio::time::timeout(timeout, request).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(PostgresError::Timeout(timeout)),
    }
}
