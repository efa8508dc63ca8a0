//! What the update of a CRD takes away. The server drops each field that a schema lacks from the
//! objects that it reads, and permanently with their next write.

use serde_json::{Map, Value};

/// The server keeps these whatever a schema says.
const IMPLICIT: [&str; 3] = ["apiVersion", "kind", "metadata"];

fn versions(definition: &Value) -> impl Iterator<Item = &Value> {
    let all = definition["spec"]["versions"].as_array();
    all.into_iter().flatten()
}

fn schema(version: &Value) -> &Value {
    &version["schema"]["openAPIV3Schema"]
}

/// Returns the version in which to read a CRD's objects. The stored one needs no conversion webhook,
/// which may be gone.
pub fn readable_version(definition: &Value) -> Option<&Value> {
    let served = versions(definition).filter(|it| it["served"] == true);
    served.max_by_key(|it| it["storage"] == true)
}

/// Returns the schemas of `new` that an object of a version has to pass.
fn successors<'a>(version: &'a Value, new: &'a Value) -> impl Iterator<Item = &'a Value> {
    let is_converted = new["spec"]["conversion"]["strategy"] == "Webhook";
    let is_passed = move |it: &&Value| {
        it["name"] == version["name"]
            || !is_converted && it["storage"] == true && version["storage"] == true
    };
    versions(new).filter(is_passed).map(schema)
}

/// What a schema does with a field of an object.
enum Treatment<'a> {
    Keeps,
    Drops,
    Follows(&'a Value),
}

/// `name` is `None` for a field that the schema cannot have named.
fn treatment<'a>(schema: &'a Value, name: Option<&str>, is_root: bool) -> Treatment<'a> {
    let is_resource = is_root || schema["x-kubernetes-embedded-resource"] == true;
    let own = name.and_then(|it| schema["properties"].get(it));
    match own.unwrap_or(&schema["additionalProperties"]) {
        _ if is_resource && name.is_some_and(|it| IMPLICIT.contains(&it)) => Treatment::Keeps,
        child @ Value::Object(_) => Treatment::Follows(child),
        Value::Bool(true) => Treatment::Keeps,
        _ if is_open(schema) => Treatment::Keeps,
        _ => Treatment::Drops,
    }
}

