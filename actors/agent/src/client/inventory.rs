//! Keeps the [`Inventory`] of a record ahead of the objects that its work creates.
//!
//! Differs from upstream, which has no inventory. If its agent stops between creating and recording
//! an object, and the manifest is then removed, the object stays.

use std::collections::HashSet;

use muster_api::constants::INVENTORY_ANNOTATION;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::inventory::{Inventory, Item};
use muster_work::ownership::{ObjectId, Owner, untracked};
use serde_json::{Value, json};

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::rest_mapper::MapError;
use crate::client::spoke::{Spoke, Target};
use crate::gate::writer::Writer;
use crate::requeue::RequeueReasons;

/// Replaces the inventory of a record. The objects that leave it are recorded first, so that they
/// are removed like any other. One that cannot be read stays in the inventory for a retry.
pub(crate) async fn replace(
    spoke: &Writer,
    mut record: AppliedManifestWork,
    mut inventory: Inventory,
    requeue: &mut RequeueReasons,
) -> Result<AppliedManifestWork, ApiError> {
    let owner = applied_work::owner(&record);
    let mut leaving = Vec::new();
    for item in inventory.dropped_from(applied_work::inventory(&record)) {
        match find_owned(spoke, &item, &owner).await {
            Ok(found) => leaving.extend(found),
            Err(error) if error.is_unreachable() => return Err(error),
            // The agent cannot have applied an object that it cannot read.
            Err(ApiError::Malformed(_)) => {}
            Err(error) if error.is_forbidden() || error.is_invalid() => {}
            Err(error) => {
                requeue.retry(&error);
                inventory.push(item);
            }
        }
    }
    if !leaving.is_empty() {
        leaving.extend(untracked(applied_work::recorded(&record), &leaving));
        record = applied_work::record_resources(spoke, record, leaving).await?;
    }
    let annotation = inventory.annotation();
    if annotation == applied_work::inventory(&record) {
        return Ok(record);
    }
    applied_work::annotate(spoke, &owner, json!({INVENTORY_ANNOTATION: annotation})).await
}

/// Returns the objects of a record's inventory that it owns but does not list.
pub(crate) async fn unrecorded(
    spoke: &Spoke,
    record: &AppliedManifestWork,
) -> Result<Vec<AppliedManifestResourceMeta>, ApiError> {
    let (owner, mut found) = (applied_work::owner(record), Vec::new());
    let recorded = applied_work::recorded(record).iter();
    let recorded: HashSet<_> = recorded.map(ObjectId::from).collect();
    for item in Inventory::default().dropped_from(applied_work::inventory(record)) {
        // An object of a type that cannot be resolved has hardly been applied.
        if !matches!(resolve(spoke, &item).await, Ok(it) if !recorded.contains(&(&it).into())) {
            continue;
        }
        match find_owned(spoke, &item, &owner).await {
            Err(ApiError::Malformed(_)) => {}
            Err(error) if error.is_forbidden() || error.is_invalid() => {}
            object => found.extend(object?),
        }
    }
    Ok(found)
}

/// Returns whether a record has no inventory and needs none, because its status lists every object.
/// That is how OCM's agent leaves it, and a takeover must not write.
pub(crate) async fn is_redundant(
    spoke: &Spoke,
    record: &AppliedManifestWork,
    inventory: &Inventory,
) -> bool {
    if !applied_work::inventory(record).is_empty() {
        return false;
    }
    let mut objects = Vec::new();
    for item in inventory.items() {
        let Ok(object) = resolve(spoke, item).await else {
            return false;
        };
        objects.push(object);
    }
    untracked(&objects, applied_work::recorded(record)).is_empty()
}

/// Names an item as the status of a record does, without a UID.
pub(crate) async fn resolve(
    spoke: &Spoke,
    item: &Item,
) -> Result<AppliedManifestResourceMeta, MapError> {
    let gvk = item.gvk();
    let mapping = spoke.mapper.find(gvk).await?;
    let namespace = mapping.namespaced.then(|| item.namespace());
    Ok(AppliedManifestResourceMeta {
        group: gvk.group.into(),
        version: gvk.version.into(),
        resource: mapping.resource,
        namespace: namespace.unwrap_or_default().into(),
        name: item.name().into(),
        uid: String::new(),
    })
}

/// Returns the object of an item, if it exists and has this owner.
async fn find_owned(
    spoke: &Spoke,
    item: &Item,
    owner: &Owner,
) -> Result<Option<AppliedManifestResourceMeta>, ApiError> {
    let object = match resolve(spoke, item).await {
        Ok(object) => object,
        Err(MapError::NoKind { .. }) => return Ok(None),
        Err(MapError::Discovery { source, .. }) => return Err(source),
    };
    let live: Option<Value> = spoke.get(Target::from(&object)).await?;
    let live = live.as_ref().filter(|live| owner.owns(live));
    let uid = live.and_then(|live| live["metadata"]["uid"].as_str());
    Ok(uid.map(|uid| AppliedManifestResourceMeta {
        uid: uid.into(),
        ..object
    }))
}
