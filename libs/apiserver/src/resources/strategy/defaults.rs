//! Defaults of built-in types. As in Kubernetes, they belong to a struct, wherever it occurs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_apimachinery::quantity::Quantity;
use serde_json::{Value, json};

use crate::model::go_types::{Shape, Struct, Type};
use crate::model::object::{Json, is_zero};
use crate::resources::{conversion, crd};

pub(super) const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Sets each of the fields unless it has a value.
macro_rules! defaults {
    ($object:expr, $($field:literal: $value:tt),+) => {{
        let object: &mut Value = $object;
        $(object.set_default($field, json!($value));)+
    }};
}

/// Sets the defaults of a normalized object.
pub(super) fn set(ty: &'static Struct, object: &mut Value) {
    ty.walk(object, &|ty, value| {
        for field in ty.properties() {
            match (&field.default, field.shape, field.ty) {
                (Some(default), ..) if field.shape == Shape::Pointer || !is_zero(default) => {
                    value.set_default(field.name, default.clone());
                }
                (_, Shape::Map, Type::Quantity) if field.markers.get("go").is_some() => {
                    round_resources(value.get_mut(field.name));
                }
                _ => {}
            }
        }
        workloads(ty.name, value);
        pods(ty.name, value);
        networking(ty, value);
        others(ty, value);
    });
}

fn round_resources(list: Option<&mut Value>) {
    const MILLI: i32 = -3;
    for (_, value) in list.and_then(Value::as_object_mut).into_iter().flatten() {
        if let Ok(quantity) = Quantity::parse(value.text()) {
            *value = quantity.round_up(MILLI).to_string().into();
        }
    }
}

