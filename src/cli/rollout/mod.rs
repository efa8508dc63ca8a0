//! `muster rollout`: follow, pause and undo the rollout of a ManifestWorkReplicaSet.

mod args;
mod history;
mod pause;
mod progress;
mod update;

use std::process::ExitCode;

use clap::Subcommand;

use self::args::{HistoryArgs, PauseArgs, StatusArgs, UndoArgs};
use super::error::finish;
use crate::runtime;

/// The subcommands of `muster rollout`.
#[derive(Debug, Subcommand)]
pub(super) enum RolloutCommand {
    /// Watch a rollout until it finishes, printing a line for each change.
    Status(StatusArgs),
    /// Pause a rollout for the whole set or for specific clusters.
    Pause(PauseArgs),
    /// Resume a paused rollout.
    Resume(PauseArgs),
    /// List the revisions of the template, or show one.
    History(HistoryArgs),
    /// Roll back to an earlier revision.
    Undo(UndoArgs),
}

impl RolloutCommand {
    /// Runs the command.
    pub(super) fn run(self) -> ExitCode {
        runtime::block_on(async {
            let result = match self {
                Self::Status(args) => progress::run(&args).await,
                Self::Pause(args) => pause::run(&args, pause::Action::Pause).await,
                Self::Resume(args) => pause::run(&args, pause::Action::Resume).await,
                Self::History(args) => history::show(&args).await,
                Self::Undo(args) => history::roll_back(&args).await,
            };
            finish(result)
        })
    }
}
