//! What every subscription does besides carrying events: heartbeats, checks and an orderly end.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use prost::Message;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tracing::warn;

use super::caller::Caller;
use super::metrics::OpenSubscription;
use super::options::IsCutOff;
use super::reviews::Right;
use crate::packing::hub::Specs;
use crate::proto::CloudEvent;

/// How long a quiet subscription may outlast its login.
const RECHECK_INTERVAL: Duration = Duration::from_secs(40);

/// The response stream of `Subscribe`.
pub(super) type Responses = BoxStream<'static, Result<CloudEvent, Status>>;

/// Fails while the hub cannot read its store. Silence must not pass for the absence of changes.
pub(super) async fn check_store(is_cut_off: Option<&IsCutOff>) -> Result<(), Status> {
    if let Some(is_cut_off) = is_cut_off
        && is_cut_off().await
    {
        return Err(Status::unavailable("the hub cannot read its database"));
    }
    Ok(())
}

pub(super) struct Subscription {
    pub(super) events: BoxStream<'static, CloudEvent>,
    pub(super) caller: Caller,
    /// Checked again before each event.
    pub(super) right: Right,
    pub(super) heartbeat: Option<Duration>,
    /// The client's size limit. A larger event would end the stream after every resync.
    pub(super) max_bytes: usize,
    /// Set if the client reads packed events.
    pub(super) specs: Option<Specs>,
    pub(super) closing: CancellationToken,
    pub(super) is_cut_off: Option<IsCutOff>,
    /// When the login was last found valid.
    pub(super) checked: Instant,
}

impl Subscription {
    /// Returns a stream that ends with an error. That is never `CANCELLED`, after which sdk-go's
    /// client would not reconnect.
    pub(super) fn into_stream(self) -> Responses {
        let state = (Box::new(self), Instant::now(), OpenSubscription::new());
        stream::unfold(Some(state), async |state| {
            let (mut subscription, mut last_heartbeat, mut open) = state?;
            let next = subscription.next(&mut last_heartbeat).await;
            let Err(status) = &next else {
                return Some((next, Some((subscription, last_heartbeat, open))));
            };
            open.code = status.code();
            drop(open);
            Some((next, None))
        })
        .boxed()
    }

    async fn next(&mut self, last_heartbeat: &mut Instant) -> Result<CloudEvent, Status> {
        let due = *last_heartbeat + self.heartbeat.unwrap_or_default();
        loop {
            let event = tokio::select! {
                biased;
                () = self.closing.cancelled() => {
                    return Err(Status::unavailable("the hub is stopping, or no longer leads"));
                }
                () = sleep_until(due), if self.heartbeat.is_some() => {
                    *last_heartbeat = Instant::now();
                    self.caller.check_certificate()?;
                    check_store(self.is_cut_off.as_ref()).await?;
                    return Ok(CloudEvent::heartbeat());
                }
                () = sleep_until(self.checked + RECHECK_INTERVAL) => {
                    self.checked = Instant::now();
                    check_store(self.is_cut_off.as_ref()).await?;
                    match self.caller.recheck(&self.right).await {
                        Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => return Err(status),
                        _ => continue,
                    }
                }
                event = self.events.next() => event,
            };
            let replaced = "the subscription was replaced or fell behind, subscribe again";
            let mut event = event.ok_or_else(|| Status::unavailable(replaced))?;
            let user = self.caller.user().await?;
            self.caller.authorize(&user, &self.right).await?;
            let bytes = event.encoded_len();
            if bytes <= self.max_bytes {
                if let Some(specs) = &mut self.specs {
                    specs.pack(&mut event);
                }
                return Ok(event);
            }
            let (id, user) = (event.attribute("ce-resourceid"), user.name());
            warn!(
                user,
                kind = event.kind,
                ?id,
                bytes,
                "skipped an event over the client's size limit"
            );
        }
    }
}
