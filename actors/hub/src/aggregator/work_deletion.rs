//! Deletes a work, but not while OCM's agent would [take its data along](muster_work::switch_back).
//!
//! Until that agent rewrites the record of muster's agent, it deletes no data. It sends the work's status
//! first, so the deletion is conditional on the version of the work. That misses a status that is still on
//! a bus, or whose write has failed: the agent rewrites the record in both cases.

use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::safeguard::{Safeguard, has_switched_back};
use muster_fleet::controller::WriteOutcome;
use muster_fleet::replicaset::WorkKey;
use muster_kubeclient::with_outlines;
use muster_work::switch_back::{Preparation, preparation};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::write_error::WriteError;

/// How often a deletion is tried at once while an agent reports on the work.
const ATTEMPTS: usize = 5;

/// Gives the work its `order`, and deletes it.
pub(super) async fn delete(
    client: Client,
    key: &WorkKey,
    order: Option<Value>,
) -> Result<WriteOutcome, WriteError> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match Box::pin(attempt(&client, key, order.as_ref())).await {
            Err(error) if error.is_conflict() && attempts < ATTEMPTS => {}
            Err(error) if error.is_not_found() => return Ok(WriteOutcome::Absent),
            outcome => return outcome,
        }
    }
}

async fn attempt(
    client: &Client,
    WorkKey { cluster, name }: &WorkKey,
    order: Option<&Value>,
) -> Result<WriteOutcome, WriteError> {
    let works: Api<RawManifestWork> = Api::namespaced(with_outlines(client), cluster);
    let (patching, mut deleting) = (PatchParams::default(), DeleteParams::default());
    // The work of a protected set always has an order.
    if let Some(order) = order {
        let mut work = works.patch(name, &patching, &Patch::Merge(order)).await?;
        if switched_back(&work).is_some() {
            work = Api::namespaced(client.clone(), cluster).get(name).await?;
        }
        let version = work.resource_version();
        if let Some(first) = needs(&work)? {
            if let Preparation::Patch(spec) = first {
                let patch = json!({"metadata": {"resourceVersion": version}, "spec": spec});
                works.patch(name, &patching, &Patch::Merge(patch)).await?;
            }
            return Err(WriteError::DataNotReleased);
        }
        if Safeguard::read(work.annotations()).is_some_and(|it| it != Safeguard::DeleteOption) {
            deleting.preconditions = Some(Preconditions {
                uid: None,
                resource_version: version,
            });
        }
    }
    let is_gone = works.delete(name, &deleting).await?.is_right();
    Ok(WriteOutcome::DeleteAccepted { is_gone })
}

/// Returns the safeguard and the status of a work that OCM's agent has taken over from muster's.
fn switched_back(work: &RawManifestWork) -> Option<(Safeguard, ManifestWorkStatus)> {
    // Without a finalizer, no agent acts on the deletion.
    let is_held = !work.finalizers().is_empty() && work.metadata.deletion_timestamp.is_none();
    let safeguard = Safeguard::read(work.annotations()).filter(|_| is_held)?;
    let status = work.status.as_deref().map_or("{}", RawValue::get);
    let status: ManifestWorkStatus = serde_json::from_str(status).unwrap_or_default();
    has_switched_back(work.labels(), &status.conditions).then_some((safeguard, status))
}

fn needs(work: &RawManifestWork) -> Result<Option<Preparation>, WriteError> {
    let Some((safeguard, status)) = switched_back(work) else {
        return Ok(None);
    };
    let spec = serde_json::from_str(work.spec.as_deref().map_or("{}", RawValue::get))?;
    let generation = work.metadata.generation.unwrap_or_default();
    Ok(preparation(safeguard, generation, spec, &status))
}
