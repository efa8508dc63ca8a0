//! The record of a work on the managed cluster: AppliedManifestWork.
//!
//! It owns and lists the applied objects, so that they can be removed when they leave the work,
//! even after a restart. Its finalizer keeps it until then, because owner references alone do not
//! collect cluster-scoped objects.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use muster_api::constants::{
    APPLIED_MANIFEST_WORK_FINALIZER, INVENTORY_ANNOTATION,
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY,
};
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork, AppliedManifestWorkSpec};
use muster_contract::applied_work::applied_work_name;
use muster_work::apply::ledger::{LEDGER_ANNOTATION, Ledger};
use muster_work::lineage::{LINEAGE_ANNOTATION, Lineage, MISSING_ANNOTATION};
use muster_work::ownership::Owner;
use serde_json::{Value, json};
use tracing::warn;

use crate::client::calls::{ApiError, Lookup};
use crate::client::lineage_annotations;
use crate::client::served::Served;
use crate::client::spoke::{Spoke, Target};
use crate::gate::writer::Writer;
use crate::work::Work;

/// Returns which spec the cluster has. OCM's agent notes none.
pub(crate) fn lineage(record: &AppliedManifestWork) -> Option<Lineage> {
    lineage_annotations::read(record.annotations())
}

/// Returns the name under which the cluster gets the record's work, unless that is `own`.
pub(crate) fn other_name(record: &AppliedManifestWork, own: &str) -> Option<String> {
    let name = lineage(record)?.cluster;
    name.filter(|it| it != own && missing_since(record).is_none())
}

/// Returns since when the hub has lacked the record's work.
pub(crate) fn missing_since(record: &AppliedManifestWork) -> Option<Timestamp> {
    annotation(record, MISSING_ANNOTATION)?.parse().ok()
}

/// Sets or clears that time.
pub(crate) async fn set_missing_since(
    spoke: &Writer,
    record: &AppliedManifestWork,
    since: Option<Timestamp>,
) -> Result<AppliedManifestWork, ApiError> {
    annotate(spoke, &owner(record), json!({MISSING_ANNOTATION: since})).await
}

/// Identifies the records of an agent.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) hub_hash: String,
    pub(crate) agent_id: String,
}

/// Name of the record of a work.
pub(crate) fn name_of(identity: &Identity, work: &str) -> String {
    applied_work_name(&identity.hub_hash, work)
}

pub(crate) async fn get(
    spoke: &Spoke,
    name: &str,
) -> Result<Option<AppliedManifestWork>, ApiError> {
    spoke.get(Target::record(name)).await
}

/// Creates the record of a work. Returns `None` if that exists.
pub(crate) async fn create(
    spoke: &Writer,
    identity: &Identity,
    work: &Work,
    lineage: &Lineage,
    inventory: &str,
) -> Result<Option<AppliedManifestWork>, ApiError> {
    let name = name_of(identity, &work.name);
    let mut record = AppliedManifestWork::new(&name, spec_of(identity, work));
    record.metadata.labels = Some((*work.labels).clone());
    record.metadata.annotations = Some(BTreeMap::from([
        (INVENTORY_ANNOTATION.into(), inventory.into()),
        (LINEAGE_ANNOTATION.into(), json!(lineage).to_string()),
    ]));
    record.metadata.finalizers = Some(vec![APPLIED_MANIFEST_WORK_FINALIZER.to_owned()]);
    match spoke.create_record(&record).await {
        Err(error) if error.is_already_exists() => Ok(None),
        created => created.map(Some),
    }
}

fn spec_of(identity: &Identity, work: &Work) -> AppliedManifestWorkSpec {
    AppliedManifestWorkSpec {
        hub_hash: identity.hub_hash.clone(),
        agent_id: identity.agent_id.clone(),
        manifest_work_name: work.name.to_string(),
    }
}

