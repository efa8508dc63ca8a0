//! Plans the steps that bring one object to what its work wants.
//!
//! Call [`ObjectPlan::next`], tell the plan what has come of that, and repeat until it is done.

mod answers;
mod content;
mod foreign;
mod key;
mod sharers;
mod state;

use serde_json::Value;

use self::state::{Answers, Phase, is_terminating};
pub use self::state::{Failure, Next, ObjectPlan, Rejection, Written};
use super::goal::{Content, Goal, Last, Past, Want};
use super::hook;
use super::step::{Step, metadata_patch};
use crate::adoption;
use crate::apply::Digest;
use crate::apply::runs::{self, has_finished};
use crate::ownership::{is_record, references_of};
use crate::protection::{Origin, Policy};
use crate::removal::{Cause, Removal};

impl ObjectPlan {
    /// Starts a plan. An object that `is_expected_new` is created without a read where that is safe.
    pub fn new(goal: Goal, mut past: Past, is_expected_new: bool) -> Self {
        // Another try of a run is not the repair of drift.
        past.last.take_if(|_| past.ended.is_some());
        let is_blind = is_expected_new
            && goal.run.is_none()
            && goal.occasion.is_none()
            && matches!(&goal.want, Want::Content(it) if it.manager().is_none());
        Self {
            goal,
            past,
            live: None,
            written: None,
            ended: None,
            withheld: None,
            is_contended: false,
            phase: if is_blind {
                Phase::Blind
            } else {
                Phase::Comparing
            },
            answers: Answers {
                is_read: is_blind,
                ..Answers::default()
            },
        }
    }

    /// Returns whether [`Self::next`] may take up to a second.
    pub fn is_costly(&self) -> bool {
        matches!(&self.goal.want, Want::Content(Content::ServerSide(it)) if it.is_costly())
    }

    /// Returns whether [`Self::live`] says what is on the cluster.
    pub fn has_read(&self) -> bool {
        self.answers.is_read && self.phase != Phase::Blind
    }

    /// Returns whether the manifest counts as applied even if a further step fails.
    pub fn is_only_tidying(&self) -> bool {
        self.has_read() && (!matches!(self.goal.want, Want::Content(_)) || self.ended.is_some())
    }

    /// Decides what is needed next.
    ///
    /// # Errors
    ///
    /// Fails if the object cannot be brought to what is wanted.
    #[allow(clippy::should_implement_trait, reason = "each item needs an answer")]
    pub fn next(&mut self) -> Result<Next, Failure> {
        if !self.answers.is_read {
            return Ok(Next::Read);
        }
        let live = self.live.take();
        let next = self.decide(live.as_ref());
        self.live = live;
        next
    }

    fn decide(&mut self, live: Option<&Value>) -> Result<Next, Failure> {
        if let Some(step) = live.and_then(|it| self.inherit(it)) {
            return Ok(Next::Step(step));
        }
        if matches!(self.goal.want, Want::Nothing) {
            return Ok(Next::Done);
        }
        if !matches!(self.phase, Phase::Applied | Phase::Left) {
            if live.is_some_and(|it| self.is_foreign_run(it)) {
                return Err(adoption::Refusal::Hook.into());
            }
            if let (Some(manifest), Some(live)) = (&self.goal.guarded, live) {
                adoption::check(&adoption::policy(&self.goal.labels), manifest, live)?;
                self.spare_values(manifest, live)?;
            }
            if let Some(next) = self.clear_earlier_run(live) {
                return Ok(next);
            }
            if let Some(next) = self.write_content(live)? {
                return Ok(next);
            }
        }
        if let (Some(run), Some(live), None) = (&self.goal.run, live, &self.ended)
            && !matches!(self.goal.want, Want::Absence)
        {
            self.ended = run.ended(live, self.past.generation);
        }
        if let Some(ended) = self.ended.clone().filter(|_| self.ended != self.past.ended) {
            self.past.ended = Some(ended.clone());
            return Ok(Next::Record(ended));
        }
        Ok(live.and_then(|it| self.tidy(it)).unwrap_or(Next::Done))
    }

    /// Returns whether a hook that has yet to run finds someone else's Job or Pod under its name.
    fn is_foreign_run(&self, live: &Value) -> bool {
        let (Some(run), Want::Content(_)) = (&self.goal.run, &self.goal.want) else {
            return false;
        };
        let next = run.next(self.past.ended.as_ref(), Some(live), self.past.generation);
        run.is_hook()
            && next == runs::Next::Restart
            && Policy::of(&self.goal.labels).origin(self.goal.id(), live) == Some(Origin::Adopted)
    }

    /// Moves an object to this record from another record of the application, at the same position
    /// among its owner references.
    fn inherit(&self, live: &Value) -> Option<Step> {
        let (records, own) = (&self.goal.records, self.goal.record().reference());
        if records.len() < 2 {
            return None;
        }
        let mut references = references_of(live);
        let is_sibling = |name: &String| *name != own.name && records.contains(name);
        let at = references
            .iter()
            .position(|it| is_record(it) && is_sibling(&it.name))?;
        if references.iter().any(|it| it.name == own.name) {
            references.remove(at);
        } else {
            references[at] = own;
        }
        self.patch(Step::Own(metadata_patch(
            live,
            "ownerReferences",
            &references,
        )))
    }

