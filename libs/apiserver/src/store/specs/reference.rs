//! How an outlined object names its spec, and the objects that hold the bases.
//!
//! ```text
//! "spec":{ "$shared":[base, digest, length, edits], the fields of the outline }
//! ```
//!
//! The server writes all other JSON without spaces, so no client can forge a reference.

use std::ops::Range;

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::Deserialize;

use super::edits::{self, Edit};
use crate::store::stored::{ObjectKey, Stored};

const START: &str = r#"{ "$shared":"#;
/// Where a reference has the name of its base.
pub(in crate::store) const BASE_NAME: Range<usize> = START.len() + 2..START.len() + 66;
/// No real namespace has this name. Only objects in a namespace are paged.
const NAMESPACE: &str = ".";
const TEXT_KEY: &str = r#","text":"#;

/// Returns whether a text begins with a reference.
pub(in crate::store) fn is_reference(spec: &[u8]) -> bool {
    spec.len() > BASE_NAME.end && spec.starts_with(START.as_bytes())
}

/// The spec of an outlined object.
#[derive(Debug, Deserialize)]
pub(crate) struct Reference<'a> {
    pub(crate) base: &'a str,
    /// The SHA-256 of the whole spec, in hexadecimal.
    pub(crate) digest: &'a str,
    /// Its length in bytes.
    pub(crate) len: usize,
    pub(super) edits: Vec<Edit>,
}

impl<'a> Reference<'a> {
    /// Returns the reference in a stored spec, and the text from the comma or brace that follows it.
    pub(crate) fn read(spec: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let text = spec.strip_prefix(START.as_bytes())?;
        let mut values = serde_json::Deserializer::from_slice(text).into_iter();
        let reference = values.next()?.ok()?;
        Some((reference, &text[values.byte_offset()..]))
    }

    /// Returns the stored spec. Fails if the outline is no object.
    pub(super) fn write(&self, outline: &str) -> Option<Vec<u8>> {
        let fields = outline.strip_prefix('{')?;
        let separator = if fields == "}" { "" } else { "," };
        let list = serde_json::to_string(&(self.base, self.digest, self.len, &self.edits)).ok()?;
        Some([START, &list, separator, fields].concat().into())
    }

    /// Returns the outline in a stored spec, without the reference.
    pub(crate) fn outline(spec: &[u8]) -> Option<Vec<u8>> {
        let (_, fields) = Reference::read(spec)?;
        Some([b"{", fields.strip_prefix(b",").unwrap_or(fields)].concat())
    }

    /// Appends the whole spec. Returns `None` if the text is not that of its base.
    pub(crate) fn expand(&self, base: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let start = out.len();
        edits::apply(base, &self.edits, out)?;
        (out.len() - start == self.len).then_some(())
    }
}

/// Returns the SHA-256 of a spec in hexadecimal.
pub(crate) fn name_of(spec: &str) -> String {
    hex::encode(digest(&SHA256, spec.as_bytes()))
}

pub(in crate::store) fn base_key(name: &str) -> ObjectKey {
    ObjectKey::new(NAMESPACE, name)
}

fn base_draft(name: &str, spec: &str) -> Stored {
    let json = format!(
        r#"{{"kind":"Spec","apiVersion":"v1","metadata":{{"name":"{name}","namespace":"{NAMESPACE}","uid":"{name:.36}"}}{TEXT_KEY}{spec}}}"#
    );
    Stored::from_draft(json.into(), &[]).expect("its metadata is valid")
}

/// Returns the object for a base, without a resource version.
pub(crate) fn new_base(spec: &str) -> Stored {
    base_draft(&name_of(spec), spec)
}

/// Returns the last state of a base, which nobody reads.
pub(in crate::store) fn base_tombstone(name: &str) -> Stored {
    base_draft(name, "{}")
}

/// Returns the spec that a base holds.
pub(crate) fn base_text(base: &Stored) -> Bytes {
    let json = base.text();
    json.slice(base.metadata_end() + TEXT_KEY.len()..json.len() - 1)
}
