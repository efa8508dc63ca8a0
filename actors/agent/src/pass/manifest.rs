//! Reconciles one manifest.

use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use actix::MailboxError;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{MANIFEST_APPLIED, MANIFEST_COMPLETE};
use muster_api::set_options::AdoptionPolicy;
use muster_api::work::{
    AppliedManifestResourceMeta, FeedbackScrapeType, ManifestResourceMeta, UpdateStrategyType,
};
use muster_informers::{Concern, ObjectRead, Stamp};
use muster_watchdog::working_on;
use muster_work::apply::hooks::Stage;
use muster_work::apply::runs::{Ended, Run, asks_for_recreation};
use muster_work::apply::{Desired, Digest, server_side};
use muster_work::availability::is_identified;
use muster_work::conditions::{ApplyFailure, describe};
use muster_work::dry_run::{Effect, reports_drift};
use muster_work::executor::{self, Denial, Verb, could_escalate, verbs_to_apply};
use muster_work::feedback::{Feedback, FeedbackPlan};
use muster_work::health;
use muster_work::manifest::{DuplicateManifest, Gvk, ManifestError, ParsedManifest};
use muster_work::manifest_config::EffectiveConfig;
use muster_work::ownership::{ObjectId, Owner};
use muster_work::removal::keep_annotation;
use serde_json::Value;
use tracing::warn;

use crate::cache::access::Reviews;
use crate::client::calls::{ApiError, Lookup};
use crate::client::rest_mapper::MapError;
use crate::client::spoke::Target;
use crate::metrics;
use crate::object_key::{gvk_of, key_of, path_of};
use crate::observe::Reading;
use crate::pass::apply::{Completion, Strategy, Wanted};
use crate::pass::apply_error::ApplyError;
use crate::pass::evaluation::{compile_ignore_fields, compile_rules};
use crate::pass::health::{awaits_pods, conditions};
use crate::pass::memory::Repairs;
use crate::pass::preview::drift;
use crate::pass::sequence::Standby;
use crate::pass::state::{Pass, Tracked, completes};
use crate::pass::work_status::{ManifestReport, NotApplied, ReadOutcome};
use crate::pass::write::Subject;
use crate::plans::Plans;
use crate::plans::RulesOfKind;

/// How long to wait for a subscription. The supervisor replies at once unless it is restarting.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result for one manifest.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) report: ManifestReport,
    pub(crate) tracked: Tracked,
}

/// The live state of the object.
enum Live {
    Found(Value),
    NotFound,
    Failed(String),
    /// It was not read, because its path is unknown.
    Unidentified,
}

impl Live {
    fn outcome(&self) -> ReadOutcome {
        match self {
            Self::Found(_) => ReadOutcome::Found,
            Self::NotFound => ReadOutcome::NotFound,
            Self::Failed(error) => ReadOutcome::Failed(error.clone()),
            Self::Unidentified => ReadOutcome::Unidentified,
        }
    }

    /// Returns whether the object exists and is not being deleted.
    fn is_staying(&self) -> bool {
        matches!(self, Self::Found(live) if live["metadata"]["deletionTimestamp"].is_null())
    }

    fn drift_from(&self, manifest: &Desired) -> Option<Effect> {
        match self {
            Self::Found(live) => Some(drift(manifest, Some(live))),
            Self::NotFound => Some(drift(manifest, None)),
            Self::Failed(_) | Self::Unidentified => None,
        }
    }
}

/// The action for an object.
#[derive(Debug)]
enum Intent {
    /// None, because it is complete.
    Nothing,
    /// Only read it.
    Read,
    /// Apply the manifest.
    Write(Wanted),
}

/// What a manifest asks for besides its content.
struct Traits {
    /// Set if its object runs to completion.
    run: Option<Run>,
    /// Whether later manifests wait for that.
    is_hook: bool,
    may_recreate: bool,
    is_orphan: bool,
    /// The digest of the manifest, if it has a `Complete` rule.
    version: Option<Digest>,
}

/// What has become of an object.
#[derive(Default)]
struct Done {
    /// The object, if the step has read it and it exists.
    live: Option<Value>,
    /// How it has finished, if it is a run.
    ended: Option<Ended>,
    /// What a dry run has found.
    effect: Option<Effect>,
}

