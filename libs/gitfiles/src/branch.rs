//! Reads files from a branch and commits to it.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

use gix_hash::ObjectId;
use gix_object::Kind;

use crate::branches::{Branches, Claim, lock};
use crate::config::{Config, Credentials};
use crate::error::{GitError, GitErrorKind, Result};
use crate::local::Local;
use crate::location::{Location, redacted};
use crate::objects::NewObjects;
use crate::pace::back_off;
use crate::path::FilePath;
use crate::remote::{Pushed, RemoteState, Start};
use crate::shared::Shared;
use crate::store::Store;
use crate::tree::{self, Wanted};
use crate::wire::Wire;

/// The desired state of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The file, below the base folder.
    pub path: FilePath,
    /// The content, or `None` to delete the file.
    pub content: Option<Vec<u8>>,
}

/// The result of a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The commit id, or `None` if nothing changed.
    pub commit: Option<String>,
    /// How many files it wrote or deleted.
    pub changed: usize,
    /// Whether a commit was pushed. False only if nothing changed.
    pub pushed: bool,
    /// The number of attempts. 1 if there was no conflict.
    pub tries: u32,
}

/// A writer on a branch. All calls block, and are serialized with the other writers of the branch
/// from the same [`Branches`].
///
/// Each call starts from the remote's tip and keeps nothing unpushed, so a failed call can be
/// repeated.
pub struct Branch {
    config: Config,
    password_file: Option<PathBuf>,
    location: Location,
    /// The full name of the branch.
    reference: String,
    shared: Arc<Mutex<Shared>>,
    /// The number of branch deletions that this writer has reported.
    vanished: AtomicU64,
    // Declared last, so that it is dropped after `shared`.
    _claim: Claim,
}

impl fmt::Debug for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Branch")
            .field("url", &redacted(&self.config.url))
            .field("branch", &self.config.branch)
            .field("base", &self.config.base)
            .finish_non_exhaustive()
    }
}

impl Branches {
    /// Opens a writer without contacting the remote.
    ///
    /// # Errors
    ///
    /// Fails if a setting or the working folder is unusable, or if the base folder overlaps another
    /// writer's.
    pub fn open(&self, config: Config) -> Result<Branch, GitError> {
        match self.claim(&config) {
            Ok((location, shared, claim)) => {
                let vanished = lock(&shared).vanished;
                Ok(Branch::new(config, location, shared, vanished, claim))
            }
            Err(kind) => Err(error(&config, kind)),
        }
    }
}

impl Branch {
    /// Opens the only writer of a branch in this process, without contacting the remote.
    ///
    /// # Errors
    ///
    /// Fails if a setting or the working folder is unusable.
    pub fn open(config: Config) -> Result<Self, GitError> {
        Branches::default().open(config)
    }

    fn new(
        config: Config,
        location: Location,
        shared: Arc<Mutex<Shared>>,
        vanished: u64,
        claim: Claim,
    ) -> Self {
        Self {
            reference: format!("refs/heads/{}", config.branch),
            config,
            password_file: None,
            location,
            shared,
            vanished: vanished.into(),
            _claim: claim,
        }
    }

    /// Reads the password from this file for each exchange, unless the file is unreadable.
    #[must_use]
    pub fn with_password_file(mut self, file: Option<PathBuf>) -> Self {
        self.password_file = file;
        self
    }

    /// Lists the regular files below the base folder, sorted. If the branch does not exist yet,
    /// lists the default branch that it would start from.
    ///
    /// # Errors
    ///
    /// Fails if the remote cannot be read.
    pub fn files(&self) -> Result<Vec<FilePath>, GitError> {
        self.at_tip(|remote_state, tree| {
            tree::files(&remote_state.objects, tree, self.config.base.as_ref())
        })
        .map(Option::unwrap_or_default)
    }

