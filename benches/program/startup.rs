//! How soon the `muster` program is a ready hub, what that hub costs while idle,
//! and how much memory the program takes as an agent without works.

use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::support::agent::{CLUSTER, KUBECONFIGS, Servers};
use crate::support::figure::{Figure, Report};
use crate::support::machine::{cpu_of, millis, own_kib};
use crate::support::rounds::median;
use crate::support::servers;
use crate::support::size::{lasting, sized};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_muster");
const ROUNDS: usize = sized(15, 1);
const SETTLE: Duration = lasting(3_000, 100);
const IDLE: Duration = lasting(20_000, 100);
const HUB: [&str; 3] = ["hub", "--set", "hub.listen=127.0.0.1:0"];

#[allow(clippy::cast_precision_loss, reason = "memory of a process")]
pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        let mut starts = [Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            let dir = tempfile::tempdir()?;
            let data = format!("hub.data_dir={}", dir.path().display());
            let durable = ["--set", &data];
            for (starts, more) in starts.iter_mut().zip([&[][..], &durable, &durable]) {
                let started = Instant::now();
                let hub = ready(&[&HUB, more].concat()).await?;
                starts.push(millis(started.elapsed()));
                stop(hub).await?;
            }
        }
        let [in_memory, new, existing] = starts.map(|starts| median(&starts));
        let figure = Figure::new("start of a hub, until ready", in_memory, "ms");
        report.add(figure);
        for (state, took) in [("a new", new), ("an existing", existing)] {
            let name = format!("the same with {state} data directory");
            report.add(Figure::new(name, took, "ms"));
        }
        report.add(idle_hub().await?);

        let servers = Servers::start(servers::spoke_api().await?).await?;
        let [hub, spoke] = KUBECONFIGS.map(|name| servers.dir().join(name).display().to_string());
        let agent = ready(&[
            "agent",
            "--spoke-cluster-name",
            CLUSTER,
            "--hub-kubeconfig",
            &hub,
            "--spoke-kubeconfig",
            &spoke,
        ])
        .await?;
        sleep(SETTLE).await;
        let own = own_kib(agent.id().context("the agent has ended")?)? as f64 * 1.024e-3;
        let name = "memory of a lone agent, without the pages of its program file";
        report.add(Figure::new(name, own, "MB"));
        Ok(())
    })
}

async fn idle_hub() -> Result<Figure> {
    let hub = ready(&HUB).await?;
    let pid = hub.id().context("the hub has ended")?;
    sleep(SETTLE).await;
    let before = cpu_of(pid)?;
    sleep(IDLE).await;
    let per_minute = millis(cpu_of(pid)?.saturating_sub(before)) * 60.0 / IDLE.as_secs_f64();
    stop(hub).await?;
    Ok(Figure::new(
        "CPU of an empty hub in an idle minute",
        per_minute,
        "ms",
    ))
}

/// Stops the program cleanly, so that the next start does not have to repair its file.
async fn stop(mut program: Child) -> Result<()> {
    let pid = program
        .id()
        .and_then(|id| Pid::from_raw(id.try_into().ok()?));
    kill_process(pid.context("muster has ended")?, Signal::TERM)?;
    let status = program.wait().await?;
    ensure!(status.success(), "muster ended with {status}");
    Ok(())
}

/// Starts the program and waits until it is ready.
pub(crate) async fn ready(arguments: &[&str]) -> Result<Child> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut child = Command::new(PROGRAM)
        .args(arguments)
        .args(["--set", &format!("telemetry.listen={address}")])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let probe = async || {
        let mut stream = TcpStream::connect(address).await?;
        stream
            .write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n")
            .await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        std::io::Result::Ok(status.ends_with(b" 200"))
    };
    while !probe().await.unwrap_or(false) {
        if let Some(status) = child.try_wait()? {
            anyhow::bail!("muster {arguments:?} ended with {status}");
        }
        sleep(Duration::from_micros(100)).await;
    }
    Ok(child)
}
