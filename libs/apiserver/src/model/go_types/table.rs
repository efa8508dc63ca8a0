//! Parses `types.txt`. The fields of a struct are parsed on first use.

use std::collections::HashMap;
use std::fmt;
use std::sync::{LazyLock, OnceLock};

use serde_json::Value;

static STRUCTS: LazyLock<HashMap<&str, Struct>> = LazyLock::new(|| {
    // Only a struct's header has this character. A longer pattern would slow down the start.
    let sections = include_str!("types.txt").split('@').skip(1);
    sections
        .map(Struct::parse)
        .map(|ty| (ty.path, ty))
        .collect()
});

/// A Go struct.
pub(crate) struct Struct {
    /// For example `api.core.v1.Pod`.
    pub(crate) path: &'static str,
    /// For example `Pod`.
    pub(crate) name: &'static str,
    pub(crate) markers: Markers,
    lines: &'static str,
    fields: OnceLock<Vec<Field>>,
    properties: OnceLock<Vec<&'static Field>>,
}

/// The flags and `key=value` pairs on a line of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Markers(&'static str);

/// A field of a [`Struct`].
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) number: u32,
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// The type of the value, or of each element.
    pub(crate) ty: Type,
    /// JSON has the field even when it is empty.
    pub(crate) always: bool,
    pub(crate) default: Option<Value>,
    /// The values of an enum.
    pub(crate) allowed: Option<Vec<String>>,
    pub(crate) markers: Markers,
}

/// How many values a field holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Value,
    Pointer,
    List,
    Map,
}

/// The type of one value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Type {
    Bool,
    Int32,
    Int64,
    Float,
    String,
    Bytes,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// Arbitrary JSON, with the name of its Go type.
    Raw(&'static str),
    /// A list of strings, which protobuf wraps in a message.
    Strings,
    /// The unions in a CRD's schema.
    SchemaOrBool,
    SchemaOrSchemas,
    SchemaOrStrings,
    Struct(&'static Struct),
}

impl Markers {
    /// Returns the value of a marker. That of a flag is empty.
    pub(crate) fn get(self, key: &str) -> Option<&'static str> {
        self.0.split('\t').find_map(|marker| {
            let (name, value) = marker.split_once('=').unwrap_or((marker, ""));
            (name == key).then_some(value)
        })
    }
}

impl fmt::Debug for Struct {
    /// Omits the fields, because types can be recursive.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.path)
    }
}

impl Struct {
    fn parse(section: &'static str) -> Self {
        let (header, lines) = section.split_once('\n').unwrap_or((section, ""));
        let (path, markers) = header.split_once('\t').unwrap_or((header, ""));
        Self {
            path,
            name: path.rsplit('.').next().unwrap_or(path),
            markers: Markers(markers),
            lines,
            fields: OnceLock::new(),
            properties: OnceLock::new(),
        }
    }

