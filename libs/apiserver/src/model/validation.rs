//! Rules for names, labels and other metadata, the same for every type.

use muster_apimachinery::validation::{
    MAX_DNS_LABEL, MAX_DNS_SUBDOMAIN, MAX_LABEL_VALUE, is_dns_label, is_dns_subdomain,
    is_label_value, is_qualified_name,
};
use serde_json::Value;

use super::field_error::FieldError;
use super::object::{FOREGROUND, Json, ORPHAN};

/// Which rule an object's name obeys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameRule {
    /// Lower-case words joined by dots, at most 253 bytes.
    Subdomain,
    /// One lower-case word, at most 63 bytes.
    Label,
    /// One lower-case word that starts with a letter, at most 63 bytes.
    ServiceLabel,
    /// Anything that is one path segment (RBAC).
    PathSegment,
}

const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const SERVICE_LABEL: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
const LABEL_VALUE: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
const QUALIFIED_NAME: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";

/// Largest sum of annotation keys and values.
const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;

impl NameRule {
    /// Validates a name.
    pub(crate) fn check(self, name: &str) -> Vec<String> {
        let (max, valid, text) = match self {
            Self::Subdomain => (MAX_DNS_SUBDOMAIN, is_dns_subdomain(name), SUBDOMAIN),
            Self::Label => (MAX_DNS_LABEL, is_dns_label(name), LABEL),
            Self::ServiceLabel => (
                MAX_DNS_LABEL,
                is_dns_label(name) && name.starts_with(|c: char| c.is_ascii_lowercase()),
                SERVICE_LABEL,
            ),
            Self::PathSegment => return path_segment_problems(name),
        };
        let mut problems = Vec::new();
        if name.len() > max {
            problems.push(format!("must be no more than {max} characters"));
        }
        if !valid {
            problems.push(text.to_owned());
        }
        problems
    }
}

fn path_segment_problems(name: &str) -> Vec<String> {
    if name == "." || name == ".." {
        return vec![format!("may not be '{name}'")];
    }
    ["/", "%"]
        .into_iter()
        .filter(|part| name.contains(part))
        .map(|part| format!("may not contain '{part}'"))
        .collect()
}

/// Checks `metadata` of an object that is about to be stored.
pub(crate) fn validate_metadata(object: &Value, rule: NameRule, errors: &mut Vec<FieldError>) {
    let Some(metadata) = object.get("metadata") else {
        errors.push(FieldError::required("metadata", ""));
        return;
    };
    let name = metadata
        .get("name")
        .and_then(Value::as_str)
        .unwrap_or_default();
    if name.is_empty() {
        errors.push(FieldError::required(
            "metadata.name",
            "name or generateName is required",
        ));
    } else {
        for problem in rule.check(name) {
            errors.push(FieldError::invalid_text(
                "metadata.name",
                &format!("{name:?}"),
                &problem,
            ));
        }
    }
    validate_string_map(metadata, "labels", errors, |key, value, errors| {
        if !is_qualified_name(key) {
            errors.push(FieldError::invalid_text(
                "metadata.labels",
                &format!("{key:?}"),
                QUALIFIED_NAME,
            ));
        }
        if value.len() > MAX_LABEL_VALUE {
            errors.push(FieldError::invalid_text(
                "metadata.labels",
                &format!("{value:?}"),
                "must be no more than 63 bytes",
            ));
        } else if !is_label_value(value) {
            errors.push(FieldError::invalid_text(
                "metadata.labels",
                &format!("{value:?}"),
                LABEL_VALUE,
            ));
        }
    });
    let mut annotation_bytes = 0;
    validate_string_map(metadata, "annotations", errors, |key, value, errors| {
        annotation_bytes += key.len() + value.len();
        if !is_qualified_name(&key.to_ascii_lowercase()) {
            errors.push(FieldError::invalid_text(
                "metadata.annotations",
                &format!("{key:?}"),
                QUALIFIED_NAME,
            ));
        }
    });
    if annotation_bytes > MAX_ANNOTATIONS_BYTES {
        errors.push(FieldError::too_long(
            "metadata.annotations",
            MAX_ANNOTATIONS_BYTES as u64,
        ));
    }
    validate_finalizers(metadata, errors);
    validate_owner_references(metadata, errors);
}

/// Clears the errors of [`validate_metadata`] if `old` has the same ones. A mirror stores metadata
/// unchecked, which must not block the object's status or its deletion.
pub(crate) fn excuse_unchanged(old: &Value, rule: NameRule, errors: &mut Vec<FieldError>) {
    if errors.is_empty() {
        return;
    }
    let mut before = Vec::new();
    validate_metadata(old, rule, &mut before);
    if *errors == before {
        errors.clear();
    }
}

fn validate_string_map(
    metadata: &Value,
    field: &str,
    errors: &mut Vec<FieldError>,
    mut check: impl FnMut(&str, &str, &mut Vec<FieldError>),
) {
    for (key, value) in metadata
        .get(field)
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        check(key, value.as_str().unwrap_or_default(), errors);
    }
}

