//! Brings the object of one manifest to what is wanted, and reports the result.

use jiff::Timestamp;
use muster_api::work::{FeedbackScrapeType, UpdateStrategyType as Strategy};
use muster_contract::conditions::notes::{OBSERVING, PODS_REPLACED};
use muster_contract::diff::Diff;
use muster_contract::dry_run::{Effect, reports_drift};
use muster_contract::manifest::{DuplicateManifest, ParsedManifest};
use muster_informers::Concern;
use muster_work::apply::runs::Ended;
use muster_work::apply::{Desired, Digest};
use muster_work::conditions::{ApplyFailure, describe};
use muster_work::executor::{Executor, verbs_to_apply};
use muster_work::feedback::Feedback;
use muster_work::health::{self, Health, hub_rules};
use muster_work::plan::goal::{Content, Want};
use muster_work::plan::object::{Failure, ObjectPlan, Written};
use muster_work::plan::sequence::Role;
use serde_json::Value;

use crate::apply_error::ApplyError;
use crate::gate::Gate;
use crate::metrics;
use crate::object_key::gvk_of;
use crate::pass::goal::{self, Subject};
use crate::pass::health::{conditions, judge};
use crate::pass::live::{Live, look_up};
use crate::pass::memory::Repairs;
use crate::pass::missing_rights;
use crate::pass::part::completes;
use crate::pass::state::{Object, Pass, Tracked};
use crate::pass::steps::Course;
use crate::pass::work_status::{ManifestReport, NotApplied, ReadOutcome};
use crate::plans::Plans;

/// An object after its plan.
struct After {
    applied: Result<(), ApplyError>,
    live: Live,
    /// Stands in for a run that has finished and is gone.
    stand_in: Option<Value>,
    /// The write of its content, if there was one.
    written: Option<Written>,
    additions: Option<String>,
    withheld: Option<String>,
}

/// Takes a manifest's turn.
pub(super) async fn object<'a>(
    pass: &mut Pass<'a>,
    subject: &Subject<'a>,
    mut parsed: ParsedManifest,
) -> Object {
    let autoscaler = leave_replicas(pass, subject, &mut parsed);
    let Subject {
        meta, key, config, ..
    } = subject;
    let is_repaired = matches!(
        config.strategy(),
        Strategy::Update | Strategy::ServerSideApply
    );
    let is_compared = reports_drift(config.condition_rules)
        || is_repaired && !pass.limits.lets_write()
        || pass.dry_run.is_some();
    let compared = (is_compared && subject.is_active())
        .then(|| Desired::new(parsed.clone(), !meta.namespace.is_empty()).ok());
    let duplicate = duplicate(pass, subject, &parsed);
    let is_first = duplicate.is_ok();
    let mut gate = Gate::new(pass.env, pass.limits, subject.target());
    let mut planned = match duplicate {
        Ok(()) => Box::pin(goal::plan(pass, subject, parsed)).await,
        Err(error) => Err(error),
    };
    if planned.is_ok() && subject.is_active() {
        // Even a complete object gets an owner, and so goes with the work.
        planned = check_executor(&mut gate, subject).await.and(planned);
    }
    let hidden = hidden(pass, &mut gate, subject).await;

    let (mut plans, mut scrape) = (Plans::default(), config.scrape);
    if subject.is_active() || subject.role == Role::Discard {
        let hub_rule = hub_rules::find_for(&subject.part.spec.manifest_configs, gvk_of(meta));
        plans = pass
            .observer
            .plans(pass.memory, subject.at, *config, hub_rule, gvk_of(meta))
            .await;
        let is_run = planned.as_ref().is_ok_and(|it| it.0.goal.is_awaited());
        let is_judged = pass.observer.checks_health
            || health::is_asked_for(config.condition_rules)
            || is_run && subject.role != Role::Apply;
        if is_judged && (health::applies_to(gvk_of(meta)) || !hub_rule.is_empty()) {
            (scrape, plans.rules) = (&FeedbackScrapeType::Watch, plans.rules.with_health());
        }
    }
    if is_first {
        // Before it is read, so that no change after that is missed.
        let is_watched =
            *scrape == FeedbackScrapeType::Watch && subject.is_active() && hidden.is_none();
        let plans = Some(&plans).filter(|_| is_watched);
        pass.tally.requeue.requests |= !pass.observer.watch(pass.memory, meta, key, plans).await;
    }
    let concern = concern(
        pass,
        subject,
        planned.as_ref().ok().map(|it| &it.0.goal.want),
    );
    let after = match planned {
        Ok((plan, version)) => {
            let after = Box::pin(carry_out(pass, subject, gate, plan, &plans)).await;
            if let (Some(version), true) = (version, subject.is_active() && after.applied.is_ok()) {
                pass.memory
                    .ledger
                    .completable
                    .insert(Digest::of(key), version);
            }
            after
        }
        Err(error) => failed(pass, subject, error).await,
    };
    (pass.tally.reads).extend(after.live.read(meta, concern).map(|it| (subject.at, it)));
    let has_run_and_failed = matches!(after.applied, Err(ApplyError::HookFailed(_)));
    let is_foreign = matches!(after.applied, Err(ApplyError::Plan(Failure::Adoption(_))));
    let is_denied = matches!(after.applied, Err(ApplyError::Denied(_)));
    // Such an object is not recorded: it would keep its Namespace, and its removal would reveal it.
    let is_out_of_reach = (is_foreign || is_denied || hidden.is_some())
        && matches!(&after.live, Live::Found(live) if pass.records.owners_of(live).is_empty());
    let tracked = if is_out_of_reach {
        Tracked::Absent
    } else {
        after.live.tracked(subject, &pass.records)
    };
    let mut report = Box::pin(report(
        pass,
        subject,
        after,
        hidden,
        compared.flatten(),
        plans,
    ))
    .await;
    report.autoscaler = autoscaler;
    report.unusable = Box::pin(missing_rights::unusable(&pass.env.spoke, subject.target())).await;
    pass.tally.requeue.pods |= report.unusable.is_some();
    Object {
        part: subject.part_at,
        report,
        tracked,
        has_run_and_failed,
        is_denied,
    }
}

