//! Turns a manifest, its options and its role into the input of a plan.

use std::sync::Arc;

use muster_api::conditions as read;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_COMPLETE};
use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{ManifestResourceMeta, UpdateStrategyType as Strategy};
use muster_contract::annotations::GUARD_LABEL;
use muster_contract::manifest::ParsedManifest;
use muster_work::adoption;
use muster_work::apply::runs::{self, Run, asks_for_recreation};
use muster_work::apply::{Desired, Digest};
use muster_work::keys::{may_be_key, request};
use muster_work::manifest_config::EffectiveConfig;
use muster_work::ownership::OwnerChange;
use muster_work::plan::goal::{Content, Disposal, Goal, KeyFacts, Past, Want};
use muster_work::plan::hook;
use muster_work::plan::object::{Failure, ObjectPlan};
use muster_work::plan::sequence::Role;
use muster_work::protection::{holds_data, is_custom, is_definition, is_secret, keep_annotation};
use muster_work::stand_ins::must_stay;

use crate::apply_error::ApplyError;
use crate::client::guard;
use crate::client::spoke::Target;
use crate::pass::memory::Repairs;
use crate::pass::part::{Part, completes, is_complete};
use crate::pass::state::Pass;

/// A manifest whose object is identified.
pub(super) struct Subject<'a> {
    pub(super) part: &'a Part<'a>,
    /// The position of that part, and of the manifest in the application.
    pub(super) part_at: usize,
    pub(super) at: usize,
    pub(super) meta: ManifestResourceMeta,
    pub(super) key: String,
    pub(super) config: EffectiveConfig<'a>,
    pub(super) role: Role,
}

impl Subject<'_> {
    pub(super) fn target(&self) -> Target<'_> {
        Target::from(&self.meta)
    }

    /// Returns whether its manifest is applied in this pass.
    pub(super) const fn is_active(&self) -> bool {
        matches!(self.role, Role::Apply | Role::Hook(_) | Role::Restore)
    }

    /// Returns whether its status has this condition, in whichever part it was.
    pub(super) fn had(&self, parts: &[Part<'_>], type_: &str) -> bool {
        let mut all = [self.part].into_iter().chain(parts);
        let entry = all.find_map(|part| part.entry(&self.meta));
        entry.is_some_and(|it| read::is_true(&it.conditions, type_))
    }
}

/// Returns the plan of an object, and the digest of its manifest if that has a `Complete` rule.
pub(super) async fn plan<'a>(
    pass: &mut Pass<'a>,
    subject: &Subject<'a>,
    mut parsed: ParsedManifest,
) -> Result<(Box<ObjectPlan>, Option<Digest>), ApplyError> {
    let Subject {
        part,
        meta,
        config,
        role,
        ..
    } = subject;
    let (id, manifest) = (subject.target().id(), &mut parsed.object);
    let is_create_only = *config.strategy() == Strategy::CreateOnly;
    let is_hook = matches!(role, Role::Hook(_) | Role::Restore | Role::Discard);
    let is_run = match (&*meta.group, &*meta.kind) {
        _ if *config.strategy() == Strategy::ReadOnly => false,
        ("batch", "Job") => is_hook || *role == Role::Apply,
        ("", "Pod") => is_hook,
        _ => false,
    };
    let first = &pass.parts[0].work;
    let disposal = Disposal {
        to_restore: (first.is_rollback || first.is_undo) && !is_create_only,
        to_recreate: (is_hook || asks_for_recreation(manifest)) && !is_create_only,
        on_success: is_hook && hook::has_policy(manifest, "hook-succeeded"),
        on_failure: is_hook && hook::has_policy(manifest, "hook-failed"),
    };
    // CreateOnly does not write the keep annotation to an existing object, so that object is orphaned.
    let is_orphan = pass.dry_run.is_some()
        || part.orphans.contains(id)
        || is_create_only && keep_annotation(manifest).is_some();
    let may_have_to_stay = must_stay(manifest) || may_be_key(manifest);
    let version = completes(config.condition_rules).then(|| Digest::of(manifest));
    let key = key_facts(pass, subject, request(manifest).is_some());
    let mut history = past(pass, subject);
    let is_guarded = subject.is_active()
        && (adoption::policy(&part.work.labels) != AdoptionPolicy::Always
            || part.work.labels.contains_key(GUARD_LABEL))
        && !part.has_applied(meta);
    let guarded = is_guarded.then(|| Desired::new(parsed.clone(), !meta.namespace.is_empty()));
    let occasion = match role {
        Role::Hook(occasion) => occasion.as_ref(),
        _ => None,
    };
    let renewal = occasion.filter(|_| is_custom(&meta.group) && !is_create_only);
    if let Some(occasion) = renewal.filter(|_| pass.dry_run.is_none()) {
        runs::note_occasion(&mut parsed.object, occasion);
    }
    let run = is_run.then(|| {
        // A diff does not show what the agent adds.
        let mut copy = pass.dry_run.map(|_| parsed.object.clone());
        Run::prepare(
            copy.as_mut().unwrap_or(&mut parsed.object),
            disposal.to_recreate,
            occasion,
        )
    });
    let want = match role {
        // Such an object may have finished and gone, and does not run again.
        _ if history.is_applied
            && pass
                .dry_run
                .is_some_and(|it| if is_hook { !it.revised } else { is_run }) =>
        {
            Want::Nothing
        }
        Role::Wait(_) => Want::Nothing,
        Role::Skip | Role::Discard if *config.strategy() == Strategy::ReadOnly => Want::Nothing,
        Role::Skip => Want::Heir,
        Role::Discard => Want::Absence,
        _ if has_completed(pass, subject, version.as_ref()) => Want::Owner,
        Role::Apply | Role::Hook(_) | Role::Restore => {
            Box::pin(content(pass, subject, parsed)).await?
        }
    };
    // A preview shows that it would be created again, even with the same manifest.
    history.is_applied &= renewal.is_none() || pass.dry_run.is_none();
    let mut owner = pass.records.owner(subject.part_at);
    // Other objects get no anchor, so that they have exactly the owners that OCM gives them.
    let policy = pass.limits.policy;
    let is_anchored = policy.set.is_some() || policy.is_on() || holds_data(id);
    if is_anchored && !is_orphan && !matches!(want, Want::Nothing) {
        owner.anchor = pass.env.spoke.anchor().await?;
        if may_have_to_stay && policy.is_on() {
            owner.guard = Box::pin(guard::uid(pass.env)).await?;
        }
    }
    let guarded = guarded.filter(|_| matches!(want, Want::Content(_)));
    let goal = Goal {
        meta: meta.clone(),
        want,
        owner: OwnerChange::new(owner, !is_orphan),
        records: Arc::clone(&pass.records.names),
        labels: Arc::clone(&part.work.labels),
        key,
        run,
        occasion: renewal.cloned(),
        disposal,
        may_overwrite: config.has_own_strategy,
        guarded: guarded.transpose().map_err(Failure::from)?,
    };
    let is_new = pass.records.are_new && !pass.tally.has_found;
    Ok((Box::new(ObjectPlan::new(goal, history, is_new)), version))
}

