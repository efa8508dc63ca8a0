//! The index of the works that a source publishes. It does no I/O.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use indexmap::IndexMap;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use muster_api::work::{ManifestWork, ManifestWorkSpec, ManifestWorkStatus};
use muster_api::{ClusterName, ResourceId, WorkName};
use muster_cloudevents::client::{SourceEntry, StatusOutcome};
use muster_cloudevents::resync::{StatusHash, StatusHashes};
use tracing::warn;

use super::delivery::Delivery;
use super::status_patch::{StatusPatch, Update, mark_unsendable};
use super::summary::{WorkSummary, is_reported};
use crate::events::compact_hash::CompactHash;
use crate::events::copy_digest::combine;

/// How an observed work affects its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Nothing needs to be sent.
    Nothing,
    /// It was created after the initial list.
    Created,
    /// It was in the initial list, and its agent may be out of date.
    Listed,
    /// It changed, or was removed without its agent's confirmation.
    Changed,
}

#[derive(Default)]
pub(super) struct SourceIndex {
    works: IndexMap<ResourceId, Entry>,
    /// The positions of each cluster's works. A resync reads them in the order of their memory,
    /// where a lookup by UID would miss the CPU cache several times for each.
    clusters: HashMap<ClusterName, BTreeSet<usize>>,
    complete: bool,
    /// The UIDs seen in the running list.
    listing: Option<HashSet<ResourceId>>,
}

/// The indexed fields of a work. Rare ones are boxed.
struct Entry {
    cluster: ClusterName,
    name: WorkName,
    version: i64,
    deleting: bool,
    is_abandoned: bool,
    has_status: bool,
    reach: Reach,
    delivery: Delivery,
    /// Digest of the labels and annotations.
    metadata_digest: u64,
    /// Digest of the spec. After a restore, a version can stand for another spec than before.
    spec_digest: Option<NonZeroU64>,
    /// Digest of the status in the hub's API.
    stored: u64,
    /// Hash of the status, as the agent will compare it.
    hash: CompactHash,
    last_sequence_id: Option<Box<str>>,
    end: Deletion,
    /// When it left the hub API without its agent's confirmation. It counts as terminating until
    /// the agent confirms or the hub restarts.
    lost: Option<Box<Timestamp>>,
    /// An unsendable version and the reason, until they are written to the hub API.
    unsendable: Option<Box<(i64, Arc<str>)>>,
    /// A status that is not in the hub's API yet.
    pending: Option<Arc<ManifestWorkStatus>>,
    /// Kept until the work is sent, so that the agent's statuses do not hide the failure.
    send_failure: Option<Box<SendFailure>>,
}

/// Why a version of a work cannot be sent.
struct SendFailure {
    version: i64,
    why: String,
    since: Timestamp,
}

/// Whether an agent may have applied a work, although no status says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// No agent has left since the work was created.
    No,
    /// An earlier run of the hub may have sent it.
    Unknown,
    /// It existed while an agent was online.
    Possible,
}

/// The progress of a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deletion {
    NotYet,
    /// The agent has confirmed it.
    Confirmed,
    /// The confirmation has been written to the hub API.
    Written,
}

impl SourceIndex {
    fn remove(&mut self, uid: &str) {
        let Some((position, _, entry)) = self.works.swap_remove_full(uid) else {
            return;
        };
        if let Some(positions) = self.clusters.get_mut(&entry.cluster) {
            positions.remove(&position);
            if positions.is_empty() {
                self.clusters.remove(&entry.cluster);
            }
        }
        // The last work has filled the gap.
        if let Some((_, moved)) = self.works.get_index(position)
            && let Some(positions) = self.clusters.get_mut(&moved.cluster)
        {
            positions.remove(&self.works.len());
            positions.insert(position);
        }
    }

    fn works_of(&self, cluster: &str) -> impl Iterator<Item = (&ResourceId, &Entry)> {
        let positions = self.clusters.get(cluster).into_iter().flatten();
        positions.filter_map(|position| self.works.get_index(*position))
    }

    fn cluster(&self, name: &str) -> ClusterName {
        match self.clusters.get_key_value(name) {
            Some((known, _)) => known.clone(),
            None => ClusterName::from(name),
        }
    }

    /// Returns the number of works.
    pub(super) fn len(&self) -> usize {
        self.works.len()
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.complete
    }

