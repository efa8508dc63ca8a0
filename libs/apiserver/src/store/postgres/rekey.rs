//! Encrypts the stored rows with the first key, a few at a time between commits.

use std::time::Duration;

use super::error::PostgresError;
use super::session::{Session, within};
use crate::encryption::{Cipher, Keyring};
use crate::resources::builtin::NAMESPACES;

/// The next rows, with the objects of those that do not start with a prefix.
const NEXT: &str = "SELECT revision,
        CASE WHEN resource <> $3 AND substring(object FOR length($2::bytea)) <> $2 THEN object END
    FROM muster_log WHERE revision > $1 ORDER BY 1 LIMIT 128";

/// It takes the lock of a commit, as compaction does.
const REPLACE: &str = "WITH locked AS (SELECT FROM muster_store FOR UPDATE)
    UPDATE muster_log AS l SET object = n.object
    FROM locked, unnest($1::bigint[], $2::bytea[]) AS n(revision, object)
    WHERE l.revision = n.revision";

/// Copies the table without the replaced versions of its rows.
const VACUUM: &str = "VACUUM (FULL, ANALYZE) muster_log";
const VACUUM_TIMEOUT: Duration = Duration::from_secs(3600);

/// One pass over the log.
pub(super) struct Rekey {
    cipher: Cipher,
    /// The last revision that was visited. `None` once the pass has ended.
    after: Option<i64>,
    rows: usize,
    had_plain_text: bool,
}

impl Rekey {
    pub(super) fn new(keys: &Keyring) -> Self {
        Self {
            cipher: keys.current(),
            after: keys.is_used().then_some(0),
            rows: 0,
            had_plain_text: false,
        }
    }

    /// Converts some rows, and starts again if the first key has changed. Returns whether there
    /// may be more.
    pub(super) async fn step(&mut self, session: &Session) -> Result<bool, PostgresError> {
        let (client, keys, timeout) = (&session.client, &session.keys, session.timeout);
        if keys.current().id() != self.cipher.id() {
            *self = Self::new(keys);
        }
        let Some(after) = self.after else {
            return Ok(false);
        };
        let (prefix, mut last) = (self.cipher.prefix(), None);
        let (mut revisions, mut objects) = (Vec::new(), Vec::new());
        for row in within(timeout, client.query(NEXT, &[&after, &prefix, &NAMESPACES])).await? {
            let revision: i64 = row.try_get(0)?;
            last = Some(revision);
            if let Some(object) = row.try_get::<_, Option<&[u8]>>(1)? {
                self.had_plain_text |= Cipher::id_of(object).is_none();
                revisions.push(revision);
                objects.push(self.cipher.seal(keys.open(object)?.into()).to_vec());
            }
        }
        if !revisions.is_empty() {
            within(timeout, client.execute(REPLACE, &[&revisions, &objects])).await?;
        }
        (self.after, self.rows) = (last, self.rows + revisions.len());
        if last.is_some() {
            return Ok(true);
        }
        if self.had_plain_text
            && let Err(error) = within(VACUUM_TIMEOUT, client.batch_execute(VACUUM)).await
        {
            tracing::warn!(%error, "failed to remove replaced plain text; run {VACUUM}");
        }
        tracing::info!(
            rows = self.rows,
            ?keys,
            "all stored objects use the first key"
        );
        Ok(false)
    }
}
