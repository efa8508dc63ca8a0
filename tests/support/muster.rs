//! The program itself, run as users run it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::leaks;
use super::live::LIMIT;
use super::ports::on_free_ports;
use super::process::Process;
use super::waiting::eventually;

/// The binary that cargo built for this run.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_muster");

/// A running muster.
#[derive(Debug)]
pub(crate) struct Muster {
    process: Process,
    telemetry: u16,
}

impl Muster {
    /// Starts `muster <role> --config …` with its files under `dir` and waits until it is ready.
    /// In `config`, the value `HUB` stands for a free address of the hub's API.
    pub(crate) async fn start(dir: &Path, role: &str, config: &str) -> Result<Self> {
        Self::start_with(dir, role, config, &[]).await
    }

    /// [`Self::start`] with another build of the program, if one is given.
    pub(crate) async fn start_build(
        program: Option<&Path>,
        dir: &Path,
        role: &str,
        config: &str,
    ) -> Result<Self> {
        Self::start_until(dir, role, config, (program, &[], &[]), is_ready).await
    }

    /// [`Self::start`] with further flags.
    pub(crate) async fn start_with(
        dir: &Path,
        role: &str,
        config: &str,
        flags: &[OsString],
    ) -> Result<Self> {
        Self::start_until(dir, role, config, (None, &[], flags), is_ready).await
    }

    /// [`Self::start`] through `env` with these arguments, if there are any.
    pub(crate) async fn start_in(
        env: &[OsString],
        dir: &Path,
        role: &str,
        config: &str,
    ) -> Result<Self> {
        Self::start_until(dir, role, config, (None, env, &[]), is_ready).await
    }

    /// Like [`Self::start`], but waits only until the process responds.
    pub(crate) async fn start_unready(dir: &Path, role: &str, config: &str) -> Result<Self> {
        Self::start_until(dir, role, config, (None, &[], &[]), |_, _| true).await
    }

    /// [`Self::start_unready`] with another build of the program.
    pub(crate) async fn start_build_unready(
        program: &Path,
        dir: &Path,
        role: &str,
        config: &str,
    ) -> Result<Self> {
        Self::start_until(dir, role, config, (Some(program), &[], &[]), |_, _| true).await
    }

    async fn start_until(
        dir: &Path,
        role: &str,
        config: &str,
        (program, env, flags): (Option<&Path>, &[OsString], &[OsString]),
        ready: impl Fn(u16, &str) -> bool + Copy,
    ) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        // New pods soak as they do for users, but not for half a minute.
        let is_soak_shortened = role != "agent" && !config.contains("min_success_time");
        on_free_ports(|[hub, telemetry]| {
            let config = format!(
                "{}\n[telemetry]\nlisten = \"127.0.0.1:{telemetry}\"\nlog_level = \"info\"\n",
                with_hub_address(config, hub)
            );
            async move {
                let file = dir.join("muster.toml");
                std::fs::write(&file, config)?;
                let mut args: Vec<OsString> = vec![role.into(), "--config".into(), file.into()];
                if is_soak_shortened {
                    args.push("--set=hub.min_success_time=1s".into());
                }
                args.extend_from_slice(flags);
                let mut program = program.unwrap_or(Path::new(PROGRAM));
                if !env.is_empty() {
                    args = [env, &[program.into()], &args].concat();
                    program = Path::new("env");
                }
                let log = dir.join("muster.log");
                let log = &log;
                let is_ready = || async move {
                    // Until then, the answer could come from a server that took the port first.
                    ensure!(has_bound(log, telemetry), "not listening yet");
                    let (code, body) = get(telemetry, "/readyz").await?;
                    ensure!(ready(code, &body), "not ready: {body}");
                    Ok(())
                };
                let (process, ()) = Process::start("muster", program, &args, log, is_ready).await?;
                Ok(Self { process, telemetry })
            }
        })
        .await
    }

    /// Where a browser finds a path of the telemetry port.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address())
    }

    /// Where it serves its metrics.
    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.telemetry)
    }

    /// GET on the telemetry port: code and body.
    pub(crate) async fn get(&self, path: &str) -> Result<(u16, String)> {
        get(self.telemetry, path).await
    }

    /// The status code of a GET on the telemetry port, whose body may never end.
    pub(crate) async fn code_of(&self, path: &str) -> Result<u16> {
        let mut connection = TcpStream::connect(("127.0.0.1", self.telemetry)).await?;
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        connection.write_all(request.as_bytes()).await?;
        let mut start = *b"HTTP/1.0 200";
        connection.read_exact(&mut start).await?;
        Ok(str::from_utf8(&start[9..])?.parse()?)
    }

    /// A metric, summed over the labels that contain `label`.
    pub(crate) async fn metric(&self, name: &str, label: &str) -> Result<f64> {
        let (_, text) = self.get("/metrics").await?;
        let lines = text.lines().filter(|line| {
            let rest = line.strip_prefix(name).unwrap_or_default();
            (rest.starts_with('{') || rest.starts_with(' ')) && rest.contains(label)
        });
        let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        Ok(values.sum())
    }

    /// Waits until [`Self::metric`] has this value.
    pub(crate) async fn metric_is(&self, name: &str, label: &str, expected: f64) -> Result<()> {
        let what = format!("{name}{{{label}}} to be {expected}");
        eventually(LIMIT, &what, || async {
            let value = self.metric(name, label).await?;
            ensure!((value - expected).abs() < 1e-6, "{value}");
            Ok(())
        })
        .await
    }

    /// Suspends it for a while.
    pub(crate) async fn freeze(&self, pause: std::time::Duration) -> Result<()> {
        self.process.freeze(pause).await
    }

    /// See [`Process::fail_writes`].
    pub(crate) async fn fail_writes(&self, pause: std::time::Duration) -> Result<()> {
        self.process.fail_writes(pause).await
    }

    /// Kills it with SIGKILL.
    pub(crate) async fn kill(self) -> Result<()> {
        self.process.kill().await
    }
}

