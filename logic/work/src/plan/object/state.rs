//! What the plan of an object knows, and the steps that all its phases may need.

use serde_json::Value;

use crate::adoption;
use crate::apply::ApplyError;
use crate::apply::runs::Ended;
use crate::apply::server_side::IgnoreFieldsError;
use crate::ownership::{OwnerChange, references_of};
use crate::plan::goal::{Goal, Past, Peers};
use crate::plan::step::{Step, metadata_patch};
use crate::protection::Policy;
use crate::removal::{Cause, Keep, Removal};

/// How often a plan starts over because another writer was faster.
pub(super) const MAX_CONFLICTS: u8 = 3;
/// The most patches of the metadata in one plan. A webhook may undo each.
pub(super) const MAX_PATCHES: u8 = 10;

/// What a plan needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// The object: [`ObjectPlan::read`].
    Read,
    /// Its other owners: [`ObjectPlan::shared_with`].
    Peers,
    /// The claims that it is the key to: [`ObjectPlan::locks`].
    Locked,
    /// The decision whether it may be deleted: [`ObjectPlan::judged`].
    Judge(Cause),
    /// The result of its run must be stored before the object may be deleted.
    Record(Ended),
    /// A write: [`ObjectPlan::stored`], [`ObjectPlan::skipped`] or [`ObjectPlan::rejected`].
    Step(Step),
    /// The earlier object of this name must be gone first.
    Wait,
    /// Nothing.
    Done,
}

/// Why an object cannot be brought to what is wanted.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The manifest contradicts itself.
    #[error(transparent)]
    Prepare(#[from] ApplyError),
    /// The fields to ignore cannot be found.
    #[error(transparent)]
    IgnoreFields(#[from] IgnoreFieldsError),
    /// The object belongs to someone else.
    #[error(transparent)]
    Adoption(#[from] adoption::Refusal),
    /// An earlier owner of the object wants other content.
    #[error("conflict with set {set}, whose manifest for this object differs at {field}")]
    Conflict {
        /// Its set.
        set: String,
        /// The first difference.
        field: String,
    },
    /// The change is immutable, and the object may not be deleted.
    #[error("not recreated, because {why}; give it another name, or delete it yourself: {change}")]
    Kept {
        /// Why it stays.
        why: Keep,
        /// What the server has said.
        change: String,
    },
}

/// Why the server has rejected a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The object has changed since it was read.
    Stale,
    /// It exists.
    Exists,
    /// The apply conflicts only with the agent's earlier updates.
    OwnFields,
    /// It conflicts with other managers.
    ForeignFields,
    /// The change needs a new object. Holds the server's message.
    Immutable(String),
    /// Another reason.
    Other,
}

/// A write of an object's content.
#[derive(Debug, Default)]
pub struct Written {
    /// The object before the write.
    pub before: Option<Value>,
    /// Whether that object was deleted and created again.
    pub is_recreated: bool,
    /// The server's warnings.
    pub warnings: String,
}

/// How far the content is.
#[derive(Debug, Default, PartialEq)]
pub(super) enum Phase {
    /// The object is expected to be new, and is created without a read.
    Blind,
    #[default]
    Comparing,
    /// The server has named conflicts that the apply overrides.
    Forcing { overwrites: bool },
    /// The object has to go first, for this reason. `is_tried` once its successor is known to be valid.
    Replacing { change: String, is_tried: bool },
    /// The object has the manifest's content.
    Applied,
    /// It is left as it is.
    Left,
}

/// The plan of one object in one pass.
#[derive(Debug)]
pub struct ObjectPlan {
    /// What is wanted.
    pub goal: Goal,
    /// What is known of earlier passes.
    pub past: Past,
    /// The object as it was last seen, if it exists.
    pub live: Option<Value>,
    /// The write of its content, if there was one.
    pub written: Option<Written>,
    /// The result of its run, if that has finished.
    pub ended: Option<Ended>,
    /// Why its content was left as it is, if the gate has decided so.
    pub withheld: Option<String>,
    /// Whether it has replaced a team's object. That team's repair may have overwritten it since.
    pub is_contended: bool,
    pub(super) phase: Phase,
    pub(super) answers: Answers,
}

/// The answers that a plan has got.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) is_read: bool,
    pub(super) peers: Option<Peers>,
    pub(super) locked: Option<Vec<String>>,
    pub(super) removal: Option<Removal>,
    /// The object that was deleted to make room for its replacement.
    pub(super) deleted: Option<Value>,
    pub(super) successor: Option<Value>,
    pub(super) conflicts: u8,
    pub(super) patches: u8,
    pub(super) has_skipped: bool,
}

pub(super) fn is_terminating(live: &Value) -> bool {
    live["metadata"]["deletionTimestamp"].is_string()
}

impl ObjectPlan {
    /// Returns what is needed next to delete an object that must be created again, or why it stays.
    pub(super) fn make_room(&self, live: &Value) -> Result<Next, Keep> {
        Ok(match &self.answers.removal {
            _ if self.answers.deleted.is_some() => Next::Wait,
            None => Next::Judge(Cause::Recreated),
            Some(Removal::Release(why, _)) => return Err(why.clone()),
            Some(removal) => match (self.unblock(live), removal) {
                (Some(step), _) => Next::Step(step),
                (None, Removal::Delete(permit)) => Next::Step(Step::Delete(permit.clone())),
                (None, _) => Next::Wait,
            },
        })
    }

    fn unblock(&self, live: &Value) -> Option<Step> {
        let of_team = || Step::without_shipped_finalizers(live).filter(|_| self.prevails());
        self.patch(Step::let_go(live).or_else(of_team)?)
    }

    /// Returns whether all other sets that share the object are teams' sets, which must not fail this
    /// release.
    pub(super) fn prevails(&self) -> bool {
        (self.answers.peers.as_ref()).is_some_and(|it| it.has_inferior && it.rivals.is_empty())
    }

    pub(super) fn own(&self, live: &Value) -> Option<Step> {
        let references = self.goal.owner.merge(&references_of(live))?;
        self.patch(Step::Own(metadata_patch(
            live,
            "ownerReferences",
            &references,
        )))
    }

    /// Returns the step that sets the annotations that an object lacks. An orphan gets them only at creation.
    pub(super) fn annotation_step(&self, live: &Value, is_new: bool) -> Option<Step> {
        if !is_new && matches!(self.goal.owner, OwnerChange::Disown(_)) {
            return None;
        }
        let policy = Policy::of(&self.goal.labels);
        let mut annotations = policy.missing_annotations(self.goal.id(), live, is_new);
        annotations.extend(self.goal.key.claims.missing_annotations(policy, live));
        self.patch(
            Some(annotations)
                .filter(|it| !it.is_empty())
                .map(|it| Step::annotate(live, &it.into()))?,
        )
    }

    pub(super) fn patch(&self, step: Step) -> Option<Step> {
        (self.answers.patches < MAX_PATCHES).then_some(step)
    }
}

impl Written {
    /// Returns whether the object is a new one.
    pub const fn is_creation(&self) -> bool {
        self.before.is_none() || self.is_recreated
    }
}
