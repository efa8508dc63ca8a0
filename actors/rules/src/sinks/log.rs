//! The sink `log`: one line of JSON for each event, to standard output or to a file.
//!
//! ```json
//! {"time":"2026-01-01T00:00:00Z","sequence":7,"cluster":"edge-1","operation":"UPDATE","apiVersion":"v1","kind":"ConfigMap","resource":"configmaps","namespace":"ns1","name":"a","uid":"…","resourceVersion":"41","rules":["ns1/maps"],"object":{…}}
//! ```
//!
//! A file is rotated before it exceeds its limit: `events.log` becomes `events.log.1` and so on,
//! and the oldest is deleted. If a full disk truncates a line, the retry starts on a new line.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_api::ClusterName;
use muster_runtime::supervision::{IoError, panic_text};
use muster_watchrules::rule_events::Event;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};
use tracing::error;

use super::body::Body;
use super::secrets::refused_in_plain;
use super::sink::{Sink, SinkError, SinkFactory};

/// The output of a `log` sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogTarget {
    /// Standard output.
    Stdout,
    /// A file with rotation.
    File {
        /// The path. Missing directories are created.
        path: PathBuf,
        /// Maximum file size. A longer line gets a file of its own.
        max_bytes: u64,
        /// Number of rotated files to keep.
        keep: u32,
    },
}

/// Encodes the events of one cluster and sends them to the writer.
#[derive(Debug)]
struct LogSink {
    cluster: ClusterName,
    writer: mpsc::Sender<Job>,
}

/// Lines to write, and the channel for the result.
type Job = (Vec<String>, oneshot::Sender<Result<(), SinkError>>);

/// Owns the target and writes the lines of all clusters.
#[derive(Debug)]
struct Writer {
    target: LogTarget,
    /// Stays open until the path is opened again, because the reader of a pipe ends with its last writer.
    file: Option<File>,
    /// Whether the last write may have left an unterminated line.
    partial_line: bool,
}

/// Creates `log` sinks. All clusters of a process share the target.
#[derive(Debug)]
pub struct LogSinks {
    writer: mpsc::Sender<Job>,
    plain_secrets: bool,
}

impl LogSinks {
    /// Starts the writer. It opens the target on the first delivery.
    pub fn new(target: LogTarget) -> Self {
        let writer = Writer {
            target,
            file: None,
            partial_line: false,
        };
        Self {
            writer: writer.spawn(),
            plain_secrets: false,
        }
    }

    /// Sets whether Secrets are written unencrypted instead of being refused.
    #[must_use]
    pub fn plain_secrets(self, plain_secrets: bool) -> Self {
        Self {
            plain_secrets,
            ..self
        }
    }

    fn sink_for(&self, cluster: &str) -> LogSink {
        LogSink {
            cluster: cluster.into(),
            writer: self.writer.clone(),
        }
    }
}

impl SinkFactory for LogSinks {
    fn create(&self, cluster: &str, _: bool) -> Box<dyn Sink> {
        Box::new(self.sink_for(cluster))
    }

    fn refuses(&self) -> Vec<((&str, &str), &str)> {
        refused_in_plain(self.plain_secrets)
    }
}

impl Sink for LogSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        let lines: Result<Vec<String>, _> = events
            .iter()
            .map(|event| line(&self.cluster, event))
            .collect();
        async move {
            let lines = lines
                .map_err(|error| SinkError::new(format!("failed to encode event: {error}")))?;
            let stopped = || SinkError::new("the log writer is not running");
            let (reply, result) = oneshot::channel();
            self.writer
                .send((lines, reply))
                .await
                .map_err(|_| stopped())?;
            result.await.map_err(|_| stopped())?
        }
        .boxed()
    }
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    sequence: u64,
    cluster: &'a str,
    #[serde(flatten)]
    body: Body<'a>,
}

fn line(cluster: &str, event: &Event) -> serde_json::Result<String> {
    let line = Line {
        time: event.seen.to_string(),
        sequence: event.sequence,
        cluster,
        body: Body::of(event)?,
    };
    let mut line = serde_json::to_string(&line)?;
    line.push('\n');
    Ok(line)
}

/// Returns the path of the `n`th rotated file.
fn older(path: &Path, n: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    name.into()
}

