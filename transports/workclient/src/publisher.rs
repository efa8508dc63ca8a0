//! Runs a source without an actor.

use std::fmt;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use muster_api::work::RawManifestWork;
use muster_cloudevents::bus::Bus;
use tracing::warn;

use crate::events::{EventsError, SourceEvents, SourceSession};

type Task = Result<BoxFuture<'static, ()>, EventsError>;

/// How [`Driver::Source`](crate::Driver::Source) sends its works.
#[derive(Clone)]
pub struct Publisher {
    pub(crate) source: String,
    /// Behind a pointer, so that a program that never publishes, such as an agent, lacks the code.
    pub(crate) start: Arc<dyn Fn(Client) -> Task + Send + Sync>,
}

impl Publisher {
    /// Returns a publisher that connects to `bus` once the client is built.
    pub fn new(events: SourceEvents, bus: Arc<dyn Bus>) -> Self {
        Self {
            source: events.source.to_string(),
            start: Arc::new(move |client| publish(client, events.clone(), bus.clone())),
        }
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Publisher").field(&self.source).finish()
    }
}

/// Returns the task that publishes the works behind `client` and stores their statuses.
fn publish(client: Client, events: SourceEvents, bus: Arc<dyn Bus>) -> Task {
    let mut session = SourceSession::new(events, client.clone())?;
    let works = muster_kubeclient::watcher(
        Api::<RawManifestWork>::all(client),
        watcher::Config::default(),
    );
    let events = works.default_backoff().filter_map(async |event| {
        let warn = |error: &watcher::Error| warn!(%error, "work store watch failed, retrying");
        event.inspect_err(warn).ok()
    });
    let mut events = events.boxed();
    Ok(Box::pin(async move {
        // Agents would delete the works that a source has not listed yet.
        session.load(&mut events).await;
        session.join(&*bus);
        session.run(events).await;
    }))
}
