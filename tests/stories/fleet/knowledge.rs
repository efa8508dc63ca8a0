//! What an observer of the commands and the clusters knows about a fleet.
//!
//! Time is the number of a step. Where the observer cannot know what the hub has seen, each fact
//! errs on the side that allows more.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Ending, Event, Health};
use super::inputs::Inputs;
use super::shape::{ClusterId, LAST, NEWCOMER, Shape};
use super::step::{LOSE_RECORD, Scope, Step};
use super::version::{Pods, Version};

/// When a state has last held.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    /// The step that has begun it, while it holds.
    pub(super) since: Option<usize>,
    ended: Option<usize>,
}

impl Span {
    fn set(&mut self, is_on: bool, step: usize) {
        if is_on {
            self.since.get_or_insert(step);
        } else if self.since.take().is_some() {
            self.ended = Some(step);
        }
    }

    pub(super) const fn is_on(self) -> bool {
        self.since.is_some()
    }

    /// Returns whether it has held in or after a step. The step before counts too, because the hub
    /// may have learned of its end late.
    pub(super) fn has_held_since(self, step: usize) -> bool {
        self.is_on() || self.ended.is_some_and(|it| it + 1 >= step)
    }
}

/// What is known about a version that a user has asked for.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) first_request: usize,
    pub(super) last_request: usize,
    pub(super) healthy_in: BTreeSet<ClusterId>,
    pub(super) is_approved: bool,
    /// The last step in which it has failed in a cluster, or was aborted.
    pub(super) last_fault: Option<usize>,
    /// A release of it has been complete, or was followed by another before it had failed.
    may_be_good: bool,
    /// The set has said that it failed, and no user has asked for it by name since.
    pub(super) is_failed: bool,
}

/// The time during which a cluster had the same pods.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Stay {
    pub(super) pods: Pods,
    pub(super) began: usize,
    /// The request that has brought this version to the cluster.
    pub(super) request: usize,
    pub(super) is_return: bool,
    pub(super) health: Health,
    pub(super) was_healthy: bool,
    pub(super) was_failing: bool,
    /// The set has said that the release was complete, with this cluster in it.
    pub(super) is_final: bool,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) outside: Span,
    pub(super) canary: Span,
    pub(super) paused: Span,
    pub(super) frozen: Span,
    pub(super) closed: Span,
    pub(super) offline: Span,
    pub(super) sick: Span,
    pub(super) stalled: Span,
    /// It holds only in the step that deletes its work.
    pub(super) lost: Span,
    /// The number of the region in its label.
    pub(super) region: u32,
    pub(super) inputs: Option<Inputs>,
    /// The newest password that it has got with a complete release.
    pub(super) final_password: u32,
    pub(super) stays: Vec<Stay>,
    /// Whether it has run a migration since it got its pods.
    pub(super) has_migrated: bool,
}

impl Member {
    pub(super) fn version(&self) -> Option<Version> {
        self.stays.last().map(|it| it.pods.version)
    }

    pub(super) fn has_had(&self, version: Version) -> bool {
        self.stays.iter().any(|it| it.pods.version == version)
    }

    /// The reasons for which a release goes on without it.
    const fn absences(&self) -> [Span; 6] {
        [
            self.outside,
            self.paused,
            self.frozen,
            self.closed,
            self.offline,
            self.lost,
        ]
    }

    pub(super) fn is_absent(&self) -> bool {
        self.absences().into_iter().any(Span::is_on)
    }

    pub(super) fn was_absent_since(&self, step: usize) -> bool {
        self.absences().iter().any(|it| it.has_held_since(step))
    }

    /// Returns whether a release that began in this step cannot be complete without it.
    pub(super) fn is_needed_since(&self, step: usize) -> bool {
        !self.was_absent_since(step) && !self.sick.has_held_since(step)
    }
}

#[derive(Debug)]
pub(super) struct Knowledge {
    pub(super) shape: Shape,
    pub(super) now: usize,
    pub(super) step: Option<Step>,
    /// The version in the set's spec.
    pub(super) spec: Option<Version>,
    pub(super) records: BTreeMap<Version, Record>,
    pub(super) members: BTreeMap<ClusterId, Member>,
    /// Of the whole set.
    pub(super) paused: Span,
    pub(super) frozen: Span,
    pub(super) refused: Span,
    /// The number of the password on the hub.
    pub(super) password: u32,
    /// The last restart or rotation. Each releases the same manifests again.
    pub(super) last_restart: Option<usize>,
    /// The first request of the newest version that was complete, unless an undo has followed.
    pub(super) stable_since: Option<usize>,
    /// Whether the hub must know a complete release to go back to.
    pub(super) has_way_back: bool,
}

