//! Blocking connections, with a timeout per operation and a deadline per exchange.

use std::future::Future;
use std::io::{self, Read, Write};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::config::Limits;
use crate::error::{GitErrorKind, Result};

/// Runs network futures on a blocking thread.
pub(super) struct Waiter {
    runtime: Runtime,
    stall: Duration,
    until: Instant,
}

impl Waiter {
    pub(super) fn new(limits: &Limits) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| GitErrorKind::Broken {
                reason: error.to_string(),
            })?;
        Ok(Self {
            runtime,
            stall: limits.stall,
            until: Instant::now() + limits.conversation,
        })
    }

    /// Waits for `work` until the operation timeout or the deadline.
    pub(super) fn wait<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let stalled = Instant::now() + self.stall;
        if stalled < self.until {
            let text = format!("no data was transferred for {:?}", self.stall);
            self.wait_until(stalled, &text, work)
        } else {
            self.wait_long(work)
        }
    }

    /// Waits for `work` until the deadline, for slow steps such as a server checking a push.
    pub(super) fn wait_long<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        self.wait_until(self.until, "the exchange timed out", work)
    }

    fn wait_until<T>(
        &self,
        until: Instant,
        text: &str,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        self.runtime.block_on(async {
            tokio::time::timeout_at(until, work)
                .await
                .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, text)))
        })
    }

    /// Connects to a `git://` host. Like git, it uses no proxy for that.
    pub(super) fn connect(&self, host: &str, port: u16) -> Result<TcpStream> {
        self.wait(TcpStream::connect((host, port)))
            .map_err(|error| GitErrorKind::HostNotReachable {
                reason: format!("{host}:{port}: {error}"),
            })
    }
}

/// A stream that blocks.
pub(super) struct Blocking<S> {
    pub(super) waiter: Waiter,
    pub(super) stream: S,
}

impl<S: AsyncRead + Unpin> Read for Blocking<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.waiter.wait(self.stream.read(buffer))
    }
}

impl<S: AsyncWrite + Unpin> Write for Blocking<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.waiter.wait(self.stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.waiter.wait(self.stream.flush())
    }
}
