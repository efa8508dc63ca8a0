//! The task that owns a sink and its state file.
//!
//! It runs one job at a time on a worker. It survives a panic of the sink and a restart of its queue.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_informers::Area;
use muster_runtime::supervision::{Io, IoError, Running, panic_text};
use muster_watchrules::rule_events::{Event, Record};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::sinks::{Sink, SinkError, Stored};
use crate::state_file::{StateFile, StateFileError};

/// A delivery that takes longer is cancelled and retried.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

enum Job {
    Deliver(Vec<Event>, oneshot::Sender<Result<(), SinkError>>),
    Read(
        Vec<Area>,
        oneshot::Sender<Result<Option<Vec<Stored>>, SinkError>>,
    ),
    ReadUnwatched(
        Vec<Area>,
        oneshot::Sender<Result<Option<Vec<Stored>>, SinkError>>,
    ),
    Save {
        records: Vec<Record>,
        write: bool,
        reply: oneshot::Sender<Result<(), StateFileError>>,
    },
}

/// The handle of the task. Dropping it aborts the task.
pub(crate) struct SinkTask {
    jobs: mpsc::Sender<Job>,
    task: Option<Running<()>>,
}

impl SinkTask {
    pub(crate) fn spawn(io: &Io, sink: Box<dyn Sink>, file: Option<StateFile>) -> Self {
        let (sender, jobs) = mpsc::channel(1);
        Self {
            jobs: sender,
            task: Some(io.run(Owner { sink, file, jobs }.run())),
        }
    }

    /// Delivers a batch. Dropping the future cancels the delivery.
    pub(crate) fn deliver(
        &self,
        batch: Vec<Event>,
    ) -> impl Future<Output = Result<(), SinkError>> + use<> {
        self.submit(|reply| Job::Deliver(batch, reply))
    }

    /// Reads what the sink has in these areas.
    pub(crate) fn contents(
        &self,
        areas: Vec<Area>,
    ) -> impl Future<Output = Result<Option<Vec<Stored>>, SinkError>> + use<> {
        self.submit(|reply| Job::Read(areas, reply))
    }

    /// Reads what the sink has outside these areas.
    pub(crate) fn unwatched_contents(
        &self,
        areas: Vec<Area>,
    ) -> impl Future<Output = Result<Option<Vec<Stored>>, SinkError>> + use<> {
        self.submit(|reply| Job::ReadUnwatched(areas, reply))
    }

    /// Writes records to the state file, or only buffers them unless `write` is set. The job
    /// completes even if the future is dropped, provided that no other job was waiting.
    pub(crate) fn save(
        &self,
        records: Vec<Record>,
        write: bool,
    ) -> impl Future<Output = Result<(), StateFileError>> + use<> {
        self.submit(|reply| Job::Save {
            records,
            write,
            reply,
        })
    }

    /// Aborts the task. The future completes once the task has dropped the sink and the file.
    pub(crate) fn close(&mut self) -> impl Future<Output = ()> + use<> {
        self.task = None;
        let jobs = self.jobs.clone();
        async move { jobs.closed().await }
    }

    fn submit<T: Send + 'static, E: From<IoError> + Send + 'static>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, E>>) -> Job,
    ) -> BoxFuture<'static, Result<T, E>> {
        let (reply, result) = oneshot::channel();
        let jobs = self.jobs.clone();
        let refused = jobs.try_send(job(reply)).err();
        Box::pin(async move {
            if let Some(refused) = refused {
                jobs.send(refused.into_inner())
                    .await
                    .map_err(|_| IoError::Cancelled)?;
            }
            result.await.map_err(|_| IoError::Cancelled)?
        })
    }
}

struct Owner {
    sink: Box<dyn Sink>,
    file: Option<StateFile>,
    /// Dropped last: [`SinkTask::close`] relies on that.
    jobs: mpsc::Receiver<Job>,
}

impl Owner {
    async fn run(mut self) {
        // A reply fails only if the queue has restarted, and then the queue retries.
        while let Some(job) = self.jobs.recv().await {
            match job {
                Job::Deliver(batch, mut reply) => tokio::select! {
                    biased;
                    () = reply.closed() => {}
                    result = guarded(async { self.sink.deliver(&batch).await }) => drop(reply.send(result)),
                },
                Job::Read(areas, reply) => {
                    drop(reply.send(guarded(async { self.sink.contents(areas).await }).await));
                }
                Job::ReadUnwatched(areas, reply) => {
                    let read = async { self.sink.unwatched_contents(areas).await };
                    drop(reply.send(guarded(read).await));
                }
                Job::Save {
                    records,
                    write,
                    reply,
                } => drop(reply.send(self.save(records, write).await)),
            }
        }
    }

    async fn save(&mut self, records: Vec<Record>, write: bool) -> Result<(), StateFileError> {
        let mut file = self.file.take().ok_or(IoError::Cancelled)?;
        let job = tokio::task::spawn_blocking(move || {
            let result = if write {
                file.record(&records)
            } else {
                file.buffer(&records);
                Ok(())
            };
            (file, result)
        });
        let (file, result) = job.await.map_err(|_| IoError::Cancelled)?;
        self.file = Some(file);
        result
    }
}

/// Turns a panic of the sink, and its silence, into errors.
async fn guarded<T>(call: impl Future<Output = Result<T, SinkError>>) -> Result<T, SinkError> {
    timeout(DELIVERY_TIMEOUT, AssertUnwindSafe(call).catch_unwind())
        .await
        .map_err(|_| SinkError::new(format!("no answer within {DELIVERY_TIMEOUT:?}")))?
        .map_err(|panic| IoError::Panicked(panic_text(&*panic).to_owned()))?
}