fn validate_finalizers(metadata: &Value, errors: &mut Vec<FieldError>) {
    let finalizers = &metadata["finalizers"];
    if [ORPHAN, FOREGROUND]
        .iter()
        .all(|name| finalizers.items().iter().any(|f| f == name))
    {
        let why = format!("finalizer {ORPHAN} and {FOREGROUND} cannot be both set");
        errors.push(FieldError::invalid("metadata.finalizers", finalizers, &why));
    }
    for finalizer in finalizers.items() {
        let name = finalizer.as_str().unwrap_or_default();
        if !is_qualified_name(name) {
            errors.push(FieldError::invalid_text(
                "metadata.finalizers",
                &format!("{name:?}"),
                QUALIFIED_NAME,
            ));
        }
    }
}

fn validate_owner_references(metadata: &Value, errors: &mut Vec<FieldError>) {
    for owner in metadata["ownerReferences"].items() {
        for (field, text) in [
            ("apiVersion", "version must not be empty"),
            ("kind", "must not be empty"),
            ("name", "must not be empty"),
            ("uid", "must not be empty"),
        ] {
            if owner
                .get(field)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .is_empty()
            {
                let path = format!("metadata.ownerReferences.{field}");
                errors.push(FieldError::invalid_text(path, "\"\"", text));
            }
        }
    }
}

/// Checks the parts of `metadata` that an update may not change freely.
pub(crate) fn validate_metadata_update(old: &Value, new: &Value, errors: &mut Vec<FieldError>) {
    if !crate::model::object::is_deleting(old) {
        return;
    }
    let before: std::collections::HashSet<&str> =
        crate::model::object::finalizers(old).into_iter().collect();
    let added: Vec<String> = crate::model::object::finalizers(new)
        .into_iter()
        .filter(|f| !before.contains(f))
        .map(|f| format!("{f:?}"))
        .collect();
    if !added.is_empty() {
        errors.push(FieldError::forbidden(
            "metadata.finalizers",
            &format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                added.join(", ")
            ),
        ));
    }
}

/// A JSON value's kind as Go's decoder names it.
pub(crate) fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Reports `field` if the value at `pointer` has changed.
pub(crate) fn immutable(
    object: &Value,
    old: &Value,
    pointer: &str,
    field: &str,
    errors: &mut Vec<FieldError>,
) {
    let (new, old) = (object.pointer(pointer), old.pointer(pointer));
    if new != old {
        errors.push(FieldError::invalid(
            field,
            new.unwrap_or(&Value::Null),
            "field is immutable",
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn name_rules_accept_and_refuse() {
        let long = "a".repeat(64);
        let cases = [
            (NameRule::Subdomain, "a.b-c.1", true),
            (NameRule::Subdomain, "A", false),
            (NameRule::Subdomain, "a..b", false),
            (NameRule::Subdomain, "-a", false),
            (NameRule::Label, "a-b", true),
            (NameRule::Label, "a.b", false),
            (NameRule::Label, long.as_str(), false),
            (NameRule::ServiceLabel, "1a", false),
            (NameRule::ServiceLabel, "a1", true),
            (NameRule::PathSegment, "system:node", true),
            (NameRule::PathSegment, "a/b", false),
            (NameRule::PathSegment, "..", false),
        ];
        for (rule, name, want) in cases {
            assert_eq!(rule.check(name).is_empty(), want, "{rule:?} {name}");
        }
    }

    #[test]
    fn metadata_problems_name_their_field() {
        let cases = [
            (json!({}), "metadata: Required value"),
            (
                json!({"metadata": {}}),
                "metadata.name: Required value: name or generateName is required",
            ),
            (
                json!({"metadata": {"name": "A"}}),
                "metadata.name: Invalid value: \"A\": a lowercase",
            ),
            (
                json!({"metadata": {"name": "a", "labels": {"x": "-"}}}),
                "metadata.labels: Invalid value: \"-\": a valid label",
            ),
            (
                json!({"metadata": {"name": "a", "annotations": {"-": ""}}}),
                "metadata.annotations: Invalid value: \"-\": name part",
            ),
            (
                json!({"metadata": {"name": "a", "finalizers": ["%"]}}),
                "metadata.finalizers: Invalid value",
            ),
            (
                json!({"metadata": {"name": "a", "ownerReferences": [{"kind": "A", "name": "b", "apiVersion": "v1"}]}}),
                "metadata.ownerReferences.uid: Invalid value",
            ),
        ];
        for (object, want) in cases {
            let mut errors = Vec::new();
            validate_metadata(&object, NameRule::Subdomain, &mut errors);
            let text = errors
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("\n");
            assert!(text.starts_with(want), "{text}");
        }
    }

    #[test]
    fn finalizers_can_only_shrink_during_deletion() {
        let old = json!({"metadata": {"deletionTimestamp": "x", "finalizers": ["a/b"]}});
        let mut errors = Vec::new();
        validate_metadata_update(
            &old,
            &json!({"metadata": {"finalizers": ["a/b", "c/d"]}}),
            &mut errors,
        );
        assert_eq!(errors.len(), 1);
        errors.clear();
        validate_metadata_update(&old, &json!({"metadata": {}}), &mut errors);
        assert_eq!(errors, []);
    }
}
