//! OpenAPI schemas of the built-in types.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use crate::model::go_types::{Field, Shape, Struct, Type};
use crate::model::object::Json;
use crate::schema::{self, Schema};

const META: &str = "apimachinery.pkg.apis.meta.v1";
const EXTENSIONS: &str = "apiextensions-apiserver.pkg.apis.apiextensions.v1";

/// Named schemas, which refer to each other.
#[derive(Default)]
pub(crate) struct Definitions(pub(crate) Map<String, Value>);

impl Definitions {
    /// Adds a type and the types that it refers to. Returns its schema, or a reference to it.
    pub(crate) fn add(&mut self, ty: Type) -> Value {
        let time = || json!({"type": "string", "format": "date-time"});
        let string_or = |other| json!({"oneOf": [{"type": "string"}, {"type": other}]});
        let (path, schema) = match ty {
            Type::Bool => return json!({"type": "boolean"}),
            Type::Int32 => return json!({"type": "integer", "format": "int32"}),
            Type::Int64 => return json!({"type": "integer", "format": "int64"}),
            Type::Float => return json!({"type": "number", "format": "double"}),
            Type::String => return json!({"type": "string"}),
            Type::Bytes => return json!({"type": "string", "format": "byte"}),
            Type::Strings => return json!({"type": "array", "items": {"type": "string"}}),
            Type::Time => (format!("{META}.Time"), time()),
            Type::MicroTime => (format!("{META}.MicroTime"), time()),
            Type::Quantity => (
                "apimachinery.pkg.api.resource.Quantity".to_owned(),
                string_or("number"),
            ),
            Type::IntOrString => (
                "apimachinery.pkg.util.intstr.IntOrString".to_owned(),
                string_or("integer"),
            ),
            Type::Raw("FieldsV1") => (format!("{META}.FieldsV1"), json!({"type": "object"})),
            Type::Raw("JSON") => (format!("{EXTENSIONS}.JSON"), json!({})),
            Type::Raw(name) => (
                format!("apimachinery.pkg.runtime.{name}"),
                json!({"type": "object"}),
            ),
            Type::SchemaOrBool => (format!("{EXTENSIONS}.JSONSchemaPropsOrBool"), json!({})),
            Type::SchemaOrSchemas => (format!("{EXTENSIONS}.JSONSchemaPropsOrArray"), json!({})),
            Type::SchemaOrStrings => (
                format!("{EXTENSIONS}.JSONSchemaPropsOrStringArray"),
                json!({}),
            ),
            // A placeholder, because types can be recursive.
            Type::Struct(ty) => (ty.path.to_owned(), Value::Null),
        };
        let name = format!("io.k8s.{path}");
        if !self.0.contains_key(&name) {
            self.0.insert(name.clone(), schema);
            if let Type::Struct(ty) = ty {
                self.0[&name] = self.object(ty);
            }
        }
        reference(&name)
    }

    fn object(&mut self, ty: &'static Struct) -> Value {
        let mut schema = json!({"type": "object"});
        schema.set("x-kubernetes-map-type", ty.markers.get("map"));
        for field in ty.properties() {
            schema["properties"][field.name] = self.property(field);
            if field.markers.get("required").is_some() {
                schema.add_item("required", field.name);
            }
        }
        if let Some((api_version, kind)) = ty.kind() {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            add_kind(
                &mut schema,
                json!({"group": group, "version": version, "kind": kind}),
            );
        }
        schema
    }

    fn property(&mut self, field: &Field) -> Value {
        let list = |marker| {
            field
                .markers
                .get(marker)
                .map(|list| list.split(',').collect::<Value>())
        };
        let mut element = self.add(field.ty);
        element.set("enum", list("enum"));
        let mut schema = match field.shape {
            Shape::List => json!({"type": "array", "items": element}),
            Shape::Map => json!({"type": "object", "additionalProperties": element}),
            Shape::Value | Shape::Pointer => element,
        };
        schema.set("default", field.default.clone());
        schema.set("x-kubernetes-list-map-keys", list("keys"));
        for (marker, extension) in [
            ("list", "list-type"),
            ("map", "map-type"),
            ("patch", "patch-strategy"),
            ("patchKey", "patch-merge-key"),
        ] {
            schema.set(
                &format!("x-kubernetes-{extension}"),
                field.markers.get(marker),
            );
        }
        schema
    }
}

/// Refers to a named schema. The `allOf` lets the reference have siblings, such as a description.
pub(crate) fn reference(name: &str) -> Value {
    json!({"allOf": [{"$ref": format!("#/components/schemas/{name}")}]})
}

/// Marks a schema as that of a kind.
pub(crate) fn add_kind(schema: &mut Value, gvk: Value) {
    schema.add_item("x-kubernetes-group-version-kind", gvk);
    for field in ["apiVersion", "kind"] {
        schema["properties"].set_default(field, json!({"type": "string"}));
    }
}

/// The schema of every object's `metadata`.
pub(crate) fn object_meta() -> &'static Schema {
    static SCHEMA: LazyLock<Schema> = LazyLock::new(|| compiled(Struct::object_meta()));
    &SCHEMA
}

/// Compiles the schema that says how objects of a type merge.
pub(crate) fn compiled(ty: &'static Struct) -> Schema {
    let mut definitions = Definitions::default();
    let mut document = definitions.object(ty);
    document["$defs"] = definitions.0.into();
    schema::compile_builtin(&document).expect("the generated schemas are well-formed")
}
