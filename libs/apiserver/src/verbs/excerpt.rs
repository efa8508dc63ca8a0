//! Lists of custom resources without their large parts. Other servers ignore the parameter.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::call::Call;
use crate::model::object::MANAGED_FIELDS;
use crate::store::{self, Stored};
use crate::wire::negotiate::Form;

/// What the items of a list have beside their metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excerpt {
    /// The whole status.
    Status,
    /// `status.conditions`.
    Conditions,
}

#[derive(Deserialize)]
struct Conditions<'a> {
    #[serde(borrow)]
    conditions: Option<&'a RawValue>,
}

impl Excerpt {
    /// Reads the parameter `excerpt`. With a value of a later release, the items stay whole.
    pub(super) fn of(call: &Call) -> Option<Self> {
        if call.def.builtin.is_some() || call.media.form != Form::Object {
            return None;
        }
        match call.query.get("excerpt")? {
            "status" => Some(Self::Status),
            "conditions" => Some(Self::Conditions),
            _ => None,
        }
    }

    /// Returns the JSON of an item. It keeps a spec that several managers have written, because a
    /// client cannot tell from the metadata what that has become. With `None`, the item is whole.
    pub(super) fn json(self, kind: &str, api_version: &str, object: &Stored) -> Option<Vec<u8>> {
        let partial = object.without(&["spec", "status", MANAGED_FIELDS]).ok()?;
        let omitted = &partial.omitted;
        let field = |name: &str| {
            let found = omitted.fields.iter().find(|it| it.0 == name);
            found.map(|it| &it.1[..])
        };
        let mut json = store::head(kind, api_version).into_bytes();
        json.extend_from_slice(br#""metadata":"#);
        serde_json::to_writer(&mut json, &partial.object["metadata"]).ok()?;
        let managers = omitted.managed_fields.as_deref().unwrap_or_default();
        let is_edited = memchr::memmem::find_iter(managers, br#""f:spec":"#).count() > 1;
        if is_edited && object.is_outlined() {
            return None;
        }
        if let Some(spec) = field("spec").filter(|_| is_edited) {
            json.extend_from_slice(br#","spec":"#);
            json.extend_from_slice(spec);
        }
        if let Some(status) = field("status") {
            json.extend_from_slice(br#","status":"#);
            if self == Self::Status {
                json.extend_from_slice(status);
            } else {
                let read: Conditions<'_> = serde_json::from_slice(status).ok()?;
                let conditions = read.conditions.map_or("[]", RawValue::get);
                json.extend_from_slice(br#"{"conditions":"#);
                json.extend_from_slice(conditions.as_bytes());
                json.push(b'}');
            }
        }
        json.push(b'}');
        Some(json)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_excerpt_has_a_spec_only_after_an_edit() {
        let read = |excerpt: Excerpt, owned: [&str; 2]| {
            let managers = owned.map(|it| json!({"fieldsV1": {it: {}}}));
            let object = json!({"kind": "K", "apiVersion": "g/v1", "spec": {"a": 1},
                "metadata": {"name": "n", "managedFields": managers},
                "status": {"conditions": [1], "more": 2}});
            let json = excerpt.json("K", "g/v1", &Stored::new(object, &[]));
            serde_json::from_slice::<Value>(&json.unwrap()).unwrap()
        };
        assert_eq!(
            read(Excerpt::Conditions, ["f:spec", "f:status"]),
            json!({"kind": "K", "apiVersion": "g/v1", "metadata": {"name": "n"},
                "status": {"conditions": [1]}})
        );
        let edited = read(Excerpt::Status, ["f:spec", "f:spec"]);
        assert_eq!(edited["spec"], json!({"a": 1}));
        assert_eq!(edited["status"]["more"], 2);
    }
}