/// Returns the identity in a manifest, without the resource.
fn identity(ordinal: i32, parsed: &ParsedManifest) -> ManifestResourceMeta {
    let gvk = parsed.gvk();
    ManifestResourceMeta {
        ordinal,
        group: gvk.group.to_owned(),
        version: gvk.version.to_owned(),
        kind: gvk.kind.to_owned(),
        resource: String::new(),
        namespace: parsed.namespace().to_owned(),
        name: parsed.name().to_owned(),
    }
}

/// Returns the outcome of a read, and the record entry.
fn reading_of(live: &Live, meta: &ManifestResourceMeta) -> (Option<Reading>, Tracked) {
    match live {
        Live::Found(object) => (
            Some(Reading::of(object)),
            Tracked::Object(record_of(meta, object)),
        ),
        Live::NotFound => (Some(Reading::Absent), Tracked::Absent),
        Live::Failed(_) | Live::Unidentified => (None, Tracked::Unresolved),
    }
}

/// Returns a read for the change detector, if the object's state is known.
fn object_read(live: &Live, meta: &ManifestResourceMeta, concern: Concern) -> Option<ObjectRead> {
    let stamp = match live {
        Live::Found(object) => Some(Stamp::of(object)?),
        Live::NotFound => None,
        Live::Failed(_) | Live::Unidentified => return None,
    };
    Some(ObjectRead {
        path: path_of(meta),
        stamp,
        concern,
    })
}

impl<'a> Pass<'a> {
    /// Applies one manifest and reads its object. Errors go into the report, and retries into
    /// [`Pass::requeue`].
    pub(crate) async fn manifest(
        &mut self,
        ordinal: usize,
        parsed: Result<ParsedManifest, ManifestError>,
        owner: Result<&Owner, &ApplyError>,
    ) -> Object {
        let position = i32::try_from(ordinal).unwrap_or(i32::MAX);
        let parsed = match parsed {
            Ok(parsed) => parsed,
            Err(error) => {
                let meta = ManifestResourceMeta {
                    ordinal: position,
                    ..ManifestResourceMeta::default()
                };
                let error = error.to_string();
                return self.not_applied(meta, error, &Live::Unidentified, Tracked::Unresolved);
            }
        };
        let gvk = parsed.gvk();
        let mut meta = identity(position, &parsed);
        working_on(format!("{} {}/{}", meta.kind, meta.namespace, meta.name));
        if let Err(error) = parsed.check_name() {
            // Such a manifest can never have been applied.
            let error = error.to_string();
            return self.not_applied(meta, error, &Live::Unidentified, Tracked::Absent);
        }
        let owner = match owner {
            Ok(owner) => owner,
            Err(error) => return self.given_up(meta, error),
        };
        if let Some(lost) = self.lost.clone() {
            return self.given_up(meta, &lost.into());
        }

        let duplicate = self.named.add(&parsed, None);
        let mapping = match (self.env.spoke.mapper.find(gvk).await, duplicate) {
            (Ok(mapping), _) => mapping,
            // The first manifest for this object reports the missing kind.
            (Err(MapError::NoKind { .. }), Err(duplicate)) => {
                let error = duplicate.to_string();
                return self.not_applied(meta, error, &Live::Unidentified, Tracked::Absent);
            }
            (Err(error), _) => return self.unmapped(meta, &parsed, &error),
        };
        meta.resource = mapping.resource;
        if !mapping.namespaced {
            meta.namespace.clear();
        } else if meta.namespace.is_empty() {
            let error = ApplyError::NoNamespace(meta.kind.clone()).to_string();
            return self.not_applied(meta, error, &Live::NotFound, Tracked::Absent);
        }

        match self.configs.find(id_of(&meta)) {
            Ok(config) => {
                let is_read_only = *config.strategy() == UpdateStrategyType::ReadOnly;
                if let Some(standby) = self.standby(&parsed, is_read_only) {
                    return Box::pin(self.stand_by(meta, ordinal, standby)).await;
                }
                self.object(meta, config, parsed, mapping.namespaced, owner)
                    .await
            }
            Err(error) => {
                let error = error.to_string();
                let live = Live::Failed(error.clone());
                self.not_applied(meta, error, &live, Tracked::Unresolved)
            }
        }
    }

