//! Compresses objects against similar ones, and moves them to a [`PageFile`] once there are many.
//!
//! A replica set gives every cluster a work with the same name, the same spec and nearly the same
//! status. With one of them as the dictionary, the others take about a tenth of their size. The
//! first object of a name is tried against the latest one of its resource and size, which helps
//! where a program generates them.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::page_file::PageFile;
use super::stored::{ObjectKey, Shared, Stored};

/// Smaller objects have little to gain, and LZ4 refers back at most 64 KiB.
const PACKED_SIZES: RangeInclusive<usize> = 1024..=48 << 10;
/// Siblings are within this many bytes of each other. Works with and without a status then have
/// their own dictionaries, and no object keeps a much larger one alive.
const SIZE_STEP: usize = 512;
/// An object must shrink to this fraction, or it becomes the next dictionary.
const MIN_RATIO: usize = 3;
/// The number of dictionaries that are remembered for names, and again for sizes. With the size
/// limit, they take at most 24 MiB.
const DICTIONARIES: usize = 256;

/// A store up to this size, in bytes, stays in memory.
const RESIDENT_BYTES: usize = 8 << 20;
/// The number of values that an [`Interner`] remembers.
const INTERNED: u64 = 2048;

/// The latest dictionaries, and the page file if the store has a disk.
#[derive(Default)]
pub(super) struct Packer {
    /// By the hash of a resource and a size, first with a name and then without one. They are kept
    /// apart, because unique names would push the others out.
    dictionaries: [HashMap<u64, Dictionary>; 2],
    file: Option<Arc<PageFile>>,
    names: Interner<str>,
    shared: Interner<Shared>,
}

/// Recently seen values, for equal ones to share.
struct Interner<T: ?Sized>(HashMap<u64, Arc<T>>);

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T: Hash + PartialEq + ?Sized> Interner<T> {
    fn intern(&mut self, value: Arc<T>) -> Arc<T> {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        let known = self
            .0
            .entry(hasher.finish() % INTERNED)
            .or_insert_with(|| value.clone());
        if *known != value {
            *known = value;
        }
        known.clone()
    }
}

/// The JSON of an object that others of its group are compressed against.
struct Dictionary {
    key: ObjectKey,
    json: Bytes,
}

impl Packer {
    /// Returns a packer whose page file will be in `dir`.
    pub(super) fn paging_to(dir: PathBuf) -> Self {
        Self {
            file: Some(Arc::new(PageFile::new(dir))),
            ..Self::default()
        }
    }

    /// Returns an empty packer with the same page file.
    #[cfg(feature = "postgres")]
    pub(super) fn fork(&self) -> Self {
        Self {
            file: self.file.clone(),
            ..Self::default()
        }
    }

    /// Returns a copy of an object that takes less memory, if there can be one. `held` is the size of
    /// the store in bytes. The copy shares the key of the object that it `replaces`.
    pub(super) fn pack(
        &mut self,
        resource: &str,
        object: &Stored,
        held: usize,
        replaces: Option<&Stored>,
    ) -> Option<Stored> {
        let compressed = self.compress(resource, object);
        let block = compressed
            .as_ref()
            .map(|(block, dictionary)| (&**block, dictionary.clone()));
        let ObjectKey { namespace, name } = &object.key;
        // Nearly every request reads small or cluster-wide objects: roles, leases, clusters.
        let is_cold = !namespace.is_empty() && object.json_len() >= *PACKED_SIZES.start();
        if let Some(file) = self
            .file
            .as_ref()
            .filter(|_| is_cold && held > RESIDENT_BYTES)
        {
            let key = replaces.map_or_else(
                || ObjectKey {
                    namespace: self.names.intern(namespace.clone()),
                    name: self.names.intern(name.clone()),
                },
                |old| old.key.clone(),
            );
            let intern = |shared| self.shared.intern(Arc::new(shared));
            if let paged @ Some(_) = object.paged(key, block.clone(), file, intern) {
                return paged;
            }
        }
        block.map(|(block, dictionary)| object.packed(block, dictionary))
    }

    /// Returns an LZ4 block and its dictionary, if the object has a sibling that is similar enough.
    fn compress(&mut self, resource: &str, object: &Stored) -> Option<(Vec<u8>, Bytes)> {
        let (key, length) = (&object.key, object.json_len());
        if key.namespace.is_empty() || !PACKED_SIZES.contains(&length) {
            return None;
        }
        let mut groups = self.dictionaries.iter_mut().zip([Some(&key.name), None]);
        groups.find_map(|(dictionaries, name)| {
            let mut hasher = DefaultHasher::new();
            (resource, name, length / SIZE_STEP).hash(&mut hasher);
            compress_in(dictionaries, hasher.finish(), object)
        })
    }
}

