//! Persists the store in PostgreSQL, where several servers can share it.
//!
//! Each server has one connection and a cache of all objects. The database checks preconditions and
//! assigns revisions. Servers learn of each other's writes from a log; a notification only tells
//! them to read it. See `docs/adr/0029-shared-store.md`.

mod error;
mod hosts;
mod identity;
mod options;
mod parameters;
mod rekey;
mod replica;
mod schema;
mod session;
mod tls;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};

use super::cache::{Cache, State};
use super::change::{Expect, ObjectId, Write, WriteError};
use super::driver::{Commit, Driver};
use super::stored::{ObjectKey, Stored};
use replica::{BATCH_BYTES, BATCH_WRITES, Replica, Request};
use session::Session;

pub use error::PostgresError;
pub use options::Postgres;

/// The requests that may wait for the database: four full batches.
const QUEUE_REQUESTS: usize = 4 * BATCH_WRITES;

/// An index entry in PostgreSQL can have 2,704 bytes, and also holds the resource.
const MAX_KEY_BYTES: usize = 2048;

/// A handle to the task that owns the connection.
pub(super) struct ReplicaHandle {
    requests: mpsc::Sender<Request>,
    failure: watch::Receiver<Option<String>>,
}

/// Starts following a database. It does not have to be reachable.
pub(super) fn spawn(database: Postgres, cache: Arc<Cache>) -> ReplicaHandle {
    let (requests, queue) = mpsc::channel(QUEUE_REQUESTS);
    let (report, failure) = watch::channel(None);
    tokio::spawn(Replica::new(database, cache, queue, report).run());
    ReplicaHandle { requests, failure }
}

impl ReplicaHandle {
    fn ask<T, R: FnOnce(oneshot::Sender<Result<T, WriteError>>) -> Request>(
        &self,
        request: R,
    ) -> Result<impl Future<Output = Result<T, WriteError>> + use<T, R>, WriteError> {
        let closed = || WriteError::Unavailable("the server is shutting down".to_owned());
        let (reply, answer) = oneshot::channel();
        match self.requests.try_send(request(reply)) {
            Ok(()) => Ok(async move { answer.await.map_err(|_| closed())? }),
            Err(TrySendError::Full(_)) => Err(WriteError::Busy),
            Err(TrySendError::Closed(_)) => Err(closed()),
        }
    }
}

impl Driver for ReplicaHandle {
    fn submit(&self, _: &mut State, write: Write) -> Result<Commit, WriteError> {
        // The database would reject the whole batch.
        let ObjectKey { namespace, name } = &write.id.key;
        if namespace.len() + name.len() > MAX_KEY_BYTES
            || namespace.contains('\0')
            || name.contains('\0')
        {
            return Err(WriteError::Failed(format!(
                "metadata.name must have at most {MAX_KEY_BYTES} bytes, and no NUL"
            )));
        }
        let write = Box::new(write);
        Ok(Box::pin(self.ask(|reply| Request::Write((write, reply)))?))
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(async { self.ask(Request::CatchUp)?.await })
    }

    fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // It fails if the task has ended already.
            let _ = self.requests.send(Request::Close).await;
            self.requests.closed().await;
        })
    }
}

/// Fills an empty database with objects that have no resource version, in one transaction.
pub(crate) async fn create<E: From<PostgresError>>(
    database: &Postgres,
    objects: impl Iterator<Item = Result<(Arc<str>, Stored), E>>,
) -> Result<(), E> {
    let session = Session::connect(database, None).await?;
    session.begin_if_empty().await?;
    let (mut objects, mut batch, mut bytes) = (objects.peekable(), Vec::new(), 0);
    while let Some((resource, draft)) = objects.next().transpose()? {
        let key = draft.key.clone();
        bytes += draft.json_len();
        batch.push(Write {
            id: ObjectId { resource, key },
            expect: Expect::Absent,
            draft,
            removed: false,
        });
        if batch.len() == BATCH_WRITES || bytes >= BATCH_BYTES || objects.peek().is_none() {
            session.commit(0, &batch.iter().collect::<Vec<_>>()).await?;
            (batch, bytes) = (Vec::new(), 0);
        }
    }
    Ok(session.execute("COMMIT").await?)
}
