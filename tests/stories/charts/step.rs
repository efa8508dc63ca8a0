//! What happens to a release, under Helm and under muster alike.

use super::chart::Release;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// An install or an upgrade. One that fails stays as it is.
    Apply(Release),
    /// Helm installs on both sides.
    InstallWithHelm(Release),
    /// The last pipeline runs again. A random password makes its output another input.
    Again,
    /// An install or an upgrade whose hook fails, and which is undone without a command.
    ApplyAndRollBack(Release),
    /// `helm rollback`, and `muster rollout undo`.
    Undo,
    /// `helm rollback`, and `muster rollout abort`, which starts the automatic rollback.
    Abort,
    /// `helm test`.
    Test,
    /// The agent is killed and started.
    Restart,
    Uninstall,
    /// An uninstall whose pre-delete hook fails.
    FailToUninstall,
    UninstallWithoutHooks,
}

/// The releases that the steps so far have left.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// Oldest first. A rollback drops the last, and an uninstall all.
    pub(super) releases: Vec<Release>,
}

impl History {
    pub(super) fn take(&mut self, step: &Step) {
        match step {
            Step::Apply(release) | Step::InstallWithHelm(release) => {
                self.releases.push(release.clone());
            }
            Step::Undo | Step::Abort => drop(self.releases.pop()),
            Step::Uninstall | Step::UninstallWithoutHooks => self.releases.clear(),
            _ => {}
        }
    }

    pub(super) fn current(&self) -> Option<&Release> {
        self.releases.last()
    }
}