/// An apply without force would reset a count that leaves the manifest.
pub(super) fn leave_replicas(
    pass: &Pass<'_>,
    subject: &Subject<'_>,
    parsed: &mut ParsedManifest,
) -> Option<String> {
    let strategy = subject.config.update_strategy;
    let options = strategy.and_then(|it| it.server_side_apply.as_ref());
    let keeps_count = match subject.config.strategy() {
        Strategy::ServerSideApply => options.is_some_and(|it| it.force),
        other => *other == Strategy::Update,
    };
    keeps_count.then(|| pass.tally.autoscalers.take_replicas(parsed))?
}

fn duplicate(
    pass: &mut Pass<'_>,
    subject: &Subject<'_>,
    parsed: &ParsedManifest,
) -> Result<(), ApplyError> {
    let Subject { meta, at, key, .. } = subject;
    let first = *pass.tally.objects.entry((&**key).into()).or_insert(*at);
    if first == *at || !subject.is_active() {
        return Ok(());
    }
    Err(ApplyError::Duplicate(DuplicateManifest {
        first,
        second: *at,
        api_version: parsed.api_version().to_owned(),
        kind: meta.kind.clone(),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
    }))
}

/// As upstream does, asks for every verb that a manifest may come to need.
async fn check_executor(gate: &mut Gate<'_>, subject: &Subject<'_>) -> Result<(), ApplyError> {
    let part = subject.part;
    part.spec
        .executor
        .as_ref()
        .map(Executor::from_spec)
        .transpose()?;
    let goes_with_work = !part.orphans.contains(subject.target().id());
    gate.require(verbs_to_apply(goes_with_work)).await
}

/// Returns why nothing may be reported of the object.
async fn hidden(pass: &mut Pass<'_>, gate: &mut Gate<'_>, subject: &Subject<'_>) -> Option<String> {
    let error = gate.require_sight().await.err()?;
    if let Some(request) = error.request() {
        pass.tally.failed(request);
    }
    let invalid = subject
        .part
        .spec
        .executor
        .as_ref()
        .and_then(|it| Executor::from_spec(it).err());
    Some(invalid.map_or_else(|| error.to_string(), |it| it.to_string()))
}

