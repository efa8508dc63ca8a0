//! Decides every deletion on a cluster. Without a [`Cause`], nothing is deleted, and without a
//! [`Consent`], no data of a protected set.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::Value;

use crate::data_kinds::Class;
use crate::keys::Key;
use crate::ownership::{ObjectId, Owner, OwnerChange, is_anchor, is_record, references_of};
use crate::protection::{
    Origin, Policy, annotation_against_deletion, created_at, deletes_its_claims, holds_data,
    is_container, is_custom, is_namespace, is_storage, keep_annotation, may_hold_data,
};
use muster_contract::consent::{Consent, Scope};
use muster_contract::reasons::REASON_PART_ROLLED_BACK;

/// Annotation on a record that the agent deletes: the cause of the deletion.
pub const CAUSE_ANNOTATION: &str = "muster.dev/deletion-cause";

/// Why an object is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its work was deleted on the hub.
    WorkDeleted,
    /// Its manifest has left the work.
    ManifestRemoved,
    /// A rollback has removed its manifest.
    RolledBack,
    /// Its work was missing from the hub for the grace period.
    Evicted,
    /// It is created again, because it cannot be changed.
    Recreated,
    /// It is a hook, and its delete policy says so.
    HookFinished,
    /// It was kept, and a user has deleted it since.
    KeptDeleted,
    /// Its work belongs to a protected set, but the set did not delete it. This cause deletes nothing.
    WorkLost,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 8] = [
        Self::WorkDeleted,
        Self::ManifestRemoved,
        Self::RolledBack,
        Self::Evicted,
        Self::Recreated,
        Self::HookFinished,
        Self::KeptDeleted,
        Self::WorkLost,
    ];

    /// Returns its name in logs and metrics, which is also the reason of its Events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::WorkDeleted => "WorkDeleted",
            Self::ManifestRemoved => "ManifestRemoved",
            Self::RolledBack => REASON_PART_ROLLED_BACK,
            Self::Evicted => "Evicted",
            Self::Recreated => "Recreated",
            Self::HookFinished => "HookFinished",
            Self::KeptDeleted => "KeptDeleted",
            Self::WorkLost => "WorkLost",
        }
    }

    /// Reads what [`Self::as_str`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == text)
    }

    /// Returns whether the object's manifest stays in its work.
    pub const fn is_in_place(self) -> bool {
        matches!(self, Self::Recreated | Self::HookFinished)
    }

    /// Returns the scope of the consent that lets this cause delete data. Automatic steps have none.
    const fn scope(self) -> Option<Scope> {
        match self {
            Self::ManifestRemoved => Some(Scope::Pruning),
            Self::WorkDeleted => Some(Scope::Deletion),
            Self::KeptDeleted => Some(Scope::Cleanup),
            _ => None,
        }
    }
}

/// Why an object stays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keep {
    /// Only its record was deleted.
    NoCause,
    /// Another work owns it, too.
    Shared,
    /// The work's delete option orphans it.
    Orphaned,
    /// It has this annotation.
    Annotated(&'static str),
    /// Its set has not ordered the deletion of its work.
    NoOrder,
    /// Someone else has created it.
    Adopted,
    /// The step is a rollback, and it is older than the failed revision.
    Earlier,
    /// It holds data, and the step is an automatic one.
    HoldsData,
    /// It holds data, and no consent names it.
    NoConsent,
    /// It holds data, and its work has neither a set nor a delete option.
    NoDeleteOption,
    /// The command that removes it has called it kept, for a reason that has ended since.
    Promised,
    /// The work's executor may not delete it.
    Denied,
    /// It is the key to a claim that stays. The text names the claim.
    Key(String),
    /// Another work wants it, or it contains something that stays.
    Occupied(String),
}

