//! What a run measures. `docs/benchmarks.md` describes the variables.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::support::size::{SMOKE_RUN, sized};

/// How agents get their works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Driver {
    Kube,
    Grpc,
}

impl FromStr for Driver {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "kube" => Ok(Self::Kube),
            "grpc" => Ok(Self::Grpc),
            _ => bail!("{name:?} is neither kube nor grpc"),
        }
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kube => "kube",
            Self::Grpc => "gRPC",
        })
    }
}

/// A part of the bench that can be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// Stand-ins at one hub on a file.
    Fleet,
    /// Real agents beside stand-ins, at the smallest size.
    Real,
    /// A large application beside the small set, on at most 1,000 clusters.
    Large,
    /// Two hubs on PostgreSQL, at the largest size.
    Failover,
}

impl FromStr for Part {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "fleet" => Ok(Self::Fleet),
            "real" => Ok(Self::Real),
            "large" => Ok(Self::Large),
            "failover" => Ok(Self::Failover),
            _ => bail!("{name:?} is none of fleet, real, large and failover"),
        }
    }
}

/// Where a hub keeps its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    File,
    Postgres,
}

impl FromStr for Store {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "file" => Ok(Self::File),
            "postgres" => Ok(Self::Postgres),
            _ => bail!("{name:?} is neither file nor postgres"),
        }
    }
}

/// A step of `platform`. All but the installation can be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Install,
    Update,
    Commands,
    Restart,
    Backup,
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "install" => Ok(Self::Install),
            "update" => Ok(Self::Update),
            "commands" => Ok(Self::Commands),
            "restart" => Ok(Self::Restart),
            "backup" => Ok(Self::Backup),
            _ => bail!("{name:?} is none of install, update, commands, restart and backup"),
        }
    }
}

/// The options of `platform`, which runs each combination of the first four.
pub(super) struct PlatformOptions {
    pub(super) sizes: Vec<usize>,
    pub(super) stores: Vec<Store>,
    pub(super) drivers: Vec<Driver>,
    /// Whether each application has `${cluster.name}`.
    pub(super) substitute: Vec<bool>,
    pub(super) steps: Vec<Step>,
    /// The hub and the commands.
    pub(super) program: PathBuf,
}

/// The options of `connected`.
pub(super) struct Options {
    /// In ascending order, and at least one.
    pub(super) sizes: Vec<usize>,
    pub(super) drivers: Vec<Driver>,
    pub(super) parts: Vec<Part>,
    /// How long the largest fleet stays connected.
    pub(super) hold: Duration,
    /// The hub and the real agents.
    pub(super) program: PathBuf,
}

fn list<T: FromStr<Err: Into<anyhow::Error>>>(name: &str, default: &str) -> Result<Vec<T>> {
    let text = std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let items = text
        .split(',')
        .map(|it| it.trim().parse::<T>().map_err(Into::into));
    items.collect::<Result<Vec<T>>>().context(name.to_owned())
}

fn sizes(default: &str) -> Result<Vec<usize>> {
    let mut sizes = list::<usize>("MUSTER_BENCH_CLUSTERS", default)?;
    sizes.sort_unstable();
    ensure!(sizes[0] >= 2, "MUSTER_BENCH_CLUSTERS: a size is below 2");
    Ok(sizes)
}

fn program() -> PathBuf {
    let program = std::env::var_os("MUSTER_BENCH_PROGRAM");
    program.map_or_else(|| env!("CARGO_BIN_EXE_muster").into(), Into::into)
}

impl Options {
    pub(super) fn read() -> Result<Self> {
        Ok(Self {
            sizes: sizes(if SMOKE_RUN { "2,6" } else { "100,1000,10000" })?,
            drivers: list("MUSTER_BENCH_DRIVERS", "kube,grpc")?,
            parts: list("MUSTER_BENCH_PARTS", "fleet,real,large,failover")?,
            hold: Duration::from_secs(
                list::<u64>("MUSTER_BENCH_HOLD", &sized(600, 2).to_string())?[0],
            ),
            program: program(),
        })
    }
}

impl PlatformOptions {
    pub(super) fn read() -> Result<Self> {
        let (clusters, drivers, substitute) = if SMOKE_RUN {
            ("4", "kube,grpc", "true")
        } else {
            ("1000,10000", "kube", "false,true")
        };
        Ok(Self {
            sizes: sizes(clusters)?,
            stores: list("MUSTER_BENCH_STORES", "file,postgres")?,
            drivers: list("MUSTER_BENCH_DRIVERS", drivers)?,
            substitute: list("MUSTER_BENCH_SUBSTITUTE", substitute)?,
            steps: list("MUSTER_BENCH_STEPS", "update,commands,restart,backup")?,
            program: program(),
        })
    }
}