    pub(super) fn known(&self, cluster: &str) -> Vec<SourceEntry> {
        let known = self.works_of(cluster).map(|(uid, entry)| entry.known(uid));
        known.collect()
    }

    pub(super) fn find(&self, uid: &str) -> Option<SourceEntry> {
        let (uid, entry) = self.works.get_key_value(uid)?;
        Some(SourceEntry {
            last_sequence_id: entry.last_sequence_id.as_deref().map(str::to_owned),
            ..entry.known(uid)
        })
    }

    pub(super) fn clusters(&self) -> BTreeSet<ClusterName> {
        self.clusters.keys().cloned().collect()
    }

    pub(super) fn status_hashes(&self, cluster: &str) -> StatusHashes {
        let hashes = self.works_of(cluster).map(|(uid, entry)| StatusHash {
            id: uid.clone(),
            hash: String::from(&entry.hash),
        });
        StatusHashes {
            hashes: hashes.collect(),
        }
    }

    /// Returns whether the agent is known to have the work. An ordinary status does not confirm a
    /// deletion.
    pub(super) fn is_delivered(&self, uid: &str) -> bool {
        let entry = self.works.get(uid);
        entry.is_some_and(|entry| entry.delivery == Delivery::Confirmed && !entry.deleting)
    }

    pub(super) fn has_amended(&self, cluster: &str) -> bool {
        self.works_of(cluster).any(|(_, entry)| {
            matches!(
                entry.delivery,
                Delivery::Amended { .. } | Delivery::Presumed
            )
        })
    }

    /// Returns the digest that an agent with the current work reports.
    pub(super) fn copy_digest(&self, uid: &str) -> Option<u32> {
        let entry = self.works.get(uid)?;
        Some(combine(entry.metadata_digest, entry.spec_digest?.get()))
    }

    /// Returns the works that have waited for a resync request since the first list, with their
    /// clusters.
    pub(super) fn presumed(&self) -> impl Iterator<Item = (&ResourceId, &ClusterName)> {
        let works = self.works.iter();
        let presumed = works.filter(|(_, entry)| entry.delivery == Delivery::Presumed);
        presumed.map(|(uid, entry)| (uid, &entry.cluster))
    }

    /// Records a spec resync request. Returns the amended works that are due for a repeat.
    pub(super) fn record_request(&mut self, cluster: &str) -> Vec<ResourceId> {
        let positions = self.clusters.get(cluster).into_iter().flatten();
        let due = positions.filter_map(|position| {
            let (uid, entry) = self.works.get_index_mut(*position)?;
            entry.delivery.count_request().then(|| uid.clone())
        });
        due.collect()
    }

    /// Builds the deletion for a work that is no longer in the hub API.
    pub(super) fn lost(&self, uid: &str) -> Option<ManifestWork> {
        let entry = self.works.get(uid)?;
        let since = **entry.lost.as_ref()?;
        let mut work = ManifestWork::new(&entry.name, ManifestWorkSpec::default());
        work.metadata.namespace = Some(entry.cluster.to_string());
        work.metadata.uid = Some(uid.to_owned());
        work.metadata.generation = Some(entry.version);
        work.metadata.deletion_timestamp = Some(Time(since));
        Some(work)
    }

    /// Returns a work's cluster and name.
    pub(super) fn location(&self, uid: &str) -> Option<(ClusterName, WorkName)> {
        let entry = self.works.get(uid)?;
        Some((entry.cluster.clone(), entry.name.clone()))
    }

    /// Whether [`observe`](Self::observe) would need the work's decoded status.
    pub(super) fn needs_status(&self, work: &WorkSummary) -> bool {
        self.works
            .get(&work.uid)
            .is_none_or(|entry| entry.needs_status(work))
    }

    /// Returns whether the hub API shows a status other than the one that this source has stored last.
    pub(super) fn is_overwritten(&self, work: &WorkSummary) -> bool {
        let entry = self.works.get(&work.uid);
        entry.is_some_and(|it| it.has_status && it.needs_status(work))
    }

    /// Returns whether a work has the status with this digest, and no other one is on its way.
    pub(super) fn still_has(&self, uid: &str, digest: u64) -> bool {
        let entry = self.works.get(uid);
        entry.is_some_and(|it| it.stored == digest && it.pending.is_none())
    }

