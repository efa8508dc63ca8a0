//! The columns of built-in types, as kube-apiserver prints them.

use jiff::Timestamp;
use muster_apimachinery::labels::selector_text;
use serde_json::{Value, json};

use super::cells::{self, NONE, UNSET, join, or, plain};
use crate::model::object::Json;
use Cell::{Age, Count, Each, Flag, Number, Or, Ratio, Selector, Text, With};

/// How a cell is computed. The first argument is the path of its value.
pub(super) enum Cell {
    Text(&'static str),
    /// The value as text, or a placeholder.
    Or(&'static str, &'static str),
    Number(&'static str),
    Flag(&'static str),
    /// The length of a list.
    Count(&'static str),
    /// Two numbers, such as `1/3`.
    Ratio(&'static str, &'static str),
    /// One field of each item in a list.
    Each(&'static str, &'static str),
    Selector(&'static str),
    /// The time since a timestamp, or a placeholder.
    Age(&'static str, &'static str),
    With(fn(&Value) -> Value),
}

impl Cell {
    pub(super) fn of(&self, o: &Value, now: Timestamp) -> Value {
        match *self {
            Text(path) => o.at(path).text().into(),
            Or(path, placeholder) => or(plain(o.at(path)), placeholder),
            Number(path) => o.at(path).integer().into(),
            Flag(path) => (o.at(path) == true).into(),
            Count(path) => o.at(path).items().len().into(),
            Ratio(a, b) => format!("{}/{}", o.at(a).integer(), o.at(b).integer()).into(),
            Each(path, field) => join(o.at(path), |item| plain(&item[field])).into(),
            Selector(path) => or(selector_text(o.at(path)), NONE),
            Age(path, placeholder) => {
                cells::since(o.at(path), now).unwrap_or_else(|| json!(placeholder))
            }
            With(cell) => cell(o),
        }
    }
}

/// A heading and its cell. A leading `*` means `-o wide` only; `:integer` gives the column a type.
pub(super) type Column = (&'static str, Cell);

pub(super) const NAME: Column = ("Name", Text("metadata.name"));
const AGE: Column = ("Age", Age("metadata.creationTimestamp", "<unknown>"));
const CONTAINERS: Column = ("*Containers", Each("spec.template.spec.containers", "name"));
const IMAGES: Column = ("*Images", Each("spec.template.spec.containers", "image"));
const SELECTOR: Column = ("*Selector", Selector("spec.selector"));
const READY: Column = ("Ready", Ratio("status.readyReplicas", "spec.replicas"));
const PHASE: Column = ("Status", With(cells::volume_phase));
const CLASS: Column = ("StorageClass", Text("spec.storageClassName"));
const ATTRIBUTES: Column = (
    "VolumeAttributesClass",
    Or("spec.volumeAttributesClassName", UNSET),
);
const MODE: Column = ("*VolumeMode", Or("spec.volumeMode", UNSET));
const PARAM_KIND: Column = (
    "ParamKind",
    With(|o| cells::path(o.at("spec.paramKind"), &["apiVersion", "kind"], UNSET)),
);

/// Returns the columns of a kind. They read objects in the storage version.
#[allow(clippy::too_many_lines, reason = "a table")]
#[rustfmt::skip]
pub(super) fn columns(kind: &str) -> &'static [Column] {
    match kind {
        "ConfigMap" => &[NAME, ("Data", With(cells::data_keys)), AGE],
        "Secret" => &[NAME, ("Type", Text("type")), ("Data", With(cells::data_keys)), AGE],
        "Namespace" => &[NAME, ("Status", Text("status.phase")), AGE],
        "ServiceAccount" | "DeviceClass" | "ResourceClaimTemplate" => &[NAME, AGE],
        "Endpoints" => &[NAME, ("Endpoints", With(cells::endpoints)), AGE],
        "Service" => &[
            NAME, ("Type", Text("spec.type")), ("Cluster-IP", Or("spec.clusterIP", NONE)),
            ("External-IP", With(cells::external_ips)), ("Port(s)", With(cells::service_ports)),
            AGE, SELECTOR,
        ],
        "Pod" => &[
            NAME, ("Ready", With(cells::pod_ready)), ("Status", With(cells::pod_status)),
            ("Restarts", With(cells::pod_restarts)), AGE, ("*IP", Or("status.podIP", NONE)),
            ("*Node", Or("spec.nodeName", NONE)),
            ("*Nominated Node", Or("status.nominatedNodeName", NONE)),
            ("*Readiness Gates", With(cells::readiness_gates)),
        ],
        "PodTemplate" => &[
            NAME, ("Containers", Each("template.spec.containers", "name")),
            ("Images", Each("template.spec.containers", "image")),
            ("Pod Labels", Selector("template.metadata.labels")),
        ],
        "Node" => &[
            NAME, ("Status", With(cells::node_status)), ("Roles", With(cells::node_roles)), AGE,
            ("Version", Text("status.nodeInfo.kubeletVersion")),
            ("*Internal-IP", With(|o| cells::node_address(o, "InternalIP"))),
            ("*External-IP", With(|o| cells::node_address(o, "ExternalIP"))),
            ("*OS-Image", Or("status.nodeInfo.osImage", "<unknown>")),
            ("*Kernel-Version", Or("status.nodeInfo.kernelVersion", "<unknown>")),
            ("*Container-Runtime", Or("status.nodeInfo.containerRuntimeVersion", "<unknown>")),
        ],
        "Event" => &[
            ("Last Seen", With(|o| cells::event_age(o, true))), ("Type", Text("type")),
            ("Reason", Text("reason")), ("Object", With(cells::event_object)),
            ("*Subobject", Text("involvedObject.fieldPath")),
            ("*Source", With(cells::event_source)),
            ("Message", With(|o| o["message"].text().trim().into())),
            ("*First Seen", With(|o| cells::event_age(o, false))),
            ("*Count", With(|o| o.get("series").unwrap_or(o)["count"].integer().max(1).into())),
            ("*Name", Text("metadata.name")),
        ],
        "PersistentVolume" => &[
            NAME, ("Capacity", Text("spec.capacity.storage")),
            ("Access Modes", With(|o| cells::access_modes(&o["spec"]))),
            ("Reclaim Policy", Text("spec.persistentVolumeReclaimPolicy")), PHASE,
            ("Claim", With(|o| cells::path(o.at("spec.claimRef"), &["namespace", "name"], ""))),
            CLASS, ATTRIBUTES, ("Reason", Text("status.reason")), AGE, MODE,
        ],
        "PersistentVolumeClaim" => &[
            NAME, PHASE, ("Volume", Text("spec.volumeName")),
            ("Capacity", Text("status.capacity.storage")),
            ("Access Modes", With(|o| cells::access_modes(&o["status"]))), CLASS, ATTRIBUTES, AGE,
            MODE,
        ],
        "ResourceQuota" => &[
            NAME, ("Request", With(|o| cells::quota(o, false))),
            ("Limit", With(|o| cells::quota(o, true))), AGE,
        ],
        "Deployment" => &[
            NAME, READY, ("Up-to-date", Number("status.updatedReplicas")),
            ("Available", Number("status.availableReplicas")), AGE, CONTAINERS, IMAGES, SELECTOR,
        ],
        "StatefulSet" => &[NAME, READY, AGE, CONTAINERS, IMAGES],
        "ReplicaSet" | "ReplicationController" => &[
            NAME, ("Desired:integer", Number("spec.replicas")),
            ("Current:integer", Number("status.replicas")),
            ("Ready:integer", Number("status.readyReplicas")), AGE, CONTAINERS, IMAGES, SELECTOR,
        ],
        "DaemonSet" => &[
            NAME, ("Desired:integer", Number("status.desiredNumberScheduled")),
            ("Current:integer", Number("status.currentNumberScheduled")),
            ("Ready:integer", Number("status.numberReady")),
            ("Up-to-date:integer", Number("status.updatedNumberScheduled")),
            ("Available:integer", Number("status.numberAvailable")),
            ("Node Selector", Selector("spec.template.spec.nodeSelector")), AGE, CONTAINERS, IMAGES,
            SELECTOR,
        ],
        "ControllerRevision" => &[
            NAME, ("Controller", With(cells::controller)), ("Revision", Number("revision")), AGE,
        ],
        "Job" => &[
            NAME, ("Status", With(cells::job_status)),
            ("Completions", With(cells::job_completions)), ("Duration", With(cells::job_duration)),
            AGE, CONTAINERS, IMAGES, SELECTOR,
        ],
        "CronJob" => &[
            NAME, ("Schedule", Text("spec.schedule")), ("Timezone", Or("spec.timeZone", NONE)),
            ("Suspend:boolean", With(cells::suspended)), ("Active:integer", Count("status.active")),
            ("Last Schedule", Age("status.lastScheduleTime", NONE)), AGE,
            ("*Containers", Each("spec.jobTemplate.spec.template.spec.containers", "name")),
            ("*Images", Each("spec.jobTemplate.spec.template.spec.containers", "image")),
            ("*Selector", Selector("spec.jobTemplate.spec.selector")),
        ],
        "HorizontalPodAutoscaler" => &[
            NAME,
            ("Reference", With(|o| cells::path(o.at("spec.scaleTargetRef"), &["kind", "name"], ""))),
            ("Targets", With(cells::autoscaler_targets)),
            ("MinPods", Or("spec.minReplicas", UNSET)), ("MaxPods", Number("spec.maxReplicas")),
            ("Replicas", Number("status.currentReplicas")), AGE,
        ],
        "PodDisruptionBudget" => &[
            NAME, ("Min Available", Or("spec.minAvailable", "N/A")),
            ("Max Unavailable", Or("spec.maxUnavailable", "N/A")),
            ("Allowed Disruptions:integer", Number("status.disruptionsAllowed")), AGE,
        ],
        "Ingress" => &[
            NAME, ("Class", Or("spec.ingressClassName", NONE)),
            ("Hosts", With(|o| or(join(o.at("spec.rules"), |rule| plain(&rule["host"])), "*"))),
            ("Address", With(|o| cells::load_balancers(o).into())),
            ("Ports", With(|o| json!(if o.at("spec.tls").is_null() { "80" } else { "80, 443" }))),
            AGE,
        ],
        "IngressClass" => &[
            NAME, ("Controller", Text("spec.controller")),
            ("Parameters", With(|o| cells::reference(o.at("spec.parameters"), "kind", "apiGroup"))),
            AGE,
        ],
        "NetworkPolicy" => &[NAME, ("Pod-Selector", Selector("spec.podSelector")), AGE],
        "IPAddress" => &[
            NAME,
            ("ParentRef", With(|o| cells::reference(o.at("spec.parentRef"), "resource", "group"))),
        ],
        "ServiceCIDR" => &[NAME, ("CIDRs", Or("spec.cidrs", "")), AGE],
        "EndpointSlice" => &[
            NAME, ("AddressType", Text("addressType")),
            ("Ports", With(|o| or(join(&o["ports"], |port| plain(&port["port"])), UNSET))),
            ("Endpoints", With(|o| or(join(&o["endpoints"], |e| plain(&e["addresses"])), UNSET))),
            AGE,
        ],
        "RoleBinding" | "ClusterRoleBinding" => &[
            NAME, ("Role", With(|o| cells::path(&o["roleRef"], &["kind", "name"], ""))), AGE,
            ("*Users", With(|o| cells::subjects(o, "User"))),
            ("*Groups", With(|o| cells::subjects(o, "Group"))),
            ("*ServiceAccounts", With(|o| cells::subjects(o, "ServiceAccount"))),
        ],
        "CertificateSigningRequest" => &[
            NAME, AGE, ("SignerName", Text("spec.signerName")),
            ("Requestor", Text("spec.username")),
            ("RequestedDuration", With(cells::requested_duration)),
            ("Condition", With(cells::certificate_state)),
        ],
        "Lease" => &[NAME, ("Holder", Text("spec.holderIdentity")), AGE],
        "StorageClass" => &[
            NAME, ("Provisioner", Text("provisioner")), ("ReclaimPolicy", Text("reclaimPolicy")),
            ("VolumeBindingMode", Text("volumeBindingMode")),
            ("AllowVolumeExpansion", Flag("allowVolumeExpansion")), AGE,
        ],
        "VolumeAttributesClass" => &[NAME, ("DriverName", Text("driverName")), AGE],
        "VolumeAttachment" => &[
            NAME, ("Attacher", Text("spec.attacher")),
            ("PV", Text("spec.source.persistentVolumeName")), ("Node", Text("spec.nodeName")),
            ("Attached:boolean", Flag("status.attached")), AGE,
        ],
        "CSINode" => &[NAME, ("Drivers:integer", Count("spec.drivers")), AGE],
        "CSIDriver" => &[
            NAME, ("AttachRequired:boolean", Flag("spec.attachRequired")),
            ("PodInfoOnMount:boolean", Flag("spec.podInfoOnMount")),
            ("StorageCapacity:boolean", Flag("spec.storageCapacity")),
            ("TokenRequests", With(cells::token_audiences)),
            ("RequiresRepublish:boolean", Flag("spec.requiresRepublish")),
            ("Modes", Or("spec.volumeLifecycleModes", NONE)), AGE,
        ],
        "PriorityClass" => &[
            NAME, ("Value:integer", Number("value")),
            ("Global-Default:boolean", Flag("globalDefault")), AGE,
            ("PreemptionPolicy", Text("preemptionPolicy")),
        ],
        "RuntimeClass" => &[NAME, ("Handler", Text("handler")), AGE],
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => &[
            NAME, ("Webhooks:integer", Count("webhooks")), AGE,
        ],
        "ValidatingAdmissionPolicy" => &[
            NAME, ("Validations:integer", Count("spec.validations")), PARAM_KIND, AGE,
        ],
        "MutatingAdmissionPolicy" => &[
            NAME, ("Mutations:integer", Count("spec.mutations")), PARAM_KIND, AGE,
        ],
        "ValidatingAdmissionPolicyBinding" | "MutatingAdmissionPolicyBinding" => &[
            NAME, ("PolicyName", Text("spec.policyName")),
            ("ParamRef", With(|o| cells::path(o.at("spec.paramRef"), &["namespace", "name"], UNSET))),
            AGE,
        ],
        "APIService" => &[
            NAME,
            ("Service", With(|o| cells::path(o.at("spec.service"), &["namespace", "name"], "Local"))),
            ("Available", With(|o| or(cells::condition(o, "Available").into(), "Unknown"))), AGE,
        ],
        "FlowSchema" => &[
            NAME, ("PriorityLevel", Text("spec.priorityLevelConfiguration.name")),
            ("MatchingPrecedence", Number("spec.matchingPrecedence")),
            ("DistinguisherMethod", Or("spec.distinguisherMethod.type", NONE)), AGE,
            ("MissingPL", With(|o| or(cells::condition(o, "Dangling").into(), "?"))),
        ],
        "PriorityLevelConfiguration" => &[
            NAME, ("Type", Text("spec.type")),
            ("NominalConcurrencyShares", Number("spec.limited.nominalConcurrencyShares")),
            ("Queues", Number("spec.limited.limitResponse.queuing.queues")),
            ("HandSize", Number("spec.limited.limitResponse.queuing.handSize")),
            ("QueueLengthLimit", Number("spec.limited.limitResponse.queuing.queueLengthLimit")),
            AGE,
        ],
        "ResourceClaim" => &[NAME, ("State", With(cells::claim_state)), AGE],
        "ResourceSlice" => &[
            NAME, ("Node", Text("spec.nodeName")), ("Driver", Text("spec.driver")),
            ("Pool", Text("spec.pool.name")), AGE,
        ],
        _ => &[NAME, ("Created At:date", Text("metadata.creationTimestamp"))],
    }
}
