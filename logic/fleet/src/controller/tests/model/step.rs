//! What users, agents, time and the network can do.

use crate::controller::tests::api::WRONG_FOLDER;
use crate::controller::tests::hub::{Fate, OLD};

/// What manifests do in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Image {
    /// The brake holds it.
    WrongFolder = WRONG_FOLDER as isize,
    First = OLD as isize,
    Good,
    Bad,
    /// It fails in cluster c alone.
    BadInOne,
    /// It succeeds in the canary, and elsewhere never gets a result.
    HangsInProd,
}

/// What happens to the requests of the hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    /// The writes of works wait for [`Step::Deliver`], and then arrive last first.
    Delay,
    /// Every other request has this fate.
    Fail(Fate),
    /// The events of works come again, after newer ones.
    Repeat,
    /// The hub restarts after each write.
    Crash,
}

/// What keeps the next new revision from being stored. It outlasts [`Step::Heal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Mishap {
    /// Its first write is lost, and the hub goes on.
    Lost,
    /// The hub stops just before that write.
    Crash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Deliver,
    /// One agent reports its result, or all do.
    Report(Option<usize>),
    /// Opens the gate that the view names.
    Approve,
    /// Time passes, in seconds.
    Wait(i64),
    /// Ends the disturbances that last.
    Heal,

    Apply(Image),
    /// Gives the set an invalid option, until the next apply.
    Refuse,
    Rotate,
    Restart,
    /// With the number of a release, or without.
    Undo(Option<u32>),
    Abort,
    Retry,

    PauseSet,
    /// A freeze pauses in the same way.
    Pause(usize),
    Disconnect(usize),
    CloseWindow(usize),
    /// Moves a cluster into the canary group, or out of it.
    Relabel(usize),
    /// Changes the label that feeds a variable.
    Move(usize),
    Join,
    LoseWork(usize),
    /// A cluster fails with whatever it has.
    FallSick(usize),
    StopHub,
    Network(Fault),
    /// A search does not choose it, but can start after it.
    Store(Mishap),
    /// Removes the record and the mark of a failure, as `kubectl replace` does. A search does not
    /// choose it either.
    LoseRecord,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    Free,
    Command,
    Disturbance,
}

/// Which steps are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reach {
    /// Those that an incident is made of. Between them, only the first possible free step is taken.
    Core,
    /// Every kind of command and disturbance.
    Wide,
    /// Also in every cluster, and with the free steps in any order.
    Fine,
}

/// How many steps of each cost are left.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Budget {
    pub(super) commands: u32,
    pub(super) disturbances: u32,
    pub(super) reach: Reach,
}

impl Step {
    pub(super) const fn cost(self) -> Cost {
        use Step::*;
        match self {
            Deliver | Report(_) | Approve | Wait(_) | Heal => Cost::Free,
            Apply(_) | Refuse | Rotate | Restart | Undo(_) | Abort | Retry => Cost::Command,
            _ => Cost::Disturbance,
        }
    }

    const fn reach(self) -> Reach {
        use Step::*;
        match self {
            Deliver
            | Report(None)
            | Approve
            | Wait(_)
            | Heal
            | Apply(Image::Good | Image::Bad | Image::HangsInProd)
            | Rotate
            | Undo(None)
            | Disconnect(2)
            | Join
            | Network(Fault::Delay) => Reach::Core,
            Report(_)
            | Pause(1 | 3)
            | Disconnect(1 | 3)
            | CloseWindow(0 | 1 | 3)
            | Relabel(1 | 3)
            | Move(0 | 1 | 3)
            | LoseWork(1 | 3)
            | FallSick(1 | 3) => Reach::Fine,
            _ => Reach::Wide,
        }
    }
}

impl Budget {
    pub(super) fn allows(self, step: Step) -> bool {
        step.reach() <= self.reach
            && match step.cost() {
                Cost::Free => true,
                Cost::Command => self.commands > 0,
                Cost::Disturbance => self.disturbances > 0,
            }
    }

    pub(super) const fn spend(&mut self, step: Step) {
        match step.cost() {
            Cost::Free => {}
            Cost::Command => self.commands -= 1,
            Cost::Disturbance => self.disturbances -= 1,
        }
    }
}