    /// Returns the digest of a work's spec, if the index has it for this version.
    pub(super) fn spec_digest(&self, uid: &str, version: i64) -> Option<NonZeroU64> {
        let entry = self.works.get(uid)?;
        entry.spec_digest.filter(|_| entry.version == version)
    }

    /// Starts a list.
    pub(super) fn start_list(&mut self) {
        self.listing = Some(HashSet::new());
    }

    /// Finishes a list. Returns the works that it lacks. Nobody has asked for their deletion unless
    /// they were terminating: the hub may have been restored from a backup.
    pub(super) fn finish_list(&mut self) -> Vec<SourceEntry> {
        self.complete = true;
        let Some(named) = self.listing.take() else {
            return Vec::new();
        };
        let works = self.works.iter();
        let mut gone: Vec<_> = works
            .filter(|(uid, entry)| entry.lost.is_none() && !named.contains(*uid))
            .map(|(uid, entry)| entry.known(uid))
            .collect();
        gone.retain(|work| {
            if work.deleting {
                return self.mark_removed(&work.uid) == Change::Changed;
            }
            self.remove(&work.uid);
            true
        });
        gone
    }

    /// Records the state of a work in the hub API.
    pub(super) fn observe(&mut self, work: &WorkSummary) -> Change {
        let WorkSummary {
            version,
            deleting,
            metadata_digest,
            ..
        } = *work;
        let uid = work.uid.as_str();
        let listing = self.listing.is_some();
        if let Some(named) = &mut self.listing {
            named.insert(work.uid.clone());
        }
        if let Some(entry) = self.works.get_mut(uid) {
            // After a restore, a status that waits is about a lost spec.
            let went_back = version < entry.version;
            if went_back {
                entry.pending = None;
            }
            if went_back || entry.needs_status(work) {
                let status = work.decode_status();
                entry.stored = work.status_digest;
                entry.has_status = status.reported;
                entry.hash = status.hash.as_str().into();
            }
            let known = entry.spec_digest.filter(|_| entry.version == version);
            let spec_digest = work.spec_digest.or(known);
            let has_same_spec = (entry.version, entry.deleting, entry.spec_digest)
                == (version, deleting, spec_digest);
            let same = has_same_spec && entry.metadata_digest == metadata_digest;
            entry.spec_digest = spec_digest;
            if !has_same_spec {
                entry.delivery = Delivery::Unconfirmed;
            } else if !same {
                entry.delivery = Delivery::Amended { requests: 0 };
            }
            entry.version = version;
            entry.deleting = deleting;
            entry.is_abandoned = work.is_abandoned;
            entry.metadata_digest = metadata_digest;
            entry.lost = None;
            return if same {
                Change::Nothing
            } else {
                Change::Changed
            };
        }
        let cluster = self.cluster(&work.cluster);
        let status = work.decode_status();
        let is_presumed = listing && !self.complete && status.is_current && work.is_held;
        let entry = Entry {
            cluster: cluster.clone(),
            name: work.name.clone(),
            version,
            deleting,
            is_abandoned: work.is_abandoned,
            has_status: status.reported,
            reach: if self.complete {
                Reach::No
            } else {
                Reach::Unknown
            },
            delivery: if is_presumed {
                Delivery::Presumed
            } else if listing {
                Delivery::Unknown
            } else {
                Delivery::Unconfirmed
            },
            metadata_digest,
            spec_digest: work.spec_digest,
            stored: work.status_digest,
            hash: status.hash.as_str().into(),
            last_sequence_id: None,
            end: Deletion::NotYet,
            lost: None,
            unsendable: None,
            pending: None,
            send_failure: None,
        };
        let (position, _) = self.works.insert_full(work.uid.clone(), entry);
        self.clusters.entry(cluster).or_default().insert(position);
        if is_presumed {
            Change::Nothing
        } else if listing {
            Change::Listed
        } else {
            Change::Created
        }
    }

    /// Records that a work has left the hub API. An abandoned one is forgotten, so that an agent which
    /// returns keeps its objects for the grace period, in which a new work can take them over.
    pub(super) fn mark_removed(&mut self, uid: &str) -> Change {
        match self.works.get_mut(uid) {
            Some(entry) if entry.end == Deletion::NotYet && !entry.is_abandoned => {
                entry.lost = Some(Box::new(Timestamp::now()));
                entry.deleting = true;
                entry.pending = None;
                Change::Changed
            }
            _ => {
                self.remove(uid);
                Change::Nothing
            }
        }
    }

