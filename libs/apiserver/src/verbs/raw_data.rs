//! Refuses an update that would encode the `data` of a ControllerRevision differently.
//!
//! kube-apiserver keeps that field as the bytes that it has received, and compares bytes to see that
//! it has not changed. This server stores the value, so it remembers the encoding apart from the
//! object. It accepts any encoding for a revision that another process has created.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};

use muster_apimachinery::go_format::write_json;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::model::field_error::FieldError;
use crate::store::{ObjectKey, Store};
use crate::wire::encoding::Encoding;

/// The resource whose objects have such a field.
pub(super) const REVISIONS: &str = "controllerrevisions.apps";

/// The encodings of deleted revisions stay until there are at least this many.
const MIN_PRUNED: usize = 64;

/// How a revision's `data` was written.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataEncoding {
    /// The hash of the bytes.
    sent: u64,
    /// A JSON patch or merge patch keeps the bytes: they have Go's escapes, and no spaces.
    is_compact: bool,
    /// Decoding and encoding keeps the bytes, which also needs sorted keys.
    is_canonical: bool,
}

impl DataEncoding {
    /// Returns the encoding in a request that creates `object`.
    pub(super) fn of(content_type: &str, body: &[u8], object: &Value) -> Self {
        let mut canonical = String::new();
        write_json(&mut canonical, &object["data"]);
        let sent = sent_data(content_type, body).unwrap_or(&canonical);
        Self {
            sent: hash(sent),
            is_compact: is_compact(sent),
            is_canonical: sent == canonical,
        }
    }

    /// Returns whether an update by this request leaves the bytes as they are.
    fn survives(self, content_type: &str, body: &[u8]) -> bool {
        match content_type {
            "application/json-patch+json" | "application/merge-patch+json" => self.is_compact,
            "application/strategic-merge-patch+json" | "application/apply-patch+yaml" => {
                self.is_canonical
            }
            _ => sent_data(content_type, body).is_none_or(|it| hash(it) == self.sent),
        }
    }
}

/// The encoding of each revision that this server has created.
#[derive(Debug, Default)]
pub(crate) struct DataEncodings(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    by_name: HashMap<ObjectKey, Entry>,
    /// The size at which deleted revisions are next removed.
    prune_at: usize,
}

#[derive(Debug)]
struct Entry {
    uid: String,
    encoding: DataEncoding,
}

impl DataEncodings {
    pub(super) fn insert(&self, store: &Store, key: ObjectKey, uid: &str, encoding: DataEncoding) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.by_name.len() >= known.prune_at {
            (known.by_name).retain(|key, _| store.get(REVISIONS, key).is_some());
            known.prune_at = MIN_PRUNED.max(2 * known.by_name.len());
        }
        let uid = uid.to_owned();
        known.by_name.insert(key, Entry { uid, encoding });
    }

    /// Checks a request that updates a revision to `object`.
    pub(super) fn check(
        &self,
        key: &ObjectKey,
        content_type: &str,
        body: &[u8],
        object: &Value,
    ) -> Result<(), FieldError> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = known.by_name.get(key);
        let entry = entry.filter(|it| object["metadata"]["uid"] == it.uid);
        let encoding = entry.map(|it| it.encoding);
        drop(known);
        if encoding.is_none_or(|it| it.survives(content_type, body)) {
            return Ok(());
        }
        let data = &object["data"];
        Err(FieldError::invalid("data", data, "field is immutable"))
    }
}

/// Returns the text of `data` in a JSON body.
fn sent_data<'a>(content_type: &str, body: &'a [u8]) -> Option<&'a str> {
    #[derive(Deserialize)]
    struct Revision<'a> {
        #[serde(borrow)]
        data: &'a RawValue,
    }

    let is_json = content_type.is_empty() || Encoding::of(content_type) == Some(Encoding::Json);
    let revision: Revision<'a> = is_json.then(|| serde_json::from_slice(body).ok())??;
    Some(revision.data.get())
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

/// Returns whether Go's encoder copies this JSON unchanged.
fn is_compact(json: &str) -> bool {
    let (mut in_string, mut characters) = (false, json.chars());
    while let Some(character) = characters.next() {
        match character {
            '&' | '<' | '>' | '\u{2028}' | '\u{2029}' => return false,
            ' ' | '\t' | '\r' | '\n' if !in_string => return false,
            '"' => in_string = !in_string,
            '\\' => {
                characters.next();
            }
            _ => {}
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spaces_between_values_and_missing_escapes_change() {
        for (json, expected) in [
            (r#"{"b":"größe \u0026 \" x","a":1.0}"#, true),
            (r#"{"a":"\\","b":" "}"#, true),
            (r#"{"a":"\\", "b":1}"#, false),
            (r#"{"a":"&"}"#, false),
            ("{\"a\":\"\u{2028}\"}", false),
        ] {
            assert_eq!(is_compact(json), expected, "{json}");
        }
    }
}
