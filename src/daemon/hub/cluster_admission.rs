//! Admission control for ManagedClusters, equivalent to OCM's validating webhook.

use std::sync::{Arc, OnceLock, Weak};

use k8s_openapi::api::core::v1::Namespace;
use muster_api::constants::MAINTENANCE_WINDOW_ANNOTATION;
use muster_apiserver::{Admission, AdmissionRequest, Denial, Forbidden, Mirror, Operation};
use muster_fleet::cluster_sets::{CLUSTER_SET_LABEL, DEFAULT};
use muster_fleet::rollout::Maintenance;
use muster_registration::names::cluster_of;
use muster_registration::own_edits;
use muster_registration::rbac::{CLUSTER_GROUP, REGISTER_GROUP};
use serde_json::Value;

use super::team_admission::may;

/// Keeps tokens and agents, which may write their ManagedCluster, from accepting it, moving it to
/// another cluster set, or changing what else decides its works.
#[derive(Debug)]
pub(super) struct ClusterAdmission {
    /// Weak, because a mirror holds the server, which holds this hook.
    namespaces: OnceLock<Weak<Mirror>>,
    reserved_labels: Vec<String>,
    /// Whether the hub would forget a cluster that joins.
    is_in_memory: bool,
}

impl ClusterAdmission {
    pub(super) const fn new(reserved_labels: Vec<String>, is_in_memory: bool) -> Self {
        Self {
            namespaces: OnceLock::new(),
            reserved_labels,
            is_in_memory,
        }
    }

    /// Returns a field that the user must leave to administrators.
    fn forbidden_field(&self, request: &AdmissionRequest<'_>) -> Option<String> {
        let (new, reserved) = (request.object, &self.reserved_labels);
        let Some(old) = request.old else {
            let key = own_edits::reserved_label(new, reserved)?;
            return (!may_accept(request)).then(|| format!("the label {key}"));
        };
        cluster_of(&request.user.username)?;
        own_edits::forbidden_field(old, new, reserved)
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
        let user = &request.user.username;
        let is_accepted = |cluster: &Value| cluster["spec"]["hubAcceptsClient"] == true;
        let accepts = is_accepted(new) && !is_accepted(old);
        if accepts && self.is_terminating(request.name) {
            let name = request.name;
            return Err(Forbidden(format!("cluster namespace {name:?} is terminating")).into());
        }
        if accepts && !may_accept(request) {
            return Err(Forbidden(format!(
                "user {user:?} cannot update the HubAcceptsClient field"
            ))
            .into());
        }
        let sets = [old, new].map(|cluster| {
            let named = cluster["metadata"]["labels"][CLUSTER_SET_LABEL].as_str();
            (!cluster.is_null()).then(|| named.filter(|name| !name.is_empty()).unwrap_or(DEFAULT))
        });
        for set in sets.into_iter().flatten().filter(|_| sets[0] != sets[1]) {
            if !may(
                request,
                "create",
                (CLUSTER_GROUP, "managedclustersets/join"),
                None,
                set,
            ) {
                return Err(Forbidden(format!(
                    "user {user:?} cannot move a cluster into or out of cluster set {set:?}"
                ))
                .into());
            }
        }
        match self.forbidden_field(request) {
            Some(field) => Err(Forbidden(format!("user {user:?} cannot change {field}")).into()),
            None => check_windows(old, new),
        }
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

fn may_accept(request: &AdmissionRequest<'_>) -> bool {
    may(
        request,
        "update",
        (REGISTER_GROUP, "managedclusters/accept"),
        None,
        request.name,
    )
}
