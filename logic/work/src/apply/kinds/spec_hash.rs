//! The spec hash that upstream stores in an annotation on Services and CSIDrivers.
//!
//! The hash covers the JSON that Go writes for the typed spec: fields in struct order, unknown and
//! empty fields omitted, and `<`, `>` and `&` escaped. Because the hashes match, either agent can
//! take over the other's objects without a write.

use std::fmt::Write as _;

use muster_apimachinery::go_format::write_json;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::fields::{Object, entries, metadata_value};

/// Annotation that holds the hash (`openshift/library-go`: `resourceapply.SetSpecHashAnnotation`).
const ANNOTATION: &str = "operator.openshift.io/spec-hash";

/// The types whose spec is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spec {
    Service,
    CsiDriver,
}

/// A field of a Go struct, and how its value is written.
type Field = (&'static str, Encoding);

#[derive(Debug, Clone, Copy)]
enum Encoding {
    /// Omitted if it has its type's zero value.
    OmitEmpty,
    /// Omitted if absent.
    Pointer,
    /// A number that defaults to 0.
    Number,
    /// A string that defaults to empty.
    Text,
    /// A struct behind a pointer.
    Struct(&'static [Field]),
    /// A list of structs, omitted if empty.
    Structs(&'static [Field]),
}

use Encoding::{Number, OmitEmpty, Pointer, Struct, Structs, Text};

/// `k8s.io/api/core/v1.ServiceSpec`.
const SERVICE: [Field; 20] = [
    ("ports", Structs(&PORT)),
    ("selector", OmitEmpty),
    ("clusterIP", OmitEmpty),
    ("clusterIPs", OmitEmpty),
    ("type", OmitEmpty),
    ("externalIPs", OmitEmpty),
    ("sessionAffinity", OmitEmpty),
    ("loadBalancerIP", OmitEmpty),
    ("loadBalancerSourceRanges", OmitEmpty),
    ("externalName", OmitEmpty),
    ("externalTrafficPolicy", OmitEmpty),
    ("healthCheckNodePort", OmitEmpty),
    ("publishNotReadyAddresses", OmitEmpty),
    (
        "sessionAffinityConfig",
        Struct(&[("clientIP", Struct(&[("timeoutSeconds", Pointer)]))]),
    ),
    ("ipFamilies", OmitEmpty),
    ("ipFamilyPolicy", Pointer),
    ("allocateLoadBalancerNodePorts", Pointer),
    ("loadBalancerClass", Pointer),
    ("internalTrafficPolicy", Pointer),
    ("trafficDistribution", Pointer),
];

/// `k8s.io/api/core/v1.ServicePort`.
const PORT: [Field; 6] = [
    ("name", OmitEmpty),
    ("protocol", OmitEmpty),
    ("appProtocol", Pointer),
    ("port", Number),
    ("targetPort", Number),
    ("nodePort", OmitEmpty),
];

/// `k8s.io/api/storage/v1.CSIDriverSpec`.
const CSI_DRIVER: [Field; 9] = [
    ("attachRequired", Pointer),
    ("podInfoOnMount", Pointer),
    ("volumeLifecycleModes", OmitEmpty),
    ("storageCapacity", Pointer),
    ("fsGroupPolicy", Pointer),
    (
        "tokenRequests",
        Structs(&[("audience", Text), ("expirationSeconds", Pointer)]),
    ),
    ("requiresRepublish", Pointer),
    ("seLinuxMount", Pointer),
    ("nodeAllocatableUpdatePeriodSeconds", Pointer),
];

/// Adds the spec hash to the manifest's annotations. A malformed spec is left for the server to
/// reject.
pub(super) fn annotate(manifest: &mut Object, spec: Spec) {
    let fields: &[Field] = match spec {
        Spec::Service => &SERVICE,
        Spec::CsiDriver => &CSI_DRIVER,
    };
    let empty = Object::new();
    let spec = match manifest.get("spec") {
        None | Some(Value::Null) => &empty,
        Some(Value::Object(spec)) => spec,
        Some(_) => return,
    };
    let mut text = String::new();
    write_struct(&mut text, spec, fields);
    let hash = hex::encode(digest(&SHA256, text.as_ref()));
    if let Some(annotations) =
        entries(manifest, "metadata").and_then(|metadata| entries(metadata, "annotations"))
    {
        annotations.insert(ANNOTATION.into(), hash.into());
    }
}

/// Returns whether the live object has the desired hash, or `None` if it has no hash.
pub(super) fn matches_recorded(live: &Object, desired: &Object) -> Option<bool> {
    let hash = |object| metadata_value(object, "annotations", ANNOTATION);
    hash(live).map(|recorded| hash(desired) == Some(recorded))
}

/// Serializes `object` the way Go serializes a struct with these fields.
fn write_struct(out: &mut String, object: &Object, fields: &[Field]) {
    let start = out.len();
    for (name, encoding) in fields {
        let value = object.get(*name).filter(|value| !value.is_null());
        let mut field = String::new();
        match (encoding, value) {
            (Number, None) => field.push('0'),
            (Text, None) => field.push_str("\"\""),
            (OmitEmpty | Structs(_), Some(value)) if is_zero(value) => {}
            (Struct(fields), Some(Value::Object(value))) => write_struct(&mut field, value, fields),
            (Structs(fields), Some(Value::Array(items))) => {
                write_structs(&mut field, items, fields);
            }
            (_, Some(value)) => write_json(&mut field, value),
            (_, None) => {}
        }
        if !field.is_empty() {
            out.push(if out.len() == start { '{' } else { ',' });
            let _ = write!(out, "\"{name}\":{field}");
        }
    }
    out.push_str(if out.len() == start { "{}" } else { "}" });
}

fn write_structs(out: &mut String, items: &[Value], fields: &[Field]) {
    let empty = Object::new();
    for (position, item) in items.iter().enumerate() {
        out.push(if position == 0 { '[' } else { ',' });
        write_struct(out, item.as_object().unwrap_or(&empty), fields);
    }
    out.push(']');
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(spec: &Value, fields: &'static [Field]) -> String {
        let mut text = String::new();
        write_struct(&mut text, spec.as_object().unwrap(), fields);
        text
    }

    #[test]
    fn empty_fields_are_left_out_and_pointers_are_not() {
        let spec = json!({
            "type": "", "healthCheckNodePort": 0, "publishNotReadyAddresses": false,
            "ports": [{"appProtocol": "", "port": 1, "nodePort": 0}], "externalIPs": [],
            "allocateLoadBalancerNodePorts": false, "ipFamilyPolicy": null, "selector": {},
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 0, "x": 1}},
        });
        assert_eq!(
            text(&spec, &SERVICE),
            concat!(
                r#"{"ports":[{"appProtocol":"","port":1,"targetPort":0}],"#,
                r#""sessionAffinityConfig":{"clientIP":{"timeoutSeconds":0}},"#,
                r#""allocateLoadBalancerNodePorts":false}"#
            )
        );
        let driver = json!({"tokenRequests": [{"expirationSeconds": 1}, {"audience": "a\u{2028}"}], "attachRequired": false});
        assert_eq!(
            text(&driver, &CSI_DRIVER),
            r#"{"attachRequired":false,"tokenRequests":[{"audience":"","expirationSeconds":1},{"audience":"a\u2028"}]}"#
        );
    }

    #[test]
    fn a_malformed_spec_gets_no_hash() {
        let manifest = json!({"spec": "text", "metadata": {"name": "a"}});
        let mut annotated = manifest.as_object().unwrap().clone();
        annotate(&mut annotated, Spec::Service);
        assert_eq!(Value::Object(annotated), manifest);
    }
}
