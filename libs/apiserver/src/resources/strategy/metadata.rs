//! The server's own fields of `metadata`.

use serde_json::{Value, json};

use crate::model::object;
use crate::resources::registry::ResourceDef;

/// Fields that the server sets, whatever a client sends.
const SERVER_FIELDS: [&str; 7] = [
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "selfLink",
];

/// Gives a new object its identity.
pub(crate) fn prepare_create_metadata(def: &ResourceDef, object: &mut Value) {
    let metadata = object::metadata_mut(object);
    for field in SERVER_FIELDS {
        metadata.remove(field);
    }

    object::set_meta(object, "uid", json!(object::new_uid()));
    object::set_meta(object, "creationTimestamp", json!(object::now()));
    // A CSIDriver counts its changes from 0.
    if def.counts_generation() && def.kind != "CSIDriver" {
        object::set_meta(object, "generation", json!(1));
    }
}

/// Keeps an object's identity through an update.
pub(crate) fn prepare_update_metadata(old: &Value, new: &mut Value) {
    for field in [
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
    ] {
        let kept = old["metadata"][field].clone();
        object::set_meta(new, field, kept);
    }
    object::set_meta(new, "selfLink", Value::Null);
    if let Some(generate_name) = old["metadata"].get("generateName").cloned()
        && new["metadata"].get("generateName").is_none()
    {
        object::set_meta(new, "generateName", generate_name);
    }
}
