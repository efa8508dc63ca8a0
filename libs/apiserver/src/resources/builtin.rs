//! The built-in types, one line each.
//!
//! Names, short names, categories and selectable fields are those of Kubernetes 1.36.

use crate::model::go_types::Struct;
use crate::model::validation::NameRule;

/// The properties of a built-in type.
#[derive(Debug)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "each is an independent fact of a type"
)]
pub(crate) struct Builtin {
    pub(crate) group: &'static str,
    pub(crate) version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) plural: &'static str,

    pub(crate) short_names: &'static [&'static str],
    pub(crate) categories: &'static [&'static str],
    pub(crate) namespaced: bool,
    pub(crate) name_rule: NameRule,
    /// Has a `status` subresource.
    pub(crate) status: bool,
    /// Has a `scale` subresource at `spec.replicas`.
    pub(crate) scale: bool,
    /// Counts spec changes in `metadata.generation`.
    pub(crate) generation: bool,
    /// Fields for selectors beside `metadata.name` and `metadata.namespace`.
    pub(crate) fields: &'static [&'static str],
    /// Deletion answers with the object, not with a Status.
    pub(crate) returns_deleted: bool,
    /// Updates without a resource version overwrite.
    pub(crate) unconditional_update: bool,
    /// An update of a missing object creates it.
    pub(crate) create_on_update: bool,
    /// Answered at once and never stored (access reviews).
    pub(crate) review: bool,
}

impl Builtin {
    const fn new(
        group: &'static str,
        version: &'static str,
        kind: &'static str,

        plural: &'static str,
    ) -> Self {
        Self {
            group,
            version,
            kind,
            plural,

            short_names: &[],
            categories: &[],
            namespaced: true,
            name_rule: NameRule::Subdomain,
            status: false,
            scale: false,
            generation: false,
            fields: &[],
            returns_deleted: false,
            unconditional_update: true,
            review: false,
            create_on_update: false,
        }
    }

    pub(crate) fn go_type(&self) -> &'static Struct {
        let api_version = format!("{}/{}", self.group, self.version);
        Struct::of_kind(api_version.trim_start_matches('/'), self.kind)
            .expect("the table has every served kind")
    }

    /// Returns the subresources beside `status` and `scale`, with their verbs.
    pub(crate) fn other_subresources(&self) -> &'static [(&'static str, &'static [&'static str])] {
        const WRITABLE: &[&str] = &["get", "patch", "update"];
        const STREAM: &[&str] = &["create", "get"];
        match self.kind {
            "Namespace" => &[("finalize", &["update"])],
            "CertificateSigningRequest" => &[("approval", WRITABLE)],
            "ServiceAccount" => &[("token", &["create"])],
            "Pod" => &[
                ("attach", STREAM),
                ("ephemeralcontainers", WRITABLE),
                ("exec", STREAM),
                ("log", &["get"]),
                ("portforward", STREAM),
            ],
            _ => &[],
        }
    }

    const fn create_on_update(mut self) -> Self {
        self.create_on_update = true;
        self
    }

    const fn cluster(mut self) -> Self {
        self.namespaced = false;
        self
    }

    const fn short(mut self, names: &'static [&'static str]) -> Self {
        self.short_names = names;
        self
    }

    const fn all(mut self) -> Self {
        self.categories = &["all"];
        self
    }

    const fn categories(mut self, categories: &'static [&'static str]) -> Self {
        self.categories = categories;
        self
    }

    const fn names(mut self, rule: NameRule) -> Self {
        self.name_rule = rule;
        self
    }

    const fn status(mut self) -> Self {
        self.status = true;
        self
    }

    const fn scale(mut self) -> Self {
        self.scale = true;
        self
    }

    const fn generation(mut self) -> Self {
        self.generation = true;
        self
    }

    const fn fields(mut self, fields: &'static [&'static str]) -> Self {
        self.fields = fields;
        self
    }

    const fn returns_deleted(mut self) -> Self {
        self.returns_deleted = true;
        self
    }

    const fn conditional_update(mut self) -> Self {
        self.unconditional_update = false;
        self
    }

    const fn review(mut self) -> Self {
        self.review = true;
        self
    }
}

const EVENT_FIELDS: &[&str] = &[
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
    "involvedObject.resourceVersion",
    "involvedObject.fieldPath",
    "reason",
    "reportingComponent",
    "source",
    "type",
];

const POD_FIELDS: &[&str] = &[
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "spec.hostNetwork",
    "status.phase",
    "status.podIP",
    "status.nominatedNodeName",
];

/// Name of the type of `CustomResourceDefinition`s, which the server itself acts on.
pub(crate) const CRDS: &str = "customresourcedefinitions.apiextensions.k8s.io";
/// Name of the type of namespaces, which the server itself acts on.
pub(crate) const NAMESPACES: &str = "namespaces";
/// Name of the type of Secrets.
pub(crate) const SECRETS: &str = "secrets";

