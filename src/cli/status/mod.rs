//! `muster status`: how the fleet stands.

mod fleet_apis;
mod fleet_tables;
mod follow;

use std::process::ExitCode;

use clap::Args;
use muster_core::explain::State;
use muster_core::fleet::FleetReport;

use super::access::{HubArgs, lacks_namespace};
use super::error::{CommandError, finish};
use super::names::namespace;
use super::output::Output;
use crate::runtime;
use fleet_apis::Apis;
use fleet_tables::Board;

/// `muster status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Show only the sets in this namespace and their works.
    #[arg(short, long, value_name = "NAMESPACE", value_parser = namespace)]
    namespace: Option<String>,
    /// Show all namespaces (the default).
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Keep watching, and print the status again whenever it changes.
    #[arg(short, long)]
    watch: bool,
    /// Output format. wide adds the problem in each cluster.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
    #[command(flatten)]
    hub: HubArgs,
}

impl StatusArgs {
    /// Does what was asked for.
    pub(super) fn run(&self) -> ExitCode {
        finish(runtime::block_on(async {
            let (client, namespace) = (self.hub.client().await?, self.namespace.as_deref());
            let mut board = Board::new(self.output, self.namespace.clone());
            if self.watch {
                return follow::follow(client, namespace, &mut board).await;
            }
            let (fleet, notes) = Apis::of(client.clone(), namespace).read().await?;
            let report = fleet.report(namespace);
            if let Some(namespace) = namespace
                && report.sets.is_empty()
                && let Some(error) = lacks_namespace(&client, namespace).await
            {
                return Err(error);
            }
            let shown = board.show(&report, &notes);
            // A closed pipe must not hide a failure.
            verdict(&report).and(shown)
        }))
    }
}

/// What the command comes to.
fn verdict(report: &FleetReport) -> Result<(), CommandError> {
    if report.state != State::Failed {
        return Ok(());
    }
    let failed = |states: &mut dyn Iterator<Item = State>| {
        states.filter(|state| *state == State::Failed).count()
    };
    let sets = failed(&mut report.sets.iter().map(|row| row.state));
    let clusters = failed(&mut report.clusters.iter().map(|row| row.state));
    let plural = |number: usize, what: &str| {
        let s = if number == 1 { "" } else { "s" };
        format!("{number} {what}{s}")
    };
    Err(CommandError::NotThere(format!(
        "failures in {} and {}; run muster explain for details",
        plural(sets, "set"),
        plural(clusters, "cluster")
    )))
}
