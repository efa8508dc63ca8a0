//! The part of a source that runs on worker tasks: API requests, decoding and hashing.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::watcher::Event;
use kube::{Api, Client};
use muster_api::work::{ManifestWork, ManifestWorkSpec, RawManifestWork};
use muster_api::{ClusterName, ResourceId};
use muster_cloudevents::client::{ReadError, SourceEntry, SourceStore, StatusOutcome, WriteError};
use muster_cloudevents::presence::Presence;
use muster_cloudevents::protocol::{Codec, StatusMeta};
use muster_cloudevents::resync::{Resource, StatusHashes};
use muster_cloudevents::work::{DIGEST_ANNOTATION, SEQUENCE_ANNOTATION, WorkCodec, status_hash};
use muster_contract::outline::shared_name;
use muster_metrics::Metric;
use muster_workqueue::BackoffPolicy;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tracing::warn;

use super::finalizer;
use super::in_transit::InTransit;
use super::index::SourceIndex;
use super::message::SourceMessage;
use super::shared_specs::SharedSpecs;
use super::status_patch::StatusPatch;
use super::summary::WorkSummary;
use super::trust::Trust;
use crate::events::mailbox::Mailbox;

/// Delays between the attempts of a write.
const RETRY: BackoffPolicy =
    BackoffPolicy::new(Duration::from_millis(500), Duration::from_secs(60));

const FAILED: Metric = Metric::counter(
    "muster_event_status_writes_failed_total",
    "Failed writes of received statuses to the hub API. They are retried.",
);

/// The metrics of this crate.
pub const METRICS: &[Metric] = &[FAILED];

/// The hub's works, as worker tasks see them. It reads the session's index and requests every
/// change to it with a [`SourceMessage`].
pub struct HubWorks {
    /// Reads whole works.
    pub(super) client: Client,
    /// Makes all other requests. Its works may have only the outline of their spec.
    pub(super) outlines: Client,
    pub(super) specs: SharedSpecs,
    pub(super) codec: WorkCodec,
    /// Clusters that use another transport.
    pub(super) others: BTreeSet<String>,
    pub(super) index: watch::Receiver<SourceIndex>,
    pub(super) orphan_grace: Duration,
    pub(super) trust: watch::Sender<Trust>,
    /// The works whose agent has another spec under the current version, until they are resent.
    pub(super) diverged: Mutex<HashSet<ResourceId>>,
    pub(super) in_transit: InTransit,
    pub(super) session: Mailbox<SourceMessage>,
}

impl fmt::Debug for HubWorks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HubWorks")
            .field("works", &self.works())
            .finish_non_exhaustive()
    }
}

impl HubWorks {
    /// Returns the number of indexed works.
    pub fn works(&self) -> usize {
        self.index.borrow().len()
    }

    /// Converts a watch event into a message for the session. Call it on a worker: it may decode
    /// and hash a status. For the items of a list, it leaves that to [`SourceMessage::prepare`].
    pub fn summarize(&self, event: Event<RawManifestWork>) -> Option<SourceMessage> {
        let is_listed = matches!(event, Event::InitApply(_));
        match event {
            Event::Init => Some(SourceMessage::ListStarted),
            Event::InitDone => Some(SourceMessage::ListFinished),
            Event::Delete(work) => work
                .metadata
                .uid
                .map(|uid| SourceMessage::WorkRemoved(uid.into())),
            Event::InitApply(work) | Event::Apply(work) => {
                let needs_digest = is_listed || self.spec_digest(&work.metadata).is_none();
                let mut work = WorkSummary::new(work, needs_digest);
                if work.uid.is_empty() || self.others.contains(work.cluster.as_str()) {
                    return None;
                }
                if self.index.borrow().needs_status(&work) {
                    if is_listed {
                        work.is_deferred = true;
                    } else {
                        work.decode_status();
                    }
                }
                Some(SourceMessage::WorkObserved(work))
            }
        }
    }

    /// Performs a write and reports its result. After a failure, also reports when to retry.
    pub(super) async fn write(self: Arc<Self>, patch: StatusPatch, failures: u32) {
        let message = match patch.apply(&self.api(&patch.cluster)).await {
            Ok(stored) => SourceMessage::WriteFinished { patch, stored },
            Err(error) => {
                let failures = failures + 1;
                let delay = RETRY.delay(failures);
                let StatusPatch {
                    uid, cluster, name, ..
                } = patch;
                let error = crate::api_text::text(&error);
                warn!(%cluster, name = name.as_str(), error, pause = ?delay, "failed to write work status, retrying");
                metrics::counter!(FAILED.name).increment(1);
                self.session
                    .send(SourceMessage::WriteFailed(uid.clone()))
                    .await;
                tokio::time::sleep(delay).await;
                SourceMessage::RetryDue { uid, failures }
            }
        };
        self.session.send(message).await;
    }

