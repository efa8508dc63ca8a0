//! Admission of what muster adds to a replica set.

use std::collections::BTreeMap;

use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_api::set_options::ANNOTATION_PREFIX;
use muster_apiserver::AdmissionRequest;
use muster_fleet::replicaset::{ConfigError, SetConfig};
use serde::Deserialize;
use serde_json::Value;

fn annotations(set: &Value) -> BTreeMap<String, String> {
    BTreeMap::deserialize(&set["metadata"]["annotations"]).unwrap_or_default()
}

/// Rejects invalid options, which would stall the whole set. A set that has some must remain
/// deletable, so only a change is checked.
pub(super) fn check_options(request: &AdmissionRequest<'_>) -> Result<(), ConfigError> {
    let options = |set: &Value| {
        let mut all = annotations(set);
        all.retain(|key, _| key.starts_with(ANNOTATION_PREFIX));
        all
    };
    let new = request.object;
    if request
        .old
        .is_some_and(|old| old["spec"] == new["spec"] && options(old) == options(new))
    {
        return Ok(());
    }
    // A patch of annotations arrives without the spec. The hub reports what depends on that.
    match serde_json::from_str::<ManifestWorkReplicaSet>(&new.to_string()) {
        Ok(set) if !new["spec"].is_null() => SetConfig::of(&set).map(drop),
        _ => Ok(SetOptions::default()
            .with_annotations(Some(&options(new)))
            .map(drop)?),
    }
}
