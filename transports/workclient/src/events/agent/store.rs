//! The part of the agent side that runs on worker tasks: storage, decoding and hashing.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::metadata::without_managed_fields;
use muster_api::work::{ManifestWork, ManifestWorkSpec};
use muster_api::{ClusterName, ResourceId, WorkName};
use muster_apiserver::{Mirror, MirrorError, MirrorEvent, MirroredObject};
use muster_cloudevents::client::{
    AgentEntry, AgentStore, Hashed, ReadError, SpecOutcome, WriteError,
};
use muster_cloudevents::protocol::Codec;
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::WorkCodec;
use muster_watchdog::Task;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tracing::debug;

use super::claims::Claims;
use super::incoming::Incoming;
use super::index::{Admission, AgentIndex, Entry};
use super::message::AgentMessage;
use super::naming::restore_source_identity;
use crate::events::digest::status_digest;
use crate::events::mailbox::{Mailbox, NoReply};

/// The pause after a watch has fallen behind, which keeps a short history from causing a busy loop.
const RELIST_DELAY: Duration = Duration::from_millis(100);

/// Returns the digest of a stored work's status, and decodes nothing.
fn stored_status_digest(json: &[u8]) -> u64 {
    #[derive(Deserialize)]
    struct OnlyStatus<'a> {
        #[serde(borrow)]
        status: Option<&'a RawValue>,
    }
    let work = serde_json::from_slice::<OnlyStatus<'_>>(json);
    status_digest(work.ok().and_then(|work| work.status))
}

/// A stored work with its spec skipped, since neither the index nor a status event needs it.
#[derive(Deserialize)]
pub(super) struct WithoutSpec {
    #[serde(deserialize_with = "without_managed_fields")]
    metadata: ObjectMeta,
    status: Option<Box<RawValue>>,
}

