//! Compares a work with the [lineage](muster_work::lineage) on its record, before anything is applied.

use jiff::Timestamp;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::annotations::SEND_BACK_ANNOTATION;
use muster_contract::reasons::{REASON_CLUSTER_HAS_ANOTHER_NAME, REASON_HELD_AFTER_RESTORE};
use muster_contract::secrets::is_secret;
use muster_work::apply::Digest;
use muster_work::apply::ledger::LEDGER_ANNOTATION;
use muster_work::conditions::Status;
use muster_work::keys::has_values_of;
use muster_work::lineage::{Admission, Lineage, Offer, drops_most_workloads};
use muster_work::plan::hook::is_hook;
use muster_work::protection::has_kept_values;
use muster_work::removal::{CAUSE_ANNOTATION, Cause};
use serde_json::{Map, Value};

use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Target};
use crate::client::{applied_work, lineage_annotations, removed_works};
use crate::env::Env;
use crate::object_key::key_of_id;
use crate::pass::part::Part;
use crate::work::Work;

/// Why a work is not applied at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hold {
    /// Its spec is from a backup.
    Restored,
    /// The hub knows the cluster under this name, too.
    OtherName(String),
}

impl Hold {
    /// Returns the status, the reason and the message of the condition `Applied`.
    pub(super) fn condition(&self, work: &Work) -> (Status, &'static str, String) {
        match self {
            Self::Restored => {
                let ways = match work.set() {
                    Some(_) => {
                        "ship a release that keeps its workloads, or run muster rollout approve --restore"
                            .to_owned()
                    }
                    None => format!(
                        "change its manifests, or annotate the work with {SEND_BACK_ANNOTATION}={}",
                        work.generation
                    ),
                };
                let message = format!(
                    "the cluster differs from the hub's backup, and stays as it is: {ways}"
                );
                (Status::Unknown, REASON_HELD_AFTER_RESTORE, message)
            }
            Self::OtherName(other) => {
                let message = format!(
                    "this cluster has works from the hub under the name {other}: detach one of the \
                     two names, or delete the AppliedManifestWorks of {other} in the cluster"
                );
                (Status::False, REASON_CLUSTER_HAS_ANOTHER_NAME, message)
            }
        }
    }
}

