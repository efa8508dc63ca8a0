//! Follows the plan of one object: answers its questions, and takes its steps to the gate.

use std::collections::HashSet;

use muster_api::conditions as read;
use muster_api::constants::MANIFEST_COMPLETE;
use muster_contract::conditions::notes::WARNING;
use muster_contract::event_draft::EventDraft;
use muster_work::apply::Digest;
use muster_work::apply::drift::Drift;
use muster_work::apply::server_side::conflicts_only_with_own_updates;
use muster_work::condition_rules::RulePlan;
use muster_work::plan::goal::Want;
use muster_work::plan::object::{Next, ObjectPlan, Rejection};
use muster_work::plan::step::Step;
use muster_work::protection::is_secret;
use serde_json::{Value, json};
use tracing::info;

use crate::apply_error::ApplyError;
use crate::client::calls::ApiError;
use crate::events;
use crate::gate::Gate;
use crate::metrics::{self, Write};
use crate::pass::evaluation::{blocking, derive_conditions};
use crate::pass::goal::Subject;
use crate::pass::health;
use crate::pass::judge::judge_in_place;
use crate::pass::keys::KeySearch;
use crate::pass::memory::Repairs;
use crate::pass::part::completes;
use crate::pass::peers::peers;
use crate::pass::state::Pass;

/// Asks a plan, on a blocking thread if that may be slow.
pub(super) async fn ask<T: Send + 'static>(
    mut plan: Box<ObjectPlan>,
    question: fn(&mut ObjectPlan) -> T,
) -> (Box<ObjectPlan>, T) {
    let is_costly = plan.is_costly();
    let asked = move || {
        let answer = question(&mut plan);
        (plan, answer)
    };
    if is_costly {
        blocking(asked).await
    } else {
        asked()
    }
}

/// Returns `None` for an error that says nothing about the step.
fn rejection(error: &ApiError, step: &Step) -> Option<Rejection> {
    let manager = match step {
        Step::Update(write) => write.manager.as_deref(),
        _ => None,
    };
    let is_gone =
        error.is_not_found() && !error.is_missing_route() && !error.is_missing_namespace();
    Some(if error.is_unreachable() || error.retry_after().is_some() {
        return None;
    } else if error.is_already_exists() {
        Rejection::Exists
    } else if error.is_conflict() || error.is_uid_mismatch() || is_gone {
        Rejection::Stale
    } else if manager.is_some_and(|it| conflicts_only_with_own_updates(it, error.causes())) {
        Rejection::OwnFields
    } else if error.is_field_conflict() {
        Rejection::ForeignFields
    } else if error.is_immutable() {
        Rejection::Immutable(error.to_string())
    } else {
        Rejection::Other
    })
}

/// One plan on its way.
pub(super) struct Course<'p, 'a> {
    pub(super) pass: &'p mut Pass<'a>,
    pub(super) subject: &'p Subject<'a>,
    pub(super) gate: Gate<'p>,
    /// The object's condition rules.
    pub(super) rules: &'p RulePlan,
    /// Whether a step has been sent.
    pub(super) has_written: bool,
}

