//! What has happened to a fleet, in one order for all clusters.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::inputs::Inputs;
use super::shape::ClusterId;
use super::step::Step;
use super::version::{Pods, Version};

/// The state of a cluster's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Starting,
    Healthy,
    Failing,
}

/// How the set says that its release has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    Failed,
}

/// A cluster records a change after it has happened, and its health before it reports that. So a
/// delay can hide a violation, but cannot show one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// A step has begun. The other fields are from its end.
    Step {
        step: Step,
        is_accepted: bool,
        spec: Option<Version>,
    },
    Got(ClusterId, Pods),
    Configured(ClusterId, Inputs),
    Became(ClusterId, Health),
    Migrated(ClusterId, Version),
    /// The cluster has run the hook for a rollback to this version.
    Reverted(ClusterId, Version),
    Seen(Ending),
}

impl Event {
    /// Returns the cluster whose pods or Jobs it has changed.
    pub(super) const fn touched(&self) -> Option<ClusterId> {
        match self {
            Self::Got(id, _) | Self::Migrated(id, _) | Self::Reverted(id, _) => Some(*id),
            _ => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step { step, .. } => write!(f, "{step:?}"),
            Self::Got(id, pods) => write!(f, "c{id} got {pods}"),
            Self::Configured(id, inputs) => write!(f, "c{id} got {inputs}"),
            Self::Became(id, health) => write!(f, "c{id} is {health:?}"),
            Self::Migrated(id, version) => write!(f, "c{id} migrated to {version}"),
            Self::Reverted(id, version) => write!(f, "c{id} ran the rollback hook of {version}"),
            Self::Seen(verdict) => write!(f, "the release is {verdict:?}"),
        }
    }
}

/// The events so far. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct History(Arc<Mutex<Vec<Event>>>);

impl History {
    fn lock(&self) -> MutexGuard<'_, Vec<Event>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event, and returns its position.
    pub(super) fn push(&self, event: Event) -> usize {
        let mut events = self.lock();
        events.push(event);
        events.len() - 1
    }

    pub(super) fn replace(&self, position: usize, event: Event) {
        self.lock()[position] = event;
    }

    pub(super) fn count(&self) -> usize {
        self.lock().len()
    }

    pub(super) fn since(&self, position: usize) -> Vec<Event> {
        self.lock()[position..].to_vec()
    }
}