/// Returns the recorded objects of a held application that its specs may lack.
pub(super) async fn objects_ahead(
    env: &Env,
    parts: &[Part<'_>],
) -> Vec<AppliedManifestResourceMeta> {
    let manifests: Vec<_> = parts.iter().flat_map(|it| it.work.manifests()).collect();
    let is_in_spec = |object: &AppliedManifestResourceMeta| {
        manifests.iter().any(|it| {
            let (metadata, gvk) = (&it.object["metadata"], it.gvk());
            let namespace = metadata["namespace"].as_str().filter(|it| !it.is_empty());
            metadata["name"] == object.name
                && gvk.group == object.group
                && (object.namespace.is_empty()
                    || namespace.is_none_or(|it| it == object.namespace))
                && (object.resource).starts_with(gvk.kind.to_lowercase().trim_end_matches('y'))
        })
    };
    let mut ahead = Vec::new();
    for part in parts {
        let name = applied_work::name_of(&env.identity, &part.work.name);
        if let Ok(Some(record)) = applied_work::get(&env.spoke, &name).await {
            let recorded = applied_work::recorded(&record).iter();
            ahead.extend(recorded.filter(|it| !is_in_spec(it)).cloned());
        }
    }
    ahead
}

/// Returns whether this record must survive the deletion of a work. A restored hub may repeat the deletion of
/// an earlier work of the same name, or roll back a release that the cluster no longer runs.
pub(super) fn is_spared(env: &Env, record: &AppliedManifestWork, work: &Work) -> bool {
    let is_rollback = work.removal.as_deref() == Some(Cause::RolledBack.as_str());
    let is_lost = |it: Lineage| {
        (is_rollback || it.uid != *work.uid) && work.offer(&env.cluster).has_lost(&it)
    };
    applied_work::other_name(record, &env.cluster).is_some()
        || applied_work::lineage(record).is_some_and(is_lost)
}

/// Compares an offer with the `applied` spec, and with the Secrets in the cluster if that takes them.
async fn compare(
    env: &Env,
    work: &Work,
    offer: &Offer,
    record: &AppliedManifestWork,
    applied: &Lineage,
) -> Result<Admission, ApiError> {
    if !offer.is_undecided(applied) {
        return Ok(offer.admit(applied));
    }
    let ledger = applied_work::ledger(record);
    let is_same = (&*work.uid, work.generation) == (&*applied.uid, applied.generation);
    let secrets = work.manifests().filter(|it| is_secret(it.gvk()));
    // The spec of a backup writes none of the others.
    let is_written = |it: &Value| !has_kept_values(it) && !is_hook(it);
    for manifest in secrets.map(|it| it.object).filter(is_written) {
        let text = |field| {
            manifest["metadata"][field]
                .as_str()
                .filter(|it| !it.is_empty())
        };
        let target = Target {
            name: text("name").unwrap_or_default(),
            ..Target::core("secrets", text("namespace").unwrap_or("default"))
        };
        // That key has had other values than its manifest before, and keeps them.
        if is_same
            && ledger
                .superseded
                .contains_key(&Digest::of(&key_of_id(target.id())))
        {
            continue;
        }
        let live: Option<Value> = match env.spoke.get(target).await {
            Err(error) if error.is_forbidden() => None,
            read => read?,
        };
        if !has_values_of(&live.unwrap_or_default(), &manifest) {
            return Ok(offer.admit(applied));
        }
    }
    let mut same = offer.clone();
    same.may_differ = false;
    Ok(same.admit(applied))
}

/// Decides about a work that has no record under this hub's address.
pub(super) async fn admit_new(
    env: &Env,
    work: &Work,
    offer: &Offer,
) -> Result<Option<Hold>, ApiError> {
    if let Some(other) = env.records.other_name() {
        return Ok(Some(Hold::OtherName(other)));
    }
    if !env.preload.has_records() {
        let removed = removed_works::list(&env.spoke).await?;
        env.records.set_removed(removed);
    }
    // An API server can serve a restored etcd before `muster store new-epoch` has run.
    if env.records.is_revived(offer) {
        return Ok(Some(Hold::Restored));
    }
    let Some(restored) = offer.restored_at() else {
        return Ok(None);
    };
    // The hub may have been restored at another address.
    let records: Vec<AppliedManifestWork> =
        env.spoke.list(Target::record(""), Detail::Full).await?;
    let earlier = (records.iter()).filter(|it| it.spec.manifest_work_name == *work.name);
    let last = earlier.max_by_key(|it| applied_work::created_at(it));
    let is_held = match last.map(|it| (it, applied_work::lineage(it))) {
        Some((record, Some(applied))) => {
            compare(env, work, offer, record, &applied).await? == Admission::Hold
        }
        Some((_, None)) => false,
        None => cluster_created(env).await? < Some(restored),
    };
    Ok(is_held.then_some(Hold::Restored))
}

async fn cluster_created(env: &Env) -> Result<Option<Timestamp>, ApiError> {
    let namespace: Option<Value> = match env.spoke.get(Target::anchor()).await {
        Err(error) if error.is_forbidden() => None,
        read => read?,
    };
    let created = |it: Value| it["metadata"]["creationTimestamp"].as_str()?.parse().ok();
    // The time is truncated to seconds.
    let end_of_second = |it: Timestamp| Timestamp::from_second(it.as_second() + 1).ok();
    Ok(namespace.and_then(created).and_then(end_of_second))
}

/// Returns whether an application lacks most of the workloads on its records. Objects move between its parts.
async fn is_slip(env: &Env, parts: &[Part<'_>]) -> Result<bool, ApiError> {
    let (mut recorded, mut manifests) = (Vec::new(), Vec::new());
    for part in parts {
        let name = applied_work::name_of(&env.identity, &part.work.name);
        if let Some(record) = applied_work::get(&env.spoke, &name).await? {
            recorded.extend_from_slice(applied_work::recorded(&record));
        }
        manifests.extend(part.work.manifests().map(|it| it.object));
    }
    Ok(drops_most_workloads(&recorded, &manifests))
}

/// Decides about a work of an application with these `parts`, and notes the result on its record.
pub(super) async fn admit(
    env: &Env,
    (work, parts): (&Work, &[Part<'_>]),
    offer: &Offer,
    record: &mut AppliedManifestWork,
    was_missing: bool,
) -> Result<Option<Hold>, ApiError> {
    let applied = applied_work::lineage(record);
    let mut admission = Admission::Apply;
    if let Some(applied) = &applied {
        admission = Box::pin(compare(env, work, offer, record, applied)).await?;
        // On a bus, a work that the hub has had all along seems missing until it arrives.
        let is_blind = offer.is_blind(applied, was_missing && offer.spec.uid != applied.uid);
        if admission == Admission::Apply && is_blind && Box::pin(is_slip(env, parts)).await? {
            admission = Admission::Hold;
        }
    }
    let noted = offer.note(&applied.clone().unwrap_or_default(), admission);
    let mut changes = Map::new();
    if applied.as_ref() != Some(&noted) {
        changes.extend(lineage_annotations::patch(&noted));
    }
    if admission == Admission::Unchanged {
        let mut ledger = applied_work::ledger(record);
        if let Some(release) = &mut ledger.release {
            release.forget_delivery();
            changes.insert(LEDGER_ANNOTATION.into(), ledger.annotation().into());
        }
    }
    // Clear a cause left by the interrupted or unordered deletion of an earlier work of this name.
    if applied_work::annotation(record, CAUSE_ANNOTATION).is_some() {
        changes.insert(CAUSE_ANNOTATION.into(), Value::Null);
    }
    if !changes.is_empty() {
        let owner = applied_work::owner(record);
        *record = applied_work::annotate(&env.writer, &owner, Value::Object(changes)).await?;
    }
    Ok((admission == Admission::Hold).then_some(Hold::Restored))
}
