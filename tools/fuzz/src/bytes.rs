//! Mutations that know nothing of an input's format.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Repetition stops here. Limits on size have tests of their own.
pub(crate) const MAX_BYTES: usize = 64 << 10;

/// Values at which parsers tend to break.
const TOKENS: &[&[u8]] = &[
    b"\0",
    b"\xff",
    b"\x7f",
    b"\x80",
    b"\xff\xff\xff\x7f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"0",
    b"-1",
    b"1e999",
    b"2147483648",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"18446744073709551616",
    b"\"",
    b"'",
    b"\\",
    b"\\u0000",
    b"\\ud800",
    b"%",
    b"\n",
    b" ",
    b".",
    b",",
    b"(",
    b"[",
    b"{",
    b"null",
    "é".as_bytes(),
    "İ".as_bytes(),
    "😀".as_bytes(),
];

/// Returns a short range within `len` bytes.
fn range(len: usize, random: &mut StdRng) -> std::ops::Range<usize> {
    let (start, longest) = (random.random_range(0..=len), 1 << random.random_range(0..7));
    start..len.min(start + random.random_range(1..=longest))
}

/// Changes `input` in one place. `other` is another input to copy from.
pub(crate) fn mutate(input: &mut Vec<u8>, other: &[u8], random: &mut StdRng) {
    let at = range(input.len(), random);
    let token = TOKENS.choose(random).copied().unwrap_or_default();
    let (replaced, with) = match random.random_range(0..9) {
        0 => (at, Vec::new()),
        1 => (at.start..input.len(), Vec::new()),
        2 => (at.start..at.start, token.to_vec()),
        3 => (at, token.to_vec()),
        4 => (
            at.start..at.start,
            other[range(other.len(), random)].to_vec(),
        ),
        5 => (at, other[range(other.len(), random)].to_vec()),
        // Makes deep nesting and long chains.
        6 => (
            at.start..at.start,
            input[at].repeat(1 << random.random_range(0..11)),
        ),
        7 => {
            let flipped = input
                .get(at.start)
                .map(|byte| byte ^ 1 << random.random_range(0..8));
            (at.start..at.end.min(at.start + 1), Vec::from_iter(flipped))
        }
        _ => (at.start..at.end.min(at.start + 1), vec![random.random()]),
    };
    input.splice(replaced, with);
    input.truncate(MAX_BYTES);
}
