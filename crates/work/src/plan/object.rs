//! Plans the steps that bring one object to what its work wants.
//!
//! Call [`ObjectPlan::next`], tell the plan what has come of that, and repeat until it is done.

use serde_json::{Value, json};

use super::step::{Step, Write, metadata_patch};
use super::wish::{Content, Last, Past, Peers, Want, Wish};
use crate::adoption;
use crate::apply::runs::{self, Ended, has_finished};
use crate::apply::server_side::{
    IgnoreFieldsError, Intent, IntentPlan, add_owner, keep_values, require_uid,
};
use crate::apply::sharing::Sharing;
use crate::apply::{ApplyError, Desired, Digest, UpdatePlan, plan_update};
use crate::manifest::ParsedManifest;
use crate::ownership::{OwnerChange, is_record, references_of};
use crate::protection::{OVERWRITTEN_ANNOTATION, Policy, is_intact};
use crate::removal::{Cause, Keep, Removal};

/// How often a plan starts over because another writer was faster.
const MAX_CONFLICTS: u8 = 3;
/// The most patches of the metadata in one plan. A webhook may undo each.
const MAX_PATCHES: u8 = 10;

/// What a plan needs next.
#[derive(Debug, PartialEq)]
pub enum Next {
    /// The object: [`ObjectPlan::read`].
    Read,
    /// Its other owners: [`ObjectPlan::shared_with`].
    Peers,
    /// The decision whether it may be deleted: [`ObjectPlan::judged`].
    Judge(Cause),
    /// That the result of its run is stored, before the object may go.
    Record(Ended),
    /// A write: [`ObjectPlan::stored`], [`ObjectPlan::skipped`] or [`ObjectPlan::rejected`].
    Step(Step),
    /// Nothing before the earlier object of this name has gone.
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
    /// The object before it.
    pub before: Option<Value>,
    /// Whether that was deleted for it.
    pub is_recreated: bool,
    /// The server's warnings.
    pub warnings: String,
}

/// How far the content is.
#[derive(Debug, Default, PartialEq)]
enum Phase {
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
    pub wish: Wish,
    /// What is known of earlier passes.
    pub past: Past,
    /// The object as it was last seen, if it exists.
    pub live: Option<Value>,
    /// The write of its content, if there was one.
    pub written: Option<Written>,
    /// The result of its run, if that has finished.
    pub ended: Option<Ended>,
    phase: Phase,
    answers: Answers,
}

/// What a plan has been told.
#[derive(Debug, Default)]
struct Answers {
    is_read: bool,
    peers: Option<Peers>,
    removal: Option<Removal>,
    /// The object that was deleted, and its successor if that keeps what others have added.
    deleted: Option<Value>,
    successor: Option<Value>,
    conflicts: u8,
    patches: u8,
    has_skipped: bool,
}

fn is_terminating(live: &Value) -> bool {
    live["metadata"]["deletionTimestamp"].is_string()
}

fn mark(live: &Value, marks: &Value) -> Step {
    Step::Mark(json!({"metadata": {"uid": live["metadata"]["uid"], "annotations": marks}}))
}