    /// Only looks an object up, so that it stays in the record.
    async fn stand_by(
        &mut self,
        meta: ManifestResourceMeta,
        ordinal: usize,
        why: Standby,
    ) -> Object {
        let key = key_of(&meta);
        self.memory.subscriptions.remove(&key);
        self.objects.entry(key.into()).or_insert(ordinal);
        let mut live = self.look_up(&meta).await;
        if let (Stage::Skipped, Live::Found(object)) = (self.stage, &mut live) {
            // No pass waits for its result any longer.
            self.let_go(Target::from(&meta), object).await;
        }
        self.reads
            .extend(object_read(&live, &meta, Concern::Nothing));
        let (_, tracked) = reading_of(&live, &meta);
        let seen = live.outcome();
        let report = match why {
            Standby::Waiting(wait) => ManifestReport::new(meta, Err(wait), seen),
            Standby::NotNeeded(why) if seen == ReadOutcome::NotFound => {
                ManifestReport::new(meta, Ok(()), ReadOutcome::NotNeeded(why))
            }
            Standby::NotNeeded(_) => ManifestReport::new(meta, Ok(()), seen),
        };
        Object { report, tracked }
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
        // An executor is only checked for the right to delete what goes with its work.
        let may_delete = self.executor.is_none() || !self.orphans.contains(id_of(meta));
        let may_recreate =
            (is_hook || asks_for_recreation(manifest)) && !is_create_only && may_delete;
        Traits {
            version: completes(config.condition_rules).then(|| Digest::of(manifest)),
            run: (is_run && self.extras.dry_run.is_none())
                .then(|| Run::prepare(manifest, may_recreate)),
            is_hook,
            may_recreate,
            is_orphan,
        }
    }

