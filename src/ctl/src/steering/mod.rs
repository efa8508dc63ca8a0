//! The ways to steer a rollout, for the command line and the dashboard.

mod approve;
pub mod failure;
mod freeze;
mod pause;
mod removal;
mod send_back;
pub mod standing;
mod undo;
pub mod update;
pub mod user;

use std::time::Duration;

use crate::error::CommandError;
use crate::target::Target;

/// A change to a rollout. An empty list of clusters means the whole set.
#[derive(Debug)]
pub enum Action {
    Pause(Vec<String>),
    Resume(Vec<String>),
    Freeze(Vec<String>, Duration),
    Unfreeze(Vec<String>),
    /// Opens the gate of this group, or the one at which the rollout waits. It refuses any other `release`.
    Approve {
        group: Option<String>,
        release: Option<u32>,
    },
    /// With an announcement, it refuses a removal that has been announced in other words since.
    ApproveRemoval(Option<String>),
    /// Lets the current change ignore maintenance windows.
    ApproveWindows,
    /// Lets the clusters that a restore holds go back to the backup.
    SendBack(Vec<String>),
    Abort,
    /// Cancels the waiting removal, with the same check.
    AbortRemoval(Option<String>),
    /// With `failed`, the clusters that still fail get a new deadline.
    Retry {
        failed: bool,
    },
    /// Goes to this release, or the newest complete one before the current one.
    Undo(Option<u32>),
}

impl Action {
    /// Carries it out, and returns what to tell the user.
    pub async fn run(&self, target: &Target) -> Result<String, CommandError> {
        match self {
            Self::Pause(clusters) => pause::run(target, clusters, pause::Action::Pause).await,
            Self::Resume(clusters) => pause::run(target, clusters, pause::Action::Resume).await,
            Self::Freeze(clusters, length) => freeze::freeze(target, clusters, *length).await,
            Self::Unfreeze(clusters) => freeze::unfreeze(target, clusters).await,
            Self::Approve { group, release } => {
                approve::run(target, group.as_deref(), *release).await
            }
            Self::ApproveRemoval(shown) => removal::approve(target, shown.as_deref()).await,
            Self::ApproveWindows => approve::windows(target).await,
            Self::SendBack(clusters) => send_back::run(target, clusters).await,
            Self::Abort => failure::abort(target).await,
            Self::AbortRemoval(shown) => removal::abort(target, shown.as_deref()).await,
            Self::Retry { failed } => failure::retry(target, *failed).await,
            Self::Undo(revision) => undo::roll_back(target, *revision).await,
        }
    }
}
