//! `muster team`: gives a team a namespace on the hub, and its members access to that.

mod create;
mod executors;
mod kubeconfig;
mod occupants;
mod write;

use std::process::ExitCode;

use clap::Subcommand;
use muster_ctl::error::finish;

use self::create::CreateArgs;
use self::kubeconfig::KubeconfigArgs;
use crate::daemon;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum TeamCommand {
    /// Write a team's namespace, role, bindings and executor. Repeat it to add cluster sets.
    Create(CreateArgs),
    /// Add a member to a team, and print a kubeconfig for that member.
    Kubeconfig(KubeconfigArgs),
}

impl TeamCommand {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(match self {
            Self::Create(args) => args.run(),
            Self::Kubeconfig(args) => daemon::block_on(Box::pin(args.print())),
        })
    }
}
