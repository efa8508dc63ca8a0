//! The local cache of a remote's objects.
//!
//! ```text
//! {work_dir}/{hash of url and branch}/
//!   lock        held as long as there is a writer
//!   tip         the commit whose tree is complete in objects
//!   objects/    packs
//! ```
//!
//! If anything looks wrong, the cache is cleared and fetched again.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use gix_hash::ObjectId;
use gix_object::Kind;

use crate::config::Limits;
use crate::error::{GitErrorKind, Result};
use crate::objects::{HASH, Objects, id_of, parse_id};

pub(crate) struct Store {
    folder: PathBuf,
    lock: File,
}

impl Drop for Store {
    fn drop(&mut self) {
        // Unlock explicitly, because a child process that is being spawned shares the descriptor
        // until it execs. If this fails, closing the file is the fallback.
        let _ = self.lock.unlock();
    }
}

impl Store {
    /// Opens or makes the store for `key` below `work_dir`.
    pub(crate) fn open(work_dir: &Path, key: &str) -> Result<Self> {
        let folder = work_dir.join(id_of(Kind::Blob, key.as_bytes())?.to_string());
        for dir in [work_dir, &folder] {
            muster_privatefiles::create_dir_all(dir).map_err(at(dir))?;
        }
        let path = folder.join("lock");
        let mut options = File::options();
        options.write(true).create(true).truncate(true);
        let lock = muster_privatefiles::open(&path, &mut options).map_err(at(&path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(GitErrorKind::FolderInUse { path: folder });
            }
            Err(TryLockError::Error(error)) => return Err(at(&path)(error)),
        }
        Ok(Self { folder, lock })
    }

    fn objects_folder(&self) -> PathBuf {
        self.folder.join("objects")
    }

    /// Opens the cached objects.
    pub(crate) fn objects(&self, limits: &Limits) -> Result<Objects> {
        let folder = self.objects_folder();
        let packs = folder.join("pack");
        for dir in [&folder, &packs] {
            muster_privatefiles::create_dir_all(dir).map_err(at(dir))?;
        }
        Objects::open(&folder, limits.object_bytes)
    }

    /// Returns the commit whose tree is fully cached.
    pub(crate) fn tip(&self) -> Result<Option<ObjectId>> {
        let path = self.folder.join("tip");
        match fs::read(&path) {
            Ok(hex) => Ok(parse_id(hex.trim_ascii_end())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(at(&path)(error)),
        }
    }

    /// Records which commit's tree is fully cached, if any.
    pub(crate) fn set_tip(&self, tip: Option<ObjectId>) -> Result<()> {
        let path = self.folder.join("tip");
        match tip {
            Some(tip) => {
                let new = self.folder.join("tip.new");
                let mut options = File::options();
                options.write(true).create(true).truncate(true);
                muster_privatefiles::open(&new, &mut options)
                    .and_then(|mut file| file.write_all(format!("{tip}\n").as_bytes()))
                    .map_err(at(&new))?;
                fs::rename(&new, &path).map_err(at(&path))
            }
            None => ignore_missing(fs::remove_file(&path)).map_err(at(&path)),
        }
    }

    /// Adds a pack, which may refer to cached objects.
    ///
    /// # Errors
    ///
    /// The outer error is a problem with the cache. The inner one is an invalid or unreadable pack.
    pub(crate) fn add_pack(
        &self,
        pack: &mut dyn BufRead,
        limits: &Limits,
    ) -> Result<io::Result<()>> {
        let objects = self.objects(limits)?;
        let packs = self.objects_folder().join("pack");
        let options = gix_pack::bundle::write::Options {
            thread_limit: Some(1),
            alloc_limit_bytes: Some(limits.object_bytes),
            ..Default::default()
        };
        let written = gix_pack::Bundle::write_to_directory(
            pack,
            Some(&packs),
            &mut gix_utils::progress::Discard,
            &AtomicBool::new(false),
            Some(objects.database()),
            HASH,
            options,
        );
        match written {
            Ok(outcome) => {
                if let Some(keep) = outcome.keep_path {
                    ignore_missing(fs::remove_file(&keep)).map_err(at(&keep))?;
                }
                for path in [outcome.data_path, outcome.index_path]
                    .into_iter()
                    .flatten()
                {
                    muster_privatefiles::narrow(&path).map_err(at(&path))?;
                }
                Ok(Ok(()))
            }
            Err(error) => Ok(Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{error:#}"),
            ))),
        }
    }

