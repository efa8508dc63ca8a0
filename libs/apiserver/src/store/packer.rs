//! Keeps objects compressed, and moves them to a [`PageFile`] once there are many.

use std::path::PathBuf;
use std::sync::Arc;

use muster_apimachinery::interner::Interner;

use super::compressor::{COMPRESSED_SIZES, Compressed, Compressor};
use super::page_file::PageFile;
use super::stored::{Shared, Stored};
use crate::encryption::Keyring;

/// A store up to this size, in bytes, stays in memory.
const RESIDENT_BYTES: usize = 8 << 20;

/// The latest dictionaries, and the page file if the store has a disk.
#[derive(Default)]
pub(super) struct Packer {
    compressor: Compressor,
    pub(super) file: Option<Arc<PageFile>>,
    names: Interner<str>,
    shared: Interner<Shared>,
}

impl Packer {
    /// Returns a packer whose page file will be in `dir`.
    pub(super) fn paging_to(dir: PathBuf, keys: &Keyring) -> Self {
        Self {
            file: Some(Arc::new(PageFile::new(dir, keys))),
            ..Self::default()
        }
    }

    /// Follows the error of the page file, if there is one.
    pub(super) fn failure(&self) -> Option<tokio::sync::watch::Receiver<Option<String>>> {
        self.file.as_deref().map(PageFile::failure)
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
        let compressed = self.compressor.compress(resource, object);
        self.place(object, compressed.as_ref(), held, replaces)
    }

    /// Like [`Self::pack`], for an object whose compression has been tried already.
    pub(super) fn place(
        &mut self,
        object: &Stored,
        compressed: Option<&Compressed>,
        held: usize,
        replaces: Option<&Stored>,
    ) -> Option<Stored> {
        let block = compressed.map(|it| (&*it.block, it.dictionary.clone()));
        let namespace = &object.key.namespace;
        // Nearly every request reads small or cluster-wide objects: roles, leases, clusters.
        let is_cold = !namespace.is_empty() && object.json_len() >= *COMPRESSED_SIZES.start();
        if let Some(file) = self
            .file
            .as_ref()
            .filter(|_| is_cold && held > RESIDENT_BYTES)
        {
            let key = replaces.map_or_else(
                || {
                    let mut key = object.key.clone();
                    self.names.intern(&mut key.namespace);
                    self.names.intern(&mut key.name);
                    key
                },
                |old| old.key.clone(),
            );
            let intern = |shared| {
                let mut shared = Arc::new(shared);
                self.shared.intern(&mut shared);
                shared
            };
            if let paged @ Some(_) = object.paged(key, block.clone(), file, intern) {
                return paged;
            }
        }
        block.map(|(block, dictionary)| object.packed(block, dictionary))
    }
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
        let mut packer = Packer::paging_to(std::env::temp_dir(), &Keyring::default());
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
                copy.without(&["spec"]).unwrap()
            ),
            (
                original.bytes(),
                original.rest(),
                original.metadata(),
                original.without(&["spec"]).unwrap()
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
