//! Keeps a spec from OCM's agent if that agent would take over the objects of others.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::{PROTECT_DATA_LABEL, TAKE_OVER_LABEL};
use muster_contract::conditions::notes::EXTENSIONS;
use muster_contract::consent::key_of;
use muster_contract::query::carrier::{self, Purpose};
use muster_contract::safeguard::Safeguard;
use muster_fleet::controller::{Rendered, WorkTemplate};
use muster_fleet::replicaset::WorkKey;
use muster_work::stand_ins::may_be_misnamed;
use muster_work::survey::{self, Existing};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::queries::carriers::{self, Reply};
use crate::write_error::WriteError;

/// OCM's agent looks at objects every ten seconds.
const TIMEOUT: Duration = Duration::from_secs(30);

fn answer(status: &Value) -> Option<Vec<Existing>> {
    let status = ManifestWorkStatus::deserialize(status).ok()?;
    // muster's agent has taken the place of the other, and judges each object itself.
    let is_own = EXTENSIONS.find(&status.conditions).is_some();
    is_own.then(Vec::new).or_else(|| survey::existing(&status))
}

fn has_written(work: &RawManifestWork) -> bool {
    Safeguard::read(work.annotations()) != Some(Safeguard::ReadOnly)
}

/// Returns the keys of the objects in the set's other works in the cluster, between which objects move.
async fn elsewhere(
    works: &Api<RawManifestWork>,
    key: &WorkKey,
    owner: &str,
) -> Result<BTreeSet<String>, WriteError> {
    let params = ListParams::default().labels(&format!("{OWNER_LABEL}={owner}"));
    let mut keys = BTreeSet::new();
    for work in works.list(&params).await?.items {
        if has_written(&work) && work.metadata.name.as_deref() != Some(&*key.name) {
            let spec = work.spec.as_deref().map_or("{}", RawValue::get);
            keys.extend(survey::keys(&serde_json::from_str(spec)?));
        }
    }
    Ok(keys)
}

/// Fails if the `rendered` spec adds an object to a work which exists already, and belongs to no work or is a key
/// that the set does not have. A rollback brings only what the work has had, and must not drop what a
/// takeover has brought. Unless the set `is_guarded`, only a resource that no rule would keep counts.
pub(super) async fn check(
    client: &Client,
    key: &WorkKey,
    owner: &str,
    template: &WorkTemplate,
    rendered: &mut Rendered,
    is_guarded: bool,
) -> Result<(), WriteError> {
    let goes_back = template.goes_back;
    let works: Api<RawManifestWork> = Api::namespaced(client.clone(), &key.cluster);
    let work = works.get_opt(&key.name).await?;
    let work = work.filter(has_written);
    let label = work
        .as_ref()
        .and_then(|it| it.labels().get(TAKE_OVER_LABEL));
    let leaves_takeover = goes_back && label.is_some_and(|it| it == "true");
    let (old, status) = work.map(|it| (it.spec, it.status)).unwrap_or_default();
    let status = status.filter(|_| !goes_back);
    let status = serde_json::from_str(status.as_deref().map_or("{}", RawValue::get))?;
    let unapplied = survey::unapplied(&status);
    let old: Value = serde_json::from_str(old.as_deref().map_or("{}", RawValue::get))?;
    if template.follows_failure {
        template.restore_keys(&old, rendered)?;
    }
    let new: Value = serde_json::from_str(rendered.spec.get())?;
    if leaves_takeover {
        let moved = elsewhere(&works, key, owner).await?;
        if let Some(refusal) = survey::rollback_refusal(&old, &new, &moved) {
            return Err(WriteError::Foreign(refusal));
        }
    }
    let own_record = format!("-{}", key.name);
    let whole = new["workload"]["manifests"].as_array();
    let whole: Vec<_> = whole.into_iter().flatten().collect();
    let mut unknown = survey::unknown(&old, &unapplied, &new);
    unknown.retain(|it| is_guarded || may_be_misnamed(it));
    for manifests in unknown.chunks(survey::OBJECTS_PER_WORK) {
        let id = format!("{:016x}", rand::random::<u64>());
        let mut work = carrier::work(Purpose::DryRun(0), &id, &survey::spec(manifests, &whole));
        (work.labels_mut()).insert(PROTECT_DATA_LABEL.to_owned(), "true".to_owned());
        let api = carriers::api(client.clone(), Some(&key.cluster));
        let Reply::Answered(found) = carriers::exchange(api, work, TIMEOUT, answer).await? else {
            return Err(WriteError::Unsurveyed);
        };
        let foreign = survey::refusal(&found).filter(|_| is_guarded);
        if let Some(refusal) = survey::misnamed_refusal(&found).or(foreign) {
            return Err(WriteError::Foreign(refusal));
        }
        if found.is_empty() {
            continue;
        }
        let moved = elsewhere(&works, key, owner).await?;
        // muster's agent also applies a work that OCM's would only read.
        let is_new = |it: &Existing| {
            !moved.contains(&it.key) && !it.records.iter().any(|it| it.ends_with(&own_record))
        };
        let found: Vec<_> = found.into_iter().filter(is_new).collect();
        let added = manifests.iter().copied();
        let added = added.filter(|it| !goes_back && !unapplied.contains(&key_of(it)));
        if let Some(refusal) = survey::key_refusal(&found, added) {
            return Err(WriteError::Foreign(refusal));
        }
    }
    Ok(())
}
