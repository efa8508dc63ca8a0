//! The API documentation of built-in types, from `k8s-openapi`.

use std::sync::LazyLock;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::SchemaGenerator;
use serde_json::{Map, Value};

use crate::model::object::Json;

/// Returns the description of a `metadata` field.
pub(crate) fn of_metadata(field: &str) -> String {
    static METADATA: LazyLock<Value> =
        LazyLock::new(|| schemars::schema_for!(ObjectMeta).to_value());
    METADATA["properties"][field]["description"]
        .text()
        .to_owned()
}

/// Adds descriptions to the named schemas and their properties.
pub(crate) fn add_to(schemas: &mut Map<String, Value>) {
    let mut documented = documented();
    for (name, schema) in schemas {
        let Some(source) = documented.get_mut(name) else {
            continue;
        };
        schema.set("description", source.remove("description"));
        for (name, property) in schema
            .get_mut("properties")
            .and_then(Value::as_object_mut)
            .into_iter()
            .flatten()
        {
            property.set(
                "description",
                source["properties"][name].remove("description"),
            );
        }
    }
}

fn documented() -> Map<String, Value> {
    let mut generator = SchemaGenerator::default();
    macro_rules! add {
        ($($($module:ident)::+ => $($kind:ident)+;)+) => {$({
            use k8s_openapi::$($module)::+ as group;
            $(generator.subschema_for::<group::$kind>();)+
        })+};
    }
    add! {
        api::core::v1 => ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolumeClaim
            PersistentVolume Pod PodTemplate ReplicationController ResourceQuota Secret
            ServiceAccount Service;
        kube_aggregator::pkg::apis::apiregistration::v1 => APIService;
        api::apps::v1 => ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet;
        api::events::v1 => Event;
        api::authentication::v1 => SelfSubjectReview TokenReview;
        api::authorization::v1 => LocalSubjectAccessReview SelfSubjectAccessReview
            SelfSubjectRulesReview SubjectAccessReview;
        api::autoscaling::v2 => HorizontalPodAutoscaler;
        api::autoscaling::v1 => HorizontalPodAutoscaler;
        api::batch::v1 => CronJob Job;
        api::certificates::v1 => CertificateSigningRequest;
        api::networking::v1 => IngressClass Ingress IPAddress NetworkPolicy ServiceCIDR;
        api::policy::v1 => PodDisruptionBudget;
        api::rbac::v1 => ClusterRoleBinding ClusterRole RoleBinding Role;
        api::storage::v1 => CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment
            VolumeAttributesClass;
        api::admissionregistration::v1 => MutatingAdmissionPolicy MutatingAdmissionPolicyBinding
            MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding
            ValidatingWebhookConfiguration;
        apiextensions_apiserver::pkg::apis::apiextensions::v1 => CustomResourceDefinition;
        api::scheduling::v1 => PriorityClass;
        api::coordination::v1 => Lease;
        api::node::v1 => RuntimeClass;
        api::discovery::v1 => EndpointSlice;
        api::resource::v1 => DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice;
        api::flowcontrol::v1 => FlowSchema PriorityLevelConfiguration;
    }
    generator.take_definitions(false)
}
