//! Compresses response bodies.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Body;
use http_body_util::BodyExt;

use super::body::ApiBody;
use crate::model::budget::Budget;

/// Smaller bodies are not compressed, as in kube-apiserver.
const MIN_BYTES: u64 = 128 << 10;
/// The memory of a compressor.
const STATE_BYTES: usize = 512 << 10;

/// Compresses a large response if the client accepts that and the budget has room.
pub(crate) fn compress(
    mut response: Response<ApiBody>,
    request: &HeaderMap,
    budget: &Arc<Budget>,
) -> Response<ApiBody> {
    let accepted = request.get(ACCEPT_ENCODING).and_then(|v| v.to_str().ok());
    let size = match response.body() {
        ApiBody::Stream { estimate, .. } => *estimate as u64,
        whole @ ApiBody::Whole(_) => whole.size_hint().lower(),
    };
    if size <= MIN_BYTES
        || !accepted
            .unwrap_or_default()
            .split(',')
            .any(|name| name.trim() == "gzip")
    {
        return response;
    }
    let Ok(lease) = budget.reserve(STATE_BYTES) else {
        return response;
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    let (mut encoder, budget) = (
        GzEncoder::new(Vec::new(), Compression::fast()),
        budget.clone(),
    );
    let encode = move |chunk: io::Result<Option<Bytes>>| {
        let _held = &lease;
        match chunk? {
            Some(chunk) => encoder.write_all(&chunk)?,
            None => encoder.try_finish()?,
        }
        Ok(budget.track(std::mem::take(encoder.get_mut()).into()))
    };
    response.map(|body| {
        let chunks = body
            .into_data_stream()
            .map_ok(Some)
            .chain(stream::iter([Ok(None)]));
        ApiBody::stream(0, chunks.map(encode))
    })
}
