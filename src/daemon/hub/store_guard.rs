//! Keeps a hub from serving an empty or foreign store where it had one.
//!
//! The data directory remembers the store's identity, and the state of its sets for a restore. If the
//! directory itself is new, only agents can tell that there was a store before.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, Storage};
use muster_runtime::supervision::Health;
use muster_workclient::events::Trust;
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::last_sets::SetsFile;
use crate::daemon::HubError;
use crate::daemon::context::Context;
use muster_settings::{HubApi, Settings};

/// The file with the store's identity. It is empty after a confirmation.
pub(super) const IDENTITY_FILE: &str = "store-id";
/// Exists while a new store has had neither a set nor a work, so that any backup may replace it.
const UNUSED_FILE: &str = "store-unused";
/// Stands for the identity of a store that only agents have known.
const UNKNOWN: &str = "unknown";
const INTERVAL: Duration = Duration::from_secs(1);

/// Why a hub does not use its store.
#[derive(Debug, thiserror::Error)]
enum GuardError {
    #[error("failed to read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "{} {found}, and this hub has used the store {expected}; put that back or run \
         `muster restore`, or run `muster store confirm` to go on without it",
        path.display()
    )]
    OtherStore {
        path: PathBuf,
        found: &'static str,
        expected: String,
    },
}

/// Makes the hub of this data directory accept whichever store it finds next.
///
/// # Errors
///
/// Fails if the directory cannot be written.
pub fn confirm_store(dir: &Path) -> io::Result<()> {
    muster_privatefiles::replace(&dir.join(IDENTITY_FILE), b"")
}

/// Returns the identity of the store that a data directory remembers, unless that was never used.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub fn used_store(dir: &Path) -> io::Result<Option<String>> {
    let identity = match std::fs::read_to_string(dir.join(IDENTITY_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?.trim().to_owned(),
    };
    let is_used = !["", UNKNOWN].contains(&&*identity) && !dir.join(UNUSED_FILE).exists();
    Ok(is_used.then_some(identity))
}

fn is_empty(api: &ApiServer) -> bool {
    let mirrors = [
        api.mirror::<ManifestWorkReplicaSet>(),
        api.mirror::<ManifestWork>(),
    ];
    mirrors.iter().flatten().all(|it| it.names().is_empty())
}

/// Compares a store with what its data directory remembers.
pub(super) struct StoreGuard {
    dir: PathBuf,
    /// The database file, if the store is one. A shared store checks its identity by itself.
    file: Option<PathBuf>,
    key: &'static str,
    has_sets: bool,
    pub(super) trust: watch::Sender<Trust>,
}

impl StoreGuard {
    /// Call it before the store is opened, which would create a missing file. Returns `None` for a
    /// store in memory.
    pub(super) fn new(storage: &Storage, settings: &Settings) -> Result<Option<Self>, HubError> {
        let Some(dir) = &settings.hub.data_dir else {
            return Ok(None);
        };
        let guard = Self {
            dir: dir.clone(),
            file: match storage {
                Storage::Redb(file) => Some(file.clone()),
                _ => None,
            },
            key: settings.own_store().0,
            has_sets: settings.hub.api == HubApi::Embedded,
            trust: watch::Sender::new(Trust::Trusted),
        };
        let remembered = guard.remembered().map_err(|error| guard.failed(error))?;
        let exists = guard.file.as_deref().is_some_and(Path::exists);
        match remembered.as_deref() {
            // Sets in Kubernetes write their works again.
            None if guard.has_sets && !exists => drop(guard.trust.send_replace(Trust::New)),
            Some(UNKNOWN) => drop(guard.trust.send_replace(Trust::Disputed("".into()))),
            _ if !exists => guard.expect(None, "does not exist")?,
            _ => {}
        }
        Ok(Some(guard))
    }

    fn failed(&self, error: GuardError) -> HubError {
        HubError::Store {
            key: self.key,
            source: error.into(),
        }
    }

