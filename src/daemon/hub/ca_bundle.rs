//! Publishes the hub's CAs, so that agents follow a rotation.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use muster_contract::objects::{CA_CONFIG_MAP, CA_KEY, CA_NAMESPACE};
use muster_membership::create_if_absent;
use muster_pki::Certificate;
use muster_registration::rbac;
use serde_json::json;

/// Does nothing on a hub that has never begun a rotation.
pub(super) async fn publish(client: Client, bundle: String) -> kube::Result<()> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), CA_NAMESPACE);
    let is_rotating = Certificate::parse_all(bundle.as_bytes()).is_ok_and(|all| all.len() > 1);
    if !is_rotating && maps.get_opt(CA_CONFIG_MAP).await?.is_none() {
        return Ok(());
    }
    let (role, binding) = rbac::ca_reader();
    create_if_absent(&Api::namespaced(client.clone(), CA_NAMESPACE), &role).await?;
    create_if_absent(&Api::namespaced(client, CA_NAMESPACE), &binding).await?;
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CA_CONFIG_MAP}, "data": {CA_KEY: bundle}});
    let params = PatchParams::apply("muster").force();
    maps.patch(CA_CONFIG_MAP, &params, &Patch::Apply(map))
        .await
        .map(drop)
}
