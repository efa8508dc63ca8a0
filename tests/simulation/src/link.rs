//! The network between a process and one server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::sleep;

/// What is wrong with a link, or with the server behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outage {
    /// Connections are reset, and new ones refused.
    Down,
    /// Nothing gets through, and all of it arrives afterwards.
    Stalled,
    /// Nothing gets through, and the connections are reset afterwards.
    HalfOpen,
    /// Packets are slow, requests fail, responses are lost, and messages repeat or are overtaken.
    Flaky,
    /// The disk of an API server is full: writes fail, while reads and watches work.
    DiskFull,
}

#[derive(Default)]
struct State {
    /// The number of resets. A connection ends when it changes.
    resets: u64,
    /// The current outage and its end.
    outage: Option<(Outage, Duration)>,
}

#[derive(Clone)]
pub(crate) struct Link {
    state: watch::Sender<State>,
    /// Counts the packets of all links.
    traffic: Arc<AtomicU64>,
    /// The runtime of the servers. Packets travel on it, so they outlive a cancelled request.
    pub(crate) servers: Handle,
}

impl Link {
    pub(crate) fn new(servers: Handle, traffic: Arc<AtomicU64>) -> Self {
        Self {
            state: watch::Sender::default(),
            traffic,
            servers,
        }
    }

    /// Ends all connections.
    pub(crate) fn reset(&self) {
        self.state.send_modify(|state| state.resets += 1);
    }

    pub(crate) fn fail(&self, outage: Outage, until: Duration) {
        if outage == Outage::Down {
            self.reset();
        }
        self.state
            .send_modify(|state| state.outage = Some((outage, until)));
    }

    /// Ends the outage if it is due.
    pub(crate) fn repair(&self, now: Duration) {
        self.state.send_if_modified(|state| {
            let ended = state.outage.take_if(|(_, until)| *until <= now);
            state.resets += u64::from(matches!(ended, Some((Outage::HalfOpen, _))));
            ended.is_some()
        });
    }

    pub(crate) fn has(&self, outage: Outage) -> bool {
        self.state.borrow().outage.is_some_and(|it| it.0 == outage)
    }

    /// Returns whether a flaky link misbehaves this time.
    pub(crate) fn misbehaves(&self) -> bool {
        self.has(Outage::Flaky) && rand::random_bool(0.2)
    }

    pub(crate) fn connect(&self) -> Result<Socket> {
        if self.has(Outage::Down) {
            bail!("connection refused");
        }
        Ok(Socket {
            resets: self.state.borrow().resets,
            link: self.clone(),
        })
    }
}

/// A connection.
#[derive(Clone)]
pub(crate) struct Socket {
    pub(crate) link: Link,
    resets: u64,
}

impl Socket {
    /// Completes when the connection is reset.
    pub(crate) async fn closed(&self) {
        let mut state = self.link.state.subscribe();
        let _ = state.wait_for(|state| state.resets != self.resets).await;
    }

    /// Waits for one packet to arrive, in either direction.
    pub(crate) async fn carry(&self) -> Result<()> {
        let slowest = if self.link.misbehaves() { 1_500 } else { 10 };
        let arrived = async {
            self.link.traffic.fetch_add(1, Relaxed);
            sleep(Duration::from_millis(rand::random_range(0..slowest))).await;
            let is_open = |state: &State| {
                !matches!(state.outage, Some((Outage::Stalled | Outage::HalfOpen, _)))
            };
            let _ = self.link.state.subscribe().wait_for(is_open).await;
            self.link.traffic.fetch_add(1, Relaxed);
        };
        tokio::select! {
            biased;
            () = self.closed() => bail!("connection reset"),
            () = arrived => Ok(()),
        }
    }
}
