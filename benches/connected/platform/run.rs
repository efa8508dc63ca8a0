//! One hub with its fleet: runs commands there, follows rollouts, and measures what both cost.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_api::set::ManifestWorkReplicaSet;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::applications::Application;
use crate::connected::hub_process::{HubProcess, children_cpu};
use crate::connected::options::{Driver, Store};
use crate::connected::site::{LIMIT, Site};
use crate::support::figure::{Figure, Report};
use crate::support::hub::{is_rolled_out, until_set};
use crate::support::size::lasting;
use crate::tests_support::postgres::Postgres;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// This has two heartbeats of each cluster.
const IDLE: Duration = lasting(20_000, 200);
/// A rollout that reaches no further cluster for this long has failed.
const MAX_STALL: Duration = Duration::from_secs(180);
/// Three stages without soaks.
const ROLLOUT: &str = "--all-clusters --stage pilot=1% --stage early=10% --min-success-time 0s";

#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) clusters: usize,
    pub(super) store: Store,
    pub(super) driver: Driver,
    /// Whether each application has `${cluster.name}`.
    pub(super) substitutes: bool,
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let store = match self.store {
            Store::File => "a file",
            Store::Postgres => "PostgreSQL",
        };
        let values = if self.substitutes {
            ", with variables"
        } else {
            ""
        };
        write!(
            f,
            "{} clusters over {} on {store}{values}",
            self.clusters, self.driver
        )
    }
}

/// What was used in some time. CPU is in seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) seconds: f64,
    pub(super) hub_cpu: f64,
    pub(super) command_cpu: f64,
    /// The bytes that went to the disk.
    pub(super) written: f64,
}

pub(super) struct Run {
    pub(super) setup: Setup,
    pub(super) site: Site,
    pub(super) database: Option<Postgres>,
    /// The hub's CPU seconds for the first rollout of a podinfo.
    pub(super) first_rollout: Cell<Option<f64>>,
    program: PathBuf,
    /// What the heartbeats cost in a second.
    idle: Cost,
    failures: Cell<usize>,
}

impl Run {
    pub(super) async fn start(
        program: &Path,
        setup: Setup,
        database: Option<Postgres>,
    ) -> Result<Self> {
        let site = Site::start_one(program, setup.driver, database.as_ref());
        let site = Box::pin(site).await?;
        eprintln!("the hub's files are in {}", site.dir().display());
        Ok(Self {
            setup,
            site,
            database,
            first_rollout: Cell::new(None),
            program: program.to_owned(),
            idle: Cost::default(),
            failures: Cell::new(0),
        })
    }

    pub(super) fn hub(&self) -> &HubProcess {
        &self.site.hubs[0]
    }

    /// Shows the error of a step, and keeps it from ending the run.
    pub(super) fn note(&self, result: Result<()>) {
        if let Err(error) = result {
            eprintln!("FAILED: {error:#}");
            self.failures.set(self.failures.get() + 1);
        }
    }

    pub(super) fn finish(&self) -> Result<()> {
        let failures = self.failures.get();
        ensure!(
            failures == 0,
            "{failures} steps failed\n{}",
            self.site.logs()
        );
        Ok(())
    }

    pub(super) fn figure(&self, what: &str, value: f64, unit: &'static str) -> Figure {
        Figure::new(format!("{what}, {}", self.setup), value, unit)
    }

    /// Returns the wall time of something, with the CPU time of hub and commands together.
    pub(super) fn timed(&self, what: &str, cost: &Cost) -> Figure {
        let times = [cost.hub_cpu + cost.command_cpu, cost.hub_cpu];
        let [both, hub] = times.map(|it| (it * 100.0).round() / 100.0);
        let params = json!({"cpu_s": both, "hub_cpu_s": hub});
        self.figure(what, cost.seconds, "s").params(params)
    }

    /// Returns a number from PostgreSQL, or 0 for a hub on a file.
    async fn query(&self, query: &str) -> Result<f64> {
        match &self.database {
            Some(database) => Ok(Box::pin(database.sql(query)).await?.parse()?),
            None => Ok(0.0),
        }
    }

    async fn written(&self) -> Result<f64> {
        let log = self.query("SELECT pg_current_wal_lsn() - '0/0'::pg_lsn");
        Ok(log.await? + self.hub().written()?)
    }

    /// Returns what some work costs beyond the heartbeats.
    pub(super) async fn cost(&self, work: impl Future<Output = Result<()>>) -> Result<Cost> {
        let written = self.written().await?;
        let (began, hub, commands) = (Instant::now(), self.hub().cpu()?, children_cpu()?);
        work.await?;
        let seconds = began.elapsed().as_secs_f64();
        let hub = self.hub().cpu()?.saturating_sub(hub).as_secs_f64();
        let written = self.written().await? - written;
        Ok(Cost {
            seconds,
            hub_cpu: (hub - self.idle.hub_cpu * seconds).max(0.0),
            command_cpu: children_cpu()?.saturating_sub(commands).as_secs_f64(),
            written: (written - self.idle.written * seconds).max(0.0),
        })
    }