/// Returns which changes of the object need a repair before the next poll.
fn concern(pass: &mut Pass<'_>, subject: &Subject<'_>, want: Option<&Want>) -> Concern {
    let subscribed = pass.memory.subscriptions.get_mut(&subject.key);
    match want {
        _ if subscribed.is_some_and(|it| it.poll_reason().is_none()) => Concern::Watched,
        // An object that is deleted when it finishes must not run again any sooner.
        _ if completes(subject.config.condition_rules) => Concern::Nothing,
        _ if !pass.limits.lets_write() => Concern::Nothing,
        Some(Want::Content(Content::CreateOnly(_))) => Concern::Existence,
        Some(Want::Content(_)) => Concern::Content,
        _ => Concern::Nothing,
    }
}

async fn carry_out<'a>(
    pass: &mut Pass<'a>,
    subject: &Subject<'a>,
    gate: Gate<'_>,
    mut plan: Box<ObjectPlan>,
    plans: &Plans,
) -> After {
    let mut after = After::of(Live::NotFound);
    if !matches!(plan.goal.want, Want::Content(_)) {
        match look_up(pass, &subject.meta).await {
            Live::Found(live) => plan.read(Some(live), false),
            Live::NotFound => plan.read(None, false),
            unknown @ Live::Failed(_) => return After::of(unknown),
        }
    }
    let course = Course {
        pass,
        subject,
        gate,
        rules: &plans.rules,
        has_written: false,
    };
    let (mut plan, result) = course.follow(plan).await;
    match result {
        Ok(()) => {}
        Err(ApplyError::Frozen(_)) if plan.is_only_tidying() || plan.past.is_applied => {}
        Err(error) if plan.is_only_tidying() => note(pass, subject, &error).await,
        Err(error) => return failed(pass, subject, error).await,
    }
    if plan.is_contended {
        pass.wait();
    }
    (after.additions, after.withheld) = (plan.additions(), plan.withheld.take());
    after.live = plan.live.take().map_or(Live::NotFound, Live::Found);
    after.written = plan.written.take();
    if pass.dry_run.is_some() || !plan.goal.is_awaited() {
        return after;
    }
    let Some(run) = &plan.goal.run else {
        if let Live::Found(live) = &after.live {
            after.applied = Box::pin(await_health(pass, subject, plans, live)).await;
        }
        return after;
    };
    let ended = plan.ended.as_ref();
    after.stand_in = ended
        .filter(|_| !after.live.is_staying())
        .map(|it| run.stand_in(it));
    // A hook only counts as applied once it has succeeded.
    after.applied = match (&subject.role, ended.map(Ended::failure)) {
        (Role::Hook(_), Some(Some(reason))) => Err(ApplyError::HookFailed(reason.to_owned())),
        (Role::Hook(_), None) => {
            pass.wait();
            Err(ApplyError::HookRunning(describe(&subject.meta)))
        }
        _ => Ok(()),
    };
    after
}

/// A custom resource that is deleted on success counts as applied once it is healthy.
async fn await_health(
    pass: &mut Pass<'_>,
    subject: &Subject<'_>,
    plans: &Plans,
    live: &Value,
) -> Result<(), ApplyError> {
    let (work, rights) = (subject.part.work, pass.limits.rights);
    let judged = judge(pass.env, work, rights, &plans.rules, live, false).await;
    match judged.finding.health {
        Health::Succeeded => Ok(()),
        failed @ Health::Failed(_) => Err(ApplyError::HookFailed(failed.text().to_owned())),
        Health::Progressing(_) => {
            pass.wait();
            Err(ApplyError::HookRunning(describe(&subject.meta)))
        }
    }
}

impl After {
    const fn of(live: Live) -> Self {
        Self {
            applied: Ok(()),
            live,
            stand_in: None,
            written: None,
            additions: None,
            withheld: None,
        }
    }
}

