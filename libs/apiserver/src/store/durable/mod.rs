//! Persists the store in a redb file and a journal, with one writer thread and group commit.

mod disk;
mod draft;
mod file;
mod journal;
mod rekey;
mod rows;
#[cfg(any(test, feature = "simulated-disk"))]
pub(super) mod simulated;
#[cfg(any(test, feature = "simulated-disk"))]
mod simulated_disk;
mod stall;
mod tables;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError};
use futures::future::BoxFuture;
use muster_workqueue::{Backoff, BackoffPolicy};
use redb::Database;
use tokio::sync::{oneshot, watch};

use super::cache::{Cache, Limits, State};
use super::change::{Change, Record, Reply, Write, WriteError};
use super::driver::{Commit, Driver};
use super::open_error::OpenError;
use super::packer::Packer;
use crate::encryption::Keyring;
use crate::model::unreadable;
use disk::Disk;
use draft::directory;
use file::{open, reopen};
use stall::StallMonitor;

pub(crate) use file::{create, is_in_use};
#[cfg(any(test, feature = "simulated-disk"))]
pub(crate) use simulated::create as create_simulated;
#[cfg(any(test, feature = "simulated-disk"))]
pub use simulated_disk::{DiskFault, SimulatedDisk};

/// The maximum number of writes waiting for a commit. At 130 rows per 0.4 ms commit the queue
/// drains in 13 ms; a longer queue would only add latency.
const QUEUE_WRITES: usize = 4096;
/// Writes that share one commit.
const BATCH_WRITES: usize = 1024;

/// How long the renewals of leases wait for each other, once they come faster than this. A fleet's
/// heartbeats would otherwise cause a flush each.
const RENEWAL_DELAY: Duration = Duration::from_millis(25);
const LEASES: &str = "leases.coordination.k8s.io";

/// The file is compacted when the objects shrink to a quarter of a peak of at least this size.
const MIN_COMPACTION_BYTES: usize = 8 << 20;

/// How often an idle writer checks for a new key, and how long it waits after failing to use it.
const KEY_INTERVAL: Duration = Duration::from_secs(1);
const KEY_RETRY: Duration = Duration::from_secs(60);

/// Delays between attempts to recover from a failed commit.
const RETRY: BackoffPolicy =
    BackoffPolicy::new(Duration::from_millis(100), Duration::from_secs(10));

/// Loads a database file into a cache, and starts its writer.
pub(super) fn start(
    limits: Limits,
    path: &Path,
    keys: &Keyring,
) -> Result<(Arc<Cache>, Box<dyn Driver>), OpenError> {
    let mut packer = Packer::paging_to(directory(path).to_owned(), keys);
    let mut opened = open(path, &mut packer, keys)?;
    use_first_key(&mut opened.disk, path, keys)
        .map_err(|error| OpenError::io(path, format!("failed to change its key: {error}")))?;
    let cache = Cache::new(limits, opened.disk.revision);
    cache.lock().packer = packer;
    cache.lock().replace(opened.disk.revision, opened.objects);
    let writer = spawn_writer(
        opened.disk,
        path.to_owned(),
        cache.clone(),
        keys.clone(),
        reopen,
    );
    Ok((cache, Box::new(writer)))
}

fn use_first_key(disk: &mut Disk, path: &Path, keys: &Keyring) -> Result<(), redb::Error> {
    let cipher = keys.current();
    if cipher.id() != disk.cipher.id() {
        disk.rekey(path, cipher)?;
        tracing::info!(path = %path.display(), ?keys, "all stored objects use the first key");
    }
    Ok(())
}

/// A handle to the writer thread.
pub(super) struct DurableHandle {
    queue: Mutex<Option<Sender<Record>>>,
    /// Closes when the writer has ended.
    running: watch::Receiver<()>,
    /// The error for which writes are being rejected, if any.
    failure: watch::Receiver<Option<String>>,
}

