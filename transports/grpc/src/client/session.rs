//! One connection, from dialing to its end.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_cloudevents::bus::{BusEvent, Delivery};
use muster_cloudevents::presence::SourcePresence;
use muster_cloudevents::{Message, Stamp};
use muster_net::packing::{Damaged, Unpacker};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status, Streaming};
use tracing::{info, warn};

use super::calls::Calls;
use super::dialer::{DialError, Dialer};
use super::link::{Link, describe};
use crate::packing;
use crate::proto::{CloudEvent, HEARTBEAT, SubscriptionRequest, header};

/// How long to wait for the error of a server that has sent no subscription ID, as in sdk-go.
const ERROR_TIMEOUT: Duration = Duration::from_secs(5);
/// Heartbeat intervals of silence after which the server counts as gone.
const MISSED_HEARTBEATS: u32 = 3;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionEnd {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("failed to subscribe within {0:?}")]
    TimedOut(Duration),
    #[error("failed to subscribe: {}", describe(.0))]
    Refused(Status),
    #[error("no subscription-id in header")]
    NoSubscriptionId,
    #[error("the subscription ended: {}", describe(.0))]
    Failed(Status),
    #[error("the server ended the subscription")]
    Ended,
    #[error("stream timeout: no heartbeat received for {0:?}")]
    NoHeartbeat(Duration),
    #[error("the server did not answer a publish, or rejected its credentials")]
    PublishFailed,
    /// The next subscription begins with whole specs.
    #[error(transparent)]
    Damaged(#[from] Damaged),
    #[error("the credentials have changed")]
    NewCredentials,
}

impl SessionEnd {
    /// Returns whether the server is away, or its proxy or standby says so.
    pub(super) fn is_unreachable(&self) -> bool {
        match self {
            Self::Dial(DialError::Connect { .. }) | Self::TimedOut(_) => true,
            Self::Refused(status) => status.code() == Code::Unavailable,
            _ => false,
        }
    }
}

/// What a session needs, and where it reports to.
pub(super) struct Session {
    pub(super) dialer: Dialer,
    pub(super) request: SubscriptionRequest,
    pub(super) link: watch::Sender<Option<Link>>,
    pub(super) events: mpsc::Sender<BusEvent>,
}

fn number<T: std::str::FromStr>(headers: &MetadataMap, name: &str) -> Option<T> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

impl Session {
    /// Connects, and delivers events until the connection ends.
    pub(super) async fn run(&mut self) -> Result<Infallible, SessionEnd> {
        let limit = self.dialer.options().dial_timeout;
        let subscribe = async {
            let channel = self.dialer.dial().await?;
            let mut request = Request::new(self.request.clone());
            packing::announce(request.metadata_mut());
            let response = channel.subscribe(request).await;
            Ok::<_, SessionEnd>((channel, response.map_err(SessionEnd::Refused)?))
        };
        let subscribed = timeout(limit, Box::pin(subscribe)).await;
        let (channel, response) = subscribed.map_err(|_| SessionEnd::TimedOut(limit))??;
        let (headers, mut stream, _) = response.into_parts();
        if headers.get_all(header::SUBSCRIPTION_ID).iter().count() != 1 {
            return Err(match timeout(ERROR_TIMEOUT, stream.message()).await {
                Ok(Err(status)) => SessionEnd::Refused(status),
                _ => SessionEnd::NoSubscriptionId,
            });
        }
        let options = self.dialer.options();
        info!(url = options.url, "subscribed over gRPC");
        let ended = CancellationToken::new();
        let _ends_publishes = ended.clone().drop_guard();
        self.link.send_replace(Some(Link {
            calls: Arc::new(Calls::new(self.dialer.clone(), channel.clone())),
            announced_max_bytes: number(&headers, header::MAX_BYTES),
            packs: packing::is_announced(&headers),
            timeout: options.publish_timeout,
            ended: ended.clone(),
        }));
        let interval = number::<u32>(&headers, header::HEARTBEAT_MILLIS);
        let announced = interval.map(|it| Duration::from_millis(it.into()) * MISSED_HEARTBEATS);
        let silence = options.heartbeat_timeout.or(announced);
        tokio::select! {
            biased;
            end = self.receive(stream, silence.unwrap_or(Duration::MAX), channel.max_bytes) => end,
            () = ended.cancelled() => Err(SessionEnd::PublishFailed),
            () = self.dialer.credentials_changed() => Err(SessionEnd::NewCredentials),
        }
    }

    async fn receive(
        &self,
        mut stream: Streaming<CloudEvent>,
        max_silence: Duration,
        max_bytes: usize,
    ) -> Result<Infallible, SessionEnd> {
        let _ = self.events.send(BusEvent::Subscribed).await;
        // The server is the source. It says nothing to an agent that has no works.
        let online = SourcePresence { connected: true };
        self.deliver(online.event(Stamp::now(), "server").into())
            .await;
        // Time spent on a slow consumer does not count, because heartbeats wait behind its events.
        let (mut left, mut unpacker) = (max_silence, Unpacker::default());
        loop {
            let started = Instant::now();
            let next = timeout(left, stream.message()).await;
            let next = next.map_err(|_| SessionEnd::NoHeartbeat(max_silence))?;
            let mut event = next.map_err(SessionEnd::Failed)?.ok_or(SessionEnd::Ended)?;
            if event.kind == HEARTBEAT {
                left = max_silence;
                continue;
            }
            left = left.saturating_sub(started.elapsed());
            packing::unpack_spec(&mut event, &mut unpacker, max_bytes)?;
            let id = event.id.clone();
            if is_unversioned_deletion(&event) {
                warn!(id, "ignored a deletion without resourceversion");
                continue;
            }
            match Message::try_from(event) {
                Ok(message) => self.deliver(message).await,
                Err(error) => warn!(id, %error, "dropped an event"),
            }
        }
    }

    async fn deliver(&self, message: Message) {
        let delivery = Delivery::new(self.request.cluster_name.clone(), message, None);
        // The driver stops when the receiver is gone.
        let _ = self.events.send(delivery.into()).await;
    }
}

/// OCM's server sends these for every work if it gets a resync before its caches are filled.
fn is_unversioned_deletion(event: &CloudEvent) -> bool {
    event.attribute("ce-deletiontimestamp").is_some()
        && event.attribute("ce-resourceversion").is_none()
}
