//! Decodes the response to a watch request, which has one event per line.
//!
//! A line is decoded in the buffer that it arrived in, and is copied only if it spans several. An
//! idle watch therefore needs no buffer of its own.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::time::Duration;
use std::{fmt, iter, mem};

use futures::{AsyncBufRead, AsyncBufReadExt};
use http::header::{ACCEPT_ENCODING, HeaderValue};
use kube::Client;
use kube::api::WatchEvent;
use muster_net::packing::{self, Damaged, Mode, Unpacker, line};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::timeout;

use crate::deadline::{WATCH_OPENING, within};
use crate::object::Decode;

/// The most bytes in one event. API servers accept objects of 3 MiB, and JSON may write a byte as six.
pub(crate) const MAX_EVENT_BYTES: usize = 32 << 20;

/// An open watch request. Dropping it ends the request.
pub(crate) struct EventReader {
    /// `None` once it has ended or failed.
    body: Option<Pin<Box<dyn AsyncBufRead + Send>>>,
    /// The start of a line whose end has not arrived yet.
    partial: Vec<u8>,
    /// After this long without a byte, the connection counts as lost.
    max_silence: Duration,
    /// Whether it has ended for that reason.
    pub(crate) has_gone_silent: bool,
}

/// Omits the text, which can contain Secrets.
impl fmt::Debug for EventReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventReader").finish_non_exhaustive()
    }
}

impl EventReader {
    /// Sends a watch request.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot be reached, does not respond or rejects the request.
    pub(crate) async fn open(
        client: &Client,
        mut request: http::Request<Vec<u8>>,
        mode: Mode,
        max_silence: Duration,
    ) -> kube::Result<Self> {
        let uncompressed = HeaderValue::from_static("identity");
        request.headers_mut().insert(ACCEPT_ENCODING, uncompressed);
        let mode = HeaderValue::from_static(mode.value());
        request.headers_mut().insert(packing::HEADER, mode);
        let body = within(WATCH_OPENING, client.request_stream(request)).await?;
        Ok(Self::new(body, max_silence))
    }

    fn new(body: impl AsyncBufRead + Send + 'static, max_silence: Duration) -> Self {
        Self {
            body: Some(Box::pin(body)),
            partial: Vec::new(),
            max_silence,
            has_gone_silent: false,
        }
    }

    /// Returns the next event, or `None` once the response has ended or is silent. Cancel safe.
    ///
    /// # Errors
    ///
    /// After a malformed event, the next call continues with the following one. A broken connection,
    /// a damaged packed event or an event of more than 32 MiB ends the response.
    pub(crate) async fn next<K>(
        &mut self,
        object: Decode<K>,
        unpacker: &mut Unpacker,
    ) -> Option<kube::Result<WatchEvent<K>>> {
        loop {
            let body = self.body.as_mut()?;
            let Ok(chunk) = timeout(self.max_silence, body.fill_buf()).await else {
                self.close();
                self.has_gone_silent = true;
                return None;
            };
            let chunk = match chunk {
                Ok([]) => {
                    // A packed event without its end is cut short.
                    let rest = Some(self.close()).filter(|it| !line::is_packed(it));
                    return decode(&rest?, object);
                }
                Ok(chunk) => chunk,
                Err(error) => {
                    self.close();
                    return (!is_cut_short(&error)).then_some(Err(kube::Error::ReadEvents(error)));
                }
            };
            let end = memchr::memchr(b'\n', chunk);
            let line = &chunk[..end.unwrap_or(chunk.len())];
            if self.partial.len() + line.len() > MAX_EVENT_BYTES {
                self.close();
                return Some(Err(kube::Error::LinesCodecMaxLineLengthExceeded));
            }
            let mut read = |text: &[u8]| {
                if !line::is_packed(text) {
                    return Ok(decode(text, object));
                }
                let event = unpacker.unpack_line(text, MAX_EVENT_BYTES)?;
                Ok::<_, Damaged>(decode(&event, object))
            };
            let event = if end.is_some() && self.partial.is_empty() {
                read(line)
            } else {
                self.partial.extend_from_slice(line);
                end.map_or(Ok(None), |_| read(&mem::take(&mut self.partial)))
            };
            let event = match event {
                Ok(event) => event,
                Err(error) => {
                    self.close();
                    return Some(Err(kube::Error::Service(error.into())));
                }
            };
            let consumed = end.map_or(chunk.len(), |end| end + 1);
            body.consume_unpin(consumed);
            if event.is_some() {
                return event;
            }
        }
    }

