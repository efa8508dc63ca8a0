//! Compiles the options of manifests, and subscribes to their objects.

use std::collections::HashMap;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use actix::MailboxError;
use muster_api::work::{ConditionRule, ManifestResourceMeta};
use muster_cloudevents::work::MAX_CONTENT_BYTES;
use muster_contract::manifest::{Gvk, ParsedManifest};
use muster_informers::SubscriptionClient;
use muster_work::apply::server_side::{IgnoreFields, Intent};
use muster_work::feedback::{FeedbackLimits, FeedbackPlan};
use muster_work::manifest_config::{EffectiveConfig, ManifestConfigs};
use muster_work::plan::object::Failure;
use tracing::warn;

use crate::apply_error::ApplyError;
use crate::env::Env;
use crate::pass::evaluation::{compile_ignore_fields, compile_rules};
use crate::pass::memory::Memory;
use crate::pass::part::Part;
use crate::plans::{Plans, RulesOfKind};

/// How long to wait for a subscription. The supervisor replies at once unless it is restarting.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The options of an application. Manifests with the same options share what is compiled from them.
pub(super) struct Observer<'a> {
    /// Those of each part.
    pub(super) configs: Vec<ManifestConfigs<'a>>,
    pub(super) limits: FeedbackLimits,
    pub(super) checks_health: bool,
    /// `None` once a subscription has failed, so that a pass waits for at most one timeout.
    informers: Option<&'a SubscriptionClient>,
    compiled: HashMap<RulesOfKind, Plans>,
    /// By the address of their settings.
    ignore_fields: HashMap<usize, Arc<IgnoreFields>>,
}

impl<'a> Observer<'a> {
    pub(super) fn new(
        env: &Env,
        parts: &[Part<'a>],
        informers: Option<&'a SubscriptionClient>,
    ) -> Self {
        let configs = |part: &Part<'a>| {
            // Those from a `manifest` event name no object. Anyone can set the annotation, though.
            if part.work.is_single_manifest && part.spec.workload.manifests.len() == 1 {
                ManifestConfigs::for_any_object(&part.spec.manifest_configs)
            } else {
                ManifestConfigs::new(&part.spec.manifest_configs)
            }
        };
        let mut limits = env.settings().feedback;
        // The source of such an event wants the object's full status.
        if parts[0].work.is_single_manifest {
            limits.raw_json = true;
            limits.max_json_raw_bytes = limits.max_json_raw_bytes.max(MAX_CONTENT_BYTES);
        }
        Self {
            configs: parts.iter().map(configs).collect(),
            limits,
            checks_health: muster_contract::entries::has_health_request(
                &parts[0].spec.manifest_configs,
            ),
            informers,
            compiled: HashMap::new(),
            ignore_fields: HashMap::new(),
        }
    }

    /// Subscribes to the object for these plans, or unsubscribes. Returns whether that has worked.
    pub(super) async fn watch(
        &mut self,
        memory: &mut Memory,
        meta: &ManifestResourceMeta,
        key: &str,
        plans: Option<&Plans>,
    ) -> bool {
        let (plans, subscriptions) = (plans.filter(|_| !memory.resting), &mut memory.subscriptions);
        if let Some(known) = subscriptions.get_mut(key)
            && plans.is_some_and(|plans| known.is_for(plans, self.limits))
        {
            known.ordinal = meta.ordinal;
            return true;
        }
        let (Some(plans), Some(informers)) = (plans, self.informers) else {
            subscriptions.remove(key);
            return true;
        };
        let request = subscriptions.request(informers, key, meta, plans.clone(), self.limits);
        let reply = tokio::time::timeout(SUBSCRIBE_TIMEOUT, request).await;
        match reply.unwrap_or(Err(MailboxError::Timeout)) {
            Ok(object) => subscriptions.insert(object),
            Err(error) => {
                warn!(object = key, %error, "failed to subscribe, retrying");
                // An earlier subscription would report values by outdated rules.
                subscriptions.remove(key);
                self.informers = None;
            }
        }
        self.informers.is_some()
    }

    /// Returns the compiled rules of the manifest at a position.
    pub(super) async fn plans(
        &mut self,
        memory: &mut Memory,
        at: usize,
        config: EffectiveConfig<'a>,
        hub_rule: &[ConditionRule],
        gvk: Gvk<'_>,
    ) -> Plans {
        if config.feedback_rules.is_empty()
            && config.condition_rules.is_empty()
            && hub_rule.is_empty()
        {
            return Plans::default();
        }
        if let Some(known) = memory.plans.get(&at) {
            return known.clone();
        }
        let rules = RulesOfKind {
            feedback_rules: config.feedback_rules.as_ptr().addr(),
            condition_rules: config.condition_rules.as_ptr().addr(),
            hub_rule: hub_rule.as_ptr().addr(),
            gvk: [gvk.group, gvk.version, gvk.kind].map(ToOwned::to_owned),
        };
        let plans = match self.compiled.get(&rules) {
            Some(compiled) => compiled.clone(),
            None => Plans {
                feedback: FeedbackPlan::shared(config.feedback_rules),
                rules: compile_rules(config.condition_rules, gvk)
                    .await
                    .with_hub_rule(compile_rules(hub_rule, gvk).await),
            },
        };
        self.compiled.insert(rules, plans.clone());
        memory.plans.insert(at, plans.clone());
        plans
    }

    /// Prepares a manifest for server-side apply.
    pub(super) async fn intent(
        &mut self,
        memory: &mut Memory,
        config: EffectiveConfig<'_>,
        parsed: ParsedManifest,
        namespaced: bool,
    ) -> Result<Intent, ApplyError> {
        let settings = config
            .update_strategy
            .and_then(|it| it.server_side_apply.as_ref());
        let place = settings.map_or(0, |settings| ptr::from_ref(settings).addr());
        let settings = settings.cloned().unwrap_or_default();
        let known = memory.ignore_fields.get(&parsed.ordinal);
        let ignore = match known.or_else(|| self.ignore_fields.get(&place)) {
            Some(ignore) => Arc::clone(ignore),
            None => Arc::new(
                compile_ignore_fields(&settings)
                    .await
                    .map_err(Failure::from)?,
            ),
        };
        self.ignore_fields.insert(place, Arc::clone(&ignore));
        memory
            .ignore_fields
            .insert(parsed.ordinal, Arc::clone(&ignore));
        Ok(Intent::new(parsed, namespaced, &settings, ignore)?)
    }
}
