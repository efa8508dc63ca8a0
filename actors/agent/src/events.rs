//! The Kubernetes Events that the agent records on its cluster.

use std::sync::OnceLock;

use k8s_openapi::api::core::v1::ObjectReference;
use muster_contract::event_draft::EventDraft;
use muster_runtime::events::{AGENT_COMPONENT, Recorder, Reporter};
use muster_runtime::supervision::Io;
use muster_work::ownership::Owner;
use serde_json::Value;

use crate::client::calls::Calls;

/// A write has undone another client's change.
pub(crate) const DRIFT_REPAIRED: &str = "DriftRepaired";
/// Objects stay although their work or manifest is gone.
pub(crate) const KEPT: &str = "Kept";

/// Records Events. Most agents never have one, so the recorder starts with the first.
#[derive(Debug)]
pub(crate) struct Events {
    io: Io,
    calls: Calls,
    recorder: OnceLock<Recorder>,
}

impl Events {
    pub(crate) const fn new(io: Io, client: kube::Client) -> Self {
        Self {
            io,
            calls: Calls::new(client),
            recorder: OnceLock::new(),
        }
    }

    /// Records an Event about a live object.
    pub(crate) fn of_object(&self, object: &Value, draft: EventDraft) {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let metadata = &object["metadata"];
        let about = ObjectReference {
            api_version: text(&object["apiVersion"]),
            kind: text(&object["kind"]),
            namespace: text(&metadata["namespace"]),
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            ..ObjectReference::default()
        };
        self.record(about, draft);
    }

    /// Records an Event about a record. Unlike one about an object, it outlives the namespace.
    pub(crate) fn of_record(&self, record: &Owner, draft: EventDraft) {
        let reference = record.reference();
        let about = ObjectReference {
            api_version: Some(reference.api_version),
            kind: Some(reference.kind),
            name: Some(reference.name),
            uid: Some(reference.uid),
            ..ObjectReference::default()
        };
        self.record(about, draft);
    }

    fn record(&self, about: ObjectReference, draft: EventDraft) {
        let reporter = Reporter {
            component: AGENT_COMPONENT,
            prunes: false,
        };
        let start = || Recorder::start(&self.io, self.calls.client(), reporter);
        self.recorder.get_or_init(start).record(about, draft);
    }
}
