//! Starts the release of an application with Helm's hooks, and runs its delete hooks.

use std::time::Duration;

use jiff::Timestamp;
use muster_api::conditions::is_true_for;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::dry_run::DryRun;
use muster_contract::inventory::Item;
use muster_work::apply::Digest;
use muster_work::conditions::describe;
use muster_work::executor::Rights;
use muster_work::plan::gate::Limits;
use muster_work::plan::hook::is_hook;
use muster_work::plan::release::{Delivery, Release, evidence};
use muster_work::removal::Removal;
use serde_json::Value;
use tracing::warn;

use crate::apply_error::ApplyError;
use crate::client::calls::ApiError;
use crate::client::inventory;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::gate::{Reader, Sight};
use crate::pass::judge::{Holder, Judge};
use crate::pass::manifest::apply_all;
use crate::pass::memory::Memory;
use crate::pass::observation::Observer;
use crate::pass::part::{Manifests, Part};
use crate::pass::record::{Record, Records};
use crate::pass::state::{Pass, Tally};

/// How long the hooks before a deletion may take, and those after it. It is Helm's default.
const DELETE_HOOK_DEADLINE: Duration = Duration::from_secs(300);

/// Decides which release the manifests are. An install is stored before any of its objects, whose
/// presence would make an install look like an upgrade.
pub(super) async fn begin_release(
    pass: &mut Pass<'_>,
    manifests: &Manifests,
) -> Result<(), ApiError> {
    let first = pass.parts[0].work;
    let Some(hooks) = &first.hooks else {
        pass.memory.ledger.release = None;
        return Ok(());
    };
    if pass.tally.stopped.is_some() {
        return Ok(());
    }
    let previous = pass.memory.ledger.release.clone();
    let has_secrets = || manifests.wanted().any(|it| it.gvk().kind == "Secret");
    let delivery = Delivery {
        work: Digest::of(&&*first.uid),
        generation: first.generation,
        written: (hooks.written.clone())
            .or_else(|| has_secrets().then(|| first.generation.to_string())),
        has_stubs: first.is_handing_over(),
    };
    let goes_back = match hooks.undone_to {
        _ if hooks.event.as_deref() == Some("upgrade") => false,
        // For a cluster that has missed the revision, it is a step forward.
        Some(created) => !previous.as_ref().is_some_and(|it| it.predates(created)),
        None => first.is_rollback,
    };
    let of = |is_present| {
        Release::of(
            manifests.wanted(),
            delivery.clone(),
            previous.as_ref(),
            is_present,
            goes_back,
        )
    };
    let mut release = of(false);
    let starts_install = release.starts_install(previous.as_ref());
    if starts_install
        && (previous.is_none() && pass.records.all.iter().any(Record::has_objects)
            || is_present(pass.env, pass.limits.rights, manifests, pass.dry_run).await?)
    {
        release = of(true);
    }
    let is_applied = is_true_for(
        &pass.parts[0].before.conditions,
        WORK_APPLIED,
        first.generation,
    );
    let is_skipped = hooks.event.as_deref() == Some("none") && !starts_install;
    let is_finished = is_skipped || previous.is_none() && is_applied && pass.dry_run.is_none();
    pass.memory.ledger.release = Some(if is_finished {
        release.into_finished()
    } else {
        release
    });
    if starts_install {
        pass.records.save_ledger(pass.env, pass.memory).await?;
    }
    Ok(())
}

/// Returns whether another tool, or another set, has brought the application to the cluster.
async fn is_present(
    env: &Env,
    rights: &Rights,
    manifests: &Manifests,
    dry_run: Option<&DryRun>,
) -> Result<bool, ApiError> {
    let all = || manifests.wanted().map(|it| &it.object);
    let evidence = match dry_run.filter(|it| !it.evidence.is_empty()) {
        _ if !all().any(is_hook) => return Ok(false),
        Some(dry_run) => dry_run.evidence.clone(),
        None => evidence(all()),
    };
    Ok(!existing(env, rights, evidence, 1).await?.is_empty())
}

