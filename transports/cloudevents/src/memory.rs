//! An in-memory store for sources and agents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use muster_api::ClusterName;
use tokio::sync::watch;

use crate::client::{
    AgentEntry, AgentStore, ReadError, SourceEntry, SourceStore, SpecOutcome, StatusOutcome,
    WriteError,
};
use crate::document::{Data, Document, DocumentCodec};
use crate::presence::Presence;
use crate::protocol::{Codec, StatusMeta};
use crate::resync::{Resource, StatusHash, StatusHashes};

/// An in-memory store of [`Document`]s. A source must fill it before subscribing, including after a
/// restart, because missing documents are deleted from the clusters.
///
/// ```
/// # use muster_cloudevents::document::{Document, DocumentCodec};
/// # use muster_cloudevents::{DataType, memory::MemoryStore};
/// let codec = DocumentCodec::<u32, u32>::new(DataType::new("org.example", "v1", "counters"));
/// let store = MemoryStore::new(codec);
/// store.put(Document::new("a", "edge", 7));
/// store.set_spec("a", 8);
/// assert_eq!(store.list()[0].version, 2);
/// ```
#[derive(Debug)]
pub struct MemoryStore<S, T> {
    codec: DocumentCodec<S, T>,
    state: Mutex<State<S, T>>,
    revision: watch::Sender<u64>,
}

#[derive(Debug)]
struct State<S, T> {
    documents: BTreeMap<String, Entry<S, T>>,
    connected: BTreeMap<String, bool>,
}

#[derive(Debug)]
struct Entry<S, T> {
    document: Arc<Document<S, T>>,
    /// The status hash reported by the agent.
    hash: Option<String>,
}

impl<S: Data, T: Data> MemoryStore<S, T> {
    /// Creates an empty store.
    pub fn new(codec: DocumentCodec<S, T>) -> Self {
        let state = State {
            documents: BTreeMap::new(),
            connected: BTreeMap::new(),
        };
        Self {
            codec,
            state: Mutex::new(state),
            revision: watch::Sender::new(0),
        }
    }

    fn state(&self) -> MutexGuard<'_, State<S, T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bump(&self) {
        self.revision.send_modify(|revision| *revision += 1);
    }

    /// Watches a counter that increases with every change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }

    /// Lists all documents in UID order.
    pub fn list(&self) -> Vec<Arc<Document<S, T>>> {
        let state = self.state();
        let documents = state.documents.values();
        documents.map(|entry| Arc::clone(&entry.document)).collect()
    }

    /// Returns the document with this UID.
    pub fn document(&self, uid: &str) -> Option<Arc<Document<S, T>>> {
        let state = self.state();
        let entry = state.documents.get(uid)?;
        Some(Arc::clone(&entry.document))
    }

    /// Returns whether the agent of a cluster is connected, if known.
    pub fn is_connected(&self, cluster: &str) -> Option<bool> {
        self.state().connected.get(cluster).copied()
    }

    /// Inserts or replaces a document. The caller must notify the client.
    pub fn put(&self, document: Document<S, T>) {
        let entry = Entry {
            hash: None,
            document: Arc::new(document),
        };
        let uid = entry.document.uid.clone();
        self.state().documents.insert(uid, entry);
        self.bump();
    }

    /// Modifies a document and returns whether it exists. The caller must notify the client.
    pub fn change(&self, uid: &str, change: impl FnOnce(&mut Document<S, T>)) -> bool {
        let mut state = self.state();
        let Some(entry) = state.documents.get_mut(uid) else {
            return false;
        };
        change(Arc::make_mut(&mut entry.document));
        drop(state);
        self.bump();
        true
    }

    /// Updates the spec on a source. Returns `false` if the document is missing or being deleted.
    pub fn set_spec(&self, uid: &str, spec: S) -> bool {
        let mut changed = false;
        self.change(uid, |document| {
            if document.deleting.is_none() {
                document.spec = Some(spec);
                document.version += 1;
                changed = true;
            }
        });
        changed
    }

    /// Requests deletion on a source. Returns whether the document exists.
    pub fn delete(&self, uid: &str) -> bool {
        self.change(uid, |document| {
            document.deleting.get_or_insert_with(Timestamp::now);
        })
    }

    /// Updates the status on an agent. Returns whether the document exists.
    pub fn set_status(&self, uid: &str, status: T) -> bool {
        self.change(uid, |document| document.status = Some(status))
    }

    /// Marks a deletion as complete on an agent. Returns whether the document exists.
    pub fn set_gone(&self, uid: &str) -> bool {
        self.change(uid, |document| document.gone = true)
    }

    fn remove(&self, uid: &str) {
        self.state().documents.remove(uid);
        self.bump();
    }

    fn source_entry(document: &Document<S, T>) -> SourceEntry {
        SourceEntry {
            uid: document.uid.as_str().into(),
            cluster: document.cluster.as_str().into(),
            version: document.version,
            deleting: document.is_deleting(),
            last_sequence_id: document.last_sequence_id.clone(),
        }
    }

    fn agent_entry(document: &Document<S, T>) -> AgentEntry {
        AgentEntry {
            uid: document.uid.as_str().into(),
            source: document.source.clone().unwrap_or_default().into(),
            version: document.version,
            deleting: document.is_deleting(),
        }
    }
}

