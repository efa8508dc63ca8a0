//! The messages that drive an agent session.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::ResourceId;
use muster_api::work::ManifestWork;
use tokio::sync::oneshot;

use super::index::{Admission, Entry};

/// A result that a worker task sends to the agent session.
#[derive(Debug)]
pub enum AgentMessage {
    /// A source sent a work or its deletion.
    SpecReceived {
        /// The decoded work.
        work: Arc<ManifestWork>,
        /// Receives whether to store it, and under which name.
        reply: oneshot::Sender<Admission>,
    },
    /// An admitted work could not be stored.
    StoreFailed {
        /// The work's UID.
        uid: ResourceId,
        /// The index entry to restore.
        previous: Option<Entry>,
    },
    /// A work in the local API was listed or changed.
    StatusObserved {
        /// The work's UID.
        uid: ResourceId,
        /// The digest of its status.
        digest: u64,
    },
    /// A status was hashed for a resync.
    StatusHashed {
        /// The work's UID.
        uid: ResourceId,
        /// The digest of its status.
        digest: u64,
        /// The hash that resyncs compare.
        hash: String,
    },
    /// A work is no longer in the local API.
    WorkRemoved {
        /// The work's UID.
        uid: ResourceId,
        /// Its last metadata, unless the watch missed the deletion.
        metadata: Option<Box<ObjectMeta>>,
    },
    /// The source is done with the work with this UID: the broker acknowledged its `Deleted` status,
    /// or the source does not have it.
    DeletionSent(ResourceId),
    /// Answered once all earlier messages have been handled.
    Barrier(oneshot::Sender<()>),
}
