//! Renders the spec of one work, with the labels and annotations that go with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::constants as names;
use muster_api::work::ManifestWorkStatus;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, HANDOVER_LABEL, HOOK_EVENT_ANNOTATION, MIN_SUCCESS_ANNOTATION, PART_LABEL,
    RELEASED_ANNOTATION, ROLLBACK_ANNOTATION, ROLLOUT_STARTED_ANNOTATION,
    SET_GENERATION_ANNOTATION, TEMPLATE_ANNOTATION, UNDO_AFTER_FAILURE, UNDO_ANNOTATION,
    WANTED_ANNOTATION,
};
use muster_contract::consent::Consent;
use muster_contract::safeguard::SAFEGUARD_ANNOTATION;
use muster_contract::wanted::Wanted;
use muster_work::stand_ins;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::blueprint::{
    Agent, Blueprint, ClusterValues, Essentials, Patcher, RenderError, Shrinkage, heads,
    template_id,
};
use crate::release::{Failure, Mark, RELEASE_ANNOTATION};
use crate::replicaset::Departing;

/// What the spec of one work is made from.
#[derive(Debug, Clone)]
pub struct WorkTemplate {
    /// What renders it.
    pub blueprint: Arc<Blueprint>,
    /// The values of its cluster.
    pub values: Option<Arc<ClusterValues>>,
    /// Its release.
    pub mark: Mark,
    /// Whether the blueprint is that of a rollback.
    pub goes_back: bool,
    /// Why the cluster goes back alone, if it does.
    pub failure: Option<Arc<Failure>>,
    /// Whether `muster rollout undo` has brought the blueprint back.
    pub is_undo: bool,
    /// Whether the cluster goes back because a release has failed.
    pub follows_failure: bool,
    /// See [`HOOK_EVENT_ANNOTATION`].
    pub hook_event: Option<&'static str>,
    /// When its release has started, unless the hub has sent the cluster back to that.
    pub released: Option<Timestamp>,
    /// The generation of the set, if the release is the current one.
    pub set_generation: Option<i64>,
    /// How long its new pods must stay up, if it has a health check.
    pub min_success_time: Option<Duration>,
    /// The data that may leave the work.
    pub consent: Option<Consent>,
    /// The objects that leave it, and that other sets want.
    pub wanted: Wanted,
    /// The agent that gets it.
    pub agent: Agent,
    /// The position of the work in a large set.
    pub part: usize,
}

/// The spec of a work, and the metadata that goes with it.
#[derive(Debug)]
#[allow(missing_docs, reason = "the fields of a work")]
pub struct Rendered {
    pub spec: Arc<RawValue>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<&'static str, String>,
}

fn essentials(spec: &RawValue) -> Result<Essentials, RenderError> {
    let spec = heads(spec)?;
    let manifests = spec["workload"]["manifests"].as_array();
    Ok(Essentials::of(manifests.into_iter().flatten().cloned()))
}

impl WorkTemplate {
    /// Compares a spec of the same revision with what the present values make of it.
    ///
    /// # Errors
    ///
    /// Fails if the brake would hold a release that makes this change.
    pub fn check_names(
        &self,
        cluster: &str,
        old: &RawValue,
        patcher: Patcher,
    ) -> Result<(), RenderError> {
        let (blueprint, values) = (&self.blueprint, self.values.as_deref());
        let (new, _) = blueprint.render_work(self.part, cluster, values, patcher, self.agent)?;
        match essentials(old)?.shrinkage(&essentials(&new)?) {
            Some(Shrinkage::Drops { first, .. }) => Err(RenderError::Renamed(first)),
            Some(Shrinkage::Unknown) | None => Ok(()),
        }
    }