fn is_open(schema: &Value) -> bool {
    schema["x-kubernetes-preserve-unknown-fields"] == true
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

/// Returns the path of a field that `old` keeps and `new` drops.
fn lost_field(old: &Value, new: &Value, is_root: bool) -> Option<String> {
    if old["items"].is_object() {
        let items = Some(&new["items"]).filter(|it| it.is_object() && !is_open(new))?;
        return lost_field(&old["items"], items, false).map(|it| format!("[]{it}"));
    }
    let named = fields(&old["properties"]).map(|(name, _)| Some(&**name));
    named.chain([None]).find_map(|name| {
        let rest = match (treatment(old, name, is_root), treatment(new, name, is_root)) {
            (Treatment::Follows(old), Treatment::Follows(new)) => lost_field(old, new, false)?,
            (Treatment::Follows(_) | Treatment::Keeps, Treatment::Drops) => String::new(),
            _ => return None,
        };
        Some(format!(".{}{rest}", name.unwrap_or("*")))
    })
}

/// Describes a version or a field that the CRD `old` has and `new` lacks.
pub fn loss(old: &Value, new: &Value) -> Option<String> {
    versions(new).next()?;
    let mut served = versions(old).filter(|it| it["served"] == true);
    served.find_map(|version| {
        let name = version["name"].as_str()?;
        if !versions(new).any(|it| it["name"] == name && it["served"] == true) {
            return Some(format!("the version {name}"));
        }
        let path = successors(version, new).find_map(|it| lost_field(schema(version), it, true));
        Some(format!("the field {} of {name}", path?))
    })
}

/// Returns the path of a value that `new` drops, unless that is only the default of `old`.
fn dropped(value: &Value, old: &Value, new: &Value, is_root: bool) -> Option<String> {
    if let Value::Array(all) = value {
        let items = Some(&new["items"]).filter(|it| it.is_object() && !is_open(new))?;
        let path = all
            .iter()
            .find_map(|it| dropped(it, &old["items"], items, false));
        return path.map(|it| format!("[]{it}"));
    }
    // The status does not count, because the operator writes it again.
    let mut own = fields(value).filter(|it| !is_root || it.0 != "status");
    own.find_map(|(name, value)| {
        let named = old["properties"].get(name);
        let before = named.unwrap_or(&old["additionalProperties"]);
        let rest = match treatment(new, Some(name), is_root) {
            Treatment::Follows(after) => dropped(value, before, after, false)?,
            Treatment::Drops if before["default"] != *value => String::new(),
            Treatment::Drops | Treatment::Keeps => return None,
        };
        // The keys of a map are content, which the reader of a status may not be allowed to see.
        Some(format!(".{}{rest}", named.map_or("*", |_| name)))
    })
}

/// Returns the path of a value that an object loses when the CRD `new` replaces `old`. The object must
/// have been read in the [`readable_version`] of `old`.
pub fn lost_value(object: &Value, old: &Value, new: &Value) -> Option<String> {
    let version = readable_version(old)?;
    successors(version, new).find_map(|it| dropped(object, schema(version), it, true))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn definition(versions: &[(&str, &Value)]) -> Value {
        let all = versions.iter().enumerate().map(|(at, (name, spec))| {
            json!({"name": name, "served": true, "storage": at == 0,
                "schema": {"openAPIV3Schema": {"properties": {"spec": spec}}}})
        });
        json!({"spec": {"versions": all.collect::<Value>()}})
    }

    #[test]
    fn a_loss_names_the_version_or_the_field() {
        let (wide, narrow) = (
            json!({"properties": {"a": {}, "b": {"default": 1}}}),
            json!({"properties": {"a": {}}}),
        );
        let open = json!({"x-kubernetes-preserve-unknown-fields": true});
        let old = definition(&[("v2", &wide), ("v1", &narrow)]);
        let lost = |new: &[(&str, &Value)]| loss(&old, &definition(new));
        let field = "the field .spec.b of v2";
        assert_eq!(lost(&[("v2", &open), ("v1", &wide)]), None);
        assert_eq!(lost(&[("v2", &wide)]).unwrap(), "the version v1");
        assert_eq!(lost(&[("v2", &narrow), ("v1", &narrow)]).unwrap(), field);
        let stored_as_v1 = [("v1", &narrow), ("v2", &wide)];
        assert_eq!(lost(&stored_as_v1).unwrap(), field);
        assert_eq!(lost(&[]), None, "the manifest leaves the versions alone");

        let mut new = definition(&stored_as_v1);
        let object = |b| json!({"kind": "K", "spec": {"b": b}, "status": {"c": 1}});
        assert_eq!(lost_value(&object(2), &old, &new).unwrap(), ".spec.b");
        assert_eq!(lost_value(&object(1), &old, &new), None);
        new["spec"]["conversion"] = json!({"strategy": "Webhook"});
        assert_eq!(loss(&old, &new), None);
    }

    /// The paths of some leaves. `[]` is a list, and `*` a map.
    const LEAVES: [&str; 6] = ["a", "b.c", "b.d", "e.[].f", "e.[].g", "h.*.i"];

    /// Returns the schema of the leaves in a bit set, and an object that has all of them.
    fn with_leaves(bits: u8) -> (Value, Value) {
        let (mut schema, mut object) = (json!({}), json!({}));
        for (_, leaf) in LEAVES.iter().enumerate().filter(|it| bits >> it.0 & 1 == 1) {
            let (mut node, mut value) = (&mut schema, &mut object);
            for part in leaf.split('.') {
                (node, value) = match part {
                    "[]" => {
                        if value.is_null() {
                            *value = json!([null]);
                        }
                        (&mut node["items"], &mut value[0])
                    }
                    "*" => (&mut node["additionalProperties"], &mut value["key"]),
                    name => (&mut node["properties"][name], &mut value[name]),
                };
            }
            (*node, *value) = (json!({"type": "string"}), json!("x"));
        }
        (definition(&[("v1", &schema)]), json!({"spec": object}))
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(78),
            ..ProptestConfig::with_cases(2048)
        })]

        #[test]
        fn something_is_lost_exactly_if_the_new_schema_lacks_a_leaf(
            old in 0..64_u8, new in 0..64_u8, used in 0..64_u8,
        ) {
            let (before, after) = (with_leaves(old).0, with_leaves(new).0);
            prop_assert_eq!(loss(&before, &after).is_some(), old & !new != 0);
            let lost = lost_value(&with_leaves(old & used).1, &before, &after);
            prop_assert_eq!(lost.is_some(), old & used & !new != 0);
            prop_assert!(!lost.unwrap_or_default().contains("key"));
        }
    }
}
