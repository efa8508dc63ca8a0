//! Lists of custom resources without their large parts. Other servers ignore the parameter.

use memchr::memmem;
use serde::de::IgnoredAny;

use super::call::Call;
use crate::model::object::MANAGED_FIELDS;
use crate::store::{self, Stored};
use crate::wire::negotiate::Form;

/// What the items of a list have beside their metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Excerpt {
    /// The whole status.
    Status,
    /// `status.conditions`.
    Conditions,
    /// The whole status if that contains this text, and otherwise its conditions.
    Mentions(String),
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
            "mentions" => Some(Self::Mentions(call.query.get("text")?.to_owned())),
            _ => None,
        }
    }

    /// Returns the JSON of an item. It keeps a spec that several managers have written, because a
    /// client cannot tell from the metadata what that has become. With `None`, the item is whole.
    pub(super) fn json(&self, kind: &str, api_version: &str, object: &Stored) -> Option<Vec<u8>> {
        let text = object.text();
        let (start, rest) = text.split_at(object.metadata_end());
        let mut json = store::head(kind, api_version).into_bytes();
        json.extend_from_slice(br#""metadata":"#);
        let managers = write_without(find(start, "metadata")?, MANAGED_FIELDS, &mut json)?;
        if memmem::find_iter(managers, br#""f:spec":"#).count() > 1 {
            let spec = find(rest, "spec").filter(|_| !object.is_outlined())?;
            json.extend_from_slice(br#","spec":"#);
            json.extend_from_slice(split(spec)?.0);
        }
        if let status @ [_, ..] = find(rest, "status")? {
            json.extend_from_slice(br#","status":"#);
            let is_whole = match self {
                Self::Status => true,
                Self::Conditions => false,
                Self::Mentions(text) => memmem::find(status, text.as_bytes()).is_some(),
            };
            if is_whole {
                json.extend_from_slice(split(status)?.0);
            } else {
                json.extend_from_slice(br#"{"conditions":"#);
                json.extend_from_slice(match find(status, "conditions")? {
                    [] => b"[]",
                    conditions => split(conditions)?.0,
                });
                json.push(b'}');
            }
        }
        json.push(b'}');
        Some(json)
    }
}

/// Splits a text after its first JSON value.
fn split(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    Some(json.split_at(values.byte_offset()))
}

/// Returns the text from the value of a field on, which is empty if there is no such field. It reads
/// nothing of that value, or after it. `fields` begins at the brace or a comma of a compact object.
fn find<'a>(mut fields: &'a [u8], name: &str) -> Option<&'a [u8]> {
    loop {
        let (key, rest) = match fields {
            [b'}', ..] | [b'{', b'}', ..] => return Some(&[]),
            [b'{' | b',', b'"', ..] => split(&fields[1..])?,
            _ => return None,
        };
        let value = rest.strip_prefix(b":")?;
        if key[1..key.len() - 1] == *name.as_bytes() {
            return Some(value);
        }
        fields = split(value)?.1;
    }
}

/// Appends a compact object without one of its fields, and returns the value of that.
fn write_without<'a>(object: &'a [u8], name: &str, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let found @ [_, ..] = find(object, name)? else {
        out.extend_from_slice(object);
        return Some(&[]);
    };
    let before = &object[..object.len() - found.len() - name.len() - r#""":"#.len()];
    let (value, after) = split(found)?;
    let (before, after) = match after.strip_prefix(b",") {
        Some(after) => (before, after),
        None => (before.strip_suffix(b",").unwrap_or(before), after),
    };
    out.extend_from_slice(before);
    out.extend_from_slice(after);
    Some(value)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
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

    #[test]
    fn an_excerpt_of_the_text_equals_that_of_the_tree() {
        let mut random = StdRng::seed_from_u64(1);
        let mut some_of = |mut fields: Value| {
            let all = fields.as_object_mut().unwrap();
            all.retain(|_, _| random.random_bool(0.6));
            fields
        };
        let decoy = json!({"managedFields": 1, "status": "\"}", "conditions": {}});
        for _ in 0..500 {
            let mut metadata = some_of(json!({"labels": decoy, "managedFields": [], "name": "n"}));
            let status = some_of(json!({"a": decoy, "conditions": [1], "z": "wanted"}));
            let mut object = some_of(json!({"data": 1, "spec": decoy, "status": status, "z": 2}));
            (object["kind"], object["apiVersion"]) = (json!("K"), json!("g/v1"));
            object["metadata"] = metadata.clone();
            metadata.as_object_mut().unwrap().remove(MANAGED_FIELDS);
            let short = json!({"conditions": status.get("conditions").unwrap_or(&json!([]))});
            let mentioned = status.get("z").map_or(&short, |_| &status);
            for (excerpt, status) in [
                (Excerpt::Status, &status),
                (Excerpt::Conditions, &short),
                (Excerpt::Mentions("wanted".to_owned()), mentioned),
            ] {
                let mut expected = json!({"kind": "K", "apiVersion": "g/v1", "metadata": metadata});
                if object.get("status").is_some() {
                    expected["status"] = status.clone();
                }
                let json = excerpt.json("K", "g/v1", &Stored::new(object.clone(), &[]));
                let found: Value = serde_json::from_slice(&json.unwrap()).unwrap();
                assert_eq!(found, expected, "{excerpt:?} of {object}");
            }
        }
    }

    #[test]
    fn a_field_after_a_space_is_not_taken_for_a_missing_one() {
        assert_eq!(find(br#"{"a":1, "b":2}"#, "b"), None);
    }
}