impl Knowledge {
    pub(super) fn new(shape: Shape) -> Self {
        let member = |id| {
            let mut member = Member::default();
            member.outside.set(id > LAST, 0);
            member.canary.set(id <= shape.labelled, 0);
            (id, member)
        };
        Self {
            shape,
            now: 0,
            step: None,
            spec: None,
            records: BTreeMap::new(),
            members: (1..=NEWCOMER).map(member).collect(),
            paused: Span::default(),
            frozen: Span::default(),
            refused: Span::default(),
            password: 0,
            last_restart: None,
            stable_since: None,
            has_way_back: false,
        }
    }

    /// Returns the record of the version in the spec.
    pub(super) fn requested(&self) -> Option<&Record> {
        self.records.get(&self.spec?)
    }

    /// Returns whether even a rollback has to wait.
    pub(super) const fn is_halted(&self) -> bool {
        self.paused.is_on() || self.frozen.is_on()
    }

    /// Returns whether the hub may not have begun the release in the spec.
    pub(super) const fn is_suspended(&self) -> bool {
        self.is_halted() || self.refused.is_on()
    }

    /// Returns whether a request explains that a cluster gets these pods. Otherwise it goes back.
    pub(super) fn is_forward(&self, id: ClusterId, pods: &Pods) -> bool {
        let Some(last) = self.members[&id].stays.last() else {
            return true;
        };
        let record = self.records.get(&pods.version);
        let is_restart = pods.is_restarted() && self.last_restart > Some(last.request);
        is_restart || record.is_some_and(|it| it.last_request > last.request)
    }

    pub(super) fn learn(&mut self, event: &Event) {
        match event {
            Event::Step {
                step,
                is_accepted,
                spec,
            } => {
                // A step that only waits separates nothing.
                if !matches!(step, Step::Expect(_) | Step::Mark) {
                    self.now += 1;
                }
                self.step = Some(*step);
                if *is_accepted {
                    self.learn_request(*step, *spec);
                    self.learn_state(*step);
                    self.learn_inputs(*step);
                }
            }
            Event::Got(id, pods) => self.learn_pods(*id, pods),
            Event::Configured(id, inputs) => self.member(*id).inputs = Some(*inputs),
            Event::Became(id, health) => self.learn_health(*id, *health),
            Event::Migrated(id, _) => self.member(*id).has_migrated = true,
            Event::Reverted(..) => {}
            Event::Seen(verdict) => self.learn_verdict(*verdict),
        }
    }

    fn member(&mut self, id: ClusterId) -> &mut Member {
        self.members.entry(id).or_default()
    }

    fn learn_request(&mut self, step: Step, spec: Option<Version>) {
        let (before, now) = (std::mem::replace(&mut self.spec, spec), self.now);
        if step == Step::Abort && self.is_suspended() {
            for record in self.records.values_mut() {
                record.last_fault = Some(now);
            }
        }
        let Some(version) = spec else {
            return;
        };
        let record = self.records.entry(version).or_insert_with(|| Record {
            first_request: now,
            ..Record::default()
        });
        let follows_another = before != spec || self.last_restart >= Some(record.last_request);
        let is_by_name = matches!(step, Step::Retry | Step::UndoTo(_))
            || (step.version().is_some() && follows_another);
        if is_by_name || matches!(step, Step::Undo | Step::Restart | Step::RotatePassword(_)) {
            record.may_be_good |= record.first_request < now && !record.is_failed;
            record.last_request = now;
        }
        record.is_failed &= !is_by_name;
        match step {
            Step::Approve | Step::ApproveRelease(_) => record.is_approved = true,
            Step::Abort => record.last_fault = Some(now),
            Step::Undo | Step::UndoTo(_) | Step::Annotate(_) => {
                self.stable_since = None;
                // With a record that was rebuilt, no cluster goes back alone.
                self.has_way_back &= step == LOSE_RECORD && self.shape.max_failures.is_none();
            }
            Step::Restart | Step::RotatePassword(_) => self.last_restart = Some(now),
            _ => {}
        }
    }

