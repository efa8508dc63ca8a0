//! Tracks the writers in this process by branch and folder.
//!
//! ```
//! use muster_gitfiles::{Branches, Config, FilePath};
//!
//! let cache = tempfile::tempdir()?;
//! let mut config = Config::new("https://git.example.com/fleet.git", "main", cache.path().into());
//! config.base = Some(FilePath::new("clusters/edge-1")?);
//! let branches = Branches::default();
//! let _writer = branches.open(config.clone())?;
//! assert!(branches.open(config).is_err()); // the folder already has a writer
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::config::{Config, Credentials};
use crate::error::{GitErrorKind, Result};
use crate::location::Location;
use crate::path::FilePath;
use crate::shared::Shared;

/// A registry of writers. Writers of one branch share its cache and take turns. Each folder has
/// only one writer.
///
/// A branch's resources are released with its last writer.
#[derive(Clone, Debug, Default)]
pub struct Branches {
    open_branches: Arc<Mutex<HashMap<Key, Writers>>>,
}

/// The repository and the branch.
type Key = (String, String);

/// The writers of one branch.
struct Writers {
    shared: Arc<Mutex<Shared>>,
    /// The repository, ignoring a `.git` suffix.
    loose_key: String,
    /// Each writer's folder.
    bases: Vec<Option<FilePath>>,
}

impl std::fmt::Debug for Writers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Line")
            .field("bases", &self.bases)
            .finish_non_exhaustive()
    }
}

impl Branches {
    /// Returns the number of branches that have writers.
    pub fn count(&self) -> usize {
        lock(&self.open_branches).len()
    }

    pub(crate) fn claim(&self, config: &Config) -> Result<(Location, Arc<Mutex<Shared>>, Claim)> {
        config.check()?;
        let location = Location::parse(&config.url)?;
        if config.credentials != Credentials::None && !location.takes_credentials() {
            return Err(GitErrorKind::Setting {
                field: "credentials",
                reason: "only http and https support credentials".to_owned(),
            });
        }
        let loose_key = location.loose_key();
        let key = (location.key(), config.branch.clone());
        let mut open_branches = lock(&self.open_branches);
        let taken = open_branches
            .iter()
            .filter(|((_, branch), writers)| *branch == key.1 && writers.loose_key == loose_key)
            .flat_map(|(_, writers)| &writers.bases)
            .find(|other| overlap(config.base.as_ref(), other.as_ref()));
        if let Some(other) = taken {
            let shown = |base: &Option<FilePath>| {
                base.as_ref().map(FilePath::to_string).unwrap_or_default()
            };
            return Err(GitErrorKind::Overlap {
                base: shown(&config.base),
                other: shown(other),
            });
        }
        let shared = if let Some(writers) = open_branches.get_mut(&key) {
            writers.bases.push(config.base.clone());
            lock(&writers.shared).was_there |= config.was_there;
            writers.shared.clone()
        } else {
            let shared = Arc::new(Mutex::new(Shared::open(config, &location)?));
            let writers = Writers {
                shared: shared.clone(),
                loose_key,
                bases: vec![config.base.clone()],
            };
            open_branches.insert(key.clone(), writers);
            shared
        };
        drop(open_branches);
        let claim = Claim {
            branches: self.clone(),
            key,
            base: config.base.clone(),
        };
        Ok((location, shared, claim))
    }
}

fn overlap(one: Option<&FilePath>, other: Option<&FilePath>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.contains(other) || other.contains(one),
        _ => true,
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Holds a folder of a branch for one writer.
pub(crate) struct Claim {
    branches: Branches,
    key: Key,
    base: Option<FilePath>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut open_branches = lock(&self.branches.open_branches);
        if let Some(writers) = open_branches.get_mut(&self.key) {
            writers.bases.retain(|base| *base != self.base);
            if writers.bases.is_empty() {
                // Drop it under the lock, so that the next writer finds the store unlocked.
                open_branches.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Branch, GitError};

    struct Bench {
        folder: tempfile::TempDir,
        branches: Branches,
    }

    impl Bench {
        fn new() -> Self {
            Self {
                folder: tempfile::tempdir().unwrap(),
                branches: Branches::default(),
            }
        }

        fn open(&self, url: &str, branch: &str, base: &str) -> Result<Branch, GitError> {
            let mut config = Config::new(url, branch, self.folder.path().to_owned());
            config.base = (!base.is_empty()).then(|| FilePath::new(base).unwrap());
            self.branches.open(config)
        }
    }

    const URL: &str = "https://host/a.git";

    #[test]
    fn writers_of_one_branch_share_and_leave_one_by_one() {
        let bench = Bench::new();
        let a = bench.open(URL, "main", "a").unwrap();
        let b = bench.open("https://HOST:443/a.git/", "main", "b").unwrap();
        assert_eq!(bench.branches.count(), 1);
        let other = bench.open(URL, "other", "a").unwrap();
        assert_eq!(bench.branches.count(), 2);
        drop(a);
        assert_eq!(bench.branches.count(), 2);
        // Its folder is free again, and the other writer has kept its own.
        let a = bench.open(URL, "main", "a").unwrap();
        assert!(bench.open(URL, "main", "b").is_err());
        drop((a, b));
        assert_eq!(bench.branches.count(), 1);
        drop(other);
        assert_eq!(bench.branches.count(), 0);
        bench.open(URL, "main", "").unwrap();
    }

    #[test]
    fn folders_that_contain_each_other_are_refused() {
        let bench = Bench::new();
        let _a = bench.open(URL, "main", "a/b").unwrap();
        for base in ["a/b", "a", "a/b/c", ""] {
            let error = bench.open(URL, "main", base).expect_err(base);
            assert!(
                matches!(error.kind, GitErrorKind::Overlap { .. }),
                "{error}"
            );
            let text = error.to_string();
            assert!(
                text.contains(URL) && text.contains("main") && text.contains("a/b"),
                "{text}"
            );
        }
        // Almost all servers treat these as the same repository.
        assert!(bench.open("https://host/a", "main", "a").is_err());
        let _sibling = bench.open(URL, "main", "a/bc").unwrap();
        let _elsewhere = bench.open("https://host/b", "main", "a").unwrap();
    }

    #[test]
    fn a_refused_writer_leaves_nothing_behind() {
        let bench = Bench::new();
        assert!(bench.open("ssh://host/a", "main", "a").is_err());
        assert!(bench.open(URL, "a..b", "a").is_err());
        for url in ["git://host/a", "/srv/a"] {
            let mut config = Config::new(url, "main", bench.folder.path().to_owned());
            config.credentials = Credentials::Basic {
                user: "ann".to_owned(),
                password: "secret".to_owned(),
            };
            let text = bench.branches.open(config).unwrap_err().to_string();
            assert!(text.contains("credentials cannot be used"), "{text}");
        }
        assert_eq!(bench.branches.count(), 0);
        let file = bench.folder.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = bench
            .branches
            .open(Config::new(URL, "main", file))
            .unwrap_err();
        assert!(matches!(error.kind, GitErrorKind::Folder { .. }), "{error}");
        assert_eq!(bench.branches.count(), 0);
    }

    #[test]
    fn another_process_keeps_its_folder() {
        let bench = Bench::new();
        let _a = bench.open(URL, "main", "a").unwrap();
        let config = Config::new(URL, "main", bench.folder.path().to_owned());
        // A separate registry simulates another process.
        let error = Branch::open(config).unwrap_err();
        assert!(
            matches!(error.kind, GitErrorKind::FolderInUse { .. }),
            "{error}"
        );
    }
}