    /// Returns the pending write for a work, if any.
    pub(super) fn pending(&self, uid: &str) -> Option<StatusPatch> {
        let entry = self.works.get(uid)?;
        let update = match entry.end {
            Deletion::NotYet => match (&entry.pending, entry.unsendable.as_deref()) {
                (Some(status), _) => Update::Status(Arc::clone(status)),
                (None, Some((version, why))) => Update::Unsendable(*version, Arc::clone(why)),
                (None, None) => return None,
            },
            Deletion::Confirmed => Update::Ended,
            Deletion::Written => return None,
        };
        Some(StatusPatch {
            uid: uid.into(),
            cluster: entry.cluster.clone(),
            name: entry.name.clone(),
            version: entry.version,
            update,
        })
    }

    /// Records that a write succeeded or became obsolete.
    pub(super) fn record_write(&mut self, patch: &StatusPatch, stored: Option<u64>) {
        let Some(entry) = self.works.get_mut(&patch.uid) else {
            return;
        };
        match &patch.update {
            Update::Ended => entry.end = Deletion::Written,
            Update::Unsendable(..) => entry.unsendable = None,
            Update::Status(status) => {
                if let Some(stored) = stored {
                    // Keep the hash of what the agent sent, even if the API changed the status.
                    entry.stored = stored;
                    entry.has_status = is_reported(status);
                }
                let newest = entry.pending.as_ref();
                if newest.is_some_and(|newest| Arc::ptr_eq(newest, status)) {
                    entry.pending = None;
                }
            }
        }
    }

    /// Records that an agent which was online has left. It may not have reported all that it has applied.
    pub(super) fn record_departure(&mut self, cluster: &str) {
        for position in self.clusters.get(cluster).into_iter().flatten() {
            if let Some((_, entry)) = self.works.get_index_mut(*position) {
                entry.reach = Reach::Possible;
            }
        }
    }

    /// Completes a deletion if the work's agent is offline and cannot have the work. `is_connected`
    /// returns `None` for a cluster whose agent has announced nothing.
    pub(super) fn end_unreported(
        &mut self,
        uid: &str,
        is_connected: impl FnOnce(&str) -> Option<bool>,
    ) {
        let Some(entry) = self.works.get(uid).filter(|it| !it.has_status) else {
            return;
        };
        let has_had_agent = || self.works_of(&entry.cluster).any(|it| it.1.has_status);
        let may_have_it = match (is_connected(&entry.cluster), entry.reach) {
            (Some(true), _) | (_, Reach::Possible) | (Some(false), Reach::Unknown) => true,
            (None, Reach::Unknown) => has_had_agent(),
            (_, Reach::No) => false,
        };
        if let Some(entry) = self.works.get_mut(uid)
            && !may_have_it
            && entry.pending.is_none()
            && entry.end == Deletion::NotYet
        {
            entry.end = Deletion::Confirmed;
            if entry.lost.is_some() {
                self.remove(uid);
            }
        }
    }

    /// Records that the agent has deleted a work.
    pub(super) fn record_deletion(&mut self, uid: &str) -> StatusOutcome {
        let Some(entry) = self.works.get_mut(uid) else {
            return StatusOutcome::Stored;
        };
        if !entry.deleting {
            warn!(
                uid, cluster = %entry.cluster,
                "agent removed a work that still exists on the hub, resending it"
            );
            return StatusOutcome::ResendSpec;
        }
        if entry.lost.is_some() {
            self.remove(uid);
        } else if entry.end == Deletion::NotYet {
            entry.end = Deletion::Confirmed;
        }
        StatusOutcome::Stored
    }

