//! The interface that sinks implement.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use muster_informers::Area;
use muster_runtime::supervision::IoError;
use muster_watchrules::rule_events::{Event, ObjectKey};

/// Creates one configured sink for each cluster.
pub trait SinkFactory: Send + Sync + std::fmt::Debug {
    /// Creates the sink for `cluster`. `has_state` is set if an earlier run delivered objects to it.
    fn create(&self, cluster: &str, has_state: bool) -> Box<dyn Sink>;

    /// Returns the types that the sink refuses, as group and plural name, each with the reason.
    /// They are not watched for this sink, and rules that name them report the reason.
    fn refuses(&self) -> Vec<((&str, &str), &str)> {
        Vec::new()
    }
}

/// A destination for events.
pub trait Sink: Send + 'static {
    /// Delivers the events in order.
    ///
    /// # Errors
    ///
    /// After an error, the same events are retried with backoff.
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Returns how long to collect events for a batch. A full batch is delivered at once.
    fn window(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether it keeps objects, and not only events.
    fn keeps_objects(&self) -> bool {
        false
    }

    /// Returns the objects that it has in these areas, in any API version. A sink that keeps only events
    /// returns `None`.
    ///
    /// # Errors
    ///
    /// After an error, it is asked again with backoff.
    fn contents(
        &mut self,
        _areas: Vec<Area>,
    ) -> BoxFuture<'_, Result<Option<Vec<Stored>>, SinkError>> {
        Box::pin(async { Ok(None) })
    }

    /// Like [`Self::contents`], for the objects outside these areas.
    ///
    /// # Errors
    ///
    /// After an error, it is asked again with backoff.
    fn unwatched_contents(
        &mut self,
        _areas: Vec<Area>,
    ) -> BoxFuture<'_, Result<Option<Vec<Stored>>, SinkError>> {
        Box::pin(async { Ok(None) })
    }
}

/// An object as a sink has it.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The object.
    pub key: ObjectKey,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The hash of its content, unless that is encrypted.
    pub hash: Option<[u8; 32]>,
}

/// A delivery failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct SinkError {
    /// The message for logs and rule statuses.
    pub text: String,
    /// Whether the sink has lost its state and needs all objects again.
    pub lost: bool,
}

impl SinkError {
    /// Creates an error that leaves the sink's state intact.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            lost: false,
        }
    }
}

impl From<IoError> for SinkError {
    fn from(error: IoError) -> Self {
        Self::new(error.to_string())
    }
}
