//! Liveness of the streams that must not end silently (contract C11).
//!
//! The owner of a watch, subscription or lease reports its state through a [`StreamHealth`].
//! Readiness lists each stream that is not alive, with its error and the start of the outage.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::metrics;

/// The name of a stream, and a number that distinguishes streams with the same name.
type Key = (String, u64);

#[derive(Debug, Clone)]
enum State {
    Starting,
    Alive,
    Failing {
        since: Timestamp,
        began: Instant,
        error: String,
    },
}

/// One stream in a readiness report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StreamReport {
    /// Name of the stream.
    pub name: String,
    /// Current state.
    #[serde(flatten)]
    pub state: StreamState,
}

/// The state of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum StreamState {
    /// It has not synced yet.
    Starting,
    /// It works.
    Alive,
    /// It fails and is being retried.
    Failing {
        /// The start of the outage.
        since: Timestamp,
        /// The latest error.
        error: String,
    },
}

/// The streams of this process by name. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Health {
    streams: Arc<Mutex<BTreeMap<Key, State>>>,
}

impl Health {
    /// Creates an empty set of streams.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a stream, not ready until its owner reports [`StreamHealth::alive`].
    /// The stream leaves the list when the returned handle is dropped.
    pub fn stream(&self, name: impl Into<String>) -> StreamHealth {
        let key: Key = (name.into(), 0);
        self.lock().insert(key.clone(), State::Starting);
        StreamHealth {
            health: self.clone(),
            key,
            optional: false,
            failures: None,
        }
    }

    /// Registers a stream that affects readiness only while it fails, such as a watch with a
    /// polling fallback.
    pub fn optional_stream(&self, name: impl Into<String>) -> StreamHealth {
        self.optional_instance(name, 0)
    }

    /// Like [`Health::optional_stream`], for one of several streams that share a name.
    pub fn optional_instance(&self, name: impl Into<String>, instance: u64) -> StreamHealth {
        StreamHealth {
            health: self.clone(),
            key: (name.into(), instance),
            optional: true,
            failures: None,
        }
    }

    /// Returns the reasons why this process is not ready, if any.
    pub fn not_ready(&self) -> Vec<String> {
        self.lock()
            .iter()
            .filter_map(|((name, _), state)| match state {
                State::Alive => None,
                State::Starting => Some(format!("{name}: not synced yet")),
                State::Failing { since, error, .. } => {
                    Some(format!("{name}: {error} (since {since})"))
                }
            })
            .collect()
    }

    /// Returns all streams, sorted by name.
    pub fn streams(&self) -> Vec<StreamReport> {
        let streams = self.lock();
        let all = streams.iter().map(|((name, _), state)| StreamReport {
            name: name.clone(),
            state: match state {
                State::Starting => StreamState::Starting,
                State::Alive => StreamState::Alive,
                State::Failing { since, error, .. } => StreamState::Failing {
                    since: *since,
                    error: error.clone(),
                },
            },
        });
        all.collect()
    }

    /// Records how many streams are not ready and how many threads have been blocked for at least
    /// `stall_limit`. Call it before metrics are read.
    pub fn measure(&self, stall_limit: Duration) {
        metrics::not_ready(self.not_ready().len());
        metrics::threads_stalled(muster_watchdog::stalls(stall_limit).len());
    }

    /// Returns the error of a stream that has been failing for at least `at_least`.
    pub fn failing_for(&self, name: &str, instance: u64, at_least: Duration) -> Option<String> {
        match self.lock().get(&(name.to_owned(), instance))? {
            State::Failing { began, error, .. } if began.elapsed() >= at_least => {
                Some(error.clone())
            }
            _ => None,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, State>> {
        // A panic while holding the lock leaves a map of plain values, which is still usable.
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The owner's side of one stream in [`Health`].
#[derive(Debug)]
pub struct StreamHealth {
    health: Health,
    key: Key,
    optional: bool,
    failures: Option<Arc<Notify>>,
}

impl StreamHealth {
    /// Notifies `failures` each time the stream is marked as failing.
    #[must_use]
    pub fn notifying(mut self, failures: Arc<Notify>) -> Self {
        self.failures = Some(failures);
        self
    }

    /// Returns the name of the stream.
    pub fn name(&self) -> &str {
        &self.key.0
    }

    /// Marks the stream as working.
    pub fn alive(&self) {
        let mut streams = self.health.lock();
        if self.optional {
            streams.remove(&self.key);
            return;
        }
        match streams.get_mut(&self.key) {
            Some(State::Alive) => {}
            Some(state) => *state = State::Alive,
            None => {
                streams.insert(self.key.clone(), State::Alive);
            }
        }
    }

    /// Marks the stream as failing. Repeated calls keep the start of the outage.
    pub fn failing(&self, error: impl std::fmt::Display) {
        let mut streams = self.health.lock();
        let (since, began) = match streams.get(&self.key) {
            Some(State::Failing { since, began, .. }) => (*since, *began),
            _ => (Timestamp::now(), Instant::now()),
        };
        let failing = State::Failing {
            since,
            began,
            error: error.to_string(),
        };
        streams.insert(self.key.clone(), failing);
        if let Some(failures) = &self.failures {
            failures.notify_one();
        }
    }
}

impl Drop for StreamHealth {
    fn drop(&mut self) {
        self.health.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_ready_only_while_it_is_alive() {
        let health = Health::new();
        let stream = health.stream("hub works");
        assert_eq!(health.not_ready(), ["hub works: not synced yet"]);
        assert_eq!(health.streams()[0].state, StreamState::Starting);
        stream.alive();
        assert!(health.not_ready().is_empty());
        assert_eq!(health.streams()[0].state, StreamState::Alive);
        stream.failing("410 gone");
        let told = serde_json::to_value(health.streams()).unwrap();
        let since = told[0]["since"].clone();
        assert_eq!(
            told,
            serde_json::json!([
                {"name": "hub works", "state": "failing", "since": since, "error": "410 gone"}
            ])
        );
        let reasons = health.not_ready();
        assert!(
            reasons[0].starts_with("hub works: 410 gone (since "),
            "{reasons:?}"
        );
        drop(stream);
        assert!(health.not_ready().is_empty());
    }

    #[test]
    fn an_optional_stream_counts_only_while_it_fails() {
        let health = Health::new();
        let stream = health.optional_stream("watch of pods");
        assert!(health.not_ready().is_empty());
        stream.failing("connection refused");
        assert_eq!(health.not_ready().len(), 1);
        stream.alive();
        assert!(health.not_ready().is_empty());
        stream.failing("connection refused");
        drop(stream);
        assert!(health.not_ready().is_empty());
    }
}