fn key_facts(pass: &Pass<'_>, subject: &Subject<'_>, has_request: bool) -> KeyFacts {
    let id = subject.target().id();
    if !is_secret(id) {
        return KeyFacts::default();
    }
    let first = &pass.parts[0].work;
    let matched = pass.memory.ledger.breaks.get(&Digest::of(&subject.key));
    KeyFacts {
        is_source_doubtful: matched.copied().unwrap_or(0) < pass.memory.breaks(),
        claims: pass.tally.keys.claims(id.namespace, id.name),
        is_known: (pass.dry_run).is_some_and(|it| it.known.contains(&subject.at)),
        is_from_backup: subject.part.work.is_sent_back(),
        // An undo to a later release is a retry, and repeats its request.
        is_undone: first.is_undo && !first.follows_failure && (first.is_rollback || !has_request),
    }
}

fn past(pass: &Pass<'_>, subject: &Subject<'_>) -> Past {
    let ledger = &pass.memory.ledger;
    let may_be_key = is_secret(subject.target().id());
    let is_listed = may_be_key || !ledger.runs.is_empty() || !ledger.normalized.is_empty();
    let id = is_listed.then(|| Digest::of(&subject.key));
    let recorded = (id.as_ref().filter(|_| may_be_key))
        .and_then(|id| ledger.doubtful_key(id, &subject.part.work.spec_version()));
    Past {
        key: pass.memory.keys.get(&*subject.key).cloned().or(recorded),
        last: pass.memory.applied.get(&*subject.key).cloned(),
        is_applied: match pass.dry_run {
            Some(dry_run) => dry_run.unchanged.binary_search(&subject.at).is_ok(),
            None => subject.part.has_applied(&subject.meta),
        },
        was_ours: subject.had(pass.parts, MANIFEST_APPLIED),
        normalized: id
            .as_ref()
            .and_then(|id| ledger.normalized.get(id).cloned()),
        ended: id.and_then(|id| ledger.runs.get(&id).cloned()),
        generation: pass.parts[0].work.generation,
    }
}

/// Returns whether the object is complete and must not be written again.
///
/// Differs from upstream, where a complete object or work ignores every change of the spec.
fn has_completed(pass: &Pass<'_>, subject: &Subject<'_>, version: Option<&Digest>) -> bool {
    let is_unchanged = |version| {
        let applied = pass
            .memory
            .ledger
            .completable
            .get(&Digest::of(&subject.key));
        applied.is_none_or(|applied| applied == version)
    };
    is_complete(pass.parts)
        || version.is_some_and(is_unchanged) && subject.had(pass.parts, MANIFEST_COMPLETE)
}

/// Prepares a manifest for its update strategy.
async fn content<'a>(
    pass: &mut Pass<'a>,
    subject: &Subject<'a>,
    parsed: ParsedManifest,
) -> Result<Want, ApplyError> {
    let namespaced = !subject.meta.namespace.is_empty();
    let desired = |parsed| Desired::new(parsed, namespaced).map_err(Failure::from);
    // An older schema would prune the fields that users have written since.
    let is_fixed = pass.parts[0].work.is_rollback && is_definition(subject.target().id());
    let content = match subject.config.strategy() {
        // Falling back to another could overwrite what the user wants to keep.
        Strategy::Unrecognized(name) => return Err(ApplyError::Strategy(name.clone())),
        Strategy::ReadOnly => return Ok(Want::Nothing),
        Strategy::Update if !is_fixed => Content::Update(desired(parsed)?),
        Strategy::ServerSideApply if !is_fixed => {
            let intent = pass
                .observer
                .intent(pass.memory, subject.config, parsed, namespaced);
            Content::ServerSide(Box::new(intent.await?))
        }
        _ => Content::CreateOnly(desired(parsed)?),
    };
    if pass
        .memory
        .repairs
        .get(&*subject.key)
        .is_some_and(Repairs::is_paused)
    {
        pass.wait();
        return Ok(Want::Nothing);
    }
    Ok(Want::Content(content))
}
