//! Persists the store in a redb file, with one writer thread and group commit.

mod file;
mod recovery;

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TrySendError};
use redb::Database;
use tokio::sync::{oneshot, watch};

use super::cache::Publisher;
use super::change::{Record, WriteError};
use file::{META, OBJECTS};
use recovery::Recovery;

pub use file::OpenError;
pub(super) use file::open;

/// The maximum number of writes waiting for a commit. At 130 rows per 0.4 ms commit the queue
/// drains in 13 ms; a longer queue would only add latency.
const QUEUE_WRITES: usize = 4096;
/// Writes that share one commit.
const BATCH_WRITES: usize = 1024;

/// A handle to the writer thread.
pub(super) struct DurableHandle {
    queue: Mutex<Option<Sender<Record>>>,
    stopped: watch::Receiver<bool>,
    /// The error for which writes are being rejected, if any.
    pub(super) failure: watch::Receiver<Option<String>>,
}

impl DurableHandle {
    /// Queues a write without waiting.
    pub(super) fn submit(
        &self,
        mut record: Record,
    ) -> Result<oneshot::Receiver<Result<(), WriteError>>, WriteError> {
        if let Some(why) = self.failure.borrow().clone() {
            return Err(WriteError::Failed(why));
        }
        let (done, committed) = oneshot::channel();
        record.done = Some(done);
        let queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queue) = queue.as_ref() else {
            return Err(WriteError::Failed("the server is shutting down".to_owned()));
        };
        match queue.try_send(record) {
            Ok(()) => Ok(committed),
            Err(TrySendError::Full(_)) => Err(WriteError::Busy),
            Err(TrySendError::Disconnected(_)) => {
                Err(WriteError::Failed("the writer has stopped".to_owned()))
            }
        }
    }

    /// Refuses further writes and waits until the queued ones are on disk and the file is closed.
    pub(super) async fn close(&self) {
        self.queue
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let mut stopped = self.stopped.clone();
        // An error also means that the thread has exited.
        let _ = stopped.wait_for(|stopped| *stopped).await;
    }
}

/// Starts the thread that owns the database. It calls `reopen` after a failed commit.
pub(super) fn spawn_writer(
    database: Database,
    path: PathBuf,
    publisher: Publisher,
    reopen: impl Fn(&Path) -> Result<Database, redb::DatabaseError> + Send + 'static,
) -> DurableHandle {
    let (queue, records) = crossbeam_channel::bounded(QUEUE_WRITES);
    let (stop, stopped) = watch::channel(false);
    let writer = Writer {
        path,
        records,
        publisher,
        failure: watch::Sender::new(None),
    };
    let failure = writer.failure.subscribe();
    std::thread::Builder::new()
        .name("apiserver-store".to_owned())
        .spawn(move || {
            writer.run(database, reopen);
            stop.send_replace(true);
        })
        .expect("the system can start one more thread");
    DurableHandle {
        queue: Mutex::new(Some(queue)),
        stopped,
        failure,
    }
}

/// The writer thread's side of a [`DurableHandle`].
struct Writer {
    path: PathBuf,
    records: Receiver<Record>,
    publisher: Publisher,
    failure: watch::Sender<Option<String>>,
}

impl Writer {
    /// Commits batches until the store is closed.
    #[allow(
        clippy::disallowed_methods,
        reason = "the writer is a thread of its own"
    )]
    fn run(
        &self,
        mut database: Database,
        reopen: impl Fn(&Path) -> Result<Database, redb::DatabaseError>,
    ) {
        let path = self.path.display();
        while let Ok(first) = self.records.recv() {
            let mut batch = vec![first];
            batch.extend(self.records.try_iter().take(BATCH_WRITES - 1));
            let Err(error) = commit(&database, &batch) else {
                self.publisher
                    .committed(batch.iter().map(|r| r.change.clone()));
                answer(batch, &Ok(()));
                continue;
            };
            tracing::error!(%path, %error, "failed to commit, rejecting writes until the disk recovers");
            // Reported before the queue is drained, so that it stays empty during the recovery.
            let why = self.report(&error);
            let undone = self
                .publisher
                .failed(batch, || self.records.try_iter().collect());
            let mut recovery =
                Recovery::new(database, undone.iter().map(|r| r.change.clone()).collect());
            answer(undone, &Err(WriteError::Failed(why)));
            database = loop {
                let closed = matches!(
                    self.records.recv_timeout(recovery.next_delay()),
                    Err(RecvTimeoutError::Disconnected)
                );
                match recovery.attempt(|| reopen(&self.path)) {
                    Ok(database) => break database,
                    Err(_) if closed => return,
                    Err(error) => self.report(&error),
                };
            };
            self.failure.send_replace(None);
            tracing::info!(%path, "storage recovered, accepting writes");
        }
    }

    /// Publishes the reason for rejecting writes, and returns it.
    fn report(&self, error: &redb::Error) -> String {
        let why = format!("failed to write {}: {error}", self.path.display());
        self.failure.send_replace(Some(why.clone()));
        why
    }
}

fn answer(records: Vec<Record>, result: &Result<(), WriteError>) {
    for done in records.into_iter().filter_map(|r| r.done) {
        // The write is committed even if the caller has stopped waiting.
        let _ = done.send(result.clone());
    }
}

fn commit(database: &Database, batch: &[Record]) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    {
        let mut objects = write.open_table(OBJECTS)?;
        let mut meta = write.open_table(META)?;
        for Record { change, .. } in batch {
            let row = change.row();
            if change.removed {
                objects.remove(row)?;
            } else {
                objects.insert(row, &**change.object.bytes())?;
            }
        }
        if let Some(last) = batch.last() {
            meta.insert("revision", last.change.object.revision)?;
        }
    }
    write.commit()?;
    Ok(())
}

#[cfg(test)]
mod tests;