impl Driver for DurableHandle {
    fn submit(&self, state: &mut State, write: Write) -> Result<Commit, WriteError> {
        if let Some(why) = self.failure.borrow().clone() {
            return Err(WriteError::Failed(why));
        }
        let (done, reply) = oneshot::channel();
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queue) = queue.as_ref() else {
            return Err(WriteError::Failed("the server is shutting down".to_owned()));
        };
        let change = state.assign(write);
        let object = change.object.clone();
        let stopped = || WriteError::Failed("the writer has stopped".to_owned());
        match queue.try_send((change, done)) {
            Ok(()) => Ok(Box::pin(async move {
                reply.await.map_err(|_| stopped())?.map(|()| object)
            })),
            Err(TrySendError::Full(_)) => Err(WriteError::Busy),
            Err(TrySendError::Disconnected(_)) => Err(stopped()),
        }
    }

    fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.queue
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let mut running = self.running.clone();
        Box::pin(async move { _ = running.changed().await })
    }
}

/// Starts the thread that owns the files. It calls `reopen` after a failed commit.
pub(super) fn spawn_writer(
    disk: Disk,
    path: PathBuf,
    cache: Arc<Cache>,
    keys: Keyring,
    reopen: impl Fn(&Path) -> Result<Database, redb::DatabaseError> + Send + 'static,
) -> DurableHandle {
    let (writer, handle) = Writer::new(path, cache);
    std::thread::Builder::new()
        .name("apiserver-store".to_owned())
        .spawn(move || writer.run(disk, &keys, reopen))
        .expect("the system can start one more thread");
    handle
}

/// The writer thread's side of a [`DurableHandle`].
struct Writer {
    path: PathBuf,
    records: Receiver<Record>,
    cache: Arc<Cache>,
    failure: watch::Sender<Option<String>>,
    _running: watch::Sender<()>,
}

/// A commit that the disk has not taken.
struct Failed {
    bytes: usize,
}

impl Writer {
    fn new(path: PathBuf, cache: Arc<Cache>) -> (Self, DurableHandle) {
        let (queue, records) = crossbeam_channel::bounded(QUEUE_WRITES);
        let (failure, running) = (watch::Sender::default(), watch::Sender::default());
        let handle = DurableHandle {
            queue: Mutex::new(Some(queue)),
            running: running.subscribe(),
            failure: failure.subscribe(),
        };
        let writer = Self {
            path,
            records,
            cache,
            failure,
            _running: running,
        };
        (writer, handle)
    }

