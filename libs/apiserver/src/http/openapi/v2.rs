//! OpenAPI v2, which kubectl before 1.27 and Helm read as a gnostic protobuf message.

use serde_json::{Value, json};

use crate::model::object::Json;
use crate::wire::protobuf::format::Writer;

/// Converts a v3 document.
pub(super) fn from_v3(mut document: Value) -> Value {
    let mut definitions = document["components"].remove("schemas");
    values_mut(&mut definitions).for_each(downgrade);
    for operation in values_mut(&mut document["paths"]).flat_map(values_mut) {
        let body = operation.remove("requestBody");
        for (media_type, _) in body["content"].entries() {
            operation.add_item("consumes", media_type.as_str());
        }
        operation["responses"]["200"].remove("content");
        for parameter in operation.items_mut("parameters") {
            parameter["type"] = parameter.remove("schema").remove("type");
        }
    }
    let mut converted = json!({"swagger": "2.0", "info": document["info"]});
    converted.set("paths", document.remove("paths"));
    converted.set("definitions", definitions);
    converted
}

fn values_mut(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object
        .as_object_mut()
        .into_iter()
        .flat_map(serde_json::Map::values_mut)
}

/// Drops what v2 cannot express, so that clients accept at least what the server does.
fn downgrade(schema: &mut Value) {
    let reference = schema["allOf"][0]["$ref"].as_str();
    schema.set(
        "$ref",
        reference.map(|r| r.replace("components/schemas", "definitions")),
    );
    if schema["oneOf"][0]["type"] == "string" {
        schema.set("type", "string");
    }
    let open = [
        "nullable",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-embedded-resource",
    ];
    if open.iter().any(|flag| schema[flag] == true)
        || schema["type"] == "array" && !schema["items"].is_object()
    {
        for field in [
            "type",
            "items",
            "properties",
            "additionalProperties",
            "required",
        ] {
            schema.remove(field);
        }
    }
    for field in ["allOf", "anyOf", "oneOf", "not", "nullable", "default"] {
        schema.remove(field);
    }
    schema
        .get_mut("properties")
        .into_iter()
        .flat_map(values_mut)
        .for_each(downgrade);
    for field in ["items", "additionalProperties"] {
        schema.get_mut(field).into_iter().for_each(downgrade);
    }
}

/// Encodes the parts of a document that clients use. Field numbers are from `OpenAPIv2.proto`.
pub(super) fn protobuf(document: &Value) -> Vec<u8> {
    let mut out = Writer::default();
    strings(&mut out, document, &[(1, "swagger")]);
    out.message(2, |out| {
        strings(out, &document["info"], &[(1, "title"), (2, "version")]);
    });
    out.message(8, |out| named(out, 2, document["paths"].entries(), path));
    out.message(9, |out| {
        named(out, 1, document["definitions"].entries(), schema);
    });
    out.0
}

/// Writes fields that hold a string or a list of strings.
fn strings(out: &mut Writer, of: &Value, fields: &[(u32, &str)]) {
    for (number, field) in fields {
        for text in of[field]
            .items()
            .iter()
            .chain([&of[field]])
            .filter_map(Value::as_str)
        {
            out.bytes(*number, text);
        }
    }
}

fn named<'a>(
    out: &mut Writer,
    number: u32,
    entries: impl Iterator<Item = (&'a String, &'a Value)>,
    write: fn(&mut Writer, &Value),
) {
    for (name, value) in entries {
        out.message(number, |out| {
            out.bytes(1, name);
            out.message(2, |out| write(out, value));
        });
    }
}

fn extensions(out: &mut Writer, number: u32, of: &Value) {
    // The values are YAML, which JSON is.
    named(
        out,
        number,
        of.entries().filter(|(name, _)| name.starts_with("x-")),
        |out, value| out.bytes(2, value.to_string()),
    );
}

fn path(out: &mut Writer, item: &Value) {
    for (number, method) in [
        (2, "get"),
        (3, "put"),
        (4, "post"),
        (5, "delete"),
        (8, "patch"),
    ] {
        let Some(operation) = item.get(method) else {
            continue;
        };
        out.message(number, |out| {
            strings(out, operation, &[(7, "consumes")]);
            for parameter in operation["parameters"].items() {
                let query = |out: &mut Writer| {
                    strings(out, parameter, &[(2, "in"), (4, "name"), (6, "type")]);
                };
                // `ParametersItem`, `Parameter` and `NonBodyParameter` are unions around it.
                out.message(8, |o| {
                    o.message(1, |o| o.message(2, |o| o.message(3, query)));
                });
            }
            extensions(out, 13, operation);
        });
    }
}

fn schema(out: &mut Writer, of: &Value) {
    strings(
        out,
        of,
        &[
            (1, "$ref"),
            (2, "format"),
            (4, "description"),
            (19, "required"),
        ],
    );
    if of["type"].is_string() {
        out.message(22, |out| strings(out, of, &[(1, "type")]));
    }
    for (number, field) in [(21, "additionalProperties"), (23, "items")] {
        if of[field].is_object() {
            out.message(number, |out| out.message(1, |out| schema(out, &of[field])));
        }
    }
    if of["properties"].is_object() {
        out.message(25, |out| named(out, 1, of["properties"].entries(), schema));
    }
    extensions(out, 31, of);
}
