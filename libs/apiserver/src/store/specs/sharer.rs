//! Takes the spec out of an object that is about to be stored.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::edits::{self, Edit};
use super::reference::{Reference, base_key, base_text, name_of, new_base};
use crate::store::cache::Cache;
use crate::store::stored::{ObjectKey, Stored};

/// A smaller spec is not much larger than its outline.
const MIN_BYTES: usize = 2 << 10;
/// The bases that are tried for one family. A rollout has a few variants on their way at once.
const BASES_PER_FAMILY: usize = 4;
/// The families whose bases are remembered. Beyond that, all are forgotten.
const FAMILIES: usize = 4096;

/// A resource whose objects share their specs.
#[derive(Clone, Copy, Debug)]
pub struct SharedSpecs {
    /// Its plural name, a dot and its group.
    pub resource: &'static str,
    /// Turns a spec into its outline: a small, compact JSON object, which is stored with each object
    /// and which clients can ask for in place of the spec. With `None`, the object is stored whole.
    pub outline: fn(&str) -> Option<String>,
    /// Names, by an object's annotations, what its spec was made from. Only specs of one origin are
    /// stored as edits of each other, so that no edit keeps a replaced password in the store.
    pub origin: fn(&BTreeMap<String, String>) -> Option<&str>,
    /// Objects with this label are made by a controller, so a backup need not repeat their specs.
    pub generated_label: Option<&'static str>,
}

/// The name of objects, and the origin of their specs.
type Family = (Arc<str>, String);

fn family(shared: &SharedSpecs, object: &Stored) -> Option<Family> {
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(default)]
        annotations: BTreeMap<String, String>,
    }
    let metadata: Metadata = serde_json::from_slice(&object.metadata()).ok()?;
    let origin = (shared.origin)(&metadata.annotations)?;
    Some((object.key.name.clone(), origin.to_owned()))
}

/// A base, which the store may not have yet, or has removed.
type Recent = (ObjectKey, Weak<Stored>);

/// Outlines the objects of the resources that share their specs.
#[derive(Default)]
pub(in crate::store) struct Sharer {
    pub(in crate::store) resources: Vec<SharedSpecs>,
    /// By the name and the origin of the objects that they were made for, newest first.
    recent: Mutex<HashMap<Family, Vec<Recent>>>,
}

impl Sharer {
    /// Returns a draft as it is to be stored. If that gets its outline here, it is linked to its base.
    /// One that `is_leaving` gets no new base, so that a deletion needs no room.
    pub(in crate::store) fn outline(
        &self,
        cache: &Cache,
        resource: &str,
        draft: Stored,
        is_leaving: bool,
    ) -> Stored {
        let shared = self.resources.iter().find(|it| it.resource == resource);
        let shared = shared.filter(|_| !draft.is_outlined() && draft.json_len() > MIN_BYTES);
        let outlined = shared.and_then(|shared| self.split(cache, shared, &draft, is_leaving));
        outlined.unwrap_or(draft)
    }

    fn split(
        &self,
        cache: &Cache,
        shared: &SharedSpecs,
        draft: &Stored,
        is_leaving: bool,
    ) -> Option<Stored> {
        let json = draft.text();
        let spec = draft.spec_in(&json).map(RawValue::get);
        let spec = spec.filter(|it| it.len() >= MIN_BYTES)?;
        let digest = name_of(spec);
        let current = cache.lock().get(shared.resource, &draft.key).cloned();
        let current = current.as_deref();
        let (stored, base) = if let Some((stored, base)) = current.and_then(Stored::shared_spec)
            && Reference::read(&stored).is_some_and(|(it, _)| it.digest == digest)
        {
            (stored.to_vec(), base.clone())
        } else if is_leaving {
            return None;
        } else {
            let outline = (shared.outline)(spec)?;
            let exact = cache.lock().base(&digest).cloned();
            let (base, edits) = match (exact, family(shared, draft)) {
                (Some(base), _) => (base, Vec::new()),
                (None, Some(family)) => self.similar(cache, family, spec),
                (None, None) => (Arc::new(new_base(spec)), Vec::new()),
            };
            let reference = Reference {
                base: &base.key.name,
                digest: &digest,
                len: spec.len(),
                edits,
            };
            (reference.write(&outline)?, base)
        };
        let start = spec.as_ptr().addr() - json.as_ptr().addr();
        let text = [&json[..start], &stored, &json[start + spec.len()..]].concat();
        let outlined = Stored::from_draft(text.into(), &[]).ok()?;
        outlined.link(&base);
        Some(outlined)
    }

    /// Returns a base of the same family with the edits to it, or else a new base.
    fn similar(&self, cache: &Cache, family: Family, spec: &str) -> (Arc<Stored>, Vec<Edit>) {
        // Held throughout, so that the first objects of a rollout agree on one base.
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= FAMILIES {
            recent.clear();
        }
        let bases = recent.entry(family).or_default();
        let found = bases.iter().find_map(|(key, unstored)| {
            let stored = cache.lock().base(&key.name).cloned();
            let base = stored.or_else(|| unstored.upgrade())?;
            let edits = edits::between(str::from_utf8(&base_text(&base)).ok()?, spec)?;
            Some((base, edits))
        });
        found.unwrap_or_else(|| {
            let base = Arc::new(new_base(spec));
            bases.insert(0, (base_key(&base.key.name), Arc::downgrade(&base)));
            bases.truncate(BASES_PER_FAMILY);
            (base, Vec::new())
        })
    }
}
