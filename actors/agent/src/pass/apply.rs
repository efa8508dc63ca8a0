//! Applies one manifest and returns the live object.

use std::sync::Arc;

use muster_api::conditions as read;
use muster_api::constants::MANIFEST_COMPLETE;
use muster_api::work::{ManifestResourceMeta, UpdateStrategyType};
use muster_work::apply::server_side::{Intent, IntentPlan, LastIntent};
use muster_work::apply::sharing::Sharing;
use muster_work::apply::{Desired, Digest, History, LastApplied, UpdatePlan, plan_update};
use muster_work::condition_rules::RulePlan;
use muster_work::executor::Rights;
use muster_work::manifest::ParsedManifest;
use muster_work::ownership::{Owner, OwnerChange, is_record, references_of};
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::client::calls::ApiError;
use crate::client::spoke::{Spoke, Target, Verb};
use crate::env::Env;
use crate::metrics::{self, Write};
use crate::pass::apply_error::ApplyError;
use crate::pass::evaluation::derive_conditions;
use crate::pass::peers::{Peer, peers};
use crate::pass::removal::{Replacer, make_room};
use crate::pass::scaling::ClaimKeeper;
use crate::pass::server_side::{
    CONFLICT_TRIES, Earlier, Written, apply_intent, owner_patch, planned,
};
use crate::work::Work;

/// How an object is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strategy {
    Update,
    CreateOnly,
    ServerSideApply,
    ReadOnly,
}

impl TryFrom<&UpdateStrategyType> for Strategy {
    type Error = ApplyError;

    fn try_from(strategy: &UpdateStrategyType) -> Result<Self, ApplyError> {
        match strategy {
            UpdateStrategyType::Update => Ok(Self::Update),
            UpdateStrategyType::CreateOnly => Ok(Self::CreateOnly),
            UpdateStrategyType::ReadOnly => Ok(Self::ReadOnly),
            UpdateStrategyType::ServerSideApply => Ok(Self::ServerSideApply),
            UpdateStrategyType::Unrecognized(name) => Err(ApplyError::Strategy(name.clone())),
        }
    }
}

/// A manifest, prepared for its update strategy.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// By Update.
    Update(Desired),
    /// By CreateOnly.
    CreateOnly(Desired),
    /// By server-side apply.
    ServerSideApply(Arc<Intent>),
}

impl Wanted {
    /// Returns the prepared manifest.
    fn manifest(&self) -> Value {
        match self {
            Self::Update(desired) | Self::CreateOnly(desired) => desired.to_value(),
            Self::ServerSideApply(intent) => intent.manifest().clone(),
        }
    }

    fn fingerprint(&self, live: &Value) -> Digest {
        match self {
            Self::Update(desired) | Self::CreateOnly(desired) => desired.fingerprint(live),
            Self::ServerSideApply(intent) => intent.fingerprint(live),
        }
    }
}

/// The state to keep after an apply.
#[derive(Debug)]
pub(crate) enum Last {
    /// By Update.
    Update(LastApplied),
    /// By server-side apply.
    ServerSideApply(LastIntent),
}

impl Last {
    /// Returns the state if it is from an update.
    pub(crate) const fn update(&self) -> Option<&LastApplied> {
        match self {
            Self::Update(last) => Some(last),
            Self::ServerSideApply(_) => None,
        }
    }

    /// Returns the state if it is from a server-side apply.
    pub(crate) const fn intent(&self) -> Option<&LastIntent> {
        match self {
            Self::Update(_) => None,
            Self::ServerSideApply(last) => Some(last),
        }
    }
}

/// The live object after an apply, and the state to keep.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) live: Value,
    pub(super) last: Option<Last>,
    pub(super) written: Option<Written>,
    /// Its fingerprint, if the server has stored it differently from the manifest.
    pub(super) normalized: Option<Digest>,
}

impl Applied {
    const fn untouched(live: Value) -> Self {
        Self {
            live,
            last: None,
            written: None,
            normalized: None,
        }
    }
}

/// Decides when an object is complete and must no longer be written.
#[derive(Debug, Default)]
pub(crate) struct Completion {
    /// The completion rules and the work's generation, if there are any.
    pub(crate) rules: Option<(RulePlan, i64)>,
}

impl Completion {
    /// Returns whether the object is complete. It checks the state that a write would replace,
    /// because the write could undo the completion.
    async fn is_reached(&self, live: &Value) -> bool {
        let Some((rules, generation)) = &self.rules else {
            return false;
        };
        let derived = derive_conditions(rules.clone(), live.clone(), *generation).await;
        derived.is_some_and(|derived| read::is_true(&derived, MANIFEST_COMPLETE))
    }
}