    /// Applies a manifest whose object is identified, and reads that.
    async fn object(
        &mut self,
        meta: ManifestResourceMeta,
        mut config: EffectiveConfig<'a>,
        mut parsed: ParsedManifest,
        namespaced: bool,
        owner: &Owner,
    ) -> Object {
        let (key, ordinal) = (key_of(&meta), parsed.ordinal);
        let shows_drift = reports_drift(config.condition_rules);
        let is_guarded =
            self.extras.adoption != AdoptionPolicy::Always && !self.applied_before(&meta);
        let compared = (shows_drift || is_guarded || self.extras.dry_run.is_some())
            .then(|| Desired::new(parsed.clone(), namespaced));
        let rights = could_escalate(id_of(&meta)).then(|| parsed.object.clone());
        let traits = self.traits(&meta, config, &mut parsed.object);
        let has_health =
            (self.extras.checks_health || traits.is_hook) && health::applies_to(gvk_of(&meta));
        if has_health {
            config.scrape = &FeedbackScrapeType::Watch;
        }
        let is_complete = self.is_complete(&meta, &key, traits.version.as_ref());
        let mut wanted = self.wanted(&meta, config, &key, parsed, is_complete).await;
        let touches = matches!(wanted, Ok(Intent::Read | Intent::Write(_)));
        let grants = rights.filter(|_| matches!(wanted, Ok(Intent::Write(_))));
        let (allowed, hidden) = self.executor_may(&meta, config, touches, grants).await;
        if touches {
            wanted = allowed.and(wanted);
        }
        let manifest = compared.transpose().unwrap_or_else(|error| {
            wanted = Err(error.into());
            None
        });
        if let (Some(manifest), Ok(Intent::Write(_)), true) = (&manifest, &wanted, is_guarded) {
            wanted = Box::pin(self.may_adopt(&meta, manifest)).await.and(wanted);
        }
        let mut plans = self.plans(ordinal, config, gvk_of(&meta)).await;
        if has_health {
            plans.rules = plans.rules.with_health();
        }
        if !matches!(wanted, Err(ApplyError::Duplicate(_))) {
            // Before it is read, so that no change after that is missed.
            self.watch(&meta, &key, config, hidden.is_none(), &plans)
                .await;
        }
        let completion = self.completion(&meta, config, &plans);
        let concern = self.concern(&key, config, wanted.as_ref().ok());
        let subject = Subject {
            meta: &meta,
            key: &key,
            owner,
            is_orphan: traits.is_orphan,
            may_recreate: traits.may_recreate,
        };
        let done = match wanted {
            Ok(intent) => {
                let step = self.step(subject, &traits, intent, manifest.as_ref(), &completion);
                Box::pin(step).await
            }
            Err(error) => Err(error),
        };
        let (mut applied, done) = match done {
            Ok(done) => (Ok(()), done),
            Err(error) => (Err(error), Done::default()),
        };
        if traits.is_hook && applied.is_ok() {
            applied = self.hook_result(&meta, done.ended.as_ref());
        }
        let live = match done.live {
            Some(live) => Live::Found(live),
            None if done.ended.is_some() => Live::NotFound,
            None => self.look_up(&meta).await,
        };
        self.reads.extend(object_read(&live, &meta, concern));
        let (read, mut tracked) = reading_of(&live, &meta);
        if self.extras.dry_run.is_some() || matches!(applied, Err(ApplyError::Adoption(_))) {
            tracked = Tracked::Absent;
        }
        let stand_in = (traits.run.zip(done.ended))
            .filter(|_| !live.is_staying())
            .map(|(run, ended)| run.stand_in(&ended));
        let is_removed = stand_in.is_some();
        let live = stand_in.map_or(live, Live::Found);
        let compared = manifest.filter(|_| shows_drift && hidden.is_none());
        let effect = done.effect.or_else(|| live.drift_from(&compared?));
        let mut report =
            ManifestReport::new(meta, applied.map_err(NotApplied::from), live.outcome());
        if is_removed {
            report.seen = ReadOutcome::NotNeeded("It has finished, and was removed");
        }
        (report.feedback, report.derived) = self.read(live, hidden, &plans).await;
        self.requeue.pods |=
            (report.derived.as_ref()).is_some_and(|it| awaits_pods(&report.meta, it));
        if let Some(effect) = effect {
            report
                .derived
                .get_or_insert_default()
                .push(self.drifted(&effect));
        }
        report.polled = self.compare(&key, read, report.feedback.as_ref());
        report.warnings = self.memory.warnings.get(&*key).cloned();
        report.fight = self.memory.repairs.get(&*key).and_then(Repairs::fight);
        report.plans = plans;
        Object { report, tracked }
    }

    /// Carries out an intent. `manifest` is set in a dry run.
    async fn step(
        &mut self,
        subject: Subject<'_>,
        traits: &Traits,
        intent: Intent,
        manifest: Option<&Desired>,
        completion: &Completion,
    ) -> Result<Done, ApplyError> {
        let mut done = Done::default();
        let repairs = self.memory.repairs.get(subject.key);
        let wanted = match intent {
            Intent::Read => {
                // Another work may write it now. If the manifest returns, that is no repair.
                self.memory.applied.remove(subject.key);
                return Ok(done);
            }
            Intent::Write(_) if repairs.is_some_and(Repairs::is_paused) => {
                self.wait();
                return Ok(done);
            }
            Intent::Write(wanted) => Some(wanted),
            Intent::Nothing => None,
        };
        if let (Some(_), Some(manifest)) = (self.extras.dry_run, manifest) {
            if let Some(wanted) = wanted {
                done.effect = Some(Box::pin(self.try_write(subject, wanted, manifest)).await?);
            }
            return Ok(done);
        }
        if let Some(run) = &traits.run {
            (done.live, done.ended) = Box::pin(self.advance(subject, run, wanted.as_ref())).await?;
        } else if let Some(wanted) = &wanted {
            done.live = Some(self.write(subject, wanted, completion).await?);
        } else if let Live::Found(mut live) = self.look_up(subject.meta).await {
            self.keep_owner(subject, &mut live).await;
            done.live = Some(live);
        }
        if let Some(version) = traits.version.clone() {
            let completable = &mut self.memory.ledger.completable;
            completable.insert(Digest::of(&subject.key), version);
        }
        Ok(done)
    }