impl Keep {
    /// Returns whether the object stays although nobody has asked for that, so that a user has to be
    /// able to [find it](muster_contract::kept).
    pub const fn is_unasked(&self) -> bool {
        !matches!(
            self,
            Self::NoCause | Self::Shared | Self::Orphaned | Self::Annotated(_)
        )
    }
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCause => f.write_str("only its AppliedManifestWork was deleted"),
            Self::Shared => f.write_str("another work has it, too"),
            Self::Orphaned => f.write_str("the work's deleteOption orphans it"),
            Self::Annotated(key) => write!(f, "it has the annotation {key}"),
            Self::NoOrder => f.write_str("its work was deleted, and not by its set"),
            Self::Adopted => f.write_str("muster did not create it"),
            Self::Earlier => f.write_str("it was there before the failed revision"),
            Self::HoldsData => f.write_str("it holds data, which no automatic step deletes"),
            Self::NoConsent => f.write_str("it holds data, and nobody has agreed to delete that"),
            Self::NoDeleteOption => {
                f.write_str("it holds data, and no deleteOption of the work says to delete that")
            }
            Self::Promised => f.write_str("the command that removed it has listed it as kept"),
            Self::Denied => f.write_str("the executor may not delete it"),
            Self::Key(what) | Self::Occupied(what) => f.write_str(what),
        }
    }
}

/// Something that needs an object: a work that wants it, or what stays inside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupant {
    /// A clause that names it, such as `work a has ConfigMap shop/b`.
    pub what: String,
    /// Whether it is expected to leave in a moment, as the other works of a deleted set do.
    pub is_leaving: bool,
}

/// What a search for the data that an object owns could not see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gaps {
    /// Whether the search has missed claims, or owners of claims.
    pub has_claims: bool,
    /// The API groups of the other types that the search has missed.
    pub groups: BTreeSet<String>,
}

impl Gaps {
    /// Returns whether the gaps are likely to hide data of an object whose kind has this `class`. Most
    /// agents may not list some types, and that alone must not block the deletion of all configuration.
    pub fn may_hide_data(&self, id: ObjectId<'_>, class: Option<Class>) -> bool {
        let is_near = |group: &String| group == id.group || !is_custom(group);
        !is_namespace(id) && self.has_claims
            || is_custom(id.group) && class.is_none() && self.groups.iter().any(is_near)
    }
}

/// What would go with an object: the objects inside it, the data that it owns, and what its operator
/// deletes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// A line for each type, such as `secrets (2): a, b`.
    pub lines: Vec<String>,
    /// When the youngest of them was created.
    pub newest: Option<Timestamp>,
    /// Whether there may be more, which the agent may not see.
    pub is_partial: bool,
}

impl Contents {
    /// Returns whether an object with these contents is data.
    pub fn make_data(&self, id: ObjectId<'_>, live: &Value) -> bool {
        is_storage(id)
            || deletes_its_claims(live)
            || !self.lines.is_empty()
            || self.is_partial && may_hold_data(id)
    }

    /// Returns the lines, and one for what may be missing.
    pub fn describe(&self, id: ObjectId<'_>) -> Vec<String> {
        let hidden = (self.is_partial && may_hold_data(id))
            .then(|| "whatever the agent may not list".to_owned());
        self.lines.iter().cloned().chain(hidden).collect()
    }
}

/// The facts that cost requests to the cluster. They are read only when an object is about to be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Whether the work's executor lacks the right to delete the object.
    pub is_denied: bool,
    /// The work or the content that still needs the object.
    pub occupant: Option<Occupant>,
    /// What would be deleted with the object.
    pub contents: Contents,
    /// Whether those contents include claims.
    pub has_claims: bool,
    /// Why the object stays, if it is the key to a claim that stays.
    pub locked: Option<String>,
    /// The keys that its deletion puts at risk.
    pub keys: Vec<Key>,
}

/// Everything that a deletion depends on.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// Why the object would be deleted.
    pub cause: Option<Cause>,
    /// The object.
    pub id: ObjectId<'a>,
    /// Its current state.
    pub live: &'a Value,
    /// Its UID in the record.
    pub recorded_uid: &'a str,
    /// The record.
    pub owner: &'a Owner,
    /// When the record was created.
    pub recorded_at: Option<Timestamp>,
    /// Whether the work's delete option orphans the object.
    pub is_orphaned: bool,
    /// The annotation by which its manifest asks to be kept. The object may not have it yet.
    pub kept_by: Option<&'static str>,
    /// Whether the work is protected.
    pub policy: Policy<'a>,
    /// The data that may be deleted.
    pub consent: Option<&'a Consent>,
}

