//! The specs of one work that several clusters get.
//!
//! Those clusters get the same `Arc`, by which the embedded API server recognizes a spec that it has
//! stored. A slot is filled once, so readers need no lock. A blueprint is replaced as a whole.

use std::sync::{Arc, OnceLock};

use muster_contract::safeguard::Safeguard;
use serde_json::Value;
use serde_json::value::RawValue;

use super::encoding::Encoded;

/// The most specs of one work. Clusters with further values get a spec of their own.
pub(super) const MAX_SPECS: usize = 32;
/// One for each kind of agent, so that a blueprint that does not vary always has room.
const MIN_SPECS: usize = 5;
/// A large blueprint gets fewer slots, so that its specs take about this many bytes.
const MAX_BYTES: usize = 64 << 20;

/// All that a spec depends on, unless it uses the cluster's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) safeguard: Option<Safeguard>,
    pub(super) asks_for_health: bool,
    /// For each override, whether it selects the cluster.
    pub(super) selected: Vec<bool>,
    /// The labels and claims that variables refer to.
    pub(super) values: Vec<Option<String>>,
}

#[derive(Debug)]
struct Entry {
    key: Key,
    encoded: Encoded,
    heads: OnceLock<Arc<Value>>,
}

#[derive(Debug, Default)]
pub(super) struct Cache([OnceLock<Box<Entry>>; MAX_SPECS]);

impl Cache {
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().map_while(OnceLock::get).map(|it| &**it)
    }

    pub(super) fn get(&self, key: &Key) -> Option<Encoded> {
        let entry = self.entries().find(|it| it.key == *key)?;
        Some(entry.encoded.clone())
    }

    /// Keeps a spec if there is room. Returns it, or the equal one of a thread that was faster.
    pub(super) fn insert(&self, key: &Key, encoded: Encoded, blueprint_bytes: usize) -> Encoded {
        let room = (MAX_BYTES / blueprint_bytes.max(1)).clamp(MIN_SPECS, MAX_SPECS);
        for slot in &self.0[..room] {
            let entry = slot.get_or_init(|| {
                Box::new(Entry {
                    key: key.clone(),
                    encoded: encoded.clone(),
                    heads: OnceLock::new(),
                })
            });
            if entry.key == *key {
                return entry.encoded.clone();
            }
        }
        encoded
    }

    /// Returns the place for the [heads](super::heads::heads) of a spec, if that spec is kept here.
    pub(super) fn heads(&self, spec: &Arc<RawValue>) -> Option<&OnceLock<Arc<Value>>> {
        let entry = self.entries().find(|it| Arc::ptr_eq(&it.encoded.0, spec))?;
        Some(&entry.heads)
    }
}
