//! An object whose large parts stay JSON, because a write does not look into them.

use bytes::Bytes;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::specs::Reference;
use crate::model::object::{Json, MANAGED_FIELDS};

/// An object as a tree, and the fields that the tree lacks.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Partial {
    pub(crate) object: Value,
    pub(crate) omitted: Omitted,
}

/// The JSON of the fields that were not decoded.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Omitted {
    /// Top-level fields, ordered by name.
    pub(crate) fields: Vec<(&'static str, Bytes)>,
    /// `metadata.managedFields`.
    pub(crate) managed_fields: Option<Bytes>,
}

impl Omitted {
    /// Returns the size of the JSON in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let fields = self.fields.iter().map(|(_, json)| json);
        fields.chain(&self.managed_fields).map(Bytes::len).sum()
    }

    /// Like [`Self::bytes`], with all of a spec that is shared.
    pub(crate) fn whole_bytes(&self) -> usize {
        let shared = self.fields.iter().find_map(|(_, it)| Reference::read(it));
        self.bytes() + shared.map_or(0, |(spec, _)| spec.len)
    }

    /// Adds the spec, as it is stored.
    pub(crate) fn add_spec(&mut self, spec: Bytes) {
        let at = self.fields.partition_point(|(name, _)| *name < "spec");
        self.fields.insert(at, ("spec", spec));
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.iter().any(|(name, _)| *name == field)
    }

    /// Appends the metadata of `object`, with the omitted managed fields.
    pub(super) fn write_metadata(&self, json: &mut Vec<u8>, object: &Value) {
        let managed_fields = self.managed_fields.clone();
        let omitted = managed_fields.map(|json| (MANAGED_FIELDS, json));
        json.push(b'{');
        write_fields(json, object["metadata"].entries(), omitted.as_slice());
        json.push(b'}');
    }

    /// Appends the fields that follow the metadata, with the omitted ones.
    pub(super) fn write_rest(&self, json: &mut Vec<u8>, object: &Value) {
        let is_head = |name: &str| matches!(name, "kind" | "apiVersion" | "metadata");
        let rest = object.entries().filter(|(name, _)| !is_head(name));
        write_fields(json, rest, &self.fields);
    }
}

/// Merges two ordered lists of fields into an unfinished JSON object.
fn write_fields<'a>(
    json: &mut Vec<u8>,
    decoded: impl Iterator<Item = (&'a String, &'a Value)>,
    omitted: &[(&str, Bytes)],
) {
    fn write_name(json: &mut Vec<u8>, name: &str) {
        if !json.ends_with(b"{") {
            json.push(b',');
        }
        serde_json::to_writer(&mut *json, name).expect("a string serialises");
        json.push(b':');
    }

    let mut omitted = omitted.iter().peekable();
    for next in decoded.map(Some).chain([None]) {
        let is_due = |name: &str| next.is_none_or(|(next, _)| name < next.as_str());
        while let Some((name, value)) = omitted.next_if(|(name, _)| is_due(name)) {
            write_name(json, name);
            json.extend_from_slice(value);
        }
        if let Some((name, value)) = next {
            write_name(json, name);
            serde_json::to_writer(&mut *json, value).expect("a JSON tree serialises");
        }
    }
}

impl From<Value> for Partial {
    fn from(object: Value) -> Self {
        Self {
            object,
            omitted: Omitted::default(),
        }
    }
}

impl Partial {
    /// Decodes a stored object except for `fields`, which may include `managedFields`.
    pub(crate) fn decode(json: &Bytes, fields: &[&'static str]) -> serde_json::Result<Self> {
        let text = str::from_utf8(json).map_err(serde::de::Error::custom)?;
        let mut omitted = Omitted::default();
        let split = Split {
            json,
            fields,
            in_metadata: false,
            omitted: &mut omitted,
        };
        let object = split.deserialize(&mut serde_json::Deserializer::from_str(text))?;
        Ok(Self { object, omitted })
    }
}

/// Decodes the object or its metadata.
struct Split<'a> {
    json: &'a Bytes,
    fields: &'a [&'static str],
    in_metadata: bool,
    omitted: &'a mut Omitted,
}

impl<'de> DeserializeSeed<'de> for Split<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Split<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut decoded = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            let omitted = self.fields.iter().find(|field| **field == name);
            if let Some(&name) = omitted.filter(|_| self.in_metadata == (name == MANAGED_FIELDS)) {
                let raw: &RawValue = map.next_value()?;
                let json = self.json.slice_ref(raw.get().as_bytes());
                if self.in_metadata {
                    self.omitted.managed_fields = Some(json);
                } else {
                    self.omitted.fields.push((name, json));
                }
            } else if name == "metadata" && !self.in_metadata {
                let metadata = map.next_value_seed(Split {
                    in_metadata: true,
                    omitted: &mut *self.omitted,
                    ..self
                })?;
                decoded.insert(name, metadata);
            } else {
                decoded.insert(name, map.next_value()?);
            }
        }
        Ok(decoded.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store::Stored;

    #[test]
    fn omitted_fields_are_encoded_where_they_were() {
        let full = json!({"kind": "K", "apiVersion": "v1", "data": 1, "managedFields": 2,
            "metadata": {"labels": {}, "managedFields": [{"a": "{"}], "name": "n", "spec": 3},
            "spec": {"status": "{"}, "status": {}, "type": 4});
        let bare = json!({"kind": "K", "apiVersion": "v1", "metadata": {"managedFields": []},
            "status": null});
        for object in [full, bare] {
            let stored = Stored::new(object.clone(), &[]);
            let partial = stored.without(&["spec", "status", MANAGED_FIELDS]).unwrap();
            assert!(partial.omitted.has("status") && partial.omitted.managed_fields.is_some());
            assert!(partial.object.get("status").is_none());
            assert_eq!(partial.object["managedFields"], object["managedFields"]);
            let encoded = Stored::encode(&partial.object, &partial.omitted, &[]);
            assert_eq!(encoded.bytes(), stored.bytes());
            assert_eq!(stored.without(&[]).unwrap(), object.into());
        }
    }
}
