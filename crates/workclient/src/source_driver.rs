//! Runs a source without an actor.

use futures::StreamExt;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use muster_api::work::RawManifestWork;
use muster_cloudevents::bus::Bus;
use std::sync::Arc;
use tracing::warn;

use crate::events::{EventsError, SourceEvents, SourceSession};

/// Returns the task that publishes the works behind `client` and stores their statuses.
pub(crate) fn publish(
    client: Client,
    events: SourceEvents,
    bus: Arc<dyn Bus>,
) -> Result<impl Future<Output = ()> + Send + use<>, EventsError> {
    let mut session = SourceSession::new(events, client.clone())?;
    let works = watcher(
        Api::<RawManifestWork>::all(client),
        watcher::Config::default(),
    );
    let events = works.default_backoff().filter_map(async |event| {
        let warn = |error: &watcher::Error| warn!(%error, "work store watch failed, retrying");
        event.inspect_err(warn).ok()
    });
    let mut events = events.boxed();
    Ok(async move {
        // Agents would delete the works that a source has not listed yet.
        session.load(&mut events).await;
        session.join(&*bus);
        session.run(events).await;
    })
}
