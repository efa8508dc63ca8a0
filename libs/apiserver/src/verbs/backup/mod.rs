//! Backs up and restores all objects.
//!
//! A backup is a YAML stream with one line of JSON per object. The metadata that `kubectl apply`
//! must not send, such as the UID, is in a comment before each object. A very long key has YAML's `? `
//! before it.
//!
//! A [shared spec](crate::store::specs) is in a comment before its first object. Each of its objects
//! has the reference among that metadata. A generated one lacks the spec, and is a comment too.

mod reader;

use std::collections::HashSet;
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;

use serde_json::{Value, json};

pub use self::reader::Backup;
use super::list_stream::{Page, enclose};
use super::state::ServerState;
use crate::model::budget::Budget;
use crate::model::object::{self, Json};
use crate::resources::builtin::{CRDS, NAMESPACES};
use crate::store::OpenError;
use crate::store::specs::{SPECS, base_text};
use crate::wire::body::ApiBody;

/// The path from which an administrator can get a consistent backup of a running server.
pub const BACKUP_PATH: &str = "/backup";

const HEADER: &str = "# muster-apiserver backup, format 2, revision ";
/// That format has no shared specs.
const FIRST_HEADER: &str = "# muster-apiserver backup, format 1, revision ";
const BASE: &str = "# spec ";
const COMMENT: &str = "# ";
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
            resource != SPECS && transient.is_none_or(|it| stored.label(it.label).is_none())
        },
    );
    let mut resources = resources
        .into_iter()
        .flat_map(|(name, count)| std::iter::repeat_n(name, count));
    let (head, tail) = (
        format!("{HEADER}{}\n", snapshot.revision),
        format!("{TRAILER}{}\n", snapshot.len),
    );
    let (store, mut written) = (server.store.clone(), HashSet::new());
    let objects = Page::all(snapshot).chunks(budget, move |stored, out| {
        let resource = resources.next().unwrap_or_default();
        let mut note = json!({"resource": &*resource});
        let text = |bytes: &[u8]| Value::from(String::from_utf8_lossy(bytes));
        if let Some((spec, base)) = stored.shared_spec() {
            if written.insert(base.key.name.clone()) {
                out.extend(format!("{BASE}{}\n", line(&text(&base_text(base)))).as_bytes());
            }
            note["spec"] = text(&spec);
        }
        let label = store.sharing(&resource).and_then(|it| it.generated_label);
        let is_generated =
            stored.is_outlined() && label.is_some_and(|it| stored.label(it).is_some());
        let lines = match is_generated.then(|| stored.without(&["spec"])) {
            Some(Ok(partial)) => entry(note, COMMENT, partial.object),
            _ => entry(note, "", stored.value()),
        };
        out.extend(lines.as_bytes());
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

/// An escape makes a character up to six times as long.
fn may_have_long_key(value: &Value) -> bool {
    let is_long = |key: &str| 6 * key.len() + 2 > MAX_SIMPLE_KEY_BYTES;
    match value {
        Value::Object(fields) => fields
            .iter()
            .any(|(key, it)| is_long(key) || may_have_long_key(it)),
        Value::Array(items) => items.iter().any(may_have_long_key),
        _ => false,
    }
}

/// Writes JSON, escaping the characters that YAML forbids or takes for line breaks.
fn line(value: &Value) -> String {
    let json = serde_json::to_string(value).expect("a JSON tree serialises");
    if json.is_ascii() && !json.contains('\x7f') && !may_have_long_key(value) {
        return json;
    }
    let (mut line, mut token) = (String::new(), 0);
    for (c, is_syntax) in scan(&json) {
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
fn entry(mut note: Value, prefix: &str, mut object: Value) -> String {
    for field in IDENTITY {
        note.set(field, object["metadata"].remove(field));
    }
    format!("{SEPARATOR}{}\n{prefix}{}\n", line(&note), line(&object))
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
        let lines = entry(json!({"resource": resource}), "", object);
        self.output.write_all(lines.as_bytes())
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