/// Brings a record that has been read up to date.
///
/// Differs from upstream: labels that the work got later are added here, too; upstream copies
/// them only on creation.
pub(crate) async fn update(
    spoke: &Writer,
    identity: &Identity,
    work: &Work,
    record: AppliedManifestWork,
) -> Result<AppliedManifestWork, ApiError> {
    let name = record.metadata.name.clone().unwrap_or_default();
    if record.metadata.deletion_timestamp.is_some() {
        return Ok(record);
    }
    let record = if eviction_start(&record).is_some() {
        // The work has returned, so cancel the eviction.
        set_eviction_start(spoke, &record, None).await?
    } else {
        record
    };
    let record = match missing_since(&record) {
        Some(_) => set_missing_since(spoke, &record, None).await?,
        None => record,
    };
    match correction(&record, &spec_of(identity, work), &work.labels) {
        None => Ok(record),
        Some(patch) => spoke.patch_record(&name, &patch).await,
    }
}

/// Returns the merge patch that brings a record up to date.
fn correction(
    record: &AppliedManifestWork,
    spec: &AppliedManifestWorkSpec,
    labels: &BTreeMap<String, String>,
) -> Option<Value> {
    let mut metadata = serde_json::Map::new();
    let present = record.metadata.labels.as_ref();
    let missing: BTreeMap<_, _> = labels
        .iter()
        .filter(|(key, value)| present.and_then(|labels| labels.get(*key)) != Some(value))
        .collect();
    if !missing.is_empty() {
        metadata.insert("labels".to_owned(), json!(missing));
    }
    let finalizers = record.metadata.finalizers.clone().unwrap_or_default();
    if !finalizers
        .iter()
        .any(|name| name == APPLIED_MANIFEST_WORK_FINALIZER)
    {
        let mut finalizers = finalizers;
        finalizers.push(APPLIED_MANIFEST_WORK_FINALIZER.to_owned());
        metadata.insert("finalizers".to_owned(), json!(finalizers));
    }
    let spec_differs = record.spec != *spec;
    (spec_differs || !metadata.is_empty()).then(|| {
        metadata.insert(
            "resourceVersion".to_owned(),
            json!(record.metadata.resource_version),
        );
        let mut patch = json!({ "metadata": metadata });
        if spec_differs {
            patch["spec"] = json!(spec);
        }
        patch
    })
}

/// The record as the owner of objects.
pub(crate) fn owner(record: &AppliedManifestWork) -> Owner {
    Owner {
        name: record.metadata.name.clone().unwrap_or_default(),
        uid: record.metadata.uid.clone().unwrap_or_default(),
        ..Owner::default()
    }
}

/// Returns the owner label, if the record's work is of a set.
pub(crate) fn set_of(record: &AppliedManifestWork) -> Option<&str> {
    let label = MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    record.labels().get(label).map(String::as_str)
}

/// Returns when the record was created.
pub(crate) fn created_at(record: &AppliedManifestWork) -> Option<Timestamp> {
    record.creation_timestamp().map(|time| time.0)
}

/// Returns an annotation of the record.
pub(crate) fn annotation<'a>(record: &'a AppliedManifestWork, key: &str) -> Option<&'a str> {
    record.annotations().get(key).map(String::as_str)
}

/// Sets annotations of a record, and removes those that are null.
pub(crate) async fn annotate(
    spoke: &Writer,
    record: &Owner,
    annotations: Value,
) -> Result<AppliedManifestWork, ApiError> {
    let patch = json!({"metadata": {"uid": record.uid, "annotations": annotations}});
    spoke.patch_record(&record.name, &patch).await
}

/// Creates the CRD of records. Returns whether it exists now.
pub(crate) async fn restore_definition(spoke: &Writer) -> bool {
    let defined = spoke.define_records().await;
    if defined.is_ok() {
        let cluster = spoke.cluster();
        warn!(
            cluster,
            "the CRD of AppliedManifestWorks was missing, created it"
        );
    }
    defined.err().is_none_or(|error| error.is_already_exists())
}

/// The objects on record.
pub(crate) fn recorded(record: &AppliedManifestWork) -> &[AppliedManifestResourceMeta] {
    record
        .status
        .as_ref()
        .map_or(&[], |status| status.applied_resources.as_slice())
}

