//! Migrates fields that the agent wrote with updates to server-side apply.
//!
//! The `Update` strategy leaves a (work-agent, Update) entry in `metadata.managedFields`. The
//! server treats it as a different owner from (work-agent, Apply), so a field omitted from an apply
//! would remain as long as that entry owns it. Before applying, the agent therefore moves those
//! fields to its Apply entry, as kubectl does when switching from client-side to server-side apply.
//!
//! Owner references are not migrated, because the agent keeps writing them with updates.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_apimachinery::fieldpath::{Element, FieldSet};
use serde_json::Value;

use super::writers::{entries_of, fields_of};

/// Returns `managedFields` with the agent's updates moved to the Apply entry of `manager`, or
/// `None` if there is nothing to move.
pub fn take_over_updates(live: &Value, manager: &str) -> Option<Value> {
    let entries = live.pointer("/metadata/managedFields")?.as_array()?;
    let mut migrated = entries.clone();
    let mut changed = false;
    let mut index = 0;
    while let Some(entry) = migrated.get(index) {
        index += 1;
        let Some((moved, kept)) = split_update_entry(entry) else {
            continue;
        };
        let applied = migrated
            .iter()
            .position(|entry| entry_matches(entry, manager, "Apply"));
        if let Some(applied) = applied {
            // The entries may be of different API versions. Most paths are the same in both, and
            // one that the applied version lacks matches nothing.
            if let Ok(fields) = FieldSet::from_json(&migrated[applied]["fieldsV1"]) {
                migrated[applied]["fieldsV1"] = fields.union(&moved).to_json();
            }
        } else {
            let mut entry = migrated[index - 1].clone();
            entry["manager"] = manager.into();
            entry["operation"] = "Apply".into();
            entry["fieldsV1"] = moved.to_json();
            migrated.push(entry);
        }
        changed = true;
        if kept.is_empty() {
            index -= 1;
            migrated.remove(index);
        } else {
            migrated[index - 1]["fieldsV1"] = kept.to_json();
        }
    }
    changed.then_some(Value::Array(migrated))
}

/// Returns `managedFields` in which `manager` has the fields that the work applied under another
/// name, or `None` if there are none. The caller must know that no other work applies the object.
///
/// Differs from upstream, where those fields stay behind and conflict with the new manager.
pub fn take_over_earlier_manager(live: &Value, manager: &str) -> Option<Value> {
    let entries = live.pointer("/metadata/managedFields")?.as_array()?;
    if entries.iter().any(|it| entry_matches(it, manager, "Apply")) {
        return None;
    }
    let (earlier, mut others): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(|entry| {
        let name = entry["manager"].as_str().unwrap_or_default();
        name.starts_with(DEFAULT_FIELD_MANAGER) && entry_matches(entry, name, "Apply")
    });
    let mut renamed = earlier.first()?.clone();
    let fields = earlier
        .iter()
        .flat_map(|it| FieldSet::from_json(&it["fieldsV1"]));
    let fields = fields.fold(FieldSet::default(), |all, more| all.union(&more));
    renamed["manager"] = manager.into();
    renamed["fieldsV1"] = fields.to_json();
    others.push(renamed);
    Some(others.into())
}

/// The manager of the fields that a set has left on shared data.
pub(super) const RETIRED_MANAGER: &str = "muster-kept";

/// Returns `managedFields` in which the fields that `manager` has applied count as another writer's update,
/// or `None` if it has applied none. An apply then removes only the fields that were applied after this.
pub fn retire(live: &Value, manager: &str) -> Option<Value> {
    let entries = entries_of(live).iter().cloned();
    let (ours, mut all): (Vec<_>, Vec<_>) = entries.partition(|it| {
        entry_matches(it, manager, "Apply") || entry_matches(it, RETIRED_MANAGER, "Update")
    });
    let mut retired = ours.iter().find(|it| it["manager"] == manager)?.clone();
    let fields = (ours.iter()).fold(FieldSet::default(), |all, it| all.union(&fields_of(it)));
    retired["manager"] = RETIRED_MANAGER.into();
    retired["operation"] = "Update".into();
    retired["fieldsV1"] = fields.to_json();
    all.push(retired);
    Some(all.into())
}

pub(super) fn entry_matches(entry: &Value, manager: &str, operation: &str) -> bool {
    let text = |field| entry.get(field).and_then(Value::as_str).unwrap_or_default();
    text("manager") == manager && text("operation") == operation && text("subresource").is_empty()
}