impl Course<'_, '_> {
    /// Follows a plan to its end, and takes note of what that has shown.
    pub(super) async fn follow(
        mut self,
        mut plan: Box<ObjectPlan>,
    ) -> (Box<ObjectPlan>, Result<(), ApplyError>) {
        let is_repeat = plan.past.is_repeat(&plan.goal.want);
        let result = loop {
            let next;
            (plan, next) = ask(plan, ObjectPlan::next).await;
            let answered = match next {
                Ok(Next::Done) => break Ok(()),
                Ok(next) => Box::pin(self.answer(&mut plan, next)).await,
                Err(failure) => Err(failure.into()),
            };
            if answered.is_err() {
                break answered;
            }
        };
        // Also after an error, which may be the refusal to replace a value.
        self.note_key(&plan);
        let (memory, key) = (&mut *self.pass.memory, &*self.subject.key);
        // An error may outdate the last apply, and another work may write a read-only object.
        let last = memory.applied.remove(key);
        if result.is_err() || self.pass.dry_run.is_some() {
            return (plan, result);
        }
        match plan.goal.want {
            Want::Content(_) => {}
            Want::Owner => {
                memory.applied.extend(last.map(|it| (key.into(), it)));
                return (plan, result);
            }
            Want::Heir | Want::Absence | Want::Nothing => return (plan, result),
        }
        let (plan, (last, normalized)) = ask(plan, |it| it.memo()).await;
        memory.applied.extend(last.map(|it| (key.into(), it)));
        if let Some(fingerprint) = normalized {
            (memory.ledger.normalized).insert(Digest::of(&key), fingerprint);
        } else if !memory.ledger.normalized.is_empty() {
            memory.ledger.normalized.remove(&Digest::of(&key));
        }
        if plan.goal.run.is_some() && plan.ended.is_none() {
            memory.ledger.runs.remove(&Digest::of(&key));
            memory.is_waiting |= plan.live.is_some();
        }
        self.note_write(&plan, is_repeat);
        (plan, result)
    }

    async fn answer(&mut self, plan: &mut ObjectPlan, next: Next) -> Result<(), ApplyError> {
        let (env, subject, limits) = (self.pass.env, self.subject, self.pass.limits);
        let live = plan.live.as_ref().unwrap_or(&Value::Null);
        match next {
            Next::Read => {
                let live = self.read().await?;
                self.pass.tally.has_found |= live.is_some();
                let is_complete = self.is_complete(live.as_ref()).await;
                plan.read(live, is_complete);
            }
            Next::Peers => plan.shared_with(peers(env, limits, &plan.goal, live)),
            Next::Locked => {
                let (mut search, going) = (KeySearch::default(), HashSet::new());
                let meta = &subject.meta;
                let missing = json!({"metadata": {"namespace": meta.namespace, "name": meta.name}});
                // The annotation of a deleted key has named the claims whose pods are gone.
                let seen = plan.past.key.iter().filter(|_| plan.live.is_none());
                let known = seen.fold(plan.goal.key.claims.clone(), |all, it| all.and(&it.claims));
                let secret = plan.live.as_ref().unwrap_or(&missing);
                let locked = search.locked(&env.spoke, secret, &known, &going);
                let claims = Box::pin(locked).await?.staying;
                plan.locks(claims);
            }
            Next::Judge(cause) => {
                let owner = plan.goal.record();
                let removal = judge_in_place(env, limits, subject.target(), live, owner, cause);
                plan.judged(Box::pin(removal).await?);
            }
            Next::Record(mut ended) => {
                if ended.failure().is_some() && self.rules.has_health() {
                    let judged = Box::pin(health::judge(
                        env,
                        subject.part.work,
                        limits.rights,
                        self.rules,
                        live,
                        false,
                    ))
                    .await;
                    ended.cause = judged.finding.suspect.and_then(|it| it.cause);
                }
                plan.recorded(ended.clone());
                let memory = &mut *self.pass.memory;
                memory.ledger.runs.insert(Digest::of(&subject.key), ended);
                self.pass.records.save_ledger(env, memory).await?;
            }
            Next::Step(step) => return self.take(plan, &step).await,
            Next::Wait => return Err(ApplyError::Terminating(subject.target().to_string())),
            Next::Done => {}
        }
        Ok(())
    }

