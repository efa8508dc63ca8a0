//! What kube-apiserver's default admission plugins add to objects, and warnings about the objects
//! that this server stores but does not act on.

use serde_json::{Value, json};

use super::call::Call;
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object::{self, Json};
use crate::store::ObjectKey;

/// The finalizers that hold volumes while they are in use, by resource.
pub(crate) const PROTECTIONS: [(&str, &str); 3] = [
    ("persistentvolumeclaims", "kubernetes.io/pvc-protection"),
    ("persistentvolumes", "kubernetes.io/pv-protection"),
    (
        "volumeattributesclasses.storage.k8s.io",
        "kubernetes.io/vac-protection",
    ),
];
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Completes a new object.
pub(super) fn on_create(call: &Call, object: &mut Value) -> ApiResult<()> {
    if let Some((_, finalizer)) = PROTECTIONS
        .iter()
        .find(|(resource, _)| **resource == *call.def.key)
    {
        object["metadata"].add_item("finalizers", *finalizer);
    }
    match call.builtin_kind() {
        "Pod" => {
            set_priority(call, object)?;
            add_tolerations(&mut object["spec"]);
        }
        "Node" => {
            object["spec"].add_item("taints", json!({"key": NOT_READY, "effect": "NoSchedule"}));
        }
        "CertificateSigningRequest" => {
            let mut user = json!(call.user);
            for field in ["username", "uid", "groups", "extra"] {
                object["spec"].set(field, user.remove(field));
            }
        }
        _ => {}
    }
    Ok(())
}

/// Keeps what [`on_create`] has added to a pod.
pub(super) fn on_update(call: &Call, old: &Value, new: &mut Value) {
    if call.builtin_kind() == "Pod" {
        for field in ["priority", "preemptionPolicy"] {
            new["spec"].set_default(field, old["spec"][field].clone());
        }
        add_tolerations(&mut new["spec"]);
    }
}

fn set_priority(call: &Call, pod: &mut Value) -> ApiResult<()> {
    let mut class = match pod["spec"]["priorityClassName"].text() {
        "" => json!({"value": 0}),
        "system-cluster-critical" => json!({"value": 2_000_000_000}),
        "system-node-critical" => json!({"value": 2_000_001_000}),
        name => {
            let class = call.server.store.get(
                "priorityclasses.scheduling.k8s.io",
                &ObjectKey::new("", name),
            );
            let why = format!("no PriorityClass with name {name} was found");
            class
                .ok_or_else(|| {
                    ApiError::forbidden(&call.subject(object::meta_str(pod, "name")), &why)
                })?
                .value()
        }
    };
    class.set_default("preemptionPolicy", "PreemptLowerPriority");
    pod["spec"].set("priority", class.remove("value"));
    pod["spec"].set("preemptionPolicy", class.remove("preemptionPolicy"));
    Ok(())
}

fn add_tolerations(spec: &mut Value) {
    for key in [NOT_READY, "node.kubernetes.io/unreachable"] {
        let covers = |t: &Value| {
            ["", key].contains(&t["key"].text()) && matches!(t["effect"].text(), "" | "NoExecute")
        };
        if !spec["tolerations"].items().iter().any(covers) {
            spec.add_item(
                "tolerations",
                json!({"key": key, "operator": "Exists",
                "effect": "NoExecute", "tolerationSeconds": 300}),
            );
        }
    }
}

/// Warns if an object would change kube-apiserver's behaviour, but does not change this server's. A
/// strict server refuses a new rule of admission instead.
pub(super) fn check_inert(call: &Call, object: &Value) -> ApiResult<()> {
    let action = match call.builtin_kind() {
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => "call webhooks",
        "MutatingAdmissionPolicy" | "MutatingAdmissionPolicyBinding" => "apply mutating policies",
        "APIService" => "proxy requests to it",
        "FlowSchema" | "PriorityLevelConfiguration" => "prioritize requests",
        "LimitRange" | "ResourceQuota" => "enforce it",
        "CustomResourceDefinition" if object.at("spec.conversion.strategy") == "Webhook" => {
            "call conversion webhooks; versions differ only in apiVersion"
        }
        _ => return Ok(()),
    };
    let name = object::meta_str(object, "name");
    if call.server.policies.is_strict()
        && call.def.group == "admissionregistration.k8s.io"
        && !object::is_deleting(object)
    {
        let why = format!("the embedded API server cannot {action}");
        return Err(ApiError::forbidden(&call.subject(name), &why));
    }
    call.warnings.add(&format!(
        "the embedded API server stores this {} but does not {action}",
        call.def.kind
    ));
    Ok(())
}
