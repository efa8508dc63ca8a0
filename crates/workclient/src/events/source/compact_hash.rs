//! A status hash in half the memory of its text.

use std::fmt;

/// Agents send a SHA-256 in lower-case hexadecimal, but could send any text.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CompactHash {
    Digest(Box<[u128; 2]>),
    Other(Box<str>),
}

impl From<&str> for CompactHash {
    fn from(text: &str) -> Self {
        let is_digest = text.len() == 64
            && text
                .bytes()
                .all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
        if !is_digest {
            return Self::Other(text.into());
        }
        let half =
            |start: usize| u128::from_str_radix(&text[start..][..32], 16).unwrap_or_default();
        Self::Digest(Box::new([half(0), half(32)]))
    }
}

impl fmt::Display for CompactHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Digest(halves) => write!(f, "{:032x}{:032x}", halves[0], halves[1]),
            Self::Other(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_is_kept_as_it_is() {
        for text in [
            "0a".repeat(32),
            "0A".repeat(32),
            "é".repeat(32),
            format!("+{:063}", 1),
            String::new(),
        ] {
            assert_eq!(CompactHash::from(&*text).to_string(), text);
        }
        assert_eq!(size_of::<CompactHash>(), size_of::<Box<str>>());
    }
}
