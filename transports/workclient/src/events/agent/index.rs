//! The index of the works that an agent has received. It does no I/O.

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexMap;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::work::{ManifestWork, ManifestWorkSpec};
use muster_api::{ClusterName, ResourceId, SourceId, WorkName};
use muster_cloudevents::client::AgentEntry;
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::{SOURCE_LABEL, deleted_condition};

use super::naming::{is_name, name_of, restore_source_identity, with_uid};
use crate::events::compact_hash::CompactHash;
use crate::events::copy_digest::copy_digest;

#[derive(Debug, Default)]
pub(super) struct AgentIndex {
    cluster: ClusterName,
    /// Mostly in the order of arrival, which is also the order of a resync.
    held: IndexMap<ResourceId, Entry>,
    /// UIDs by local name.
    names: HashMap<WorkName, ResourceId>,
}

/// The indexed fields of a work.
#[derive(Debug, Clone)]
pub struct Entry {
    pub(super) name: WorkName,
    pub(super) source: SourceId,
    pub(super) version: i64,
    pub(super) deleting: bool,
    /// What a resync request says about its spec and metadata.
    pub(super) digest: Option<u32>,
    /// The tombstone of a deleted work, kept until it has been sent.
    pub(super) gone: Option<Arc<ManifestWork>>,
    /// Digest of the status that was last seen here.
    pub(super) status: u64,
    /// The hash of that status, once it has been sent.
    pub(super) hash: Option<CompactHash>,
}

/// The local name for a received work.
enum LocalName {
    /// Use this name.
    Name(WorkName),
    /// Use this name, and remove the work with this UID, which the source has replaced.
    Replacing(WorkName, ResourceId),
    /// It has been replaced already.
    Replaced,
    /// The name is in use until another work is deleted.
    Taken(ResourceId),
}

/// The decision on a received work.
#[derive(Debug)]
pub enum Admission {
    /// Store it under `name`. If that fails, restore the `previous` entry.
    Store {
        name: WorkName,
        previous: Option<Entry>,
    },
    /// It is already deleted. Report that to its source.
    Deleted,
    /// The work with this UID has the same name and is still being deleted.
    Blocked(ResourceId),
}

