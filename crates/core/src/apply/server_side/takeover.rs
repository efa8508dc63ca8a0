//! Taking over what the agent itself wrote by updates.
//!
//! The strategy `Update` leaves an entry (work-agent, Update) in `metadata.managedFields`, which for
//! the server is another owner than (work-agent, Apply). A field that an apply leaves out would stay
//! for as long as the other entry has it. So before it applies, an agent makes its former updates part
//! of what it has applied, as kubectl does when it changes from client-side to server-side apply.
//!
//! Owner references stay where they are: the agent goes on writing those by updates.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_apimachinery::fieldpath::{Element, FieldSet};
use serde_json::Value;

/// The managed fields of an object after the agent's updates have become part of what `manager` has
/// applied; `None` if there is nothing to take over.
pub fn take_over_updates(live: &Value, manager: &str) -> Option<Value> {
    let entries = live.pointer("/metadata/managedFields")?.as_array()?;
    let mut taken = entries.clone();
    let mut changed = false;
    let mut at = 0;
    while let Some(entry) = taken.get(at) {
        at += 1;
        let Some((moved, kept)) = updated(entry) else {
            continue;
        };
        let applied = taken.iter().position(|entry| is(entry, manager, "Apply"));
        if let Some(applied) = applied {
            // The entries may be of different API versions. Most paths are the same in both, and
            // one that the applied version lacks matches nothing.
            if let Ok(fields) = FieldSet::from_json(&taken[applied]["fieldsV1"]) {
                taken[applied]["fieldsV1"] = fields.union(&moved).to_json();
            }
        } else {
            let mut entry = taken[at - 1].clone();
            entry["manager"] = manager.into();
            entry["operation"] = "Apply".into();
            entry["fieldsV1"] = moved.to_json();
            taken.push(entry);
        }
        changed = true;
        if kept.is_empty() {
            at -= 1;
            taken.remove(at);
        } else {
            taken[at - 1]["fieldsV1"] = kept.to_json();
        }
    }
    changed.then_some(Value::Array(taken))
}

fn is(entry: &Value, manager: &str, operation: &str) -> bool {
    let text = |field| entry.get(field).and_then(Value::as_str).unwrap_or_default();
    text("manager") == manager && text("operation") == operation && text("subresource").is_empty()
}

/// The fields of an entry of the agent's updates that are to be taken over, and those that stay.
fn updated(entry: &Value) -> Option<(FieldSet, FieldSet)> {
    if !is(entry, DEFAULT_FIELD_MANAGER, "Update") {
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

    fn taken(entries: &[Value]) -> Option<Value> {
        take_over_updates(
            &json!({"metadata": {"managedFields": entries}}),
            "work-agent",
        )
    }

    fn owners() -> Value {
        json!({"f:metadata": {"f:ownerReferences": {".": {}, "k:{\"uid\":\"1\"}": {}}}})
    }

    #[test]
    fn updates_become_part_of_what_was_applied() {
        let mut update = owners();
        update["f:data"] = json!({".": {}, "f:k": {}, "f:old": {}});
        let kubectl = entry("kubectl", "Update", &json!({"f:data": {"f:x": {}}}));
        let fields = json!({"f:data": {".": {}, "f:k": {}, "f:old": {}}});
        assert_eq!(
            taken(&[entry("work-agent", "Update", &update), kubectl.clone()]),
            Some(json!([
                entry("work-agent", "Update", &owners()),
                kubectl,
                entry("work-agent", "Apply", &fields),
            ]))
        );
        let apply = json!({"f:data": {"f:k": {}, "f:new": {}}, "f:metadata": {"f:labels": {}}});
        let update = json!({"f:data": {".": {}, "f:k": {}, "f:old": {}}});
        assert_eq!(
            taken(&[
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
    fn what_is_not_the_agents_or_stays_with_updates_is_left_alone() {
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
            assert_eq!(taken(&entries), None, "{entries:?}");
        }
        assert_eq!(take_over_updates(&json!({}), "work-agent"), None);
    }

    #[test]
    fn another_manager_of_the_agent_takes_over_too() {
        let live = json!({"metadata": {"managedFields": [
            entry("work-agent", "Update", &json!({"f:data": {"f:k": {}}})),
        ]}});
        let taken = take_over_updates(&live, "work-agent-2").unwrap();
        let expected = entry("work-agent-2", "Apply", &json!({"f:data": {"f:k": {}}}));
        assert_eq!(taken, json!([expected]));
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
                taken(&entries),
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
                taken(&[stable, beta.clone()]),
                Some(json!([entry("work-agent", "Apply", &both)]))
            );
        }
    }
}
