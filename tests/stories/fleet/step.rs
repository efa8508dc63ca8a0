//! The steps of a sequence, and the command of each.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::inputs::REGION;
use super::shape::{ClusterId, Gate, HandWritten, Shape};
use super::version::{LOGIN, NAME, Version, good};

pub(super) const PLACEMENT_FILE: &str = "placement.json";
/// Removes the hub's record of the releases, as `kubectl replace` does.
pub(super) const LOSE_RECORD: Step = Step::Annotate("muster.dev/release-");
pub(super) const KEEP_NO_HISTORY: Step = Step::Annotate("muster.dev/revision-history-limit=0");

/// One cluster, or else the whole set.
pub(super) type Scope = Option<ClusterId>;

/// Something that a user does, that happens to the fleet, or that a case expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Apply(Version),
    /// An apply with more flags.
    ApplyWith(Version, &'static str),
    /// An apply with these flags and `--wait`, in the background.
    Follow(Version, &'static str),
    /// `muster apply -o yaml` with these flags, applied by kubectl.
    Export(Version, &'static str),
    /// The same, but kubectl applies only the set, as a GitOps tool may do first.
    ExportSet(Version, &'static str),
    CreatePlacement,
    Undo,
    UndoTo(u32),
    Abort,
    Retry,
    Restart,
    Approve,
    ApproveRelease(u32),
    /// `kubectl annotate` of the set, with this argument.
    Annotate(&'static str),
    /// Makes the set depend on itself. Each kind of hub stores that spec, and then refuses it.
    BreakSpec,
    FixSpec,
    History,
    Pause(Scope),
    Resume(Scope),
    Freeze(Scope),
    Unfreeze(Scope),
    CloseWindow(ClusterId),
    OpenWindow(ClusterId),
    AddCanary(ClusterId),
    RemoveCanary(ClusterId),
    Join(ClusterId),
    /// Changes the label that feeds a variable to the region with this number.
    Move(ClusterId, u32),
    /// Deletes the work of a cluster by hand, and waits until its agent has removed the objects.
    LoseWork(ClusterId),
    RotatePassword(u32),
    /// Changes the image in a frozen cluster by hand.
    Hotfix(ClusterId, Version),
    /// Kills an agent. The hub needs some seconds to miss it.
    Disconnect(ClusterId),
    Reconnect(ClusterId),
    /// From now on, every pod in the cluster fails.
    Sicken(ClusterId),
    Heal(ClusterId),
    /// From now on, new pods in the cluster do not start.
    Stall(ClusterId),
    EndStall(ClusterId),
    RestartHub,
    /// Restarts a hub on Kubernetes without the right to read revisions.
    RestartHubWithoutRevisions,
    Sleep(Duration),
    /// From here on, [`Expected::Untouched`] counts.
    Mark,
    Expect(Expected),
}

/// What must be the case now or soon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// The number of each cluster's version, from `c1` on. `-` is none, and `?` is any.
    Runs(&'static str),
    /// The same, and still after the fleet has come to rest.
    Stays(&'static str),
    /// Every cluster runs this version, and the set is ready.
    Everywhere(Version),
    /// Every cluster has restarted its pods.
    Restarted,
    /// Since [`Step::Mark`], these clusters have got no new pods and have run no hook.
    Untouched(&'static [ClusterId]),
    Spec(Version),
    Ready,
    Failed,
    /// The set counts a cluster as degraded.
    Degraded,
    RolledBack,
    AtGate,
    /// The hub has noticed that an agent is offline.
    Missed(ClusterId),
    /// The last command has succeeded, and has printed this.
    Printed(&'static str),
    /// The last command has failed, and has said this.
    Declined(&'static str),
    /// The last command has failed, and there is no set.
    Refused,
    /// The last `--wait` still waits.
    Waiting,
    /// The last `--wait` ends with this exit code, and has printed this.
    Exit(i32, &'static str),
    /// All views of the set agree with each other and with the clusters.
    Agreement,
}

impl Step {
    /// Returns the version that it applies.
    pub(super) const fn version(self) -> Option<Version> {
        match self {
            Self::Apply(version)
            | Self::ApplyWith(version, _)
            | Self::Follow(version, _)
            | Self::ExportSet(version, _)
            | Self::Export(version, _) => Some(version),
            _ => None,
        }
    }

    /// Returns its line of shell, if it has one. `is_first` says that there is no set yet.
    pub(super) fn command(self, shape: Shape, is_first: bool) -> Option<String> {
        let apply = |version: Version, flags: &str| {
            if shape.hand_written == HandWritten::Set {
                return format!("kubectl apply -f {}", version.file());
            }
            let first = if is_first {
                shape.flags()
            } else {
                String::new()
            };
            let line = format!("muster apply {NAME} -f {} {first} {flags}", version.file());
            line.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        let rollout = |verb: &str, scope: Scope| {
            let flag = scope.map_or_else(String::new, |it| format!(" --cluster c{it}"));
            format!("muster rollout {verb} {NAME}{flag}")
        };
        let edit = |verb: &str, cluster: ClusterId, change: &str| {
            format!("kubectl {verb} --overwrite managedcluster c{cluster} {change}")
        };
        let depend_on = |sets: &str| {
            format!(
                r#"kubectl patch mwrs {NAME} --type merge -p '{{"spec":{{"dependsOn":{sets}}}}}'"#
            )
        };
        Some(match self {
            Self::Apply(version) => apply(version, ""),
            Self::ApplyWith(version, flags) => apply(version, flags),
            Self::Follow(version, flags) => apply(version, flags) + " --wait",
            Self::Export(version, flags) => {
                apply(version, flags) + " -o yaml --show-secrets | kubectl apply -f -"
            }
            Self::ExportSet(version, flags) => {
                apply(version, flags)
                    + " -o yaml --show-secrets | kubectl apply -f - -l '!muster.dev/placement-of'"
            }
            Self::CreatePlacement => format!("kubectl apply -f {PLACEMENT_FILE}"),
            Self::Undo => rollout("undo", None),
            Self::UndoTo(number) => format!("{} --to-revision {number}", rollout("undo", None)),
            Self::Abort => rollout("abort", None),
            Self::Retry => rollout("retry", None),
            Self::Restart => rollout("restart", None),
            Self::Approve => rollout("approve", None),
            Self::ApproveRelease(number) => {
                format!("{} --release {number}", rollout("approve", None))
            }
            Self::Annotate(change) => format!("kubectl annotate --overwrite mwrs {NAME} {change}"),
            Self::BreakSpec => depend_on(&format!(r#"["{NAME}"]"#)),
            Self::FixSpec => depend_on("null"),
            Self::History => rollout("history", None),
            Self::Pause(scope) => rollout("pause", scope),
            Self::Resume(scope) => rollout("resume", scope),
            Self::Freeze(scope) => rollout("freeze", scope) + " --for 2h",
            Self::Unfreeze(scope) => rollout("unfreeze", scope),
            Self::CloseWindow(cluster) => edit("annotate", cluster, &closed_window()),
            Self::OpenWindow(cluster) => edit("annotate", cluster, &format!("{WINDOW}-")),
            Self::AddCanary(cluster) => edit("label", cluster, "tier=canary"),
            Self::RemoveCanary(cluster) => edit("label", cluster, "tier-"),
            Self::Join(cluster) => edit("label", cluster, "env=prod"),
            Self::Move(cluster, region) => edit("label", cluster, &format!("{REGION}=r{region}")),
            Self::LoseWork(cluster) => {
                format!("kubectl delete manifestworks -n c{cluster} -l {SET_LABEL}=default.{NAME}")
            }
            Self::RotatePassword(number) => format!(
                "kubectl create secret generic {LOGIN} --from-literal password={number} \
                 --dry-run=client -o yaml | kubectl apply -f -"
            ),
            Self::Hotfix(cluster, version) => format!(
                "kubectl --kubeconfig c{cluster}.kubeconfig set image deployment/{NAME} main={version}"
            ),
            _ => return None,
        })
    }

    /// Returns whether the hub may refuse it in some states of the set.
    pub(super) const fn may_be_refused(self) -> bool {
        matches!(
            self,
            Self::Undo
                | Self::UndoTo(_)
                | Self::Abort
                | Self::Retry
                | Self::Restart
                | Self::Approve
                | Self::ApproveRelease(_)
        )
    }
}

const SET_LABEL: &str = "work.open-cluster-management.io/manifestworkreplicaset";
const WINDOW: &str = "muster.dev/maintenance-window";

fn closed_window() -> String {
    let [start, end] = [6, 7].map(|hours| {
        let time = Timestamp::now() + SignedDuration::from_hours(hours);
        time.strftime("%H:%M").to_string()
    });
    format!(r#"{WINDOW}='{{start: "{start}", end: "{end}"}}'"#)
}

/// A set, and what happens to it.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    /// Returns a plan that begins without a set.
    pub(super) fn new(shape: Shape, steps: impl IntoIterator<Item = Step>) -> Self {
        let steps = steps.into_iter().collect();
        Self { shape, steps }
    }

    /// Returns a plan that begins with a good version 1 in every cluster.
    pub(super) fn installed(shape: Shape) -> Self {
        let has_placement = shape.hand_written != HandWritten::Nothing;
        let plan = Self::new(shape, has_placement.then_some(Step::CreatePlacement));
        let password = shape.has_inputs.then_some(Step::RotatePassword(1));
        plan.then(password).released(good(1))
    }

    /// Adds the steps that take a good version to every cluster.
    pub(super) fn released(self, version: Version) -> Self {
        self.then([Step::Apply(version)]).finished(version)
    }

    /// Adds the steps that follow the apply of a good version.
    pub(super) fn finished(mut self, version: Version) -> Self {
        if self.shape.gate == Some(Gate::Manual) {
            self = self.then([Step::Expect(Expected::AtGate), Step::Approve]);
        }
        self.then([Step::Expect(Expected::Everywhere(version))])
    }

    pub(super) fn then(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.steps.extend(steps);
        self
    }
}