impl AgentIndex {
    /// Indexes the works that survived a restart.
    pub(super) fn new(cluster: ClusterName, works: impl Iterator<Item = ManifestWork>) -> Self {
        let mut index = Self {
            cluster,
            ..Self::default()
        };
        for work in works {
            index.insert(work.uid(), Entry::of(&work));
        }
        index
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn get(&self, uid: &str) -> Option<&Entry> {
        self.held.get(uid)
    }

    pub(super) fn held(&self, uid: &str) -> Option<AgentEntry> {
        let (uid, entry) = self.held.get_key_value(uid)?;
        Some(entry.held(uid))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ResourceId, &Entry)> {
        self.held.iter()
    }

    /// Chooses a received work's name and indexes the work before the local watch can report it.
    pub(super) fn admit(&mut self, work: &ManifestWork) -> Admission {
        let uid = work.uid();
        let previous = self.held.get(uid).cloned();
        if previous.as_ref().is_some_and(|entry| entry.gone.is_some()) {
            return Admission::Deleted;
        }
        let name = match self.place(work) {
            LocalName::Name(name) => name,
            LocalName::Replacing(name, other) => {
                self.remove(&other);
                name
            }
            LocalName::Replaced => {
                self.bury(work);
                return Admission::Deleted;
            }
            LocalName::Taken(other) => return Admission::Blocked(other),
        };
        let entry = Entry {
            name: name.clone(),
            status: previous.as_ref().map_or(0, |entry| entry.status),
            hash: previous.as_ref().and_then(|entry| entry.hash.clone()),
            ..Entry::of(work)
        };
        self.insert(uid, entry);
        Admission::Store { name, previous }
    }

    /// Undoes the admission of a work that could not be stored.
    pub(super) fn restore(&mut self, uid: &str, previous: Option<Entry>) {
        self.remove(uid);
        if let Some(entry) = previous {
            self.insert(uid, entry);
        }
    }

    /// Records the digest of a work's status. Returns whether it changed.
    pub(super) fn record_status(&mut self, uid: &str, digest: u64) -> bool {
        let Some(entry) = self
            .held
            .get_mut(uid)
            .filter(|entry| entry.status != digest)
        else {
            return false;
        };
        entry.status = digest;
        entry.hash = None;
        true
    }

    /// Caches the hash of a status, unless the status has changed since it was hashed.
    pub(super) fn record_hash(&mut self, uid: &str, digest: u64, hash: &str) {
        if let Some(entry) = self.held.get_mut(uid)
            && entry.status == digest
        {
            entry.hash = Some(hash.into());
        }
    }

    /// Records that a work has left the local API. Returns its UID if the source must be notified.
    pub(super) fn mark_removed(&mut self, uid: &str, meta: Option<&ObjectMeta>) -> Option<String> {
        let entry = self.held.get(uid)?.clone();
        if entry.gone.is_some() {
            return None;
        }
        if !entry.deleting {
            // The source did not request this. It resends the work after the next resync.
            self.remove(uid);
            return None;
        }
        self.free(uid, &entry.name);
        let gone = Some(Arc::new(self.tombstone(uid, &entry, meta)));
        self.insert(uid, Entry { gone, ..entry });
        Some(uid.to_owned())
    }

    /// Returns the UIDs of the works that should be in the local API.
    pub(super) fn expected(&self) -> Vec<ResourceId> {
        let held = self.held.iter();
        held.filter(|(_, entry)| entry.gone.is_none())
            .map(|(uid, _)| uid.clone())
            .collect()
    }

    fn place(&self, work: &ManifestWork) -> LocalName {
        let (uid, source) = (work.uid(), source_of(work));
        if let Some(entry) = self.held.get(uid) {
            return LocalName::Name(entry.name.clone());
        }
        let name = work.metadata.name.clone().unwrap_or_default();
        let name = if is_name(&name) { name } else { name_of(uid) };
        let Some((holder, other)) = self
            .names
            .get(name.as_str())
            .and_then(|holder| Some((holder, self.held.get(holder)?)))
        else {
            return LocalName::Name(name.into());
        };
        if other.source != source {
            return LocalName::Name(with_uid(&name, uid).into());
        }
        match (work.is_deleting(), other.deleting) {
            (true, _) => LocalName::Replaced,
            (false, true) => LocalName::Taken(holder.clone()),
            (false, false) => LocalName::Replacing(name.into(), holder.clone()),
        }
    }

    /// Builds the status that reports a work as deleted.
    fn tombstone(&self, uid: &str, entry: &Entry, meta: Option<&ObjectMeta>) -> ManifestWork {
        let mut work = ManifestWork::new(&entry.name, ManifestWorkSpec::default());
        if let Some(meta) = meta {
            work.metadata = meta.clone();
        }
        work.metadata.uid = Some(uid.to_owned());
        work.metadata.namespace = Some(self.cluster.to_string());
        let labels = work.metadata.labels.get_or_insert_default();
        labels.insert(SOURCE_LABEL.to_owned(), entry.source.to_string());
        let condition = deleted_condition(&self.cluster, Timestamp::now());
        work.status.get_or_insert_default().conditions = vec![condition];
        restore_source_identity(&mut work, entry.version);
        work
    }

    fn bury(&mut self, work: &ManifestWork) {
        let mut entry = Entry::of(work);
        let tombstone = self.tombstone(work.uid(), &entry, Some(&work.metadata));
        entry.gone = Some(Arc::new(tombstone));
        self.insert(work.uid(), entry);
    }

    fn insert(&mut self, uid: &str, entry: Entry) {
        let uid = ResourceId::from(uid);
        if entry.gone.is_none() {
            self.names.insert(entry.name.clone(), uid.clone());
        }
        self.held.insert(uid, entry);
    }

    pub(super) fn remove(&mut self, uid: &str) -> Option<Entry> {
        let entry = self.held.swap_remove(uid)?;
        self.free(uid, &entry.name);
        Some(entry)
    }

    /// Releases a name for another work.
    fn free(&mut self, uid: &str, name: &str) {
        if self.names.get(name).is_some_and(|holder| holder == uid) {
            self.names.remove(name);
        }
    }
}

impl Entry {
    /// Creates the entry of a work whose status has not been seen yet.
    fn of(work: &ManifestWork) -> Self {
        Self {
            name: work.metadata.name.clone().unwrap_or_default().into(),
            source: source_of(work),
            version: work.version(),
            deleting: work.is_deleting(),
            digest: copy_digest(&work.metadata),
            gone: None,
            status: 0,
            hash: None,
        }
    }

    pub(super) fn held(&self, uid: &ResourceId) -> AgentEntry {
        AgentEntry {
            uid: uid.clone(),
            source: self.source.clone(),
            version: self.version,
            deleting: self.deleting,
        }
    }
}

fn source_of(work: &ManifestWork) -> SourceId {
    let labels = work.metadata.labels.as_ref();
    let source = labels.and_then(|labels| labels.get(SOURCE_LABEL));
    source.cloned().unwrap_or_default().into()
}
