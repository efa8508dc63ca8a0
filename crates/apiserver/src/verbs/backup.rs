//! Backs up and restores all objects.
//!
//! A backup is a YAML stream with one line of JSON per object. The metadata that `kubectl apply`
//! must not send, such as the UID, is in a comment before each object.

use std::fmt::Write as _;
use std::io::{self, BufRead};
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};

use super::list_stream::{Page, enclose};
use super::state::ServerState;
use crate::model::budget::Budget;
use crate::model::object::{self, Json};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::store::Stored;
use crate::store::durable::{self, OpenError};
use crate::wire::body::ApiBody;

/// The path from which an administrator can get a consistent backup of a running server.
pub const BACKUP_PATH: &str = "/backup";

const HEADER: &str = "# muster-apiserver backup, format 1, revision ";
const SEPARATOR: &str = "--- # ";
const TRAILER: &str = "# end of backup, objects: ";

/// Owner references are among these, because `kubectl apply` gives the owners new UIDs.
const IDENTITY: [&str; 8] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "ownerReferences",
    "managedFields",
];

/// A restore skips the revisions that clients may have seen after the backup, so they list again.
const REVISION_JUMP: u64 = 1 << 32;

/// A backup could not be restored. No database file was created.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is unreadable.
    #[error("failed to read the backup: {0}")]
    Read(#[from] io::Error),
    /// The backup is damaged or truncated at this line.
    #[error("line {0}: not a backup, or a damaged or truncated one")]
    Invalid(usize),
    /// The database file exists already, or cannot be written.
    #[error(transparent)]
    Storage(#[from] OpenError),
}

/// Streams all objects. CRDs and namespaces come first, because others depend on them.
pub(crate) fn stream(server: &ServerState, budget: Arc<Budget>) -> ApiBody {
    let (snapshot, resources) = server
        .store
        .snapshot_all(|resource| u8::from(!matches!(resource, CRDS | NAMESPACES)));
    let mut resources = resources
        .into_iter()
        .flat_map(|(name, count)| std::iter::repeat_n(name, count));
    let (head, tail) = (
        format!("{HEADER}{}\n", snapshot.revision),
        format!("{TRAILER}{}\n", snapshot.len),
    );
    let objects = Page::all(snapshot).chunks(budget, move |stored, out| {
        let (mut object, mut note) = (stored.value(), json!({"resource": resources.next()}));
        for field in IDENTITY {
            note.set(field, object["metadata"].remove(field));
        }
        out.extend(format!("{SEPARATOR}{}\n{}\n", line(&note), line(&object)).as_bytes());
    });
    ApiBody::stream(0, enclose(head, objects, tail))
}

/// Writes JSON, escaping the characters that YAML forbids or takes for line breaks.
fn line(value: &Value) -> String {
    let mut line = String::new();
    for c in value.to_string().chars() {
        if c.is_control()
            || matches!(
                c,
                '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
            )
        {
            let _ = write!(line, "\\u{:04x}", u32::from(c));
        } else {
            line.push(c);
        }
    }
    line
}

/// Creates a file for [`Storage::Redb`](crate::Storage::Redb) from a backup, and returns the number
/// of objects. They keep their UIDs, generations, owners and statuses.
///
/// # Errors
///
/// Fails if the backup is damaged or truncated, or if the file exists or cannot be written.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use muster_apiserver::{ApiServer, BACKUP_PATH, restore};
///
/// let server = ApiServer::builder().build().await?;
/// let request = http::Request::get(BACKUP_PATH).body(Vec::new())?;
/// let backup = server.client().request_text(request).await?;
/// let dir = tempfile::tempdir()?;
/// assert_eq!(restore(backup.as_bytes(), &dir.path().join("state.redb"))?, 4); // the namespaces
/// # Ok(())
/// # }
/// ```
pub fn restore(backup: impl BufRead, database: &Path) -> Result<usize, RestoreError> {
    let mut reader = Reader {
        input: backup,
        lines: 0,
        objects: 0,
    };
    let revision = reader
        .line()?
        .strip_prefix(HEADER)
        .and_then(jump)
        .ok_or(RestoreError::Invalid(1))?;
    // Two restores of one backup must not hand out the same revisions.
    let revision = revision.max(jiff::Timestamp::now().as_microsecond().unsigned_abs());
    durable::create(
        database,
        revision,
        std::iter::from_fn(|| reader.object().transpose()),
    )?;
    Ok(reader.objects)
}

fn jump(revision: &str) -> Option<u64> {
    revision
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_add(REVISION_JUMP)
}

struct Reader<R> {
    input: R,
    lines: usize,
    objects: usize,
}

impl<R: BufRead> Reader<R> {
    fn line(&mut self) -> io::Result<String> {
        // Escaping can make a character six times as long.
        let (mut line, limit) = (String::new(), 8 * object::MAX_BYTES as u64);
        io::Read::take(&mut self.input, limit).read_line(&mut line)?;
        self.lines += 1;
        Ok(line)
    }

    fn object(&mut self) -> Result<Option<(Arc<str>, Stored)>, RestoreError> {
        let note = self.line()?;
        if note.trim_end().strip_prefix(TRAILER) == Some(&self.objects.to_string()) {
            return Ok(None);
        }
        self.objects += 1;
        parse(&note, &self.line()?)
            .map(Some)
            .ok_or(RestoreError::Invalid(self.lines - 1))
    }
}

fn parse(note: &str, object: &str) -> Option<(Arc<str>, Stored)> {
    let mut note: Value = note.strip_prefix(SEPARATOR)?.parse().ok()?;
    let mut object: Value = object.parse().ok()?;
    object["metadata"]["name"].as_str()?;
    let is_name = |field| {
        object[field]
            .text()
            .chars()
            .all(|c| c.is_alphanumeric() || "./-".contains(c))
    };
    (is_name("kind") && is_name("apiVersion")).then_some(())?;
    note.set(
        "resourceVersion",
        jump(note["resourceVersion"].text())?.to_string(),
    );
    for field in IDENTITY {
        object["metadata"].set(field, note.remove(field));
    }
    Some((note["resource"].as_str()?.into(), Stored::new(object, &[])))
}