/// Reads objects, until `most` are found that are not being deleted. One that the executor may not
/// read counts as absent, because the hooks that run would show the answer.
async fn existing(
    env: &Env,
    rights: &Rights,
    items: Vec<Item>,
    most: usize,
) -> Result<Vec<(AppliedManifestResourceMeta, Value)>, ApiError> {
    let mut found = Vec::new();
    for item in items {
        if found.len() == most {
            break;
        }
        let object = match inventory::resolve(&env.spoke, &item).await {
            Ok(object) => object,
            Err(MapError::NoKind { .. }) => continue,
            Err(MapError::Discovery { source, .. }) => return Err(source),
        };
        match Reader::new(env, rights).get(Target::from(&object)).await {
            Ok(Sight::Found(live)) if live["metadata"]["deletionTimestamp"].is_null() => {
                found.push((object, live));
            }
            // The apply reports that.
            Ok(_) | Err(ApiError::Malformed(_)) => {}
            Err(error) if error.is_forbidden() || error.is_invalid() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Returns whether a workload outlives the deletion, as after a rename or a takeover that has failed.
/// The delete hooks would then hit an application that is in use.
pub(super) async fn lives_on(
    env: &Env,
    rights: &Rights,
    manifests: &Manifests,
    records: &[AppliedManifestWork],
    mut judge: Judge<'_>,
) -> Result<bool, ApiError> {
    for (object, live) in existing(
        env,
        rights,
        evidence(manifests.wanted().map(|it| &it.object)),
        usize::MAX,
    )
    .await?
    {
        let mut holders = records.iter().map(Holder::of);
        let holder = holders.find(|it| it.owner.owns(&live)).unwrap_or_default();
        let entry = Target::from(&object).entry(&live);
        let verdict = Box::pin(judge.judge(&entry, &live, &holder));
        if !matches!(verdict.await?.removal, Removal::Delete(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs the hooks before a deletion, or after it once those are done. Returns what it waits for.
pub(super) async fn run_delete_hooks(
    env: &Env,
    parts: &[Part<'_>],
    limits: Limits<'_>,
    memory: &mut Memory,
) -> Result<Option<String>, ApiError> {
    let (manifests, mut tally) = (Manifests::of(parts, true), Tally::default());
    memory.forget_records();
    let records = Records::ensure(
        env,
        parts,
        &manifests.inventories,
        memory,
        &mut tally.requeue,
    );
    let Ok(records) = records.await.map_err(ApplyError::into_request)? else {
        return Ok(None);
    };
    let Some(mut release) = memory.ledger.release.take().map(Release::into_deletion) else {
        return Ok(None);
    };
    let (since, is_after) = (
        *release.since.get_or_insert_with(Timestamp::now),
        release.prepared,
    );
    memory.ledger.release = Some(release);
    let (observer, dry_run) = (Observer::new(env, parts, None), None);
    let mut pass = Pass {
        env,
        parts,
        limits,
        dry_run,
        records,
        memory,
        observer,
        tally,
    };
    let objects = apply_all(&mut pass, manifests.parsed, &manifests.places, true).await;
    let open = objects
        .iter()
        .filter_map(|it| Some((&it.report, it.report.applied.as_ref().err()?)));
    // One that has failed, or else the one that runs.
    let open =
        open.min_by_key(|(report, error)| (error.reason.is_wait(), report.derived.is_none()));
    let is_late = Timestamp::now().duration_since(since).unsigned_abs() > DELETE_HOOK_DEADLINE;
    let failure = open.and_then(|(report, error)| match describe(&report.meta) {
        hook if !error.reason.is_wait() => Some(format!("hook {hook} ({error})")),
        hook => is_late.then(|| format!("hook {hook} (it has not finished within 5 minutes)")),
    });
    let waits_for = match (failure, open) {
        // Only a request that has failed is worth another try.
        (Some(hook), _) if is_after && (is_late || !pass.tally.requeue.requests) => {
            let (cluster, work) = (env.cluster.as_str(), parts[0].work.name.as_str());
            warn!(
                cluster,
                work, hook, "a post-delete hook has failed, finishing the deletion"
            );
            None
        }
        (Some(hook), _) => Some(format!("{hook}; muster delete --no-hooks skips it")),
        (None, open) => open.map(|(report, _)| format!("hook {}", describe(&report.meta))),
    };
    if let (Some(release), None) = (&mut pass.memory.ledger.release, &waits_for) {
        (release.since, release.done) = (None, is_after);
    }
    pass.records.save_ledger(env, pass.memory).await?;
    Ok(waits_for)
}