fn workloads(name: &str, v: &mut Value) {
    match name {
        "DeploymentSpec" => {
            defaults!(v, "replicas": 1, "revisionHistoryLimit": 10, "progressDeadlineSeconds": 600);
        }
        "DeploymentStrategy" | "DaemonSetUpdateStrategy" => {
            defaults!(v, "type": "RollingUpdate");
            if v["type"] == "RollingUpdate" {
                defaults!(v, "rollingUpdate": {});
            }
        }
        "RollingUpdateDeployment" => defaults!(v, "maxUnavailable": "25%", "maxSurge": "25%"),
        "DaemonSet" => v["metadata"]["annotations"].set_default(TEMPLATE_GENERATION, "0"),
        "DaemonSetSpec" => defaults!(v, "revisionHistoryLimit": 10),
        "RollingUpdateDaemonSet" => defaults!(v, "maxUnavailable": 1, "maxSurge": 0),
        "StatefulSetSpec" => {
            defaults!(v, "replicas": 1, "revisionHistoryLimit": 10,
                "podManagementPolicy": "OrderedReady", "persistentVolumeClaimRetentionPolicy": {});
            for claim in v.items_mut("volumeClaimTemplates") {
                defaults!(claim, "apiVersion": "v1", "kind": "PersistentVolumeClaim");
            }
        }
        "StatefulSetPersistentVolumeClaimRetentionPolicy" => {
            defaults!(v, "whenDeleted": "Retain", "whenScaled": "Retain");
        }
        "StatefulSetUpdateStrategy" if v["type"].is_null() => {
            defaults!(v, "type": "RollingUpdate", "rollingUpdate": {});
        }
        "RollingUpdateStatefulSetStrategy" => defaults!(v, "partition": 0),
        "ReplicaSetSpec" => defaults!(v, "replicas": 1),
        "ReplicationController" => {
            let labels = v.at("spec.template.metadata.labels").clone();
            v["spec"].set_default("selector", labels.clone());
            v["metadata"].set_default("labels", labels);
        }
        // The template of a CronJob does not get these.
        "Job" => job(&mut v["spec"]),
        "PodFailurePolicyOnPodConditionsPattern" if is_zero(&v["status"]) => {
            v.set("status", "True");
        }
        "CronJobSpec" => defaults!(v, "concurrencyPolicy": "Allow", "suspend": false,
            "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1),
        "HorizontalPodAutoscaler" if v["apiVersion"] == "autoscaling/v2" => {
            v["spec"].set_default("metrics", [conversion::cpu_target(&json!(80))]);
        }
        "HorizontalPodAutoscaler"
            if v["metadata"]["annotations"][conversion::V2_ANNOTATION].is_null() =>
        {
            defaults!(&mut v["spec"], "targetCPUUtilizationPercentage": 80);
        }
        "HorizontalPodAutoscalerSpec" => defaults!(v, "minReplicas": 1),
        "HorizontalPodAutoscalerBehavior" => {
            let policy = |kind, value| json!({"type": kind, "value": value, "periodSeconds": 15});
            defaults!(&mut v["scaleUp"], "stabilizationWindowSeconds": 0,
                "policies": [policy("Pods", 4), policy("Percent", 100)]);
            defaults!(&mut v["scaleDown"], "policies": [policy("Percent", 100)]);
        }
        "HPAScalingRules" => defaults!(v, "selectPolicy": "Max"),
        _ => {}
    }
}

fn job(spec: &mut Value) {
    if spec["parallelism"].is_null() {
        defaults!(spec, "completions": 1, "parallelism": 1);
    }
    if !spec["backoffLimitPerIndex"].is_null() {
        spec.set_default("backoffLimit", i32::MAX);
    }
    if !spec["podFailurePolicy"].is_null() {
        defaults!(spec, "podReplacementPolicy": "Failed");
    }
    defaults!(spec, "backoffLimit": 6, "completionMode": "NonIndexed", "suspend": false,
        "manualSelector": false, "podReplacementPolicy": "TerminatingOrFailed");
}

fn pods(name: &str, v: &mut Value) {
    match name {
        // Templates do not get these.
        "Pod" => pod(&mut v["spec"]),
        "PodSpec" => {
            defaults!(v, "restartPolicy": "Always", "dnsPolicy": "ClusterFirst",
                "schedulerName": "default-scheduler", "terminationGracePeriodSeconds": 30,
                "securityContext": {});
            v.set_default("serviceAccountName", v["serviceAccount"].clone());
            v.set("serviceAccount", v["serviceAccountName"].clone());
        }
        "PodStatus" => {
            v.set_default("podIP", v["podIPs"][0]["ip"].clone());
            if v["podIP"] != v["podIPs"][0]["ip"] {
                v.set("podIPs", json!([{"ip": v["podIP"]}]));
            }
        }
        "Container" | "EphemeralContainer" => {
            defaults!(v, "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File");
            v.set_default("imagePullPolicy", pull_policy(v["image"].text()));
        }
        "ImageVolumeSource" => v.set_default("pullPolicy", pull_policy(v["reference"].text())),
        "ObjectFieldSelector" => defaults!(v, "apiVersion": "v1"),
        "Probe" => defaults!(v, "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1,
            "failureThreshold": 3),
        "HTTPGetAction" => defaults!(v, "path": "/", "scheme": "HTTP"),
        "Volume" if v.entries().all(|(field, _)| field == "name") => defaults!(v, "emptyDir": {}),
        "ConfigMapVolumeSource"
        | "SecretVolumeSource"
        | "ProjectedVolumeSource"
        | "DownwardAPIVolumeSource" => defaults!(v, "defaultMode": 0o644),
        "HostPathVolumeSource" => defaults!(v, "type": ""),
        "ServiceAccountTokenProjection" => defaults!(v, "expirationSeconds": 3600),
        _ => {}
    }
}

fn pod(spec: &mut Value) {
    defaults!(spec, "enableServiceLinks": true);
    let host_network = spec["hostNetwork"] == true;
    for list in ["containers", "initContainers"] {
        for container in spec.items_mut(list) {
            inherit(&mut container["resources"], "requests", "limits");
            for port in container
                .items_mut("ports")
                .iter_mut()
                .filter(|_| host_network)
            {
                port.set_default("hostPort", port["containerPort"].clone());
            }
        }
    }
}

fn pull_policy(image: &str) -> &'static str {
    let name = image.rsplit('/').next().unwrap_or_default();
    let latest = name
        .split('@')
        .next()
        .is_some_and(|name| name.ends_with(":latest"));
    if latest || !name.is_empty() && !name.contains(':') {
        "Always"
    } else {
        "IfNotPresent"
    }
}

/// Copies the entries that the map `to` lacks from the map `from`.
fn inherit(v: &mut Value, to: &str, from: &str) {
    for (key, value) in v[from].clone().entries() {
        v[to].set_default(key, value.clone());
    }
}

