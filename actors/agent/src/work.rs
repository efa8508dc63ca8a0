//! A ManifestWork with its spec and status as raw JSON.
//!
//! An agent holds thousands of works, so it decodes them only on demand. An invalid spec then
//! affects only its own work, not the whole list.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::api::ObjectMeta;
use muster_api::WorkName;
use muster_api::constants::{
    MANIFEST_WORK_FINALIZER, MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY,
};
use muster_api::work::{ManifestWorkSpec, ManifestWorkStatus, RawManifestWork};
use muster_cloudevents::work::{SOURCE_LABEL, check_size, is_single_manifest};
use muster_contract::annotations::{
    CONSENT_ANNOTATION, EPOCH_ANNOTATION, HANDOVER_LABEL, HOOK_EVENT_ANNOTATION, HOOKS_LABEL,
    MIN_SUCCESS_ANNOTATION, NO_HOOKS_ANNOTATION, PART_LABEL, RELEASED_ANNOTATION,
    REMOVAL_ANNOTATION, ROLLBACK_ANNOTATION, ROLLOUT_STARTED_ANNOTATION, SEND_BACK_ANNOTATION,
    SET_GENERATION_ANNOTATION, TEMPLATE_ANNOTATION, UNDO_AFTER_FAILURE, UNDO_ANNOTATION,
    UNDO_TAKEOVER_LABEL, WANTED_ANNOTATION,
};
use muster_contract::consent::Consent;
use muster_contract::extensions;
use muster_contract::freeze::{FROZEN_UNTIL_ANNOTATION, WorkFreeze};
use muster_contract::manifest::{Gvk, ParsedManifest};
use muster_contract::parts::{Header, split_name};
use muster_contract::query::{carrier, kept};
use muster_contract::restore::Restore;
use muster_contract::secrets::is_secret;
use muster_contract::wanted::Wanted;
use muster_work::apply::Digest;
use muster_work::executor::Rights;
use muster_work::lineage::{self, Author, Lineage, Offer};
use muster_work::protection::Policy;
use serde_json::value::RawValue;

/// One state of a work. Cheap to clone.
#[derive(Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Work {
    /// Name on the hub.
    pub name: WorkName,
    /// The UID, which changes if the work is recreated.
    pub uid: Arc<str>,
    /// Counts the changes of the spec.
    pub generation: i64,
    /// Counts all changes.
    pub resource_version: Arc<str>,
    /// Counts the lists of the hub's works. Resource versions compare only within one epoch, because
    /// the hub may have been restored in between.
    pub(crate) epoch: u64,
    /// Labels.
    pub labels: Arc<BTreeMap<String, String>>,
    /// Finalizers.
    pub finalizers: Arc<[String]>,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Whether it arrived as a `manifest` event; see
    /// [`is_single_manifest`](muster_cloudevents::work::is_single_manifest).
    pub is_single_manifest: bool,
    /// Whether its spec is that of a rollback.
    pub is_rollback: bool,
    /// Whether `muster rollout undo` has chosen its spec.
    pub is_undo: bool,
    /// Whether a failed release has brought it back to the spec of that undo.
    pub follows_failure: bool,
    /// When it was created, by the hub's clock.
    created: Option<Timestamp>,
    /// See [`RELEASED_ANNOTATION`].
    released: Option<Timestamp>,
    /// See [`SET_GENERATION_ANNOTATION`].
    set_generation: Option<i64>,
    /// See [`SEND_BACK_ANNOTATION`].
    approval: Option<Arc<str>>,
    /// Its last restore; see [`EPOCH_ANNOTATION`].
    restored: Option<Arc<str>>,
    /// For how long none of its objects is written.
    pub(crate) freeze: Option<Arc<WorkFreeze>>,
    /// Why its set is deleting it; see [`REMOVAL_ANNOTATION`].
    pub(crate) removal: Option<Arc<str>>,
    /// The data that may be deleted.
    pub(crate) consent: Option<Arc<Consent>>,
    /// The objects that leave it, and that other sets want.
    pub(crate) wanted: Option<Arc<Wanted>>,
    /// Its place in a large set.
    pub(crate) header: Option<Arc<Header>>,
    /// Set if Helm's hook annotations order its manifests.
    pub(crate) hooks: Option<Arc<Hooks>>,
    /// The template of its set; see [`TEMPLATE_ANNOTATION`].
    pub(crate) template: Option<Arc<str>>,
    /// See [`MIN_SUCCESS_ANNOTATION`].
    min_success_seconds: u32,
    /// The spec as JSON; `{}` if there is none.
    spec: Arc<str>,
    /// The status as JSON; `{}` if there is none.
    status: Arc<str>,
}

