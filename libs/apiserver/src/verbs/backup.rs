//! Backs up and restores all objects.
//!
//! A backup is a YAML stream with one line of JSON per object. The metadata that `kubectl apply`
//! must not send, such as the UID, is in a comment before each object. A very long key has YAML's `? `
//! before it.

use std::fmt::Write as _;
use std::io::{self, BufRead};
use std::sync::Arc;

use serde_json::{Value, json};

use super::list_stream::{Page, enclose};
use super::state::ServerState;
use crate::model::budget::Budget;
use crate::model::object::{self, Json};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::store::OpenError;
use crate::wire::body::ApiBody;

/// The path from which an administrator can get a consistent backup of a running server.
pub const BACKUP_PATH: &str = "/backup";

const HEADER: &str = "# muster-apiserver backup, format 1, revision ";
const SEPARATOR: &str = "--- # ";
const TRAILER: &str = "# end of backup, objects: ";

/// YAML parsers look for the colon only within 1,024 characters of an unmarked key.
const MAX_SIMPLE_KEY_BYTES: usize = 1000;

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

/// A backup could not be restored. The storage was not modified.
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
    /// The database has objects already, or cannot be written.
    #[cfg(feature = "postgres")]
    #[error(transparent)]
    Postgres(#[from] crate::store::postgres::PostgresError),
    /// Memory would lose the objects at once.
    #[error("a backup cannot be restored into memory")]
    Memory,
}

/// Streams all objects. CRDs and namespaces come first, because others depend on them.
pub(crate) fn stream(server: &ServerState, budget: Arc<Budget>) -> ApiBody {
    let (snapshot, resources) = server.store.snapshot_all(
        |resource| u8::from(!matches!(resource, CRDS | NAMESPACES)),
        |resource, stored| {
            let transient = server.transient.filter(|it| it.resource == resource);
            transient.is_none_or(|it| stored.label(it.label).is_none())
        },
    );
    let mut resources = resources
        .into_iter()
        .flat_map(|(name, count)| std::iter::repeat_n(name, count));
    let (head, tail) = (
        format!("{HEADER}{}\n", snapshot.revision),
        format!("{TRAILER}{}\n", snapshot.len),
    );
    let objects = Page::all(snapshot).chunks(budget, move |stored, out| {
        let resource = resources.next().unwrap_or_default();
        out.extend(entry(&resource, stored.value()).as_bytes());
    });
    ApiBody::stream(0, enclose(head, objects, tail))
}

/// Returns the characters of JSON, each with whether it is outside the strings and their quotes.
fn scan(json: &str) -> impl Iterator<Item = (char, bool)> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    json.chars().map(move |c| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        (c, !is_quoted && c != '"')
    })
}

/// Reads what [`line()`] has written.
fn read_line(line: &str) -> Option<Value> {
    line.parse().ok().or_else(|| {
        let json = scan(line).filter(|it| *it != ('?', true));
        json.map(|(c, _)| c).collect::<String>().parse().ok()
    })
}

/// Writes JSON, escaping the characters that YAML forbids or takes for line breaks.
fn line(value: &Value) -> String {
    let (mut line, mut token) = (String::new(), 0);
    for (c, is_syntax) in scan(&value.to_string()) {
        if is_syntax {
            if c == ':' && line.len() - token > MAX_SIMPLE_KEY_BYTES {
                line.insert_str(token, "? ");
            }
            token = line.len() + 1;
        }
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

/// Writes the lines of one object.
fn entry(resource: &str, mut object: Value) -> String {
    let mut note = json!({"resource": resource});
    for field in IDENTITY {
        note.set(field, object["metadata"].remove(field));
    }
    format!("{SEPARATOR}{}\n{}\n", line(&note), line(&object))
}

/// An object in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupEntry {
    /// The plural name of its type, then a dot and the group if there is one.
    pub resource: String,
    /// The object with its UID, generation, owners and status.
    pub object: Value,
}

/// Writes a backup of objects from any server.
#[derive(Debug)]
pub struct BackupWriter<W> {
    output: W,
    objects: usize,
}

impl<W: io::Write> BackupWriter<W> {
    /// Writes the header.
    ///
    /// # Errors
    ///
    /// Fails if `output` does.
    pub fn new(mut output: W) -> io::Result<Self> {
        writeln!(output, "{HEADER}0")?;
        Ok(Self { output, objects: 0 })
    }

    /// Writes an object, which must have its `apiVersion` and `kind`.
    ///
    /// # Errors
    ///
    /// Fails if the output does.
    pub fn add(
        &mut self,
        BackupEntry {
            resource,
            mut object,
        }: BackupEntry,
    ) -> io::Result<()> {
        self.objects += 1;
        // The objects may come from servers whose revisions are unrelated.
        object::set_meta(
            &mut object,
            "resourceVersion",
            self.objects.to_string().into(),
        );
        self.output.write_all(entry(&resource, object).as_bytes())
    }

    /// Completes the backup, and returns the number of objects.
    ///
    /// # Errors
    ///
    /// Fails if the output does.
    pub fn finish(mut self) -> io::Result<usize> {
        writeln!(self.output, "{TRAILER}{}", self.objects)?;
        self.output.flush().map(|()| self.objects)
    }
}

/// Reads a backup, one object at a time. The last item is an error if it is damaged or truncated.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use muster_apiserver::{ApiServer, BACKUP_PATH, Backup, Storage};
///
/// let server = ApiServer::builder().build().await?;
/// let request = http::Request::get(BACKUP_PATH).body(Vec::new())?;
/// let text = server.client().request_text(request).await?;
/// let dir = tempfile::tempdir()?;
/// let storage = Storage::Redb(dir.path().join("state.redb"));
/// let restored = storage.restore(Backup::open(text.as_bytes())?, |_| true).await?;
/// assert_eq!(restored, 4); // the namespaces
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Backup<R> {
    /// `None` after the last item.
    input: Option<R>,
    /// At least the revision of every object.
    pub(crate) revision: u64,
    lines: usize,
    objects: usize,
}

impl<R: BufRead> Backup<R> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// Fails if `input` is unreadable or no backup.
    pub fn open(input: R) -> Result<Self, RestoreError> {
        let mut backup = Self {
            input: Some(input),
            revision: 0,
            lines: 0,
            objects: 0,
        };
        let revision = backup.line()?.strip_prefix(HEADER).and_then(jump);
        backup.revision = revision.ok_or(RestoreError::Invalid(1))?;
        Ok(backup)
    }

    fn line(&mut self) -> io::Result<String> {
        // Escaping can make a character six times as long.
        let (mut line, limit) = (String::new(), 8 * object::MAX_BYTES as u64);
        if let Some(input) = &mut self.input {
            io::Read::take(input, limit).read_line(&mut line)?;
        }
        self.lines += 1;
        Ok(line)
    }

    fn entry(&mut self) -> Result<Option<BackupEntry>, RestoreError> {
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

impl<R: BufRead> Iterator for Backup<R> {
    type Item = Result<BackupEntry, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.input.as_ref()?;
        let entry = self.entry().transpose();
        if !matches!(entry, Some(Ok(_))) {
            self.input = None;
        }
        entry
    }
}

fn jump(revision: &str) -> Option<u64> {
    revision
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_add(REVISION_JUMP)
}

fn parse(note: &str, object: &str) -> Option<BackupEntry> {
    let mut note = read_line(note.strip_prefix(SEPARATOR)?)?;
    let mut object = read_line(object)?;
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
    let resource = note["resource"]
        .as_str()
        .filter(|it| !it.is_empty())?
        .to_owned();
    Some(BackupEntry { resource, object })
}
