//! Server processes that end with the test run, however that ends.

use std::ffi::OsString;
use std::fmt;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::Mutex;

use super::leaks::SearchedLog;
use super::waiting::eventually;

/// Runs the server in `$@` until it ends by itself or our standard input does.
///
/// The write end of that pipe lives in the test process. When the story drops it, or the
/// test process dies in any way, SIGKILL and Ctrl-C included, `cat` comes to completion and the
/// server is killed. Rust's process API has no "die with parent", Linux's `PR_SET_PDEATHSIG`
/// needs unsafe code and follows the thread rather than the process, and killing in `Drop`
/// alone leaves servers behind whenever a run is interrupted.
const WATCHDOG: &str = r#"
exec 3<&0
"$@" 3<&- </dev/null >>"$LOG" 2>&1 &
server=$!
{ cat <&3 >/dev/null; kill -9 "$server" 2>/dev/null; } 3<&3 >/dev/null 2>&1 &
exec 3<&-
wait "$server"
"#;

/// A running server.
pub(crate) struct Process {
    name: &'static str,
    log: PathBuf,
    child: Mutex<Child>,
    /// Held open for as long as the server may run; see [`WATCHDOG`].
    lifeline: Option<ChildStdin>,
    _output: Option<SearchedLog>,
}

impl Process {
    /// Starts `program`, appending its output to `log`.
    fn spawn(name: &'static str, program: &Path, args: &[OsString], log: &Path) -> Result<Self> {
        let is_ours = matches!(name, "muster" | "the pod" | "systemd");
        let output = is_ours.then(|| SearchedLog::open(log)).transpose()?;
        let mut child = Command::new("sh")
            .args(["-c", WATCHDOG, "watchdog"])
            .arg(program)
            .args(args)
            .env("LOG", log)
            // Servers written in Go spend much of their short lives collecting garbage.
            // Benches compare with Go's default.
            .env("GOGC", if cfg!(debug_assertions) { "300" } else { "100" })
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Away from the terminal's Ctrl-C, which would end the shell before the server.
            .process_group(0)
            .spawn()
            .with_context(|| format!("failed to start {name}"))?;
        let lifeline = child.stdin.take();
        Ok(Self {
            name,
            log: log.to_owned(),
            child: Mutex::new(child),
            lifeline,
            _output: output,
        })
    }

    /// Starts a server and waits until `ready` succeeds.
    ///
    /// # Errors
    /// [`EndedEarly`] when the server ends before it is ready.
    pub(crate) async fn start<T, Fut: Future<Output = Result<T>>>(
        name: &'static str,
        program: &Path,
        args: &[OsString],
        log: &Path,
        ready: impl Fn() -> Fut,
    ) -> Result<(Self, T)> {
        let process = Self::spawn(name, program, args, log)?;
        let started = eventually(START_LIMIT, &format!("{name} to be ready"), || async {
            if process.has_ended().await? {
                return Ok(None);
            }
            ready().await.map(Some)
        })
        .await;
        match started {
            Ok(Some(value)) => Ok((process, value)),
            Ok(None) => Err(EndedEarly {
                name,
                log_tail: process.log_tail(),
            }
            .into()),
            Err(err) => Err(err.context(process.log_tail())),
        }
    }

    /// Whether the server is gone.
    pub(crate) async fn has_ended(&self) -> Result<bool> {
        Ok(self.child.lock().await.try_wait()?.is_some())
    }

    /// Waits until the server has ended by itself.
    pub(crate) async fn ended(self) -> Result<ExitStatus> {
        Ok(self.child.lock().await.wait().await?)
    }

    /// Stops the server with SIGSTOP, and continues it after `pause`.
    pub(crate) async fn freeze(&self, pause: Duration) -> Result<()> {
        let id = self.child.lock().await.id().context("it has ended")?;
        let group = Pid::from_raw(id.try_into()?).context("no process ID")?;
        kill_process_group(group, Signal::STOP)?;
        tokio::time::sleep(pause).await;
        Ok(kill_process_group(group, Signal::CONT)?)
    }

    /// Makes every write to a file fail for `pause`, as on a full disk. The server must ignore
    /// SIGXFSZ.
    pub(crate) async fn fail_writes(&self, pause: Duration) -> Result<()> {
        let watchdog = self.child.lock().await.id().context("it has ended")?;
        let limit = async |bytes: &str| {
            let script = format!(
                "prlimit --fsize={bytes}: --pid $(pgrep -P {watchdog} -x {})",
                self.name
            );
            let status = Command::new("sh").args(["-c", &script]).status().await?;
            ensure!(status.success(), "failed to run {script}");
            Ok(())
        };
        limit("0").await?;
        tokio::time::sleep(pause).await;
        limit("unlimited").await
    }

    /// Kills the server with SIGKILL, and waits until it is gone.
    pub(crate) async fn kill(mut self) -> Result<()> {
        self.end().await
    }

    /// Like [`Self::kill`], for a process that is replaced in place.
    pub(crate) async fn end(&mut self) -> Result<()> {
        drop(self.lifeline.take());
        self.child.lock().await.wait().await?;
        Ok(())
    }

    /// The end of the server's log, for a message.
    fn log_tail(&self) -> String {
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n");
        format!("the log of {} ended with:\n{tail}", self.name)
    }
}

/// The startup timeout. On a quiet machine, kube-apiserver takes 3 s and a demo 2 s. Next to
/// compilers and other stories, demos have taken two minutes.
const START_LIMIT: Duration = Duration::from_secs(300);

/// A server ended before it was ready: its arguments are wrong, or another process took its
/// port first.
#[derive(Debug, thiserror::Error)]
#[error("{name} ended before it was ready; {log_tail}")]
pub(crate) struct EndedEarly {
    name: &'static str,
    log_tail: String,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Process({})", self.name)
    }
}
