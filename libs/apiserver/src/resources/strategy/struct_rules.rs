//! Validation rules that hold for a struct wherever it occurs.

use std::collections::HashSet;

use muster_apimachinery::quantity::Quantity;
use serde_json::Value;

use crate::model::field_error::{FieldError, MAX_ERRORS};
use crate::model::go_types::{Field, Shape, Struct, Type};
use crate::model::object::{Json, is_zero};
use crate::model::path::Path;
use crate::model::validation::NameRule;

/// The fields that must not be empty. OpenAPI's `required` would also name some that may be.
fn required(name: &str) -> &'static str {
    match name {
        "PodSpec" => "containers",
        "Container" | "EphemeralContainer" => "name image",
        "ContainerPort" => "containerPort",
        "EnvVar" | "Volume" | "PriorityLevelConfigurationReference" | "ResourcePool" => "name",
        "VolumeMount" => "name mountPath",
        "DeploymentSpec" | "StatefulSetSpec" | "DaemonSetSpec" | "ReplicaSetSpec" => "selector",
        "ReplicationControllerSpec" => "selector template",
        "CronJobSpec" => "schedule",
        "HorizontalPodAutoscalerSpec" => "maxReplicas",
        "CrossVersionObjectReference" => "kind name",
        "PersistentVolumeSpec" => "accessModes capacity",
        "PersistentVolumeClaimSpec" => "accessModes",
        "HTTPIngressPath" => "pathType",
        "IngressClassSpec" => "controller",
        "IPAddressSpec" => "parentRef",
        "ServiceCIDRSpec" => "cidrs",
        "EndpointSlice" => "addressType",
        "StorageClass" => "provisioner",
        "CSIStorageCapacity" => "storageClassName",
        "VolumeAttachmentSpec" => "attacher nodeName",
        "VolumeAttributesClass" => "driverName parameters",
        "RuntimeClass" => "handler",
        "ValidatingWebhook" | "MutatingWebhook" => "name sideEffects admissionReviewVersions",
        "ValidatingAdmissionPolicySpec" | "MutatingAdmissionPolicySpec" => "matchConstraints",
        "ValidatingAdmissionPolicyBindingSpec" => "policyName validationActions",
        "MutatingAdmissionPolicyBindingSpec" => "policyName",
        "CertificateSigningRequestSpec" => "request usages signerName",
        "APIServiceSpec" => "version groupPriorityMinimum versionPriority",
        "ResourceSliceSpec" => "driver",
        "PriorityLevelConfigurationSpec" => "type",
        _ => "",
    }
}

/// Checks a struct and those inside it, apart from metadata and status.
pub(super) fn check(
    ty: &'static Struct,
    value: &Value,
    path: Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    if errors.len() >= MAX_ERRORS {
        return;
    }
    let mut rules = Rules {
        value,
        path,
        errors,
    };
    required(ty.name)
        .split_whitespace()
        .for_each(|field| rules.require(field));
    rules.pods(ty.name);
    rules.others(ty);
    for (name, value) in value.entries() {
        let (Some(field), path) = (ty.property(name), path.field(name)) else {
            continue;
        };
        match (field.ty, field.shape) {
            _ if matches!(field.name, "metadata" | "status" | "inlineVolumeSpec") => {}
            (Type::Struct(ty), Shape::Value | Shape::Pointer) => check(ty, value, path, errors),
            (Type::Struct(ty), Shape::List) => {
                for (at, item) in value.items().iter().enumerate() {
                    check(ty, item, path.item(at), errors);
                }
            }
            // The rules of the kinds narrow these.
            _ if ty.name == "JobSpec" || field.name == "restartPolicy" => {}
            _ => errors.extend(check_enum(field, value, path)),
        }
    }
}

fn check_enum(field: &Field, value: &Value, path: Path<'_>) -> Option<FieldError> {
    let allowed = field.allowed.as_ref()?;
    let mut values = value.items().iter().chain([value]);
    let unknown = values.find(|v| !v.text().is_empty() && !allowed.iter().any(|a| *v == a))?;
    Some(FieldError::not_supported(path, unknown, allowed))
}

struct Rules<'a> {
    value: &'a Value,
    path: Path<'a>,
    errors: &'a mut Vec<FieldError>,
}

