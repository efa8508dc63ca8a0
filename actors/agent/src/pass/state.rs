//! The state of a running pass.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_COMPLETE};
use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{
    AppliedManifestResourceMeta, ConditionRule, ManifestCondition, ManifestResourceMeta,
    ManifestWorkSpec, ManifestWorkStatus,
};
use muster_work::apply::Digest;
use muster_work::apply::hooks::Stage;
use muster_work::apply::ledger::LEDGER_ANNOTATION;
use muster_work::apply::server_side::IgnoreFields;
use muster_work::executor::{Executor, ExecutorError};
use muster_work::manifest::ManifestObjects;
use muster_work::manifest_config::ManifestConfigs;
use muster_work::ownership::{Orphans, Owner};
use muster_work::{adoption, dry_run, health};
use serde_json::json;

use crate::AgentSettings;
use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::env::Env;
use crate::pass::memory::Memory;
use crate::plans::Plans;
use crate::plans::RulesOfKind;
use crate::requeue::RequeueReasons;
use crate::work::Work;
use muster_informers::{ObjectRead, SubscriptionClient};

/// One pass over the manifests of a work.
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Pass<'a> {
    pub(crate) env: &'a Env,
    pub(crate) work: &'a Work,
    /// The status that the pass began with.
    pub(crate) before: &'a ManifestWorkStatus,
    pub(crate) settings: Arc<AgentSettings>,
    pub(crate) memory: Memory,
    pub(crate) requeue: RequeueReasons,
    /// Whether the work is complete, so that nothing is written.
    pub(crate) complete: bool,
    /// The work's executor, if it has one.
    pub(crate) executor: Option<Result<Executor, ExecutorError>>,
    /// Whether objects are created without being read first: the work is new, and none of its
    /// objects has turned out to exist.
    pub(crate) expects_new_objects: bool,
    /// The error that stopped requests to the cluster for this pass.
    pub(crate) lost: Option<ApiError>,
    /// Some manifests were not tried, so it is not known which objects they are for.
    pub(crate) gave_up: bool,
    /// The objects met so far, with the position of the manifest of each.
    pub(crate) objects: HashMap<Box<str>, usize>,
    /// The same by kind, for kinds that the cluster does not have.
    pub(crate) named: ManifestObjects,
    /// The objects whose state is known.
    pub(crate) reads: Vec<ObjectRead>,
    /// `None` once a subscription has failed, so that a pass waits for at most one timeout.
    pub(crate) informers: Option<&'a SubscriptionClient>,
    /// Rules compiled in this pass, shared by manifests with the same options.
    pub(crate) compiled: HashMap<RulesOfKind, Plans>,
    /// Compiled ignored fields, by the address of their settings.
    pub(crate) ignore_fields: HashMap<usize, Arc<IgnoreFields>>,
    /// The options of the work.
    pub(crate) configs: ManifestConfigs<'a>,
    /// The objects to orphan.
    pub(crate) orphans: Orphans<'a>,
    pub(crate) extras: Extras<'a>,
    /// The previous status of the manifests.
    pub(crate) known: KnownManifests<'a>,
    /// The stage of the current manifest.
    pub(crate) stage: Stage,
    /// The object that all further manifests wait for.
    pub(crate) blocker: Option<String>,
    /// The types whose CRDs are in the work or its set. Read when the cluster lacks a type.
    pub(crate) defined_types: Option<HashSet<String>>,
    /// Whether this pass has written the ledger.
    pub(crate) has_saved_ledger: bool,
}

/// A manifest's entry in the record.
#[derive(Debug)]
pub(crate) enum Tracked {
    /// This object exists.
    Object(AppliedManifestResourceMeta),
    /// Its object does not exist.
    Absent,
    /// It is not known which object it is for, or whether that exists.
    Unresolved,
}

/// What a work asks for beyond OCM's behaviour.
pub(crate) struct Extras<'a> {
    /// Whether the work asks for the health of its objects.
    pub(crate) checks_health: bool,
    /// Whether objects that belong to no work are taken over.
    pub(crate) adoption: AdoptionPolicy,
    /// In a dry run, the positions of the manifests that the cluster already has.
    pub(crate) dry_run: Option<&'a [usize]>,
    /// The end of the freeze, while the work is frozen.
    pub(crate) frozen_until: Option<Timestamp>,
    /// How much more text the diffs of the work may have.
    pub(crate) diff_bytes_left: usize,
}

impl<'a> Extras<'a> {
    pub(crate) fn of(work: &Work, spec: &ManifestWorkSpec, dry_run: Option<&'a [usize]>) -> Self {
        Self {
            checks_health: health::is_requested(&spec.manifest_configs),
            adoption: adoption::policy(&work.labels),
            dry_run,
            frozen_until: work.frozen_until.filter(|end| *end > Timestamp::now()),
            diff_bytes_left: dry_run::MAX_WORK_BYTES,
        }
    }
}

