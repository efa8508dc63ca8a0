//! A status hash in half the memory of its text, and without an allocation.

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Agents send a SHA-256 in lower-case hexadecimal, but could send any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CompactHash {
    Digest([[u8; 16]; 2]),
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
        Self::Digest([half(0), half(32)].map(u128::to_be_bytes))
    }
}

impl From<&CompactHash> for String {
    /// A resync needs the text of every hash, and `{:032x}` is slow.
    fn from(hash: &CompactHash) -> Self {
        match hash {
            CompactHash::Digest(halves) => {
                let mut text = vec![0; 64];
                for (pair, byte) in text.chunks_exact_mut(2).zip(halves.as_flattened()) {
                    pair.copy_from_slice(&[byte >> 4, byte & 15].map(|it| DIGITS[usize::from(it)]));
                }
                Self::from_utf8(text).unwrap_or_default()
            }
            CompactHash::Other(text) => text.to_string(),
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
            "0123456789abcdef".repeat(3) + &"f".repeat(16),
            "0A".repeat(32),
            "é".repeat(32),
            format!("+{:063}", 1),
            String::new(),
        ] {
            assert_eq!(String::from(&CompactHash::from(&*text)), text);
        }
        assert_eq!(size_of::<CompactHash>(), 40);
    }
}