    /// Measures the heartbeats, which all later costs leave out.
    pub(super) async fn measure_idle(&mut self) -> Result<()> {
        sleep(IDLE / 2).await;
        let wait = async {
            sleep(IDLE).await;
            anyhow::Ok(())
        };
        let cost = self.cost(wait).await?;
        self.idle.hub_cpu = cost.hub_cpu / cost.seconds;
        self.idle.written = cost.written / cost.seconds;
        let Cost {
            hub_cpu, written, ..
        } = self.idle;
        eprintln!("the idle hub takes {hub_cpu:.3} cores, and writes {written:.0} bytes a second");
        Ok(())
    }

    pub(super) async fn report_size(&self, report: &mut Report, when: &str) -> Result<()> {
        let (memory, peak) = (self.hub().memory("VmRSS")?, self.hub().memory("VmHWM")?);
        let memory = self.figure(&format!("memory once {when}"), memory, "MB");
        report.add(memory.params(json!({"peak_mb": peak.round()})));
        let database = self.query("SELECT pg_database_size('muster')").await?;
        let disk = (database + self.hub().disk()?) / 1e6;
        report.add(self.figure(&format!("disk once {when}"), disk, "MB"));
        Ok(())
    }

    fn show_progress(&self, began: Instant, what: &str) {
        let memory = self.hub().memory("VmRSS");
        let memory = memory.map_or_else(|_| "no hub".to_owned(), |it| format!("hub {it:.0} MB"));
        eprintln!("  {} s, {memory}: {what}", began.elapsed().as_secs());
    }

    pub(super) async fn with_progress<T>(&self, what: &str, work: impl Future<Output = T>) -> T {
        let (began, mut work) = (Instant::now(), Box::pin(work));
        loop {
            match timeout(PROGRESS_INTERVAL, &mut work).await {
                Ok(result) => return result,
                Err(_) => self.show_progress(began, what),
            }
        }
    }

    /// Runs a program as the hub's administrator, and discards its output. It may exit with 0 or `code`.
    pub(super) async fn command(&self, program: &Path, line: &str, code: i32) -> Result<()> {
        let (mut command, dir) = (Command::new(program), self.site.dir());
        command.args(line.split_whitespace()).current_dir(dir);
        command
            .env("HOME", dir)
            .env("KUBECONFIG", dir.join("data/kubeconfig"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let output = timeout(LIMIT, child.wait_with_output());
        let output = Box::pin(self.with_progress(line, output)).await;
        let output = output.with_context(|| format!("waited {LIMIT:?} for {line}"))??;
        ensure!(
            output.status.success() || output.status.code() == Some(code),
            "{line}: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    pub(super) async fn muster(&self, line: &str, code: i32) -> Result<()> {
        Box::pin(self.command(&self.program, line, code)).await
    }

    /// Writes a version of an application to a file, and returns the arguments that ship it.
    pub(super) fn arguments(&self, application: &Application, version: usize) -> Result<String> {
        let Application {
            name, namespace, ..
        } = application;
        let manifests = application.manifests(version, self.setup.substitutes);
        std::fs::write(self.site.dir().join(format!("{name}.yaml")), manifests)?;
        let values = if self.setup.substitutes {
            "--substitute"
        } else {
            ""
        };
        Ok(format!(
            "{name} -f {name}.yaml --target-namespace {namespace} {ROLLOUT} {values}"
        ))
    }

    pub(super) async fn apply(&self, application: &Application, version: usize) -> Result<()> {
        let line = format!("apply {}", self.arguments(application, version)?);
        self.muster(&line, 0).await
    }

    /// Applies a version, and waits until all clusters have it.
    pub(super) async fn release(&self, application: &Application, version: usize) -> Result<()> {
        self.apply(application, version).await?;
        self.until_rolled_out(&application.name).await
    }

    pub(super) async fn until_rolled_out(&self, name: &str) -> Result<()> {
        let (began, clusters) = (Instant::now(), i64::try_from(self.setup.clusters)?);
        let (counts, moved) = (Cell::new([0; 3]), Cell::new(began));
        let state = RefCell::new(name.to_owned());
        let is_done = |set: &ManifestWorkReplicaSet| {
            let Some(status) = &set.status else {
                return false;
            };
            let summary = &status.summary;
            let now = [summary.updated, summary.applied, summary.available];
            if counts.replace(now) != now {
                moved.set(Instant::now());
            }
            *state.borrow_mut() = format!(
                "{name}: {} updated, {} available; {}",
                now[0], now[2], status.message
            );
            is_rolled_out(set) && summary.available == clusters
        };
        let mut done = Box::pin(until_set(&self.site.admin, name, is_done));
        loop {
            if let Ok(result) = timeout(PROGRESS_INTERVAL, &mut done).await {
                return result;
            }
            let state = state.borrow().clone();
            if moved.get().elapsed() > MAX_STALL {
                bail!("the rollout has stalled: {state}");
            }
            self.show_progress(began, &state);
        }
    }
}
