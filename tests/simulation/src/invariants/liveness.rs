//! The invariants of a fleet that has recovered.

use std::collections::BTreeMap;

use serde_json::Value;

use super::history::{History, cluster_of, has_succeeded, is_of_set, key, template_version};
use super::state::State;
use super::violation::{Checked, require};
use crate::lock::Lock;
use crate::objects::{self, Fields, INVALID, SHARED, cluster_name};
use crate::plan::Role;
use crate::process::Process;

/// The write requests of a process: those with a valid object, and the others.
pub(crate) type Writes = [u64; 2];

/// `before` and `now` have the writes of each process at the last check and at this one.
pub(crate) fn check_settled(state: &State, before: &[Writes], now: &[Writes]) -> Checked {
    let history = &state.history;
    let works = || history.all(Role::Hub, objects::WORKS);
    for object in works().chain(history.all(Role::Hub, objects::SETS)) {
        require!(WaitsEndOrSayWhy, !object.is_deleting(), "{object}");
    }
    let id = |work: &Value| (cluster_of(work).to_owned(), work.name().to_owned());
    let stored = works().filter(|it| !is_of_set(it));
    let stored: BTreeMap<_, _> = stored.map(|it| (id(it), it.spec_version())).collect();
    require!(
        NothingIsLost,
        stored
            .iter()
            .eq(state.ledger.intent.works.iter().map(|(id, it)| (id, &it.0))),
        "the hub has {stored:?}"
    );
    for process in &state.processes {
        if let Role::Agent(index) = process.role {
            let name = cluster_name(index);
            let works: Vec<_> = works().filter(|it| cluster_of(it) == name).collect();
            cluster(history, process.role, &name, &works)?;
            sink(state, process)?;
        }
        let reasons = process.running.as_ref().map(|it| it.health.not_ready());
        let is_ready = reasons.as_ref().is_some_and(Vec::is_empty);
        require!(
            WaitsEndOrSayWhy,
            is_ready,
            "{:?} is not ready: {reasons:?}",
            process.role
        );
    }
    set(state)?;
    for (process, (before, now)) in state.processes.iter().zip(before.iter().zip(now)) {
        // An agent keeps trying an object that its cluster refuses.
        let retries = matches!(process.role, Role::Agent(index) if works().any(|it| {
            cluster_of(it) == cluster_name(index) && it.manifests().iter().any(|it| it.name() == INVALID)
        }));
        require!(
            SettledMeansQuiet,
            now[0] == before[0] && (retries || now[1] == before[1]),
            "{:?} went from {before:?} to {now:?} requests",
            process.role
        );
    }
    Ok(())
}

fn cluster(history: &History, place: Role, name: &str, works: &[&Value]) -> Checked {
    let live = objects::WORKLOADS
        .iter()
        .flat_map(|it| history.all(place, it.0));
    let live: BTreeMap<_, _> = live.map(|it| (key(name, it), it)).collect();
    let has_crd = history
        .all(place, objects::CRDS)
        .any(|it| it.name().starts_with("widgets."));
    let is_valid = |it: &&Value| it.name() != INVALID && (has_crd || it["kind"] != "Widget");
    let records = history.all(place, objects::RECORDS);
    let records: Vec<_> = records
        .filter(|it| it.name() != "muster-removed-works")
        .collect();
    let mut unwanted = live.clone();
    for work in works {
        let first = live.get(&key(name, &work.manifests()[0]));
        let first = first.copied().unwrap_or(&Value::Null);
        // The other owner is the anchor.
        let is_record = |it: &&Value| it["kind"] != "Namespace";
        let mut owners = first.list("/metadata/ownerReferences").iter();
        let owner = owners.find(is_record).map_or("", |it| it.text("/uid"));
        let record = records.iter().find(|it| it.uid() == owner);
        for manifest in work.manifests().iter().filter(is_valid) {
            let key = key(name, manifest);
            let object = live.get(&key).copied().unwrap_or(&Value::Null);
            let is_applied = object.name() == manifest.name()
                && object.version() == manifest.version()
                && object["data"] == manifest["data"];
            require!(
                NothingIsLost,
                is_applied,
                "{name} has {object} for {manifest}"
            );
            let owners = object.list("/metadata/ownerReferences");
            let is_owner = record.is_some() && owners.iter().any(|it| it["uid"] == owner);
            require!(
                ObjectsHaveOneOwner,
                is_owner
                    && (owners.iter().filter(is_record).count() == 1 || object.name() == SHARED),
                "{name}: {object}"
            );
            let is_recorded = history.recorded.contains(object.uid());
            require!(
                NothingIsLost,
                is_recorded,
                "{name} has no record of {object}"
            );
            unwanted.remove(&key);
        }
        // An unknown kind may stand for any recorded object, so the work keeps them all.
        if !has_crd && work.manifests().iter().any(|it| it["kind"] == "Widget") {
            let kept = record.map_or(&[][..], |it| it.list("/status/appliedResources"));
            unwanted.retain(|_, object| kept.iter().all(|it| it["uid"] != object.uid()));
        }
        status(work, first, work.manifests().iter().all(|it| is_valid(&it)))?;
    }
    let unwanted = unwanted.keys();
    require!(
        NothingIsLost,
        unwanted.len() == 0,
        "still there: {unwanted:?}"
    );
    let is_evicting = |it: &&Value| !it["status"]["evictionStartTime"].is_null();
    require!(
        NothingIsLost,
        records.len() == works.len() && !records.iter().any(is_evicting),
        "{name} has the records {records:?}"
    );
    Ok(())
}