/// What the annotations of a work say about its hooks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Hooks {
    /// When the hub has written its spec.
    pub(crate) written: Option<String>,
    /// If a user has brought that spec back, when it was first rolled out. Only version 0.5 says when.
    pub(crate) undone_to: Option<Timestamp>,
    /// See [`HOOK_EVENT_ANNOTATION`].
    pub(crate) event: Option<Box<str>>,
    /// Whether its deletion runs none.
    pub(crate) are_skipped: bool,
}

/// Omits the spec and status, which can contain Secrets.
impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Work")
            .field("name", &self.name)
            .field("uid", &self.uid)
            .field("generation", &self.generation)
            .field("resource_version", &self.resource_version)
            .field("deleting", &self.deleting)
            .finish_non_exhaustive()
    }
}

impl From<RawManifestWork> for Work {
    fn from(raw: RawManifestWork) -> Self {
        let json = |part: Option<Box<RawValue>>| part.map_or("{}".into(), |raw| raw.get().into());
        let (meta, spec): (_, Arc<str>) = (raw.metadata, json(raw.spec));
        let labels = meta.labels.unwrap_or_default();
        let annotation = |key: &str| meta.annotations.as_ref()?.get(key).map(String::as_str);
        let is_set = |key| annotation(key) == Some("true");
        let hooks = labels
            .get(HOOKS_LABEL)
            .filter(|it| *it == "Helm")
            .map(|_| Hooks {
                written: annotation(ROLLOUT_STARTED_ANNOTATION).map(str::to_owned),
                undone_to: annotation(UNDO_ANNOTATION)
                    .map(|it| it.parse().unwrap_or(Timestamp::MIN)),
                event: annotation(HOOK_EVENT_ANNOTATION).map(Into::into),
                are_skipped: is_set(NO_HOOKS_ANNOTATION),
            });
        let set = labels.get(MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
        Self {
            name: meta.name.unwrap_or_default().into(),
            uid: meta.uid.unwrap_or_default().into(),
            generation: meta.generation.unwrap_or_default(),
            resource_version: meta.resource_version.unwrap_or_default().into(),
            epoch: 0,
            header: set.and_then(|_| Header::find(&spec)).map(Arc::new),
            hooks: hooks.map(Arc::new),
            labels: Arc::new(labels),
            finalizers: meta.finalizers.unwrap_or_default().into(),
            deleting: meta.deletion_timestamp.is_some(),
            is_single_manifest: is_single_manifest(meta.annotations.as_ref()),
            is_rollback: is_set(ROLLBACK_ANNOTATION),
            is_undo: annotation(UNDO_ANNOTATION).is_some(),
            follows_failure: annotation(UNDO_ANNOTATION) == Some(UNDO_AFTER_FAILURE),
            template: annotation(TEMPLATE_ANNOTATION).map(Into::into),
            min_success_seconds: annotation(MIN_SUCCESS_ANNOTATION)
                .and_then(|it| it.parse().ok())
                .unwrap_or_default(),
            created: meta.creation_timestamp.map(|it| it.0),
            released: annotation(RELEASED_ANNOTATION).and_then(|it| it.parse().ok()),
            set_generation: annotation(SET_GENERATION_ANNOTATION).and_then(|it| it.parse().ok()),
            approval: annotation(SEND_BACK_ANNOTATION).map(Into::into),
            restored: annotation(EPOCH_ANNOTATION).map(Into::into),
            freeze: annotation(FROZEN_UNTIL_ANNOTATION)
                .and_then(WorkFreeze::parse)
                .map(Arc::new),
            removal: annotation(REMOVAL_ANNOTATION).map(Into::into),
            consent: annotation(CONSENT_ANNOTATION)
                .and_then(Consent::parse)
                .map(Arc::new),
            wanted: annotation(WANTED_ANNOTATION)
                .and_then(Wanted::parse)
                .map(Arc::new),
            spec,
            status: json(raw.status),
        }
    }
}

/// What a carrier asks.
#[derive(Debug)]
pub(crate) enum Asked {
    Live(Result<carrier::Request, carrier::RequestError>),
    Kept(kept::Request),
}

/// Why a spec is rejected. The message appears in the work's condition.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpecError {
    #[error("the spec cannot be read: {0}")]
    Decode(#[from] serde_json::Error),
    #[error(transparent)]
    Manifests(#[from] muster_cloudevents::work::ManifestsError),
    #[error("executor: differs from that of the first work of the application")]
    Executor,
}

impl Work {
    /// Decodes the spec.
    ///
    /// # Errors
    ///
    /// Fails with the line and column if the spec is invalid.
    pub fn spec(&self) -> serde_json::Result<ManifestWorkSpec> {
        // Some writers send `null` for an empty spec.
        Ok(serde_json::from_str::<Option<_>>(&self.spec)?.unwrap_or_default())
    }

    /// Decodes the spec and, for a work that came as an event, checks its size: no API server has.
    pub(crate) fn admitted_spec(&self) -> Result<ManifestWorkSpec, SpecError> {
        let spec = self.spec()?;
        if self.labels.contains_key(SOURCE_LABEL) {
            check_size(&spec.workload.manifests)?;
        }
        Ok(spec)
    }

    /// Decodes the manifests that can be read.
    pub(crate) fn manifests(&self) -> impl Iterator<Item = ParsedManifest> + use<> {
        let manifests = self.spec().unwrap_or_default().workload.manifests;
        let all = manifests.into_iter().enumerate();
        all.filter_map(|(at, manifest)| ParsedManifest::parse(at, manifest.as_json()).ok())
    }

    /// Returns the owner label, if the work is of a set.
    pub(crate) fn set(&self) -> Option<&str> {
        let label = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        self.labels.get(label).map(String::as_str)
    }

    /// Returns how long its new pods must stay up.
    pub(crate) fn min_success_time(&self) -> Duration {
        Duration::from_secs(self.min_success_seconds.into())
    }

    /// Returns whether its spec has this text anywhere, which is much faster than decoding it.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.spec.contains(text)
    }

    /// Returns whose rights limit it. With a spec that cannot be read, it has none.
    pub(crate) fn rights(&self) -> Rights {
        (self.spec()).map_or(Rights::Nothing, |spec| Rights::of(spec.executor.as_ref()))
    }

    /// Returns what its labels say about its objects.
    pub(crate) fn policy(&self) -> Policy<'_> {
        Policy::of(&self.labels)
    }

