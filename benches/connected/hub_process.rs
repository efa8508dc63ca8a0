//! A hub as users run it, and what it uses.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::BodyExt;
use muster_net::client::Connector;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::options::Driver;
use crate::support::servers::until;

const START_LIMIT: Duration = Duration::from_secs(600);
/// The unit of CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

pub(super) struct HubProcess {
    program: PathBuf,
    pub(super) config: PathBuf,
    pub(super) api_port: u16,
    /// The port that agents use.
    pub(super) agent_port: u16,
    telemetry_port: u16,
    child: Option<Child>,
}

/// Returns a command of the program that logs to a file, and ends with its handle.
pub(super) fn logged(program: &Path, log: &Path) -> Result<Command> {
    let mut command = Command::new(program);
    let log = File::options().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(log).kill_on_drop(true);
    Ok(command)
}

/// Adds a user time in a `stat` file and the system time after it.
fn cpu_in(stat: &str, position: usize) -> Result<Duration> {
    let (_, fields) = stat.rsplit_once(')').context("malformed stat")?;
    let times = fields.split_whitespace().skip(position).take(2);
    Ok(TICK * times.map(str::parse::<u32>).sum::<Result<u32, _>>()?)
}

/// Returns the CPU time of the processes that this one has waited for.
pub(super) fn children_cpu() -> Result<Duration> {
    cpu_in(&fs::read_to_string("/proc/self/stat")?, 13)
}

impl HubProcess {
    /// Writes the settings to `config`: the addresses, the driver, and `more`.
    pub(super) fn new(program: &Path, config: PathBuf, driver: Driver, more: &str) -> Result<Self> {
        let [api_port, grpc_port, telemetry_port] = muster_testing::free_ports();
        let (agent_port, transport) = match driver {
            Driver::Kube => (api_port, String::new()),
            Driver::Grpc => (
                grpc_port,
                format!("transport.driver = 'grpc'\ngrpc.listen = '127.0.0.1:{grpc_port}'"),
            ),
        };
        let settings = format!(
            "hub.listen = '127.0.0.1:{api_port}'
             telemetry.listen = '127.0.0.1:{telemetry_port}'\n{transport}\n{more}"
        );
        fs::write(&config, settings)?;
        Ok(Self {
            program: program.to_owned(),
            config,
            api_port,
            agent_port,
            telemetry_port,
            child: None,
        })
    }

    /// Starts the hub, and waits until it is ready.
    pub(super) async fn start(&mut self) -> Result<()> {
        let mut command = logged(&self.program, &self.config.with_extension("log"))?;
        let child = command.args(["hub", "--config"]).arg(&self.config).spawn();
        self.child = Some(child.with_context(|| self.program.display().to_string())?);
        let is_ready = async || Ok(self.get("/readyz").await.is_ok());
        until(START_LIMIT, "the hub to be ready", is_ready).await
    }

    pub(super) async fn kill(&mut self) -> Result<()> {
        Ok(self.child.take().context("no hub runs")?.kill().await?)
    }

    /// Stops it as a service manager does.
    pub(super) async fn stop(&mut self) -> Result<()> {
        let id = Pid::from_raw(self.id()?.try_into()?).context("no process")?;
        kill_process(id, Signal::TERM)?;
        let mut child = self.child.take().context("no hub runs")?;
        let status = child.wait().await?;
        if !status.success() {
            eprintln!("the hub has stopped with {status}");
        }
        Ok(())
    }

    /// Returns the last lines of its log.
    pub(super) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.config.with_extension("log")).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    /// Reads a path of its telemetry port.
    pub(super) async fn get(&self, path: &str) -> Result<String> {
        let url = format!("http://127.0.0.1:{}{path}", self.telemetry_port);
        let request = http::Request::get(url).body(Bytes::new())?;
        let socket = Box::pin(Connector::default().connect_to(request.uri())).await?;
        let response = socket.send(request).await?;
        anyhow::ensure!(response.status().is_success(), "{}", response.status());
        let body = response.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Returns the open connections of the port that agents use.
    pub(super) async fn connections(&self) -> Result<f64> {
        let is_api = self.agent_port == self.api_port;
        let port = if is_api { "hub" } else { "grpc" };
        self.metric(&format!("muster_http_connections{{port=\"{port}\"}}"))
            .await
    }

    pub(super) async fn is_leading(&self) -> Result<bool> {
        Ok(self.metric("muster_lease_held").await? > 0.0)
    }

    /// Returns the value of the first series that begins like this.
    async fn metric(&self, series: &str) -> Result<f64> {
        let metrics = self.get("/metrics").await?;
        let line = metrics.lines().find(|line| line.starts_with(series));
        let value = line.and_then(|line| line.rsplit(' ').next());
        Ok(value.context(series.to_owned())?.parse()?)
    }

    fn id(&self) -> Result<u32> {
        let id = self.child.as_ref().and_then(Child::id);
        id.context("no hub runs")
    }

    fn proc_file(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(format!("/proc/{}/{name}", self.id()?))?)
    }

    fn proc_number(&self, name: &str, field: &str) -> Result<f64> {
        let text = self.proc_file(name)?;
        let line = text.lines().find(|line| line.starts_with(field));
        let number = line.and_then(|line| line.split_whitespace().nth(1));
        Ok(number.context("the hub has ended")?.parse()?)
    }

    /// Returns its user and system time.
    pub(super) fn cpu(&self) -> Result<Duration> {
        cpu_in(&self.proc_file("stat")?, 11)
    }

    /// Returns `VmRSS` or `VmHWM`, in MB.
    pub(super) fn memory(&self, field: &str) -> Result<f64> {
        Ok(self.proc_number("status", field)? * 1.024e-3)
    }

    /// Returns the bytes that it has written to disks. Files in memory do not count.
    pub(super) fn written(&self) -> Result<f64> {
        self.proc_number("io", "write_bytes")
    }

    /// Returns the bytes that its open files take on the disk, also those without a name.
    #[allow(clippy::cast_precision_loss, reason = "no store has 2^52 bytes")]
    pub(super) fn disk(&self) -> Result<f64> {
        let open = fs::read_dir(format!("/proc/{}/fd", self.id()?))?;
        let open = open.filter_map(|it| fs::metadata(it.ok()?.path()).ok());
        let files = open.filter(fs::Metadata::is_file);
        let blocks: HashMap<_, _> = files.map(|it| (it.ino(), it.blocks())).collect();
        Ok(blocks.values().sum::<u64>() as f64 * 512.0)
    }
}
