//! The input of an object's plan: what its manifest asks for, and what is known of earlier passes.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::work::ManifestResourceMeta;
use serde_json::Value;

use crate::apply::runs::{Ended, Run};
use crate::apply::server_side::{Intent, IntentPlan, LastIntent};
use crate::apply::sharing::Rival;
use crate::apply::{Desired, Digest, History, LastApplied, UpdatePlan, plan_update};
use crate::keys::Claims;
use crate::ownership::{ObjectId, Owner, OwnerChange};

/// A manifest, prepared for its update strategy.
#[derive(Debug)]
pub enum Content {
    /// By Update.
    Update(Desired),
    /// By CreateOnly.
    CreateOnly(Desired),
    /// By server-side apply.
    ServerSide(Box<Intent>),
}

/// What to remember of an apply.
#[derive(Debug, Clone)]
pub enum Last {
    /// By Update.
    Update(LastApplied),
    /// By server-side apply.
    ServerSide(LastIntent),
}

impl Content {
    pub(super) fn manifest(&self) -> Value {
        match self {
            Self::Update(desired) | Self::CreateOnly(desired) => desired.to_value(),
            Self::ServerSide(intent) => intent.manifest().clone(),
        }
    }

    /// Returns the field manager, if it is applied on the server's side.
    pub fn manager(&self) -> Option<&str> {
        match self {
            Self::ServerSide(intent) => Some(intent.manager()),
            Self::Update(_) | Self::CreateOnly(_) => None,
        }
    }

    pub(super) fn fingerprint(&self, live: &Value) -> Digest {
        match self {
            Self::Update(desired) | Self::CreateOnly(desired) => desired.fingerprint(live),
            Self::ServerSide(intent) => intent.fingerprint(live),
        }
    }

    pub(super) fn applied(&self, live: &Value) -> Option<Last> {
        match self {
            Self::Update(desired) => Some(Last::Update(desired.applied(live))),
            Self::CreateOnly(_) => None,
            Self::ServerSide(intent) => Some(Last::ServerSide(intent.applied(live))),
        }
    }

    /// Returns whether an agent that remembers nothing would write the object again.
    pub(super) fn differs_from(&self, live: &Value, owner: &OwnerChange) -> bool {
        match self {
            Self::CreateOnly(_) => false,
            Self::Update(desired) => {
                let plan = plan_update(desired, Some(live), owner, History::AppliedBefore);
                plan != UpdatePlan::Unchanged
            }
            Self::ServerSide(intent) => intent.plan(Some(live), None) != Ok(IntentPlan::Unchanged),
        }
    }
}

/// What an object should be.
#[derive(Debug)]
pub enum Want {
    /// As its manifest says.
    Content(Content),
    /// As it is, and owned by the work, because it is complete.
    Owner,
    /// As it is, and owned by the work if any work owns it: it is a hook of another event.
    Heir,
    /// Deleted, because it is a hook that has finished.
    Absence,
    /// It is only read.
    Nothing,
}

/// What a work wants of one object.
#[derive(Debug)]
pub struct Goal {
    /// The object.
    pub meta: ManifestResourceMeta,
    /// What it should be.
    pub want: Want,
    /// Whether it goes with the work.
    pub owner: OwnerChange,
    /// The names of the application's records. An object passes between them.
    pub records: Arc<[String]>,
    /// The labels of the work.
    pub labels: Arc<BTreeMap<String, String>>,
    /// What is known of it as a key.
    pub key: KeyFacts,
    /// Set if the object runs to completion.
    pub run: Option<Run>,
    /// Set for a hook that is a custom resource: it is created again whenever this digest changes.
    pub occasion: Option<Digest>,
    /// When it may be deleted.
    pub disposal: Disposal,
    /// Whether a user has written an update strategy for it, which allows replacing the values of others.
    pub may_overwrite: bool,
    /// The manifest, if the adoption policy has to be asked.
    pub guarded: Option<Desired>,
}