    /// Settles the trust in a store that is still new.
    pub(super) fn judge_new_store(&self, verdict: impl FnOnce() -> Trust) {
        self.trust.send_if_modified(|trust| {
            let is_new = *trust == Trust::New;
            if is_new {
                *trust = verdict();
            }
            is_new
        });
    }

    /// Returns the digest of the spec that the hub has under a work's version.
    fn spec_digest(&self, work: &ObjectMeta) -> Option<u64> {
        let index = self.index.borrow();
        Some(
            index
                .spec_digest(work.uid.as_deref()?, work.generation?)?
                .get(),
        )
    }

    /// Returns whether a status is about a spec that the hub has lost.
    fn has_diverged(&self, work: &ObjectMeta) -> bool {
        let reported = work
            .annotations
            .as_ref()
            .and_then(|it| it.get(DIGEST_ANNOTATION));
        let reported = reported.and_then(|it| u64::from_str_radix(it, 16).ok());
        reported.is_some_and(|it| self.spec_digest(work).is_some_and(|own| own != it))
    }

    fn diverged(&self) -> MutexGuard<'_, HashSet<ResourceId>> {
        self.diverged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn api(&self, cluster: &str) -> Api<RawManifestWork> {
        Api::namespaced(self.outlines.clone(), cluster)
    }

    /// Decodes a work for sending. If it has only the outline of a spec that is not known yet, this reads
    /// the work again, and returns `None` if that is gone.
    async fn decode(&self, raw: RawManifestWork) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        let Some(shared) = shared_name(spec_text(&raw)) else {
            let spec = decode_spec(&raw)?;
            return Ok(Some(self.annotated(raw.metadata, spec)));
        };
        if let Some(spec) = self.specs.get(shared) {
            let spec = Arc::unwrap_or_clone(spec);
            return Ok(Some(self.annotated(raw.metadata, spec)));
        }
        let cluster = raw.metadata.namespace.as_deref().unwrap_or_default();
        let name = raw.metadata.name.as_deref().unwrap_or_default();
        let api = Api::<RawManifestWork>::namespaced(self.client.clone(), cluster);
        let whole = api.get_opt(name).await.map_err(unavailable)?;
        let Some(whole) = whole.filter(|it| it.metadata.uid == raw.metadata.uid) else {
            return Ok(None);
        };
        // Only a valid spec has an outline, but another spec may have taken its place.
        let spec = decode_spec(&whole)?;
        if whole.metadata.resource_version == raw.metadata.resource_version {
            (self.specs).insert(shared, spec_text(&whole).len(), spec.clone());
        }
        Ok(Some(self.annotated(whole.metadata, spec)))
    }

    /// Returns a work with the annotations that go with it to the agent.
    fn annotated(&self, metadata: ObjectMeta, spec: ManifestWorkSpec) -> Arc<ManifestWork> {
        let mut work = ManifestWork {
            metadata,
            spec,
            status: None,
        };
        let last = self
            .find(work.uid())
            .and_then(|known| known.last_sequence_id);
        if let Some(last) = last {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.insert(SEQUENCE_ANNOTATION.to_owned(), last);
        }
        // A copy of a received work may have one of its own.
        if let Some(annotations) = &mut work.metadata.annotations {
            annotations.remove(DIGEST_ANNOTATION);
        }
        if let Some(digest) = self.spec_digest(&work.metadata) {
            let annotations = work.metadata.annotations.get_or_insert_default();
            annotations.insert(DIGEST_ANNOTATION.to_owned(), format!("{digest:016x}"));
        }
        Arc::new(work)
    }
}

fn spec_text(work: &RawManifestWork) -> &str {
    work.spec.as_deref().map_or("{}", RawValue::get)
}

fn decode_spec(work: &RawManifestWork) -> Result<ManifestWorkSpec, ReadError> {
    match serde_json::from_str(spec_text(work)) {
        Ok(spec) => Ok(spec),
        // An invalid spec must not block a deletion.
        Err(_) if work.metadata.deletion_timestamp.is_some() => Ok(ManifestWorkSpec::default()),
        Err(error) => Err(ReadError::Invalid(error.into())),
    }
}

impl SourceStore for HubWorks {
    type Resource = ManifestWork;

    fn is_complete(&self) -> bool {
        let is_listed = self.index.borrow().is_complete();
        is_listed && *self.trust.borrow() == Trust::Trusted
    }

    fn orphan_grace(&self) -> Duration {
        self.orphan_grace
    }