impl Writer {
    /// Moves the writer to its own thread, which ends when the last sender is dropped.
    fn spawn(mut self) -> mpsc::Sender<Job> {
        let (sender, mut jobs) = mpsc::channel::<Job>(1);
        let run = move || {
            while let Some((lines, reply)) = jobs.blocking_recv() {
                let result =
                    catch_unwind(AssertUnwindSafe(|| self.write(&lines))).unwrap_or_else(|panic| {
                        Err(IoError::Panicked(panic_text(&*panic).to_owned()).into())
                    });
                // The delivery may have timed out.
                let _ = reply.send(result);
            }
        };
        let thread = std::thread::Builder::new().name("log-sink".to_owned());
        if let Err(error) = thread.spawn(run) {
            error!(%error, "failed to start log writer, deliveries will fail");
        }
        sender
    }

    fn write(&mut self, lines: &[String]) -> Result<(), SinkError> {
        match self.target.clone() {
            LogTarget::Stdout => {
                let mut out = io::stdout().lock();
                let all = lines.concat();
                let written = out.write_all(all.as_bytes()).and_then(|()| out.flush());
                written.map_err(|error| SinkError::new(format!("standard output: {error}")))
            }
            LogTarget::File {
                path,
                max_bytes,
                keep,
            } => {
                let mut rest = lines;
                while !rest.is_empty() {
                    self.write_to(&path, &mut rest, max_bytes, keep)
                        .map_err(|error| SinkError::new(format!("{}: {error}", path.display())))?;
                }
                Ok(())
            }
        }
    }