    /// Whether there are more packs than `limits` allow.
    pub(crate) fn is_full(&self, limits: &Limits) -> Result<bool> {
        let packs = self.objects_folder().join("pack");
        match fs::read_dir(&packs) {
            Ok(entries) => {
                let is_pack = |entry: &io::Result<fs::DirEntry>| {
                    entry
                        .as_ref()
                        .is_ok_and(|e| e.path().extension().is_some_and(|e| e == "pack"))
                };
                Ok(entries.filter(is_pack).count() > limits.packs)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(at(&packs)(error)),
        }
    }

    /// Clears the cache.
    pub(crate) fn clear(&self) -> Result<()> {
        self.set_tip(None)?;
        let objects = self.objects_folder();
        ignore_missing(fs::remove_dir_all(&objects)).map_err(at(&objects))
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> GitErrorKind {
    let path = path.to_owned();
    move |source| GitErrorKind::Folder {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use muster_fuzz::Corpus;

    use super::*;
    use crate::objects::NewObjects;
    use crate::path::FilePath;
    use crate::tree;

    /// Returns a pack with two files, and the ID of their tree.
    fn pack_of_files(store: &Store) -> (Vec<u8>, ObjectId) {
        let files = ["a.yaml", "folder/b.yaml"].map(|path| FilePath::new(path).unwrap());
        let wanted = files.map(|path| (path, Some(&b"kind: ConfigMap\n"[..])));
        let objects = store.objects(&Limits::default()).unwrap();
        let edited = tree::apply(&objects, None, &wanted.into()).unwrap();
        (edited.objects.pack().unwrap(), edited.root)
    }

    /// Replaces the cache with a pack. Returns `None` if the pack is invalid.
    fn fetch(store: &Store, mut pack: &[u8]) -> Option<Objects> {
        let limits = Limits::default();
        store.clear().unwrap();
        store.add_pack(&mut pack, &limits).unwrap().ok()?;
        Some(store.objects(&limits).unwrap())
    }

    #[test]
    fn fuzz_packs() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), "key").unwrap();
        let (pack, root) = pack_of_files(&store);
        let content = &pack[..pack.len() - HASH.len_in_bytes()];
        Corpus::text([content]).short_run(300).fuzz(|input| {
            // Without a valid checksum, no mutation would reach the index.
            let mut hasher = gix_hash::hasher(HASH);
            hasher.update(input);
            let checksum = hasher.try_finalize().unwrap();
            let objects = fetch(&store, &[input, checksum.as_bytes()].concat());
            let files = objects.and_then(|objects| tree::files(&objects, root, None).ok());
            assert!(input != content || files.is_some_and(|files| files.len() == 2));
        });
    }

    #[test]
    fn fuzz_trees_and_commits() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), "key").unwrap();
        let (pack, root) = pack_of_files(&store);
        let tree = fetch(&store, &pack).unwrap().get(root, Kind::Tree).unwrap();
        let who = "a <a@example.org> 0 +0000";
        let commit = format!("tree {root}\nauthor {who}\ncommitter {who}\n\nAdd files\n");
        let path = FilePath::new("folder/c.yaml").unwrap();
        Corpus::text([tree, commit.into()])
            .short_run(100)
            .fuzz(|input| {
                let mut new = NewObjects::default();
                let [tree, commit] =
                    [Kind::Tree, Kind::Commit].map(|kind| new.add(kind, input).unwrap());
                fetch(&store, &pack).unwrap();
                let added = store.add_pack(&mut &*new.pack().unwrap(), &Limits::default());
                added.unwrap().unwrap();
                let objects = store.objects(&Limits::default()).unwrap();
                let _ = objects.tree_of(commit);
                let _ = tree::files(&objects, tree, None);
                let _ = tree::apply(&objects, Some(tree), &[(path.clone(), Some(input))].into());
            });
    }

    #[test]
    fn a_store_is_free_again_when_it_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), "key").unwrap();
        let error = Store::open(folder.path(), "key").err().unwrap();
        assert!(matches!(error, GitErrorKind::FolderInUse { .. }), "{error}");
        Store::open(folder.path(), "another").unwrap();
        // Simulate a child process that inherited the descriptor.
        let inherited = store.lock.try_clone().unwrap();
        drop(store);
        Store::open(folder.path(), "key").unwrap();
        drop(inherited);
    }

    #[test]
    fn tips_are_kept_and_forgotten() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path(), "key").unwrap();
        assert_eq!(store.tip().unwrap(), None);
        let tip = parse_id("1".repeat(40).as_bytes());
        store.set_tip(tip).unwrap();
        assert_eq!(store.tip().unwrap(), tip);
        store.clear().unwrap();
        assert_eq!(store.tip().unwrap(), None);
        store.set_tip(None).unwrap();

        fs::create_dir(store.folder.join("tip")).unwrap();
        let error = store.tip().unwrap_err();
        assert!(matches!(error, GitErrorKind::Folder { .. }), "{error}");
        assert!(error.to_string().contains("/tip"), "{error}");
        fs::write(store.folder.join("objects"), "").unwrap();
        let error = store.objects(&Limits::default()).err().unwrap();
        assert!(matches!(error, GitErrorKind::Folder { .. }), "{error}");
    }
}
