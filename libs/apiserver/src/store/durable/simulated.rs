//! Runs the writer on a [`SimulatedDisk`]. It has no thread: each write commits in its own task, so
//! that the order is repeatable and recovery follows a paused clock.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use crossbeam_channel::TryRecvError;
use futures::future::BoxFuture;
use muster_workqueue::Backoff;
use redb::{Database, StorageBackend};
use tokio::sync::watch;

use super::disk::Disk;
use super::file::{Opened, initialise, load};
use super::journal::Journal;
use super::simulated_disk::{File, SimulatedDisk};
use super::{DurableHandle, Failed, RETRY, Writer};
use crate::encryption::{Cipher, Keyring};
use crate::store::OpenError;
use crate::store::cache::{Cache, State};
use crate::store::change::{Write, WriteError};
use crate::store::driver::{Commit, Driver};
use crate::store::packer::Packer;
use crate::store::stored::Stored;

/// The name of the database in errors.
const NAME: &str = "simulated.redb";

/// Loads the objects, or creates an empty database on a new disk.
pub(in crate::store) fn open(device: &SimulatedDisk) -> Result<Opened, OpenError> {
    let ([file, journal], path) = (device.files(), Path::new(NAME));
    let checked = || {
        let is_new = file.len()? == 0;
        let mut database = open_database(&file)?;
        if is_new {
            initialise(&database, 1, &Cipher::default(), std::iter::empty())?;
        }
        database.check_integrity()?;
        Ok::<_, redb::Error>(database)
    };
    let database = checked().map_err(|error| OpenError::damaged(path, error))?;
    load(
        database,
        path,
        &mut Packer::default(),
        &Keyring::default(),
        || Ok(Journal::new(journal)),
    )
}

/// Fills a new disk with these objects.
pub(crate) fn create(
    device: &SimulatedDisk,
    revision: u64,
    objects: Vec<(Arc<str>, Stored)>,
) -> Result<(), OpenError> {
    let [file, _] = device.files();
    let filled = || {
        initialise(
            &open_database(&file)?,
            revision,
            &Cipher::default(),
            objects.into_iter(),
        )
    };
    filled().map_err(|error| OpenError::io(Path::new(NAME), error))
}

fn open_database(file: &File) -> Result<Database, redb::DatabaseError> {
    Database::builder().create_with_backend(file.clone())
}

/// The driver of a simulated disk. Unlike the real one, it writes no checkpoint when it closes.
pub(in crate::store) struct SimulatedDriver {
    handle: DurableHandle,
    shared: Arc<Shared>,
    /// The thread of the runtime.
    home: ThreadId,
}

struct Shared {
    writer: Writer,
    disk: Mutex<Disk>,
    device: SimulatedDisk,
    database: File,
}

impl SimulatedDriver {
    pub(in crate::store) fn new(disk: Disk, device: SimulatedDisk, cache: Arc<Cache>) -> Self {
        let (writer, handle) = Writer::new(NAME.into(), cache);
        let (disk, [database, _]) = (Mutex::new(disk), device.files());
        Self {
            handle,
            shared: Arc::new(Shared {
                writer,
                disk,
                device,
                database,
            }),
            home: thread::current().id(),
        }
    }
}

impl Driver for SimulatedDriver {
    fn submit(&self, state: &mut State, write: Write) -> Result<Commit, WriteError> {
        let (outcome, shared) = (self.handle.submit(state, write)?, self.shared.clone());
        // A paused clock stands still during a blocking job, which would wait forever.
        let can_wait = thread::current().id() == self.home;
        Ok(Box::pin(async move {
            shared.commit();
            if can_wait {
                shared.device.responds().await;
            }
            outcome.await
        }))
    }

    fn failure(&self) -> watch::Receiver<Option<String>> {
        self.handle.failure()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        // The call closes the queue, and there is no thread to wait for.
        drop(self.handle.close());
        Box::pin(std::future::ready(()))
    }
}

impl Shared {
    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn commit(self: &Arc<Self>) {
        let mut disk = self.disk();
        if let Ok(first) = self.writer.records.try_recv()
            && let Err(failed) = self
                .writer
                .commit(vec![first], |changes| disk.commit(changes))
        {
            tokio::spawn(self.clone().recover(failed));
        }
    }

    async fn recover(self: Arc<Self>, failed: Failed) {
        let mut backoff = Backoff::new(RETRY);
        loop {
            tokio::time::sleep(backoff.failed_without_jitter()).await;
            let is_closed = matches!(
                self.writer.records.try_recv(),
                Err(TryRecvError::Disconnected)
            );
            let reopen = |_: &Path| open_database(&self.database);
            if is_closed || self.writer.recover(&mut self.disk(), &failed, reopen) {
                return;
            }
        }
    }
}
