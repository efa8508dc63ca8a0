//! Reads an object whose spec is [shared](super::specs).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use muster_net::packing::Pieces;
use serde_json::value::RawValue;

use super::specs::{Reference, base_text};
use super::stored::{SPEC_KEY, Stored};
use crate::model::unreadable;

fn damaged() -> ! {
    unreadable::raise(io::Error::other("a shared spec is missing or damaged"))
}

fn reference(spec: &[u8]) -> (Reference<'_>, &[u8]) {
    Reference::read(spec).unwrap_or_else(|| damaged())
}

impl Stored {
    /// Returns the spec in its [text](Self::text), if that follows the metadata.
    pub(super) fn spec_in<'a>(&self, json: &'a [u8]) -> Option<&'a RawValue> {
        let spec = json[self.metadata_end()..].strip_prefix(SPEC_KEY.as_bytes())?;
        let mut values = serde_json::Deserializer::from_slice(spec).into_iter();
        values.next()?.ok()
    }

    /// Returns the text before the spec of an outlined object, that spec as it is stored, and the rest.
    fn thirds(&self) -> Option<[Bytes; 3]> {
        let json = self.is_outlined().then(|| self.text())?;
        let start = self.metadata_end() + SPEC_KEY.len();
        let end = start + self.spec_in(&json).unwrap_or_else(|| damaged()).get().len();
        Some([
            json.slice(..start),
            json.slice(start..end),
            json.slice(end..),
        ])
    }

    /// Returns the spec of an outlined object as it is stored, and its base.
    pub(crate) fn shared_spec(&self) -> Option<(Bytes, &Arc<Self>)> {
        let [_, spec, _] = self.thirds()?;
        Some((spec, self.base()?))
    }

    fn write_spec(&self, stored: &[u8], out: &mut Vec<u8>) {
        let (reference, _) = reference(stored);
        let expand = |base: &Arc<Self>| reference.expand(&base_text(base), out);
        self.base().and_then(expand).unwrap_or_else(|| damaged());
    }

    /// The whole object as JSON. If the page file fails, this ends the [request](unreadable).
    pub(crate) fn bytes(&self) -> Bytes {
        let Some([before, spec, after]) = self.thirds() else {
            return self.text();
        };
        let mut json = Vec::with_capacity(self.whole_len());
        json.extend_from_slice(&before);
        self.write_spec(&spec, &mut json);
        json.extend_from_slice(&after);
        json.into()
    }

    /// Roughly the length of [`Self::bytes`], and no less.
    pub(crate) fn whole_len(&self) -> usize {
        self.json_len() + self.base().map_or(0, |base| base.json_len())
    }

    /// The object for a client that has asked for outlines. Its base stays unnamed, because that may
    /// be the spec of an object that the client cannot read.
    pub(crate) fn for_reader_of_outlines(&self) -> Bytes {
        let Some([before, spec, after]) = self.thirds() else {
            return self.text();
        };
        let (reference, fields) = reference(&spec);
        let start = format!(r#"{{"$shared":"{}""#, reference.digest);
        [&before, start.as_bytes(), fields, &after].concat().into()
    }

    /// The object with its outline as its spec.
    pub(crate) fn with_outline(&self) -> Bytes {
        let Some([before, spec, after]) = self.thirds() else {
            return self.text();
        };
        let outline = Reference::outline(&spec).unwrap_or_else(|| damaged());
        [&before[..], &outline, &after].concat().into()
    }

    /// Returns an outlined object for a packer, which seldom needs the text of the spec.
    pub(crate) fn pieces(&self) -> Option<Pieces<'_>> {
        let [before, spec, after] = self.thirds()?;
        let mut digest = [0; 32];
        hex::decode_to_slice(reference(&spec).0.digest, &mut digest).ok()?;
        let text = move || {
            let mut text = Vec::with_capacity(self.whole_len());
            self.write_spec(&spec, &mut text);
            text
        };
        Some(Pieces::new(&before, (digest, text), &after))
    }
}