    /// Reads the regular file at `path` below the base folder, if it exists.
    ///
    /// # Errors
    ///
    /// Fails if the remote cannot be read.
    pub fn read(&self, path: &FilePath) -> Result<Option<Vec<u8>>, GitError> {
        self.at_tip(|remote_state, tree| {
            let path = path.below(self.config.base.as_ref())?;
            tree::read(&remote_state.objects, tree, &path)
        })
        .map(Option::flatten)
    }

    /// Reads the files below the base folder for which `wanted` returns a key, all from one commit.
    /// Returns what `reduce` makes of each.
    ///
    /// # Errors
    ///
    /// Fails if the remote cannot be read.
    pub fn read_each<K, T>(
        &self,
        wanted: impl Fn(&FilePath) -> Option<K>,
        reduce: impl Fn(K, &[u8]) -> T,
    ) -> Result<Vec<T>, GitError> {
        let base = self.config.base.as_ref();
        self.at_tip(|RemoteState { objects, .. }, tree| {
            let mut all = Vec::new();
            for path in tree::files(objects, tree, base)? {
                if let Some(key) = wanted(&path) {
                    let content = tree::read(objects, tree, &path.below(base)?)?;
                    all.extend(content.map(|it| reduce(key, &it)));
                }
            }
            Ok(all)
        })
        .map(Option::unwrap_or_default)
    }

    /// Applies `changes` in one commit on the remote's tip, and pushes it. The last change of a
    /// path wins.
    ///
    /// Nothing is committed if no file changes. If someone else pushes first, the commit is rebuilt
    /// on their tip. There is no merge, and only the changed files are overwritten.
    ///
    /// # Errors
    ///
    /// After an error the remote is unchanged, unless the connection broke while waiting for the
    /// server's reply.
    pub fn commit(&self, changes: &[Change], message: &str) -> Result<Outcome, GitError> {
        self.try_commit(changes, message, false)
            .map_err(|kind| error(&self.config, kind))
    }

    /// Pushes a commit that changes no file.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::commit`].
    pub fn commit_message(&self, message: &str) -> Result<Outcome, GitError> {
        self.try_commit(&[], message, true)
            .map_err(|kind| error(&self.config, kind))
    }

