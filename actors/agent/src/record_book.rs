//! The cluster's side of what [`ClusterAgent`] knows: records, and which of them have no work.
//!
//! A record whose work is there belongs to the actor of that work, which hears of every change to
//! it. One without a work, or with the name of another hub, gets an [`Eviction`]. Nothing is
//! evicted before the hub has listed its works once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use actix::{Addr, SpawnHandle};

use crate::access_watch::AccessWatch;
use crate::eviction::Eviction;

/// A record as far as it matters here.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) name: Arc<str>,
    pub(crate) work: Arc<str>,
    /// Whether this agent made it.
    pub(crate) own: bool,
    pub(crate) version: u64,
}

/// The eviction of a record, from the side of its owner.
#[derive(Debug)]
pub(crate) enum Ending {
    Running(Addr<Eviction>),
    Stopping(Addr<Eviction>),
}

impl Ending {
    const fn addr(&self) -> &Addr<Eviction> {
        match self {
            Self::Running(addr) | Self::Stopping(addr) => addr,
        }
    }
}

/// The records of this agent, and who sees to those without a work.
#[derive(Debug, Default)]
pub(crate) struct RecordBook {
    /// The work of each record.
    pub(crate) works: HashMap<Arc<str>, Arc<str>>,
    pub(crate) endings: HashMap<Arc<str>, Ending>,
    /// The records named by the list under way.
    pub(crate) listing: Option<HashSet<Arc<str>>>,
    pub(crate) stream: Option<SpawnHandle>,
    pub(crate) access: Option<Addr<AccessWatch>>,
}

impl RecordBook {
    /// Forgets what a new list says again; evictions go on.
    pub(crate) fn restarting(&mut self) {
        self.listing = None;
        self.stream = None;
    }

    /// Evictions at present.
    pub(crate) fn evictions(&self) -> Vec<Addr<Eviction>> {
        self.endings
            .values()
            .map(|end| end.addr().clone())
            .collect()
    }

    /// The watch of rights, if any work needed it.
    pub(crate) fn access(&self) -> Option<Addr<AccessWatch>> {
        self.access.clone()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}