    /// Lets OCM's agent bring back the values of the keys that the `failed` spec has replaced.
    ///
    /// # Errors
    ///
    /// Fails if either is no work spec.
    pub fn restore_keys(&self, failed: &Value, new: &mut Rendered) -> Result<(), RenderError> {
        let mut spec = serde_json::from_str(new.spec.get())?;
        if stand_ins::restore_keys(failed, &mut spec) {
            let (spec, stamp) = self.blueprint.stamped(&spec, self.values.as_deref())?;
            new.spec = spec;
            (new.annotations).insert(names::RENDERED_ANNOTATION, stamp.to_string());
        }
        Ok(())
    }

    /// Renders the spec. With the work's `status`, the spec holds on to the objects that leave it.
    /// Returns `None` for a surplus part that has nothing to hold.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render(
        &self,
        cluster: &str,
        status: Option<&ManifestWorkStatus>,
        patcher: Patcher,
        now: Timestamp,
    ) -> Result<Option<Rendered>, RenderError> {
        let (blueprint, values) = (&self.blueprint, self.values.as_deref());
        let parts = blueprint.variations().parts.len();
        let mut labels = BTreeMap::new();
        if self.part == 0 {
            // A cluster gets no part of a template unless it can get all.
            blueprint.check_parts(cluster, values, patcher)?;
        } else {
            labels.insert(PART_LABEL.to_owned(), self.part.to_string());
        }
        let (mut spec, mut stamp) =
            blueprint.render_work(self.part, cluster, values, patcher, self.agent)?;
        if let Some(status) = status {
            let staying = blueprint.heads_of(self.part, &spec)?;
            let mut departing = Departing::find(status, &staying);
            if self.part > parts {
                departing = departing.with_data();
            }
            if !departing.is_empty() {
                let mut value = serde_json::from_str(spec.get())?;
                departing.hold_in(&mut value);
                let held = blueprint.stamped(&value, values)?;
                (spec, stamp) = (held.0, Some(held.1));
                labels.insert(HANDOVER_LABEL.to_owned(), "true".to_owned());
            } else if self.part > parts {
                return Ok(None);
            }
        }
        let started = now.to_string();
        let mut annotations = BTreeMap::from([(ROLLOUT_STARTED_ANNOTATION, started)]);
        annotations.extend(stamp.map(|stamp| (names::RENDERED_ANNOTATION, stamp.to_string())));
        let safeguard = self.agent.safeguard.map(|it| it.as_str().to_owned());
        annotations.extend(safeguard.map(|it| (SAFEGUARD_ANNOTATION, it)));
        annotations.extend(
            self.released
                .map(|it| (RELEASED_ANNOTATION, it.to_string())),
        );
        annotations.extend(
            self.set_generation
                .map(|it| (SET_GENERATION_ANNOTATION, it.to_string())),
        );
        let undo = if self.follows_failure {
            UNDO_AFTER_FAILURE
        } else {
            "true"
        };
        annotations.extend(self.is_undo.then(|| (UNDO_ANNOTATION, undo.to_owned())));
        annotations.extend((self.hook_event).map(|it| (HOOK_EVENT_ANNOTATION, it.to_owned())));
        if let Some(time) = self.min_success_time {
            annotations.insert(TEMPLATE_ANNOTATION, template_id(&blueprint.hash()));
            let seconds = u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
            annotations
                .extend((seconds > 0).then(|| (MIN_SUCCESS_ANNOTATION, seconds.to_string())));
        }
        if self.part == 0 {
            annotations.insert(RELEASE_ANNOTATION, self.mark.to_string());
            let failure = self.failure.as_ref();
            annotations.extend(failure.map(|it| (names::FAILED_ANNOTATION, it.to_string())));
        }
        if !self.wanted.is_empty() {
            annotations.insert(WANTED_ANNOTATION, self.wanted.to_string());
        }
        if self.goes_back {
            annotations.insert(ROLLBACK_ANNOTATION, "true".to_owned());
        } else if let Some(consent) = &self.consent {
            annotations.insert(CONSENT_ANNOTATION, consent.to_string());
        }
        Ok(Some(Rendered {
            spec,
            labels,
            annotations,
        }))
    }
}
