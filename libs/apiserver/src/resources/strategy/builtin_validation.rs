//! Validation of built-in types: required fields and the rules that clients run into.
//!
//! A subset of `k8s.io/kubernetes/pkg/apis/*/validation`; what is not here is accepted.

use muster_apimachinery::labels::{Selector, selector_text};
use serde_json::{Value, json};

use super::{job, rbac, struct_rules};
use crate::model::field_error::FieldError;
use crate::model::go_types::Struct;
use crate::model::object::Json;
use crate::model::path::Path;
use crate::model::validation::immutable;

/// Checks a built-in object.
pub(super) fn validate(
    ty: &'static Struct,
    object: &Value,
    old: Option<&Value>,
    errors: &mut Vec<FieldError>,
) {
    if ty.name == "Job" {
        job::own_selector(object, errors);
    }
    let first_of_object = errors.len();
    let namespaced = !ty.name.starts_with("Cluster");
    match ty.name {
        "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" => {
            selector_matches_template(object, errors);
            let field = "spec.template.spec.restartPolicy";
            if !matches!(object.at(field).text(), "" | "Always") {
                errors.push(FieldError::not_supported(
                    field,
                    object.at(field),
                    &["Always".to_owned()],
                ));
            }
        }
        "ConfigMap" | "Secret" => {
            data_keys(object, errors);
            if let Some(old) = old {
                data_immutable(object, old, errors);
            }
        }
        "ControllerRevision" => controller_revision(object, old, errors),
        "Job" => job::spec(object, errors),
        "RoleBinding" | "ClusterRoleBinding" => {
            rbac::validate_binding(object, old, namespaced, errors);
        }
        "Role" | "ClusterRole" => rbac::validate_role(object, namespaced, errors),
        _ => {}
    }
    struct_rules::check(ty, object, Path::ROOT, errors);
    match ty.name {
        "Job" => job::restart_policy(object, errors),
        // A mount may also name one of the claim templates.
        "StatefulSet" => errors.retain(|error| error.reason != "FieldValueNotFound"),
        _ => {}
    }
    match old {
        Some(old) if ty.name == "Job" => {
            errors.extend_from_within(first_of_object..);
            job::changes(object, old, errors);
        }
        Some(old) => super::immutable::check(ty.name, object, old, errors),
        None => {}
    }
}

/// Keys of data become names of files.
fn data_keys(object: &Value, errors: &mut Vec<FieldError>) {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    for field in ["data", "binaryData"] {
        let keys = object[field].as_object().into_iter().flatten();
        for (key, _) in keys {
            let mut refuse = |problem: &str| {
                let path = format!("{field}[{key}]");
                errors.push(FieldError::invalid(path, &json!(key), problem));
            };
            if field == "data" && object["binaryData"].get(key).is_some() {
                refuse("duplicate of key present in binaryData");
            }
            if key.len() > 253 {
                refuse("must be no more than 253 characters");
            }
            if key.is_empty() || !key.chars().all(allowed) {
                refuse(
                    "a valid config key must consist of alphanumeric characters, '-', '_' or '.' \
                     (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation \
                     is '[-._a-zA-Z0-9]+')",
                );
            }
            if key == "." {
                refuse("must not be '.'");
            } else if key == ".." {
                refuse("must not be '..'");
            } else if key.starts_with("..") {
                refuse("must not start with '..'");
            }
        }
    }
}

fn data_immutable(object: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    if old.get("immutable") != Some(&json!(true)) {
        return;
    }
    if object.get("immutable") != Some(&json!(true)) {
        errors.push(FieldError::forbidden(
            "immutable",
            "field is immutable when `immutable` is set",
        ));
    }
    for field in ["data", "binaryData"] {
        if object.get(field) != old.get(field) {
            errors.push(FieldError::forbidden(
                field,
                "field is immutable when `immutable` is set",
            ));
        }
    }
}

fn selector_matches_template(object: &Value, errors: &mut Vec<FieldError>) {
    let selector = object.at("spec.selector");
    if selector.is_null() {
        return;
    }
    let none = json!({});
    let labels = object
        .at("spec.template.metadata")
        .get("labels")
        .unwrap_or(&none);
    let wanted = selector.get("matchLabels").and_then(Value::as_object);
    let expressions = selector.get("matchExpressions").and_then(Value::as_array);
    if wanted.is_none_or(serde_json::Map::is_empty) && expressions.is_none_or(Vec::is_empty) {
        errors.push(FieldError::invalid(
            "spec.selector",
            selector,
            "empty selector is invalid for deployment",
        ));
        return;
    }
    let text = selector_text(selector);
    let matches = Selector::parse(&text).is_ok_and(|selector| {
        let labels = labels
            .as_object()
            .into_iter()
            .flatten()
            .map(|(k, v)| (k.clone(), v.as_str().unwrap_or_default().to_owned()))
            .collect();
        selector.matches(&labels)
    });
    if !matches {
        errors.push(FieldError::invalid(
            "spec.template.metadata.labels",
            labels,
            "`selector` does not match template `labels`",
        ));
    }
}