    /// Ends the request and returns the unfinished line.
    fn close(&mut self) -> Vec<u8> {
        self.body = None;
        mem::take(&mut self.partial)
    }
}

/// Returns `None` for a blank or truncated line.
fn decode<K>(line: &[u8], object: Decode<K>) -> Option<kube::Result<WatchEvent<K>>> {
    // One check of the whole line is faster than one for each string in it.
    let line = match str::from_utf8(line) {
        Ok(line) => line,
        Err(error) if error.error_len().is_none() => return None,
        Err(error) => return Some(Err(kube::Error::ReadEvents(io::Error::other(error)))),
    };
    let quickly = Envelope::split(line).and_then(|envelope| envelope.decode(object).ok());
    match quickly.map_or_else(|| Envelope::parse(line)?.decode(object), Ok) {
        Ok(event) => Some(Ok(event)),
        Err(error) if error.is_eof() => None,
        Err(error) => Some(Err(malformed(line, error))),
    }
}

/// An event whose object has not been decoded yet.
struct Envelope<'a> {
    kind: &'a str,
    object: &'a str,
}

impl<'a> Envelope<'a> {
    /// Splits a line in the form that API servers write, without scanning the object. If the line
    /// has another form after all, [`Self::decode`] fails.
    fn split(line: &'a str) -> Option<Self> {
        let fields = line.strip_prefix(r#"{"type":""#)?.trim_end();
        let (kind, rest) = fields.strip_suffix('}')?.split_once('"')?;
        let object = rest.strip_prefix(r#","object":"#)?;
        Some(Self { kind, object })
    }

    /// Splits a line in any form.
    fn parse(line: &'a str) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            r#type: &'a str,
            #[serde(borrow)]
            object: &'a RawValue,
        }
        let fields: Fields<'a> = serde_json::from_str(line)?;
        Ok(Self {
            kind: fields.r#type,
            object: fields.object.get(),
        })
    }

    fn decode<K>(self, object: Decode<K>) -> serde_json::Result<WatchEvent<K>> {
        match self.kind {
            "ADDED" => object(self.object).map(WatchEvent::Added),
            "MODIFIED" => object(self.object).map(WatchEvent::Modified),
            "DELETED" => object(self.object).map(WatchEvent::Deleted),
            "BOOKMARK" => serde_json::from_str(self.object).map(WatchEvent::Bookmark),
            "ERROR" => serde_json::from_str(self.object).map(WatchEvent::Error),
            other => Err(serde::de::Error::custom(format_args!(
                "unknown event type {other:?}"
            ))),
        }
    }
}

/// Some servers report a failure as a bare status instead of an event.
fn malformed(line: &str, error: serde_json::Error) -> kube::Error {
    match serde_json::from_str::<kube::core::Status>(line) {
        Ok(status) if status.code != 0 => kube::Error::Api(status.boxed()),
        _ => kube::Error::SerdeError(error),
    }
}

/// Returns whether the peer closed the connection in the middle of the response. Proxies do that to
/// long requests, so it counts as a normal end.
fn is_cut_short(error: &(dyn Error + 'static)) -> bool {
    let causes = iter::successors(Some(error), |&error| error.source());
    let mut causes = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    // `source` skips the error that an `io::Error` wraps.
    causes.any(|cause| {
        cause.kind() == ErrorKind::UnexpectedEof
            || cause.get_ref().is_some_and(|inner| is_cut_short(inner))
    })
}

#[cfg(test)]
mod tests {
    use futures::{TryStreamExt, stream};

    use super::*;

    const ADDED: &str = r#"{"type":"ADDED","object":"é"}"#;

    /// Returns the objects and errors in a response.
    async fn read(chunks: impl IntoIterator<Item = io::Result<Vec<u8>>>) -> Vec<String> {
        let chunks: Vec<_> = chunks.into_iter().collect();
        let mut reader = EventReader::new(stream::iter(chunks).into_async_read(), WATCH_OPENING);
        let (mut seen, mut unpacker) = (Vec::new(), Unpacker::default());
        while let Some(event) = reader
            .next(|text| serde_json::from_str(text), &mut unpacker)
            .await
        {
            assert_eq!(reader.partial.capacity(), 0);
            seen.push(match event {
                Ok(WatchEvent::Added(object)) => object,
                Err(kube::Error::Api(status)) => status.code.to_string(),
                Err(kube::Error::SerdeError(_)) => "malformed".to_owned(),
                Err(kube::Error::ReadEvents(_)) => "unreadable".to_owned(),
                Err(kube::Error::LinesCodecMaxLineLengthExceeded) => "too large".to_owned(),
                other => panic!("{other:?}"),
            });
        }
        seen
    }

    #[tokio::test]
    async fn chunk_boundaries_do_not_matter() {
        let text = format!("{ADDED}\n\n{ADDED}\r\n{ADDED}");
        for size in 1..=text.len() {
            let chunks = text.as_bytes().chunks(size);
            let chunks = chunks.flat_map(|chunk| [Ok(chunk.to_vec()), Ok(Vec::new())]);
            assert_eq!(read(chunks).await, ["é"; 3], "{size}");
        }
    }

    #[tokio::test]
    async fn the_order_and_spacing_of_fields_do_not_matter() {
        for line in [
            r#"{"object":"é","type":"ADDED"}"#,
            r#" { "type": "ADDED", "object": "é" } "#,
            r#"{"type":"ADDED","object":"é","more":{}}"#,
        ] {
            assert_eq!(read([Ok(line.into())]).await, ["é"], "{line}");
        }
    }

    #[tokio::test]
    async fn a_truncated_last_event_is_dropped() {
        for length in 0..ADDED.len() {
            let text = [ADDED.as_bytes(), b"\n", &ADDED.as_bytes()[..length]].concat();
            assert_eq!(read([Ok(text)]).await, ["é"], "{length}");
        }
    }

    #[tokio::test]
    async fn events_continue_after_a_bad_line() {
        for (line, error) in [
            (&br#"{"type":"ADDED","object":7}"#[..], "malformed"),
            (br#"{"type":"RENAMED","object":"x"}"#, "malformed"),
            (b"<html>", "malformed"),
            (b"\xff", "unreadable"),
            (br#"{"kind":"Status","code":503}"#, "503"),
        ] {
            let text = [line, b"\n", ADDED.as_bytes()].concat();
            assert_eq!(read([Ok(text)]).await, [error, "é"]);
        }
    }

    #[tokio::test]
    async fn a_reset_is_an_error_and_an_early_close_is_not() {
        let after = |error: io::Error| {
            let error = io::Error::other(kube::Error::Service(error.into()));
            read([Err(error), Ok(ADDED.into())])
        };
        let closed = || io::Error::from(ErrorKind::UnexpectedEof);
        assert_eq!(
            after(ErrorKind::ConnectionReset.into()).await,
            ["unreadable"]
        );
        assert!(after(closed()).await.is_empty());
        assert!(after(io::Error::other(closed())).await.is_empty());
    }

    #[tokio::test]
    async fn an_oversized_event_ends_the_watch() {
        let half = || Ok(vec![b' '; MAX_EVENT_BYTES / 2]);
        let rest = Ok(format!("{ADDED}\n{ADDED}\n").into());
        assert_eq!(read([half(), half(), rest]).await, ["too large"]);
    }
}
