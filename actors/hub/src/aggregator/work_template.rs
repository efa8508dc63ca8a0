//! Renders the spec of one work, with the labels and annotations that go with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::constants as names;
use muster_api::work::ManifestWorkStatus;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, HANDOVER_LABEL, MIN_SUCCESS_ANNOTATION, PART_LABEL, RELEASED_ANNOTATION,
    ROLLBACK_ANNOTATION, ROLLOUT_STARTED_ANNOTATION, SET_GENERATION_ANNOTATION,
    TEMPLATE_ANNOTATION, UNDO_ANNOTATION, WANTED_ANNOTATION,
};
use muster_contract::consent::Consent;
use muster_contract::wanted::Wanted;
use muster_fleet::blueprint::{Blueprint, ClusterValues, Patcher, RenderError, template_id};
use muster_fleet::release::{Failure, Mark, RELEASE_ANNOTATION};
use muster_fleet::replicaset::Departing;
use muster_work::safeguard::{SAFEGUARD_ANNOTATION, Safeguard};
use serde_json::value::RawValue;

const PATCHER: Patcher = |object, patch| Ok(muster_apiserver::patch_object(object, patch)?);

/// What the spec of one work is made from.
#[derive(Debug)]
pub(super) struct WorkTemplate {
    pub(super) blueprint: Arc<Blueprint>,
    pub(super) values: Option<Arc<ClusterValues>>,
    pub(super) mark: Mark,
    /// Whether the blueprint is that of a rollback.
    pub(super) goes_back: bool,
    /// Why the cluster goes back alone, if it does.
    pub(super) failure: Option<Arc<Failure>>,
    /// When the blueprint was first rolled out, if `muster rollout undo` has brought it back.
    pub(super) undone_to: Option<String>,
    /// When the release of the blueprint has started, if that is the current one.
    pub(super) released: Option<Timestamp>,
    /// The generation of the set, for the same.
    pub(super) set_generation: Option<i64>,
    /// How long its new pods must stay up, if it has a health check.
    pub(super) min_success_time: Option<Duration>,
    /// The data that may leave the work.
    pub(super) consent: Option<Consent>,
    /// The objects that leave it, and that other sets want.
    pub(super) wanted: Wanted,
    /// What protects its data, if the set is protected.
    pub(super) safeguard: Option<Safeguard>,
    /// The position of the work in a large set.
    pub(super) part: usize,
}

#[derive(Debug)]
pub(super) struct Rendered {
    pub(super) spec: Arc<RawValue>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) annotations: BTreeMap<&'static str, String>,
}

impl WorkTemplate {
    /// Renders the spec. With the work's `status`, the spec holds on to the objects that leave it.
    /// Returns `None` for a surplus part that has nothing to hold.
    pub(super) fn render(
        &self,
        cluster: &str,
        status: Option<&ManifestWorkStatus>,
    ) -> Result<Option<Rendered>, RenderError> {
        let (blueprint, values) = (&self.blueprint, self.values.as_deref());
        let parts = blueprint.variations().parts.len();
        let mut labels = BTreeMap::new();
        if self.part == 0 {
            // A cluster gets no part of a template unless it can get all.
            for part in (1..=parts).filter(|_| blueprint.varies()) {
                blueprint.render_part(part, cluster, values, PATCHER)?;
            }
        } else {
            labels.insert(PART_LABEL.to_owned(), self.part.to_string());
        }
        let (mut spec, mut stamp) =
            blueprint.render_work(self.part, cluster, values, PATCHER, self.safeguard)?;
        if let Some(status) = status {
            let mut value = serde_json::from_str(spec.get())?;
            let mut departing = Departing::find(status, &value);
            if self.part > parts {
                departing = departing.with_data();
            }
            if !departing.is_empty() {
                departing.hold_in(&mut value);
                let held = blueprint.stamped(&value, values)?;
                (spec, stamp) = (held.0, Some(held.1));
                labels.insert(HANDOVER_LABEL.to_owned(), "true".to_owned());
            } else if self.part > parts {
                return Ok(None);
            }
        }
        let started = Timestamp::now().to_string();
        let mut annotations = BTreeMap::from([(ROLLOUT_STARTED_ANNOTATION, started)]);
        annotations.extend(stamp.map(|stamp| (names::RENDERED_ANNOTATION, stamp.to_string())));
        let safeguard = self.safeguard.map(|it| it.as_str().to_owned());
        annotations.extend(safeguard.map(|it| (SAFEGUARD_ANNOTATION, it)));
        annotations.extend(
            self.released
                .map(|it| (RELEASED_ANNOTATION, it.to_string())),
        );
        annotations.extend(
            self.set_generation
                .map(|it| (SET_GENERATION_ANNOTATION, it.to_string())),
        );
        annotations.extend(self.undone_to.clone().map(|it| (UNDO_ANNOTATION, it)));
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