    /// Returns what it asks, if it carries a question. A set must not ask without the right to.
    pub(crate) fn request(&self) -> Option<Asked> {
        if self.set().is_some() {
            return None;
        }
        let live = carrier::request(&self.spec).map(Asked::Live);
        live.or_else(|| kept::Request::of(&self.spec).map(Asked::Kept))
    }

    /// Tells the hub which annotations of its manifests this agent follows.
    pub(crate) fn report_extensions(&self, status: &mut ManifestWorkStatus, now: Timestamp) {
        let conditions = &mut status.conditions;
        extensions::report(&self.spec, &self.labels, conditions, self.generation, now);
    }

    /// Returns whether it is known to have arrived with the labels that it has on the hub.
    pub(crate) fn has_hub_labels(&self) -> bool {
        self.set().is_some() || self.labels.contains_key(carrier::LABEL)
    }

    /// Returns the name of the first work and its own position, if it is a further work of a set.
    pub(crate) fn place(&self) -> Option<(&str, usize)> {
        self.labels.get(PART_LABEL).and(self.set())?;
        split_name(&self.name)
    }

    /// Returns whether it has stubs for objects that leave it for another part of its set.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.labels.contains_key(HANDOVER_LABEL)
    }

    /// Returns whether its set wants the objects given back that it has taken over.
    pub(crate) fn undoes_takeover(&self) -> bool {
        self.set().is_some() && self.labels.contains_key(UNDO_TAKEOVER_LABEL)
    }

    /// Decodes the status. An invalid one counts as empty and will be overwritten.
    pub fn status(&self) -> ManifestWorkStatus {
        serde_json::from_str::<Option<_>>(&self.status)
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    /// Returns the size of the status as JSON.
    pub(crate) fn status_bytes(&self) -> usize {
        self.status.len()
    }

    /// Whether the work has the agent's finalizer. Nothing is applied without it.
    pub fn has_finalizer(&self) -> bool {
        self.finalizers
            .iter()
            .any(|name| name == MANIFEST_WORK_FINALIZER)
    }

    /// Returns whether this is an older state of the same work. Non-numeric resource versions do
    /// not compare, so the later arrival wins.
    pub fn is_older_than(&self, other: &Self) -> bool {
        if self.epoch != other.epoch {
            return self.epoch < other.epoch;
        }
        let number = |work: &Self| work.resource_version.parse::<u64>();
        match (number(self), number(other)) {
            (Ok(mine), Ok(others)) => self.uid == other.uid && mine < others,
            _ => false,
        }
    }

    /// Returns whether a later state comes from a hub that has lost this one, in a restore.
    pub(crate) fn is_undone_by(&self, later: &Self) -> bool {
        self.uid == later.uid
            && (later.generation < self.generation
                || later.generation == self.generation && later.spec != self.spec)
    }

    /// Returns whether a restore has brought this spec back.
    pub(crate) fn is_restored(&self) -> bool {
        let epoch = self.restored.as_deref().and_then(|it| it.split_once('@'));
        epoch.is_some_and(|it| it.0.parse() == Ok(self.generation))
    }

    /// Returns whether a user has sent the cluster back to this spec after a restore.
    pub(crate) fn is_sent_back(&self) -> bool {
        lineage::approves(self.approval.as_deref(), self.generation)
    }

    /// Describes its spec and where that comes from. This decodes all manifests.
    pub(crate) fn offer(&self, cluster: &str) -> Offer {
        let manifests: Vec<_> = self.manifests().map(|it| it.object).collect();
        let author = match self.set() {
            None => Author::User,
            Some(_) if self.is_undo => Author::Undo,
            Some(_) if self.is_rollback => Author::Rollback(self.released),
            Some(_) => Author::Set,
        };
        let spec = Lineage {
            cluster: Some(cluster.to_owned()),
            uid: self.uid.to_string(),
            generation: self.generation,
            manifests: Some(lineage::digest(&manifests)),
            created: self.created,
            released: self
                .released
                .filter(|_| !matches!(author, Author::Rollback(_))),
            set_generation: self.set_generation,
            restore: self.restored.as_deref().map(|it| Restore(it.to_owned())),
            approval: self.approval.as_deref().map(str::to_owned),
            ..Lineage::default()
        };
        Offer {
            spec,
            author,
            may_differ: manifests.iter().any(|it| is_secret(Gvk::of(it))),
        }
    }

    /// Returns a cheap digest that changes with its [offer](Self::offer).
    pub(crate) fn offer_digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.uid, self.generation, &self.spec, &self.restored).hash(&mut hasher);
        hasher.finish()
    }

    /// Identifies the version of its spec, also across restores. It says nothing about the content.
    pub(crate) fn spec_version(&self) -> Digest {
        let restored = self.restored.as_deref();
        Digest::of(&(&*self.uid, self.generation, self.released, restored))
    }

    /// Returns a digest of the spec. After a restore, a generation can stand for another spec.
    pub(crate) fn spec_digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.spec.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns whether both are one state, or have the same status, byte for byte.
    pub(crate) fn has_status_of(&self, other: &Self) -> bool {
        self.status == other.status
            || (self.epoch, &self.resource_version) == (other.epoch, &other.resource_version)
    }

    /// Returns the state after a write of its finalizers or its status, given the hub's answer.
    pub(crate) fn after_write(
        &self,
        answer: &ObjectMeta,
        status: Option<&ManifestWorkStatus>,
    ) -> Self {
        let status = status.and_then(|it| serde_json::to_string(it).ok());
        Self {
            resource_version: (answer.resource_version.as_deref().unwrap_or_default()).into(),
            finalizers: answer.finalizers.as_deref().unwrap_or_default().into(),
            status: status.map_or_else(|| self.status.clone(), Into::into),
            ..self.clone()
        }
    }

    /// Returns the object with this spec and status, as a watch would bring it.
    pub(crate) fn raw(&self, metadata: ObjectMeta) -> Option<RawManifestWork> {
        let raw = |text: &str| RawValue::from_string(text.to_owned()).ok();
        Some(RawManifestWork {
            metadata,
            spec: Some(raw(&self.spec)?),
            status: Some(raw(&self.status)?),
        })
    }

    /// Returns whether `newer` needs a pass. Status and most annotations do not count, or the agent's
    /// own patches would trigger one.
    pub fn needs_pass(&self, newer: &Self) -> bool {
        self.uid != newer.uid
            || self.generation != newer.generation
            || self.spec != newer.spec
            || self.labels != newer.labels
            || self.hooks != newer.hooks
            || self.freeze != newer.freeze
            || self.restored != newer.restored
            || self.approval != newer.approval
            || self.deleting != newer.deleting
            || (!newer.deleting && !newer.has_finalizer())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn work(change: impl FnOnce(&mut Value)) -> Work {
        let mut value = json!({
            "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {
                "name": "w", "uid": "1", "generation": 2, "resourceVersion": "7",
                "labels": {"a": "b"}, "finalizers": [MANIFEST_WORK_FINALIZER],
            },
            "spec": {"workload": {"manifests": [{"kind": "X", "n": 1.50}]}},
            "status": {"conditions": []},
        });
        change(&mut value);
        serde_json::from_str::<RawManifestWork>(&value.to_string())
            .unwrap()
            .into()
    }

    #[test]
    fn a_debug_text_holds_no_payload() {
        let secret = work(|work| work["spec"]["secret"] = "hunter2".into());
        let text = format!("{secret:?}");
        assert!(
            text.contains("\"w\"") && !text.contains("hunter2"),
            "{text}"
        );
    }

    #[test]
    fn own_status_patches_ask_for_nothing() {
        let old = work(|_| {});
        let patched = work(|work| {
            work["metadata"]["resourceVersion"] = "8".into();
            work["metadata"]["annotations"] = json!({"x": "y"});
            work["status"] = json!({"resourceStatus": {}});
        });
        assert!(!old.needs_pass(&patched));
    }

    #[test]
    fn states_that_arrive_late_are_recognized() {
        let at = |version: &str| work(|work| work["metadata"]["resourceVersion"] = version.into());
        assert!(at("9").is_older_than(&at("10")));
        assert!(!at("10").is_older_than(&at("9")));
        assert!(!at("9").is_older_than(&at("9")));
        assert!(
            !at("a").is_older_than(&at("b")),
            "opaque versions do not compare"
        );
        let reborn = work(|work| {
            work["metadata"]["uid"] = "2".into();
            work["metadata"]["resourceVersion"] = "9".into();
        });
        assert!(!reborn.is_older_than(&at("10")), "another work");
        let restored = Work {
            epoch: 1,
            ..at("9")
        };
        assert!(!restored.is_older_than(&at("10")) && at("10").is_older_than(&restored));
    }

    #[test]
    fn spec_labels_deletion_identity_and_a_lost_finalizer_ask_for_more() {
        let old = work(|_| {});
        let changes: [fn(&mut Value); 6] = [
            |work| work["spec"] = json!({}),
            |work| work["metadata"]["generation"] = 3.into(),
            |work| work["metadata"]["labels"] = json!({"a": "c"}),
            |work| work["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into(),
            |work| work["metadata"]["uid"] = "2".into(),
            |work| work["metadata"]["finalizers"] = json!([]),
        ];
        for (index, change) in changes.into_iter().enumerate() {
            assert!(old.needs_pass(&work(change)), "change {index}");
        }
    }

    #[test]
    fn spec_and_status_are_optional_and_a_broken_one_breaks_nothing_else() {
        let bare = work(|work| {
            work["spec"] = Value::Null;
            work.as_object_mut().unwrap().remove("status");
        });
        assert!(bare.spec().unwrap().workload.manifests.is_empty());
        assert_eq!(bare.status(), ManifestWorkStatus::default());
        let broken = work(|work| {
            work["spec"] = json!({"workload": {"manifests": 7}});
            work["status"] = json!({"conditions": 7});
        });
        assert!(
            broken
                .spec()
                .unwrap_err()
                .to_string()
                .contains("invalid type")
        );
        assert_eq!(broken.status(), ManifestWorkStatus::default());
    }
}