    /// Commits batches until the store is closed.
    #[allow(
        clippy::disallowed_methods,
        reason = "the writer is a thread of its own"
    )]
    fn run(
        &self,
        mut disk: Disk,
        keys: &Keyring,
        reopen: impl Fn(&Path) -> Result<Database, redb::DatabaseError>,
    ) {
        let monitor = StallMonitor::start(self.failure.clone());
        let mut peak_bytes = self.cache.lock().object_bytes;
        let idle = if keys.is_used() {
            KEY_INTERVAL
        } else {
            Duration::MAX
        };
        let mut rekey_at = Instant::now();
        let mut last_renewal = None;
        loop {
            if rekey_at <= Instant::now()
                && let Err(error) = use_first_key(&mut disk, &self.path, keys)
            {
                tracing::error!(path = %self.path.display(), %error, "failed to change the key, retrying");
                rekey_at = Instant::now() + KEY_RETRY;
            }
            let first = match self.records.recv_timeout(idle) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let first = self.gather_renewals(first, &mut last_renewal);
            let commit = |changes: &[Change]| monitor.watch(|| disk.commit(changes));
            let Err(failed) = self.commit(first, commit) else {
                self.compact_if_shrunk(&mut disk, &mut peak_bytes);
                continue;
            };
            let mut backoff = Backoff::new(RETRY);
            loop {
                let waited = self.records.recv_timeout(backoff.failed_without_jitter());
                if self.recover(&mut disk, &failed, &reopen) {
                    break;
                }
                if matches!(waited, Err(RecvTimeoutError::Disconnected)) {
                    return;
                }
            }
        }
        if let Err(error) = disk.close() {
            tracing::warn!(path = %self.path.display(), %error, "failed to write a checkpoint, keeping the journal");
        }
    }

    /// Returns `first` and the writes that share its commit. Only renewals wait, and any other write
    /// ends their wait. `last` is when a wait for renewals has last ended.
    #[expect(clippy::disallowed_methods, reason = "this thread has no runtime")]
    fn gather_renewals(&self, first: Record, last: &mut Option<Instant>) -> Vec<Record> {
        let is_renewal =
            |(change, _): &Record| &*change.resource == LEASES && change.previous.is_some();
        let mut batch = vec![first];
        if batch.iter().all(is_renewal) {
            if last.is_some_and(|last| last.elapsed() < RENEWAL_DELAY) {
                let until = Instant::now() + RENEWAL_DELAY;
                while batch.len() < BATCH_WRITES
                    && batch.last().is_some_and(is_renewal)
                    && let Ok(next) = self.records.recv_deadline(until)
                {
                    batch.push(next);
                }
            }
            *last = Some(Instant::now());
        }
        batch
    }

    /// Commits writes together with those that wait behind them. After a failure, writes are
    /// rejected until [`Self::recover`] succeeds.
    fn commit(
        &self,
        first: Vec<Record>,
        commit: impl FnOnce(&[Change]) -> Result<(), redb::Error>,
    ) -> Result<(), Failed> {
        let batch = first.into_iter().chain(self.records.try_iter());
        let (changes, mut replies): (Vec<_>, Vec<_>) = batch.take(BATCH_WRITES).unzip();
        let Err(error) = commit(&changes) else {
            self.cache.committed(changes);
            answer(replies, &Ok(()));
            return Ok(());
        };
        tracing::error!(path = %self.path.display(), %error, "failed to commit, rejecting writes until the disk recovers");
        // Reported before the queue is drained, so that it stays empty during the recovery.
        let why = self.report(&error);
        let queued = self.cache.failed(|| self.records.try_iter().collect());
        replies.extend(queued.into_iter().map(|(_, reply)| reply));
        answer(replies, &Err(WriteError::Failed(why)));
        let bytes = changes.iter().map(|c| c.object.json_len()).sum();
        Err(Failed { bytes })
    }

    /// Tries to undo a failed commit. Returns whether writes are accepted again.
    fn recover(
        &self,
        disk: &mut Disk,
        failed: &Failed,
        reopen: impl FnOnce(&Path) -> Result<Database, redb::DatabaseError>,
    ) -> bool {
        // The earlier versions of the failed writes may be in the page file, on the same disk.
        let outcome = unreadable::catch(|| disk.recover(|| reopen(&self.path), failed.bytes));
        if let Err(error) = outcome.unwrap_or_else(|error| Err(error.into())) {
            self.report(&error);
            return false;
        }
        self.failure.send_replace(None);
        tracing::info!(path = %self.path.display(), "storage recovered, accepting writes");
        true
    }

    /// Returns free pages to the file system. redb reuses them, so this pays off only after a
    /// purge.
    fn compact_if_shrunk(&self, disk: &mut Disk, peak_bytes: &mut usize) {
        let bytes = self.cache.lock().object_bytes;
        *peak_bytes = bytes.max(*peak_bytes);
        if *peak_bytes >= MIN_COMPACTION_BYTES && bytes < *peak_bytes / 4 {
            *peak_bytes = bytes;
            if let Err(error) = disk.compact() {
                tracing::warn!(path = %self.path.display(), %error, "failed to compact the storage");
            }
        }
    }

    /// Publishes the reason for rejecting writes, and returns it.
    fn report(&self, error: &redb::Error) -> String {
        let why = format!("failed to write {}: {error}", self.path.display());
        self.failure.send_replace(Some(why.clone()));
        why
    }
}

fn answer(replies: impl IntoIterator<Item = Reply>, result: &Result<(), WriteError>) {
    for done in replies {
        // The write is committed even if the caller has stopped waiting.
        let _ = done.send(result.clone());
    }
}

#[cfg(test)]
mod power_loss_tests;
#[cfg(test)]
mod tests;