    /// Finds out whether this manifest has run, and gets an earlier run out of its way.
    fn clear_earlier_run(&mut self, live: Option<&Value>) -> Option<Next> {
        if let (Some(occasion), Some(live), Want::Content(_)) =
            (&self.goal.occasion, live, &self.goal.want)
            && !self.past.is_applied
            && !runs::has_occasion(live, occasion)
        {
            return self.make_room(live).ok();
        }
        let run = self.goal.run.as_ref()?;
        if matches!(self.goal.want, Want::Absence) {
            self.ended.clone_from(&self.past.ended);
            return None;
        }
        let next = run.next(self.past.ended.as_ref(), live, self.past.generation);
        if let runs::Next::Done(ended) = next {
            (self.ended, self.phase) = (Some(ended), Phase::Left);
            return None;
        }
        let live = live.filter(|_| matches!(self.goal.want, Want::Content(_)))?;
        if (next != runs::Next::Apply || has_finished(live))
            && let Some(step) = Step::let_go(live).and_then(|it| self.patch(it))
        {
            return Some(Next::Step(step));
        }
        match next {
            runs::Next::Wait => Some(Next::Wait),
            // If the earlier run may not be deleted, the write reports the fields that cannot be changed.
            runs::Next::Restart => self.make_room(live).ok(),
            runs::Next::Apply | runs::Next::Done(_) => None,
        }
    }

    /// Returns what an object needs besides its content.
    fn tidy(&self, live: &Value) -> Option<Next> {
        let Goal { want, run, .. } = &self.goal;
        // The Job may be another work's later run, which needs its finalizer for its own result.
        if let (Some(run), Want::Content(_), Some(_)) = (run, want, &self.ended)
            && self.phase == Phase::Left
            && !matches!(
                run.next(None, Some(live), self.past.generation),
                runs::Next::Done(_)
            )
        {
            return None;
        }
        let is_new = self.written.as_ref().is_some_and(Written::is_creation);
        let is_owned = match want {
            Want::Absence => false,
            Want::Heir => references_of(live).iter().any(is_record),
            _ => self.phase == Phase::Applied || !is_terminating(live),
        };
        let is_held = match want {
            Want::Absence | Want::Heir => false,
            _ => run.is_none() || self.ended.is_none() && !is_terminating(live),
        };
        let step = (is_owned.then(|| self.own(live)).flatten())
            .or_else(|| match want {
                Want::Content(Content::ServerSide(it)) if self.written.is_some() => {
                    self.prepare(it, live)
                }
                Want::Content(Content::ServerSide(it)) => self.free_owner(it, live),
                _ => None,
            })
            .or_else(|| self.annotation_step(live, true).filter(|_| is_new))
            .or_else(|| self.patch(Step::let_go(live).filter(|_| !is_held)?));
        let has_failed = self.ended.as_ref().is_some_and(|it| it.failure().is_some());
        let goes = match want {
            Want::Absence => true,
            // The next release can arrive before a pass has seen the end of this run.
            Want::Heir => hook::has_served(live),
            _ => has_failed && self.goal.disposal.on_failure,
        };
        step.map(Next::Step).or(match &self.answers.removal {
            _ if !goes || is_terminating(live) || !self.goal.record().owns(live) => None,
            None => Some(Next::Judge(Cause::HookFinished)),
            Some(Removal::Delete(permit)) => Some(Next::Step(Step::Delete(permit.clone()))),
            Some(_) => None,
        })
    }

    /// Describes the fields that people have added to the object, and that no apply removes.
    pub fn additions(&self) -> Option<String> {
        match &self.goal.want {
            Want::Content(Content::ServerSide(intent)) => intent.additions(self.live.as_ref()?),
            _ => None,
        }
    }

    /// Returns what to remember of the apply, and the object's fingerprint if the server has stored
    /// it differently from the manifest.
    pub fn memo(&self) -> (Option<Last>, Option<Digest>) {
        // The right content depends on the other sets, which may leave, so nothing is remembered.
        if self.is_contended || !self.joint_manifests().is_empty() {
            return (None, None);
        }
        let (Want::Content(content), Some(live), Phase::Applied) =
            (&self.goal.want, &self.live, &self.phase)
        else {
            return (self.past.last.clone(), self.past.normalized.clone());
        };
        // More users can read a record than a Secret, and could test guesses against a digest.
        let is_normalized = self.written.is_some()
            && (self.goal.id().group, self.goal.id().resource) != ("", "secrets")
            && content.differs_from(live, &self.goal.owner);
        (
            content.applied(live),
            is_normalized.then(|| content.fingerprint(live)),
        )
    }
}