/// What an application knows about one of its Secrets as a [key](crate::keys).
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct KeyFacts {
    /// The claims that the manifests mount together with it.
    pub claims: Claims,
    /// Whether the set has it already. Only a dry run needs that, because its record owns nothing.
    pub is_known: bool,
    /// Whether its manifest is that of a backup, which may lack the only copy of the present values.
    pub is_from_backup: bool,
    /// Whether it has not matched its manifest since a restore, which may have brought back the old values
    /// of a referenced Secret.
    pub is_source_doubtful: bool,
    /// Whether `muster rollout undo` has brought its manifest back, which is no request for its values.
    pub is_undone: bool,
}

/// When an object may be deleted although its manifest stays.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent occasions")]
pub struct Disposal {
    /// To be created again, if a change is immutable.
    pub to_recreate: bool,
    /// To be created again because its release is being undone, if the live object asks for recreation.
    pub to_restore: bool,
    /// When it has succeeded.
    pub on_success: bool,
    /// When its run has failed.
    pub on_failure: bool,
}

impl Goal {
    /// Returns the object's identity.
    pub fn id(&self) -> ObjectId<'_> {
        ObjectId {
            group: &self.meta.group,
            resource: &self.meta.resource,
            namespace: &self.meta.namespace,
            name: &self.meta.name,
        }
    }

    /// For a hook, returns whether later manifests wait until it has finished.
    pub const fn is_awaited(&self) -> bool {
        self.run.is_some() || self.occasion.is_some() && self.disposal.on_success
    }

    /// Returns the work's record.
    pub const fn record(&self) -> &Owner {
        let (OwnerChange::Own(owner) | OwnerChange::Disown(owner)) = &self.owner;
        owner
    }
}

/// What an agent has last seen of a Secret that is or may be a key.
#[derive(Debug, Clone)]
pub struct SeenKey {
    /// The digest of the last request to replace its values that is spent. It says nothing about a value.
    pub request: Digest,
    /// Whether its manifest may bring it back wrong.
    pub is_superseded: bool,
    /// The claims that its annotation names, unless the manifests name the same.
    pub claims: Claims,
    /// The Secret, if this process has seen it. It is never stored.
    pub copy: Option<Value>,
}

/// What is known of the earlier applies of an object.
#[derive(Debug, Default)]
pub struct Past {
    /// The last apply by this process.
    pub last: Option<Last>,
    /// Whether the status says that this generation was applied.
    pub is_applied: bool,
    /// Whether the status says that any generation was applied.
    pub was_ours: bool,
    /// Its fingerprint, if the server stores it differently from the manifest.
    pub normalized: Option<Digest>,
    /// Set if it may be a key. Without a copy, only if its manifest may lack the values that it had.
    pub key: Option<SeenKey>,
    /// The result of its last run.
    pub ended: Option<Ended>,
    /// The generation of the application's first work.
    pub generation: i64,
}

impl Past {
    /// Returns whether this manifest has been applied, so that a write can only repair drift.
    pub fn is_repeat(&self, want: &Want) -> bool {
        match (&self.last, want) {
            _ if self.is_applied => true,
            (Some(Last::Update(last)), Want::Content(Content::Update(it))) => last.is_of(it),
            (Some(Last::ServerSide(last)), Want::Content(Content::ServerSide(it))) => {
                last.is_of(it)
            }
            _ => false,
        }
    }

    pub(super) const fn history(&self) -> History<'_> {
        match &self.last {
            Some(Last::Update(last)) => History::Applied(last),
            _ if self.is_applied => History::AppliedBefore,
            _ => History::Unapplied,
        }
    }

    pub(super) const fn intent(&self) -> Option<&LastIntent> {
        match &self.last {
            Some(Last::ServerSide(last)) => Some(last),
            _ => None,
        }
    }
}

/// The works of sets that own an object besides the application's.
#[derive(Debug, Default)]
pub struct Peers {
    /// Whether one of the works belongs to the same set.
    pub has_sibling: bool,
    /// Whether a work of another set gives way, because it has an executor and the application has none.
    pub has_inferior: bool,
    /// The works of other sets that also write the object's content, each with the name of its set.
    pub rivals: Vec<(String, Rival)>,
}
