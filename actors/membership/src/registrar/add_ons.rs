//! The ManagedClusterAddOns of a cluster, on a hub where OCM's add-on manager has installed them.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::Condition;
use muster_contract::conditions::set;
use muster_kubeclient::list_each;
use muster_registration::rbac::ADDON_GROUP;
use serde::Deserialize;
use serde_json::json;

use crate::objects::unless_absent;

pub(super) fn api(client: &Client, cluster: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk(ADDON_GROUP, "v1beta1", "ManagedClusterAddOn");
    Api::namespaced_with(client.clone(), cluster, &ApiResource::from_gvk(&kind))
}

/// Copies the condition of a silent cluster to its add-ons, because its agent reports their health.
pub(super) async fn mark_unknown(
    api: &Api<DynamicObject>,
    unknown: &Condition,
) -> kube::Result<()> {
    let unknown = Condition {
        type_: "Available".to_owned(),
        ..unknown.clone()
    };
    let mut patches = Vec::new();
    let listed = list_each(api, &ListParams::default(), |add_on| {
        let stored = Vec::<Condition>::deserialize(&add_on.data["status"]["conditions"]);
        let mut conditions = stored.unwrap_or_default();
        if set(&mut conditions, unknown.clone()) {
            let patch = json!({
                "metadata": {"resourceVersion": add_on.resource_version()},
                "status": {"conditions": conditions}});
            patches.push((add_on.name_any(), Patch::Merge(patch)));
        }
    })
    .await;
    unless_absent(listed)?;
    for (name, patch) in patches {
        api.patch_status(&name, &PatchParams::default(), &patch)
            .await?;
    }
    Ok(())
}
