//! Reads a backup.

use std::collections::{HashMap, HashSet};
use std::io::{self, BufRead};
use std::sync::Arc;

use serde_json::Value;
use serde_json::value::RawValue;

use super::{
    BASE, BackupEntry, COMMENT, FIRST_HEADER, HEADER, IDENTITY, RestoreError, SEPARATOR, TRAILER,
    read_line,
};
use crate::model::object::{self, Json};
use crate::store::specs::{Reference, SPECS, name_of, new_base};
use crate::store::{Omitted, Stored};

/// A restore skips the revisions that clients may have seen after the backup, so they list again.
const REVISION_JUMP: u64 = 1 << 32;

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
    /// The shared specs so far, by name.
    bases: HashMap<String, String>,
    skips_specs: bool,
}

/// An entry as it is written, and the reference to its spec if that is shared.
type Written = (BackupEntry, Option<String>);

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
            bases: HashMap::new(),
            skips_specs: false,
        };
        let header = backup.line()?;
        let mut formats = [HEADER, FIRST_HEADER].into_iter();
        let revision = formats
            .find_map(|it| header.strip_prefix(it))
            .and_then(jump);
        backup.revision = revision.ok_or(RestoreError::Invalid(1))?;
        Ok(backup)
    }

    /// Leaves out the specs of [generated](crate::SharedSpecs::generated_label) objects, which can be
    /// most of the work of reading.
    #[must_use]
    pub fn without_generated_specs(mut self) -> Self {
        self.skips_specs = true;
        self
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

    const fn invalid(&self) -> RestoreError {
        RestoreError::Invalid(self.lines - 1)
    }

    fn written(&mut self) -> Result<Option<Written>, RestoreError> {
        let mut note = self.line()?;
        if let Some(base) = note.strip_prefix(BASE) {
            let spec: String = serde_json::from_str(base).unwrap_or_default();
            serde_json::from_str::<&RawValue>(&spec)
                .map_err(|_| RestoreError::Invalid(self.lines))?;
            if !self.skips_specs {
                self.bases.insert(name_of(&spec), spec);
            }
            note = self.line()?;
        }
        if note.trim_end().strip_prefix(TRAILER) == Some(&self.objects.to_string()) {
            return Ok(None);
        }
        self.objects += 1;
        let object = self.line()?;
        parse(&note, &object)
            .map(Some)
            .ok_or_else(|| self.invalid())
    }

    fn whole(&mut self) -> Result<Option<BackupEntry>, RestoreError> {
        let Some((mut entry, spec)) = self.written()? else {
            return Ok(None);
        };
        if let Some(spec) = spec.filter(|_| !self.skips_specs && entry.object["spec"].is_null()) {
            let expand = || {
                let ((reference, _), mut text) = (Reference::read(spec.as_bytes())?, Vec::new());
                reference.expand(self.bases.get(reference.base)?.as_bytes(), &mut text)?;
                serde_json::from_slice::<Value>(&text).ok()
            };
            entry.object["spec"] = expand().ok_or_else(|| self.invalid())?;
        }
        Ok(Some(entry))
    }

    /// Returns the rows of a store: what `edit` leaves of each entry, after the base that it needs.
    /// A base gets `revision`, if the store wants one.
    pub(crate) fn rows(
        mut self,
        revision: Option<u64>,
        mut edit: impl FnMut(BackupEntry) -> Option<BackupEntry>,
    ) -> impl Iterator<Item = Result<(Arc<str>, Stored), RestoreError>> {
        let (mut stored_bases, mut waiting) = (HashSet::new(), None);
        self.skips_specs = false;
        let mut next = move || loop {
            if let row @ Some(_) = waiting.take() {
                return Ok(row);
            }
            let Some((entry, spec)) = self.written()? else {
                return Ok(None);
            };
            let Some(BackupEntry { resource, object }) = edit(entry) else {
                continue;
            };
            let row = stored(object, spec).ok_or_else(|| self.invalid())?;
            let name = row.base_name().map(str::to_owned);
            waiting = Some((resource.into(), row));
            if let Some(name) = name.filter(|it| stored_bases.insert(it.clone())) {
                let mut base = new_base(&self.bases.remove(&name).ok_or_else(|| self.invalid())?);
                if let Some(revision) = revision {
                    base = base.at_revision(revision);
                }
                return Ok(Some((SPECS.into(), base)));
            }
        };
        std::iter::from_fn(move || next().transpose())
    }
}

impl<R: BufRead> Iterator for Backup<R> {
    type Item = Result<BackupEntry, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.input.as_ref()?;
        let entry = self.whole().transpose();
        if !matches!(entry, Some(Ok(_))) {
            self.input = None;
        }
        entry
    }
}

/// Returns an object with its reference, unless someone has given it another spec.
fn stored(mut object: Value, spec: Option<String>) -> Option<Stored> {
    let Some(spec) = spec else {
        return Some(Stored::new(object, &[]));
    };
    serde_json::from_str::<&RawValue>(&spec).ok()?;
    let (reference, _) = Reference::read(spec.as_bytes())?;
    if !object["spec"].is_null() && name_of(&object["spec"].to_string()) != reference.digest {
        return Some(Stored::new(object, &[]));
    }
    let mut omitted = Omitted::default();
    object.remove("spec");
    omitted.add_spec(spec.into());
    Some(Stored::encode(&object, &omitted, &[])).filter(Stored::is_outlined)
}

fn jump(revision: &str) -> Option<u64> {
    revision
        .trim()
        .parse::<u64>()
        .ok()?
        .checked_add(REVISION_JUMP)
}

fn parse(note: &str, object: &str) -> Option<Written> {
    let mut note = read_line(note.strip_prefix(SEPARATOR)?)?;
    let spec = note["spec"].as_str().map(str::to_owned);
    let generated = object.strip_prefix(COMMENT).filter(|_| spec.is_some());
    let mut object = read_line(generated.unwrap_or(object))?;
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
    Some((BackupEntry { resource, object }, spec))
}
