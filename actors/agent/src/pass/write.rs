//! Writes one object, and takes note of what the write has shown: warnings, drift and fights.

use muster_api::conditions as read;
use muster_api::constants::MANIFEST_APPLIED;
use muster_api::work::ManifestResourceMeta;
use muster_work::apply::Digest;
use muster_work::apply::drift::Drift;
use muster_work::conditions::notes::WARNING;
use muster_work::event_draft::EventDraft;
use muster_work::ownership::{Owner, OwnerChange};
use muster_work::protection::holds_data;
use serde_json::Value;
use tracing::info;

use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::events;
use crate::object_key::gvk_of;
use crate::pass::apply::{Applied, Completion, Request, Wanted, own};
use crate::pass::apply_error::ApplyError;
use crate::pass::memory::Repairs;
use crate::pass::removal::Replacer;
use crate::pass::state::Pass;

/// An object of the work, with what its manifest asks for besides its content.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) meta: &'a ManifestResourceMeta,
    pub(super) key: &'a str,
    pub(super) owner: &'a Owner,
    /// Whether the object outlives the work.
    pub(super) is_orphan: bool,
    pub(super) may_recreate: bool,
}

impl Pass<'_> {
    /// Describes this work to the judge of a recreation.
    pub(super) fn replacer<'a>(&'a self, owner: &'a Owner) -> Replacer<'a> {
        Replacer {
            owner,
            policy: self.work.policy(),
            rights: &self.memory.ledger.rights,
        }
    }

    /// Writes the object if it needs it, and returns it.
    pub(super) async fn write(
        &mut self,
        subject: Subject<'_>,
        wanted: &Wanted,
        completion: &Completion,
    ) -> Result<Value, ApplyError> {
        let Subject { meta, key, .. } = subject;
        let owner = self.owner_change(subject).await?;
        // A watch only reports what happens after it has begun, so its object must be read after that.
        let only_checks = self.memory.reconciled_generation.is_none()
            && self.applied_before(meta)
            && self.memory.subscriptions.get_mut(key).is_none();
        let listed = Box::pin(self.env.preload.object(&self.env.spoke, meta, only_checks)).await;
        let normalized = &self.memory.ledger.normalized;
        let normalized = (!normalized.is_empty()).then(|| normalized.get(&Digest::of(&key)));
        let request = Request {
            env: self.env,
            work: self.work,
            meta,
            wanted,
            owner: &owner,
            last: self.memory.applied.get(key),
            applied_before: self.applied_before(meta),
            was_ours: (self.known.of_object(meta))
                .is_some_and(|it| read::is_true(&it.conditions, MANIFEST_APPLIED)),
            normalized: normalized.flatten(),
            completion,
            may_recreate: subject.may_recreate,
            rights: &self.memory.ledger.rights,
        };
        let is_repeat = request.is_repeat();
        let created = if self.expects_new_objects {
            Box::pin(request.create_new()).await.transpose()
        } else {
            None
        };
        let was_new = created.is_some();
        let outcome = match created {
            Some(created) => created,
            None => Box::pin(request.apply(listed)).await,
        };
        self.expects_new_objects &= was_new;
        match outcome {
            Ok(applied) => Ok(self.remember(subject, applied, is_repeat)),
            Err(error) => {
                // The cached state may no longer match the object.
                self.memory.applied.remove(key);
                if let Some(request) = error.request() {
                    if request.is_not_found() && !request.is_missing_namespace() {
                        // The path has gone, most likely with its CRD.
                        self.env.spoke.mapper.forget(gvk_of(meta)).await;
                    }
                    if !request.is_field_conflict() {
                        self.failed(request);
                    }
                } else {
                    self.wait();
                }
                Err(error)
            }
        }
    }

    fn remember(&mut self, subject: Subject<'_>, applied: Applied, is_repeat: bool) -> Value {
        let Subject { meta, key, .. } = subject;
        if let Some(last) = applied.last {
            self.memory.applied.insert(key.into(), last);
        }
        let normalized = &mut self.memory.ledger.normalized;
        if let Some(fingerprint) = applied.normalized {
            normalized.insert(Digest::of(&key), fingerprint);
        } else if !normalized.is_empty() {
            normalized.remove(&Digest::of(&key));
        }
        let Some(written) = applied.written else {
            return applied.live;
        };
        let known = self.known.of_object(meta);
        if !written.warnings.is_empty()
            || self.memory.warnings.contains_key(key)
            || known.is_some_and(|it| WARNING.find(&it.conditions).is_some())
        {
            self.memory.warnings.insert(key.into(), written.warnings);
        }
        if is_repeat && let Some(drift) = Drift::between(written.before.as_ref(), &applied.live) {
            let (cluster, object) = (self.env.cluster.as_str(), Target::from(meta));
            info!(cluster, %object, %drift, "repaired drift");
            let note = format!("work {} restored {drift}", self.work.name);
            let draft = EventDraft::warning(events::DRIFT_REPAIRED, note);
            self.env.events.of_object(&applied.live, draft);
            let earlier = self.memory.repairs.remove(key);
            let repairs = Repairs::after(earlier, drift);
            self.memory.repairs.insert(key.into(), repairs);
        }
        applied.live
    }

    /// Corrects the owner of an object whose content is no longer written. A failure is retried,
    /// but the manifest has been applied.
    pub(super) async fn keep_owner(&mut self, subject: Subject<'_>, live: &mut Value) {
        if live["metadata"]["deletionTimestamp"].is_string() {
            return;
        }
        let Ok(owner) = self.owner_change(subject).await else {
            return;
        };
        if let Err(error) = own(&self.env.spoke, subject.meta.into(), live, &owner).await {
            self.failed(&error);
        }
    }

    async fn owner_change(&mut self, subject: Subject<'_>) -> Result<OwnerChange, ApiError> {
        let mut owner = subject.owner.clone();
        // The objects of other works have exactly the owners that OCM gives them.
        let is_anchored = self.work.set().is_some()
            || self.work.policy().is_on()
            || holds_data(Target::from(subject.meta).id());
        if is_anchored && !subject.is_orphan {
            let anchor = self.env.spoke.anchor().await;
            owner.anchor = anchor.inspect_err(|error| self.failed(error))?;
        }
        Ok(OwnerChange::new(owner, !subject.is_orphan))
    }
}
