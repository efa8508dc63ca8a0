//! What the embedded hub checks of a ManagedCluster beyond its admission policies.

use std::sync::{Arc, OnceLock, Weak};

use k8s_openapi::api::core::v1::Namespace;
use muster_api::constants::MAINTENANCE_WINDOW_ANNOTATION;
use muster_apiserver::{Admission, AdmissionRequest, Denial, Forbidden, Mirror, Operation};
use muster_fleet::rollout::Maintenance;
use muster_registration::rbac::CLUSTER_GROUP;
use serde_json::Value;

/// Refuses the clusters and the maintenance windows that could not work.
#[derive(Debug)]
pub(super) struct ClusterAdmission {
    /// Weak, because a mirror holds the server, which holds this hook.
    namespaces: OnceLock<Weak<Mirror>>,
    /// Whether the hub would forget a cluster that joins.
    is_in_memory: bool,
}

impl ClusterAdmission {
    pub(super) const fn new(is_in_memory: bool) -> Self {
        Self {
            namespaces: OnceLock::new(),
            is_in_memory,
        }
    }

    /// Provides the namespaces of the server that runs this hook.
    pub(super) fn attach(&self, namespaces: &Arc<Mirror>) {
        self.namespaces.get_or_init(|| Arc::downgrade(namespaces));
    }

    fn is_terminating(&self, namespace: &str) -> bool {
        let found = self
            .namespaces
            .get()
            .and_then(|all| all.upgrade()?.get::<Namespace>("", namespace));
        found.is_some_and(|found| found.metadata.deletion_timestamp.is_some())
    }
}

impl Admission for ClusterAdmission {
    fn name(&self) -> &'static str {
        "managedclustervalidators.admission.cluster.open-cluster-management.io"
    }

    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
        let is_write = matches!(request.operation, Operation::Create | Operation::Update);
        if is_write && self.is_in_memory && request.resource == "certificatesigningrequests" {
            let why =
                "no cluster can join a hub that keeps its objects in memory; set hub.data_dir";
            return Err(Forbidden(why.to_owned()).into());
        }
        if !is_write
            || (request.group, request.resource, request.subresource)
                != (CLUSTER_GROUP, "managedclusters", None)
        {
            return Ok(());
        }
        let (new, old) = (request.object, request.old.unwrap_or(&Value::Null));
        let is_accepted = |cluster: &Value| cluster["spec"]["hubAcceptsClient"] == true;
        let accepts = is_accepted(new) && !is_accepted(old);
        if accepts && self.is_terminating(request.name) {
            let name = request.name;
            return Err(Forbidden(format!("cluster namespace {name:?} is terminating")).into());
        }
        check_windows(old, new)
    }

    fn needs_unchanged_fields(&self) -> bool {
        false
    }

    fn reviews_status(&self) -> bool {
        false
    }
}

/// Rejects invalid maintenance windows, which would hold back every change. Only a change is checked,
/// so that a cluster which has some remains writable.
fn check_windows(old: &Value, new: &Value) -> Result<(), Denial> {
    let [old, text] =
        [old, new].map(|it| it["metadata"]["annotations"][MAINTENANCE_WINDOW_ANNOTATION].as_str());
    let windows = text.filter(|_| text != old).map(Maintenance::read);
    let Some(error) = windows.as_ref().and_then(Maintenance::error) else {
        return Ok(());
    };
    let name = new["metadata"]["name"].as_str().unwrap_or_default();
    Err(Forbidden(format!("cluster {name}: {error}")).into())
}