/// Returns whether the log shows that the process serves its probes on `port`.
fn has_bound(log: &Path, port: u16) -> bool {
    let address = format!("127.0.0.1:{port}");
    std::fs::read_to_string(log).is_ok_and(|log| {
        log.lines()
            .any(|line| line.contains("metrics and probes") && line.contains(&address))
    })
}

fn is_ready(code: u16, body: &str) -> bool {
    code == 200 || only_away(body)
}

/// Returns whether only the deliberately unreachable cluster `away` is not ready.
fn only_away(body: &str) -> bool {
    let reasons = body.strip_prefix("not ready: ").unwrap_or(body).lines();
    let mut reasons = reasons.filter(|line| !line.trim().is_empty()).peekable();
    reasons.peek().is_some() && reasons.all(|reason| reason.trim_start().starts_with("away "))
}

/// GET on a port of this machine: code and body. By HTTP 1.0, whose answers come whole.
pub(crate) async fn get(port: u16, path: &str) -> Result<(u16, String)> {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP answer")?;
    let code = head.split(' ').nth(1).context("no status code")?.parse()?;
    leaks::search(path, body);
    Ok((code, body.to_owned()))
}

/// The result of running the program.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs the program to completion.
pub(crate) async fn run_to_end(args: &[&str]) -> Result<Ended> {
    run_with(args, "").await
}

/// Runs the program to completion with this on its standard input.
pub(crate) async fn run_with(args: &[&str], input: &str) -> Result<Ended> {
    let mut child = Command::new(PROGRAM)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut stdin = child.stdin.take().context("no stdin")?;
    match stdin.write_all(input.as_bytes()).await {
        // A command that refuses its flags ends without reading.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        written => written?,
    }
    drop(stdin);
    let output = child.wait_with_output().await?;
    leaks::search(&args.join(" "), &output.stderr);
    Ok(Ended {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout)?,
        stderr: String::from_utf8(output.stderr)?,
    })
}

/// Runs the program until it prints `marker`, sends it SIGTERM, and waits for its end.
pub(crate) async fn run_until_terminated(args: &[&str], marker: &str) -> Result<Ended> {
    let mut child = Command::new(PROGRAM)
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let pid = child.id().context("the program ended at once")?;
    let mut lines = BufReader::new(child.stdout.take().context("no stdout")?).lines();
    let mut stdout = String::new();
    loop {
        let Some(line) = lines.next_line().await? else {
            bail!("no {marker:?} in {stdout}")
        };
        stdout.push_str(&line);
        stdout.push('\n');
        if line.contains(marker) {
            break;
        }
    }
    let sent = Command::new("kill")
        .args(["-TERM", &pid.to_string()])
        .status()
        .await?;
    ensure!(sent.success(), "kill failed");
    while let Some(line) = lines.next_line().await? {
        stdout.push_str(&line);
        stdout.push('\n');
    }
    let output = child.wait_with_output().await?;
    leaks::search(&args.join(" "), &output.stderr);
    let stderr = String::from_utf8(output.stderr)?;
    Ok(Ended {
        code: output.status.code(),
        stdout,
        stderr,
    })
}

/// The kubeconfig that an embedded hub with this data directory leaves there.
pub(crate) fn hub_kubeconfig(data_dir: &Path) -> PathBuf {
    data_dir.join("kubeconfig")
}

/// Replaces the value `HUB`, but not those letters in the name of a temporary folder.
pub(crate) fn with_hub_address(config: &str, port: u16) -> String {
    let address = format!("\"127.0.0.1:{port}\"");
    (config.replace("'HUB'", &address)).replace("\"HUB\"", &address)
}
