//! The connection for a session's publishes.
//!
//! A balancer stops taking calls on a connection after some number or time, and lets those that are
//! open go on. The subscription then stays where it is, and publishes move to a new connection.

use tokio::sync::Mutex;
use tonic::Status;
use tracing::debug;

use super::channel::Channel;
use super::dialer::Dialer;
use crate::proto::PublishRequest;

/// A call can meet an idle connection that was closed, and then one that has reached its limit.
const ATTEMPTS: u32 = 3;

#[derive(Debug)]
pub(super) struct Calls(Mutex<Current>);

#[derive(Debug)]
struct Current {
    dialer: Dialer,
    channel: Channel,
    /// Counts the connections.
    number: u64,
}

impl Calls {
    pub(super) fn new(dialer: Dialer, channel: Channel) -> Self {
        let number = 0;
        Self(Mutex::new(Current {
            dialer,
            channel,
            number,
        }))
    }

    /// Publishes an event. Returns `None` if no connection takes it.
    pub(super) async fn publish(&self, request: PublishRequest) -> Option<Result<(), Status>> {
        let mut failed = None;
        for _ in 0..ATTEMPTS {
            let mut current = self.0.lock().await;
            // Of the calls that fail together, the first one connects.
            if failed == Some(current.number) {
                let dialed = Box::pin(current.dialer.dial()).await;
                current.channel = dialed.inspect_err(|error| debug!(%error)).ok()?;
                current.number += 1;
            }
            failed = Some(current.number);
            let channel = current.channel.clone();
            drop(current);
            match channel.publish(request.clone()).await {
                // A status from the server has no source.
                Err(status) if std::error::Error::source(&status).is_some() => {}
                answer => return Some(answer),
            }
        }
        None
    }
}
