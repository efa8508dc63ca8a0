//! Subscribed objects without a cluster. The bench feeds the informer's router itself.

use std::time::Duration;

use actix::{Actor, Addr};
use anyhow::{Result, ensure};
use muster_agent::WatchedGroup;
use muster_api::work::ManifestResourceMeta;
use muster_informers::{ObjectRouter, WatchSupervisor};
use muster_runtime::supervision::{Health, Io, Registry};
use muster_watchrules::watch_plan::WatchLimits;
use tokio::sync::watch;

use super::fixtures;

/// A supervisor that registers subscriptions but opens no watch.
pub struct Subscribed {
    supervisor: Addr<WatchSupervisor>,
    reported: watch::Sender<usize>,
}

impl Subscribed {
    /// Starts the supervisor on the current arbiter.
    pub fn start() -> Result<Self> {
        let client = kube::Client::try_from(kube::Config::new("http://127.0.0.1:9".parse()?))?;
        let limits = WatchLimits {
            max_watches: 0,
            ..WatchLimits::default()
        };
        let (io, registry, health) = (Io::current(), Registry::new(), Health::new());
        Ok(Self {
            supervisor: WatchSupervisor::new("bench", client, limits, io, registry, health).start(),
            reported: watch::Sender::new(0),
        })
    }

    /// Creates all per-object state: that of a work, of the registry, and of an informer.
    pub async fn add(
        &self,
        objects: impl IntoIterator<Item = ManifestResourceMeta>,
    ) -> Result<ObjectRouter> {
        let (supervisor, reported) = (self.supervisor.clone(), self.reported.clone());
        let on_report = move |count: usize| reported.send_modify(|total| *total += count);
        let rules = fixtures::feedback_rules();
        let subscriptions = WatchedGroup::spawn(supervisor, objects, &rules, on_report).await?;
        Ok(ObjectRouter::new(subscriptions))
    }

    /// Lets the actors, which run on this thread, plan and empty their mailboxes.
    pub async fn settle() {
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Fails unless exactly one state was reported.
    pub async fn expect_one_report(&self) -> Result<()> {
        Self::settle().await;
        let reported = *self.reported.borrow();
        ensure!(
            reported == 1,
            "{reported} states passed the filter, expected only the first"
        );
        Ok(())
    }
}
