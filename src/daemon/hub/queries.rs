//! What the hub's API needs for live queries: their kind, and admission of the user that they name.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use muster_apiserver::AuditPolicy;
use muster_query::fleet_query::{GROUP, PLURAL};
use muster_workclient::api_text;
use serde_json::json;
use tracing::info;

use crate::daemon::policies;

/// The CRD, and then the admission policy.
pub(super) const API: &str =
    include_str!("../../../deploy/kustomize/components/hub-queries/api.yaml");

pub(super) fn definition() -> CustomResourceDefinition {
    let first = API.split("\n---\n").next().unwrap_or_default();
    serde_saphyr::from_str(first).expect("the file begins with a CRD")
}

/// Returns the default audit policy: the metadata of each request, and what each query asks.
pub(super) fn audit_policy() -> AuditPolicy {
    let policy = json!({"rules": [
        {"level": "Request", "verbs": ["create"], "resources": [{"group": GROUP, "resources": [PLURAL]}]},
        {"level": "Metadata"}]});
    AuditPolicy::parse(&policy.to_string()).expect("the policy is valid")
}

/// Creates what Kubernetes lacks, if the hub may. Otherwise an administrator applies the file.
pub(super) async fn install(client: Client) {
    if let Err(error) = policies::create_missing(&client, API).await {
        let error = api_text::text(&error);
        info!(
            error,
            "did not install deploy/kustomize/components/hub-queries/api.yaml"
        );
    }
}