    /// Writes and removes the first line, and those after it that fit into the same file.
    fn write_to(
        &mut self,
        path: &Path,
        lines: &mut &[String],
        max_bytes: u64,
        keep: u32,
    ) -> io::Result<()> {
        let mut length = lines.first().map_or(0, String::len) as u64;
        if self.file.is_none() {
            let older = (1..=keep).map(|n| older(path, n));
            for older in older.take_while(|older| older.exists()) {
                muster_privatefiles::narrow(&older)?;
            }
        }
        // Each time, because logrotate may have moved or truncated the file.
        let (mut file, mut size) = open(path)?;
        if size > 0 && size + length > max_bytes {
            drop(file);
            rotate(path, keep)?;
            (file, size) = open(path)?;
            self.partial_line = false;
        }
        if self.partial_line {
            file.write_all(b"\n")?;
            self.partial_line = false;
        }
        // One write for all the lines that fit.
        let mut count = 1;
        while let Some(next) = lines.get(count)
            && size + length + next.len() as u64 <= max_bytes
        {
            length += next.len() as u64;
            count += 1;
        }
        let fitting = lines.split_off(..count).unwrap_or_default();
        self.partial_line = true;
        file.write_all(fitting.concat().as_bytes())?;
        (self.partial_line, self.file) = (false, Some(file));
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<(File, u64)> {
    muster_privatefiles::create_parents(path)?;
    let mut options = OpenOptions::new();
    let file = muster_privatefiles::open(path, options.create(true).append(true))?;
    let size = file.metadata()?.len();
    Ok((file, size))
}

/// Shifts each file to the next number and drops the oldest.
fn rotate(path: &Path, keep: u32) -> io::Result<()> {
    let missing = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    if keep == 0 {
        return missing(fs::remove_file(path));
    }
    for n in (1..keep).rev() {
        missing(fs::rename(older(path, n), older(path, n + 1)))?;
    }
    missing(fs::rename(path, older(path, 1)))
}

#[cfg(test)]
mod tests {
    use muster_watchrules::rule_events::Operation;
    use serde_json::{Value, json};

    use super::super::body;
    use super::*;

    fn event(sequence: u64, operation: Operation, object: Option<&str>) -> Event {
        Event {
            sequence,
            ..body::tests::event(operation, object)
        }
    }

    fn sink(path: &Path, max_bytes: u64, keep: u32) -> LogSink {
        let path = path.to_owned();
        let target = LogTarget::File {
            path,
            max_bytes,
            keep,
        };
        LogSinks::new(target).sink_for("c1")
    }

    fn lines(path: &Path) -> Vec<Value> {
        let text = fs::read_to_string(path).unwrap();
        assert!(text.ends_with('\n'), "{text}");
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn files_are_accessible_only_to_their_owner() {
        use std::os::unix::fs::PermissionsExt;

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/events.log");
        let event = event(1, Operation::Delete, None);
        sink(&path, 1_000, 2)
            .deliver(std::slice::from_ref(&event))
            .await
            .unwrap();
        let files = [path.clone(), older(&path, 1), older(&path, 2)];
        // Earlier versions created world-readable files.
        for file in &files {
            fs::write(file, "{}\n").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        }
        sink(&path, 1_000, 2).deliver(&[event]).await.unwrap();
        for file in &files {
            let mode = fs::metadata(file).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{}", file.display());
        }
        let mode = fs::metadata(path.parent().unwrap())
            .unwrap()
            .permissions()
            .mode()
            & 0o777;
        assert_eq!(mode, 0o700);
    }

    #[tokio::test]
    async fn an_event_is_a_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/events.log");
        let mut sink = sink(&path, 1_000_000, 3);
        let object = r#"{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"web"}}"#;
        let events = [
            event(7, Operation::Update, Some(object)),
            event(8, Operation::Delete, None),
        ];
        sink.deliver(&events).await.unwrap();
        let common = json!({"time": "1970-01-01T00:00:00Z", "cluster": "c1", "apiVersion": "apps/v1",
            "kind": "Deployment", "resource": "deployments", "namespace": "ns1", "name": "web",
            "rules": ["ns1/all"]});
        let with = |more: Value| {
            let mut line = common.clone();
            let more = more.as_object().unwrap().clone();
            line.as_object_mut().unwrap().extend(more);
            line
        };
        let object: Value = serde_json::from_str(object).unwrap();
        let update = with(json!({"sequence": 7, "operation": "UPDATE", "uid": "u-1",
            "resourceVersion": "41", "object": object}));
        let delete = with(json!({"sequence": 8, "operation": "DELETE"}));
        assert_eq!(lines(&path), [update, delete]);
    }

    #[tokio::test]
    async fn a_full_file_is_rotated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("events.log");
        let mut sink = sink(&path, 600, 2);
        // The second batch spans several files.
        for batch in [1..=1, 2..=7, 8..=8] {
            let events = batch.map(|sequence| event(sequence, Operation::Update, None));
            sink.deliver(&events.collect::<Vec<_>>()).await.unwrap();
        }
        let sequences = |path: &Path| -> Vec<u64> {
            let lines = lines(path);
            lines
                .iter()
                .map(|line| line["sequence"].as_u64().unwrap())
                .collect()
        };
        let all: Vec<u64> = [older(&path, 2), older(&path, 1), path.clone()]
            .iter()
            .flat_map(|path| sequences(path))
            .collect();
        let first = all[0];
        assert!(first > 1 && all.iter().copied().eq(first..=8), "{all:?}");
        assert!(!older(&path, 3).exists());
        for path in [&path, &older(&path, 1)] {
            assert!(fs::metadata(path).unwrap().len() <= 600);
        }
        // A restarted sink appends to the existing file.
        let mut again = self::sink(&path, 1_000_000, 2);
        again
            .deliver(&[event(9, Operation::Delete, None)])
            .await
            .unwrap();
        assert_eq!(sequences(&path).last(), Some(&9));
        assert!(sequences(&path).len() > 1);
    }

    #[tokio::test]
    async fn an_oversized_event_gets_its_own_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("events.log");
        let mut sink = sink(&path, 10, 0);
        for sequence in 1..=2 {
            let event = event(sequence, Operation::Delete, None);
            sink.deliver(&[event]).await.unwrap();
            assert_eq!(lines(&path).len(), 1);
        }
    }

    #[tokio::test]
    async fn a_write_error_names_the_path() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file/events.log");
        fs::write(folder.path().join("file"), "").unwrap();
        let mut sink = sink(&path, 10, 0);
        let error = sink.deliver(&[event(1, Operation::Delete, None)]).await;
        let text = error.unwrap_err().to_string();
        assert!(text.contains("file/events.log"), "{text}");
        // The sink recovers once the path is writable.
        fs::remove_file(folder.path().join("file")).unwrap();
        sink.deliver(&[event(1, Operation::Delete, None)])
            .await
            .unwrap();
        assert_eq!(lines(&path).len(), 1);
    }
}
