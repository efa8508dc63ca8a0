//! `muster diff`: what a set would change in each of its clusters.

mod dry_runs;
mod plan;
mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use muster_api::replicaset::ManifestWorkReplicaSet;
use serde_json::Value;

use self::report::Report;
use super::completion;
use super::set::{SetArgs, Target};
use crate::cli::error::CommandError;
use crate::cli::names::cluster_name;
use crate::cli::output::print_line;
use crate::cli::value_parsers::duration;
use crate::exit::fail;
use crate::runtime;

/// The exit codes of `kubectl diff`.
const DIFFERENT: u8 = 1;
const ERROR: u8 = 2;

/// The kind of object to compare.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum DiffCommand {
    /// Compare a ManifestWorkReplicaSet with the objects in its clusters.
    #[command(alias = "manifestworkreplicaset")]
    Mwrs(DiffArgs),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct DiffArgs {
    #[command(flatten)]
    set: SetArgs,
    /// A YAML file with the new version of the set. Defaults to the set on the hub.
    #[arg(short, long = "filename", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Compare this cluster only (repeatable).
    #[arg(long = "cluster", value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    clusters: Vec<String>,
    /// How long to wait for the agents' dry runs. With 0, nothing is written and every diff is an estimate.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
}

impl DiffCommand {
    /// Runs the command.
    pub(super) fn run(self) -> ExitCode {
        let Self::Mwrs(args) = self;
        match runtime::block_on(Box::pin(diff(&args))) {
            Ok(report) if report.has_errors() => ExitCode::from(ERROR),
            Ok(report) if report.has_changes() => ExitCode::from(DIFFERENT),
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => fail(ERROR, &error),
        }
    }
}

async fn diff(args: &DiffArgs) -> Result<Report, CommandError> {
    let target = Target::open(&args.set).await?;
    let set = match &args.file {
        Some(file) => read(file, &target)?,
        None => target.get().await?,
    };
    let plan = plan::read(&target, &set, &args.clusters).await?;
    let report = Report::new(dry_runs::preview(&target, &plan, args.timeout).await?);
    print_line(&report)?;
    Ok(report)
}

/// Finds the set among the documents of a file.
fn read(file: &Path, target: &Target) -> Result<ManifestWorkReplicaSet, CommandError> {
    let invalid = |reason: String| CommandError::Refused(format!("{}: {reason}", file.display()));
    let text = std::fs::read_to_string(file).map_err(|error| invalid(error.to_string()))?;
    let documents = serde_saphyr::from_multiple::<Value>(&text);
    let mut documents = documents
        .map_err(|error| invalid(error.to_string()))?
        .into_iter();
    let set = documents.find(|it| {
        let namespace = it["metadata"]["namespace"].as_str();
        it["kind"] == "ManifestWorkReplicaSet"
            && it["metadata"]["name"] == *target.name
            && namespace.is_none_or(|it| it == target.access.namespace)
    });
    let set = set.ok_or_else(|| invalid(format!("{target} is not in it")))?;
    serde_json::from_value(set).map_err(|error| invalid(error.to_string()))
}
