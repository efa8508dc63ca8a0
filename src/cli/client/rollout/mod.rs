//! `muster rollout`: follow and steer the rollout of a ManifestWorkReplicaSet.

mod args;
mod history;
mod own_release;
mod progress;
mod restart;
mod waves;

use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use muster_ctl::steering::Action;

use self::args::{
    AbortArgs, ApproveArgs, FreezeArgs, HistoryArgs, PauseArgs, RetryArgs, StatusArgs, UndoArgs,
};
pub(super) use self::own_release::{OwnRelease, earlier_failure, started};
use super::set::SetArgs;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::print_line;
use muster_ctl::process;
use muster_ctl::target::Target;

/// The subcommands of `muster rollout`.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Watch a rollout until it finishes, printing a line for each change.
    Status(StatusArgs),
    /// Pause a rollout for the whole set or for specific clusters.
    Pause(PauseArgs),
    /// Resume a paused rollout.
    Resume(PauseArgs),
    /// Pause for a while, and have the agents repair no drift, so that a hotfix survives.
    Freeze(FreezeArgs),
    /// End a freeze early.
    Unfreeze(PauseArgs),
    /// List the releases, or show the manifests of one.
    History(HistoryArgs),
    /// Return to an earlier release, past gates and soaks.
    Undo(UndoArgs),
    /// Open the gate of a group for the current release, approve a mass removal, skip
    /// the maintenance windows, or send clusters back after a restore.
    Approve(ApproveArgs),
    /// Stop a rollout and return its clusters to the stable release of their stages.
    Abort(AbortArgs),
    /// Release the manifests again that have failed, or were aborted or undone.
    Retry(RetryArgs),
    /// Restart the pods of the template's workloads, cluster by cluster.
    Restart(SetArgs),
}

/// Does what `muster rollout status` does, for one release. With `all`, it also waits for the
/// clusters that will follow.
pub(super) async fn wait(
    target: &Target,
    release: OwnRelease,
    timeout: Duration,
    all: bool,
) -> Result<(), CommandError> {
    let printer = progress::Printer::new(None, all, Some(release));
    progress::show(target, true, timeout, printer).await
}

impl RolloutCommand {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        finish(process::block_on(Box::pin(async {
            let (set, action) = match self {
                Self::Status(args) => return progress::run(&args).await,
                Self::History(args) => return history::show(&args).await,
                Self::Restart(args) => return restart::run(&args).await,
                Self::Pause(args) => (args.set, Action::Pause(args.clusters)),
                Self::Resume(args) => (args.set, Action::Resume(args.clusters)),
                Self::Freeze(FreezeArgs { of, length }) => {
                    (of.set, Action::Freeze(of.clusters, length))
                }
                Self::Unfreeze(args) => (args.set, Action::Unfreeze(args.clusters)),
                Self::Undo(args) => (args.set, Action::Undo(args.to_revision)),
                Self::Approve(args) if args.removal => (args.set, Action::ApproveRemoval(None)),
                Self::Approve(args) if args.windows => (args.set, Action::ApproveWindows),
                Self::Approve(args) if args.restore => (args.set, Action::SendBack(args.clusters)),
                Self::Abort(args) if args.removal => (args.set, Action::AbortRemoval(None)),
                Self::Approve(ApproveArgs {
                    set,
                    group,
                    release,
                    ..
                }) => (set, Action::Approve { group, release }),
                Self::Abort(args) => (args.set, Action::Abort),
                Self::Retry(RetryArgs { set, failed }) => (set, Action::Retry { failed }),
            };
            print_line(action.run(&set.open().await?).await?)
        })))
    }
}
