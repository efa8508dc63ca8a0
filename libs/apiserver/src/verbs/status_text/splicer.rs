//! Edits JSON as text.

use std::ops::Range;

use bytes::Bytes;
use serde_json::value::RawValue;

/// Copies a text, and replaces parts of it on the way.
pub(super) struct Splicer<'a> {
    old: &'a str,
    new: Vec<u8>,
    /// How much of `old` has been copied or replaced.
    done: usize,
}

impl<'a> Splicer<'a> {
    pub(super) fn new(old: &'a str, growth: usize) -> Self {
        let new = Vec::with_capacity(old.len() + growth);
        Self { old, new, done: 0 }
    }

    /// Returns the position of a value that was parsed from the old text.
    pub(super) fn range_of(&self, value: &RawValue) -> Range<usize> {
        let start = value.get().as_ptr().addr() - self.old.as_ptr().addr();
        start..start + value.get().len()
    }

    /// Skips a part, and returns the text to append its replacement to. Returns `None` if a later
    /// part has been replaced already.
    pub(super) fn replace(&mut self, part: Range<usize>) -> Option<&mut Vec<u8>> {
        let kept = self.old.get(self.done..part.start)?;
        self.new.extend_from_slice(kept.as_bytes());
        self.done = part.end;
        Some(&mut self.new)
    }

    pub(super) fn finish(mut self) -> Bytes {
        let rest = &self.old.as_bytes()[self.done..];
        self.new.extend_from_slice(rest);
        self.new.into()
    }
}
