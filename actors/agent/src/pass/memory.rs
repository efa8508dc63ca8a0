//! The state that a work keeps between passes.

use std::collections::HashMap;
use std::sync::Arc;

use muster_contract::inventory::Item;
use muster_work::apply::drift::{Drift, FIGHT_TIMEOUT, pause_after};
use muster_work::apply::ledger::Ledger;
use muster_work::apply::server_side::IgnoreFields;
use muster_work::plan::goal::{Last, SeenKey};
use tokio::time::Instant;

use crate::application::Application;
use crate::cache::records::KnownRecord;
use crate::client::hub_works::Refused;
use crate::observe::{Rest, Subscriptions};
use crate::pass::rechecks::Rechecks;
use crate::plans::Plans;
use crate::work::Work;

/// A work's cache between passes. All of it can be rebuilt.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Memory {
    pub(crate) uid: Arc<str>,
    pub(crate) generation: i64,
    pub(crate) spec_digest: u64,
    /// By object.
    pub(crate) applied: HashMap<Box<str>, Last>,
    /// What it has last seen of its keys, by object.
    pub(crate) keys: HashMap<Box<str>, SeenKey>,
    /// The [shape](Application::shape) of the application.
    pub(crate) shape: u64,
    /// For each of its works.
    pub(crate) parts: Vec<PartMemory>,
    /// Compiled rules by ordinal; manifests without rules have none.
    pub(crate) plans: HashMap<usize, Plans>,
    /// Compiled fields to ignore by ordinal.
    pub(crate) ignore_fields: HashMap<usize, Arc<IgnoreFields>>,
    /// The watched objects.
    pub(crate) subscriptions: Subscriptions,
    pub(crate) rechecks: Rechecks,
    /// Holds reports back after a large status.
    pub(crate) status_rest: Rest,
    /// Nothing is watched, because the work is ready (`watch.stop_when_ready`).
    pub(crate) resting: bool,
    /// When the work last changed.
    pub(crate) quiet_since: Option<Instant>,
    /// The generation of the last complete pass.
    pub(crate) reconciled_generation: Option<i64>,
    /// The record's ledger, with the changes of the running pass.
    pub(crate) ledger: Ledger,
    /// The warnings of the last write by object. An empty text removes those in the status.
    pub(crate) warnings: HashMap<Box<str>, String>,
    /// Recently repaired drift by object.
    pub(crate) repairs: HashMap<Box<str>, Repairs>,
    /// Describes the last repair of drift in this generation, if the work is of a set.
    pub(crate) last_repair: String,
    pub(crate) pruning: Pruning,
    /// Whether an object that becomes ready or finishes needs a pass.
    pub(crate) is_waiting: bool,
    /// Whether it has yet to stay healthy for `minSuccessTime`, which a pass starts to count.
    pub(crate) is_observing: bool,
    /// Whether a write of this generation has given a workload new pods.
    pub(crate) has_new_pods: bool,
    /// The time of its first pass, by the wall clock.
    pub(crate) known_since: Option<jiff::Timestamp>,
    /// Since when a manifest of this generation has been refused permanently.
    pub(crate) refused_since: Option<Instant>,
    /// Since when the CRD of the record has been on its way back.
    pub(crate) unrecorded_since: Option<Instant>,
    /// Why the last pass has left a new spec alone.
    pub(crate) doubt: Option<Doubt>,
}

/// Why a new spec may no longer be what the hub wants.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Doubt {
    /// The hub had this later generation at this time.
    Superseded(i64, Instant),
    /// The hub has not answered since this time.
    Unanswered(Instant),
}

/// What is remembered of one work of an application.
#[derive(Debug, Default)]
pub(crate) struct PartMemory {
    uid: Arc<str>,
    /// Its record after the last pass.
    pub(crate) record: Option<KnownRecord>,
    /// The [digest](Work::offer_digest) of the last spec that was not held.
    pub(crate) admitted: Option<u64>,
    /// The ledger as that has it.
    pub(crate) ledger: Option<String>,
    /// The [breaks](muster_work::lineage::Lineage::breaks) that it has noted.
    pub(crate) breaks: Option<u32>,
    /// Values that the hub rejected.
    pub(crate) refused: Refused,
}

