//! The few places in which a text differs from a similar one.

use memchr::memmem;

/// Two texts are in step again where this many bytes are equal.
const ANCHOR_BYTES: usize = 16;
/// How far behind a difference that place is looked for.
const REACH_BYTES: usize = 512;
/// What an edit takes besides its text.
const EDIT_BYTES: usize = 16;
/// Edits may take an eighth of the text, but no more than this.
const MAX_BYTES: usize = 16 << 10;

/// An offset in the base, the number of bytes to skip there, and the text to put in their place.
pub(super) type Edit = (usize, usize, String);

/// Returns what turns `base` into `text`, unless that is too much to be worth it.
pub(super) fn between(base: &str, text: &str) -> Option<Vec<Edit>> {
    let (mut edits, mut room) = (Vec::new(), MAX_BYTES.min(text.len() / 8));
    let (mut old, mut new) = (base, text);
    loop {
        let same = common_prefix(old.as_bytes(), new.as_bytes());
        let same = (0..=same).rfind(|it| old.is_char_boundary(*it))?;
        (old, new) = (&old[same..], &new[same..]);
        if old.is_empty() && new.is_empty() {
            return Some(edits);
        }
        let (skipped, added) = next_anchor(old, new).unwrap_or((old.len(), new.len()));
        room = room.checked_sub(EDIT_BYTES + added)?;
        edits.push((base.len() - old.len(), skipped, new[..added].to_owned()));
        (old, new) = (&old[skipped..], &new[added..]);
    }
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.chunks_exact(128).zip(other.chunks_exact(128));
    let start = 128 * blocks.take_while(|(a, b)| a == b).count();
    let bytes = one[start..].iter().zip(&other[start..]);
    start + bytes.take_while(|(a, b)| a == b).count()
}

/// Returns the nearest offsets from which both texts go on alike.
fn next_anchor(old: &str, new: &str) -> Option<(usize, usize)> {
    let near = &new.as_bytes()[..new.len().min(REACH_BYTES + ANCHOR_BYTES)];
    let mut best: Option<(usize, usize)> = None;
    for (skipped, _) in old.char_indices().take(REACH_BYTES) {
        let anchor = old.as_bytes()[skipped..].get(..ANCHOR_BYTES);
        let Some(anchor) = anchor.filter(|_| best.is_none_or(|(a, b)| skipped < a + b)) else {
            break;
        };
        let found = memmem::find(near, anchor).map(|added| (skipped, added));
        best = best.into_iter().chain(found).min_by_key(|(a, b)| a + b);
    }
    best
}

/// Appends the edited base. Returns `None` if the edits were made for another one.
pub(super) fn apply(base: &[u8], edits: &[Edit], out: &mut Vec<u8>) -> Option<()> {
    let mut done = 0;
    for (at, skipped, text) in edits {
        out.extend_from_slice(base.get(done..*at)?);
        out.extend_from_slice(text.as_bytes());
        done = at.checked_add(*skipped)?;
    }
    out.extend_from_slice(base.get(done..)?);
    Some(())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn a_text_with_other_values_takes_a_few_edits() {
        const VALUES: [&str; 6] = [
            "",
            "a",
            "édge-1",
            "èdge-2",
            "日本",
            "a-rather-long-name-of-a-cluster",
        ];
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut base, mut text, places) = (String::new(), String::new(), seed % 7);
            for _ in 0..places {
                let pieces = (0..random.random_range(40..200)).map(|it| format!(r#""größe{it}":"#));
                let shared: String = pieces.collect();
                for side in [&mut base, &mut text] {
                    side.extend([&*shared, VALUES[random.random_range(..VALUES.len())]]);
                }
            }
            let (edits, mut edited) = (between(&base, &text).unwrap(), Vec::new());
            assert!(edits.len() as u64 <= places, "seed {seed}: {edits:?}");
            apply(base.as_bytes(), &edits, &mut edited).unwrap();
            assert_eq!(edited, text.as_bytes(), "seed {seed}");
        }
    }

    #[test]
    fn another_text_takes_none() {
        assert_eq!(between(&"abc".repeat(999), &"xyz".repeat(999)), None);
        assert_eq!(
            apply(b"short", &[(9, 1, String::new())], &mut Vec::new()),
            None
        );
    }
}
