//! Arguments of the `muster rollout` subcommands.

use std::time::Duration;

use clap::Args;

use crate::cli::client::completion;
use crate::cli::client::set::SetArgs;
use muster_ctl::names::{cluster_name, revision_number};
use muster_ctl::output::{Format, Output};
use muster_ctl::value_parsers::duration;

/// `muster rollout status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// Watch the rollout. If false, print the current status and exit.
    #[arg(
        short, long, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", action = clap::ArgAction::Set, value_name = "true|false"
    )]
    pub(super) watch: bool,
    /// Also wait for the clusters that are offline or outside their maintenance window.
    #[arg(long)]
    pub(super) wait_for_all: bool,
    /// Also exit with code 0 once the release waits for an approval at a manual gate.
    #[arg(long)]
    pub(super) until_gate: bool,
    /// How long to wait before exiting with code 3; 0 waits forever.
    #[arg(long, default_value = "0s", value_parser = duration, value_name = "DURATION")]
    pub(super) timeout: Duration,
    /// Output format. wide adds tables of placements and waves; json and yaml print one document per change.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub(super) output: Option<Output>,
}

/// `muster rollout pause`, `resume` and `unfreeze`.
#[derive(Debug, Args)]
pub struct PauseArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// Apply to this cluster only (repeatable). Defaults to the whole set.
    #[arg(long = "cluster", value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    pub(super) clusters: Vec<String>,
}

/// `muster rollout freeze`.
#[derive(Debug, Args)]
pub struct FreezeArgs {
    #[command(flatten)]
    pub(super) of: PauseArgs,
    /// How long the freeze lasts, such as 2h.
    #[arg(long = "for", value_parser = duration, value_name = "DURATION")]
    pub(super) length: Duration,
}

/// `muster rollout history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// Print the template of this revision as YAML, with the manifests of its parts.
    #[arg(long, value_name = "N", value_parser = revision_number)]
    pub(super) revision: Option<u32>,
    /// Print the values of the template's Secrets instead of hiding them.
    #[arg(long, requires = "revision")]
    pub(super) show_secrets: bool,
    /// Print the releases with their images, users, approvals and failures.
    #[arg(
        short,
        long,
        value_enum,
        value_name = "FORMAT",
        conflicts_with = "revision"
    )]
    pub(super) output: Option<Format>,
}

/// `muster rollout undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// The release to return to, by its number in the history. Defaults to the newest complete one before the current one.
    #[arg(long, value_name = "N", value_parser = revision_number)]
    pub(super) to_revision: Option<u32>,
}

/// `muster rollout approve`.
#[derive(Debug, Args)]
pub struct ApproveArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// The group that the gate names. Defaults to that of the gate at which the rollout waits.
    #[arg(long)]
    pub(super) group: Option<String>,
    /// Refuse the approval unless this is the current release. `muster apply` prints the number.
    #[arg(long, value_name = "N", value_parser = revision_number, conflicts_with_all = ["removal", "windows", "restore"])]
    pub(super) release: Option<u32>,
    /// Let the announced removal from many clusters, or of most objects, go ahead, instead of opening a gate.
    #[arg(long, conflicts_with = "group")]
    pub(super) removal: bool,
    /// Let the current change go ahead outside the clusters' maintenance windows, instead of opening a gate.
    #[arg(long, conflicts_with_all = ["group", "removal"])]
    pub(super) windows: bool,
    /// Send the clusters that are held after a restore back to what the backup has, instead of opening a gate.
    #[arg(long, conflicts_with_all = ["group", "removal", "windows"])]
    pub(super) restore: bool,
    /// Send back this cluster only (repeatable).
    #[arg(long = "cluster", requires = "restore", value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    pub(super) clusters: Vec<String>,
}

/// `muster rollout abort`.
#[derive(Debug, Args)]
pub struct AbortArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// Cancel the removal that is waiting, instead of a release.
    #[arg(long)]
    pub(super) removal: bool,
}

/// `muster rollout retry`.
#[derive(Debug, Args)]
pub struct RetryArgs {
    #[command(flatten)]
    pub(super) set: SetArgs,
    /// Give the clusters that are still failing a new deadline, instead of stopping for them again.
    /// Those that have gone back alone get the template again.
    #[arg(long)]
    pub(super) failed: bool,
}
