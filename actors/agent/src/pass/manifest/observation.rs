//! Watches the object of a manifest, and evaluates its rules.

use std::time::Duration;

use actix::MailboxError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::{FeedbackScrapeType, ManifestResourceMeta};
use muster_informers::Concern;
use muster_work::feedback::{Feedback, FeedbackPlan};
use muster_work::manifest::Gvk;
use muster_work::manifest_config::EffectiveConfig;
use tracing::warn;

use super::intent::Intent;
use super::live::Live;
use crate::metrics;
use crate::observe::Reading;
use crate::pass::apply::{Completion, Wanted};
use crate::pass::evaluation::compile_rules;
use crate::pass::health::conditions;
use crate::pass::state::{Pass, completes};
use crate::plans::Plans;
use crate::plans::RulesOfKind;

/// How long to wait for a subscription. The supervisor replies at once unless it is restarting.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

impl<'a> Pass<'a> {
    /// Subscribes to the object or unsubscribes, as its options require.
    pub(super) async fn watch(
        &mut self,
        meta: &ManifestResourceMeta,
        key: &str,
        config: EffectiveConfig<'_>,
        readable: bool,
        plans: &Plans,
    ) {
        let wanted =
            *config.scrape == FeedbackScrapeType::Watch && readable && !self.memory.resting;
        if !wanted {
            self.memory.subscriptions.remove(key);
            return;
        }
        let limits = self.settings.feedback;
        let subscriptions = &mut self.memory.subscriptions;
        if let Some(known) = subscriptions.get_mut(key)
            && known.is_for(plans, limits)
        {
            known.ordinal = meta.ordinal;
            return;
        }
        if let Some(informers) = self.informers {
            let request = subscriptions.request(informers, key, meta, plans.clone(), limits);
            let reply = tokio::time::timeout(SUBSCRIBE_TIMEOUT, request).await;
            match reply.unwrap_or(Err(MailboxError::Timeout)) {
                Ok(object) => return subscriptions.insert(object),
                Err(error) => {
                    let (cluster, work) = (&self.env.cluster, &self.work.name);
                    warn!(cluster = cluster.as_str(), %work, %error, "failed to subscribe, retrying");
                    self.informers = None;
                    self.requeue.requests = true;
                }
            }
        }
        // An earlier subscription would report values by outdated rules.
        subscriptions.remove(key);
    }

    /// Returns which changes of the object need a repair before the next poll.
    pub(super) fn concern(
        &mut self,
        key: &str,
        config: EffectiveConfig<'_>,
        intent: Option<&Intent>,
    ) -> Concern {
        let subscribed = self.memory.subscriptions.get_mut(key);
        match intent {
            _ if subscribed.is_some_and(|it| it.poll_reason().is_none()) => Concern::Watched,
            // An object that is deleted when it finishes must not run again any sooner.
            _ if completes(config.condition_rules) => Concern::Nothing,
            Some(Intent::Write(Wanted::CreateOnly(_))) => Concern::Existence,
            Some(Intent::Write(_)) => Concern::Content,
            Some(Intent::Read | Intent::Nothing) | None => Concern::Nothing,
        }
    }

    /// Records the read, and returns why the object is polled if it should be watched.
    pub(super) fn compare(
        &mut self,
        key: &str,
        read: Option<Reading>,
        feedback: Option<&Feedback>,
    ) -> Option<String> {
        let watched = self.memory.subscriptions.get_mut(key)?;
        if let Some(read) = read {
            watched.record_read(read, feedback);
        }
        watched.poll_reason().map(ToString::to_string)
    }

    /// Returns the completion rules of an applied object.
    pub(super) fn completion(
        &self,
        meta: &ManifestResourceMeta,
        config: EffectiveConfig<'_>,
        plans: &Plans,
    ) -> Completion {
        let may = completes(config.condition_rules) && self.applied_before(meta);
        Completion {
            rules: may.then(|| (plans.rules.clone(), self.work.generation)),
        }
    }

    /// The compiled rules of a manifest.
    pub(super) async fn plans(
        &mut self,
        ordinal: usize,
        config: EffectiveConfig<'a>,
        gvk: Gvk<'_>,
    ) -> Plans {
        if config.feedback_rules.is_empty() && config.condition_rules.is_empty() {
            return Plans::default();
        }
        if let Some(known) = self.memory.plans.get(&ordinal) {
            return known.clone();
        }
        let rules = RulesOfKind {
            feedback_rules: config.feedback_rules.as_ptr().addr(),
            condition_rules: config.condition_rules.as_ptr().addr(),
            gvk: [gvk.group, gvk.version, gvk.kind].map(ToOwned::to_owned),
        };
        let plans = if let Some(compiled) = self.compiled.get(&rules) {
            compiled.clone()
        } else {
            let plans = Plans {
                feedback: FeedbackPlan::shared(config.feedback_rules),
                rules: compile_rules(config.condition_rules, gvk).await,
            };
            self.compiled.insert(rules, plans.clone());
            plans
        };
        self.memory.plans.insert(ordinal, plans.clone());
        plans
    }

    /// Evaluates the rules on an object. `hidden` replaces values that the executor may not read.
    pub(super) async fn read(
        &self,
        live: Live,
        hidden: Option<Feedback>,
        plans: &Plans,
    ) -> (Option<Feedback>, Option<Vec<Condition>>) {
        let Live::Found(object) = live else {
            return (None, None);
        };
        if hidden.is_some() {
            return (hidden, None);
        }
        let values = plans.feedback.evaluate(&object, self.settings.feedback);
        if !plans.feedback.is_empty() {
            metrics::feedback_evaluated(!values.errors.is_empty());
        }
        let generation = self.work.generation;
        let derived = conditions(&self.env.spoke, &plans.rules, object, generation).await;
        (Some(values), derived)
    }
}
