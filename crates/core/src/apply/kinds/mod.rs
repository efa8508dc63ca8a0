//! What is the manifest's, what is the cluster's and what cannot be changed, by kind.
//!
//! | Kind | An existing object |
//! | --- | --- |
//! | Namespace, ServiceAccount, Pod | only its metadata is merged |
//! | ConfigMap, Secret | every entry is the manifest's, save for those that the cluster writes |
//! | Service | addresses and ports that the cluster assigned stay |
//! | Role, ClusterRole and their bindings | every rule and subject is the manifest's |
//! | NetworkPolicy, PodDisruptionBudget, ValidatingAdmissionPolicy and its binding, CustomResourceDefinition | the spec is the manifest's |
//! | ValidatingWebhookConfiguration, MutatingWebhookConfiguration | the webhooks are the manifest's, save for the CA that the cluster writes |
//! | StorageClass, CSIDriver | as above; made anew where an update would be refused |
//! | Job, PersistentVolume, PersistentVolumeClaim | what the cluster filled in stays |
//! | all others | has what the manifest asks for |
//!
//! Of the others, upstream has rules for ServiceMonitor, PrometheusRule, Prometheus, Alertmanager
//! and VolumeSnapshotClass, which replace what the general rule replaces.
//!
//! Differs from upstream: with those rules upstream creates orphans with an owner reference whose
//! uid ends in `-`. Here a reference is written or removed, whatever the kind.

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

pub(super) use fields::{Object, keep};
pub(super) use rule::Rule;

use crate::manifest::Gvk;

/// The rule for a kind.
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
        ("storage.k8s.io", "StorageClass") => &storage::StorageClass,
        ("storage.k8s.io", "CSIDriver") => &storage::CsiDriver,
        _ => &General,
    }
}

/// The manifest replaces everything outside metadata and status.
#[derive(Debug)]
struct General;

impl Rule for General {}

/// Content is written once, on creation: it cannot be changed or is filled in by the cluster.
#[derive(Debug)]
struct MetadataOnly;

impl Rule for MetadataOnly {
    fn keep(&self, wanted: &mut Object, live: &Object) {
        wanted.retain(|field, _| field == "metadata");
        for field in live.keys() {
            keep(wanted, live, field);
        }
    }
}