/// The annotation with the objects that may exist without being on record.
pub(crate) fn inventory(record: &AppliedManifestWork) -> &str {
    annotation(record, INVENTORY_ANNOTATION).unwrap_or_default()
}

/// Writes the sorted, deduplicated list of objects if it has changed. Returns the updated record.
pub(crate) async fn record_resources(
    spoke: &Writer,
    record: AppliedManifestWork,
    mut resources: Vec<AppliedManifestResourceMeta>,
) -> Result<AppliedManifestWork, ApiError> {
    resources.sort();
    resources.dedup();
    if recorded(&record) == resources {
        return Ok(record);
    }
    let patch = json!({
        "metadata": {"uid": record.metadata.uid},
        "status": {"appliedResources": resources},
    });
    let name = record.metadata.name.as_deref().unwrap_or_default();
    spoke.patch_record(name, &patch).await
}

/// Returns when the record's eviction started.
pub(crate) fn eviction_start(record: &AppliedManifestWork) -> Option<Timestamp> {
    let status = record.status.as_ref()?;
    status.eviction_start_time.as_ref().map(|time| time.0)
}

/// Sets or clears the start of the eviction.
pub(crate) async fn set_eviction_start(
    spoke: &Writer,
    record: &AppliedManifestWork,
    start: Option<Timestamp>,
) -> Result<AppliedManifestWork, ApiError> {
    let patch = json!({
        "metadata": {
            "uid": record.metadata.uid,
            "resourceVersion": record.metadata.resource_version,
        },
        "status": {"evictionStartTime": start.map(Time)},
    });
    let name = record.metadata.name.as_deref().unwrap_or_default();
    spoke.patch_record(name, &patch).await
}

/// Asks for the deletion of a record; its finalizer holds it until its objects are gone.
pub(crate) async fn delete(spoke: &Writer, record: &AppliedManifestWork) -> Result<(), ApiError> {
    let name = record.metadata.name.as_deref().unwrap_or_default();
    let uid = record.metadata.uid.as_deref().unwrap_or_default();
    spoke.delete_record(name, uid).await
}

/// Removes our finalizer from a record. Returns a description of anything else that blocks it.
pub(crate) async fn release(
    spoke: &Writer,
    record: &AppliedManifestWork,
) -> Result<Option<String>, ApiError> {
    let mut finalizers = record.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != APPLIED_MANIFEST_WORK_FINALIZER);
    let name = record.metadata.name.as_deref().unwrap_or_default();
    let patch = json!({"metadata": {
        "uid": record.metadata.uid,
        "finalizers": finalizers,
    }});
    let target = Target::record(name);
    match spoke
        .patch_record::<AppliedManifestWork>(name, &patch)
        .await
    {
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
        Ok(_) => Ok(finalizers
            .first()
            .map(|finalizer| format!("{target} (finalizer {finalizer})"))),
    }
}

/// Where a recorded object is.
pub(crate) enum Located {
    /// In this version, if it exists.
    At(AppliedManifestResourceMeta, Option<Value>),
    /// Nowhere: its type is gone.
    Gone,
    /// Its type exists, but no version is served.
    OutOfReach,
}

/// Finds a recorded object in its recorded version or, if that is no longer served, in another.
///
/// Differs from upstream, which treats an object in an unserved version as deleted and leaks it.
pub(crate) async fn locate(
    spoke: &Spoke,
    resource: &AppliedManifestResourceMeta,
) -> Result<Located, ApiError> {
    let mut resource = resource.clone();
    match spoke.find(Target::from(&resource)).await? {
        Lookup::Found(live) => return Ok(Located::At(resource, Some(live))),
        Lookup::NoObject => return Ok(Located::At(resource, None)),
        Lookup::NoRoute => {}
    }
    match spoke.served(&resource.group, &resource.resource).await? {
        Served::Gone => return Ok(Located::Gone),
        // Most likely the CRD was deleted, and then waiting would never end.
        Served::Unknown => {
            warn!(
                cluster = spoke.cluster(), object = %Target::from(&resource),
                "assuming the object is gone: its type is not served and reading the CRD is forbidden"
            );
            return Ok(Located::Gone);
        }
        Served::Nowhere => return Ok(Located::OutOfReach),
        Served::In(version) => resource.version = version,
    }
    match spoke.find(Target::from(&resource)).await? {
        Lookup::Found(live) => Ok(Located::At(resource, Some(live))),
        Lookup::NoObject => Ok(Located::At(resource, None)),
        // The served versions are changing right now.
        Lookup::NoRoute => Ok(Located::OutOfReach),
    }
}