/// One manifest to apply, and what is known of its earlier applies.
pub(super) struct Request<'a> {
    pub(super) env: &'a Env,
    pub(super) work: &'a Work,
    pub(super) meta: &'a ManifestResourceMeta,
    pub(super) wanted: &'a Wanted,
    pub(super) owner: &'a OwnerChange,
    /// From this process.
    pub(super) last: Option<&'a Last>,
    /// Whether the status says that this generation was applied.
    pub(super) applied_before: bool,
    /// Whether it says that any generation was.
    pub(super) was_ours: bool,
    /// The fingerprint in the ledger.
    pub(super) normalized: Option<&'a Digest>,
    pub(super) completion: &'a Completion,
    pub(super) may_recreate: bool,
    pub(super) rights: &'a Rights,
}

impl<'a> Request<'a> {
    fn target(&self) -> Target<'a> {
        self.meta.into()
    }

    fn claim_keeper(&self) -> ClaimKeeper<'a> {
        ClaimKeeper {
            env: self.env,
            work: self.work,
            rights: self.rights,
            namespace: &self.meta.namespace,
        }
    }

    const fn record(&self) -> &'a Owner {
        let (OwnerChange::Own(owner) | OwnerChange::Disown(owner)) = self.owner;
        owner
    }

    fn history(&self) -> History<'a> {
        match self.last.and_then(Last::update) {
            Some(last) => History::Applied(last),
            None if self.applied_before => History::AppliedBefore,
            None => History::Unapplied,
        }
    }

    /// Returns whether this manifest has been applied, so that a write can only repair drift.
    pub(super) fn is_repeat(&self) -> bool {
        match (self.last, self.wanted) {
            _ if self.applied_before => true,
            (Some(Last::Update(last)), Wanted::Update(desired)) => last.is_of(desired),
            (Some(Last::ServerSideApply(last)), Wanted::ServerSideApply(it)) => last.is_of(it),
            _ => false,
        }
    }

    /// Creates an object that probably does not exist, without reading it first. Returns `None` if
    /// it has to be applied as usual.
    pub(super) async fn create_new(&self) -> Result<Option<Applied>, ApplyError> {
        if matches!(self.wanted, Wanted::ServerSideApply(_)) {
            return Ok(None);
        }
        let error = match self.write(None).await {
            Err(ApplyError::Api(error)) => error,
            written => return written.map(Some),
        };
        if error.is_unreachable() || error.retry_after().is_some() {
            return Err(error.into());
        }
        // Authorization, quotas and validation reject a create before the name is checked.
        let spoke = &self.env.spoke;
        if error.is_already_exists() || spoke.get::<IgnoredAny>(self.target()).await?.is_some() {
            return Ok(None);
        }
        Err(error.into())
    }

    /// Applies the manifest, unless the object is complete. Starts over if another writer was
    /// faster. `listed` replaces the first read.
    pub(super) async fn apply(&self, mut listed: Option<Value>) -> Result<Applied, ApplyError> {
        let is_stale =
            |it: &ApiError| it.is_conflict() || it.is_already_exists() || it.is_uid_mismatch();
        let mut tries = CONFLICT_TRIES;
        loop {
            tries -= 1;
            let live = match listed.take() {
                None => self.env.spoke.get(self.target()).await?,
                listed => listed,
            };
            let applied = match live {
                Some(live) if self.completion.is_reached(&live).await => {
                    Ok(Applied::untouched(live))
                }
                Some(live) => Box::pin(self.apply_to(live)).await,
                None => Box::pin(self.write(None)).await,
            };
            match applied {
                Err(ApplyError::Api(error)) if is_stale(&error) && tries > 0 => {}
                applied => return applied,
            }
        }
    }

    /// Returns the marks that an object lacks. An orphan goes with no work, so it needs none.
    fn marks(&self, live: &Value, is_new: bool) -> Map<String, Value> {
        match self.owner {
            OwnerChange::Disown(_) if !is_new => Map::new(),
            _ => self.work.policy().marks(self.target().id(), live, is_new),
        }
    }

    async fn apply_to(&self, mut live: Value) -> Result<Applied, ApplyError> {
        let (spoke, target) = (&self.env.spoke, self.target());
        let marks = self.marks(&live, false);
        if !marks.is_empty() {
            live = spoke.mark(target, &live, marks).await?;
        }
        let normalized = (self.normalized).filter(|it| **it == self.wanted.fingerprint(&live));
        let may_write = if normalized.is_some() || matches!(self.wanted, Wanted::CreateOnly(_)) {
            Ok(false)
        } else {
            self.peers_allow(&live).await
        };
        if !matches!(may_write, Ok(true)) {
            // Also in a conflict, so that the object stays if the other set lets go of it.
            own(spoke, target, &mut live, self.owner).await?;
            return may_write.map(|_| Applied {
                normalized: normalized.cloned(),
                ..Applied::untouched(live)
            });
        }
        let is_sibling = |it: &Peer| it.work.set() == self.work.set();
        if peers(self.env, self.work, &live).iter().any(is_sibling) {
            // Until it sees a second owner, the other work takes our write for drift.
            own(spoke, target, &mut live, self.owner).await?;
        }
        let earlier = self.may_recreate.then(|| live.clone());
        match (self.write(Some(live)).await, earlier) {
            (Err(ApplyError::Api(error)), Some(earlier)) if error.is_immutable() => {
                Box::pin(self.recreate(&earlier, &error)).await
            }
            (written, _) => written,
        }
    }

    /// Returns whether a write of the content would leave the other owners' manifests intact, or
    /// prevails over them.
    async fn peers_allow(&self, live: &Value) -> Result<bool, ApplyError> {
        let peers = peers(self.env, self.work, live);
        if peers.is_empty() {
            return Ok(true);
        }
        let (siblings, rivals): (Vec<_>, Vec<_>) =
            (peers.iter()).partition(|it| it.work.set() == self.work.set());
        // One of the two is about to hand the object over, and they may have different revisions.
        if !siblings.is_empty() && self.is_repeat() {
            return Ok(false);
        }
        if rivals.is_empty() || self.is_current(live, self.history(), self.last).await {
            return Ok(true);
        }
        let (object, namespaced) = (self.wanted.manifest(), !self.meta.namespace.is_empty());
        let ours = Desired::new(ParsedManifest { ordinal: 0, object }, namespaced)?;
        let manager = match self.wanted {
            Wanted::ServerSideApply(intent) => Some(intent.manager()),
            Wanted::Update(_) | Wanted::CreateOnly(_) => None,
        };
        for rival in rivals {
            match rival.judge(self.meta, &ours, manager, live) {
                Sharing::Write => {}
                Sharing::Leave => return Ok(false),
                Sharing::Conflict(field) => {
                    // The label is `namespace.name`, and a namespace has no dot.
                    let set = rival.work.set().unwrap_or_default().replacen('.', "/", 1);
                    return Err(ApplyError::Conflict { set, field });
                }
            }
        }
        Ok(true)
    }

    /// Returns whether the object needs no write.
    async fn is_current(&self, live: &Value, history: History<'_>, last: Option<&Last>) -> bool {
        match self.wanted {
            Wanted::CreateOnly(_) => true,
            Wanted::Update(desired) => {
                plan_update(desired, Some(live), self.owner, history) == UpdatePlan::Unchanged
            }
            Wanted::ServerSideApply(intent) => {
                let last = last.and_then(Last::intent).cloned();
                planned(intent, Some(live.clone()), last).await.1 == Ok(IntentPlan::Unchanged)
            }
        }
    }

    /// Replaces an object whose change the server has refused as immutable.
    async fn recreate(&self, live: &Value, refusal: &ApiError) -> Result<Applied, ApplyError> {
        let (target, manifest) = (self.target(), self.wanted.manifest());
        // The name is checked last, so this finds what else is wrong while the object still exists.
        match self
            .env
            .spoke
            .write(target, Verb::Create, &manifest, true)
            .await
        {
            Err(error) if !error.is_already_exists() => return Err(error.into()),
            _ => {}
        }
        if self.make_room(live, refusal).await? {
            self.write(None).await
        } else {
            Err(ApplyError::Terminating(target.to_string()))
        }
    }

    /// Deletes the object. Returns whether it is gone.
    async fn make_room(
        &self,
        live: &Value,
        change: &(impl ToString + Sync),
    ) -> Result<bool, ApplyError> {
        let replacer = Replacer {
            owner: self.record(),
            policy: self.work.policy(),
            rights: self.rights,
        };
        let made = Box::pin(make_room(self.env, self.target(), live, replacer)).await?;
        made.map_err(|why| ApplyError::Kept {
            why,
            change: change.to_string(),
        })
    }

    /// Writes the object if it needs it.
    async fn write(&self, live: Option<Value>) -> Result<Applied, ApplyError> {
        let (spoke, target) = (&self.env.spoke, self.target());
        let (mut live, written) = match self.wanted {
            Wanted::Update(desired) | Wanted::CreateOnly(desired) => {
                self.update(desired, live).await?
            }
            Wanted::ServerSideApply(intent) => {
                let earlier = self.earlier(live.as_ref());
                let claims = self.claim_keeper();
                Box::pin(apply_intent(
                    spoke, target, intent, live, self.owner, earlier, claims,
                ))
                .await?
            }
        };
        if written.as_ref().is_some_and(|it| it.before.is_none()) {
            let marks = self.marks(&live, true);
            if !marks.is_empty() {
                // Until a later pass succeeds in this, the record says the same.
                live = spoke.mark(target, &live, marks).await.unwrap_or(live);
            }
        }
        let last = match self.wanted {
            Wanted::Update(desired) => Some(Last::Update(desired.applied(&live))),
            Wanted::CreateOnly(_) => None,
            Wanted::ServerSideApply(intent) => Some(Last::ServerSideApply(intent.applied(&live))),
        };
        // More users can read a record than a Secret, and could test guesses against a digest.
        let is_normalized = written.is_some()
            && (target.group, target.resource) != ("", "secrets")
            && !self.is_current(&live, History::AppliedBefore, None).await;
        Ok(Applied {
            normalized: is_normalized.then(|| self.wanted.fingerprint(&live)),
            live,
            last,
            written,
        })
    }

    fn earlier(&self, live: Option<&Value>) -> Earlier {
        let last = self.last.and_then(Last::intent).cloned();
        let references = live.map(references_of).unwrap_or_default();
        let (ours, others): (Vec<_>, Vec<_>) = (references.iter().filter(|it| is_record(it)))
            .partition(|it| it.name == self.record().name);
        Earlier {
            is_first_pass: last.is_none() && self.history() != History::AppliedBefore,
            is_ours_alone: others.is_empty() && (self.was_ours || !ours.is_empty()),
            last,
        }
    }

    async fn update(
        &self,
        desired: &Desired,
        live: Option<Value>,
    ) -> Result<(Value, Option<Written>), ApplyError> {
        let plan = plan_update(desired, live.as_ref(), self.owner, self.history());
        let (verb, object, write) = match (plan, &live) {
            (UpdatePlan::Unchanged, _) => {
                metrics::applied(Write::None);
                return Ok((live.unwrap_or_default(), None));
            }
            (UpdatePlan::Replace(object), live) => {
                let before = live.as_ref().unwrap_or(&Value::Null);
                self.claim_keeper().keep(before, &object).await?;
                (Verb::Replace, object, Write::Update)
            }
            (UpdatePlan::Recreate(object), Some(live)) => {
                // If a finalizer holds the old object, the create fails and a later pass retries.
                self.make_room(live, &"the change is immutable").await?;
                (Verb::Create, object, Write::Update)
            }
            (UpdatePlan::Create(object) | UpdatePlan::Recreate(object), _) => {
                (Verb::Create, object, Write::Create)
            }
        };
        let (stored, warnings) = self
            .env
            .spoke
            .write(self.target(), verb, &object, false)
            .await?;
        metrics::applied(write);
        let before = live;
        Ok((stored, Some(Written { before, warnings })))
    }
}

/// Corrects only the owner reference of a live object.
pub(super) async fn own(
    spoke: &Spoke,
    target: Target<'_>,
    live: &mut Value,
    owner: &OwnerChange,
) -> Result<(), ApiError> {
    let Some(patch) = owner_patch(live, owner) else {
        metrics::applied(Write::None);
        return Ok(());
    };
    *live = spoke.merge(target, &patch).await?;
    metrics::applied(Write::Update);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::rest_mapper::MapError;

    #[test]
    fn a_strategy_that_is_not_there_is_named_and_never_taken_for_update() {
        let unknown = UpdateStrategyType::Unrecognized("Merge".to_owned());
        assert_eq!(
            Strategy::try_from(&unknown).unwrap_err().to_string(),
            "the update strategy Merge is not supported by this version of the agent"
        );
        assert_eq!(
            Strategy::try_from(&UpdateStrategyType::default()).unwrap(),
            Strategy::Update
        );
    }

    #[test]
    fn an_unknown_kind_has_upstreams_text() {
        let error = ApplyError::from(MapError::NoKind {
            kind: "Widget".to_owned(),
        });
        assert_eq!(
            error.to_string(),
            r#"the server doesn't have a resource type "Widget""#
        );
    }
}
