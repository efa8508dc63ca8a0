//! Gives up on a request that a server or a balancer has accepted and does not answer.

use std::time::Duration;

use futures::AsyncBufReadExt;
use kube::{Client, Error, Result};

/// How long a list may be silent. kube-apiserver ends a request after that time. A list that keeps
/// arriving has no deadline, because a page of large objects can take minutes on a slow link.
const LIST_SILENCE: Duration = Duration::from_secs(60);
/// How long the head of the response to a watch request may take.
pub(crate) const WATCH_OPENING: Duration = Duration::from_secs(30);

pub(crate) async fn within<T>(limit: Duration, wait: impl Future<Output = Result<T>>) -> Result<T> {
    let silent = |_| Error::Service(format!("the server sent nothing for {limit:?}").into());
    tokio::time::timeout(limit, wait).await.map_err(silent)?
}

/// A list has exceeded its limit, in bytes. It is the cause of an [`Error::Service`].
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the list has more than {0} bytes")]
pub struct ListTooLarge(pub usize);

/// Returns the body of the response to a list request. `max_bytes` may change while it arrives.
pub(crate) async fn read_list(
    client: &Client,
    request: http::Request<Vec<u8>>,
    max_bytes: impl Fn() -> usize,
) -> Result<Vec<u8>> {
    let mut body = Box::pin(within(LIST_SILENCE, client.request_stream(request)).await?);
    let mut text = Vec::new();
    loop {
        let chunk = async { body.fill_buf().await.map_err(Error::ReadEvents) };
        let chunk = within(LIST_SILENCE, chunk).await?;
        if chunk.is_empty() {
            return Ok(text);
        }
        let length = chunk.len();
        text.extend_from_slice(chunk);
        body.consume_unpin(length);
        let limit = max_bytes();
        if text.len() > limit {
            return Err(Error::Service(ListTooLarge(limit).into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::{StreamExt, stream};
    use http_body::Frame;
    use http_body_util::StreamBody;
    use kube::client::Body;

    use super::*;

    /// Reads a body of five bytes, each of which takes this long.
    async fn read(seconds: u64) -> Result<Vec<u8>> {
        let server = tower::service_fn(move |_: http::Request<Body>| async move {
            let bytes = stream::iter(0..5).then(move |_| async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"x")))
            });
            Ok::<_, Infallible>(http::Response::new(StreamBody::new(bytes.boxed())))
        });
        let client = Client::new(server, "default");
        read_list(&client, http::Request::default(), || usize::MAX).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_list_arrives_and_a_stalled_one_fails() {
        assert_eq!(read(59).await.unwrap(), b"xxxxx");
        let error = read(61).await.unwrap_err().to_string();
        assert!(error.ends_with("sent nothing for 60s"), "{error}");
    }
}
