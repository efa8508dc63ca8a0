//! Decides what to do with the object of a manifest.

use std::ptr;
use std::sync::Arc;

use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{ManifestResourceMeta, UpdateStrategyType};
use muster_work::apply::runs::{Run, asks_for_recreation};
use muster_work::apply::{Desired, Digest, server_side};
use muster_work::dry_run::reports_drift;
use muster_work::executor::could_escalate;
use muster_work::feedback::Feedback;
use muster_work::manifest::{DuplicateManifest, ParsedManifest};
use muster_work::manifest_config::EffectiveConfig;
use muster_work::protection::{is_definition, keep_annotation};
use serde_json::Value;

use super::live::id_of;
use crate::pass::apply::{Strategy, Wanted};
use crate::pass::apply_error::ApplyError;
use crate::pass::evaluation::compile_ignore_fields;
use crate::pass::state::{Pass, completes};

/// The action for an object.
#[derive(Debug)]
pub(super) enum Intent {
    /// None, because it is complete.
    Nothing,
    /// Only read it.
    Read,
    /// Apply the manifest.
    Write(Wanted),
}

/// What a manifest asks for besides its content.
pub(super) struct Traits {
    /// Set if its object runs to completion.
    pub(super) run: Option<Run>,
    /// Whether later manifests wait for that.
    pub(super) is_hook: bool,
    pub(super) may_recreate: bool,
    pub(super) is_orphan: bool,
    /// The digest of the manifest, if it has a `Complete` rule.
    pub(super) version: Option<Digest>,
}

/// The result of [`Pass::decide`].
pub(super) struct Decision {
    pub(super) intent: Result<Intent, ApplyError>,
    pub(super) traits: Traits,
    /// Set if the object is compared with it: for drift, for adoption or in a dry run.
    pub(super) manifest: Option<Desired>,
    /// What replaces the feedback if the executor may not read the object.
    pub(super) hidden: Option<Feedback>,
}