fn controller_revision(object: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
    if let Some(revision) = object
        .get("revision")
        .filter(|revision| revision.as_i64() < Some(0))
    {
        errors.push(FieldError::invalid(
            "revision",
            revision,
            "must be greater than or equal to 0",
        ));
    }
    match (old, object.get("data").filter(|data| !data.is_null())) {
        (Some(old), _) => immutable(object, old, "/data", "data", errors),
        (None, Some(Value::Object(_))) => {}
        (None, Some(_)) => errors.push(FieldError::required(
            "data",
            "data must be a valid JSON object",
        )),
        (None, None) => errors.push(FieldError::required("data", "data is mandatory")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::registry::Registry;

    fn problems(group: &str, plural: &str, object: &Value, old: Option<&Value>) -> Vec<String> {
        let types = Registry::new().types();
        let mut errors = Vec::new();
        validate(
            types
                .find(group, plural)
                .unwrap()
                .builtin
                .unwrap()
                .go_type(),
            object,
            old,
            &mut errors,
        );
        errors.iter().map(ToString::to_string).collect()
    }

    fn deployment() -> Value {
        json!({"spec": {"selector": {"matchLabels": {"a": "b"}}, "template": {
            "metadata": {"labels": {"a": "b"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]},
        }}})
    }

    #[test]
    fn deployments_need_a_selector_that_matches() {
        assert_eq!(
            problems("apps", "deployments", &deployment(), None),
            [""; 0]
        );
        assert_eq!(
            problems("apps", "deployments", &json!({"spec": {}}), None),
            ["spec.selector: Required value"]
        );
        let mut wrong = deployment();
        wrong["spec"]["template"]["metadata"]["labels"] = json!({"a": "c"});
        assert_eq!(
            problems("apps", "deployments", &wrong, None),
            [
                "spec.template.metadata.labels: Invalid value: {\"a\":\"c\"}: `selector` does not match template `labels`"
            ]
        );
        let mut changed = deployment();
        changed["spec"]["selector"]["matchLabels"] = json!({"x": "y"});
        changed["spec"]["template"]["metadata"]["labels"] = json!({"x": "y"});
        let found = problems("apps", "deployments", &changed, Some(&deployment()));
        assert!(
            found[0].starts_with("spec.selector: Invalid value"),
            "{found:?}"
        );
        assert!(found[0].ends_with("field is immutable"), "{found:?}");
    }

    #[test]
    fn containers_need_distinct_names() {
        let mut object = deployment();
        object["spec"]["template"]["spec"]["containers"] =
            json!(["c", "c", ""].map(|name| json!({"name": name, "image": "i"})));
        assert_eq!(
            problems("apps", "deployments", &object, None),
            [
                "spec.template.spec.containers[1].name: Duplicate value: \"c\"",
                "spec.template.spec.containers[2].name: Required value",
            ]
        );
    }

    #[test]
    fn immutable_config_maps_stay_as_they_are() {
        let old = json!({"immutable": true, "data": {"a": "b"}});
        let new = json!({"immutable": true, "data": {"a": "c"}});
        assert_eq!(
            problems("", "configmaps", &new, Some(&old)),
            ["data: Forbidden: field is immutable when `immutable` is set"]
        );
    }

    #[test]
    fn keys_of_data_are_names_of_files() {
        let bad = json!({"data": {"no key/": "", "..": "", "..a": "", "good.key-1_": ""}});
        let found = problems("", "configmaps", &bad, None);
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(
            found.contains(&r#"data[no key/]: Invalid value: "no key/": a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')"#.to_owned()),
            "{found:?}"
        );
        assert!(found.contains(&r#"data[..]: Invalid value: "..": must not be '..'"#.to_owned()));
    }

    #[test]
    fn a_binding_keeps_its_role() {
        let to = |name: &str| json!({"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name}});
        assert_eq!(
            problems(
                "rbac.authorization.k8s.io",
                "rolebindings",
                &to("b"),
                Some(&to("a"))
            ),
            [
                r#"roleRef: Invalid value: {"APIGroup":"rbac.authorization.k8s.io","Kind":"Role","Name":"b"}: cannot change roleRef"#
            ]
        );
    }

    #[test]
    fn services_need_ports() {
        let service = json!({"spec": {"type": "ClusterIP", "ports": [{"port": 0}]}});
        assert_eq!(
            problems("", "services", &service, None),
            ["spec.ports[0].port: Invalid value: 0: must be between 1 and 65535, inclusive"]
        );
        let none = json!({"spec": {"type": "ClusterIP"}});
        assert_eq!(
            problems("", "services", &none, None),
            ["spec.ports: Required value"]
        );
    }
}