fn status(work: &Value, first_object: &Value, is_valid: bool) -> Checked {
    if is_valid {
        let is_done = work.reports("Applied", "True") && work.reports("Available", "True");
        require!(StatusesArrive, is_done, "{work}");
    } else {
        let is_explained = work
            .condition("Applied")
            .text("/message")
            .contains("first: ");
        require!(
            WaitsEndOrSayWhy,
            work.reports("Applied", "False") && is_explained,
            "{work}"
        );
    }
    let is_current = if is_of_set(work) {
        has_succeeded(work) != work["spec"].to_string().contains("never-ready")
    } else {
        work.feedback("version") == first_object.version()
            && work.feedback("touched") == first_object.number("/metadata/labels/touched")
    };
    require!(StatusesArrive, is_current, "{work} for {first_object}");
    Ok(())
}

fn sink(state: &State, process: &Process) -> Checked {
    let (history, place) = (&state.history, process.role);
    let Some(rule) = history.all(place, objects::RULES).next() else {
        return Ok(());
    };
    let is_waiting = rule.condition("Ready")["reason"] == "WaitingForWatch";
    // The rule needs one watch, and the agent keeps another free to replace a watch.
    if is_waiting && process.local_usage.open_watches() + 2 > state.settings.max_watches {
        return Ok(());
    }
    require!(WaitsEndOrSayWhy, rule.reports("Ready", "True"), "{rule}");
    let is_resolved = rule.list("/status/unresolved").is_empty();
    require!(WaitsEndOrSayWhy, is_resolved, "{rule}");
    let mut mirrored = process.sink.0.locked().objects.clone();
    for object in history.all(place, objects::CONFIG_MAPS) {
        let copy = mirrored.remove(object.name()).unwrap_or_default();
        let is_current = copy["data"] == object["data"]
            && copy["metadata"]["labels"] == object["metadata"]["labels"];
        require!(
            SinksFollow,
            is_current,
            "{place:?} has sent {copy} for {object}"
        );
    }
    mirrored.retain(|name, _| !history.was_deleted_unwatched(place, name));
    require!(
        SinksFollow,
        mirrored.is_empty(),
        "{place:?} has not sent the deletion of {mirrored:?}"
    );
    Ok(())
}

fn set(state: &State) -> Checked {
    let history = &state.history;
    let works: Vec<_> = history
        .all(Role::Hub, objects::WORKS)
        .filter(|it| is_of_set(it))
        .collect();
    let Some(set) = history.all(Role::Hub, objects::SETS).next() else {
        require!(
            NothingIsLost,
            works.is_empty(),
            "the set is gone, but not {works:?}"
        );
        return Ok(());
    };
    let status = &set["status"];
    let clusters = history.all(Role::Hub, objects::MANAGED_CLUSTERS);
    let selected = clusters.filter(|it| it.text("/metadata/labels/selected") == "true");
    let selected: Vec<_> = selected.map(Fields::name).collect();
    for work in &works {
        require!(
            NothingIsLost,
            selected.contains(&cluster_of(work)),
            "not selected: {work}"
        );
    }
    require!(
        StatusesArrive,
        status.number("/observedGeneration") == set.generation(),
        "{set}"
    );
    // After a rollback, the counts are about what the clusters run instead.
    let is_back = set.condition("Progressing")["reason"] == "RolledBack";
    let has_template = |it: &Value| it.spec_version() == template_version(set);
    let current = || works.iter().filter(|it| has_template(it) != is_back);
    let count = |type_| current().filter(|it| it.reports(type_, "True")).count();
    let updated = works.iter().filter(|it| has_template(it)).count();
    let recount = [
        ("total", works.len()),
        ("desiredTotal", selected.len()),
        ("updated", updated),
        ("applied", count("Applied")),
        ("progressing", count("Progressing")),
    ];
    for (name, count) in recount {
        let reported = status["summary"].number(&format!("/{name}"));
        require!(
            SumsEqualARecount,
            reported == count as u64,
            "{name} is {count}: {status}"
        );
    }
    let replicas = |values: &[Value], pointer| {
        let value = values.iter().find(|it| it["name"] == "Replicas");
        value.map_or(0, |it| it.number(pointer))
    };
    let each =
        current().map(|it| it.list("/status/resourceStatus/manifests/0/statusFeedback/values"));
    let sum: u64 = each.map(|it| replicas(it, "/fieldValue/integer")).sum();
    let reported = replicas(status.list("/feedback/0/values"), "/sum");
    require!(
        SumsEqualARecount,
        reported == sum,
        "there are {sum} replicas: {status}"
    );
    let is_bad = |it: &Value| it["spec"].to_string().contains("never-ready");
    let has_ended = if state.settings.has_deadline && status["phase"] == "Failed" {
        let is_stable = works.len() == selected.len() && works.iter().all(|it| !is_bad(it));
        require!(
            RollbacksArrive,
            !is_back || is_stable,
            "{works:?} for {set}"
        );
        set.reports("Settled", "True")
    } else if selected.is_empty() || is_bad(set) && !state.settings.has_deadline {
        let may_start = state
            .settings
            .max_concurrency
            .unwrap_or(usize::MAX)
            .min(selected.len());
        let ready = set.condition("Ready");
        updated >= may_start && ready["status"] != "True" && status["message"] != ""
    } else {
        updated == selected.len() && set.reports("Ready", "True")
    };
    require!(WaitsEndOrSayWhy, has_ended, "{set}");
    Ok(())
}
