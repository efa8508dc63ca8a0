//! Carries out the decision about an object, and reports the result.

use muster_api::work::{FeedbackScrapeType, ManifestResourceMeta};
use muster_informers::Concern;
use muster_work::apply::runs::Ended;
use muster_work::apply::{Desired, Digest};
use muster_work::conditions::describe;
use muster_work::dry_run::Effect;
use muster_work::feedback::Feedback;
use muster_work::health;
use muster_work::manifest::ParsedManifest;
use muster_work::manifest_config::EffectiveConfig;
use muster_work::ownership::Owner;
use serde_json::Value;

use super::intent::{Decision, Intent, Traits};
use super::live::{Live, object_read, reading_of};
use crate::object_key::{gvk_of, key_of};
use crate::observe::Reading;
use crate::pass::apply::Completion;
use crate::pass::apply_error::ApplyError;
use crate::pass::health::awaits_pods;
use crate::pass::memory::Repairs;
use crate::pass::state::{Pass, Tracked};
use crate::pass::work_status::{ManifestReport, NotApplied, ReadOutcome};
use crate::pass::write::Subject;
use crate::plans::Plans;

/// The result for one manifest.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) report: ManifestReport,
    pub(crate) tracked: Tracked,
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

/// An object after its step.
struct After {
    applied: Result<(), ApplyError>,
    live: Live,
    /// Whether `live` stands in for a run that has finished and is gone.
    is_removed: bool,
    /// Its drift, or what a dry run has found.
    effect: Option<Effect>,
    read: Option<Reading>,
    tracked: Tracked,
}

impl<'a> Pass<'a> {
    /// Applies a manifest whose object is identified, and reads that.
    pub(super) async fn object(
        &mut self,
        meta: ManifestResourceMeta,
        mut config: EffectiveConfig<'a>,
        parsed: ParsedManifest,
        owner: &Owner,
    ) -> Object {
        let (key, ordinal) = (key_of(&meta), parsed.ordinal);
        let Decision {
            intent,
            traits,
            manifest,
            hidden,
        } = self.decide(&meta, &key, config, parsed).await;
        let mut plans = self.plans(ordinal, config, gvk_of(&meta)).await;
        if (self.extras.checks_health || traits.is_hook) && health::applies_to(gvk_of(&meta)) {
            config.scrape = &FeedbackScrapeType::Watch;
            plans.rules = plans.rules.with_health();
        }
        if !matches!(intent, Err(ApplyError::Duplicate(_))) {
            // Before it is read, so that no change after that is missed.
            self.watch(&meta, &key, config, hidden.is_none(), &plans)
                .await;
        }
        let completion = self.completion(&meta, config, &plans);
        let concern = self.concern(&key, config, intent.as_ref().ok());
        let subject = Subject {
            meta: &meta,
            key: &key,
            owner,
            is_orphan: traits.is_orphan,
            may_recreate: traits.may_recreate,
        };
        let done = match intent {
            Ok(intent) => {
                let step = self.step(subject, &traits, intent, manifest.as_ref(), &completion);
                Box::pin(step).await
            }
            Err(error) => Err(error),
        };
        let compared = manifest.filter(|_| self.reports_drift(config) && hidden.is_none());
        let after = self.after(&meta, traits, done, concern, compared).await;
        self.report(meta, &key, after, hidden, plans).await
    }

    /// Finds out what a step has left on the cluster. Drift is measured against `compared`.
    async fn after(
        &mut self,
        meta: &ManifestResourceMeta,
        traits: Traits,
        done: Result<Done, ApplyError>,
        concern: Concern,
        compared: Option<Desired>,
    ) -> After {
        let (mut applied, done) = match done {
            Ok(done) => (Ok(()), done),
            Err(error) => (Err(error), Done::default()),
        };
        if traits.is_hook && applied.is_ok() {
            applied = self.hook_result(meta, done.ended.as_ref());
        }
        let live = match done.live {
            Some(live) => Live::Found(live),
            None if done.ended.is_some() => Live::NotFound,
            None => self.look_up(meta).await,
        };
        self.reads.extend(object_read(&live, meta, concern));
        let (read, mut tracked) = reading_of(&live, meta);
        if self.extras.dry_run.is_some() || matches!(applied, Err(ApplyError::Adoption(_))) {
            tracked = Tracked::Absent;
        }
        let stand_in = (traits.run.zip(done.ended))
            .filter(|_| !live.is_staying())
            .map(|(run, ended)| run.stand_in(&ended));
        let is_removed = stand_in.is_some();
        let live = stand_in.map_or(live, Live::Found);
        After {
            effect: done.effect.or_else(|| live.drift_from(&compared?)),
            applied,
            live,
            is_removed,
            read,
            tracked,
        }
    }

    /// Evaluates the rules, and builds the report.
    async fn report(
        &mut self,
        meta: ManifestResourceMeta,
        key: &str,
        after: After,
        hidden: Option<Feedback>,
        plans: Plans,
    ) -> Object {
        let applied = after.applied.map_err(NotApplied::from);
        let mut report = ManifestReport::new(meta, applied, after.live.outcome());
        if after.is_removed {
            report.seen = ReadOutcome::NotNeeded("It has finished, and was removed");
        }
        (report.feedback, report.derived) = self.read(after.live, hidden, &plans).await;
        self.requeue.pods |=
            (report.derived.as_ref()).is_some_and(|it| awaits_pods(&report.meta, it));
        if let Some(effect) = after.effect {
            let derived = report.derived.get_or_insert_default();
            derived.push(self.drifted(&effect));
        }
        report.polled = self.compare(key, after.read, report.feedback.as_ref());
        report.warnings = self.memory.warnings.get(key).cloned();
        report.fight = self.memory.repairs.get(key).and_then(Repairs::fight);
        report.plans = plans;
        let tracked = after.tracked;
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
}
