//! The content of a Kubernetes Event.

use std::borrow::Cow;

/// Maximum length of an Event's note, in bytes. The API limit is 1,024.
pub const MAX_NOTE_BYTES: usize = 1_000;

/// The content of an Event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventDraft {
    /// Whether the type is `Warning` rather than `Normal`.
    pub warning: bool,
    /// One of the reasons in `docs/reasons.md`.
    pub reason: Cow<'static, str>,
    /// Human-readable message, at most [`MAX_NOTE_BYTES`] long.
    pub note: String,
}

impl EventDraft {
    /// Creates a `Normal` Event.
    pub fn normal(reason: impl Into<Cow<'static, str>>, note: impl Into<String>) -> Self {
        Self::new(false, reason.into(), note.into())
    }

    /// Creates a `Warning` Event.
    pub fn warning(reason: impl Into<Cow<'static, str>>, note: impl Into<String>) -> Self {
        Self::new(true, reason.into(), note.into())
    }

    fn new(warning: bool, reason: Cow<'static, str>, mut note: String) -> Self {
        if note.len() > MAX_NOTE_BYTES {
            let mut end = MAX_NOTE_BYTES - '…'.len_utf8();
            while !note.is_char_boundary(end) {
                end -= 1;
            }
            note.truncate(end);
            note.push('…');
        }
        Self {
            warning,
            reason,
            note,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_are_truncated_to_the_api_limit() {
        let note = EventDraft::normal("Applied", "ä".repeat(2_000)).note;
        assert!(
            note.len() <= MAX_NOTE_BYTES && note.ends_with('…'),
            "{}",
            note.len()
        );
    }
}
