//! Admission control for ManagedClusters, equivalent to OCM's validating webhook.

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReviewSpec};
use muster_apiserver::{Admission, AdmissionRequest, Denial, Forbidden, Operation};
use muster_core::placement::CLUSTER_SET_LABEL;
use muster_registration::rbac::{CLUSTER_GROUP, REGISTER_GROUP};
use serde_json::Value;

/// Keeps tokens and agents, which may write their ManagedCluster, from accepting it or moving it to
/// another cluster set.
#[derive(Debug)]
pub(super) struct ClusterAdmission;

impl Admission for ClusterAdmission {
    fn name(&self) -> &'static str {
        "managedclustervalidators.admission.cluster.open-cluster-management.io"
    }

    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
        let is_write = matches!(request.operation, Operation::Create | Operation::Update);
        if !is_write
            || (request.group, request.resource, request.subresource)
                != (CLUSTER_GROUP, "managedclusters", None)
        {
            return Ok(());
        }
        let (new, old) = (request.object, request.old.unwrap_or(&Value::Null));
        let user = &request.user.username;
        let is_accepted = |cluster: &Value| cluster["spec"]["hubAcceptsClient"] == true;
        if is_accepted(new)
            && !is_accepted(old)
            && !may(
                request,
                "update",
                REGISTER_GROUP,
                ("managedclusters", "accept"),
                request.name,
            )
        {
            return Err(Forbidden(format!(
                "user {user:?} cannot update the HubAcceptsClient field"
            ))
            .into());
        }
        let sets = [old, new].map(|cluster| {
            cluster["metadata"]["labels"][CLUSTER_SET_LABEL]
                .as_str()
                .unwrap_or_default()
        });
        for set in sets
            .into_iter()
            .filter(|set| sets[0] != sets[1] && !set.is_empty())
        {
            if !may(
                request,
                "create",
                CLUSTER_GROUP,
                ("managedclustersets", "join"),
                set,
            ) {
                return Err(Forbidden(format!(
                    "user {user:?} cannot move a cluster into or out of cluster set {set:?}"
                ))
                .into());
            }
        }
        Ok(())
    }

    fn needs_unchanged_fields(&self) -> bool {
        false
    }
}

fn may(
    request: &AdmissionRequest<'_>,
    verb: &str,
    group: &str,
    (resource, subresource): (&str, &str),
    name: &str,
) -> bool {
    let review = SubjectAccessReviewSpec {
        user: Some(request.user.username.clone()),
        groups: Some(request.user.groups.clone()),
        resource_attributes: Some(ResourceAttributes {
            verb: Some(verb.to_owned()),
            group: Some(group.to_owned()),
            resource: Some(resource.to_owned()),
            subresource: Some(subresource.to_owned()),
            name: Some(name.to_owned()),
            ..ResourceAttributes::default()
        }),
        ..SubjectAccessReviewSpec::default()
    };
    request.authorizer.review(&review).allowed
}
