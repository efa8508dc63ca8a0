//! Response bodies.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http_body::{Body, Frame, SizeHint};

use crate::model::unreadable;

/// The body of a response.
pub(crate) enum ApiBody {
    Whole(Option<Bytes>),
    /// A list or a watch. An error aborts the response, so that it cannot pass for complete.
    Stream {
        /// The approximate size in bytes, or 0 if it is unknown.
        estimate: usize,
        chunks: BoxStream<'static, io::Result<Bytes>>,
    },
}

impl ApiBody {
    pub(crate) fn whole(bytes: impl Into<Bytes>) -> Self {
        Self::Whole(Some(bytes.into()))
    }

    pub(crate) fn stream(
        estimate: usize,
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Self {
        Self::Stream {
            estimate,
            chunks: chunks.fuse().boxed(),
        }
    }
}

impl Body for ApiBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut *self {
            Self::Whole(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Self::Stream { chunks, .. } => unreadable::catch(|| chunks.poll_next_unpin(cx))
                .unwrap_or_else(|error| Poll::Ready(Some(Err(error))))
                .map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Stream { .. } => SizeHint::default(),
        }
    }
}
