//! Plans what becomes of the objects that leave an application: when, in which order, and by which
//! steps. Whether one may be deleted is decided in [`crate::removal`].

use jiff::Timestamp;
use serde_json::{Value, json};

use super::step::{Step, Write, metadata_patch};
use crate::apply::before_takeover::{is_noted, restored};
use crate::apply::runs::without_finalizer;
use crate::ownership::{ObjectId, Owner, OwnerChange, is_record, references_of};
use crate::protection::{
    AGENT_ANNOTATIONS, BEFORE_TAKEOVER_ANNOTATION, ORIGIN_ANNOTATION, Origin, Policy, RELEASED,
    annotations_on_leaving, holds_data, is_container, is_custom, is_namespace, is_of_a_work,
    is_taken_from_others, manager_to_withdraw,
};
use crate::removal::{Cause, Keep, Removal};

/// An object with this annotation is only borrowed from another tool. When a work orphans it, the
/// work's fields keep their values and lose their manager, so that the tool can change them again.
pub const BORROWED_ANNOTATION: &str = "muster.dev/borrowed";

/// The state of an application after all its manifests have had their turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is frozen, or it is not known which objects it has.
    Held,
    /// It is not healthy yet, so its old pods may still need the objects that have left the spec.
    Unsettled,
    /// Nothing needs the objects that have left the spec.
    Settled,
}

impl Standing {
    /// Returns whether an object that has left is removed now.
    pub fn removes(self, id: ObjectId<'_>, is_rollback: bool) -> bool {
        match self {
            Self::Held => false,
            // A rollback releases data at once, because the next template would prune it as a removed
            // manifest.
            Self::Unsettled => is_rollback && holds_data(id),
            Self::Settled => true,
        }
    }
}

/// The groups in which objects are removed, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Custom resources, whose finalizers need their operator.
    Custom,
    /// Most objects.
    Ordinary,
    /// Secrets, which have to stay if they are keys to data that an earlier group has kept.
    Secrets,
    /// Roles and bindings, which an executor may need to delete the earlier groups.
    Grants,
    /// CRDs go after their objects.
    Definition,
    /// Namespaces go last, because a kept object inside a Namespace keeps the Namespace.
    Namespace,
}

impl Tier {
    /// Returns the group of an object.
    pub fn of(id: ObjectId<'_>) -> Self {
        match id.group {
            _ if is_namespace(id) => Self::Namespace,
            _ if is_container(id) => Self::Definition,
            "" if id.resource == "secrets" => Self::Secrets,
            "rbac.authorization.k8s.io" => Self::Grants,
            group if is_custom(group) => Self::Custom,
            _ => Self::Ordinary,
        }
    }
}

/// Returns whether an object may be the operator of a custom resource.
pub fn may_be_operator(id: ObjectId<'_>) -> bool {
    id.group == "apps" && ["deployments", "statefulsets", "daemonsets"].contains(&id.resource)
}

/// An object that leaves a record.
#[derive(Debug, Clone, Copy)]
pub struct Departure<'a> {
    /// The object.
    pub id: ObjectId<'a>,
    /// The record.
    pub owner: &'a Owner,
    /// When the record was created.
    pub recorded_at: Option<Timestamp>,
    /// Why it leaves.
    pub cause: Option<Cause>,
    /// What becomes of it.
    pub removal: &'a Removal,
}

/// What a rollback can give back to an object that was taken over.
#[derive(Debug, Clone, PartialEq)]
pub struct Restoration {
    /// The write, if one is needed and allowed.
    pub step: Option<Step>,
    /// Whether the object then has all its earlier values.
    pub is_complete: bool,
}