impl From<WithoutSpec> for ManifestWork {
    fn from(WithoutSpec { metadata, status }: WithoutSpec) -> Self {
        Self {
            metadata,
            spec: ManifestWorkSpec::default(),
            // The local API has validated it.
            status: status.and_then(|status| serde_json::from_str(status.get()).ok()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    #[error(
        "the work {name} ({uid}) is waiting for the deletion of another work with its name ({other})"
    )]
    NameInUse {
        name: String,
        uid: String,
        other: String,
    },
    #[error(transparent)]
    Session(#[from] NoReply),
}

/// The agent's works, as worker tasks see them. It reads the session's index and requests every
/// change to it with an [`AgentMessage`].
pub(super) struct LocalWorks {
    pub(super) mirror: Mirror,
    pub(super) cluster: ClusterName,
    pub(super) codec: WorkCodec,
    pub(super) is_on_disk: bool,
    pub(super) index: watch::Receiver<AgentIndex>,
    pub(super) session: Mailbox<AgentMessage>,
    /// The UIDs and the local names of the works that are being written.
    pub(super) uids: Claims,
    pub(super) names: Claims,
}

impl LocalWorks {
    /// Reports the statuses and deletions in the local API to the session, until that API stops.
    pub(super) async fn watch(self: Arc<Self>) {
        loop {
            let mut missing: HashSet<_> = self.index.borrow().expected().into_iter().collect();
            // The list may not show these yet.
            missing.retain(|uid| !self.uids.contains(uid));
            let Some(mut events) = self.mirror.watch(&self.cluster) else {
                return;
            };
            while let Some(event) = events.next().await {
                match event {
                    MirrorEvent::Listed(work) => {
                        missing.remove(work.uid());
                        self.report_status(&work).await;
                    }
                    MirrorEvent::ListFinished => {
                        for uid in std::mem::take(&mut missing) {
                            debug!(uid = uid.as_str(), "relist found that a work was deleted");
                            self.report_removal(uid, None).await;
                        }
                    }
                    MirrorEvent::Changed(work) => self.report_status(&work).await,
                    MirrorEvent::Removed(work) => {
                        let last = serde_json::from_slice::<WithoutSpec>(&work.json());
                        let metadata = last.ok().map(|last| Box::new(last.metadata));
                        self.report_removal(work.uid().into(), metadata).await;
                    }
                }
            }
            tokio::time::sleep(RELIST_DELAY).await;
        }
    }

    /// Reports all statuses, including those that the watch has not delivered yet.
    pub(super) async fn report_all(&self) {
        if let Some(mut events) = self.mirror.watch(&self.cluster) {
            while let Some(MirrorEvent::Listed(work)) = events.next().await {
                self.report_status(&work).await;
            }
        }
        self.barrier().await;
    }

    async fn report_status(&self, work: &MirroredObject) {
        let (uid, digest) = (work.uid().into(), stored_status_digest(&work.json()));
        let observed = AgentMessage::StatusObserved { uid, digest };
        self.session.send(observed).await;
    }

    async fn report_removal(&self, uid: ResourceId, metadata: Option<Box<ObjectMeta>>) {
        // A work that was removed without its source may be back already.
        let is_wanted = self.find(&uid).is_some_and(|entry| !entry.deleting);
        let _claim = if is_wanted {
            Some(self.uids.take(&uid).await)
        } else {
            None
        };
        if is_wanted && self.work(&uid).is_some() {
            return;
        }
        self.session
            .send(AgentMessage::WorkRemoved { uid, metadata })
            .await;
    }

    /// Waits until the index reflects all messages sent so far.
    async fn barrier(&self) {
        let _ = self.session.request(AgentMessage::Barrier).await;
    }

    async fn receive(&self, work: Arc<ManifestWork>) -> Result<SpecOutcome, ReceiveError> {
        let uid = work.uid().to_owned();
        // A failed write undoes its admission, so the next one has to wait for the outcome.
        let uid_claim = self.uids.take(&uid).await;
        let name = work.metadata.name.as_deref().unwrap_or_default();
        self.names.released(name).await;
        let message = |reply| AgentMessage::SpecReceived {
            work: Arc::clone(&work),
            reply,
        };
        match self.session.request(message).await? {
            Admission::Deleted => Ok(SpecOutcome::SendStatus),
            Admission::Blocked(other) => {
                let name = work.metadata.name.clone().unwrap_or_default();
                Err(ReceiveError::NameInUse {
                    name,
                    uid,
                    other: other.to_string(),
                })
            }
            Admission::Store { name, previous } => {
                let claims = [uid_claim, self.names.take(&name).await];
                let write = self.write(Arc::unwrap_or_clone(work), name, previous);
                let task = Task::new("StoreSpec", self.cluster.as_str());
                Ok(SpecOutcome::Storing(tokio::spawn(task.watch(async move {
                    let _claims = claims;
                    write.await.map_err(WriteError::new)
                }))))
            }
        }
    }

    /// Stores an admitted work, or else restores its `previous` index entry.
    fn write(
        &self,
        work: ManifestWork,
        name: WorkName,
        previous: Option<Entry>,
    ) -> impl Future<Output = Result<(), MirrorError>> + use<> {
        let (mirror, cluster) = (self.mirror.clone(), self.cluster.clone());
        let (session, uid) = (self.session.clone(), work.uid().into());
        let is_on_disk = self.is_on_disk;
        async move {
            let incoming = Incoming::new(work, &name);
            let result = incoming.store(&mirror, &cluster, is_on_disk).await;
            if result.is_err() {
                let failed = AgentMessage::StoreFailed { uid, previous };
                session.send(failed).await;
                let _ = session.request(AgentMessage::Barrier).await;
            }
            result
        }
    }

    /// Reads a work's metadata and status, with the name and version that its source uses. Also
    /// returns the digest of the status.
    fn work(&self, uid: &str) -> Option<(Arc<ManifestWork>, u64)> {
        let entry = self.index.borrow().get(uid)?.clone();
        if let Some(gone) = entry.gone {
            return Some((gone, entry.status));
        }
        let stored: WithoutSpec = self.mirror.get(&self.cluster, &entry.name)?;
        let digest = status_digest(stored.status.as_deref());
        let mut work = ManifestWork::from(stored);
        if work.uid() != uid {
            return None;
        }
        restore_source_identity(&mut work, entry.version);
        Some((Arc::new(work), digest))
    }
}

impl AgentStore for LocalWorks {
    type Resource = ManifestWork;

    fn entries(&self) -> Vec<AgentEntry> {
        let index = self.index.borrow();
        index.iter().map(|(uid, entry)| entry.held(uid)).collect()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        self.index.borrow().held(uid)
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        Ok(self.work(uid).map(|(work, _)| work))
    }

    async fn get_hashed(&self, uid: &str) -> Result<Option<Hashed<ManifestWork>>, ReadError> {
        let Some((resource, digest)) = self.work(uid) else {
            return Ok(None);
        };
        // The index keeps the hash, or a resync would have to decode every work for it.
        let hash = self.codec.status_hash(&resource);
        let hashed = AgentMessage::StatusHashed {
            uid: uid.into(),
            digest,
            hash: hash.clone(),
        };
        self.session.send(hashed).await;
        let status_hash = Some(hash);
        Ok(Some(Hashed {
            resource,
            status_hash,
        }))
    }

    fn status_hash(&self, uid: &str) -> String {
        let cached = self
            .index
            .borrow()
            .get(uid)
            .and_then(|entry| entry.hash.as_ref().map(String::from));
        cached
            .or_else(|| {
                self.work(uid)
                    .map(|(work, _)| self.codec.status_hash(&work))
            })
            .unwrap_or_default()
    }

    fn digest(&self, uid: &str) -> Option<u32> {
        self.index.borrow().get(uid)?.digest
    }

    async fn store_spec(&self, work: ManifestWork) -> Result<SpecOutcome, WriteError> {
        self.receive(Arc::new(work)).await.map_err(WriteError::new)
    }

    fn evicts(&self) -> bool {
        true
    }

    /// The work then vanishes as it would from a restored hub, and its record is evicted.
    async fn discard(&self, uid: &str) -> Result<(), WriteError> {
        let _uid = self.uids.take(uid).await;
        let name = || Some(self.index.borrow().get(uid)?.name.clone());
        let Some(claimed) = name() else { return Ok(()) };
        let _name = self.names.take(&claimed).await;
        // Another work may have replaced it meanwhile.
        if name().is_some() {
            let removed = self.mirror.update(&self.cluster, &claimed, |_| None);
            removed.await.map_err(WriteError::new)?;
            self.session
                .send(AgentMessage::DeletionSent(uid.into()))
                .await;
            self.barrier().await;
        }
        Ok(())
    }

    async fn sent(&self, work: &ManifestWork) {
        if self.codec.is_deleted(work) {
            let uid = work.uid().to_owned();
            self.session
                .send(AgentMessage::DeletionSent(uid.into()))
                .await;
            self.barrier().await;
        }
    }
}