impl ObjectPlan {
    /// Starts a plan. An object that `is_expected_new` is created without a read where that is safe.
    pub fn new(wish: Wish, mut past: Past, is_expected_new: bool) -> Self {
        // Another try of a run is not the repair of drift.
        past.last.take_if(|_| past.ended.is_some());
        let is_blind = is_expected_new
            && wish.run.is_none()
            && matches!(&wish.want, Want::Content(it) if it.manager().is_none());
        Self {
            wish,
            past,
            live: None,
            written: None,
            ended: None,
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
        matches!(&self.wish.want, Want::Content(Content::ServerSide(it)) if it.is_costly())
    }

    /// Returns whether [`Self::live`] says what is on the cluster.
    pub fn has_read(&self) -> bool {
        self.answers.is_read && self.phase != Phase::Blind
    }

    /// Returns whether the manifest counts as applied even if a further step fails.
    pub fn is_only_tidying(&self) -> bool {
        self.has_read() && (!matches!(self.wish.want, Want::Content(_)) || self.ended.is_some())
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
        if matches!(self.wish.want, Want::Nothing) {
            return Ok(Next::Done);
        }
        if !matches!(self.phase, Phase::Applied | Phase::Left) {
            if let (Some(manifest), Some(live)) = (&self.wish.guarded, live) {
                adoption::check(&adoption::policy(&self.wish.labels), manifest, live)?;
            }
            if let Some(next) = self.clear_earlier_run(live) {
                return Ok(next);
            }
            if let Some(next) = self.write_content(live)? {
                return Ok(next);
            }
        }
        if let (Some(run), Some(live), None) = (&self.wish.run, live, &self.ended)
            && !matches!(self.wish.want, Want::Absence)
        {
            self.ended = run.ended(live, self.past.generation);
        }
        if let Some(ended) = self.ended.clone().filter(|_| self.ended != self.past.ended) {
            self.past.ended = Some(ended.clone());
            return Ok(Next::Record(ended));
        }
        Ok(live.and_then(|it| self.tidy(it)).unwrap_or(Next::Done))
    }

    /// Takes an object over from another record of the application, in that one's place.
    fn inherit(&self, live: &Value) -> Option<Step> {
        let (records, own) = (&self.wish.records, self.wish.record().reference());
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
        let run = self.wish.run.as_ref()?;
        if matches!(self.wish.want, Want::Absence) {
            self.ended.clone_from(&self.past.ended);
            return None;
        }
        let next = run.next(self.past.ended.as_ref(), live, self.past.generation);
        if let runs::Next::Done(ended) = next {
            (self.ended, self.phase) = (Some(ended), Phase::Left);
            return None;
        }
        let live = live.filter(|_| matches!(self.wish.want, Want::Content(_)))?;
        if (next != runs::Next::Apply || has_finished(live))
            && let Some(step) = Step::let_go(live).and_then(|it| self.patch(it))
        {
            return Some(Next::Step(step));
        }
        match next {
            runs::Next::Wait => Some(Next::Wait),
            // If it has to stay, the write reports whatever cannot be changed.
            runs::Next::Restart => self.make_room(live).ok(),
            runs::Next::Apply | runs::Next::Done(_) => None,
        }
    }

    /// Returns the way to the deletion of an object that is created again, or why it stays.
    fn make_room(&self, live: &Value) -> Result<Next, Keep> {
        Ok(match &self.answers.removal {
            _ if self.answers.deleted.is_some() => Next::Wait,
            None => Next::Judge(Cause::Recreated),
            Some(Removal::Release(why, _)) => return Err(why.clone()),
            Some(removal) => match (Step::let_go(live).and_then(|it| self.patch(it)), removal) {
                (Some(step), _) => Next::Step(step),
                (None, Removal::Delete(permit)) => Next::Step(Step::Delete(permit.clone())),
                (None, _) => Next::Wait,
            },
        })
    }

    /// Returns what the content needs, or `None` once it is applied or left.
    fn write_content(&mut self, live: Option<&Value>) -> Result<Option<Next>, Failure> {
        let (Want::Content(content), false) = (&self.wish.want, self.phase == Phase::Left) else {
            self.phase = Phase::Left;
            return Ok(None);
        };
        let Some(live) = live else {
            let successor = self.answers.successor.clone().map(Write::plain);
            let step = successor.map(Step::Create);
            let step = step.map_or_else(|| self.content_step(content, None), |it| Ok(Some(it)))?;
            return Ok(step.map(Next::Step));
        };
        if let Phase::Replacing { change, is_tried } = &self.phase {
            // The name is checked last, so this finds what else is wrong while the object exists.
            if !is_tried {
                return Ok(Some(Next::Step(Step::Try(content.manifest()))));
            }
            let change = change.clone();
            let kept = |why| Failure::Kept { why, change };
            return self.make_room(live).map(Some).map_err(kept);
        }
        if let Some(step) = self.marks(live, false) {
            return Ok(Some(Next::Step(step)));
        }
        let is_normalized = |it: &Digest| *it == content.fingerprint(live);
        if matches!(content, Content::CreateOnly(_))
            || self.past.normalized.as_ref().is_some_and(is_normalized)
        {
            self.phase = Phase::Left;
            return Ok(None);
        }
        let Some(step) = self.content_step(content, Some(live))? else {
            (self.phase, self.past.normalized) = (Phase::Applied, None);
            return Ok(None);
        };
        let Some(peers) = &self.answers.peers else {
            return Ok(Some(Next::Peers));
        };
        let may_write = self.peers_allow(peers, content, live);
        // In a conflict, so that the object stays if the other set lets go of it. With a sibling,
        // because that takes our write for drift until it sees a second owner.
        if (may_write.is_err() || peers.has_sibling)
            && let Some(step) = self.own(live)
        {
            return Ok(Some(Next::Step(step)));
        }
        match step {
            _ if !may_write? => self.phase = Phase::Left,
            Step::Create(successor) => {
                self.answers.successor = Some(successor.object);
                let (change, is_tried) = ("the change is immutable".to_owned(), true);
                self.phase = Phase::Replacing { change, is_tried };
                return self.write_content(Some(live));
            }
            step => return Ok(Some(Next::Step(step))),
        }
        Ok(None)
    }

    /// Compares the content. To create an object that exists means to replace it.
    fn content_step(
        &self,
        content: &Content,
        live: Option<&Value>,
    ) -> Result<Option<Step>, Failure> {
        let desired = match content {
            Content::Update(desired) | Content::CreateOnly(desired) => desired,
            Content::ServerSide(intent) => return self.apply_step(intent, live),
        };
        Ok(
            match plan_update(desired, live, &self.wish.owner, self.past.history()) {
                UpdatePlan::Unchanged => None,
                UpdatePlan::Replace(it) => Some(Step::Update(Write::plain(it))),
                UpdatePlan::Create(it) | UpdatePlan::Recreate(it) => {
                    Some(Step::Create(Write::plain(it)))
                }
            },
        )
    }

    fn apply_step(&self, intent: &Intent, live: Option<&Value>) -> Result<Option<Step>, Failure> {
        let last = self.past.intent().filter(|_| self.answers.patches == 0);
        let plan = intent.plan(live, last)?;
        // Even if the applied fields match, another strategy may have added some in the meantime.
        let is_first_pass = self.past.intent().is_none() && !self.past.is_applied;
        if let Some(live) = live.filter(|_| is_first_pass || plan != IntentPlan::Unchanged)
            && let Some(step) = self.prepare(intent, live)
        {
            return Ok(Some(step));
        }
        let IntentPlan::Apply(mut object) = plan else {
            return Ok(None);
        };
        if let Some(deleted) = &self.answers.deleted {
            keep_values(&mut object, deleted);
        }
        let write = |object, force| Write {
            object,
            manager: Some(intent.manager().to_owned()),
            force,
        };
        let Some(live) = live else {
            add_owner(&mut object, &self.wish.owner);
            return Ok(Some(Step::Create(write(object, intent.force()))));
        };
        // The apply would only show its effect after the preparation, which a dry run skips.
        if let Some(object) = self
            .answers
            .has_skipped
            .then(|| intent.prediction(live))
            .flatten()
        {
            return Ok(Some(Step::Update(Write::plain(object))));
        }
        require_uid(&mut object, live);
        let force =
            matches!(self.phase, Phase::Forcing { .. }) || intent.force() && !is_intact(live);
        Ok(Some(Step::Update(write(object, force))))
    }

    /// Returns the step that sorts out who owns which field.
    fn prepare(&self, intent: &Intent, live: &Value) -> Option<Step> {
        // A value that is replaced cannot be given back, so the object has to know first.
        if is_intact(live) && self.phase == (Phase::Forcing { overwrites: true })
            || intent.overwrites(live)
        {
            return self.patch(mark(live, &json!({OVERWRITTEN_ANNOTATION: "true"})));
        }
        let references = references_of(live);
        let records = references.iter().filter(|it| is_record(it));
        let (ours, others): (Vec<_>, Vec<_>) =
            records.partition(|it| it.name == self.wish.record().name);
        let is_ours_alone = others.is_empty() && (self.past.was_ours || !ours.is_empty());
        let patch = intent.preparation(live, is_ours_alone);
        (patch.and_then(|it| self.patch(Step::Own(it)))).or_else(|| self.free_owner(intent, live))
    }

    /// Keeps the next apply from removing the owner reference.
    fn free_owner(&self, intent: &Intent, live: &Value) -> Option<Step> {
        let fields = intent.release_owner(live, &self.wish.owner)?;
        self.patch(Step::Own(metadata_patch(live, "managedFields", &fields)))
    }

    /// Returns whether a write would leave the other owners' manifests intact, or prevails over them.
    fn peers_allow(&self, peers: &Peers, content: &Content, live: &Value) -> Result<bool, Failure> {
        // One of the two is about to hand the object over, and they may have different revisions.
        if peers.has_sibling && self.past.is_repeat(&self.wish.want) {
            return Ok(false);
        }
        for (set, rival) in &peers.rivals {
            let (object, namespaced) = (content.manifest(), !self.wish.meta.namespace.is_empty());
            let ours = Desired::new(ParsedManifest { ordinal: 0, object }, namespaced)?;
            match rival.judge(&ours, live) {
                Sharing::Write => {}
                Sharing::Leave => return Ok(false),
                Sharing::Conflict(field) => {
                    let set = set.clone();
                    return Err(Failure::Conflict { set, field });
                }
            }
        }
        Ok(true)
    }

    /// Returns what an object needs besides its content.
    fn tidy(&self, live: &Value) -> Option<Next> {
        let Wish { want, run, .. } = &self.wish;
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
            .or_else(|| self.marks(live, true).filter(|_| is_new))
            .or_else(|| self.patch(Step::let_go(live).filter(|_| !is_held)?));
        let has_failed = self.ended.as_ref().is_some_and(|it| it.failure().is_some());
        let goes = matches!(want, Want::Absence) || has_failed && self.wish.disposal.on_failure;
        step.map(Next::Step).or(match &self.answers.removal {
            _ if !goes || is_terminating(live) || !self.wish.record().owns(live) => None,
            None => Some(Next::Judge(Cause::HookFinished)),
            Some(Removal::Delete(permit)) => Some(Next::Step(Step::Delete(permit.clone()))),
            Some(_) => None,
        })
    }

    fn own(&self, live: &Value) -> Option<Step> {
        let references = self.wish.owner.merge(&references_of(live))?;
        self.patch(Step::Own(metadata_patch(
            live,
            "ownerReferences",
            &references,
        )))
    }

    /// Returns the step that sets the marks an object lacks. An orphan needs none but the first.
    fn marks(&self, live: &Value, is_new: bool) -> Option<Step> {
        if !is_new && matches!(self.wish.owner, OwnerChange::Disown(_)) {
            return None;
        }
        let marks = Policy::of(&self.wish.labels).marks(self.wish.id(), live, is_new);
        self.patch(
            Some(marks)
                .filter(|it| !it.is_empty())
                .map(|it| mark(live, &it.into()))?,
        )
    }

    fn patch(&self, step: Step) -> Option<Step> {
        (self.answers.patches < MAX_PATCHES).then_some(step)
    }

    /// Takes the object. One that `is_complete` by its rules is not written, which could undo that.
    pub fn read(&mut self, live: Option<Value>, is_complete: bool) {
        (self.live, self.answers.is_read) = (live, true);
        (self.answers.peers, self.answers.removal) = (None, None);
        if is_complete && self.phase != Phase::Applied {
            self.phase = Phase::Left;
        }
    }

    /// Takes the other owners.
    pub fn shared_with(&mut self, peers: Peers) {
        self.answers.peers = Some(peers);
    }

    /// Takes the decision about the deletion.
    pub fn judged(&mut self, removal: Removal) {
        self.answers.removal = Some(removal);
    }

    /// Takes the object as a step has left it, and the server's warnings.
    pub fn stored(&mut self, step: &Step, stored: Option<Value>, warnings: String) {
        match step {
            Step::Try(_) => return self.tried(),
            Step::Create(_) | Step::Update(_) => {
                let deleted = self.answers.deleted.take();
                self.written = Some(Written {
                    is_recreated: deleted.is_some(),
                    before: deleted.or(self.live.take()),
                    warnings,
                });
                (self.phase, self.past.normalized) = (Phase::Applied, None);
                self.answers.removal = None;
            }
            Step::Delete(_) => {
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
            matches!(&self.wish.want, Want::Content(Content::ServerSide(it)) if it.force());
        match (step, rejection) {
            // Authorization, quotas and validation reject a create before the name is checked.
            _ if self.phase == Phase::Blind => {
                (self.phase, self.answers.is_read) = (Phase::Comparing, false);
            }
            (Step::Try(_), Rejection::Exists) => self.tried(),
            // Until a later pass succeeds in this, the record says the same.
            (Step::Mark(_), _) if self.phase == Phase::Applied => {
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
            (Step::Update(_), Rejection::Immutable(change)) if self.wish.disposal.to_recreate => {
                let is_tried = false;
                self.phase = Phase::Replacing { change, is_tried };
            }
            _ => return false,
        }
        true
    }

    /// Describes the fields that people have added to the object, and that no apply removes.
    pub fn additions(&self) -> Option<String> {
        match &self.wish.want {
            Want::Content(Content::ServerSide(intent)) => intent.additions(self.live.as_ref()?),
            _ => None,
        }
    }

    /// Returns what to remember of the apply, and the object's fingerprint if the server has stored
    /// it differently from the manifest.
    pub fn memo(&self) -> (Option<Last>, Option<Digest>) {
        let (Want::Content(content), Some(live), Phase::Applied) =
            (&self.wish.want, &self.live, &self.phase)
        else {
            return (self.past.last.clone(), self.past.normalized.clone());
        };
        // More users can read a record than a Secret, and could test guesses against a digest.
        let is_normalized = self.written.is_some()
            && (self.wish.id().group, self.wish.id().resource) != ("", "secrets")
            && content.differs_from(live, &self.wish.owner);
        (
            content.applied(live),
            is_normalized.then(|| content.fingerprint(live)),
        )
    }
}

impl Written {
    /// Returns whether the object is a new one.
    pub const fn is_creation(&self) -> bool {
        self.before.is_none() || self.is_recreated
    }
}
