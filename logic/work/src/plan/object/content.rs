//! The steps that write the content of an object.

use serde_json::{Value, json};

use super::key::KeyRuling;
use super::state::{Failure, Next, ObjectPlan, Phase};
use crate::apply::server_side::{Intent, IntentPlan, add_owner, keep_values, require_uid};
use crate::apply::sharing::Sharing;
use crate::apply::{Desired, Digest, UpdatePlan, before_takeover, plan_update};
use crate::ownership::{OwnerChange, is_record, references_of};
use crate::plan::goal::{Content, Peers, Want};
use crate::plan::step::{Step, Write, metadata_patch};
use crate::protection::{
    BEFORE_TAKEOVER_ANNOTATION, OVERWRITTEN_ANNOTATION, Origin, Policy, has_kept_values,
    holds_data, is_intact, is_secret,
};
use crate::removal::Keep;
use crate::scaling::misfit;
use muster_contract::annotations::TOOK_OVER_LABEL;
use muster_contract::manifest::ParsedManifest;

impl ObjectPlan {
    /// Returns what the content needs, or `None` once it is applied or left.
    pub(super) fn write_content(&mut self, live: Option<&Value>) -> Result<Option<Next>, Failure> {
        let (Want::Content(content), false) = (&self.goal.want, self.phase == Phase::Left) else {
            self.phase = Phase::Left;
            return Ok(None);
        };
        let Some(live) = live else {
            if let Some(next) = self.restore_key(content)? {
                return Ok(Some(next));
            }
            let successor = self.answers.successor.clone().map(Write::plain);
            let step = successor.map(Step::Create);
            let step = step.map_or_else(|| self.content_step(content, None), |it| Ok(Some(it)))?;
            return Ok(step.map(Next::Step));
        };
        if let Phase::Replacing { change, is_tried } = &self.phase {
            // The server checks the name last, so a dry run finds other errors before the object is deleted.
            if !is_tried {
                return Ok(Some(Next::Step(Step::Try(content.manifest()))));
            }
            let change = change.clone();
            let misfit = misfit(live, &content.manifest()).map(Keep::Occupied);
            return match misfit.map_or_else(|| self.make_room(live), Err) {
                Err(why) if self.prevails() => {
                    self.withhold(format!("a team's object stays, because {why}: {change}"));
                    Ok(None)
                }
                next => next.map(Some).map_err(|why| Failure::Kept { why, change }),
            };
        }
        if let Some(step) = self.annotation_step(live, false) {
            return Ok(Some(Next::Step(step)));
        }
        if let Some(next) = self.count_sharers(content, live) {
            return Ok(Some(next));
        }
        let is_normalized = |it: &Digest| *it == content.fingerprint(live);
        if matches!(content, Content::CreateOnly(_))
            || self.past.normalized.as_ref().is_some_and(is_normalized)
        {
            self.phase = Phase::Left;
            return Ok(None);
        }
        let Some(mut step) = self.content_step(content, Some(live))? else {
            (self.phase, self.past.normalized) = (Phase::Applied, None);
            return Ok(None);
        };
        match self.spare_key(content, &mut step, live)? {
            KeyRuling::Write => {}
            KeyRuling::First(next) => return Ok(Some(next)),
            KeyRuling::Leave(why) => {
                self.withhold(why);
                return Ok(None);
            }
        }
        let Some(peers) = &self.answers.peers else {
            return Ok(Some(Next::Peers));
        };
        let may_write = self.peers_allow(peers, content, live);
        // Become an owner first. In a conflict, that keeps the object if the other set drops it.
        // Otherwise a peer would take our write for drift until it sees a second owner.
        if (!peers.rivals.is_empty() || peers.has_sibling || peers.has_inferior)
            && let Some(step) = self.own(live)
        {
            return Ok(Some(Next::Step(step)));
        }
        match step {
            _ if !may_write? => self.phase = Phase::Left,
            _ if self.prevails()
                && has_kept_values(live)
                && self.would_lose_values(content, live) =>
            {
                self.withhold("a team's object stays, because it has kept values".to_owned());
            }
            Step::Create(successor) => {
                self.answers.successor = Some(successor.object);
                let (change, is_tried) = ("the change is immutable".to_owned(), true);
                self.phase = Phase::Replacing { change, is_tried };
                return self.write_content(Some(live));
            }
            step => {
                let note = self.note_replaced(&step, live);
                return Ok(Some(Next::Step(note.unwrap_or(step))));
            }
        }
        Ok(None)
    }