/// What happens to an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Removal {
    /// It is not ours: drop it from the record.
    Forget,
    /// It stays. Write these owner references, if any, then drop it from the record.
    Release(Keep, Option<Vec<OwnerReference>>),
    /// It is terminating, or the named occupant has yet to leave: decide again later.
    Wait(Option<String>),
    /// Delete it.
    Delete(Permit),
}

/// The decision to delete one object. Only [`Candidate::decide`] makes one, and no deletion passes
/// the [gate](crate::plan::gate) without it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    cause: Cause,
    uid: Value,
    orphans: bool,
    keys: Vec<Key>,
}

impl Permit {
    /// Returns the keys to secure before the deletion.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Returns whether the object's dependents have to stay, so that its replacement can adopt them.
    pub const fn orphans(&self) -> bool {
        self.orphans
    }

    /// Returns why the object is deleted.
    pub const fn cause(&self) -> Cause {
        self.cause
    }

    /// Returns whether the permit is for this object.
    pub fn covers(&self, live: &Value) -> bool {
        live["metadata"]["uid"] == self.uid
    }
}

/// An object whose own metadata gives no reason to keep it. Only [`Candidate::decide`] can delete it.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    facts: &'a Facts<'a>,
    cause: Cause,
}

/// The first half of a decision.
#[derive(Debug)]
pub enum Screening<'a> {
    /// The object is not deleted now.
    Spared(Removal),
    /// The decision needs further reads from the cluster.
    Open(Candidate<'a>),
}

/// Decides as far as possible without further reads (`ocm`: `pkg/work/helper.DeleteAppliedResources`).
///
/// Differs from upstream, which deletes whatever a record alone owns, also if only the record was
/// deleted.
pub fn screen<'a>(facts: &'a Facts<'a>) -> Screening<'a> {
    let references = references_of(facts.live);
    let is_ours = facts.owner.owns(facts.live);
    let Some(cause) = facts.cause else {
        // The anchor stays, and shows the next record that the object is not a stranger's.
        let others = references.iter().filter(|it| it.uid != facts.owner.uid);
        let references = is_ours.then(|| others.cloned().collect());
        return Screening::Spared(Removal::Release(Keep::NoCause, references));
    };
    let metadata = &facts.live["metadata"];
    let is_of_a_work = !matches!(cause, Cause::Recreated | Cause::KeptDeleted);
    let is_other_work = |it: &OwnerReference| is_record(it) && it.uid != facts.owner.uid;
    // Without an anchor, the garbage collector takes an object that was replaced behind our back.
    let is_replaced = metadata["uid"] != facts.recorded_uid && !references.iter().any(is_anchor);
    let is_data = facts.policy.protects(facts.live) && may_hold_data(facts.id);
    Screening::Spared(if is_of_a_work && !is_ours && !facts.is_orphaned {
        Removal::Forget
    } else if cause != Cause::Recreated && references.iter().any(is_other_work) {
        facts.release(Keep::Shared)
    } else if let Some(why) = protection(facts, cause) {
        facts.release(why)
    } else if is_replaced && !is_data {
        Removal::Forget
    } else if metadata["deletionTimestamp"].is_string() {
        Removal::Wait(None)
    } else {
        return Screening::Open(Candidate { facts, cause });
    })
}

impl Facts<'_> {
    fn release(&self, why: Keep) -> Removal {
        let disown = OwnerChange::Disown(self.owner.clone());
        let references = disown.merge(&references_of(self.live));
        Removal::Release(why, references.filter(|_| self.owner.owns(self.live)))
    }
}

