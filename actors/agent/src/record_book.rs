//! The records on the spoke and their evictions, as [`ClusterAgent`](crate::ClusterAgent) tracks
//! them.
//!
//! Changes to a record go to the actor of its work. A record without a work, or from another hub,
//! gets an [`Eviction`], but not before the hub's works have been listed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use actix::{Addr, SpawnHandle};
use muster_api::WorkName;

use crate::access_watch::AccessWatch;
use crate::eviction::Eviction;

/// The relevant fields of a record.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) name: Arc<str>,
    pub(crate) work: WorkName,
    /// Whether this agent made it.
    pub(crate) own: bool,
    pub(crate) version: u64,
}

/// The lifecycle of an eviction's actor.
#[derive(Debug)]
pub(crate) enum EvictionChild {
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
pub(crate) struct RecordBook {
    /// The work of each record.
    pub(crate) works: HashMap<Arc<str>, WorkName>,
    pub(crate) evictions: HashMap<Arc<str>, EvictionChild>,
    /// The records seen in the running list.
    pub(crate) listing: Option<HashSet<Arc<str>>>,
    pub(crate) stream: Option<SpawnHandle>,
    pub(crate) access: Option<Addr<AccessWatch>>,
}

impl RecordBook {
    /// Resets the watch state. Evictions keep running.
    pub(crate) fn restarting(&mut self) {
        self.listing = None;
        self.stream = None;
    }

    /// Returns the current evictions.
    pub(crate) fn evictions(&self) -> Vec<Addr<Eviction>> {
        self.evictions
            .values()
            .map(|end| end.addr().clone())
            .collect()
    }

    /// Returns the RBAC watch, if it was started.
    pub(crate) fn access(&self) -> Option<Addr<AccessWatch>> {
        self.access.clone()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