/// Every built-in type, in the order in which discovery lists it.
#[rustfmt::skip]
pub(crate) static BUILTINS: &[Builtin] = &[
    Builtin::new("", "v1", "ConfigMap", "configmaps").short(&["cm"]),
    Builtin::new("", "v1", "Endpoints", "endpoints").short(&["ep"]).create_on_update(),
    Builtin::new("", "v1", "Event", "events").short(&["ev"]).names(NameRule::PathSegment)
        .create_on_update().fields(EVENT_FIELDS),
    Builtin::new("", "v1", "LimitRange", "limitranges").short(&["limits"]).create_on_update(),
    Builtin::new("", "v1", "Namespace", "namespaces").short(&["ns"]).cluster()
        .names(NameRule::Label).status().returns_deleted().fields(&["status.phase"]),
    Builtin::new("", "v1", "Node", "nodes").short(&["no"]).cluster().status()
        .fields(&["spec.unschedulable"]),
    Builtin::new("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims").short(&["pvc"])
        .status().returns_deleted(),
    Builtin::new("", "v1", "PersistentVolume", "persistentvolumes").short(&["pv"]).cluster()
        .status().returns_deleted(),
    Builtin::new("", "v1", "Pod", "pods").short(&["po"]).all().status().generation()
        .returns_deleted().fields(POD_FIELDS),
    Builtin::new("", "v1", "PodTemplate", "podtemplates").generation().returns_deleted(),
    Builtin::new("", "v1", "ReplicationController", "replicationcontrollers").short(&["rc"]).all()
        .status().scale().generation().fields(&["status.replicas"]),
    Builtin::new("", "v1", "ResourceQuota", "resourcequotas").short(&["quota"]).status()
        .returns_deleted(),
    Builtin::new("", "v1", "Secret", "secrets").fields(&["type"]),
    Builtin::new("", "v1", "ServiceAccount", "serviceaccounts").short(&["sa"]).returns_deleted(),
    Builtin::new("", "v1", "Service", "services").short(&["svc"]).all().names(NameRule::Label)
        .status().returns_deleted().create_on_update().fields(&["spec.clusterIP", "spec.type"]),
    Builtin::new("apiregistration.k8s.io", "v1", "APIService", "apiservices")
        .categories(&["api-extensions"]).cluster().names(NameRule::PathSegment).status()
        .conditional_update(),
    Builtin::new("apps", "v1", "ControllerRevision", "controllerrevisions"),
    Builtin::new("apps", "v1", "DaemonSet", "daemonsets").short(&["ds"]).all().status()
        .generation(),
    Builtin::new("apps", "v1", "Deployment", "deployments").short(&["deploy"]).all().status()
        .scale().generation(),
    Builtin::new("apps", "v1", "ReplicaSet", "replicasets").short(&["rs"]).all().status().scale()
        .generation().fields(&["status.replicas"]),
    Builtin::new("apps", "v1", "StatefulSet", "statefulsets").short(&["sts"]).all()
        .names(NameRule::Label).status().scale().generation(),
    Builtin::new("events.k8s.io", "v1", "Event", "events").short(&["ev"]).create_on_update()
        .fields(EVENT_FIELDS),
    Builtin::new("authentication.k8s.io", "v1", "SelfSubjectReview", "selfsubjectreviews")
        .cluster().review(),
    Builtin::new("authentication.k8s.io", "v1", "TokenReview", "tokenreviews").cluster().review(),
    Builtin::new("authorization.k8s.io", "v1", "LocalSubjectAccessReview", "localsubjectaccessreviews")
        .review(),
    Builtin::new("authorization.k8s.io", "v1", "SelfSubjectAccessReview", "selfsubjectaccessreviews")
        .cluster().review(),
    Builtin::new("authorization.k8s.io", "v1", "SelfSubjectRulesReview", "selfsubjectrulesreviews")
        .cluster().review(),
    Builtin::new("authorization.k8s.io", "v1", "SubjectAccessReview", "subjectaccessreviews")
        .cluster().review(),
    Builtin::new("autoscaling", "v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers")
        .short(&["hpa"]).all().status(),
    Builtin::new("autoscaling", "v1", "HorizontalPodAutoscaler", "horizontalpodautoscalers")
        .short(&["hpa"]).all().status(),
    Builtin::new("batch", "v1", "CronJob", "cronjobs").short(&["cj"]).all().status().generation(),
    Builtin::new("batch", "v1", "Job", "jobs").all().status().generation()
        .fields(&["status.successful"]),
    Builtin::new("certificates.k8s.io", "v1", "CertificateSigningRequest", "certificatesigningrequests")
        .short(&["csr"]).cluster().names(NameRule::PathSegment).status()
        .fields(&["spec.signerName"]),
    Builtin::new("networking.k8s.io", "v1", "IngressClass", "ingressclasses").cluster()
        .generation(),
    Builtin::new("networking.k8s.io", "v1", "Ingress", "ingresses").short(&["ing"]).status()
        .generation(),
    Builtin::new("networking.k8s.io", "v1", "IPAddress", "ipaddresses").short(&["ip"]).cluster()
        .names(NameRule::PathSegment),
    Builtin::new("networking.k8s.io", "v1", "NetworkPolicy", "networkpolicies").short(&["netpol"])
        .generation(),
    Builtin::new("networking.k8s.io", "v1", "ServiceCIDR", "servicecidrs").cluster().status(),
    Builtin::new("policy", "v1", "PodDisruptionBudget", "poddisruptionbudgets").short(&["pdb"])
        .names(NameRule::PathSegment).status().generation().conditional_update(),
    Builtin::new("rbac.authorization.k8s.io", "v1", "ClusterRoleBinding", "clusterrolebindings")
        .cluster().names(NameRule::PathSegment).create_on_update(),
    Builtin::new("rbac.authorization.k8s.io", "v1", "ClusterRole", "clusterroles").cluster()
        .names(NameRule::PathSegment).create_on_update(),
    Builtin::new("rbac.authorization.k8s.io", "v1", "RoleBinding", "rolebindings")
        .names(NameRule::PathSegment).create_on_update(),
    Builtin::new("rbac.authorization.k8s.io", "v1", "Role", "roles").names(NameRule::PathSegment)
        .create_on_update(),
    Builtin::new("storage.k8s.io", "v1", "CSIDriver", "csidrivers").cluster().generation()
        .returns_deleted().conditional_update(),
    Builtin::new("storage.k8s.io", "v1", "CSINode", "csinodes").cluster().returns_deleted()
        .conditional_update(),
    Builtin::new("storage.k8s.io", "v1", "CSIStorageCapacity", "csistoragecapacities")
        .conditional_update(),
    Builtin::new("storage.k8s.io", "v1", "StorageClass", "storageclasses").short(&["sc"])
        .cluster().returns_deleted(),
    Builtin::new("storage.k8s.io", "v1", "VolumeAttachment", "volumeattachments").cluster()
        .status().returns_deleted().conditional_update(),
    Builtin::new("storage.k8s.io", "v1", "VolumeAttributesClass", "volumeattributesclasses")
        .short(&["vac"]).cluster().returns_deleted(),
    Builtin::new("admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies")
        .categories(&["api-extensions"]).cluster().generation().conditional_update(),
    Builtin::new("admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings")
        .categories(&["api-extensions"]).cluster().generation().conditional_update(),
    Builtin::new("admissionregistration.k8s.io", "v1", "MutatingWebhookConfiguration", "mutatingwebhookconfigurations")
        .categories(&["api-extensions"]).cluster().generation().conditional_update(),
    Builtin::new("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicy", "validatingadmissionpolicies")
        .categories(&["api-extensions"]).cluster().status().generation().conditional_update(),
    Builtin::new("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings")
        .categories(&["api-extensions"]).cluster().generation().conditional_update(),
    Builtin::new("admissionregistration.k8s.io", "v1", "ValidatingWebhookConfiguration", "validatingwebhookconfigurations")
        .categories(&["api-extensions"]).cluster().generation().conditional_update(),
    Builtin::new("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions")
        .short(&["crd", "crds"]).categories(&["api-extensions"]).cluster().status().generation()
        .conditional_update(),
    Builtin::new("scheduling.k8s.io", "v1", "PriorityClass", "priorityclasses").short(&["pc"])
        .cluster().generation(),
    Builtin::new("coordination.k8s.io", "v1", "Lease", "leases").conditional_update()
        .create_on_update(),
    Builtin::new("node.k8s.io", "v1", "RuntimeClass", "runtimeclasses").cluster()
        .conditional_update().create_on_update(),
    Builtin::new("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices").generation(),
    Builtin::new("resource.k8s.io", "v1", "DeviceClass", "deviceclasses").cluster().generation()
        .returns_deleted(),
    Builtin::new("resource.k8s.io", "v1", "ResourceClaim", "resourceclaims").status()
        .returns_deleted(),
    Builtin::new("resource.k8s.io", "v1", "ResourceClaimTemplate", "resourceclaimtemplates")
        .returns_deleted(),
    Builtin::new("resource.k8s.io", "v1", "ResourceSlice", "resourceslices").cluster()
        .generation().returns_deleted().fields(&["spec.nodeName", "spec.driver"]),
    Builtin::new("flowcontrol.apiserver.k8s.io", "v1", "FlowSchema", "flowschemas").cluster()
        .status().generation(),
    Builtin::new("flowcontrol.apiserver.k8s.io", "v1", "PriorityLevelConfiguration", "prioritylevelconfigurations")
        .cluster().status().generation(),
];