fn protection(facts: &Facts<'_>, cause: Cause) -> Option<Keep> {
    let keep_key = if cause.is_in_place() {
        annotation_against_deletion(facts.live)
    } else {
        keep_annotation(facts.live)
    };
    if let Some(key) = keep_key.or(facts.kept_by) {
        return Some(Keep::Annotated(key));
    }
    let (id, live) = (facts.id, facts.live);
    // An object that the work does not own yet may still lack its origin annotation.
    let is_unowned = cause == Cause::Recreated && !facts.owner.owns(live);
    let expected = is_unowned.then(|| facts.policy.origin(id, live)).flatten();
    let origin = expected.unwrap_or_else(|| Origin::of(id, live, facts.recorded_at));
    match cause {
        Cause::KeptDeleted => None,
        Cause::Recreated if holds_data(id) => Some(Keep::HoldsData),
        _ if facts.is_orphaned && cause != Cause::Recreated => Some(Keep::Orphaned),
        _ if origin == Origin::Adopted => Some(Keep::Adopted),
        Cause::WorkLost => Some(Keep::NoOrder),
        Cause::RolledBack if holds_data(id) => Some(Keep::HoldsData),
        Cause::RolledBack if origin == Origin::TakenOver => Some(Keep::Earlier),
        _ => None,
    }
}

impl Candidate<'_> {
    /// Returns whether the object is protected, so that all its contents count.
    pub fn is_protected(&self) -> bool {
        self.cause == Cause::KeptDeleted || self.facts.policy.protects(self.facts.live)
    }

    /// Returns whether the object leaves a work without a set, which deletes only what it has created.
    pub fn is_plain(&self) -> bool {
        self.facts.policy.is_plain() && !self.is_protected()
    }

    /// Returns whether the object leaves a work without a set, and that work keeps claims and volumes.
    pub fn keeps_claims(&self) -> bool {
        self.is_plain() && !self.facts.policy.deletes_claims && !self.cause.is_in_place()
    }

    /// Decides whether the object is deleted.
    pub fn decide(&self, findings: &Findings) -> Removal {
        let Self { facts, cause } = *self;
        let contents = &findings.contents;
        let uid = facts.live["metadata"]["uid"].clone();
        let orphans = cause == Cause::Recreated
            && (facts.id.group, facts.id.resource) == ("apps", "statefulsets");
        let consent = facts.consent.filter(|it| Some(it.scope) == cause.scope());
        let permit = Permit {
            cause,
            uid,
            orphans,
            keys: if orphans {
                Vec::new()
            } else {
                findings.keys.clone()
            },
        };
        let deletion = if consent.is_some_and(|it| it.keeps(facts.live)) {
            facts.release(Keep::Promised)
        } else {
            Removal::Delete(permit)
        };
        if let Some(why) = &findings.locked {
            return facts.release(Keep::Key(why.clone()));
        }
        let why = match &findings.occupant {
            _ if findings.is_denied => Keep::Denied,
            _ if orphans => return deletion,
            Some(occupant) if occupant.is_leaving => {
                return Removal::Wait(Some(occupant.what.clone()));
            }
            Some(occupant) => Keep::Occupied(occupant.what.clone()),
            None if self.keeps_claims()
                && (is_storage(facts.id)
                    || deletes_its_claims(facts.live)
                    || findings.has_claims) =>
            {
                Keep::NoDeleteOption
            }
            None if self.is_plain() && is_container(facts.id) && !contents.lines.is_empty() => {
                Keep::Occupied(format!("it contains {}", contents.lines.join("; ")))
            }
            None if !self.is_protected() || !contents.make_data(facts.id, facts.live) => {
                return deletion;
            }
            // Consent to a change of the set does not cover what others have put in the Namespace.
            None if is_namespace(facts.id) && cause != Cause::KeptDeleted => {
                let inside = contents.describe(facts.id).join("; ");
                Keep::Occupied(format!("it contains {inside}"))
            }
            None => {
                let newest = created_at(facts.live).max(contents.newest);
                if consent.is_some_and(|it| it.covers(facts.live, newest)) {
                    return deletion;
                }
                Keep::NoConsent
            }
        };
        facts.release(why)
    }
}
