//! The state of a running pass.

use std::collections::{HashMap, HashSet};

use muster_api::work::AppliedManifestResourceMeta;
use muster_contract::dry_run::{self, DryRun};
use muster_contract::manifest::{ManifestError, ManifestObjects, ParsedManifest};
use muster_informers::ObjectRead;
use muster_work::autoscalers::Autoscalers;
use muster_work::keys::Keys;
use muster_work::plan::gate::Limits;

use crate::client::calls::ApiError;
use crate::env::Env;
use crate::pass::memory::Memory;
use crate::pass::observation::Observer;
use crate::pass::part::Part;
use crate::pass::record::Records;
use crate::pass::work_status::ManifestReport;
use crate::requeue::RequeueReasons;

/// One pass over the manifests of an application.
pub(super) struct Pass<'a> {
    pub(super) env: &'a Env,
    pub(super) parts: &'a [Part<'a>],
    pub(super) limits: Limits<'a>,
    pub(super) dry_run: Option<&'a DryRun>,
    pub(super) records: Records,
    pub(super) memory: &'a mut Memory,
    pub(super) observer: Observer<'a>,
    pub(super) tally: Tally,
}

/// What a pass has found out so far.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) requeue: RequeueReasons,
    /// Why the pass makes no further request to the cluster.
    pub(super) stopped: Option<String>,
    /// The objects met so far, with the position of the manifest of each.
    pub(super) objects: HashMap<Box<str>, usize>,
    /// The same by kind, for kinds that the cluster does not have.
    pub(super) named: ManifestObjects,
    /// The objects whose state is known, by the position of their manifest.
    pub(super) reads: HashMap<usize, ObjectRead>,
    /// The types whose CRDs are in the application's set. Read when the cluster lacks a type.
    pub(super) defined_types: Option<HashSet<String>>,
    /// The autoscalers among the manifests.
    pub(super) autoscalers: Autoscalers,
    /// The keys that the manifests use.
    pub(super) keys: Keys,
    /// How much text the diffs have.
    pub(super) diff_bytes: usize,
    /// Whether an object has turned out to exist.
    pub(super) has_found: bool,
}

impl Tally {
    /// Takes note of what the manifests say about each other.
    pub(super) fn survey(
        &mut self,
        limits: Limits<'_>,
        parsed: &[Result<ParsedManifest, ManifestError>],
    ) {
        if limits.policy.set.is_some() {
            self.autoscalers = Autoscalers::of(parsed.iter().flatten());
        }
        if parsed.iter().flatten().any(|it| it.gvk().kind == "Secret") {
            self.keys = Keys::of(parsed.iter().flatten().map(|it| &it.object));
        }
    }

    /// Requeues after a failed request, and stops using an unreachable cluster.
    pub(super) fn failed(&mut self, error: &ApiError) {
        self.requeue.retry(error);
        if error.is_unreachable() {
            self.stopped.get_or_insert_with(|| error.to_string());
        }
    }

    /// Returns the condition that reports an effect.
    pub(super) fn drifted(
        &mut self,
        effect: &dry_run::Effect,
        generation: i64,
    ) -> muster_api::Condition {
        let mut left = dry_run::MAX_WORK_BYTES - self.diff_bytes;
        let condition = effect.condition(&mut left, generation, jiff::Timestamp::now());
        self.diff_bytes = dry_run::MAX_WORK_BYTES - left;
        condition
    }
}

impl Pass<'_> {
    /// Requeues for something that only the cluster can bring about.
    pub(super) const fn wait(&mut self) {
        self.tally.requeue.pods = true;
        self.memory.is_waiting = true;
    }
}

/// The result for one manifest.
#[derive(Debug)]
pub(super) struct Object {
    pub(super) part: usize,
    pub(super) report: ManifestReport,
    pub(super) tracked: Tracked,
    /// Whether it is a hook that has run and failed.
    pub(super) has_run_and_failed: bool,
    /// Whether the executor lacks a right to it.
    pub(super) is_denied: bool,
}

/// A manifest's entry in the records.
#[derive(Debug)]
pub(super) enum Tracked {
    /// This object exists, and belongs in the records of these parts.
    Object(AppliedManifestResourceMeta, Vec<usize>),
    /// Its object does not exist.
    Absent,
    /// It is not known which object it is for, or whether that exists.
    Unresolved,
}
