//! Turns a seed into a plan. Nothing but the seed decides it.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::shape::{ClusterId, DEADLINE, LAST, NEWCOMER, SOAK, Shape};
use super::step::{Expected, KEEP_NO_HISTORY, LOSE_RECORD, Plan, Scope, Step};
use super::version::{Extra, Version, bad, good, hanging};

/// Consecutive seeds take these in turn.
const SHAPES: [Shape; 7] = [
    Shape::CANARY,
    Shape::MANUAL,
    Shape {
        labelled: 2,
        ..Shape::CANARY.limited_to(1)
    },
    Shape::SOAK,
    Shape {
        max_failures: Some("1"),
        ..Shape::ONE_GROUP.limited_to(2)
    },
    Shape {
        has_deadline: true,
        ..Shape::CANARY
    },
    Shape {
        labelled: 2,
        ..Shape::MANUAL.limited_to(2)
    },
];
/// The flag for [`DEADLINE`], and the one that restores the default.
const SHORT_DEADLINE: &str = "--progress-deadline 3s";
const LONG_DEADLINE: &str = "--progress-deadline 10m";

/// How long the hub waits for a change of the set after one of a Secret.
const ROTATION_DELAY: Duration = Duration::from_secs(3);

/// The number of random actions in a plan.
const ACTIONS: usize = 16;
/// Each plan also has each of these once, at a random place, so that a few seeds cover them all.
const EPISODES: [fn(&mut Writer); 5] = [
    Writer::rotate,
    Writer::refuse,
    Writer::relabel,
    Writer::lose_work,
    Writer::freeze,
];
/// More faults at a time would leave no release able to do anything.
const MAX_FAULTS: usize = 3;
/// The clusters that can go offline. Each needs a process.
const UNRELIABLE: [ClusterId; 2] = [1, LAST];

pub(super) fn plan(seed: u64) -> Plan {
    let mut rng = StdRng::seed_from_u64(seed);
    let position = usize::try_from(seed).unwrap_or_default() % SHAPES.len();
    let extra = if rng.random_bool(0.4) {
        Extra::Hooks
    } else {
        Extra::Nothing
    };
    let mut writer = Writer {
        rng,
        plan: Plan::installed(SHAPES[position].with(extra).with_inputs()),
        versions: vec![good(1)],
        repairs: Vec::new(),
    };
    let mut actions = EPISODES.to_vec();
    actions.resize(EPISODES.len() + ACTIONS, Writer::act);
    actions.shuffle(&mut writer.rng);
    for action in actions {
        action(&mut writer);
        // The comparison waits for soaks and deadlines, which other steps should interrupt too.
        let is_compared = writer.plan.steps.last() == Some(&Step::Expect(Expected::Agreement));
        if !is_compared && writer.rng.random_bool(0.4) {
            writer.push(Step::Expect(Expected::Agreement));
        }
    }
    writer.finish()
}

struct Writer {
    rng: StdRng,
    plan: Plan,
    versions: Vec<Version>,
    /// The step that ends each fault that lasts.
    repairs: Vec<Step>,
}

impl Writer {
    fn push(&mut self, step: Step) {
        self.plan.steps.push(step);
    }

    fn next_number(&self) -> u32 {
        self.versions.last().map_or(1, |it| it.number + 1)
    }

    fn act(&mut self) {
        match self.rng.random_range(0..100) {
            0..28 => {
                let qualities = [good, good, good, bad, bad, hanging];
                let version = qualities[self.rng.random_range(0..qualities.len())];
                let version = version(self.next_number());
                self.versions.push(version);
                self.apply(version);
            }
            28..35 => {
                let back = self.rng.random_range(1..=self.versions.len().min(3));
                self.apply(self.versions[self.versions.len() - back]);
            }
            35..55 => self.steer(),
            55 => self.push(KEEP_NO_HISTORY),
            56..58 => self.push(LOSE_RECORD),
            58..60 => self.push(Step::RestartHub),
            60..63 if self.plan.shape.has_deadline => self.push(Step::Sleep(DEADLINE)),
            60..63 => self.push(Step::Sleep(SOAK)),
            63..66 if !self.plan.steps.contains(&Step::Join(NEWCOMER)) => {
                self.push(Step::Join(NEWCOMER));
            }
            roll if (roll >= 88 || self.repairs.len() >= MAX_FAULTS)
                && !self.repairs.is_empty() =>
            {
                let position = self.rng.random_range(0..self.repairs.len());
                let repair = self.repairs.remove(position);
                self.push(repair);
            }
            _ => self.disturb(),
        }
    }

    fn rotate(&mut self) {
        self.push(Step::RotatePassword(2));
        self.push(Step::Sleep(ROTATION_DELAY));
    }