    fn orphan_reported(&self, cluster: &str) {
        self.judge_new_store(|| Trust::Disputed(cluster.into()));
    }

    fn cluster_entries(&self, cluster: &str) -> Vec<SourceEntry> {
        self.index.borrow().known(cluster)
    }

    fn find(&self, uid: &str) -> Option<SourceEntry> {
        let latest = self.in_transit.latest(uid);
        let mut entry = self.index.borrow().find(uid)?;
        entry.last_sequence_id = latest.or(entry.last_sequence_id);
        Some(entry)
    }

    fn clusters(&self) -> BTreeSet<ClusterName> {
        self.index.borrow().clusters()
    }

    fn status_hashes(&self, cluster: &str) -> StatusHashes {
        self.index.borrow().status_hashes(cluster)
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        if let Some(lost) = self.index.borrow().lost(uid) {
            return Ok(Some(Arc::new(lost)));
        }
        let Some((cluster, name)) = self.index.borrow().location(uid) else {
            return Ok(None);
        };
        let work = self
            .api(&cluster)
            .get_opt(&name)
            .await
            .map_err(unavailable)?;
        match work.filter(|work| work.metadata.uid.as_deref() == Some(uid)) {
            Some(work) => Box::pin(self.decode(work)).await,
            None => Ok(None),
        }
    }

    /// Adds the finalizer. Without it, a work could leave the hub and stay on its cluster.
    async fn ensure_retained(
        &self,
        work: Arc<ManifestWork>,
    ) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        if !finalizer::needs_patch(&work.metadata, true) {
            return Ok(Some(work));
        }
        let api = self.api(self.codec.cluster_of(&work));
        let meta = Arc::unwrap_or_clone(work).metadata;
        let patched = finalizer::set(&api, meta, true)
            .await
            .map_err(unavailable)?;
        match patched {
            Some(work) => Box::pin(self.decode(work)).await,
            None => Ok(None),
        }
    }

    async fn store_status(
        &self,
        work: ManifestWork,
        status_meta: StatusMeta,
    ) -> Result<StatusOutcome, WriteError> {
        let uid = ResourceId::from(work.uid());
        if self.codec.is_deleted(&work) {
            let message = |reply| SourceMessage::DeletionReceived { uid, reply };
            return self.session.request(message).await.map_err(WriteError::new);
        }
        if self.has_diverged(&work.metadata) {
            self.diverged().insert(uid);
            return Ok(StatusOutcome::ResendSpec);
        }
        let version = work.version();
        let status = work.status.unwrap_or_default();
        let hash = status_meta.hash.unwrap_or_else(|| status_hash(&status));
        if let Some(id) = &status_meta.sequence_id {
            self.in_transit.sent(&uid, id);
        }
        let sequence_id = status_meta.sequence_id;
        self.session
            .send(SourceMessage::StatusReceived {
                uid,
                version,
                status,
                hash,
                sequence_id,
            })
            .await;
        Ok(StatusOutcome::Stored)
    }

    async fn sent(&self, work: &ManifestWork) -> bool {
        let message = |reply| SourceMessage::SpecSent {
            uid: work.uid().into(),
            deleting: work.is_deleting(),
            reply,
        };
        // The status that was dropped may be the one that the agent has for this spec, too.
        let had_diverged = self.diverged().remove(work.uid());
        self.session.request(message).await.unwrap_or(true) || had_diverged
    }

    fn is_delivered(&self, uid: &str) -> bool {
        self.index.borrow().is_delivered(uid)
    }

    async fn amended(&self, cluster: &str) -> Vec<ResourceId> {
        // Most clusters have none, and need not wait for the session.
        if !self.index.borrow().has_amended(cluster) {
            return Vec::new();
        }
        let cluster = cluster.into();
        let message = |reply| SourceMessage::ResyncRequested { cluster, reply };
        self.session.request(message).await.unwrap_or_default()
    }

    async fn outdated(&self, cluster: &str, digests: &HashMap<ResourceId, u32>) -> Vec<ResourceId> {
        let mut due = self.amended(cluster).await;
        let index = self.index.borrow();
        due.retain(|uid| {
            digests
                .get(uid)
                .is_none_or(|it| Some(*it) != index.copy_digest(uid))
        });
        due
    }

    async fn unsendable(&self, uid: &str, why: &str) {
        let (uid, reason) = (uid.to_owned(), why.to_owned());
        self.session
            .send(SourceMessage::SpecRejected {
                uid: uid.into(),
                reason,
            })
            .await;
    }

    async fn presence(&self, presence: Presence) {
        self.session
            .send(SourceMessage::PresenceReceived(presence))
            .await;
    }
}

fn unavailable(error: kube::Error) -> ReadError {
    ReadError::Unavailable(error.into())
}