impl Pass<'_> {
    /// Decides what to do with an object, as far as its executor and the adoption policy allow.
    pub(super) async fn decide(
        &mut self,
        meta: &ManifestResourceMeta,
        key: &str,
        config: EffectiveConfig<'_>,
        mut parsed: ParsedManifest,
    ) -> Decision {
        let is_guarded =
            self.extras.adoption != AdoptionPolicy::Always && !self.applied_before(meta);
        let is_compared = self.reports_drift(config) || is_guarded || self.extras.dry_run.is_some();
        let compared =
            is_compared.then(|| Desired::new(parsed.clone(), !meta.namespace.is_empty()));
        let rights = could_escalate(id_of(meta)).then(|| parsed.object.clone());
        let traits = self.traits(meta, config, &mut parsed.object);
        let is_complete = self.is_complete(meta, key, traits.version.as_ref());
        let mut intent = self.wanted(meta, config, key, parsed, is_complete).await;
        if let (Some(end), Ok(Intent::Write(_))) = (self.extras.frozen_until, &intent) {
            intent = match traits.run {
                _ if !self.applied_before(meta) => Err(ApplyError::Frozen(end)),
                Some(_) => Ok(Intent::Nothing),
                None => Ok(Intent::Read),
            };
        }
        // Even a complete object gets an owner, and so goes with the work.
        let touches = intent.is_ok();
        let grants = rights.filter(|_| matches!(intent, Ok(Intent::Write(_))));
        let (allowed, hidden) = self.executor_may(meta, config, touches, grants).await;
        if touches {
            intent = allowed.and(intent);
        }
        let manifest = compared.transpose().unwrap_or_else(|error| {
            intent = Err(error.into());
            None
        });
        if let (Some(manifest), Ok(Intent::Write(_)), true) = (&manifest, &intent, is_guarded) {
            intent = Box::pin(self.may_adopt(meta, manifest)).await.and(intent);
        }
        Decision {
            intent,
            traits,
            manifest,
            hidden,
        }
    }

    /// Returns whether the status says how an object differs from its manifest.
    pub(super) fn reports_drift(&self, config: EffectiveConfig<'_>) -> bool {
        let is_repaired = matches!(
            config.strategy(),
            UpdateStrategyType::Update | UpdateStrategyType::ServerSideApply
        );
        reports_drift(config.condition_rules) || is_repaired && self.extras.frozen_until.is_some()
    }

    /// Reads what a manifest asks for, and adds to it what a run needs.
    fn traits(
        &self,
        meta: &ManifestResourceMeta,
        config: EffectiveConfig<'_>,
        manifest: &mut Value,
    ) -> Traits {
        let strategy = config.strategy();
        let is_create_only = *strategy == UpdateStrategyType::CreateOnly;
        let is_run = match (&*meta.group, &*meta.kind) {
            _ if *strategy == UpdateStrategyType::ReadOnly => false,
            ("batch", "Job") => true,
            ("", "Pod") => self.stage.is_hook(),
            _ => false,
        };
        let is_hook = is_run && self.stage.is_hook();
        // CreateOnly does not bring the annotation to an existing object.
        let is_orphan = self.orphans.contains(id_of(meta))
            || is_create_only && keep_annotation(manifest).is_some();
        let may_recreate = (is_hook || asks_for_recreation(manifest)) && !is_create_only;
        Traits {
            version: completes(config.condition_rules).then(|| Digest::of(manifest)),
            run: (is_run && self.extras.dry_run.is_none())
                .then(|| Run::prepare(manifest, may_recreate)),
            is_hook,
            may_recreate,
            is_orphan,
        }
    }

    /// Decides whether and how to write the manifest.
    async fn wanted(
        &mut self,
        meta: &ManifestResourceMeta,
        config: EffectiveConfig<'_>,
        key: &str,
        parsed: ParsedManifest,
        is_complete: bool,
    ) -> Result<Intent, ApplyError> {
        let namespaced = !meta.namespace.is_empty();
        let first = *self.objects.entry(key.into()).or_insert(parsed.ordinal);
        if first != parsed.ordinal {
            return Err(ApplyError::Duplicate(DuplicateManifest {
                first,
                second: parsed.ordinal,
                api_version: parsed.api_version().to_owned(),
                kind: meta.kind.clone(),
                namespace: meta.namespace.clone(),
                name: meta.name.clone(),
            }));
        }
        if is_complete {
            return Ok(Intent::Nothing);
        }
        let strategy = match Strategy::try_from(config.strategy())? {
            // An older schema would prune the fields that users have written since.
            Strategy::Update | Strategy::ServerSideApply
                if self.work.is_rollback && is_definition(id_of(meta)) =>
            {
                Strategy::CreateOnly
            }
            strategy => strategy,
        };
        match strategy {
            Strategy::ReadOnly => Ok(Intent::Read),
            Strategy::Update => Ok(Intent::Write(Wanted::Update(Desired::new(
                parsed, namespaced,
            )?))),
            Strategy::CreateOnly => Ok(Intent::Write(Wanted::CreateOnly(Desired::new(
                parsed, namespaced,
            )?))),
            Strategy::ServerSideApply => {
                let intent = self.server_side(config, parsed, namespaced).await?;
                Ok(Intent::Write(Wanted::ServerSideApply(intent.into())))
            }
        }
    }

    /// Prepares a manifest for server-side apply.
    async fn server_side(
        &mut self,
        config: EffectiveConfig<'_>,
        parsed: ParsedManifest,
        namespaced: bool,
    ) -> Result<server_side::Intent, ApplyError> {
        let strategy = config.update_strategy;
        let settings = strategy.and_then(|strategy| strategy.server_side_apply.as_ref());
        // Manifests with the same options share them, so their address is the cache key.
        let place = settings.map_or(0, |settings| ptr::from_ref(settings).addr());
        let settings = settings.cloned().unwrap_or_default();
        let ordinal = parsed.ordinal;
        let known = self.memory.ignore_fields.get(&ordinal);
        let ignore = match known.or_else(|| self.ignore_fields.get(&place)) {
            Some(ignore) => Arc::clone(ignore),
            None => Arc::new(compile_ignore_fields(&settings).await?),
        };
        self.ignore_fields.insert(place, Arc::clone(&ignore));
        self.memory
            .ignore_fields
            .insert(ordinal, Arc::clone(&ignore));
        Ok(server_side::Intent::new(
            parsed, namespaced, &settings, ignore,
        )?)
    }
}