fn networking(ty: &Struct, v: &mut Value) {
    match ty.name {
        "ServiceSpec" => {
            defaults!(v, "type": "ClusterIP", "sessionAffinity": "None");
            if v["sessionAffinity"] == "ClientIP" {
                defaults!(&mut v["sessionAffinityConfig"]["clientIP"], "timeoutSeconds": 10800);
            } else {
                v.remove("sessionAffinityConfig");
            }
            if v["type"] != "ExternalName" {
                defaults!(v, "internalTrafficPolicy": "Cluster");
            }
            if v["type"] == "LoadBalancer" {
                defaults!(v, "allocateLoadBalancerNodePorts": true);
            }
            if matches!(v["type"].text(), "NodePort" | "LoadBalancer")
                || v["externalIPs"].is_array()
            {
                defaults!(v, "externalTrafficPolicy": "Cluster");
            }
        }
        "ServicePort" if is_zero(&v["targetPort"]) => v.set("targetPort", v["port"].clone()),
        "LoadBalancerIngress" if v["ip"].is_string() => defaults!(v, "ipMode": "VIP"),
        "EndpointPort" if ty.path.starts_with("api.discovery") => {
            defaults!(v, "name": "", "protocol": "TCP");
        }
        "EndpointPort" | "NetworkPolicyPort" => defaults!(v, "protocol": "TCP"),
        "NetworkPolicySpec" if v["egress"].is_array() => {
            defaults!(v, "policyTypes": ["Ingress", "Egress"]);
        }
        "NetworkPolicySpec" => defaults!(v, "policyTypes": ["Ingress"]),
        "IngressClassParametersReference" => defaults!(v, "scope": "Cluster"),
        "ServiceReference" => defaults!(v, "port": 443),
        _ => {}
    }
}

fn others(ty: &Struct, v: &mut Value) {
    match ty.name {
        "Namespace" => label_namespace(v),
        "NamespaceStatus" => defaults!(v, "phase": "Active"),
        "NodeSpec" => {
            v.set_default("podCIDR", v["podCIDRs"][0].clone());
            if v["podCIDR"] != v["podCIDRs"][0] {
                v.set("podCIDRs", [v["podCIDR"].clone()]);
            }
        }
        "NodeStatus" => v.set_default("allocatable", v["capacity"].clone()),
        "Secret" => {
            defaults!(v, "type": "Opaque");
            for (key, text) in v.remove("stringData").entries() {
                v["data"][key] = STANDARD.encode(text.text()).into();
            }
        }
        "LimitRangeItem" if v["type"] == "Container" => {
            inherit(v, "default", "max");
            inherit(v, "defaultRequest", "default");
            inherit(v, "defaultRequest", "min");
        }
        "PersistentVolumeSpec" => {
            defaults!(v, "volumeMode": "Filesystem", "persistentVolumeReclaimPolicy": "Retain");
        }
        "PersistentVolumeClaimSpec" => defaults!(v, "volumeMode": "Filesystem"),
        "PersistentVolumeStatus" | "PersistentVolumeClaimStatus" => {
            defaults!(v, "phase": "Pending");
        }
        "StorageClass" => defaults!(v, "reclaimPolicy": "Delete", "volumeBindingMode": "Immediate"),
        "CSIDriverSpec" => defaults!(v, "attachRequired": true, "podInfoOnMount": false,
            "storageCapacity": false, "fsGroupPolicy": "ReadWriteOnceWithFSType",
            "volumeLifecycleModes": ["Persistent"], "requiresRepublish": false,
            "seLinuxMount": false),
        "PriorityClass" => defaults!(v, "preemptionPolicy": "PreemptLowerPriority"),
        "RoleRef" if v["apiGroup"] == "" => v.set("apiGroup", RBAC),
        "Subject"
            if ty.path.starts_with("api.rbac") && matches!(v["kind"].text(), "User" | "Group") =>
        {
            v.set_default("apiGroup", RBAC);
        }
        "ValidatingWebhook" | "MutatingWebhook" | "MatchResources" => {
            defaults!(v, "matchPolicy": "Equivalent", "namespaceSelector": {},
                "objectSelector": {});
            if ty.name != "MatchResources" {
                defaults!(v, "failurePolicy": "Fail", "timeoutSeconds": 10);
            }
            if ty.name == "MutatingWebhook" {
                defaults!(v, "reinvocationPolicy": "Never");
            }
        }
        "RuleWithOperations" | "NamedRuleWithOperations" => defaults!(v, "scope": "*"),
        "ValidatingAdmissionPolicySpec" | "MutatingAdmissionPolicySpec" => {
            defaults!(v, "failurePolicy": "Fail");
        }
        "ExactDeviceRequest" | "DeviceSubRequest" if v["allocationMode"] != "All" => {
            defaults!(v, "allocationMode": "ExactCount", "count": 1);
        }
        "FlowSchemaSpec" if is_zero(&v["matchingPrecedence"]) => v.set("matchingPrecedence", 1000),
        "LimitedPriorityLevelConfiguration" => {
            defaults!(v, "nominalConcurrencyShares": 30, "lendablePercent": 0);
        }
        "QueuingConfiguration" => {
            for (field, value) in [("queues", 64), ("handSize", 8), ("queueLengthLimit", 50)] {
                if is_zero(&v[field]) {
                    v.set(field, value);
                }
            }
        }
        "CustomResourceDefinition" => crd::set_defaults(v),
        _ => {}
    }
}

