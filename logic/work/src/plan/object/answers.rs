//! What a plan makes of the answers to its questions and steps.

use serde_json::Value;

use super::state::{MAX_CONFLICTS, MAX_PATCHES, ObjectPlan, Phase, Rejection, Written};
use crate::apply::runs::{Ended, asks_for_recreation};
use crate::plan::goal::{Content, Peers, Want};
use crate::plan::step::Step;
use crate::removal::{Cause, Removal};

impl ObjectPlan {
    /// Takes the live object. One that `is_complete` by its rules is not written, since that could rerun it.
    pub fn read(&mut self, live: Option<Value>, is_complete: bool) {
        (self.live, self.answers.is_read) = (live, true);
        (self.answers.peers, self.answers.removal) = (None, None);
        if is_complete && self.phase != Phase::Applied {
            self.phase = Phase::Left;
        }
    }

    /// Takes the result of the run as it was recorded.
    pub fn recorded(&mut self, ended: Ended) {
        (self.past.ended, self.ended) = (Some(ended.clone()), Some(ended));
    }

    /// Takes the other owners.
    pub fn shared_with(&mut self, peers: Peers) {
        self.answers.peers = Some(peers);
    }

    /// Takes the names of the claims that need the Secret.
    pub fn locks(&mut self, claims: Vec<String>) {
        self.answers.locked = Some(claims);
    }

    /// Takes the decision about the deletion.
    pub fn judged(&mut self, removal: Removal) {
        self.answers.removal = Some(removal);
    }

    /// Takes the object as a step has left it, and the server's warnings.
    pub fn stored(&mut self, step: &Step, stored: Option<Value>, warnings: String) {
        match step {
            Step::Try(_) => return self.tried(),
            // The key has yet to be compared with its manifest.
            Step::Create(write) if self.restores_key(write) => {
                (self.phase, self.written) = (Phase::Comparing, Some(Written::default()));
            }
            Step::Create(_) | Step::Update(_) => {
                let deleted = self.answers.deleted.take();
                // A restored key is still new, and gets back the annotations that an apply removes.
                let is_restored = self.written.as_ref().is_some_and(|it| it.before.is_none());
                self.written = Some(Written {
                    is_recreated: deleted.is_some(),
                    before: deleted.or(self.live.take().filter(|_| !is_restored)),
                    warnings,
                });
                (self.phase, self.past.normalized) = (Phase::Applied, None);
                self.answers.removal = None;
            }
            Step::Delete(_) => {
                self.is_contended |= self.prevails();
                self.answers.deleted = self.live.take();
                self.answers.removal = Some(Removal::Wait(None));
            }
            _ => self.answers.patches += 1,
        }
        self.live = stored;
    }

    fn tried(&mut self) {
        if let Phase::Replacing { is_tried, .. } = &mut self.phase {
            *is_tried = true;
        }
    }

    /// Goes on without the write of the content, which would destroy something.
    pub fn withhold(&mut self, why: String) {
        (self.phase, self.withheld) = (Phase::Left, Some(why));
    }

    /// Goes on without a step, as a dry run does.
    pub fn skipped(&mut self, step: &Step) {
        (self.answers.patches, self.answers.has_skipped) = (MAX_PATCHES, true);
        if let Step::Delete(permit) = step {
            self.answers.removal = Some(Removal::Wait(None));
            if permit.cause() == Cause::Recreated {
                self.phase = Phase::Left;
                self.written = Some(Written {
                    before: self.live.clone(),
                    is_recreated: true,
                    ..Written::default()
                });
            }
        }
    }

    /// Takes the server's refusal of a step. Returns whether the plan goes on.
    pub fn rejected(&mut self, step: &Step, rejection: Rejection) -> bool {
        let is_forced =
            matches!(&self.goal.want, Want::Content(Content::ServerSide(it)) if it.force());
        let disposal = self.goal.disposal;
        let may_recreate = disposal.to_recreate
            || self.prevails()
            || disposal.to_restore && self.live.as_ref().is_some_and(asks_for_recreation);
        match (step, rejection) {
            // Authorization, quotas and validation reject a create before the name is checked.
            _ if self.phase == Phase::Blind => {
                (self.phase, self.answers.is_read) = (Phase::Comparing, false);
            }
            (Step::Try(_), Rejection::Exists) => self.tried(),
            // The record shows the object's origin until a later pass annotates the object.
            (Step::Annotate(_), _) if self.phase == Phase::Applied => {
                self.answers.patches = MAX_PATCHES;
            }
            (_, Rejection::Stale | Rejection::Exists) if self.answers.conflicts < MAX_CONFLICTS => {
                self.answers.conflicts += 1;
                self.answers.is_read = false;
            }
            (Step::Update(write), Rejection::OwnFields) if !write.force => {
                self.phase = Phase::Forcing { overwrites: false };
            }
            (Step::Update(write), Rejection::ForeignFields) if !write.force && is_forced => {
                self.phase = Phase::Forcing { overwrites: true };
            }
            (Step::Update(_), Rejection::Immutable(change)) if may_recreate => {
                let is_tried = false;
                self.phase = Phase::Replacing { change, is_tried };
            }
            _ => return false,
        }
        true
    }
}
