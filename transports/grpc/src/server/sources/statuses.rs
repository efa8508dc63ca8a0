//! Encodes the statuses of a source's works.

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::work::{ManifestWork, ManifestWorkSpec, ManifestWorkStatus};
use muster_cloudevents::sequence::Sequence;
use muster_cloudevents::work::{self, Form, WorkCodec, deleted_condition};
use muster_cloudevents::{Action, Codec, Event, Stamp};
use serde_json::Value;
use tracing::warn;

use super::bundle;
use crate::server::feed::View;

pub(super) struct Statuses {
    source: String,
    sequence: Sequence,
}

impl Statuses {
    pub(super) fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            sequence: Sequence::new(),
        }
    }

    fn encode(&mut self, mut work: ManifestWork, action: Action) -> Option<Event> {
        work.labels_mut()
            .insert(work::SOURCE_LABEL.to_owned(), self.source.clone());
        let stamp = Stamp::now();
        let sequence_id = self.sequence.next(stamp.time.as_millisecond());
        let event =
            work::encode_status(Form::Bundles, stamp, "muster", action, &sequence_id, &work);
        let failed = |error: &_| warn!(source = self.source, %error, "failed to encode a status");
        let event = event.inspect_err(failed).ok()?;
        // Maestro's client has no cache, and takes the spec from the status event.
        let mut data: Value = serde_json::from_slice(&event.data).ok()?;
        data["manifestBundle"] = bundle::spec_payload(&work);
        Some(event.with_json(data.to_string()))
    }
}

impl View for Statuses {
    type Object = ManifestWork;
    const MAX_OBJECTS: usize = 1_000_000;

    fn identify(&self, work: &ManifestWork) -> (String, String) {
        (work.name_any(), WorkCodec(Form::Bundles).status_hash(work))
    }

    fn changed(&mut self, stored: ManifestWork, action: Action) -> Option<Event> {
        let mut work = bundle::from_stored(stored);
        let conditions = &work
            .status
            .as_ref()
            .filter(|it| !it.conditions.is_empty())?
            .conditions;
        // The version of a status is the one that the agent has seen.
        let seen = conditions
            .iter()
            .filter_map(|it| it.observed_generation)
            .max();
        work.metadata.generation = seen.or(work.metadata.generation);
        let action = match action {
            Action::CreateRequest => Action::UpdateRequest,
            other => other,
        };
        self.encode(work, action)
    }

    fn removed(&mut self, id: String, last: Option<ManifestWork>) -> Option<Event> {
        let unseen = || ManifestWork::new(&id, ManifestWorkSpec::default());
        let mut work = bundle::from_stored(last.unwrap_or_else(unseen));
        let cluster = work.namespace().unwrap_or_default();
        work.status = Some(ManifestWorkStatus {
            conditions: vec![deleted_condition(&cluster, Timestamp::now())],
            ..ManifestWorkStatus::default()
        });
        self.encode(work, Action::UpdateRequest)
    }
}