    /// Returns the struct of a built-in kind.
    pub(crate) fn of_kind(api_version: &str, kind: &str) -> Option<&'static Self> {
        static KINDS: LazyLock<HashMap<(&str, &str), &Struct>> = LazyLock::new(|| {
            STRUCTS
                .values()
                .filter_map(|ty| Some((ty.kind()?, ty)))
                .collect()
        });
        // Every group has these.
        let shared = matches!(kind, "DeleteOptions" | "APIVersions");
        KINDS
            .get(&(if shared { "v1" } else { api_version }, kind))
            .copied()
    }

    pub(crate) fn object_meta() -> &'static Self {
        &STRUCTS["apimachinery.pkg.apis.meta.v1.ObjectMeta"]
    }

    pub(crate) fn list_meta() -> &'static Self {
        &STRUCTS["apimachinery.pkg.apis.meta.v1.ListMeta"]
    }

    pub(crate) fn json_schema() -> &'static Self {
        &STRUCTS["apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"]
    }

    /// Returns `apiVersion` and `kind`, if the struct has those fields.
    pub(crate) fn kind(&self) -> Option<(&'static str, &'static str)> {
        self.markers.get("kind")?.rsplit_once('/')
    }

    /// Returns the fields as protobuf has them, ordered by number.
    pub(crate) fn fields(&self) -> &[Field] {
        self.fields.get_or_init(|| {
            let mut fields: Vec<_> = self.lines.lines().map(Field::parse).collect();
            fields.sort_by_key(|field| field.number);
            fields
        })
    }

    /// Returns the fields as JSON has them: with embedded structs flattened, ordered by name.
    pub(crate) fn properties(&'static self) -> &'static [&'static Field] {
        self.properties.get_or_init(|| {
            let mut properties = Vec::new();
            for field in self.fields() {
                match field.embedded() {
                    Some(ty) => properties.extend(ty.properties()),
                    None => properties.push(field),
                }
            }
            properties.sort_by_key(|field| field.name);
            properties
        })
    }

    pub(crate) fn property(&'static self, name: &str) -> Option<&'static Field> {
        // Faster than a binary search, because most names differ in length.
        self.properties()
            .iter()
            .find(|field| field.name == name)
            .copied()
    }

    /// Calls `visit` for this struct and then for each one inside it.
    pub(crate) fn walk(
        &'static self,
        value: &mut Value,
        visit: &impl Fn(&'static Self, &mut Value),
    ) {
        if !value.is_object() {
            return;
        }
        visit(self, value);
        for (name, value) in value.as_object_mut().into_iter().flatten() {
            let Some(Field {
                ty: Type::Struct(ty),
                shape,
                ..
            }) = self.property(name)
            else {
                continue;
            };
            match (shape, value) {
                (Shape::List, Value::Array(items)) => {
                    for item in items {
                        ty.walk(item, visit);
                    }
                }
                (Shape::Map, Value::Object(map)) => {
                    map.values_mut().for_each(|v| ty.walk(v, visit));
                }
                (_, value) => ty.walk(value, visit),
            }
        }
    }
}

impl Field {
    fn parse(line: &'static str) -> Self {
        let mut columns = line.splitn(4, '\t');
        let [number, name, ty, markers] = [(); 4].map(|()| columns.next().unwrap_or_default());
        let (shape, ty) = [
            ("*", Shape::Pointer),
            ("[]", Shape::List),
            ("{}", Shape::Map),
        ]
        .into_iter()
        .find_map(|(prefix, shape)| Some((shape, ty.strip_prefix(prefix)?)))
        .unwrap_or((Shape::Value, ty));
        let markers = Markers(markers);
        Self {
            number: number.parse().expect("the table is generated"),
            name,
            shape,
            ty: Type::parse(ty),
            allowed: markers
                .get("enum")
                .map(|list| list.split(',').map(str::to_owned).collect()),
            always: markers.get("always").is_some(),
            default: markers.get("default").and_then(|text| text.parse().ok()),
            markers,
        }
    }

    /// Returns the struct whose fields JSON has in place of this one.
    pub(crate) fn embedded(&self) -> Option<&'static Struct> {
        match (self.name, self.ty) {
            ("-", Type::Struct(ty)) => Some(ty),
            _ => None,
        }
    }
}

impl Type {
    fn parse(name: &'static str) -> Self {
        match name {
            "bool" => Self::Bool,
            "int32" => Self::Int32,
            "int64" => Self::Int64,
            "float64" => Self::Float,
            "string" => Self::String,
            "bytes" => Self::Bytes,
            "Time" => Self::Time,
            "MicroTime" => Self::MicroTime,
            "Quantity" => Self::Quantity,
            "IntOrString" => Self::IntOrString,
            "RawExtension" | "FieldsV1" | "JSON" => Self::Raw(name),
            "ExtraValue" | "Verbs" => Self::Strings,
            "JSONSchemaPropsOrBool" => Self::SchemaOrBool,
            "JSONSchemaPropsOrArray" => Self::SchemaOrSchemas,
            "JSONSchemaPropsOrStringArray" => Self::SchemaOrStrings,
            path => Self::Struct(&STRUCTS[path]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_headers_have_the_separator() {
        for line in include_str!("types.txt").lines() {
            assert!(line.rfind('@').is_none_or(|at| at == 0), "{line}");
        }
    }

    #[test]
    fn every_struct_parses_and_has_unique_field_numbers() {
        for ty in STRUCTS.values() {
            assert!(
                ty.fields().is_sorted_by(|a, b| a.number < b.number),
                "{ty:?}"
            );
        }
    }
}