impl Rules<'_> {
    fn has(&self, field: &str) -> bool {
        !self.value[field].is_null()
    }

    fn require(&mut self, field: &str) {
        if is_zero(&self.value[field]) {
            self.errors
                .push(FieldError::required(self.path.field(field), ""));
        }
    }

    fn invalid(&mut self, field: &str, why: &str) {
        self.errors.push(FieldError::invalid(
            self.path.field(field),
            &self.value[field],
            why,
        ));
    }

    fn forbid(&mut self, field: &str, why: &str) {
        if self.has(field) {
            self.errors
                .push(FieldError::forbidden(self.path.field(field), why));
        }
    }

    fn at_least(&mut self, field: &str, minimum: i64, why: &str) {
        if self.has(field) && self.value[field].integer() < minimum {
            self.invalid(field, why);
        }
    }

    fn port(&mut self, field: &str) {
        if !(1..=65535).contains(&self.value[field].integer()) {
            self.invalid(field, "must be between 1 and 65535, inclusive");
        }
    }

    fn pods(&mut self, name: &str) {
        let v = self.value;
        match name {
            "PodSpec" => self.containers(),
            "Container" | "Volume" if v["name"] != "" => {
                for problem in NameRule::Label.check(v["name"].text()) {
                    self.invalid("name", &problem);
                }
            }
            "ContainerPort" if v["containerPort"] != 0 => self.port("containerPort"),
            "Probe"
                if !["exec", "httpGet", "tcpSocket", "grpc"]
                    .iter()
                    .any(|f| self.has(f)) =>
            {
                self.errors.push(FieldError::required(
                    self.path,
                    "must specify a handler type",
                ));
            }
            "Toleration" if v["operator"] == "Exists" && self.has("value") => {
                let why = "value must be empty when `operator` is 'Exists'";
                self.errors.push(FieldError::invalid(
                    self.path.field("operator"),
                    &v["value"],
                    why,
                ));
            }
            "ResourceRequirements" => {
                let amount = |v: &Value| Quantity::parse(v.text()).ok().map(Quantity::approximate);
                for (name, limit) in v["limits"].entries() {
                    let request = &v["requests"][name];
                    if amount(request) > amount(limit) {
                        let why = format!(
                            "must be less than or equal to {name} limit of {}",
                            limit.text()
                        );
                        self.errors.push(FieldError::invalid(
                            self.path.field("requests"),
                            request,
                            &why,
                        ));
                    }
                }
            }
            _ => {}
        }
    }

    fn containers(&mut self) {
        let volumes: HashSet<_> = self.value["volumes"]
            .items()
            .iter()
            .map(|v| v["name"].text())
            .collect();
        let mut names = HashSet::new();
        for list in ["containers", "initContainers", "ephemeralContainers"] {
            for (at, container) in self.value[list].items().iter().enumerate() {
                let path = self.path.field(list).item(at).to_string();
                if !names.insert(container["name"].text()) {
                    self.errors.push(FieldError::duplicate(
                        format!("{path}.name"),
                        &container["name"],
                    ));
                }
                for (at, mount) in container["volumeMounts"].items().iter().enumerate() {
                    if !volumes.contains(mount["name"].text()) {
                        self.errors.push(FieldError::not_found(
                            format!("{path}.volumeMounts[{at}].name"),
                            &mount["name"],
                        ));
                    }
                }
            }
        }
    }

    fn others(&mut self, ty: &Struct) {
        let v = self.value;
        match ty.name {
            "DeploymentSpec"
            | "StatefulSetSpec"
            | "ReplicaSetSpec"
            | "ReplicationControllerSpec" => {
                self.at_least("replicas", 0, "must be greater than or equal to 0");
            }
            "DeploymentStrategy" if v["type"] == "Recreate" => self.forbid(
                "rollingUpdate",
                "may not be specified when strategy `type` is 'Recreate'",
            ),
            "LabelSelectorRequirement" => match v["operator"].text() {
                "In" | "NotIn" => self.require("values"),
                "Exists" | "DoesNotExist" => self.forbid(
                    "values",
                    "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
                ),
                _ => self.invalid("operator", "not a valid selector operator"),
            },
            "CronJobSpec" => {
                let schedule = v["schedule"].text();
                let fields = schedule.split_whitespace().count();
                if !schedule.starts_with('@') && !matches!(fields, 0 | 5) {
                    self.invalid(
                        "schedule",
                        &format!("expected exactly 5 fields, found {fields}: [{schedule}]"),
                    );
                }
            }
            "HorizontalPodAutoscalerSpec" => self.at_least(
                "maxReplicas",
                v["minReplicas"].integer(),
                "must be greater than or equal to `minReplicas`",
            ),
            "PodDisruptionBudgetSpec" if self.has("minAvailable") => self.forbid(
                "maxUnavailable",
                "minAvailable and maxUnavailable cannot be both set",
            ),
            "ServiceSpec" if v["ports"].items().len() > 1 => {
                let unnamed = v["ports"]
                    .items()
                    .iter()
                    .enumerate()
                    .filter(|(_, port)| port["name"].is_null());
                self.errors.extend(
                    unnamed
                        .map(|(at, _)| FieldError::required(format!("spec.ports[{at}].name"), "")),
                );
            }
            "ServiceSpec" if v["type"] != "ExternalName" && v["clusterIP"] != "None" => {
                self.require("ports");
            }
            "ServicePort" => self.port("port"),
            "IngressSpec" if !self.has("defaultBackend") => self.require("rules"),
            "Secret" if v["type"] == "kubernetes.io/tls" => {
                let missing = ["tls.crt", "tls.key"]
                    .into_iter()
                    .filter(|key| v["data"][key].is_null());
                self.errors
                    .extend(missing.map(|key| FieldError::required(format!("data[{key}]"), "")));
            }
            "PriorityClass" => {
                self.require("preemptionPolicy");
                if v["value"].integer() > 1_000_000_000
                    && !v.at("metadata.name").text().starts_with("system-")
                {
                    self.forbid(
                        "value",
                        "maximum allowed value of a user defined priority is 1000000000",
                    );
                }
            }
            "Event" if ty.path.starts_with("api.events") && !self.has("deprecatedCount") => {
                self.require("eventTime");
            }
            "Event" if self.has("involvedObject") && !self.has("eventTime") => {
                let namespace = v.at("involvedObject.namespace");
                if v.at("metadata.namespace") != namespace.as_str().unwrap_or("default") {
                    self.errors.push(FieldError::invalid(
                        "involvedObject.namespace",
                        &namespace.text().into(),
                        "does not match event.namespace",
                    ));
                }
            }
            "LeaseSpec" => self.at_least("leaseDurationSeconds", 1, "must be greater than 0"),
            "CertificateSigningRequestSpec" => self.at_least(
                "expirationSeconds",
                600,
                "may not specify a duration less than 600 seconds (10 minutes)",
            ),
            _ => {}
        }
    }
}
