//! Removes the parts of an input that a failure does not need.

/// Each attempt runs the target.
const MAX_ATTEMPTS: usize = 2_000;

pub(crate) fn shrink(mut input: Vec<u8>, mut fails: impl FnMut(&[u8]) -> bool) -> Vec<u8> {
    let (mut size, mut start) = (input.len().div_ceil(2), 0);
    for _ in 0..MAX_ATTEMPTS {
        if start >= input.len() {
            (size, start) = (size / 2, 0);
        }
        if size == 0 {
            break;
        }
        let shorter = [&input[..start], &input[input.len().min(start + size)..]].concat();
        if fails(&shorter) {
            input = shorter;
        } else {
            start += size;
        }
    }
    input
}