impl Departure<'_> {
    /// Returns whether the object stays, and no work has it afterwards.
    fn is_left_alone(&self, live: &Value) -> bool {
        match self.removal {
            Removal::Release(why, _) => !matches!(why, Keep::NoCause | Keep::Shared),
            Removal::Forget => !references_of(live).iter().any(is_record),
            Removal::Wait(_) | Removal::Delete(_) => false,
        }
    }

    /// Returns how a rollback undoes a takeover, or `None` if there is none to undo.
    pub fn restoration(&self, live: &Value) -> Option<Restoration> {
        if self.cause != Some(Cause::RolledBack) || !self.is_left_alone(live) {
            return None;
        }
        let (object, has_all) = restored(live)?;
        // Once the object is released, its values may be someone's repair.
        let (differs, may_write) = (object != *live, self.owner.owns(live));
        Some(Restoration {
            step: (differs && may_write).then(|| Step::Update(Write::plain(object))),
            is_complete: has_all && (may_write || !differs),
        })
    }

    /// Returns the step that annotates an object as released, if a rollback gives it back to the one
    /// it was taken from. Otherwise a later set could delete it, or withdraw the fields that the
    /// takeover has left without another manager. The step comes after all others.
    pub fn giving_back(&self, live: &Value) -> Option<Step> {
        let is_due = self.cause == Some(Cause::RolledBack)
            && self.is_left_alone(live)
            && is_taken_from_others(self.id, live);
        is_due.then(|| Step::annotate(live, &json!({ORIGIN_ANNOTATION: RELEASED})))
    }

    /// Returns the step that takes the work's fields out of an adopted object, where that is safe.
    pub fn withdrawal(&self, live: &Value) -> Option<Step> {
        let is_due = matches!(self.removal, Removal::Release(Keep::Adopted, _))
            && self.owner.owns(live)
            && self.cause != Some(Cause::WorkLost);
        let is_rollback = self.cause == Some(Cause::RolledBack);
        let manager = manager_to_withdraw(self.id, live, is_rollback).filter(|_| is_due)?;
        let identity = ["name", "namespace", "uid"].map(|it| (it, live["metadata"][it].clone()));
        let metadata: Value = identity.into_iter().filter(|it| !it.1.is_null()).collect();
        let nothing =
            json!({"apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata});
        Some(Step::Withdraw(Write {
            manager: Some(manager.to_owned()),
            ..Write::plain(nothing)
        }))
    }

    /// Returns the step that annotates a set's orphan as released. Another tool may take the object,
    /// and its old origin annotation would let a later set delete it. The orphans of other works stay
    /// as OCM leaves them.
    pub fn abandonment(&self, live: &Value, policy: Policy<'_>) -> Option<Step> {
        let is_due = matches!(self.removal, Removal::Release(Keep::Orphaned, _))
            && policy.protects_data.is_some()
            && live["metadata"]["annotations"][BORROWED_ANNOTATION] != "true";
        let annotations = annotations_on_leaving(live, &self.owner.uid).filter(|_| is_due)?;
        Some(Step::annotate(live, &annotations))
    }

    /// Returns the step that annotates an object as [taken over](Origin::TakenOver) when its first
    /// owner leaves it to another work. That work has not created it, so no rollback may delete it.
    pub fn handover(&self, live: &Value, policy: Policy<'_>) -> Option<Step> {
        let is_passed_on = matches!(
            self.removal,
            Removal::Release(Keep::Shared | Keep::Occupied(_), _)
        );
        let first = references_of(live).into_iter().find(is_record);
        let is_due = is_passed_on
            && policy.set.is_some()
            && !holds_data(self.id)
            && first.is_some_and(|it| it.uid == self.owner.uid)
            && Origin::annotated(live) != Some(Origin::TakenOver)
            && Origin::of(self.id, live, self.recorded_at) != Origin::Adopted;
        let annotations = json!({ORIGIN_ANNOTATION: Origin::TakenOver.as_str()});
        // The release that follows writes the owners as they were read, so those must not have changed.
        is_due.then(|| Step::Annotate(metadata_patch(live, "annotations", &annotations)))
    }

    /// Returns the step that removes the record's reference from an object that stays, and the
    /// finalizer from a Job whose result no work waits for.
    pub fn release(&self, live: &Value, is_withdrawn: bool) -> Option<Step> {
        let mut patch = metadata_patch(live, "uid", &live["metadata"]["uid"]);
        let (unchanged, metadata) = (patch.clone(), &mut patch["metadata"]);
        if is_withdrawn {
            let disown = OwnerChange::Disown(self.owner.clone());
            if let Some(references) = disown.merge(&references_of(live)) {
                metadata["ownerReferences"] = json!(references);
            }
            for key in AGENT_ANNOTATIONS
                .into_iter()
                .filter(|_| !holds_data(self.id))
            {
                metadata["annotations"][key] = Value::Null;
            }
        } else if let Removal::Release(_, Some(references)) = self.removal {
            metadata["ownerReferences"] = json!(references);
        }
        // The note outlasts only a rollback that has failed to restore the values.
        let ends_takeover = matches!(self.removal, Removal::Release(Keep::Shared, _))
            || self.cause != Some(Cause::RolledBack) && self.is_left_alone(live);
        if is_noted(live) && ends_takeover {
            metadata["annotations"][BEFORE_TAKEOVER_ANNOTATION] = Value::Null;
        }
        if !matches!(
            self.removal,
            Removal::Release(Keep::NoCause | Keep::Shared, _)
        ) && let Some(others) = without_finalizer(live)
        {
            metadata["finalizers"] = json!(others);
        }
        let is_borrowed = matches!(self.removal, Removal::Release(Keep::Orphaned, _))
            && live["metadata"]["annotations"][BORROWED_ANNOTATION] == "true";
        // The other tool can then change the fields again without a conflict.
        if is_borrowed || is_withdrawn && is_noted(live) {
            let managers = live["metadata"]["managedFields"]
                .as_array()
                .into_iter()
                .flatten();
            metadata["managedFields"] = managers.filter(|it| !is_of_a_work(it)).cloned().collect();
            metadata["annotations"][BORROWED_ANNOTATION] = Value::Null;
        }
        let record = self.owner.uid.clone();
        (patch != unchanged).then_some(Step::Release { patch, record })
    }
}