    fn try_commit(&self, changes: &[Change], message: &str, may_be_empty: bool) -> Result<Outcome> {
        if message.trim().is_empty() || message.contains('\0') {
            return Err(GitErrorKind::Setting {
                field: "message",
                reason: "it is empty or has a zero byte".to_owned(),
            });
        }
        let mut wanted = Wanted::new();
        for change in changes {
            let path = change.path.below(self.config.base.as_ref())?;
            wanted.insert(path, change.content.as_deref());
        }
        let tries = self.config.limits.tries;
        let mut shared = self.lock();
        for tried in 1..=tries {
            let remote_state = self.remote_state(&mut shared)?;
            let root = remote_state
                .start
                .commit()
                .map(|tip| remote_state.objects.tree_of(tip))
                .transpose()?;
            let mut edited = tree::apply(&remote_state.objects, root, &wanted)?;
            if edited.changed == 0 && !may_be_empty {
                return Ok(Outcome {
                    tries: tried,
                    ..Outcome::default()
                });
            }
            let bytes = self.commit_bytes(edited.root, remote_state.start, message);
            let commit = edited.objects.add(Kind::Commit, &bytes)?;
            match self.push(&shared, remote_state.start, commit, &edited.objects)? {
                Pushed::Done => {
                    shared.was_there = true;
                    return Ok(Outcome {
                        commit: Some(commit.to_string()),
                        changed: edited.changed,
                        pushed: true,
                        tries: tried,
                    });
                }
                Pushed::Vanished => {
                    shared.was_there = true;
                    self.note(&mut shared, false)?;
                    return Err(GitErrorKind::BranchVanished);
                }
                Pushed::Moved if tried < tries => {
                    let pace = &self.config.pace;
                    pace.sleep(back_off(self.config.limits.back_off, tried, pace.random()));
                }
                Pushed::Moved => {}
            }
        }
        Err(GitErrorKind::UnknownCommits { tries })
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        // A panic cannot leave partial state, because each call starts from the remote.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `question` with the current tree, if there is one.
    fn at_tip<T>(
        &self,
        question: impl Fn(&RemoteState, ObjectId) -> Result<T>,
    ) -> Result<Option<T>, GitError> {
        let answer = || {
            let remote_state = self.remote_state(&mut self.lock())?;
            let Some(tip) = remote_state.start.commit() else {
                return Ok(None);
            };
            let tree = remote_state.objects.tree_of(tip)?;
            question(&remote_state, tree).map(Some)
        };
        answer().map_err(|kind| error(&self.config, kind))
    }

    fn remote_state(&self, shared: &mut Shared) -> Result<RemoteState> {
        let remote_state = match (&self.location, &shared.store) {
            (Location::Path(path), _) => {
                Local::open(path, &self.reference, self.config.limits.object_bytes)?
                    .remote_state()?
            }
            (_, Some(store)) => self.wire(store).remote_state()?,
            (_, None) => return Err(no_store()),
        };
        self.note(shared, remote_state.start.branch().is_some())?;
        Ok(remote_state)
    }

    /// Records whether the branch exists.
    ///
    /// # Errors
    ///
    /// Fails if it was deleted since this writer's last call, even if it has been recreated.
    fn note(&self, shared: &mut Shared, is_there: bool) -> Result<()> {
        if shared.was_there && !is_there {
            shared.vanished += 1;
        }
        shared.was_there = is_there;
        let known = self.vanished.swap(shared.vanished, Ordering::Relaxed);
        if known == shared.vanished {
            Ok(())
        } else {
            Err(GitErrorKind::BranchVanished)
        }
    }

    fn push(
        &self,
        shared: &Shared,
        start: Start,
        commit: ObjectId,
        objects: &NewObjects,
    ) -> Result<Pushed> {
        match (&self.location, &shared.store) {
            (Location::Path(path), _) => Local::open(
                path,
                &self.reference,
                self.config.limits.object_bytes,
            )?
            .push(start.branch(), commit, objects),
            (_, Some(store)) => self.wire(store).push(start.branch(), commit, objects),
            (_, None) => Err(no_store()),
        }
    }

    fn wire<'s>(&'s self, store: &'s Store) -> Wire<'s> {
        let mut credentials = self.config.credentials.clone();
        if let Credentials::Basic { password, .. } = &mut credentials
            && let Some(Ok(text)) = self
                .password_file
                .as_ref()
                .map(muster_privatefiles::read_text)
        {
            text.trim_end().clone_into(password);
        }
        Wire {
            config: &self.config,
            credentials,
            location: &self.location,
            reference: self.reference.as_str(),
            store,
        }
    }

    fn commit_bytes(&self, tree: ObjectId, start: Start, message: &str) -> Vec<u8> {
        let now = self.config.pace.now();
        let seconds = now
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs());
        let author = &self.config.author;
        let who = format!("{} <{}> {seconds} +0000", author.name, author.email);
        let parent = start
            .commit()
            .map(|tip| format!("parent {tip}\n"))
            .unwrap_or_default();
        let message = message.trim_end();
        format!("tree {tree}\n{parent}author {who}\ncommitter {who}\n\n{message}\n").into_bytes()
    }
}

/// Returns the error for a remote without a store, which cannot happen.
fn no_store() -> GitErrorKind {
    GitErrorKind::Damaged {
        reason: "the repository has no cache".to_owned(),
    }
}

/// Adds the URL and branch to an error.
fn error(config: &Config, kind: GitErrorKind) -> GitError {
    GitError {
        url: redacted(&config.url),
        branch: config.branch.clone(),
        kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_can_go_to_a_thread_that_may_block() {
        const fn is_send_and_sync<T: Send + Sync + 'static>() {}
        is_send_and_sync::<Branch>();
        is_send_and_sync::<Branches>();
        is_send_and_sync::<GitError>();
    }
}
