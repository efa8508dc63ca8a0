//! Histories whose judgement is known, so that each rule is seen to accept and to reject.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::history::{Ending, Event, Health};
use super::inputs::Inputs;
use super::outcomes::{all_catch_up, none_stays_broken};
use super::rules::judge;
use super::shape::{ClusterId, LAST, Shape};
use super::status::Status;
use super::step::{LOSE_RECORD, Step};
use super::version::{Pods, Version, bad, good};

/// A history that is being written.
#[derive(Clone)]
struct Example {
    shape: Shape,
    spec: Option<Version>,
    events: Vec<Event>,
}

impl Example {
    /// Returns a fleet in which the versions 1 and 2 have been complete.
    fn new(shape: Shape) -> Self {
        let empty = Self {
            shape,
            spec: None,
            events: Vec::new(),
        };
        [good(1), good(2)].into_iter().fold(empty, |all, version| {
            let begun = all.step(Step::Apply(version)).step(Step::Approve);
            let done = (1..=LAST).fold(begun, |all, id| all.runs(id, version));
            done.and(Event::Seen(Ending::Complete))
        })
    }

    fn and(&self, event: Event) -> Self {
        let mut longer = self.clone();
        longer.events.push(event);
        longer
    }

    fn step(&self, step: Step) -> Self {
        let spec = step.version().or(self.spec);
        let event = Event::Step {
            step,
            is_accepted: true,
            spec,
        };
        Self {
            spec,
            ..self.and(event)
        }
    }

    fn gets(&self, id: ClusterId, version: Version) -> Self {
        let annotations = Value::Null;
        let pods = Pods {
            version,
            annotations,
        };
        self.and(Event::Got(id, pods))
    }

    fn runs(&self, id: ClusterId, version: Version) -> Self {
        let healthy = Event::Became(id, Health::Healthy);
        self.gets(id, version).and(healthy)
    }

    fn has(&self, id: ClusterId, password: u32, region: u32) -> Self {
        self.and(Event::Configured(id, Inputs { password, region }))
    }

    /// Rotates the password, which then reaches every cluster.
    fn rotated(&self, password: u32) -> Self {
        let begun = self.step(Step::RotatePassword(password));
        (1..=LAST).fold(begun, |all, id| all.has(id, password, 0))
    }

    /// Judges the end of a set that is ready, in which the first so many clusters have a work.
    fn ends(&self, works: ClusterId) -> Result<()> {
        let known = judge(self.shape, &self.events)?;
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let works: BTreeMap<_, _> = (1..=works).map(|id| (format!("c{id}"), good(2))).collect();
        none_stays_broken(&known)?;
        all_catch_up(Status(&status), &known, &works)
    }

    fn passes(&self) -> Result<()> {
        judge(self.shape, &self.events).map(drop)
    }

    fn fails(&self, text: &str) -> Result<()> {
        is_error(self.passes(), text)
    }
}

fn is_error(result: Result<()>, text: &str) -> Result<()> {
    let found = result.err().map(|it| format!("{it:#}"));
    let is_named = found.as_ref().is_some_and(|it| it.contains(text));
    ensure!(is_named, "expected {text:?}, found {found:?}");
    Ok(())
}

pub(super) fn are_judged_rightly() -> Result<()> {
    let begun = Example::new(Shape::CANARY).step(Step::Apply(bad(3)));
    let failing = (begun.gets(1, bad(3))).and(Event::Became(1, Health::Failing));
    failing.gets(1, good(2)).passes()?;
    failing.gets(1, good(1)).fails("has succeeded there")?;
    failing.gets(2, good(1)).fails("was complete")?;
    failing.gets(2, bad(3)).fails("healthy in a canary")?;
    failing.gets(7, good(2)).fails("does not select")?;
    (failing.and(Event::Reverted(1, good(2)))).passes()?;
    (failing.and(Event::Reverted(2, good(2)))).fails("never begun")?;
    (begun.gets(1, bad(3)).gets(1, good(2))).fails("neither failed nor")?;

    let failed = failing.runs(1, good(2)).and(Event::Seen(Ending::Failed));
    failed.step(Step::Retry).gets(1, bad(3)).passes()?;
    for step in [Step::Restart, Step::Apply(bad(3))] {
        failed.step(step).gets(1, bad(3)).fails("has failed")?;
    }

    let third = Step::Apply(good(3));
    let at_gate = Example::new(Shape::MANUAL).step(third).runs(1, good(3));
    at_gate.gets(2, good(3)).fails("not been approved")?;
    (at_gate.and(Event::Migrated(2, good(3)))).fails("not been approved")?;
    at_gate.step(Step::Approve).gets(2, good(3)).passes()?;

    let limited = Example::new(Shape::ONE_GROUP.limited_to(1));
    (limited.step(third).runs(1, good(3)).gets(2, good(3))).passes()?;
    (limited.step(third).gets(1, good(3)).gets(2, good(3))).fails("the limit is 1")?;
    for (hold, text) in [
        (Step::Pause(Some(1)), "paused"),
        (Step::Freeze(None), "frozen"),
        (Step::CloseWindow(1), "window"),
    ] {
        limited
            .step(hold)
            .step(third)
            .gets(1, good(3))
            .fails(text)?;
    }
    refusals_and_lost_works()?;
    passwords_and_values()
}

fn refusals_and_lost_works() -> Result<()> {
    let begun = Example::new(Shape::CANARY).step(Step::Apply(bad(3)));
    let refuse = |it: &Example| it.step(Step::BreakSpec).step(Step::History);
    refuse(&begun).gets(1, bad(3)).fails("refused the spec")?;
    let failing = refuse(&begun.gets(1, bad(3))).and(Event::Became(1, Health::Failing));
    is_error(failing.ends(LAST), "c1 stays broken")?;
    is_error(failing.step(LOSE_RECORD).ends(LAST), "c1 stays broken")?;
    failing.runs(1, good(2)).ends(LAST)?;

    let complete = Example::new(Shape::MANUAL);
    let lost = complete.step(Step::LoseWork(LAST));
    lost.gets(LAST, good(1)).fails("was complete")?;
    is_error(lost.ends(LAST - 1), "c6 has no work")?;
    let ahead = complete.step(Step::Apply(good(3))).runs(1, good(3));
    ahead.step(Step::LoseWork(1)).gets(1, good(2)).passes()
}

fn passwords_and_values() -> Result<()> {
    let complete = Event::Seen(Ending::Complete);
    let installed = Example::new(Shape::CANARY.with_inputs()).rotated(1);
    let installed = installed.and(complete.clone());
    installed.ends(LAST)?;

    let rotated = installed.rotated(2);
    rotated.step(Step::Abort).has(1, 1, 0).passes()?;
    let undone = rotated.and(complete).step(Step::Undo);
    undone.has(1, 1, 0).fails("password 2 was complete")?;
    let unsent = installed.step(Step::RotatePassword(2));
    is_error(unsent.ends(LAST), "c1 lacks its present values")?;

    let moved = installed.step(Step::Move(2, 1));
    is_error(moved.ends(LAST), "c2 lacks its present values")?;
    moved.has(2, 1, 1).ends(LAST)?;
    let paused = installed.step(Step::Pause(Some(2))).step(Step::Move(2, 1));
    paused.has(2, 1, 1).fails("paused")
}
