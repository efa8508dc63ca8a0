//! CustomResourceDefinition: the manifest owns the spec, except for an injected CA bundle.

use serde_json::{Value, json};

use super::fields::{Object, fill, object, object_at};
use super::rule::Rule;
use super::webhooks::preserve_ca_bundle;

const CONVERSION_CLIENT: [&str; 4] = ["spec", "conversion", "webhook", "clientConfig"];

/// Schema fields that hold arbitrary JSON, in which zero values are significant.
const RAW: [&str; 3] = ["default", "example", "enum"];

/// Fields of a schema whose keys are names and whose values are schemas.
const NAMED_SCHEMAS: [&str; 4] = [
    "properties",
    "patternProperties",
    "definitions",
    "dependencies",
];

/// Differs from upstream: a CA bundle injected into the conversion webhook is preserved if the
/// manifest has none, as for other webhooks. Upstream removes it on every pass.
#[derive(Debug)]
pub(super) struct CustomResourceDefinition;

impl Rule for CustomResourceDefinition {
    fn has_placeholders(&self) -> bool {
        true
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
        let existing = CONVERSION_CLIENT
            .iter()
            .try_fold(live, |object, field| object.get(*field)?.as_object());
        if let Some(existing) = existing
            && let Some(config) = object_at(desired, &CONVERSION_CLIENT)
        {
            preserve_ca_bundle(config, existing);
        }
    }

    fn owned(&self) -> &'static [&'static str] {
        &["spec"]
    }

    fn fill_defaults(&self, definition: &mut Object) {
        if let Some(client) = object_at(definition, &CONVERSION_CLIENT)
            && let Some(service) = object(client, "service")
        {
            fill(service, "port", 443);
        }
        let Some(spec) = object(definition, "spec") else {
            return;
        };
        fill(spec, "conversion", json!({"strategy": "None"}));
        if let Some(names) = object(spec, "names")
            && let Some(kind) = names.get("kind").and_then(Value::as_str).map(str::to_owned)
        {
            fill(names, "singular", kind.to_lowercase());
            fill(names, "listKind", format!("{kind}List"));
        }
        spec.values_mut()
            .for_each(|value| prune_zero_values(value, false));
        spec.retain(|field, value| !is_dropped(field, value));
    }
}

/// Removes zero-valued fields, which the server does not store.
fn prune_zero_values(value: &mut Value, named: bool) {
    match value {
        Value::Object(fields) => {
            if !named {
                fields.retain(|field, value| !is_dropped(field, value));
            }
            for (field, value) in fields {
                if named || !RAW.contains(&field.as_str()) {
                    prune_zero_values(value, !named && NAMED_SCHEMAS.contains(&field.as_str()));
                }
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| prune_zero_values(item, false)),
        _ => {}
    }
}

fn is_dropped(field: &str, value: &Value) -> bool {
    match value {
        _ if RAW.contains(&field) => false,
        Value::Bool(false) => field != "additionalProperties",
        Value::String(text) => text.is_empty(),
        Value::Number(number) => field == "priority" && number.as_i64() == Some(0),
        Value::Object(entries) => NAMED_SCHEMAS.contains(&field) && entries.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(spec: Value) -> Value {
        let mut definition = Object::new();
        definition.insert("spec".into(), spec);
        CustomResourceDefinition.fill_defaults(&mut definition);
        definition.remove("spec").unwrap()
    }

    #[test]
    fn zero_values_are_dropped_unless_significant() {
        let schema = json!({
            "nullable": false, "format": "", "minLength": 0, "items": {},
            "default": {"nullable": false, "properties": {}}, "enum": [false, ""],
            "additionalProperties": false,
            "properties": {"properties": {}, "default": {"type": "", "nullable": false}},
        });
        let pruned = filled(json!({"preserveUnknownFields": false, "versions": [{
            "name": "v1", "served": false, "schema": {"openAPIV3Schema": schema},
            "additionalPrinterColumns": [{"priority": 0, "name": "a"}, {"priority": 1, "name": "b"}],
            "subresources": {"status": {}},
        }]}));
        let schema = json!({
            "minLength": 0, "items": {},
            "default": {"nullable": false, "properties": {}}, "enum": [false, ""],
            "additionalProperties": false,
            "properties": {"properties": {}, "default": {}},
        });
        let expected = json!({"conversion": {"strategy": "None"}, "versions": [{
            "name": "v1", "schema": {"openAPIV3Schema": schema},
            "additionalPrinterColumns": [{"name": "a"}, {"priority": 1, "name": "b"}],
            "subresources": {"status": {}},
        }]});
        assert_eq!(pruned, expected);
    }
}