    /// A release fails while the hub refuses the spec. The refusal lasts until the next apply at most.
    fn refuse(&mut self) {
        let version = bad(self.next_number());
        self.versions.push(version);
        self.make_writable(1);
        self.begin(Step::Stall(1), Step::EndStall(1));
        self.apply(version);
        self.begin(Step::BreakSpec, Step::FixSpec);
        self.end(Step::EndStall(1));
        self.push(Step::Expect(Expected::Agreement));
    }

    fn relabel(&mut self) {
        let id = self.cluster();
        self.push(Step::Move(id, 1));
    }

    fn lose_work(&mut self) {
        let id = self.cluster();
        self.make_writable(id);
        self.push(Step::LoseWork(id));
        self.push(Step::Expect(Expected::Printed("deleted")));
    }

    fn freeze(&mut self) {
        let id = self.cluster();
        let scope = self.scope(id);
        if !self.is_frozen() {
            self.begin(Step::Freeze(scope), Step::Unfreeze(scope));
        }
    }

    /// The canary matters most.
    fn cluster(&mut self) -> ClusterId {
        self.rng.random_range(0..=LAST).max(1)
    }

    fn scope(&mut self, id: ClusterId) -> Scope {
        self.rng.random_bool(0.75).then_some(id)
    }

    fn is_frozen(&self) -> bool {
        (self.repairs.iter()).any(|it| matches!(it, Step::Unfreeze(_)))
    }

    /// Begins a fault, unless it lasts already.
    fn begin(&mut self, fault: Step, repair: Step) {
        if !self.repairs.contains(&repair) {
            self.push(fault);
            self.repairs.push(repair);
        }
    }

    /// Ends a fault, if it lasts.
    fn end(&mut self, repair: Step) {
        if self.repairs.contains(&repair) {
            self.repairs.retain(|it| *it != repair);
            self.push(repair);
        }
    }

    /// Ends all that keeps the hub from changing a cluster.
    fn make_writable(&mut self, id: ClusterId) {
        for scope in [None, Some(id)] {
            self.end(Step::Resume(scope));
            self.end(Step::Unfreeze(scope));
        }
        for repair in [Step::FixSpec, Step::OpenWindow(id), Step::Reconnect(id)] {
            self.end(repair);
        }
    }

    fn apply(&mut self, version: Version) {
        self.end(Step::FixSpec);
        let shape = self.plan.shape;
        let flags = if shape.has_deadline {
            SHORT_DEADLINE
        } else {
            ""
        };
        if self.rng.random_bool(0.25) {
            self.push(Step::Follow(version, flags));
        } else {
            self.push(Step::ApplyWith(version, flags));
        }
        if shape.gate == Shape::MANUAL.gate && self.rng.random_bool(0.5) {
            self.push(Step::Approve);
        }
    }

    fn steer(&mut self) {
        let number = self.next_number();
        let step = match self.rng.random_range(0..10) {
            0 | 1 => Step::Undo,
            2 => Step::UndoTo(self.rng.random_range(1..=number)),
            3 | 4 => Step::Abort,
            5 | 6 => Step::Retry,
            7 | 8 => Step::Restart,
            _ => Step::Approve,
        };
        self.push(step);
    }

    fn disturb(&mut self) {
        let id = self.cluster();
        let scope = self.scope(id);
        let [fault, repair] = match self.rng.random_range(0..9) {
            0 if !self.is_frozen() => [Step::Freeze(scope), Step::Unfreeze(scope)],
            0 | 1 => [Step::Pause(scope), Step::Resume(scope)],
            2 => [Step::CloseWindow(id), Step::OpenWindow(id)],
            3 => {
                let id = *UNRELIABLE.choose(&mut self.rng).unwrap_or(&LAST);
                [Step::Disconnect(id), Step::Reconnect(id)]
            }
            4 if id <= self.plan.shape.labelled => [Step::RemoveCanary(id), Step::AddCanary(id)],
            4 => [Step::AddCanary(id), Step::RemoveCanary(id)],
            5 | 6 => [Step::Sicken(id), Step::Heal(id)],
            _ => [Step::Stall(id), Step::EndStall(id)],
        };
        if self.repairs.contains(&repair) {
            return;
        }
        self.begin(fault, repair);
        if let Step::Disconnect(id) = fault
            && self.rng.random_bool(0.5)
        {
            self.push(Step::Expect(Expected::Missed(id)));
        }
    }

    /// A fleet that had stopped working would break no rule, so a good version must still arrive.
    fn finish(self) -> Plan {
        let last = good(self.next_number());
        let ending = [
            Step::Expect(Expected::Agreement),
            Step::ApplyWith(last, LONG_DEADLINE),
        ];
        self.plan.then(self.repairs).then(ending).finished(last)
    }
}