    /// A hook only counts as applied once it has succeeded.
    fn hook_result(
        &mut self,
        meta: &ManifestResourceMeta,
        ended: Option<&Ended>,
    ) -> Result<(), ApplyError> {
        match ended.map(Ended::failure) {
            Some(None) => Ok(()),
            Some(Some(reason)) => Err(ApplyError::HookFailed(reason.to_owned())),
            None => {
                self.wait();
                Err(ApplyError::HookRunning(describe(meta)))
            }
        }
    }

    /// Subscribes to the object or unsubscribes, as its options require.
    async fn watch(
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
    fn concern(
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
    fn compare(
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
    fn completion(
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
    async fn plans(&mut self, ordinal: usize, config: EffectiveConfig<'a>, gvk: Gvk<'_>) -> Plans {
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
    async fn read(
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

    /// Checks that the executor, if any, may apply the manifest or read the object. On a denial,
    /// also returns the message for hidden values.
    async fn executor_may(
        &mut self,
        meta: &ManifestResourceMeta,
        config: EffectiveConfig<'_>,
        touches: bool,
        grants: Option<Value>,
    ) -> (Result<(), ApplyError>, Option<Feedback>) {
        let hide = |error: String| Feedback {
            errors: vec![error],
            ..Feedback::default()
        };
        let executor = match self.executor.clone() {
            None => return (Ok(()), None),
            Some(Ok(executor)) => executor,
            Some(Err(error)) => return (Err(error.into()), Some(hide(error.to_string()))),
        };
        let questions = Reviews {
            spoke: &self.env.spoke,
            access: &self.env.access,
            executor: &executor,
            target: Target::from(meta),
        };
        let goes_with_work = !self.orphans.contains(id_of(meta));
        let reads = !config.feedback_rules.is_empty()
            || !config.condition_rules.is_empty()
            || self.extras.checks_health;
        let verbs: &[Verb] = match (touches, reads) {
            (true, _) => verbs_to_apply(goes_with_work),
            (false, true) => &[Verb::Get],
            (false, false) => &[],
        };
        let asked = async {
            let mut allowed = questions.may(verbs).await?;
            if let (Ok(()), Some(manifest)) = (&allowed, grants) {
                allowed = questions.may_grant(&manifest).await?;
            }
            let readable = match &allowed {
                Err(Denial::Verb(Verb::Get)) => false,
                Err(_) if reads => questions.may(&[Verb::Get]).await?.is_ok(),
                _ => true,
            };
            Ok::<_, ApiError>((allowed, readable))
        };
        match asked.await {
            Ok((Ok(()), _)) => (Ok(()), None),
            Ok((Err(denial), readable)) => {
                self.requeue.denied = true;
                let text = executor::denial_message(&executor, id_of(meta), &denial);
                let hidden = || hide(executor::read_denied_message(&executor, id_of(meta)));
                (Err(ApplyError::Denied(text)), (!readable).then(hidden))
            }
            Err(error) => {
                self.failed(&error);
                let text = error.to_string();
                (Err(ApplyError::Review(error)), Some(hide(text)))
            }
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
        match Strategy::try_from(config.strategy())? {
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

    async fn look_up(&mut self, meta: &ManifestResourceMeta) -> Live {
        if let Some(lost) = &self.lost {
            return Live::Failed(lost.to_string());
        }
        match self.env.spoke.find(Target::from(meta)).await {
            Ok(Lookup::Found(object)) => Live::Found(object),
            Ok(Lookup::NoObject) => Live::NotFound,
            Ok(Lookup::NoRoute) => {
                // It may exist in another version.
                self.env.spoke.mapper.forget(gvk_of(meta)).await;
                self.requeue.types = true;
                Live::Failed(format!("{} is no longer served", Target::from(meta)))
            }
            Err(error) => {
                self.failed(&error);
                Live::Failed(error.to_string())
            }
        }
    }

    fn unmapped(
        &mut self,
        meta: ManifestResourceMeta,
        parsed: &ParsedManifest,
        error: &MapError,
    ) -> Object {
        match error {
            MapError::NoKind { .. } => {
                let standby = self.standby(parsed, true);
                let (applied, seen, tracked) = match standby.or_else(|| self.awaited_type(&meta)) {
                    Some(Standby::NotNeeded(why)) => {
                        (Ok(()), ReadOutcome::NotNeeded(why), Tracked::Absent)
                    }
                    Some(Standby::Waiting(wait)) => {
                        (Err(wait), ReadOutcome::Unidentified, Tracked::Unresolved)
                    }
                    None => {
                        self.requeue.types = true;
                        let error = error.to_string();
                        return self.not_applied(
                            meta,
                            error,
                            &Live::Unidentified,
                            Tracked::Unresolved,
                        );
                    }
                };
                self.requeue.types |= applied.is_err();
                let report = ManifestReport::new(meta, applied, seen);
                return Object { report, tracked };
            }
            MapError::Discovery { source, .. } if source.is_unreachable() => {
                return self.given_up(meta, &source.clone().into());
            }
            MapError::Discovery { source, .. } => self.failed(source),
        }
        let error = error.to_string();
        self.not_applied(meta, error, &Live::Unidentified, Tracked::Unresolved)
    }

    /// Reports a manifest that was not tried, since requests to the cluster fail. The resource is
    /// taken from the former status, so that the entry stays the one of this object.
    fn given_up(&mut self, mut meta: ManifestResourceMeta, error: &ApplyError) -> Object {
        self.gave_up = true;
        if let Some(request) = error.request() {
            self.failed(request);
        }
        let known = self.known.at(meta.ordinal).filter(|known| {
            let same_spec = self.known.get(known).is_some_and(|entry| {
                entry.conditions.iter().any(|condition| {
                    // A truncated entry has only `Complete`.
                    [MANIFEST_APPLIED, MANIFEST_COMPLETE].contains(&condition.type_.as_str())
                        && condition.observed_generation == Some(self.work.generation)
                })
            });
            is_entry_for(known, &meta, same_spec)
        });
        if let Some(known) = known {
            meta = known.clone();
        }
        let live = Live::Failed(error.to_string());
        self.not_applied(meta, error.to_string(), &live, Tracked::Unresolved)
    }

    /// Builds the report of a manifest that was not applied.
    fn not_applied(
        &self,
        meta: ManifestResourceMeta,
        message: String,
        live: &Live,
        tracked: Tracked,
    ) -> Object {
        let ordinal = usize::try_from(meta.ordinal).unwrap_or(usize::MAX);
        let applied = Err(NotApplied {
            reason: ApplyFailure::default(),
            message,
        });
        let report = ManifestReport {
            plans: self.memory.plans.get(&ordinal).cloned().unwrap_or_default(),
            ..ManifestReport::new(meta, applied, live.outcome())
        };
        Object { report, tracked }
    }
}

/// Whether a status entry describes the object of a manifest whose scope is unknown.
///
/// Entries of cluster-scoped objects have no namespace even if the manifest has one. After a spec
/// change, the same difference may instead mean that a missing namespace was added.
fn is_entry_for(
    known: &ManifestResourceMeta,
    meta: &ManifestResourceMeta,
    same_spec: bool,
) -> bool {
    known.group == meta.group
        && known.version == meta.version
        && known.kind == meta.kind
        && known.name == meta.name
        && (known.namespace == meta.namespace || same_spec && known.namespace.is_empty())
}

fn id_of(meta: &ManifestResourceMeta) -> ObjectId<'_> {
    Target::from(meta).id()
}

fn record_of(meta: &ManifestResourceMeta, object: &Value) -> AppliedManifestResourceMeta {
    debug_assert!(is_identified(meta), "an object was found, so it has a path");
    AppliedManifestResourceMeta {
        group: meta.group.clone(),
        version: meta.version.clone(),
        resource: meta.resource.clone(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: object["metadata"]["uid"]
            .as_str()
            .unwrap_or_default()
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_entry_is_not_reused_for_another_namespace() {
        let meta = |namespace: &str| ManifestResourceMeta {
            namespace: namespace.to_owned(),
            name: "x".to_owned(),
            ..ManifestResourceMeta::default()
        };
        assert!(is_entry_for(&meta("a"), &meta("a"), false));
        assert!(!is_entry_for(&meta("a"), &meta("b"), false));
        assert!(!is_entry_for(&meta(""), &meta("b"), false));
        assert!(is_entry_for(&meta(""), &meta("b"), true), "cluster-scoped");
    }
}
