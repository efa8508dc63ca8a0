//! Takes the spec out of an object that is about to be stored.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::value::RawValue;

use super::edits::{self, Edit};
use super::reference::{Reference, base_key, base_text, name_of, new_base};
use crate::store::cache::Cache;
use crate::store::stored::{ObjectKey, Stored};

/// A smaller spec is not much larger than its outline.
const MIN_BYTES: usize = 2 << 10;
/// The bases that are tried for one name. A rollout has a few variants on their way at once.
const BASES_PER_NAME: usize = 4;
/// The names whose bases are remembered. Beyond that, all are forgotten.
const NAMES: usize = 4096;

/// A resource whose objects share their specs.
#[derive(Clone, Copy, Debug)]
pub struct SharedSpecs {
    /// Its plural name, a dot and its group.
    pub resource: &'static str,
    /// Turns a spec into its outline: a small, compact JSON object, which is stored with each object
    /// and which clients can ask for in place of the spec. With `None`, the object is stored whole.
    pub outline: fn(&str) -> Option<String>,
    /// Objects with this label are made by a controller, so a backup need not repeat their specs.
    pub generated_label: Option<&'static str>,
}

/// A base, which the store may not have yet or any more.
type Recent = (ObjectKey, Weak<Stored>);

/// Outlines the objects of the resources that share their specs.
#[derive(Default)]
pub(in crate::store) struct Sharer {
    pub(in crate::store) resources: Vec<SharedSpecs>,
    /// By the name of the objects that they were made for, newest first.
    recent: Mutex<HashMap<Arc<str>, Vec<Recent>>>,
}

impl Sharer {
    /// Returns a draft as it is to be stored. If that is outlined anew, it is linked to its base.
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
            let (base, edits) = exact.map_or_else(
                || self.similar(cache, &draft.key, spec, current.and_then(Stored::base_name)),
                |base| (base, Vec::new()),
            );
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

    /// Returns the base of a namesake with the edits to it, or else a new base. It never builds on
    /// the object's `former` base, which would keep a replaced password in the store for ever.
    fn similar(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        spec: &str,
        former: Option<&str>,
    ) -> (Arc<Stored>, Vec<Edit>) {
        // Held throughout, so that the first objects of a rollout agree on one base.
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= NAMES {
            recent.clear();
        }
        let bases = recent.entry(key.name.clone()).or_default();
        let mut others = bases.iter().filter(|it| Some(&*it.0.name) != former);
        let found = others.find_map(|(key, unstored)| {
            let stored = cache.lock().base(&key.name).cloned();
            let base = stored.or_else(|| unstored.upgrade())?;
            let edits = edits::between(str::from_utf8(&base_text(&base)).ok()?, spec)?;
            Some((base, edits))
        });
        found.unwrap_or_else(|| {
            let base = Arc::new(new_base(spec));
            bases.insert(0, (base_key(&base.key.name), Arc::downgrade(&base)));
            bases.truncate(BASES_PER_NAME);
            (base, Vec::new())
        })
    }
}
