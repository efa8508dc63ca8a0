//! What an agent knows of the records on the spoke.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use actix::{Addr, SpawnHandle};
use muster_api::WorkName;

use crate::eviction::Eviction;

/// The lifecycle of an eviction's actor.
#[derive(Debug)]
pub(super) enum EvictionChild {
    Running(Addr<Eviction>),
    Stopping(Addr<Eviction>),
}

impl EvictionChild {
    const fn addr(&self) -> &Addr<Eviction> {
        match self {
            Self::Running(addr) | Self::Stopping(addr) => addr,
        }
    }
}

/// This agent's records and evictions.
#[derive(Debug, Default)]
pub(super) struct RecordBook {
    /// The work of each record.
    pub(super) works: HashMap<Arc<str>, WorkName>,
    /// Which received state of its work each record is for, if the agent keeps works on disk.
    pub(super) received: HashMap<Arc<str>, String>,
    /// Whether the records have been listed.
    pub(super) synced: bool,
    pub(super) evictions: HashMap<Arc<str>, EvictionChild>,
    /// The records seen in the running list.
    pub(super) listing: Option<HashSet<Arc<str>>>,
    pub(super) stream: Option<SpawnHandle>,
}

impl RecordBook {
    /// Resets the watch state. Evictions keep running.
    pub(super) fn restarting(&mut self) {
        self.listing = None;
        self.synced = false;
        self.stream = None;
    }

    /// Returns the current evictions.
    pub(super) fn evictions(&self) -> Vec<Addr<Eviction>> {
        self.evictions
            .values()
            .map(|end| end.addr().clone())
            .collect()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