    /// Keeps a received status for writing, unless it is unchanged.
    pub(super) fn record_status(
        &mut self,
        uid: &str,
        version: i64,
        mut status: ManifestWorkStatus,
        hash: &str,
        sequence_id: Option<String>,
    ) {
        let Some(entry) = self.works.get_mut(uid).filter(|entry| entry.lost.is_none()) else {
            return;
        };
        if version == entry.version {
            entry.delivery.confirm();
        }
        entry.last_sequence_id = sequence_id.map(Box::from);
        let hash = CompactHash::from(hash);
        if hash == entry.hash {
            return;
        }
        entry.hash = hash;
        if let Some(failure) = &entry.send_failure
            && failure.version == entry.version
        {
            mark_unsendable(&mut status, failure.version, &failure.why, failure.since);
        }
        entry.pending = Some(Arc::new(status));
    }

    /// Clears a work's send failure. Returns whether its cluster needs a status resync.
    pub(super) fn record_sent(&mut self, uid: &str) -> bool {
        let mut needs_resync = false;
        if let Some(entry) = self.works.get_mut(uid) {
            entry.delivery.sent();
            entry.unsendable = None;
            if entry.send_failure.take().is_some() {
                // The stored status is not the agent's, so a resync has to fetch that.
                entry.hash = "".into();
                needs_resync = true;
            }
        }
        needs_resync
    }

    pub(super) fn record_unsendable(&mut self, uid: &str, why: &str) {
        if let Some(entry) = self.works.get_mut(uid) {
            warn!(cluster = %entry.cluster, name = entry.name.as_str(), why, "work cannot be sent");
            entry.unsendable = Some(Box::new((entry.version, Arc::from(why))));
            let previous = entry.send_failure.take();
            entry.send_failure = Some(Box::new(SendFailure {
                version: entry.version,
                why: why.to_owned(),
                since: previous.map_or_else(Timestamp::now, |failure| failure.since),
            }));
        }
    }
}

impl Entry {
    /// While a write is pending, a watched status is either its echo or about to be overwritten.
    const fn needs_status(&self, work: &WorkSummary) -> bool {
        self.pending.is_none() && self.stored != work.status_digest
    }

    /// Returns the summary without the sequence ID, which a resync would copy for nothing.
    fn known(&self, uid: &ResourceId) -> SourceEntry {
        SourceEntry {
            uid: uid.clone(),
            cluster: self.cluster.clone(),
            version: self.version,
            deleting: self.deleting,
            last_sequence_id: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work(reason: &str) -> WorkSummary {
        let work = serde_json::json!({
            "metadata": {"uid": "a", "namespace": "edge"},
            "status": {"conditions": [{
                "type": "Applied", "status": "True", "reason": reason, "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }]},
        });
        WorkSummary::new(serde_json::from_str(&work.to_string()).unwrap(), true)
    }

    #[test]
    fn clusters_keep_their_works_when_others_are_removed() {
        let all = ["a1", "b1", "a2", "c1", "a3", "b2"];
        for first in 0..all.len() {
            let mut index = SourceIndex::default();
            for uid in all {
                let mut work = work("Any");
                (work.uid, work.cluster) = (uid.into(), uid[..1].into());
                index.observe(&work);
            }
            let mut left = BTreeSet::from(all);
            for uid in all.iter().cycle().skip(first).take(all.len()) {
                index.remove(uid);
                left.remove(uid);
                for cluster in ["a", "b", "c"] {
                    let uids = index.works_of(cluster).map(|(uid, _)| uid.as_str());
                    let wanted = left.iter().copied().filter(|it| it.starts_with(cluster));
                    assert_eq!(uids.collect::<BTreeSet<_>>(), wanted.collect());
                }
            }
            assert!(index.clusters().is_empty());
        }
    }

    #[test]
    fn the_echo_of_a_write_is_not_decoded() {
        let mut index = SourceIndex::default();
        index.observe(&work("Old"));
        index.record_status("a", 0, ManifestWorkStatus::default(), "new", None);
        let echo = work("New");
        assert!(!index.needs_status(&echo));
        index.record_write(&index.pending("a").unwrap(), Some(echo.status_digest));
        assert!(!index.needs_status(&echo));
        assert!(index.needs_status(&work("Edited")));
    }

    #[test]
    fn a_status_received_during_a_write_stays_pending() {
        let mut index = SourceIndex::default();
        index.observe(&work("Old"));
        index.record_status("a", 0, ManifestWorkStatus::default(), "1", None);
        let first = index.pending("a").unwrap();
        index.record_status("a", 0, ManifestWorkStatus::default(), "2", None);
        index.record_write(&first, Some(1));
        assert!(index.pending("a").is_some());
    }
}
