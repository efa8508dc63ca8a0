//! The decoded specs that a source has sent lately, by the name under which the hub shares them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use muster_api::work::ManifestWorkSpec;

/// The most JSON that the specs may have together.
const MAX_BYTES: usize = 16 << 20;
const MAX_SPECS: usize = 256;

struct Entry {
    name: Box<str>,
    bytes: usize,
    spec: Arc<ManifestWorkSpec>,
}

/// Starts with the spec that was used last.
#[derive(Default)]
pub(super) struct SharedSpecs(Mutex<VecDeque<Entry>>);

impl SharedSpecs {
    pub(super) fn get(&self, name: &str) -> Option<Arc<ManifestWorkSpec>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let position = all.iter().position(|it| &*it.name == name)?;
        let entry = all.remove(position)?;
        let spec = Arc::clone(&entry.spec);
        all.push_front(entry);
        Some(spec)
    }

    /// Adds a spec whose JSON has so many bytes.
    pub(super) fn insert(&self, name: &str, bytes: usize, spec: ManifestWorkSpec) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| &*it.name != name);
        let (name, spec) = (name.into(), Arc::new(spec));
        all.push_front(Entry { name, bytes, spec });
        all.truncate(MAX_SPECS);
        let mut total = 0;
        all.retain(|it| {
            total += it.bytes;
            total <= MAX_BYTES
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spec_that_was_used_longest_ago_makes_room() {
        let specs = SharedSpecs::default();
        let add = |name| specs.insert(name, MAX_BYTES / 2, ManifestWorkSpec::default());
        add("a");
        add("b");
        assert!(specs.get("a").is_some());
        add("c");
        let kept = ["a", "b", "c"].map(|it| specs.get(it).is_some());
        assert_eq!(kept, [true, false, true]);
    }
}
