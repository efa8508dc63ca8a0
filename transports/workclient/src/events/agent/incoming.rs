//! Merges a received work into the stored one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWork, ManifestWorkSpec};
use muster_apiserver::{Mirror, MirrorError, RawObject};
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::DIGEST_ANNOTATION;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, NO_HOOKS_ANNOTATION, PROTECT_DATA_LABEL, REMOVAL_ANNOTATION,
    WANTED_ANNOTATION,
};
use serde_json::value::to_raw_value;

use super::naming::{NAME_ANNOTATION, RECEIVED_LABEL};

/// A received work, prepared for storage.
pub(super) struct Incoming(ManifestWork);

impl Incoming {
    pub(super) fn new(mut work: ManifestWork, name: &str) -> Self {
        let at_source = work.metadata.name.replace(name.to_owned());
        if let Some(at_source) = at_source.filter(|at_source| *at_source != name) {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.insert(NAME_ANNOTATION.to_owned(), at_source);
        }
        work.metadata.managed_fields = None;
        // Owner references point to objects in the source's cluster.
        work.metadata.owner_references = None;
        // Nothing here would end a grace period.
        work.metadata.deletion_grace_period_seconds = None;
        Self(work)
    }

    /// Stores the work. Its manifests stay the bytes that the source has sent.
    pub(super) async fn store(
        self,
        mirror: &Mirror,
        cluster: &str,
        is_on_disk: bool,
    ) -> Result<(), MirrorError> {
        let name = self.0.metadata.name.as_deref().unwrap_or_default();
        mirror
            .put_raw(cluster, name, |old| self.merge(old, is_on_disk))
            .await
    }

    /// Merges the work into the stored one, keeping the agent's status and finalizers.
    fn merge(&self, old: Option<RawObject>, is_on_disk: bool) -> RawObject {
        let mut new = RawObject {
            metadata: self.0.metadata.clone(),
            spec: to_raw_value(&self.0.spec).ok(),
            status: None,
        };
        // The source sends no versions, so count them locally.
        if self.0.version() == 0 {
            let before = old.as_ref().and_then(|old| old.metadata.generation);
            let has_changed = old.as_ref().is_none_or(|old| !self.has_spec_of(old));
            new.metadata.generation = Some(before.unwrap_or_default() + i64::from(has_changed));
        }
        let metadata = &mut new.metadata;
        if is_on_disk {
            let state = received_label(metadata);
            let labels = metadata.labels.get_or_insert_default();
            labels.insert(RECEIVED_LABEL.to_owned(), state);
        }
        match old {
            // The agent would add it first, which takes another commit.
            None => metadata.finalizers = Some(vec![MANIFEST_WORK_FINALIZER.to_owned()]),
            Some(old) => {
                let is_same = old.metadata.uid == metadata.uid;
                if is_same && self.0.is_deleting() {
                    return self.mark_for_deletion(old);
                }
                // A restored source has given the version to another spec.
                let has_diverged = old.metadata.generation == metadata.generation
                    && digest_of(&old.metadata) != digest_of(metadata)
                    && !self.has_spec_of(&old);
                let went_back = metadata.generation < old.metadata.generation;
                if !self.0.is_deleting() {
                    metadata.finalizers = old.metadata.finalizers;
                }
                if is_same {
                    let created = metadata.creation_timestamp.take();
                    metadata.creation_timestamp = created.or(old.metadata.creation_timestamp);
                    new.status = old.status.filter(|_| !has_diverged && !went_back);
                }
            }
        }
        let now = || Time(Timestamp::now());
        metadata.creation_timestamp.get_or_insert_with(now);
        new
    }

    /// Compares by content, because a source may order its keys differently each time.
    fn has_spec_of(&self, stored: &RawObject) -> bool {
        let json = stored.spec.as_ref().map_or("{}", |spec| spec.get());
        serde_json::from_str::<ManifestWorkSpec>(json).is_ok_and(|spec| spec == self.0.spec)
    }

    /// The agent may have missed the last update, so a deletion's spec replaces the stored one. If
    /// it has none, the stored one stays.
    fn mark_for_deletion(&self, mut stored: RawObject) -> RawObject {
        let (metadata, sent) = (&mut stored.metadata, &self.0.metadata);
        if !self.0.spec.workload.manifests.is_empty() {
            stored.spec = to_raw_value(&self.0.spec).ok();
            // Large metadata arrives trimmed, so nothing is removed.
            let labels = sent.labels.clone().unwrap_or_default();
            metadata.labels.get_or_insert_default().extend(labels);
            let annotations = sent.annotations.clone().unwrap_or_default();
            metadata
                .annotations
                .get_or_insert_default()
                .extend(annotations);
        }
        if metadata.deletion_timestamp.is_none() {
            metadata
                .deletion_timestamp
                .clone_from(&sent.deletion_timestamp);
            // The conditions of the deletion name the generation that the source gave it.
            if self.0.version() != 0 {
                metadata.generation = Some(self.0.version());
            }
        }
        // These count even without a spec.
        for key in [
            REMOVAL_ANNOTATION,
            CONSENT_ANNOTATION,
            NO_HOOKS_ANNOTATION,
            WANTED_ANNOTATION,
        ] {
            copy(key, sent.annotations.as_ref(), &mut metadata.annotations);
        }
        copy(
            PROTECT_DATA_LABEL,
            sent.labels.as_ref(),
            &mut metadata.labels,
        );
        // Without a finalizer, neither the work nor its objects would be cleaned up.
        let finalizers = metadata.finalizers.get_or_insert_default();
        if finalizers.is_empty() {
            finalizers.push(MANIFEST_WORK_FINALIZER.to_owned());
        }
        stored
    }
}

fn copy(
    key: &str,
    from: Option<&BTreeMap<String, String>>,
    to: &mut Option<BTreeMap<String, String>>,
) {
    if let Some(value) = from.and_then(|all| all.get(key)) {
        to.get_or_insert_default()
            .insert(key.to_owned(), value.clone());
    }
}

fn digest_of(work: &ObjectMeta) -> Option<&str> {
    Some(work.annotations.as_ref()?.get(DIGEST_ANNOTATION)?)
}

fn received_label(work: &ObjectMeta) -> String {
    let letters = |text: Option<&str>, most| -> String {
        let letters = text.unwrap_or_default().chars();
        letters
            .filter(char::is_ascii_alphanumeric)
            .take(most)
            .collect()
    };
    let (uid, digest) = (
        letters(work.uid.as_deref(), 32),
        letters(digest_of(work), 8),
    );
    let generation = work.generation.unwrap_or_default().unsigned_abs();
    format!("u{uid}-{digest}-{generation}")
}