    fn learn_state(&mut self, step: Step) {
        let now = self.now;
        let (span, is_on) = match step {
            Step::Pause(scope) => (self.pause(scope), true),
            Step::Resume(scope) => (self.pause(scope), false),
            Step::Freeze(scope) => (self.freeze(scope), true),
            Step::Unfreeze(scope) => (self.freeze(scope), false),
            Step::BreakSpec => (&mut self.refused, true),
            Step::FixSpec => (&mut self.refused, false),
            Step::LoseWork(id) => {
                self.member(id).lost.set(true, now);
                (&mut self.member(id).lost, false)
            }
            Step::CloseWindow(id) => (&mut self.member(id).closed, true),
            Step::OpenWindow(id) => (&mut self.member(id).closed, false),
            Step::AddCanary(id) => (&mut self.member(id).canary, true),
            Step::RemoveCanary(id) => (&mut self.member(id).canary, false),
            Step::Join(id) => (&mut self.member(id).outside, false),
            Step::Disconnect(id) => (&mut self.member(id).offline, true),
            Step::Reconnect(id) => (&mut self.member(id).offline, false),
            Step::Sicken(id) => (&mut self.member(id).sick, true),
            Step::Heal(id) => (&mut self.member(id).sick, false),
            Step::Stall(id) => (&mut self.member(id).stalled, true),
            Step::EndStall(id) => (&mut self.member(id).stalled, false),
            _ => return,
        };
        span.set(is_on, now);
    }

    fn learn_inputs(&mut self, step: Step) {
        match step {
            Step::RotatePassword(number) => self.password = number,
            Step::Move(id, region) => self.member(id).region = region,
            // Without its record or its history, the hub may not know which release was complete.
            Step::Annotate(_) => {
                for member in self.members.values_mut() {
                    member.final_password = 0;
                }
            }
            _ => {}
        }
    }

    fn pause(&mut self, scope: Scope) -> &mut Span {
        match scope {
            Some(id) => &mut self.member(id).paused,
            None => &mut self.paused,
        }
    }

    fn freeze(&mut self, scope: Scope) -> &mut Span {
        match scope {
            Some(id) => &mut self.member(id).frozen,
            None => &mut self.frozen,
        }
    }

    fn learn_pods(&mut self, id: ClusterId, pods: &Pods) {
        let (is_forward, began) = (self.is_forward(id, pods), self.now);
        let record = self.records.get(&pods.version);
        let requested = record.map_or(0, |it| it.last_request);
        let requested = match self.last_restart {
            Some(restart) if pods.is_restarted() => requested.max(restart),
            _ => requested,
        };
        let member = self.member(id);
        let earlier = member.stays.iter().rfind(|it| it.pods == *pods);
        let request = earlier.filter(|_| !is_forward).map(|it| it.request);
        member.has_migrated = false;
        member.stays.push(Stay {
            pods: pods.clone(),
            began,
            request: request.unwrap_or(requested),
            is_return: !is_forward,
            health: Health::Starting,
            was_healthy: false,
            was_failing: false,
            is_final: false,
        });
    }

    fn learn_health(&mut self, id: ClusterId, health: Health) {
        let now = self.now;
        let Some(stay) = self.member(id).stays.last_mut() else {
            return;
        };
        stay.health = health;
        stay.was_healthy |= health == Health::Healthy;
        stay.was_failing |= health == Health::Failing;
        let version = stay.pods.version;
        let record = self.records.entry(version).or_default();
        match health {
            Health::Healthy => {
                record.healthy_in.insert(id);
                // A first release goes on when its clusters recover.
                record.is_failed &= self
                    .members
                    .values()
                    .flat_map(|it| &it.stays)
                    .any(|it| it.is_final);
            }
            Health::Failing => record.last_fault = Some(now),
            Health::Starting => {}
        }
    }

    /// A status may be about the release before, so a verdict counts only if the clusters explain it.
    fn learn_verdict(&mut self, verdict: Ending) {
        let spec = self.spec.filter(|_| !self.is_suspended());
        let Some(record) = spec.and_then(|it| self.records.get_mut(&it)) else {
            return;
        };
        let since = record.last_request;
        if verdict == Ending::Failed {
            let has_cause = record.last_fault >= Some(since) || self.shape.has_deadline;
            record.is_failed |= has_cause && !record.may_be_good;
            return;
        }
        let needed = self.members.values_mut();
        let needed = needed.filter(|it| it.is_needed_since(since));
        let stays: Option<Vec<_>> = needed.map(|it| it.stays.last_mut()).collect();
        let has_succeeded = |it: &&mut Stay| Some(it.pods.version) == spec && it.was_healthy;
        if let Some(stays) = stays.filter(|all| all.iter().all(has_succeeded)) {
            record.may_be_good = true;
            self.stable_since = Some(record.first_request);
            self.has_way_back = true;
            for stay in stays {
                stay.is_final = true;
            }
            self.learn_final_password(since);
        }
    }

    /// The complete release may be the one before a rotation, unless its clusters have the password.
    fn learn_final_password(&mut self, since: usize) {
        let (password, members) = (self.password, self.members.values_mut());
        let needed: Vec<_> = members.filter(|it| it.is_needed_since(since)).collect();
        let has_it = |it: &&mut Member| it.inputs.is_some_and(|it| it.password == password);
        if needed.iter().all(has_it) {
            for member in needed {
                member.final_password = password;
            }
        }
    }
}
