//! The supervisor's view of a cluster's sinks: their queues and last reported statuses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures::future::join_all;
use muster_api::ClusterName;
use muster_runtime::supervision::{Refused, Registry, stop, tell};
use tracing::warn;

use crate::area_router::QueueMailbox;
use crate::event_queue::{EventQueue, QueueDeps, SinkStatus};
use crate::sink_routes::SetRoutes;
use crate::sinks::SinkFactory;
use crate::state_file::{Delivered, StateFile, StateFileError};

/// How long a queue may take to flush and stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A sink's state file, if one is configured, and its content.
type Restored = Result<(Option<StateFile>, Delivered), StateFileError>;

struct Entry {
    factory: Arc<dyn SinkFactory>,
    /// `None` until the state file has been read.
    queue: Option<(Addr<EventQueue>, QueueMailbox)>,
    status: SinkStatus,
}

/// The configured sinks of one cluster.
pub(crate) struct Sinks {
    by_name: BTreeMap<String, Entry>,
    /// The newest routes, until every queue has accepted them.
    unsent: Option<SetRoutes>,
}

impl Sinks {
    pub(crate) fn new(factories: BTreeMap<String, Arc<dyn SinkFactory>>) -> Self {
        let entry = |factory| Entry {
            factory,
            queue: None,
            status: SinkStatus::default(),
        };
        let entries = factories
            .into_iter()
            .map(|(name, factory)| (name, entry(factory)));
        Self {
            by_name: entries.collect(),
            unsent: None,
        }
    }

    /// Reads the state files of the sinks that have not started.
    pub(crate) fn restore(
        &self,
        data_dir: Option<PathBuf>,
        cluster: ClusterName,
    ) -> impl Future<Output = Vec<(String, Restored)>> + use<> {
        let mut names = self.names();
        names.retain(|name| self.mailbox(name).is_none());
        let restore_all = move || {
            let restored =
                |name: &String| (name.clone(), restore(data_dir.as_deref(), &cluster, name));
            names.iter().map(restored).collect()
        };
        // If the job fails, the next heartbeat repeats it.
        async {
            tokio::task::spawn_blocking(restore_all)
                .await
                .unwrap_or_default()
        }
    }

    /// Starts the queue of a sink, unless it is running or its state file is unreadable.
    pub(crate) fn start(
        &mut self,
        name: &str,
        restored: Restored,
        deps: QueueDeps,
        registry: &Registry,
    ) {
        let Some(entry) = self
            .by_name
            .get_mut(name)
            .filter(|entry| entry.queue.is_none())
        else {
            return;
        };
        let cluster = &*deps.cluster;
        match restored {
            Ok((file, delivered)) => {
                let sink = entry.factory.create(cluster, !delivered.is_empty());
                let queue = EventQueue::new(deps, name.into(), sink, file, delivered);
                entry.queue = Some(queue.spawn(registry));
                entry.status.error = None;
            }
            // Starting with an empty state instead would resend every object.
            Err(error) => {
                warn!(cluster, sink = %name, %error, "failed to start sink, retrying");
                entry.status.error = Some(error.to_string());
            }
        }
    }

    /// Queues `routes` for the next [`Self::flush`].
    pub(crate) fn set_routes(&mut self, routes: SetRoutes) {
        let relist = self.unsent.as_ref().is_some_and(|unsent| unsent.relist);
        self.unsent = Some(SetRoutes { relist, ..routes });
    }

    /// Sends the queued routes. Returns `false` if a full mailbox calls for a retry.
    pub(crate) fn flush(&mut self) -> bool {
        let Some(mut routes) = self.unsent.take() else {
            return true;
        };
        // A queue with outdated routes cannot redirect batches to the other sinks. So after a
        // refusal all queues relist, but only once all of them are up to date.
        let was_refused = std::mem::take(&mut routes.relist);
        let accepted = self.broadcast(&routes);
        routes.relist = true;
        let done = accepted && (!was_refused || self.broadcast(&routes));
        self.unsent = (!done).then_some(routes);
        done
    }

    fn broadcast(&self, routes: &SetRoutes) -> bool {
        let mut accepted = true;
        for queue in self.queues() {
            accepted &= !matches!(tell(queue, routes.clone()), Err(Refused::Full(_)));
        }
        accepted
    }

    fn queues(&self) -> impl Iterator<Item = &Addr<EventQueue>> {
        self.by_name
            .values()
            .filter_map(|entry| Some(&entry.queue.as_ref()?.0))
    }

    pub(crate) fn all_started(&self) -> bool {
        self.by_name.values().all(|entry| entry.queue.is_some())
    }

    /// Returns the mailbox of a sink that has started.
    pub(crate) fn mailbox(&self, sink: &str) -> Option<&QueueMailbox> {
        Some(&self.by_name.get(sink)?.queue.as_ref()?.1)
    }

    /// Returns the status of a sink, or `None` if there is no such sink.
    pub(crate) fn status(&self, sink: &str) -> Option<&SinkStatus> {
        Some(&self.by_name.get(sink)?.status)
    }

    pub(crate) fn set_status(&mut self, sink: &str, status: SinkStatus) {
        if let Some(entry) = self.by_name.get_mut(sink) {
            entry.status = status;
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }

    /// Flushes and stops all queues.
    pub(crate) fn stop(&self) -> impl Future<Output = ()> + use<> {
        let queues: Vec<_> = self.queues().cloned().collect();
        async move {
            join_all(queues.iter().map(|queue| stop(queue, STOP_TIMEOUT))).await;
        }
    }
}

fn restore(data_dir: Option<&Path>, cluster: &str, sink: &str) -> Restored {
    let Some(data_dir) = data_dir else {
        return Ok((None, Delivered::new()));
    };
    muster_privatefiles::create_dir_all(data_dir)
        .map_err(|error| StateFileError::file(data_dir, error))?;
    let mut file = StateFile::open(&data_dir.join(cluster).join(format!("{sink}.redb")))?;
    let delivered = file.load()?;
    Ok((Some(file), delivered))
}
