//! Publishes on the current connection.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_cloudevents::Outgoing;
use muster_cloudevents::bus::{Publish, PublishError};
use prost::Message;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::calls::Calls;
use crate::packing;
use crate::proto::{CloudEvent, DEFAULT_MAX_BYTES, PublishRequest};

/// A subscribed connection.
#[derive(Debug, Clone)]
pub(super) struct Link {
    pub(super) calls: Arc<Calls>,
    /// The server's size limit. Only a muster hub announces it.
    pub(super) announced_max_bytes: Option<usize>,
    /// Whether the server reads packed events.
    pub(super) packs: bool,
    pub(super) timeout: Duration,
    /// Cancelled when the connection ends, or to end it.
    pub(super) ended: CancellationToken,
}

impl Link {
    async fn publish(self, Outgoing { topic, message }: Outgoing) -> Result<(), PublishError> {
        let mut event = CloudEvent::from(message);
        // OCM's server refuses this action. To it, every status is an update.
        if self.announced_max_bytes.is_none()
            && let Some(kind) = event.kind.strip_suffix(".status.resync_response")
        {
            event.kind = format!("{kind}.status.update_request");
        }
        let is_status = event.kind.ends_with(".status.update_request");
        let mut request = PublishRequest { event: Some(event) };
        let bytes = request.encoded_len();
        let limit = self.announced_max_bytes.unwrap_or(DEFAULT_MAX_BYTES);
        if bytes > limit {
            return Err(PublishError::TooLarge {
                topic,
                bytes,
                limit,
            });
        }
        if let Some(event) = request.event.as_mut().filter(|_| self.packs) {
            packing::pack_status(event);
        }
        let call = timeout(self.timeout, self.calls.publish(request));
        let error = match self.ended.run_until_cancelled(call).await {
            Some(Ok(Some(Ok(())))) => return Ok(()),
            // OCM's server adds its finalizer to a new work, and then conflicts with its own write.
            Some(Ok(Some(Err(status)))) if is_status && is_conflict(&status) => {
                return Err(PublishError::Busy);
            }
            Some(Ok(Some(Err(status)))) => {
                // The next connection reads the credentials again.
                if status.code() == Code::Unauthenticated {
                    self.ended.cancel();
                }
                return Err(PublishError::Refused {
                    topic,
                    reason: describe(&status),
                    permanent: is_permanent(&status),
                });
            }
            Some(Err(_)) => PublishError::TimedOut(self.timeout),
            Some(Ok(None)) | None => PublishError::Lost,
        };
        self.ended.cancel();
        Err(error)
    }
}

fn is_permanent(status: &Status) -> bool {
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange => true,
        // This is how grpc-go reports an oversized message.
        Code::ResourceExhausted => status.message().contains("larger than max"),
        // A balancer finds it too large.
        _ => status.message().ends_with("HTTP status code 413"),
    }
}

/// The Kubernetes error that OCM's server puts into the message of a status, as JSON.
#[derive(Deserialize)]
struct ApiError {
    message: String,
    #[serde(default)]
    code: u16,
}

fn api_error(status: &Status) -> Option<ApiError> {
    #[derive(Deserialize)]
    struct Wrapped {
        #[serde(rename = "ErrStatus")]
        error: ApiError,
    }
    let wrapped = serde_json::from_str::<Wrapped>(status.message());
    wrapped.ok().map(|it| it.error)
}

fn is_conflict(status: &Status) -> bool {
    api_error(status).is_some_and(|it| it.code == 409)
}

/// Formats a status, with the message of the Kubernetes error that it may contain.
pub(super) fn describe(status: &Status) -> String {
    if let Some(cause) = std::iter::successors(status.source(), |it| (*it).source()).last() {
        return cause.to_string();
    }
    let error = api_error(status);
    let message = error.as_ref().map_or(status.message(), |it| &it.message);
    format!("{:?}: {message}", status.code())
}

/// The publisher of a driver, which outlives connections.
pub(super) struct CurrentLink(pub(super) watch::Receiver<Option<Link>>);

impl Publish for CurrentLink {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        let link = self.0.borrow().clone();
        async move {
            let link = link.ok_or(PublishError::NotConnected)?;
            // Only presence is retained, and the server sees that from the subscription.
            if retain {
                Ok(())
            } else {
                link.publish(outgoing).await
            }
        }
        .boxed()
    }
}
