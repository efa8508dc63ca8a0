//! The messages that drive a source session.

use muster_api::work::ManifestWorkStatus;
use muster_api::{ClusterName, ResourceId};
use muster_cloudevents::client::StatusOutcome;
use muster_cloudevents::presence::Presence;
use tokio::sync::oneshot;

use super::status_patch::StatusPatch;
use super::summary::WorkSummary;

/// A result that a worker task sends to the source session.
#[derive(Debug)]
pub enum SourceMessage {
    /// The watch began to list the works.
    ListStarted,
    /// The watch has listed all works.
    ListFinished,
    /// A work was listed, created or changed.
    WorkObserved(WorkSummary),
    /// The work with this UID is no longer in the hub API.
    WorkRemoved(ResourceId),
    /// The broker acknowledged a work.
    SpecSent {
        /// The work's UID.
        uid: ResourceId,
        /// Whether the event was a deletion.
        deleting: bool,
        /// Receives whether the work's cluster needs a status resync.
        reply: oneshot::Sender<bool>,
    },
    /// A work cannot be sent until it changes.
    SpecRejected {
        /// The work's UID.
        uid: ResourceId,
        /// The text for its `Applied` condition.
        reason: String,
    },
    /// An agent sent a newer status.
    StatusReceived {
        /// The work's UID.
        uid: ResourceId,
        /// The version of the spec that the agent has.
        version: i64,
        /// The decoded status.
        status: ManifestWorkStatus,
        /// The hash that resyncs compare.
        hash: String,
        /// The event's sequence ID, if the dialect has one.
        sequence_id: Option<String>,
    },
    /// An agent has deleted a work.
    DeletionReceived {
        /// The work's UID.
        uid: ResourceId,
        /// Receives whether the work must be sent again.
        reply: oneshot::Sender<StatusOutcome>,
    },
    /// An agent has requested a spec resync.
    ResyncRequested {
        /// The agent's cluster.
        cluster: ClusterName,
        /// Receives the works to send even if the agent has their version.
        reply: oneshot::Sender<Vec<ResourceId>>,
    },
    /// An agent connected or disconnected.
    PresenceReceived(Presence),
    /// A write to the hub API succeeded or became obsolete.
    WriteFinished {
        /// The write.
        patch: StatusPatch,
        /// The digest of the stored status, if one was written.
        stored: Option<u64>,
    },
    /// The write for the work with this UID failed. `RetryDue` follows.
    WriteFailed(ResourceId),
    /// A failed write can be retried.
    RetryDue {
        /// The work's UID.
        uid: ResourceId,
        /// The number of consecutive failures.
        failures: u32,
    },
}

impl SourceMessage {
    /// Returns whether this message has a status for [`Self::prepare`].
    pub const fn needs_preparation(&self) -> bool {
        matches!(self, Self::WorkObserved(work) if work.is_deferred)
    }

    /// Decodes and hashes the status of an observed work, which the session would otherwise do itself.
    pub fn prepare(&self) {
        if let Self::WorkObserved(work) = self {
            work.decode_status();
        }
    }
}
