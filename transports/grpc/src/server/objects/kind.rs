//! The kinds that OCM's registration agent exchanges with its hub.

use kube::api::ApiResource;
use muster_cloudevents::DataType;

/// How an object names its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Name,
    Label,
    Namespace,
}

#[derive(Debug)]
pub(in crate::server) struct Kind {
    pub(in crate::server) group: &'static str,
    version: &'static str,
    pub(super) name: &'static str,
    pub(in crate::server) plural: &'static str,
    /// The status subresource, if agents write it.
    pub(in crate::server) status: Option<&'static str>,
    pub(super) scope: Scope,
}

pub(super) const REQUEST: &str = "CertificateSigningRequest";
pub(super) const EVENT: &str = "Event";
pub(super) const LEASE: &str = "Lease";
pub(super) const ADD_ON: &str = "ManagedClusterAddOn";

const fn add_on(version: &'static str) -> Kind {
    Kind {
        group: "addon.open-cluster-management.io",
        version,
        name: ADD_ON,
        plural: "managedclusteraddons",
        status: Some("managedclusteraddons/status"),
        scope: Scope::Namespace,
    }
}

const KINDS: &[Kind] = &[
    Kind {
        group: "cluster.open-cluster-management.io",
        version: "v1",
        name: "ManagedCluster",
        plural: "managedclusters",
        status: Some("managedclusters/status"),
        scope: Scope::Name,
    },
    Kind {
        group: "certificates.k8s.io",
        version: "v1",
        name: REQUEST,
        plural: "certificatesigningrequests",
        status: None,
        scope: Scope::Label,
    },
    Kind {
        group: "coordination.k8s.io",
        version: "v1",
        name: LEASE,
        plural: "leases",
        status: None,
        scope: Scope::Namespace,
    },
    Kind {
        group: "events.k8s.io",
        version: "v1",
        name: EVENT,
        plural: "events",
        status: None,
        scope: Scope::Namespace,
    },
    add_on("v1alpha1"),
    add_on("v1beta1"),
];

impl Kind {
    pub(in crate::server) fn of(data_type: &DataType) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.data_type() == *data_type)
    }

    pub(super) fn data_type(&self) -> DataType {
        DataType::new(self.group, self.version, self.plural)
    }

    pub(super) fn resource(&self) -> ApiResource {
        ApiResource {
            group: self.group.to_owned(),
            version: self.version.to_owned(),
            api_version: format!("{}/{}", self.group, self.version),
            kind: self.name.to_owned(),
            plural: self.plural.to_owned(),
        }
    }
}