    fn remembered(&self) -> Result<Option<String>, GuardError> {
        let path = self.dir.join(IDENTITY_FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text.trim().to_owned())),
            // Creating the data directory says what is wrong with such a path.
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            Err(source) => Err(GuardError::Read { path, source }),
        }
    }

    /// Fails if the data directory remembers another database file than the one with `identity`.
    fn expect(&self, identity: Option<&str>, found: &'static str) -> Result<(), HubError> {
        let remembered = self.remembered().map_err(|error| self.failed(error))?;
        let is_other = |id: &String| !["", UNKNOWN].contains(&&**id) && Some(&**id) != identity;
        match self.file.clone().zip(remembered.filter(is_other)) {
            Some((path, expected)) => Err(self.failed(GuardError::OtherStore {
                path,
                found,
                expected,
            })),
            None => Ok(()),
        }
    }

    /// Checks the opened store, and keeps the data directory up to date from then on.
    pub(super) fn start(self, api: &ApiServer, context: &Context) -> Result<(), HubError> {
        self.expect(api.identity().as_deref(), "holds another store")?;
        if *self.trust.borrow() != Trust::Trusted && *self.trust.borrow() != Trust::New {
            api.withhold(Some(dispute("")));
        }
        context.spawn(self.follow(api.clone(), context.health.clone()));
        Ok(())
    }

    async fn follow(self, api: ApiServer, health: Health) {
        let (mut sets, mut has_warned) = (SetsFile::new(&self.dir), false);
        loop {
            let trust = self.trust.borrow().clone();
            if let Trust::Disputed(cluster) = trust {
                self.await_confirmation(&api, &health, &cluster).await;
            }
            let is_failing = api
                .storage_failure()
                .is_some_and(|it| it.borrow().is_some());
            if api.is_ready() && !is_failing {
                let outcome = self.remember(&api, &mut sets);
                if let (Err(error), false) = (&outcome, has_warned) {
                    warn!(%error, "failed to note the store in the data directory, retrying");
                }
                has_warned = outcome.is_err();
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn remember(&self, api: &ApiServer, sets: &mut SetsFile) -> io::Result<()> {
        let remembered = self.remembered().map_err(io::Error::other)?;
        let unused = self.dir.join(UNUSED_FILE);
        if unused.exists() && !is_empty(api) {
            std::fs::remove_file(&unused)?;
        }
        if remembered.is_none_or(|id| id.is_empty())
            && let Some(identity) = api.identity()
        {
            if is_empty(api) {
                muster_privatefiles::replace(&unused, b"")?;
            }
            muster_privatefiles::replace(&self.dir.join(IDENTITY_FILE), identity.as_bytes())?;
        }
        if self.has_sets {
            sets.update(api)?;
        }
        Ok(())
    }

    /// Answers 503 until an operator confirms the store, also after a restart.
    async fn await_confirmation(&self, api: &ApiServer, health: &Health, cluster: &str) {
        let (reason, health) = (dispute(cluster), health.stream("hub/store"));
        error!(
            reason,
            "store is not the one that agents know, rejecting requests"
        );
        api.withhold(Some(reason.clone()));
        let file = self.dir.join(IDENTITY_FILE);
        let mut is_noted = cluster.is_empty();
        while !is_noted
            || !self
                .remembered()
                .is_ok_and(|id| id.as_deref() != Some(UNKNOWN))
        {
            is_noted = is_noted || muster_privatefiles::replace(&file, UNKNOWN.as_bytes()).is_ok();
            health.failing(&reason);
            tokio::time::sleep(INTERVAL).await;
        }
        api.withhold(None);
        self.trust.send_replace(Trust::Trusted);
        info!("store was confirmed, accepting requests");
    }
}

fn dispute(cluster: &str) -> String {
    let agent = match cluster {
        "" => "an agent".to_owned(),
        cluster => format!("the agent of {cluster}"),
    };
    format!(
        "the store is new, but {agent} has works from this hub; check that hub.data_dir is mounted, \
         or stop the hub and restore a backup, or run `muster store confirm` to go on with an \
         empty store"
    )
}