/// Schedules the retry after an error.
async fn note(pass: &mut Pass<'_>, subject: &Subject<'_>, error: &ApplyError) {
    if let Some(request) = error.request() {
        if request.is_not_found() && !request.is_missing_namespace() {
            // The path has gone, most likely with its CRD.
            pass.env.spoke.mapper.forget(gvk_of(&subject.meta)).await;
        }
        if !request.is_field_conflict() {
            pass.tally.failed(request);
        }
    }
    match error {
        ApplyError::Denied(_) => pass.tally.requeue.denied = true,
        ApplyError::Plan(
            Failure::Conflict { .. } | Failure::Kept { .. } | Failure::IgnoreFields(_),
        )
        | ApplyError::Terminating(_)
        | ApplyError::ClaimAtRisk(_)
        | ApplyError::KeyAtRisk(_)
        | ApplyError::VolumeAtRisk
        | ApplyError::SchemaAtRisk(_) => pass.wait(),
        _ => {}
    }
}

async fn failed(pass: &mut Pass<'_>, subject: &Subject<'_>, error: ApplyError) -> After {
    note(pass, subject, &error).await;
    After {
        applied: Err(error),
        ..After::of(look_up(pass, &subject.meta).await)
    }
}

/// Returns what a dry run has found, or else how the object differs from its manifest.
fn effect(after: &After, manifest: &Desired, is_dry_run: bool) -> Option<Effect> {
    let live = match &after.live {
        Live::Found(live) => Some(live),
        Live::NotFound => after.stand_in.as_ref(),
        Live::Failed(_) => return None,
    };
    // What the server adds to a new object differs from cluster to cluster.
    let creation = || Effect::Create(manifest.missing_in(&Value::Null));
    if !is_dry_run {
        return Some(live.map_or_else(creation, |it| Effect::Update(manifest.missing_in(it))));
    }
    after.applied.as_ref().ok()?;
    Some(match &after.written {
        None => Effect::Update(Diff::default()),
        Some(Written { before: None, .. }) => creation(),
        Some(Written {
            before: Some(before),
            is_recreated: true,
            ..
        }) => Effect::Recreate(manifest.missing_in(before)),
        Some(Written {
            before: Some(before),
            ..
        }) => Effect::Update(Diff::between(before, live?)),
    })
}

/// Takes note of a write that gives a workload new pods, which may be ready before it is read, or
/// that leaves a custom resource with its old status. Returns whether this pass is the first to see new
/// pods.
fn note_new_pods(pass: &mut Pass<'_>, subject: &Subject<'_>, after: &After) -> bool {
    if subject.role != Role::Apply {
        return false;
    }
    let (meta, has_restarted) = (&subject.meta, pass.memory.known_since.is_none());
    let is_workload = health::replaces_pods(&meta.group, &meta.kind);
    let needs_time = matches!(&after.live, Live::Found(it) if health::needs_time(it));
    // Nobody knows what a failed request or an earlier process has written.
    let has_failed = (after.applied.as_ref()).is_err_and(|it| it.request().is_some());
    let is_unknown = (has_failed || has_restarted) && !subject.part.has_applied(meta);
    let checks_health = pass.observer.checks_health;
    pass.memory.has_new_pods |= is_unknown && checks_health && (is_workload || needs_time);
    let Live::Found(live) = &after.live else {
        return false;
    };
    // A revision that interrupts the time of its predecessor has to make up for that.
    let first = &pass.parts[0];
    let is_observed = OBSERVING.find(&subject.part.before.conditions).is_some();
    let is_carried = is_observed
        && (PODS_REPLACED.find(&first.before.conditions))
            .is_some_and(|it| it.observed_generation != Some(first.work.generation));
    pass.memory.has_new_pods |= is_carried;
    if !is_workload {
        let before = after.written.as_ref().and_then(|it| it.before.as_ref());
        let is_changed =
            before.is_some_and(|it| it["metadata"]["generation"] != live["metadata"]["generation"]);
        pass.memory.has_new_pods |= is_changed && checks_health && needs_time;
        return false;
    }
    let is_changed = |before: &Value| {
        before["spec"] != live["spec"] || before["metadata"]["uid"] != live["metadata"]["uid"]
    };
    let is_written = after
        .written
        .as_ref()
        .is_some_and(|it| it.before.as_ref().is_none_or(is_changed));
    pass.memory.has_new_pods |= is_written && checks_health;
    is_written || is_carried || is_unknown || has_restarted && is_observed
}

