//! Per-kind rules: which fields the manifest owns, which the cluster owns, and which are immutable.
//!
//! | Kind | Handling of an existing object |
//! | --- | --- |
//! | Namespace, ServiceAccount, Pod | only its metadata is merged |
//! | ConfigMap, Secret | the manifest owns every entry, except those that the cluster writes |
//! | Service | addresses and ports assigned by the cluster are preserved |
//! | Role, ClusterRole and their bindings | the manifest owns every rule and subject |
//! | NetworkPolicy, PodDisruptionBudget, ValidatingAdmissionPolicy and its binding, CustomResourceDefinition | the manifest owns the spec |
//! | ValidatingWebhookConfiguration, MutatingWebhookConfiguration | the manifest owns the webhooks, except for an injected CA bundle |
//! | APIService | an injected CA bundle is preserved |
//! | StorageClass, CSIDriver | the manifest owns the content; recreated if an update would be rejected |
//! | Job, PersistentVolume, PersistentVolumeClaim | fields filled in by the cluster are preserved |
//! | all others | must contain every field of the manifest |
//!
//! Upstream also has rules for ServiceMonitor, PrometheusRule, Prometheus, Alertmanager and
//! VolumeSnapshotClass. They replace the same fields as the general rule.
//!
//! Differs from upstream: those rules create orphaned objects with an owner reference whose UID
//! ends in `-`. Here the reference is either written or removed, for every kind.

mod config_map;
mod custom_resource_definition;
mod fields;
mod job;
mod policies;
mod rbac;
mod rule;
mod secret;
mod service;
mod spec_hash;
mod storage;
mod volumes;
mod webhooks;

pub(super) use fields::{Object, preserve};
pub(super) use rule::Rule;
pub use secret::keep_values;
pub(super) use secret::{fold_string_data, keeps_values};
pub(super) use webhooks::is_stand_in;

use muster_contract::manifest::Gvk;

/// Returns the rule for a kind.
pub(super) fn rule_for(gvk: Gvk<'_>) -> &'static dyn Rule {
    match (gvk.group, gvk.kind) {
        ("", "Namespace" | "ServiceAccount" | "Pod") => &MetadataOnly,
        ("", "ConfigMap") => &config_map::ConfigMap,
        ("", "Secret") => &secret::Secret,
        ("", "Service") => &service::Service,
        ("", "PersistentVolume") => &volumes::PersistentVolume,
        ("", "PersistentVolumeClaim") => &volumes::PersistentVolumeClaim,
        ("batch", "Job") => &job::Job,
        ("rbac.authorization.k8s.io", "Role") => &rbac::Role,
        ("rbac.authorization.k8s.io", "ClusterRole") => &rbac::ClusterRole,
        ("rbac.authorization.k8s.io", "RoleBinding" | "ClusterRoleBinding") => &rbac::Binding,
        ("networking.k8s.io", "NetworkPolicy") => &policies::NetworkPolicy,
        ("policy", "PodDisruptionBudget") => &policies::PodDisruptionBudget,
        (
            "admissionregistration.k8s.io",
            "ValidatingAdmissionPolicy" | "ValidatingAdmissionPolicyBinding",
        ) => &policies::AdmissionPolicy,
        (
            "admissionregistration.k8s.io",
            "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration",
        ) if gvk.version == "v1" => &webhooks::Webhooks,
        ("apiextensions.k8s.io", "CustomResourceDefinition") if gvk.version == "v1" => {
            &custom_resource_definition::CustomResourceDefinition
        }
        ("apiregistration.k8s.io", "APIService") => &webhooks::ApiService,
        ("storage.k8s.io", "StorageClass") => &storage::StorageClass,
        ("storage.k8s.io", "CSIDriver") => &storage::CsiDriver,
        _ => &General,
    }
}

/// The manifest replaces everything outside metadata and status.
#[derive(Debug)]
struct General;

impl Rule for General {}

/// Content is only written on creation, because it is immutable or filled in by the cluster.
#[derive(Debug)]
struct MetadataOnly;

impl Rule for MetadataOnly {
    fn preserve(&self, desired: &mut Object, live: &Object) {
        desired.retain(|field, _| field == "metadata");
        for field in live.keys() {
            preserve(desired, live, field);
        }
    }
}