    /// Returns the step that notes what a write replaces in an object that was taken over.
    fn note_replaced(&self, step: &Step, live: &Value) -> Option<Step> {
        let (Step::Update(write), OwnerChange::Own(_)) = (step, &self.goal.owner) else {
            return None;
        };
        let id = self.goal.id();
        let labels = &self.goal.labels;
        let is_takeover = (Policy::of(labels).takes_over || labels.contains_key(TOOK_OVER_LABEL))
            && Origin::annotated(live) == Some(Origin::TakenOver);
        // The repair of drift replaces nothing that is worth giving back.
        let is_due = (is_takeover || before_takeover::is_noted(live))
            && !self.past.is_applied
            && !holds_data(id);
        if !is_due {
            return None;
        }
        let is_whole = write.manager.is_none();
        let note = before_takeover::note(live, &write.object, is_whole, is_secret(id))?;
        self.patch(Step::annotate(
            live,
            &json!({BEFORE_TAKEOVER_ANNOTATION: note}),
        ))
    }

    /// Returns whether a Secret has the kept values of another set, which our manifest would not keep.
    fn would_lose_values(&self, content: &Content, live: &Value) -> bool {
        let first = references_of(live).into_iter().find(is_record);
        first.is_some_and(|it| !self.goal.records.contains(&it.name))
            && !has_kept_values(&content.manifest())
    }

    /// Returns the write that the content needs. A `Create` for an existing object means to replace it.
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
            match plan_update(desired, live, &self.goal.owner, self.past.history()) {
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
        let plan = intent.plan_beside(live, last, &self.joint_manifests())?;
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
            add_owner(&mut object, &self.goal.owner);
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
    pub(super) fn prepare(&self, intent: &Intent, live: &Value) -> Option<Step> {
        // A replaced value cannot be restored, so the object is first annotated as overwritten.
        if is_intact(live) && self.phase == (Phase::Forcing { overwrites: true })
            || intent.overwrites(live)
        {
            return self.patch(Step::annotate(
                live,
                &json!({OVERWRITTEN_ANNOTATION: "true"}),
            ));
        }
        let references = references_of(live);
        let records = references.iter().filter(|it| is_record(it));
        let (ours, others): (Vec<_>, Vec<_>) =
            records.partition(|it| it.name == self.goal.record().name);
        let is_ours_alone = others.is_empty() && (self.past.was_ours || !ours.is_empty());
        let patch = intent.preparation(live, is_ours_alone);
        (patch.and_then(|it| self.patch(Step::Own(it)))).or_else(|| self.free_owner(intent, live))
    }

    /// Keeps the next apply from removing the owner reference.
    pub(super) fn free_owner(&self, intent: &Intent, live: &Value) -> Option<Step> {
        let fields = intent.release_owner(live, &self.goal.owner)?;
        self.patch(Step::Own(metadata_patch(live, "managedFields", &fields)))
    }

    /// Returns whether a write would leave the other owners' manifests intact, or prevails over them.
    fn peers_allow(&self, peers: &Peers, content: &Content, live: &Value) -> Result<bool, Failure> {
        // Two works of one set share the object only during a handover, and their revisions may differ.
        if peers.has_sibling && self.past.is_repeat(&self.goal.want) {
            return Ok(false);
        }
        for (set, rival) in &peers.rivals {
            let (mut object, namespaced) =
                (content.manifest(), !self.goal.meta.namespace.is_empty());
            if let Content::ServerSide(intent) = content {
                intent.keep_fields(&mut object, live, &self.joint_manifests());
            }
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
}
