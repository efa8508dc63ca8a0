//! The fields of built-in objects that the server assigns. No field manager owns them.

use serde_json::{Value, json};

use super::defaults::TEMPLATE_GENERATION;
use super::{defaults, job};
use crate::model::go_types::{Struct, add_zeros};
use crate::model::object::{self, Json};
use crate::resources::crd;

/// Completes a new object, whose status has been removed.
pub(super) fn on_create(ty: &'static Struct, object: &mut Value) {
    add_zeros(ty, object);
    match ty.name {
        "Namespace" => {
            defaults::label_namespace(object);
            object["spec"].add_item("finalizers", "kubernetes");
            object["status"]["phase"] = json!("Active");
        }
        "Pod" => {
            object["status"] = json!({"phase": "Pending", "qosClass": qos_class(&object["spec"])});
        }
        "PersistentVolumeClaim" => object["status"]["phase"] = json!("Pending"),
        "PersistentVolume" => {
            object["status"] =
                json!({"phase": "Pending", "lastPhaseTransitionTime": object::now()});
        }
        "Service" => assign_addresses(&mut object["spec"], &Value::Null),
        "DaemonSet" if object["metadata"]["annotations"][TEMPLATE_GENERATION] == "0" => {
            object["metadata"]["annotations"].set(TEMPLATE_GENERATION, "1");
        }
        "Job" => {
            job::complete(object);
            job::default_labels(object);
        }
        "CustomResourceDefinition" => crd::record_storage_version(object),
        _ => {}
    }
}

/// Completes an update of an object itself, as opposed to a subresource.
pub(super) fn on_update(kind: &str, old: &Value, new: &mut Value) {
    match kind {
        "Namespace" | "CertificateSigningRequest" => new.set("spec", old["spec"].clone()),
        "Service" => assign_addresses(&mut new["spec"], &old["spec"]),
        "DaemonSet" => {
            let before = old["metadata"]["annotations"][TEMPLATE_GENERATION]
                .text()
                .parse()
                .unwrap_or(1_i64);
            let changed = old["spec"]["template"] != new["spec"]["template"];
            new["metadata"]["annotations"].set(
                TEMPLATE_GENERATION,
                before.saturating_add(changed.into()).to_string(),
            );
        }
        "Job" => job::default_labels(new),
        _ => {}
    }
}

/// Keeps an approver from setting the certificate, and dates the conditions.
pub(super) fn on_certificate_status(approving: bool, old: &Value, new: &mut Value) {
    let (old, new) = (&old["status"], &mut new["status"]);
    if approving {
        new.set("certificate", old["certificate"].clone());
    }
    for condition in new.items_mut("conditions") {
        condition.set_default("lastUpdateTime", object::now());
        condition.set_default("lastTransitionTime", object::now());
    }
}

fn qos_class(spec: &Value) -> &'static str {
    let containers = spec["containers"]
        .items()
        .iter()
        .chain(spec["initContainers"].items());
    let mut amounts = containers.flat_map(|container| {
        ["cpu", "memory"]
            .map(|name| ["requests", "limits"].map(|list| &container["resources"][list][name]))
    });
    let is_set = |amount: &Value| !amount.is_null() && amount != "0";
    if !amounts.clone().flatten().any(is_set) {
        "BestEffort"
    } else if amounts.all(|[request, limit]| is_set(limit) && request == limit) {
        "Guaranteed"
    } else {
        "Burstable"
    }
}

/// Keeps or assigns the cluster IP and node ports. They are random, because nothing routes to them.
fn assign_addresses(spec: &mut Value, old: &Value) {
    const ASSIGNED: [&str; 4] = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"];
    drop_fields_of_old_type(spec, old);
    if spec["type"] == "ExternalName" {
        for field in ASSIGNED {
            spec.remove(field);
        }
        return;
    }
    for field in ASSIGNED {
        spec.set_default(field, old[field].clone());
    }
    let (a, b, c): (u8, u8, u8) = rand::random();
    spec.set_default("clusterIP", spec["clusterIPs"][0].clone());
    spec.set_default("clusterIP", format!("10.{}.{b}.{}", 96 + a % 16, c.max(1)));
    spec.set_default("clusterIPs", [spec["clusterIP"].clone()]);
    spec.set_default("ipFamilies", ["IPv4"]);
    spec.set_default("ipFamilyPolicy", "SingleStack");
    if spec["type"] == "NodePort" || spec["allocateLoadBalancerNodePorts"] == true {
        let ports = old["ports"].items().iter();
        let known: std::collections::HashMap<_, _> = ports
            .map(|port| (port["name"].text(), &port["nodePort"]))
            .collect();
        for port in spec.items_mut("ports") {
            port.set_default("nodePort", known.get(port["name"].text()).copied().cloned());
            port.set_default("nodePort", rand::random_range(30_000..32_768));
        }
    }
}

/// Drops what no longer applies after a change of a Service's type.
fn drop_fields_of_old_type(spec: &mut Value, old: &Value) {
    if old["type"] == "LoadBalancer" && spec["type"] != "LoadBalancer" {
        for field in [
            "allocateLoadBalancerNodePorts",
            "healthCheckNodePort",
            "loadBalancerClass",
        ] {
            spec.remove(field);
        }
    }
    let on_nodes = |spec: &Value| matches!(spec["type"].text(), "NodePort" | "LoadBalancer");
    if on_nodes(old) && !on_nodes(spec) {
        for port in spec.items_mut("ports") {
            port.remove("nodePort");
        }
        if spec["externalIPs"].is_null() {
            spec.remove("externalTrafficPolicy");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_keeps_its_assigned_addresses() {
        let manifest = json!({"type": "NodePort", "ports": [{"port": 80}]});
        let (mut created, mut updated) = (manifest.clone(), manifest);
        assign_addresses(&mut created, &Value::Null);
        assert!(created["clusterIPs"][0].text().starts_with("10."));
        assert!(created["ports"][0]["nodePort"].integer() >= 30_000);
        assign_addresses(&mut updated, &created);
        assert_eq!(updated, created);
        updated.set("type", "ClusterIP");
        assign_addresses(&mut updated, &created);
        assert_eq!(updated["ports"], json!([{"port": 80}]));
    }
}
