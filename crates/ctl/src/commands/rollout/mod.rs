//! `muster rollout`: follow and steer the rollout of a ManifestWorkReplicaSet.

mod approve;
mod args;
mod failure;
mod history;
mod pause;
mod progress;
mod removal;
mod restart;
mod update;
mod waves;

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;

use self::args::{AbortArgs, ApproveArgs, HistoryArgs, PauseArgs, RetryArgs, StatusArgs, UndoArgs};
use super::set::SetArgs;
use crate::error::{CommandError, finish};
use crate::process;

/// The subcommands of `muster rollout`.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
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
    /// Open the manual gate of a group for the current template, or approve a mass removal.
    Approve(ApproveArgs),
    /// Stop a rollout and return its clusters to the last good revision.
    Abort(AbortArgs),
    /// Try a failed or aborted template again.
    Retry(RetryArgs),
    /// Restart the pods of the template's workloads, cluster by cluster.
    Restart(SetArgs),
}

/// Does what `muster rollout status` does.
pub(super) async fn wait(set: SetArgs, timeout: Duration) -> Result<(), CommandError> {
    let args = StatusArgs {
        set,
        watch: true,
        timeout,
        output: None,
    };
    progress::run(&args).await
}

impl RolloutCommand {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        process::block_on(async {
            let result = match self {
                Self::Status(args) => progress::run(&args).await,
                Self::Pause(args) => pause::run(&args, pause::Action::Pause).await,
                Self::Resume(args) => pause::run(&args, pause::Action::Resume).await,
                Self::History(args) => history::show(&args).await,
                Self::Undo(args) => history::roll_back(&args).await,
                Self::Approve(args) if args.removal => removal::approve(&args.set).await,
                Self::Abort(args) if args.removal => removal::abort(&args.set).await,
                Self::Approve(args) => approve::run(&args).await,
                Self::Abort(args) => failure::abort(&args.set).await,
                Self::Retry(args) => failure::retry(&args).await,
                Self::Restart(args) => restart::run(&args).await,
            };
            finish(result)
        })
    }
}