/// Labels a namespace with its name, if it has one yet.
pub(super) fn label_namespace(namespace: &mut Value) {
    if let Some(name) = namespace["metadata"].get("name").cloned() {
        namespace["metadata"]["labels"]["kubernetes.io/metadata.name"] = name;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::registry::Registry;

    fn defaulted(group: &str, plural: &str, mut object: Value) -> Value {
        let types = Registry::new().types();
        let def = types.find(group, plural).unwrap();
        crate::resources::strategy::shape(
            def,
            &def.versions[0],
            crate::schema::Nulls::Drop,
            &|_| Ok(()),
            &mut object,
        )
        .unwrap();
        object
    }

    #[test]
    fn a_deployment_gets_its_strategy_and_pod_defaults() {
        let got = defaulted(
            "apps",
            "deployments",
            json!({"spec": {"template": {"spec": {"containers": [
                {"name": "a", "image": "x", "ports": [{"containerPort": 1}]},
                {"name": "b", "image": "r:5000/x:1", "imagePullPolicy": "Never"},
            ]}}}}),
        );
        assert_eq!(got["spec"]["replicas"], 1);
        assert_eq!(got["spec"]["strategy"]["rollingUpdate"]["maxSurge"], "25%");
        let containers = &got["spec"]["template"]["spec"]["containers"];
        assert_eq!(containers[0]["imagePullPolicy"], "Always");
        assert_eq!(containers[0]["ports"][0]["protocol"], "TCP");
        assert_eq!(containers[1]["imagePullPolicy"], "Never");
    }

    #[test]
    fn a_job_gets_its_defaults_even_without_a_spec() {
        let got = defaulted("batch", "jobs", json!({}));
        let mut spec = got["spec"].clone();
        let pod = spec["template"].take();
        assert_eq!(pod["spec"]["dnsPolicy"], "ClusterFirst");
        assert_eq!(
            spec,
            json!({"parallelism": 1, "completions": 1, "backoffLimit": 6, "suspend": false,
                "completionMode": "NonIndexed", "manualSelector": false, "template": null,
                "podReplacementPolicy": "TerminatingOrFailed"})
        );
    }

    #[test]
    fn defaults_of_a_job_depend_on_what_it_asks_for() {
        let spec = |spec: Value| defaulted("batch", "jobs", json!({ "spec": spec }))["spec"].take();
        assert_eq!(spec(json!({"parallelism": 3})).get("completions"), None);
        assert_eq!(spec(json!({"completions": 3}))["parallelism"], 1);
        let by_index = spec(json!({"backoffLimitPerIndex": 1}));
        assert_eq!(by_index["backoffLimit"], i32::MAX);
        let by_policy = spec(json!({"podFailurePolicy": {"rules": [
            {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}}));
        assert_eq!(by_policy["podReplacementPolicy"], "Failed");
        let rule = &by_policy["podFailurePolicy"]["rules"][0];
        assert_eq!(rule["onPodConditions"][0]["status"], "True");
    }

    #[test]
    fn secrets_take_plain_data_and_namespaces_their_label() {
        let got = defaulted(
            "",
            "secrets",
            json!({"stringData": {"a": "b"}, "data": {"c": "ZA=="}}),
        );
        assert_eq!(
            got,
            json!({"type": "Opaque", "metadata": {}, "data": {"a": "Yg==", "c": "ZA=="}})
        );
        let got = defaulted("", "namespaces", json!({"metadata": {"name": "x"}}));
        assert_eq!(
            got["metadata"]["labels"]["kubernetes.io/metadata.name"],
            "x"
        );
    }
}
