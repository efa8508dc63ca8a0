//! The parts of a watched work that the index needs.

use std::cell::OnceCell;
use std::num::NonZeroU64;

use muster_api::constants::{ABANDONED, ABANDONED_CLUSTER_DELETED};
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_api::{ClusterName, ResourceId, WorkName};
use muster_cloudevents::work::status_hash;
use muster_contract::outline::spec_digest;
use muster_contract::reasons::NOT_SENDABLE;
use serde_json::value::RawValue;

use super::finalizer;
use crate::events::copy_digest::metadata_digest;
use crate::events::digest::status_digest;

/// A work without its spec.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct WorkSummary {
    pub(super) uid: ResourceId,
    pub(super) cluster: ClusterName,
    pub(super) name: WorkName,
    pub(super) version: i64,
    pub(super) deleting: bool,
    /// Whether it has the finalizer that precedes a send, and is not being deleted.
    pub(super) is_held: bool,
    /// Whether the hub no longer expects the agent to clean up.
    pub(super) is_abandoned: bool,
    /// Digest of the labels and annotations, which change without a new version.
    pub(super) metadata_digest: u64,
    /// Digest of the spec, unless the index has it already.
    pub(super) spec_digest: Option<NonZeroU64>,
    pub(super) status_digest: u64,
    /// Whether the index will need the decoded status, and it was left to another task.
    pub(super) is_deferred: bool,
    raw_status: Option<Box<RawValue>>,
    status: OnceCell<StatusSummary>,
}

#[derive(Debug)]
pub(super) struct StatusSummary {
    pub(super) hash: String,
    pub(super) reported: bool,
    /// Whether an agent has reported on the current version.
    pub(super) is_current: bool,
}

impl WorkSummary {
    pub(super) fn new(work: RawManifestWork, needs_digest: bool) -> Self {
        let meta = work.metadata;
        let metadata_digest = metadata_digest(&meta);
        let label = meta.labels.as_ref().and_then(|all| all.get(ABANDONED));
        Self {
            is_abandoned: label.is_some_and(|it| {
                it.eq_ignore_ascii_case("true") || it == ABANDONED_CLUSTER_DELETED
            }),
            is_held: meta.deletion_timestamp.is_none() && !finalizer::needs_patch(&meta, true),
            uid: meta.uid.unwrap_or_default().into(),
            cluster: meta.namespace.unwrap_or_default().into(),
            name: meta.name.unwrap_or_default().into(),
            version: meta.generation.unwrap_or_default(),
            deleting: meta.deletion_timestamp.is_some(),
            metadata_digest,
            spec_digest: (work.spec.filter(|_| needs_digest))
                .and_then(|spec| NonZeroU64::new(spec_digest(spec.get()))),
            status_digest: status_digest(work.status.as_deref()),
            is_deferred: false,
            raw_status: work.status,
            status: OnceCell::new(),
        }
    }

    /// Decodes and hashes the status, at most once. A worker does this in advance, so the
    /// session pays for it only if the index changed while the summary was queued.
    pub(super) fn decode_status(&self) -> &StatusSummary {
        self.status.get_or_init(|| {
            let raw = self.raw_status.as_deref().map_or("{}", RawValue::get);
            let status: ManifestWorkStatus = serde_json::from_str(raw).unwrap_or_default();
            let conditions = &status.conditions;
            StatusSummary {
                hash: status_hash(&status),
                reported: is_reported(&status),
                is_current: conditions.iter().all(|it| it.reason != NOT_SENDABLE)
                    && conditions
                        .iter()
                        .any(|it| it.observed_generation == Some(self.version)),
            }
        })
    }
}

/// Returns whether the status came from an agent. `NotSendable` is set by the hub.
pub(super) fn is_reported(status: &ManifestWorkStatus) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|condition| condition.reason != NOT_SENDABLE)
}

#[cfg(test)]
mod tests {
    use kube::runtime::watcher::Event;
    use muster_apiserver::ApiServer;
    use muster_cloudevents::Dialect;
    use serde_json::json;

    use crate::events::{SourceEvents, SourceMessage, SourceSession};

    fn is_hashed(message: &SourceMessage) -> bool {
        matches!(message, SourceMessage::WorkObserved(work) if work.status.get().is_some())
    }

    #[tokio::test]
    async fn only_an_unknown_status_in_a_list_is_left_to_another_task() {
        let hub = ApiServer::builder().build().await.unwrap();
        let events = SourceEvents::new("hub".into(), Dialect::Enhancement);
        let mut session = SourceSession::new(events, hub.client()).unwrap();
        let store = session.store();
        let summarize = |event: fn(_) -> _| {
            let meta = json!({"uid": "1", "name": "web", "namespace": "edge"});
            let work = serde_json::from_value(json!({"metadata": meta, "status": {}}));
            store.summarize(event(work.unwrap())).unwrap()
        };
        let watched = summarize(Event::Apply);
        assert!(is_hashed(&watched) && !watched.needs_preparation());

        let listed = summarize(Event::InitApply);
        assert!(!is_hashed(&listed) && listed.needs_preparation());
        listed.prepare();
        assert!(is_hashed(&listed));

        session.handle(listed);
        let relisted = summarize(Event::InitApply);
        assert!(!is_hashed(&relisted) && !relisted.needs_preparation());
    }
}
