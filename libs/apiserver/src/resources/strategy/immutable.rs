//! The fields of built-in objects that an update may not change.

use serde_json::Value;

use crate::model::field_error::FieldError;
use crate::model::object::Json;

/// Checks an update. Jobs, bindings, ConfigMaps and Secrets have further rules of their own.
pub(super) fn check(kind: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
    let fields = match kind {
        "Deployment" | "DaemonSet" | "ReplicaSet" => "spec.selector",
        "Secret" => "type",
        "Service"
            if [old, new]
                .iter()
                .all(|s| s["spec"]["clusterIP"].is_string()) =>
        {
            "spec.clusterIP"
        }
        "IngressClass" => "spec.controller",
        "EndpointSlice" => "addressType",
        "StorageClass" => "parameters provisioner reclaimPolicy volumeBindingMode",
        "CSIDriver" => "spec.attachRequired spec.volumeLifecycleModes",
        "VolumeAttributesClass" => "driverName parameters",
        "PriorityClass" => "value preemptionPolicy",
        "RuntimeClass" => "handler",
        "VolumeAttachment" | "ResourceClaim" | "ResourceClaimTemplate" | "IPAddress" => "spec",
        _ => "",
    };
    for field in fields
        .split_whitespace()
        .filter(|field| new.at(field) != old.at(field))
    {
        errors.push(FieldError::invalid(
            field,
            new.at(field),
            "field is immutable",
        ));
    }
    let mutable: &[&str] = match kind {
        "StatefulSet" => &[
            "replicas",
            "ordinals",
            "template",
            "updateStrategy",
            "revisionHistoryLimit",
            "persistentVolumeClaimRetentionPolicy",
            "minReadySeconds",
        ],
        "PersistentVolumeClaim" => &[
            "resources",
            "volumeName",
            "storageClassName",
            "volumeAttributesClassName",
        ],
        "Pod" => &[
            "image",
            "activeDeadlineSeconds",
            "tolerations",
            "schedulingGates",
            "ephemeralContainers",
            "terminationGracePeriodSeconds",
        ],
        _ => return,
    };
    let mut mutable = mutable.to_vec();
    if old["spec"]["schedulingGates"].is_array() {
        mutable.extend(["nodeSelector", "affinity"]);
    }
    if without(&new["spec"], &mutable) != without(&old["spec"], &mutable)
        && let Some((last, others)) = mutable.split_last()
    {
        let why = format!(
            "updates to {} spec for fields other than '{}' and '{last}' are forbidden",
            kind.to_lowercase(),
            others.join("', '")
        );
        errors.push(FieldError::forbidden("spec", &why));
    }
}

fn without(spec: &Value, fields: &[&str]) -> Value {
    let mut spec = spec.clone();
    for field in fields {
        spec.remove(field);
        for list in ["containers", "initContainers"] {
            for container in spec.items_mut(list) {
                container.remove(field);
            }
        }
    }
    spec
}

/// Only the `approval` subresource adds a decision to a certificate request, and none removes it.
pub(super) fn check_decisions(
    approving: bool,
    new: &Value,
    old: &Value,
    errors: &mut Vec<FieldError>,
) {
    let has = |request: &Value, kind: &str| {
        request
            .at("status.conditions")
            .items()
            .iter()
            .any(|c| c["type"] == kind)
    };
    for (kind, opposite) in [("Approved", "Denied"), ("Denied", "Approved")] {
        let verb = match (has(old, kind), has(new, kind)) {
            (true, false) => "remove",
            (false, true) if !approving || has(new, opposite) => "add",
            _ => continue,
        };
        errors.push(FieldError::forbidden(
            "status.conditions",
            &format!("updates may not {verb} a condition of type {kind:?}"),
        ));
    }
}