    async fn take(&mut self, plan: &mut ObjectPlan, step: &Step) -> Result<(), ApplyError> {
        match self.gate.pass(step, plan.live.as_ref()).await {
            Ok(None) => plan.skipped(step),
            Ok(Some(stored)) => {
                if let (Step::Delete(permit), true) = (step, stored.is_accepted) {
                    let note = format!("deleted {}", self.subject.target());
                    let draft = EventDraft::normal(permit.cause().as_str(), note);
                    self.pass.env.events.of_record(plan.goal.record(), draft);
                }
                self.has_written = true;
                plan.stored(step, stored.live, stored.warnings);
            }
            Err(ApplyError::Api(error))
                if rejection(&error, step).is_some_and(|it| plan.rejected(step, it)) => {}
            Err(why @ ApplyError::Withheld(_)) => plan.withhold(why.to_string()),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<Option<Value>, ApiError> {
        let (env, subject, memory) = (self.pass.env, self.subject, &mut *self.pass.memory);
        // A watch only reports what happens after it has begun, so its object must be read after that.
        let only_checks = memory.reconciled_generation.is_none()
            && subject.part.has_applied(&subject.meta)
            && memory.subscriptions.get_mut(&subject.key).is_none();
        match Box::pin(env.preload.object(&env.spoke, &subject.meta, only_checks)).await {
            None => env.spoke.get(subject.target()).await,
            listed => Ok(listed),
        }
    }

    /// Returns whether the rules say that an applied object is complete.
    async fn is_complete(&self, live: Option<&Value>) -> bool {
        let Subject {
            part, meta, config, ..
        } = self.subject;
        let Some(live) =
            live.filter(|_| completes(config.condition_rules) && part.has_applied(meta))
        else {
            return false;
        };
        let derived = derive_conditions(self.rules.clone(), live.clone(), part.work.generation);
        derived
            .await
            .is_some_and(|it| read::is_true(&it, MANIFEST_COMPLETE))
    }

    /// Takes note of the values of a key, for the case that someone deletes it.
    fn note_key(&mut self, plan: &ObjectPlan) {
        let is_seen = matches!(plan.goal.want, Want::Content(_)) && plan.live.is_some();
        if !is_seen || !is_secret(plan.goal.id()) || self.pass.dry_run.is_some() {
            return;
        }
        let (memory, key) = (&mut *self.pass.memory, &*self.subject.key);
        let (seen, version) = (plan.seen_key(), self.subject.part.work.spec_version());
        (memory.ledger).note_key(Digest::of(&key), seen.as_ref(), version);
        let breaks = memory.breaks();
        if breaks > 0 && seen.as_ref().is_some_and(|it| !it.is_superseded) {
            memory.ledger.breaks.insert(Digest::of(&key), breaks);
        }
        memory.keys.remove(key);
        memory.keys.extend(seen.map(|it| (key.into(), it)));
    }

    /// Takes note of warnings, drift and fights.
    fn note_write(&mut self, plan: &ObjectPlan, is_repeat: bool) {
        metrics::applied(match &plan.written {
            Some(written) if written.before.is_none() => Write::Create,
            _ if self.has_written => Write::Update,
            _ => Write::None,
        });
        let (Some(written), Some(live)) = (&plan.written, &plan.live) else {
            return;
        };
        let (env, subject, memory) = (self.pass.env, self.subject, &mut *self.pass.memory);
        let (key, entry) = (&*subject.key, subject.part.entry(&subject.meta));
        if !written.warnings.is_empty()
            || memory.warnings.contains_key(key)
            || entry.is_some_and(|it| WARNING.find(&it.conditions).is_some())
        {
            memory.warnings.insert(key.into(), written.warnings.clone());
        }
        if is_repeat && let Some(drift) = Drift::between(written.before.as_ref(), live) {
            let (cluster, object) = (env.cluster.as_str(), subject.target());
            info!(cluster, %object, %drift, "repaired drift");
            let note = format!("work {} restored {drift}", subject.part.work.name);
            (env.events).of_object(live, EventDraft::warning(events::DRIFT_REPAIRED, note));
            if subject.part.work.set().is_some() {
                memory.last_repair = format!(
                    "{object} at {:.3}: restored {drift}",
                    jiff::Timestamp::now()
                );
            }
            let repairs = Repairs::after(memory.repairs.remove(key), drift);
            memory.repairs.insert(key.into(), repairs);
        }
    }
}
