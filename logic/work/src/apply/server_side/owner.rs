//! The owner reference of an object that server-side apply creates.
//!
//! Differs from upstream, which adds the reference in a second request, and leaks the object if that
//! never succeeds. Here the first apply includes it. It must not remain an applied field, though:
//! works share a field manager, so one would remove the reference of another.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_apimachinery::fieldpath::FieldSet;
use serde_json::{Value, json};

use super::managed::applied_fields;
use super::takeover::entry_matches;
use crate::ownership::{Owner, OwnerChange};

/// Adds the owner reference to an object that is about to be created, unless it is orphaned.
pub fn add_owner(object: &mut Value, change: &OwnerChange) {
    if let OwnerChange::Own(owner) = change
        && !owner.owns(object)
        && let Some(Value::Object(metadata)) = object.get_mut("metadata")
    {
        let added = owner.references().map(|reference| json!(reference));
        match metadata.entry("ownerReferences").or_insert(Value::Null) {
            Value::Array(references) => {
                // An exported manifest has the anchor already.
                let added: Vec<_> = added.filter(|it| !references.contains(it)).collect();
                references.extend(added);
            }
            none @ Value::Null => *none = added.collect(),
            // The server rejects owner references that are not a list.
            _ => {}
        }
    }
}

/// Restricts an apply to the `live` object. If that is gone by then, the apply would otherwise create
/// a new one without the owner reference.
pub fn require_uid(object: &mut Value, live: &Value) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata")
        && let Some(uid) = live.pointer("/metadata/uid")
    {
        metadata.insert("uid".to_owned(), uid.clone());
    }
}

/// Returns `managedFields` with the reference moved from the Apply entry of `manager` to the agent's
/// Update entry, or `None` if there is nothing to move.
pub(super) fn release(live: &Value, manager: &str, owner: &Owner) -> Option<Value> {
    let metadata = applied_fields(live, manager, None)?.get("f:metadata")?;
    let references = metadata.get("f:ownerReferences")?;
    let key = |uid: &str| format!("k:{}", json!({ "uid": uid }));
    let mut moved = json!({key(&owner.uid): references.get(key(&owner.uid))?});
    for key in owner.references().map(|it| key(&it.uid)) {
        if let Some(fields) = references.get(&key) {
            moved[key] = fields.clone();
        }
    }
    let moved = json!({"f:metadata": {"f:ownerReferences": moved}});
    let moved = FieldSet::from_json(&moved).ok()?;
    let fields = |entry: &Value| FieldSet::from_json(&entry["fieldsV1"]).ok();

    let mut entries = live["metadata"]["managedFields"].as_array()?.clone();
    let is_apply = |entry: &&mut Value| entry_matches(entry, manager, "Apply");
    let applied = entries.iter_mut().find(is_apply)?;
    applied["fieldsV1"] = fields(applied)?.difference(&moved).to_json();
    let mut new = applied.clone();
    let is_update = |entry: &&mut Value| entry_matches(entry, DEFAULT_FIELD_MANAGER, "Update");
    if let Some(updated) = entries.iter_mut().find(is_update) {
        updated["fieldsV1"] = fields(updated)?.union(&moved).to_json();
    } else {
        new["manager"] = DEFAULT_FIELD_MANAGER.into();
        new["operation"] = "Update".into();
        new["fieldsV1"] = moved.to_json();
        entries.push(new);
    }
    Some(entries.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        Owner {
            name: "record".into(),
            uid: "1".into(),
            ..Owner::default()
        }
    }

    #[test]
    fn the_owner_is_added_once_beside_those_of_the_manifest() {
        let (ours, other) = (owner().reference(), json!({"uid": "2"}));
        for (owns, before, after) in [
            (true, json!(null), json!([ours])),
            (true, json!([other]), json!([other, ours])),
            (true, json!([ours]), json!([ours])),
            (true, json!("invalid"), json!("invalid")),
            (false, json!([other]), json!([other])),
        ] {
            let mut object = json!({"metadata": {"ownerReferences": before}});
            add_owner(&mut object, &OwnerChange::new(owner(), owns));
            assert_eq!(object["metadata"]["ownerReferences"], after);
        }
    }

    #[test]
    fn only_the_reference_of_this_owner_is_released() {
        let entry = |manager: &str, operation: &str, uids: &[u8]| {
            let key = |uid| (format!(r#"k:{{"uid":"{uid}"}}"#), json!({}));
            let references: Value = uids.iter().map(key).collect();
            json!({"manager": manager, "operation": operation,
                "fieldsV1": {"f:metadata": {"f:ownerReferences": references}}})
        };
        let applied = |uids: &[u8]| entry("work-agent-x", "Apply", uids);
        let updated = |uids: &[u8]| entry("work-agent", "Update", uids);
        let released = |entries: &[Value]| {
            let live = json!({"metadata": {"managedFields": entries}});
            release(&live, "work-agent-x", &owner())
        };
        assert_eq!(
            released(&[applied(&[1, 2])]),
            Some(json!([applied(&[2]), updated(&[1])]))
        );
        assert_eq!(
            released(&[updated(&[3]), applied(&[1, 2])]),
            Some(json!([updated(&[1, 3]), applied(&[2])]))
        );
        assert_eq!(released(&[applied(&[2]), updated(&[1])]), None);
    }
}