impl<S: Data, T: Data> SourceStore for MemoryStore<S, T> {
    type Resource = Document<S, T>;

    fn cluster_entries(&self, cluster: &str) -> Vec<SourceEntry> {
        let documents = self.list().into_iter();
        let wanted = documents.filter(|document| document.cluster == cluster);
        wanted
            .map(|document| Self::source_entry(&document))
            .collect()
    }

    fn find(&self, uid: &str) -> Option<SourceEntry> {
        let document = self.document(uid)?;
        Some(Self::source_entry(&document))
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<Document<S, T>>>, ReadError> {
        Ok(self.document(uid))
    }

    fn clusters(&self) -> BTreeSet<ClusterName> {
        let state = self.state();
        let documents = state.documents.values();
        documents
            .map(|entry| entry.document.cluster.as_str().into())
            .collect()
    }

    fn status_hashes(&self, cluster: &str) -> StatusHashes {
        let state = self.state();
        let documents = state.documents.iter();
        let hashes = documents
            .filter(|(_, entry)| entry.document.cluster == cluster)
            .map(|(uid, entry)| {
                let hash = entry.hash.clone();
                StatusHash {
                    id: uid.as_str().into(),
                    hash: hash.unwrap_or_else(|| self.codec.status_hash(&entry.document)),
                }
            });
        StatusHashes {
            hashes: hashes.collect(),
        }
    }

    async fn store_status(
        &self,
        received: Document<S, T>,
        status_meta: StatusMeta,
    ) -> Result<StatusOutcome, WriteError> {
        if received.gone {
            let is_wanted = |stored: Arc<Document<S, T>>| stored.deleting.is_none();
            if self.document(&received.uid).is_some_and(is_wanted) {
                return Ok(StatusOutcome::ResendSpec);
            }
            self.remove(&received.uid);
            return Ok(StatusOutcome::Stored);
        }
        if let Some(entry) = self.state().documents.get_mut(&received.uid) {
            entry.hash = status_meta.hash;
            let document = Arc::make_mut(&mut entry.document);
            document.status = received.status;
            document.last_sequence_id = status_meta.sequence_id;
        }
        self.bump();
        Ok(StatusOutcome::Stored)
    }

    async fn presence(&self, presence: Presence) {
        let Presence { cluster, connected } = presence;
        self.state()
            .connected
            .insert(cluster.to_string(), connected);
        self.bump();
    }
}

impl<S: Data, T: Data> AgentStore for MemoryStore<S, T> {
    type Resource = Document<S, T>;

    fn entries(&self) -> Vec<AgentEntry> {
        let documents = self.list().into_iter();
        documents
            .map(|document| Self::agent_entry(&document))
            .collect()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        let document = self.document(uid)?;
        Some(Self::agent_entry(&document))
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<Document<S, T>>>, ReadError> {
        Ok(self.document(uid))
    }

    fn status_hash(&self, uid: &str) -> String {
        let document = self.document(uid);
        document.map_or_else(String::new, |document| self.codec.status_hash(&document))
    }

    async fn store_spec(&self, mut document: Document<S, T>) -> Result<SpecOutcome, WriteError> {
        let stored = self.document(&document.uid);
        let is_new = stored.as_ref().is_none_or(|stored| {
            stored.version != document.version || stored.is_deleting() != document.is_deleting()
        });
        if let Some(stored) = stored {
            document.status.clone_from(&stored.status);
            document.gone = stored.gone;
            if document.is_deleting() {
                document.spec.clone_from(&stored.spec);
            }
        } else if document.is_deleting() {
            document.gone = true;
        }
        let outcome = if document.gone {
            SpecOutcome::SendStatus
        } else {
            SpecOutcome::Stored
        };
        if is_new {
            self.put(document);
        }
        Ok(outcome)
    }

    async fn sent(&self, document: &Document<S, T>) {
        if document.gone {
            self.remove(&document.uid);
        }
    }
}