/// Compresses an object against the dictionary of a group, or else makes it that dictionary.
fn compress_in(
    dictionaries: &mut HashMap<u64, Dictionary>,
    group: u64,
    object: &Stored,
) -> Option<(Vec<u8>, Bytes)> {
    let json = object.bytes();
    if let Some(dictionary) = dictionaries.get(&group) {
        if dictionary.key != object.key {
            let block = lz4_flex::block::compress_with_dict(&json, &dictionary.json);
            if block.len() * MIN_RATIO <= json.len() {
                return Some((block, dictionary.json.clone()));
            }
        }
    } else if dictionaries.len() == DICTIONARIES
        && let Some(&other) = dictionaries.keys().nth(rand::random_range(..DICTIONARIES))
    {
        dictionaries.remove(&other);
    }
    let key = object.key.clone();
    dictionaries.insert(group, Dictionary { key, json });
    None
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn work(namespace: &str, name: &str, seed: u64) -> Stored {
        let noise = |number: u64| {
            format!(
                "{:016x}",
                (seed + number).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            )
        };
        let owner = json!({"apiVersion": "v1", "kind": "K", "name": namespace, "uid": "1"});
        let object = json!({"kind": "Work", "apiVersion": "v1",
            "metadata": {"namespace": namespace, "name": name, "uid": format!("{namespace:->36}"),
                "resourceVersion": "7", "labels": {"a": "b", "cluster": namespace},
                "ownerReferences": [owner]},
            "spec": (0..100).map(noise).collect::<Vec<_>>()});
        Stored::new(object, &["metadata.uid".into()])
    }

    #[test]
    fn a_packed_object_reads_like_the_original() {
        let mut packer = Packer::paging_to(std::env::temp_dir());
        let original = work("b", "web", 0);
        assert!(
            packer
                .pack("works", &work("a", "web", 0), 0, None)
                .is_none()
        );
        for held in [0, usize::MAX] {
            let copy = packer.pack("works", &original, held, None).unwrap();
            assert!(copy.resident_size() * 2 < original.resident_size());
            reads_like(&copy, &original);
        }
        let without_sibling = packer.pack("others", &original, usize::MAX, None);
        reads_like(&without_sibling.unwrap(), &original);
    }

    fn reads_like(copy: &Stored, original: &Stored) {
        assert_eq!(copy.size(), original.size());
        assert_eq!(
            (
                copy.bytes(),
                copy.rest(),
                copy.metadata(),
                copy.without(&["spec"])
            ),
            (
                original.bytes(),
                original.rest(),
                original.metadata(),
                original.without(&["spec"])
            )
        );
        assert_eq!(
            (copy.uid(), copy.label("cluster")),
            (original.uid(), Some("b"))
        );
        assert_eq!(
            (copy.revision, copy.field("metadata.uid")),
            (7, original.uid())
        );
        assert_eq!(copy.owners(), original.owners());
    }

    #[test]
    fn similar_objects_with_different_names_are_packed() {
        let mut packer = Packer::default();
        let works = (1000..3000).map(|number| work("a", &format!("web-{number}"), 0));
        let copies = works.filter_map(|work| packer.pack("works", &work, 0, None));
        assert_eq!(copies.count(), 1999);
    }

    #[test]
    fn the_dictionaries_of_many_sets_do_not_replace_each_other() {
        let mut packer = Packer::default();
        for (namespace, is_packed) in [("a", false), ("b", true)] {
            for set in 0..200 {
                let work = work(namespace, &format!("web-{set}"), 1000 * set);
                assert_eq!(packer.pack("works", &work, 0, None).is_some(), is_packed);
            }
        }
    }

    #[test]
    fn only_similar_objects_are_packed() {
        let mut packer = Packer::default();
        let mut packs = |namespace, name, seed| {
            packer
                .pack("works", &work(namespace, name, seed), 0, None)
                .is_some()
        };
        assert!(!packs("a", "web", 0));
        assert!(!packs("a", "web", 0), "an object is no sibling of itself");
        assert!(!packs("b", "web", 1000), "the template has changed");
        assert!(packs("c", "web", 1000));
        assert!(!packs("d", "other", 2000));
        assert!(packs("e", "web", 1000), "each name has its dictionary");
    }
}
