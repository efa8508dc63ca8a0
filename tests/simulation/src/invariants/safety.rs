//! The invariants that hold at all times.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::Value;

use super::history::{cluster_of, has_succeeded, is_of_set, key};
use super::state::State;
use super::violation::{Checked, require};
use crate::ledger::Key;
use crate::lock::Lock;
use crate::objects::{self, CANARY, Fields, SHARED, cluster_name};
use crate::observer::Change;
use crate::output;
use crate::plan::{CLUSTERS, Role, Transport};

/// Checks a write against everything before it.
pub(crate) fn check_change(state: &State, change: &Change) -> Checked {
    let (old, new) = (state.history.before(change), &change.object);
    let public = if change.resource == objects::EVENTS {
        new
    } else {
        &new["status"]
    };
    require!(
        SecretsStayInside,
        !public.to_string().contains(CANARY),
        "{change}"
    );
    let [before, now] = [old, new].map(|it| it.number("/metadata/resourceVersion"));
    require!(NothingIsLost, before <= now, "after {before}, {change}");
    match (change.place, change.resource) {
        (_, objects::WORKS) => {
            let may_go_back = state.history.is_on_old_disk(new, new.feedback("version"));
            conditions(if may_go_back { new } else { old }, new)?;
            work_status(state, new)?;
            deletion(state, change)?;
            rollout(state, old, new)
        }
        (_, objects::SETS) => {
            conditions(old, new)?;
            set_status(new)
        }
        (_, objects::CONFIG_MAPS) if new.name() == SHARED => shared_object(state, change),
        (Role::Agent(cluster), objects::CONFIG_MAPS | objects::SECRETS) => {
            workload(state, &cluster_name(cluster), change)
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_processes(state: &State) -> Checked {
    let (panic, leak) = output::take_findings();
    require!(NothingPanics, panic.is_none(), "{panic:?}");
    require!(SecretsStayInside, leak.is_none(), "{leak:?}");
    for process in state.processes.iter().filter(|it| it.role != Role::Hub) {
        let (role, open) = (process.role, process.local_usage.most_watches.load(Relaxed));
        require!(
            WatchesAreCapped,
            open <= state.settings.max_watches as u64,
            "{role:?} had {open} watches"
        );
        let late = &process.sink.0.locked().out_of_order;
        require!(
            SinksFollow,
            late.is_none(),
            "{role:?} sent an older {late:?}"
        );
    }
    Ok(())
}

/// A work that has been applied outlasts its record, and so its objects.
fn deletion(state: &State, change: &Change) -> Checked {
    let work = &change.object;
    if !change.is_deleted || work.condition("Applied")["status"] != "True" {
        return Ok(());
    }
    let place = (0..CLUSTERS).filter(|it| cluster_name(*it) == cluster_of(work));
    let mut records = place.flat_map(|it| state.history.all(Role::Agent(it), objects::RECORDS));
    // The record of another work with this name, which a restore has lost, waits for its eviction.
    let is_of_lost_work = |record: &Value| {
        let noted = record.text("/metadata/annotations/muster.dev~1lineage");
        !state.history.restores.is_empty() && !noted.is_empty() && !noted.contains(work.uid())
    };
    let record =
        records.find(|it| it.text("/spec/manifestWorkName") == work.name() && !is_of_lost_work(it));
    require!(
        StatusesAreTrue,
        record.is_none(),
        "{change} left {record:?}"
    );
    Ok(())
}

fn shared_object(state: &State, change: &Change) -> Checked {
    let (object, records) = (
        &change.object,
        state.history.all(change.place, objects::RECORDS),
    );
    let owners = object.list("/metadata/ownerReferences");
    let users = records.filter(|record| {
        let mut resources = record.list("/status/appliedResources").iter();
        resources.any(|it| it["uid"] == object.uid())
            && owners.iter().any(|it| it["uid"] == record.uid())
    });
    require!(
        NothingIsDeletedUnasked,
        !change.is_deleted || users.count() < 2,
        "{change}"
    );
    Ok(())
}

/// A known gap: over events, a work that is deleted before its first status does not wait for an
/// agent that is offline, which may still apply it. See docs/reliability.md.
fn is_unreported(state: &State, matches: impl Fn(&(Key, u64)) -> bool) -> bool {
    state.settings.transport != Transport::Kube && state.history.unreported.iter().any(matches)
}

fn workload(state: &State, cluster: &str, change: &Change) -> Checked {
    let (history, object) = (&state.history, &change.object);
    let (key, version) = (key(cluster, object), Some(object.version()));
    if change.is_deleted {
        let is_asked = state.ledger.deleted_objects.contains(object.uid())
            || history.withdrawn.get(&key).copied() >= version
            || history.is_before_restore(object.version());
        require!(NothingIsDeletedUnasked, is_asked, "{change}");
        return Ok(());
    }
    if history.is_before_restore(object.version())
        || is_unreported(state, |it| it.0 == key && it.1 == object.version())
    {
        return Ok(());
    }
    let is_created = history.before(change).is_null();
    require!(
        NothingComesBack,
        !is_created || history.gone.get(&key).copied() < version,
        "{change}"
    );
    let latest = history.versions.get(&key).and_then(|it| it.last().copied());
    require!(
        SpecsMoveForward,
        latest <= version,
        "after {latest:?}, {change}"
    );
    // The record of such a work, or of one that a restore has lost, stays until it is evicted.
    let is_abandoned = |owner: &&Value| {
        let work = owner.text("/name").split_once('-').unwrap_or_default().1;
        let mut works = history.all(Role::Hub, objects::WORKS);
        let is_lost = !works.any(|it| [it.name(), it.uid()].contains(&work));
        state.settings.transport != Transport::Kube && history.unreported_works.contains(work)
            || is_lost && !history.restores.is_empty()
    };
    let owners = object.list("/metadata/ownerReferences").iter();
    require!(
        ObjectsHaveOneOwner,
        owners
            .filter(|it| it["kind"] != "Namespace" && !is_abandoned(it))
            .count()
            <= 1,
        "{change}"
    );
    Ok(())
}

fn conditions(old: &Value, new: &Value) -> Checked {
    let mut seen = BTreeSet::new();
    for condition in new.list("/status/conditions") {
        let (type_, observed) = (
            condition.text("/type"),
            condition.number("/observedGeneration"),
        );
        require!(ConditionsAgree, seen.insert(type_), "two {type_}: {new}");
        require!(
            StatusesAreTrue,
            observed <= new.generation(),
            "{type_} is from the future: {new}"
        );
        let before = old.condition(type_).number("/observedGeneration");
        require!(
            StatusesMoveForward,
            observed >= before,
            "{type_} was at {before}: {new}"
        );
    }
    Ok(())
}

fn work_status(state: &State, work: &Value) -> Checked {
    for name in ["version", "touched"] {
        let value = work.feedback(name);
        let latest = state.history.feedback.get(&(work.uid().to_owned(), name));
        require!(
            StatusesMoveForward,
            value == 0
                || latest <= Some(&value)
                || state.history.is_before_restore(value)
                || state.history.is_on_old_disk(work, value)
                || is_unreported(state, |it| it.1 == value),
            "{name} was {latest:?}: {work}"
        );
    }
    if !work.reports("Applied", "True") {
        return Ok(());
    }
    // Widgets are only observed with a delay.
    for manifest in work.manifests().iter().filter(|it| it["kind"] != "Widget") {
        let versions = state.history.versions.get(&key(cluster_of(work), manifest));
        let was_applied = versions.is_some_and(|it| it.contains(&manifest.version()));
        require!(
            StatusesAreTrue,
            was_applied,
            "{} was never applied: {work}",
            manifest.name()
        );
    }
    let manifests = work.list("/status/resourceStatus/manifests").iter();
    let mut all = manifests.flat_map(|it| it.list("/conditions"));
    let has_failed = all.any(|it| it["type"] == "Applied" && it["status"] == "False");
    require!(
        ConditionsAgree,
        !has_failed,
        "a manifest has failed: {work}"
    );
    let can_be_healthy = !work["spec"].to_string().contains("never-ready");
    require!(
        StatusesAreTrue,
        can_be_healthy || !has_succeeded(work),
        "it was never healthy: {work}"
    );
    Ok(())
}

fn rollout(state: &State, old: &Value, work: &Value) -> Checked {
    let (history, version) = (&state.history, work.spec_version());
    if !is_of_set(work) || old.spec_version() == version {
        return Ok(());
    }
    require!(
        RolloutsKeepTheirLimits,
        history.released.contains(&version),
        "the set is paused: {work}"
    );
    // The hub frees the slot of a cluster that has left, even if a write to it is under way. So does a
    // deadline, and a rollback needs none.
    if history.deselected.contains(cluster_of(work)) || state.settings.has_deadline {
        return Ok(());
    }
    let others = history.in_progress.iter();
    let others: Vec<_> = others
        .filter(|it| *it.1 == version && it.0 != cluster_of(work))
        .collect();
    let has_room = state
        .settings
        .max_concurrency
        .is_none_or(|limit| others.len() < limit);
    require!(
        RolloutsKeepTheirLimits,
        has_room,
        "{others:?} are in progress: {work}"
    );
    Ok(())
}

fn set_status(set: &Value) -> Checked {
    let status = &set["status"];
    let count = |name: &str| status["summary"].number(&format!("/{name}"));
    for name in ["progressing", "available", "degraded", "applied", "updated"] {
        require!(
            SumsEqualARecount,
            count(name) <= count("total"),
            "{name}: {status}"
        );
    }
    let is_true = |type_| set.condition(type_)["status"] == "True";
    require!(
        ConditionsAgree,
        is_true("Ready") == (status["phase"] == "Ready"),
        "{status}"
    );
    if is_true("Ready") {
        let is_done = ["available", "applied", "updated"].map(count) == [count("desiredTotal"); 3];
        let is_calm = !is_true("Progressing") && !is_true("Stalled") && count("degraded") == 0;
        require!(ConditionsAgree, is_done && is_calm, "{status}");
    }
    Ok(())
}