/// What has become of the objects that left the work with this generation.
#[derive(Debug, Default)]
pub(crate) struct Pruning {
    /// When their removal began.
    pub(crate) since: Option<Instant>,
    /// Those that were released, each with the reason.
    pub(crate) kept: Vec<String>,
    /// A description of those that wait for the work to be healthy.
    pub(crate) deferred: String,
    /// Those that a rollback has not given their values back.
    pub(crate) unrestored: Vec<String>,
    /// Those that wait for anything, by their UID.
    pub(crate) leaving: Vec<(String, Item)>,
}

/// The repairs of one object that followed each other closely.
#[derive(Debug)]
pub(crate) struct Repairs {
    count: u32,
    last: Instant,
    drift: Drift,
}

impl Repairs {
    pub(crate) fn after(earlier: Option<Self>, drift: Drift) -> Self {
        Self {
            count: earlier.map_or(1, |it| it.count.saturating_add(1)),
            last: Instant::now(),
            drift,
        }
    }

    /// Returns whether the next repair has to wait.
    pub(crate) fn is_paused(&self) -> bool {
        pause_after(self.count).is_some_and(|pause| self.last.elapsed() < pause)
    }

    /// Describes the fight, if they are one.
    pub(crate) fn fight(&self) -> Option<String> {
        pause_after(self.count)?;
        let Self { count, drift, .. } = self;
        Some(format!(
            "contested by another writer, and repaired {count} times in a row, now with growing pauses: {drift}"
        ))
    }
}

impl Memory {
    /// Counts the breaks of all parts.
    pub(super) fn breaks(&self) -> u32 {
        self.parts.iter().filter_map(|it| it.breaks).sum()
    }

    /// Drops what is stale for this state of the application.
    pub(crate) fn for_application(mut self, application: &Application) -> Self {
        let (work, shape) = (application.first(), application.shape());
        let spec_digest = work.spec_digest();
        let has_diverged = self.spec_digest != spec_digest && work.generation <= self.generation;
        if self.uid != work.uid || has_diverged {
            self = Self::default();
        }
        (self.uid, self.spec_digest) = (Arc::clone(&work.uid), spec_digest);
        let mut known = std::mem::take(&mut self.parts);
        self.parts.reserve_exact(application.members.len());
        for uid in application.members.iter().map(|it| &it.work.uid) {
            let known = known
                .iter_mut()
                .find(|it| it.uid == *uid)
                .map(std::mem::take);
            let uid = Arc::clone(uid);
            self.parts.push(PartMemory {
                uid,
                ..known.unwrap_or_default()
            });
        }
        if (self.generation, self.shape) != (work.generation, shape) {
            (self.generation, self.shape) = (work.generation, shape);
            self.plans.clear();
            self.ignore_fields.clear();
            for part in &mut self.parts {
                part.refused = Refused::default();
            }
            (self.resting, self.has_new_pods) = (false, false);
            (self.quiet_since, self.refused_since) = (None, None);
            self.repairs.clear();
            self.last_repair.clear();
            self.pruning = Pruning::default();
            self.rechecks = Rechecks::default();
        }
        self.rechecks.clear();
        (self.is_waiting, self.is_observing) = (false, false);
        self.repairs
            .retain(|_, it| it.last.elapsed() < FIGHT_TIMEOUT);
        self
    }

    /// Takes note of the state that a patch of the status has left a work in.
    pub(crate) fn note_status(&mut self, before: &Work, after: Option<&Work>) {
        if let Some(after) = after.filter(|it| !it.has_status_of(before)) {
            self.status_rest.after_status(after.status_bytes());
        }
    }

    /// Returns whether drift was repaired at this time or later.
    pub(crate) fn has_repaired_since(&self, time: Instant) -> bool {
        self.repairs.values().any(|it| it.last >= time)
    }

    /// Returns the work's own record after the last pass.
    pub(crate) fn record(&self) -> Option<&KnownRecord> {
        self.parts.first()?.record.as_ref()
    }

    /// Drops what earlier passes have learnt about the objects.
    pub(crate) fn forget_objects(&mut self) {
        self.ledger = Ledger::default();
        self.applied.clear();
        self.keys.clear();
        self.repairs.clear();
    }

    /// Makes the next pass read the records.
    pub(crate) fn forget_records(&mut self) {
        for part in &mut self.parts {
            part.record = None;
        }
    }

    /// Returns whether this generation of the work has had a complete pass.
    pub(crate) fn is_of(&self, work: &Work) -> bool {
        self.uid == work.uid && self.reconciled_generation == Some(work.generation)
    }
}