/// `configmaps ns1/a (finalizer example.io/hold)`.
pub(crate) fn describe_wait(target: Target<'_>, live: Option<&Value>) -> String {
    let finalizers = live.and_then(|live| live["metadata"]["finalizers"].as_array());
    match finalizers.and_then(|finalizers| finalizers.first()?.as_str()) {
        Some(finalizer) => format!("{target} (finalizer {finalizer})"),
        None => target.to_string(),
    }
}

/// Reads the ledger of a record.
pub(crate) fn ledger(record: &AppliedManifestWork) -> Ledger {
    let annotation = annotation(record, LEDGER_ANNOTATION);
    annotation.map(Ledger::parse).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(change: impl FnOnce(&mut AppliedManifestWork)) -> AppliedManifestWork {
        let mut record = AppliedManifestWork::new("h-w", spec());
        record.metadata.finalizers = Some(vec![APPLIED_MANIFEST_WORK_FINALIZER.to_owned()]);
        record.metadata.labels = Some([("a".to_owned(), "b".to_owned())].into());
        record.metadata.resource_version = Some("3".to_owned());
        change(&mut record);
        record
    }

    fn spec() -> AppliedManifestWorkSpec {
        AppliedManifestWorkSpec {
            hub_hash: "h".to_owned(),
            agent_id: "a".to_owned(),
            manifest_work_name: "w".to_owned(),
        }
    }

    fn corrected(record: &AppliedManifestWork, labels: &[(&str, &str)]) -> Option<Value> {
        let labels = labels
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        correction(record, &spec(), &labels)
    }

    #[test]
    fn a_record_that_says_what_it_should_is_left_alone() {
        assert_eq!(corrected(&record(|_| {}), &[("a", "b")]), None);
        assert_eq!(
            corrected(&record(|_| {}), &[]),
            None,
            "labels of others stay"
        );
    }

    #[test]
    fn only_what_differs_is_corrected() {
        let other_agent = record(|record| record.spec.agent_id = "old".to_owned());
        assert_eq!(
            corrected(&other_agent, &[]),
            Some(json!({
                "metadata": {"resourceVersion": "3"},
                "spec": {"hubHash": "h", "agentID": "a", "manifestWorkName": "w"},
            }))
        );
        assert_eq!(
            corrected(&record(|_| {}), &[("a", "c"), ("x", "y")]),
            Some(json!({"metadata": {
                "resourceVersion": "3", "labels": {"a": "c", "x": "y"},
            }}))
        );
        let bare = record(|record| record.metadata.finalizers = Some(vec!["other".to_owned()]));
        assert_eq!(
            corrected(&bare, &[]).unwrap()["metadata"]["finalizers"],
            json!(["other", APPLIED_MANIFEST_WORK_FINALIZER])
        );
    }

    #[test]
    fn what_a_deletion_waits_for_is_reported_with_its_finalizer() {
        let resource = AppliedManifestResourceMeta {
            version: "v1".to_owned(),
            resource: "configmaps".to_owned(),
            namespace: "ns1".to_owned(),
            name: "a".to_owned(),
            ..AppliedManifestResourceMeta::default()
        };
        let held = json!({"metadata": {"finalizers": ["x.io/hold", "y.io/hold"]}});
        let target = Target::from(&resource);
        assert_eq!(
            describe_wait(target, Some(&held)),
            "configmaps ns1/a (finalizer x.io/hold)"
        );
        assert_eq!(describe_wait(target, Some(&json!({}))), "configmaps ns1/a");
    }
}
