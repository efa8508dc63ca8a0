//! `muster check`: says what is wrong with an installation, and what to do about it.

mod agent;
mod api_checks;
mod hub;
mod report;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::report::Report;
use super::ConfigArgs;
use super::access::HubArgs;
use super::error::finish;
use super::output::Output;
use crate::runtime;

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    #[command(subcommand)]
    side: Side,
    /// Output format.
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
}

#[derive(Debug, Subcommand)]
enum Side {
    /// Check a hub: its API, CRDs, rights and disk, and the health of its clusters.
    Hub(HubArgs),
    /// Check the settings of an agent against its clusters, its hub and its broker.
    Agent(ConfigArgs),
}

impl CheckArgs {
    pub(super) fn run(self) -> ExitCode {
        finish(runtime::block_on(async {
            let mut report = Report::default();
            match &self.side {
                Side::Hub(args) => Box::pin(hub::check(args, &mut report)).await,
                Side::Agent(args) => Box::pin(agent::check(&args.sources(), &mut report)).await,
            }
            let shown = report.show(self.output);
            // A closed pipe must not hide a failure.
            report.verdict().and(shown)
        }))
    }
}
