//! Compresses one text with zstd, alone or against a base. No state outlives a call.

use zstd_safe::{CCtx, CParameter, DCtx, SafeResult};

/// A base beyond this size is too large for the tables of the usual search.
const LONG_BASE_BYTES: usize = 64 << 10;
/// zstd's bounds for the window, as powers of two. Decoders refuse a larger one.
const MIN_WINDOW_LOG: u32 = 10;
const MAX_WINDOW_LOG: u32 = 27;

/// Returns a frame that only someone with the same `base` can expand. The base may be empty.
pub(super) fn compress(text: &[u8], base: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(text.len()));
    write(&mut frame, text, base).expect("the parameters are valid, and the frame has room");
    frame.shrink_to_fit();
    frame
}

fn write(frame: &mut Vec<u8>, text: &[u8], base: &[u8]) -> SafeResult {
    let mut context = CCtx::create();
    if !base.is_empty() {
        let window = (base.len() + text.len()).ilog2() + 1;
        let window = window.clamp(MIN_WINDOW_LOG, MAX_WINDOW_LOG);
        context.set_parameter(CParameter::WindowLog(window))?;
        if base.len() > LONG_BASE_BYTES {
            context.set_parameter(CParameter::EnableLongDistanceMatching(true))?;
        }
        context.ref_prefix(base)?;
    }
    context.compress2(frame, text)
}

/// Returns `None` if the frame is damaged, needs a longer base, or holds more than `limit` bytes.
pub(super) fn expand(frame: &[u8], base: &[u8], limit: usize) -> Option<Vec<u8>> {
    let size = zstd_safe::get_frame_content_size(frame).ok()??;
    let size = usize::try_from(size).ok().filter(|it| *it <= limit)?;
    let (mut context, mut text) = (DCtx::create(), Vec::with_capacity(size));
    context.ref_prefix(base).ok()?;
    context.decompress(&mut text, frame).ok()?;
    (text.len() == size).then_some(text)
}