/// Evaluates the rules, and builds the report.
async fn report(
    pass: &mut Pass<'_>,
    subject: &Subject<'_>,
    after: After,
    hidden: Option<String>,
    compared: Option<Desired>,
    plans: Plans,
) -> ManifestReport {
    let (key, generation) = (&*subject.key, subject.part.work.generation);
    let are_pods_new = note_new_pods(pass, subject, &after);
    let compared = compared.filter(|_| hidden.is_none());
    let effect = compared.and_then(|it| effect(&after, &it, pass.dry_run.is_some()));
    let applied = match (&subject.role, after.applied) {
        (Role::Wait(object), _) => Err(NotApplied::new(
            ApplyFailure::WaitingForHook,
            format!("waiting for {object}"),
        )),
        (_, Ok(())) => Ok(()),
        (_, Err(error)) => Err(Box::pin(missing_rights::report(
            &pass.env.spoke,
            subject.target(),
            error,
        ))
        .await),
    };
    // A work of no set says whether its object exists, as OCM's tests require.
    let secret = hidden
        .as_ref()
        .filter(|_| pass.limits.policy.set.is_some() || pass.dry_run.is_some());
    let is_unseen = secret.is_some() || matches!(after.live, Live::NotFound);
    let seen = match (&subject.role, secret) {
        (Role::Skip, _) if is_unseen => ReadOutcome::NotNeeded("The hook is for another event"),
        (Role::Discard, _) if is_unseen => {
            ReadOutcome::NotNeeded("It has finished, and was removed")
        }
        (_, Some(why)) => ReadOutcome::Failed(why.clone()),
        _ if after.stand_in.is_some() => ReadOutcome::NotNeeded("It has finished, and was removed"),
        _ => after.live.outcome(),
    };
    let mut report = ManifestReport::new(subject.meta.clone(), applied, seen);
    report.additions = after.additions.filter(|_| hidden.is_none());
    report.withheld = after.withheld.filter(|_| hidden.is_none());
    let reading = after.live.reading();
    match (hidden, after.stand_in.or(after.live.into_object())) {
        (Some(why), _) if !plans.feedback.is_empty() || !plans.rules.is_empty() => {
            report.feedback = Some(Feedback {
                errors: vec![why],
                ..Feedback::default()
            });
        }
        (None, Some(object)) if !matches!(subject.role, Role::Skip | Role::Wait(_)) => {
            let values = plans.feedback.evaluate(&object, pass.observer.limits);
            if !plans.feedback.is_empty() {
                metrics::feedback_evaluated(!values.errors.is_empty());
            }
            report.feedback = Some(values);
            let (work, rights) = (subject.part.work, pass.limits.rights);
            let derived =
                conditions(pass.env, work, rights, &plans.rules, object, are_pods_new).await;
            if derived.needs_polling {
                let is_watched = pass.memory.subscriptions.get_mut(key).is_some();
                let is_plain = is_watched && subject.role == Role::Apply && report.applied.is_ok();
                let (rechecks, all) = (&mut pass.memory.rechecks, derived.conditions.as_deref());
                pass.tally.requeue.pods |= !(is_plain && rechecks.admit(&subject.meta, all));
            }
            report.derived = derived.conditions;
        }
        _ => {}
    }
    let is_over = subject.role == Role::Discard && report.derived.is_none();
    if (is_over || subject.role == Role::Restore) && plans.rules.has_health() {
        report.derived = Some(
            Health::Succeeded
                .conditions(generation, Timestamp::now())
                .into(),
        );
    }
    if let Some(effect) = effect {
        let drifted = pass.tally.drifted(&effect, generation);
        report.derived.get_or_insert_default().push(drifted);
    }
    if let Some(watched) = pass.memory.subscriptions.get_mut(key) {
        if let Some(reading) = reading {
            watched.record_read(reading, report.feedback.as_ref());
        }
        report.polled = watched.poll_reason().map(ToString::to_string);
    }
    let tried = after.written.filter(|_| pass.dry_run.is_some());
    report.warnings =
        (tried.map(|it| it.warnings)).or_else(|| pass.memory.warnings.get(key).cloned());
    report.fight = pass.memory.repairs.get(key).and_then(Repairs::fight);
    report.plans = plans;
    report
}
