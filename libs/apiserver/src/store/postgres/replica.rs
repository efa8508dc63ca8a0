//! The task that commits this server's writes and follows those of the others.

use std::sync::Arc;
use std::time::Duration;

use muster_workqueue::{Backoff, BackoffPolicy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::error::PostgresError;
use super::identity;
use super::options::Postgres;
use super::rekey::Rekey;
use super::session::{LOG_ROWS, Session};
use crate::resources::builtin::NAMESPACES;
use crate::store::cache::Cache;
use crate::store::change::{Write, WriteError};
use crate::store::stored::Stored;

/// The writes that share one commit, and their size in bytes.
pub(super) const BATCH_WRITES: usize = 1024;
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// The log is read at least this often, so that a lost notification or a dead connection is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Delays between attempts to connect.
const RETRY: BackoffPolicy = BackoffPolicy::new(Duration::from_millis(100), Duration::from_secs(3));

type Reply<T> = oneshot::Sender<Result<T, WriteError>>;
type Queued = (Box<Write>, Reply<Arc<Stored>>);

pub(super) enum Request {
    Write(Queued),
    CatchUp(Reply<()>),
    /// Ends the task after the earlier requests.
    Close,
}

/// Requests that share a round trip. Those that are left in it are rejected.
#[derive(Default)]
struct Batch {
    writes: Vec<Queued>,
    bytes: usize,
    readers: Vec<Reply<()>>,
    closes: bool,
}

impl Batch {
    /// `None` means that the store was dropped.
    fn add(&mut self, request: Option<Request>) {
        match request {
            Some(Request::Write(queued)) => {
                self.bytes += queued.0.draft.json_len();
                self.writes.push(queued);
            }
            Some(Request::CatchUp(reply)) => self.readers.push(reply),
            Some(Request::Close) | None => self.closes = true,
        }
    }

    const fn is_full(&self) -> bool {
        self.writes.len() + self.readers.len() >= BATCH_WRITES || self.bytes >= BATCH_BYTES
    }
}

pub(super) struct Replica {
    database: Postgres,
    cache: Arc<Cache>,
    requests: mpsc::Receiver<Request>,
    failure: watch::Sender<Option<String>>,
    batch: Batch,
    rekey: Rekey,
    /// The highest revision that clients may have seen. The cache can be behind it after a failover.
    highest: u64,
}

impl Replica {
    pub(super) fn new(
        database: Postgres,
        cache: Arc<Cache>,
        requests: mpsc::Receiver<Request>,
        failure: watch::Sender<Option<String>>,
    ) -> Self {
        Self {
            rekey: Rekey::new(&database.keys),
            database,
            cache,
            requests,
            failure,
            batch: Batch::default(),
            highest: 0,
        }
    }

    /// Runs until the store is closed.
    pub(super) async fn run(mut self) {
        let (mut backoff, database) = (Backoff::new(RETRY), self.database.clone());
        let cache = Arc::clone(&self.cache);
        let connect = || async {
            let expected = identity::expected(&database, &cache)?;
            Session::connect(&database, expected.as_deref()).await
        };
        // Requests wait for the first attempt only.
        let mut connected = Some(connect().await);
        while let Some(session) = connected {
            let error = match session {
                Ok(session) => match self.serve(session, &mut backoff).await {
                    Ok(()) => return,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            self.report(&error);
            let delay = backoff.failed();
            let reconnect = async {
                sleep(delay).await;
                connect().await
            };
            connected = self.reject_during(Box::pin(reconnect)).await;
        }
    }

    /// Rejects requests until `future` completes. Returns `None` if the store is closed first.
    async fn reject_during<T>(&mut self, mut future: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            let error = self.reject_writes();
            for reader in self.batch.readers.drain(..) {
                let _ = reader.send(Err(error.clone()));
            }
            if self.batch.closes {
                return None;
            }
            tokio::select! {
                output = &mut future => return Some(output),
                request = self.requests.recv() => self.batch.add(request),
            }
        }
    }

    /// Serves requests until the store is closed or the connection fails.
    async fn serve(
        &mut self,
        mut session: Session,
        backoff: &mut Backoff,
    ) -> Result<(), PostgresError> {
        self.catch_up(&session).await?;
        let (mut poll_at, mut compact_at) = (Instant::now(), Instant::now());
        while !self.batch.closes {
            let is_failing = self.failure.borrow().is_some();
            if is_failing && poll_at <= Instant::now() {
                match session.probe().await {
                    Ok(()) => self.recover(),
                    Err(error) => self.tolerate(error)?,
                }
            }
            if poll_at <= Instant::now() {
                poll_at = Instant::now() + POLL_INTERVAL;
            }
            if compact_at <= Instant::now() {
                match session.compact(self.database.history).await {
                    Ok(true) => {}
                    outcome => {
                        compact_at = Instant::now() + self.database.history / 5;
                        outcome.map(drop).or_else(|error| self.tolerate(error))?;
                    }
                }
            }
            let mut wake_at = poll_at.min(compact_at);
            if !is_failing {
                match Box::pin(self.rekey.step(&session)).await {
                    Ok(true) => wake_at = Instant::now(),
                    outcome => outcome.map(drop).or_else(|error| self.tolerate(error))?,
                }
            }
            let known = self.cache.lock().revision;
            tokio::select! {
                request = self.requests.recv() => self.batch.add(request),
                // If the connection has closed, the next statement says why.
                _ = session.announced.changed() => {
                    if session.announced.has_changed().is_ok() && *session.announced.borrow() <= known {
                        continue;
                    }
                }
                () = sleep_until(wake_at) => {}
            }
            while !self.batch.is_full()
                && let Ok(request) = self.requests.try_recv()
            {
                self.batch.add(Some(request));
            }
            self.run_batch(&session).await?;
            *backoff = Backoff::new(RETRY);
        }
        Ok(())
    }

    /// Commits the batch's writes, brings the cache up to date, and answers.
    async fn run_batch(&mut self, session: &Session) -> Result<(), PostgresError> {
        let mut committed = None;
        if !self.batch.writes.is_empty() && self.failure.borrow().is_none() {
            // A server that sees that a namespace is being deleted has then seen all that was created in it.
            let queued = &mut self.batch.writes;
            queued.sort_by_key(|(write, _)| &*write.id.resource == NAMESPACES);
            let writes: Vec<_> = queued.iter().map(|(write, _)| &**write).collect();
            match session.commit(self.highest, &writes).await {
                Ok(outcome) => committed = Some(outcome),
                Err(error) => self.tolerate(error)?,
            }
        }
        let known = self.cache.lock().revision;
        // Unless another server has written, there is no need to read our own writes back.
        let is_next = committed.as_ref().is_some_and(|it| it.before == known);
        if !is_next {
            self.catch_up(session).await?;
        }
        if let Some(committed) = committed {
            self.answer_writes(committed.revisions, is_next);
        }
        self.reject_writes();
        for reader in self.batch.readers.drain(..) {
            let _ = reader.send(Ok(()));
        }
        Ok(())
    }

    fn answer_writes(&mut self, revisions: Vec<Option<u64>>, publish: bool) {
        let mut state = self.cache.lock();
        for ((write, reply), revision) in self.batch.writes.drain(..).zip(revisions) {
            state.settle(&write.id);
            let outcome = if let Some(revision) = revision {
                let change = state.change(*write, revision);
                let object = change.object.clone();
                if publish {
                    state.publish(change);
                }
                Ok(object)
            } else {
                // The precondition holds if another server has created and deleted the object, or has
                // removed its base.
                state
                    .check(&write.id, write.expect)
                    .and(Err(WriteError::Busy))
            };
            let _ = reply.send(outcome);
        }
        self.highest = self.highest.max(state.revision);
    }

    /// Rejects the writes that are left, and returns the error.
    fn reject_writes(&mut self) -> WriteError {
        let error = WriteError::Unavailable(self.failure.borrow().clone().unwrap_or_default());
        let mut state = self.cache.lock();
        for (write, reply) in self.batch.writes.drain(..) {
            state.settle(&write.id);
            let _ = reply.send(Err(error.clone()));
        }
        drop(state);
        self.batch.bytes = 0;
        self.cache.settled.notify_waiters();
        error
    }

    /// Publishes the writes that the cache lacks, or loads all objects if the log has a gap.
    async fn catch_up(&mut self, session: &Session) -> Result<(), PostgresError> {
        loop {
            let known = self.cache.lock().revision;
            self.highest = self.highest.max(known);
            let read = session.read_log(known, |entry| {
                let (mut state, revision) = (self.cache.lock(), entry.revision);
                let collection = state.collection_mut(&entry.resource);
                let write = entry.into_write(&collection.selectable)?;
                let change = state.change(write, revision);
                state.publish(change);
                Ok(())
            });
            match read.await? {
                Some(LOG_ROWS) => {}
                Some(_) => break,
                None => {
                    self.reload(session, known).await?;
                    break;
                }
            }
        }
        self.highest = self.highest.max(self.cache.lock().revision);
        Ok(())
    }

    async fn reload(&self, session: &Session, known: u64) -> Result<(), PostgresError> {
        let expected = identity::expected(&self.database, &self.cache)?;
        session.identify(expected.as_deref()).await?;
        let packer = self.cache.lock().packer.fork();
        let (revision, objects) = session.load(packer).await?;
        if known > 0 {
            tracing::warn!(
                database = %self.database, known, revision,
                "the log does not continue from our revision, reloaded all objects"
            );
        }
        let mut state = self.cache.lock();
        state.replace(revision, objects);
        state.lost = revision + 1..u64::MAX;
        Ok(())
    }

    /// Keeps the connection for reads if the database has only rejected a write.
    fn tolerate(&self, error: PostgresError) -> Result<(), PostgresError> {
        if !error.is_rejection() {
            return Err(error);
        }
        self.report(&error);
        Ok(())
    }

    fn report(&self, error: &PostgresError) {
        let why = Some(format!("{}: {error}", self.database));
        if self.failure.send_replace(why.clone()) != why {
            tracing::error!(database = %self.database, %error, "storage failed, rejecting writes until it recovers");
        }
    }

    fn recover(&self) {
        self.failure.send_replace(None);
        tracing::info!(database = %self.database, "storage recovered, accepting writes");
    }
}