impl Pass<'_> {
    /// Returns whether the object is complete and must not be written again. `version` is the digest
    /// of its manifest if that has a `Complete` rule.
    ///
    /// Differs from upstream, where a complete object or work ignores every change of the spec.
    pub(crate) fn is_complete(
        &self,
        meta: &ManifestResourceMeta,
        key: &str,
        version: Option<&Digest>,
    ) -> bool {
        let is_unchanged = |version| {
            let applied = self.memory.ledger.completable.get(&Digest::of(&key));
            applied.is_none_or(|applied| applied == version)
        };
        self.complete || version.is_some_and(is_unchanged) && self.known.is_complete(meta)
    }

    /// Whether the status says that this generation of the manifest was applied.
    pub(super) fn applied_before(&self, meta: &ManifestResourceMeta) -> bool {
        let generation = self.work.generation;
        self.known
            .get(meta)
            .is_some_and(|known| read::is_true_for(&known.conditions, MANIFEST_APPLIED, generation))
    }

    /// Requeues for something that only the cluster can bring about.
    pub(super) const fn wait(&mut self) {
        self.requeue.pods = true;
        self.memory.is_waiting = true;
    }

    /// Writes the ledger if it has changed. Returns whether this pass has written it.
    pub(super) async fn save_ledger(&mut self, record: &Owner) -> Result<bool, ApiError> {
        let annotation = self.memory.ledger.annotation();
        if annotation != self.memory.saved_ledger {
            let annotations = json!({LEDGER_ANNOTATION: annotation});
            applied_work::annotate(&self.env.spoke, record, annotations).await?;
            self.memory.saved_ledger = annotation;
            self.has_saved_ledger = true;
        }
        Ok(self.has_saved_ledger)
    }

    /// Requeues after a failed request, and stops using an unreachable cluster.
    pub(super) fn failed(&mut self, error: &ApiError) {
        self.requeue.retry(error);
        if error.is_unreachable() {
            self.lost.get_or_insert_with(|| error.clone());
        }
    }
}

/// An index of the manifests in a status.
pub(crate) struct KnownManifests<'a> {
    pub(crate) exact: HashMap<&'a ManifestResourceMeta, &'a ManifestCondition>,
    pub(crate) at: HashMap<i32, &'a ManifestCondition>,
    /// By group, kind, namespace and name.
    objects: HashMap<[&'a str; 4], &'a ManifestCondition>,
}

impl<'a> KnownManifests<'a> {
    pub(crate) fn of(manifests: &'a [ManifestCondition]) -> Self {
        let mut all = Self {
            exact: HashMap::with_capacity(manifests.len()),
            at: HashMap::with_capacity(manifests.len()),
            objects: HashMap::with_capacity(manifests.len()),
        };
        for known in manifests {
            let meta = &known.resource_meta;
            all.exact.entry(meta).or_insert(known);
            all.at.entry(meta.ordinal).or_insert(known);
            all.objects.entry(object_of(meta)).or_insert(known);
        }
        all
    }

    /// The entry of a manifest.
    pub(crate) fn get(&self, meta: &ManifestResourceMeta) -> Option<&'a ManifestCondition> {
        self.exact.get(meta).copied()
    }

    /// The entry at a position.
    pub(crate) fn at(&self, ordinal: i32) -> Option<&'a ManifestResourceMeta> {
        self.at.get(&ordinal).map(|known| &known.resource_meta)
    }

    /// The entry of an object, at any position.
    pub(crate) fn of_object<'s>(
        &'s self,
        meta: &'s ManifestResourceMeta,
    ) -> Option<&'s ManifestCondition> {
        let objects: &HashMap<[&str; 4], &ManifestCondition> = &self.objects;
        objects.get(&object_of(meta)).copied()
    }

    pub(crate) fn is_complete(&self, meta: &ManifestResourceMeta) -> bool {
        let known = self.of_object(meta);
        known.is_some_and(|known| read::is_true(&known.conditions, MANIFEST_COMPLETE))
    }
}

pub(crate) fn object_of(meta: &ManifestResourceMeta) -> [&str; 4] {
    [&meta.group, &meta.kind, &meta.namespace, &meta.name].map(String::as_str)
}

/// Whether one of the rules says when an object is complete.
///
/// Differs from upstream: `Complete` without a rule for it is a leftover. Upstream goes on ignoring
/// such a work until its spec changes once more.
pub(crate) fn completes(rules: &[ConditionRule]) -> bool {
    rules.iter().any(|rule| rule.condition == MANIFEST_COMPLETE)
}