/// Splits one of the agent's Update entries into the fields to move and the fields to keep.
fn split_update_entry(entry: &Value) -> Option<(FieldSet, FieldSet)> {
    if !entry_matches(entry, DEFAULT_FIELD_MANAGER, "Update") {
        return None;
    }
    let fields = FieldSet::from_json(&entry["fieldsV1"]).ok()?;
    let owners = FieldSet::of_fields(&[&["metadata", "ownerReferences"]]);
    let mut moved = fields.recursive_difference(&owners);
    let kept = fields.difference(&moved);
    // Owning `metadata` but none of its fields is not worth a write.
    if moved.child(&Element::field("metadata")).is_none() {
        moved = moved.difference(&FieldSet::of_fields(&[&["metadata"]]));
    }
    (!moved.is_empty()).then_some((moved, kept))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1",
            "fieldsType": "FieldsV1", "fieldsV1": fields, "time": "2026-01-01T00:00:00Z"})
    }

    fn migrated(entries: &[Value]) -> Option<Value> {
        take_over_updates(
            &json!({"metadata": {"managedFields": entries}}),
            "work-agent",
        )
    }

    fn owners() -> Value {
        json!({"f:metadata": {"f:ownerReferences": {".": {}, "k:{\"uid\":\"1\"}": {}}}})
    }

    #[test]
    fn updated_fields_move_to_the_apply_entry() {
        let mut update = owners();
        update["f:data"] = json!({".": {}, "f:k": {}, "f:old": {}});
        let kubectl = entry("kubectl", "Update", &json!({"f:data": {"f:x": {}}}));
        let fields = json!({"f:data": {".": {}, "f:k": {}, "f:old": {}}});
        assert_eq!(
            migrated(&[entry("work-agent", "Update", &update), kubectl.clone()]),
            Some(json!([
                entry("work-agent", "Update", &owners()),
                kubectl,
                entry("work-agent", "Apply", &fields),
            ]))
        );
        let apply = json!({"f:data": {"f:k": {}, "f:new": {}}, "f:metadata": {"f:labels": {}}});
        let update = json!({"f:data": {".": {}, "f:k": {}, "f:old": {}}});
        assert_eq!(
            migrated(&[
                entry("work-agent", "Apply", &apply),
                entry("work-agent", "Update", &update),
            ]),
            Some(json!([entry(
                "work-agent",
                "Apply",
                &json!({
                    "f:data": {".": {}, "f:k": {}, "f:new": {}, "f:old": {}},
                    "f:metadata": {"f:labels": {}},
                })
            )]))
        );
    }

    #[test]
    fn other_entries_and_owner_references_are_left_alone() {
        let fields = json!({"f:data": {"f:k": {}}});
        let mut status = entry("work-agent", "Update", &fields);
        status["subresource"] = "status".into();
        for entries in [
            vec![],
            vec![entry("kubectl", "Update", &fields)],
            vec![entry("work-agent-2", "Update", &fields)],
            vec![entry("work-agent", "Apply", &fields)],
            vec![entry("work-agent", "Update", &owners())],
            vec![status],
        ] {
            assert_eq!(migrated(&entries), None, "{entries:?}");
        }
        assert_eq!(take_over_updates(&json!({}), "work-agent"), None);
    }

    #[test]
    fn a_custom_field_manager_also_takes_over() {
        let live = json!({"metadata": {"managedFields": [
            entry("work-agent", "Update", &json!({"f:data": {"f:k": {}}})),
        ]}});
        let migrated = take_over_updates(&live, "work-agent-2").unwrap();
        let expected = entry("work-agent-2", "Apply", &json!({"f:data": {"f:k": {}}}));
        assert_eq!(migrated, json!([expected]));
    }

    #[test]
    fn owning_an_empty_map_does_not_drop_ownership_of_its_keys() {
        let empty = json!({"f:data": {}});
        let keys = json!({"f:data": {"f:old": {}}});
        let both = json!({"f:data": {".": {}, "f:old": {}}});
        for (apply, update) in [(&empty, &keys), (&keys, &empty)] {
            let entries = [
                entry("work-agent", "Apply", apply),
                entry("work-agent", "Update", update),
            ];
            assert_eq!(
                migrated(&entries),
                Some(json!([entry("work-agent", "Apply", &both)]))
            );
        }
    }

    #[test]
    fn updates_in_another_api_version_are_taken_over() {
        let mut beta = entry("work-agent", "Update", &json!({"f:data": {"f:old": {}}}));
        beta["apiVersion"] = "v1beta1".into();
        let both = json!({"f:data": {"f:k": {}, "f:old": {}}});
        for operation in ["Apply", "Update"] {
            let stable = entry("work-agent", operation, &json!({"f:data": {"f:k": {}}}));
            assert_eq!(
                migrated(&[stable, beta.clone()]),
                Some(json!([entry("work-agent", "Apply", &both)]))
            );
        }
    }
}
