//! Stops a hub, and removes its objects in a way that no agent takes for an order to delete.

use crate::cli::client::orphan::{GoneArgs, Orphaning, Unconfirmed};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::api::DynamicObject;
use muster_api::constants::{
    MANAGED_CLUSTER_FINALIZER, MANIFEST_WORK_FINALIZER, MANIFEST_WORK_REPLICA_SET_FINALIZER,
    PART_OF_LABEL, PAUSED_ANNOTATION, WORK_GROUP_NAME,
};
use muster_contract::lease;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_registration::rbac::{self, CLUSTER_GROUP, WORK_BINDING_FINALIZER};
use muster_registration::{names, token};
use serde_json::{from_value, json};

use super::installation::Installation;
use super::remover::{CRDS, LEASES, RBAC, Remover, Result, SECRETS, Type, place};

const WORKS: Type<'_> = [WORK_GROUP_NAME, "v1", "manifestworks"];
const SETS: Type<'_> = [WORK_GROUP_NAME, "v1alpha1", "manifestworkreplicasets"];
const CLUSTERS: Type<'_> = [CLUSTER_GROUP, "v1", "managedclusters"];
const HUB_LEASE: &str = "work-manager-lock";
/// An agent with a heartbeat this recent still runs.
const ALIVE: SignedDuration = SignedDuration::from_secs(30);

fn crd_of([group, _, resource]: Type<'_>) -> String {
    format!("{resource}.{group}")
}

pub(super) async fn uninstall(remover: &Remover, gone: &GoneArgs) -> Result<Unconfirmed> {
    let mut unconfirmed = Unconfirmed::default();
    let installation = Installation::find(remover, "hub").await?;
    let is_ocm =
        remover.is_foreign(&crd_of(CLUSTERS)).await? || remover.is_foreign(&crd_of(WORKS)).await?;
    if is_ocm {
        print_line("keep the clusters, sets and works, whose CRDs muster did not install")?;
        installation.stop().await?;
    } else {
        refuse_with_agents(remover).await?;
        // Over MQTT and gRPC, agents answer through the hub.
        unconfirmed = orphan_works(remover, gone).await?;
        installation.stop().await?;
        if remover.acts {
            // Another client may have written works while the hub was stopping.
            unconfirmed.extend(orphan_works(remover, gone).await?);
        }
        remove_fleet(remover).await?;
        // Without this CRD the cluster is no hub, so objects with OCM's labels are someone else's.
        if remover.get(CRDS, ["", &crd_of(CLUSTERS)]).await?.is_some() {
            remove_access(remover).await?;
        }
        for crd in [muster_api::crds::hub(), muster_api::crds::cluster_sets()].concat() {
            remover.delete_crd(&crd.name_any()).await?;
        }
    }
    remover
        .delete(CRDS, ["", "fleetqueries.muster.dev"])
        .await?;
    for policy in [
        "approvals",
        "bindings",
        "cluster-writes",
        "clusters",
        "gated-deletions",
        "gated-placements",
        "history",
        "previews",
        "queries",
        "sets",
        "snapshots",
    ] {
        remover.delete_policy(&format!("muster-{policy}")).await?;
    }
    installation.remove(&[(LEASES, HUB_LEASE)]).await?;
    Ok(unconfirmed)
}

async fn refuse_with_agents(remover: &Remover) -> Result {
    let is_alive = |it: &&DynamicObject| {
        let renewed = it.data["spec"]["renewTime"]
            .as_str()
            .and_then(|it| it.parse().ok());
        it.annotations().contains_key(lease::AGENT_VERSION)
            && renewed > Some(Timestamp::now() - ALIVE)
    };
    let leases = remover.list(LEASES, "", names::SELECTOR).await?;
    leases.iter().find(is_alive).map_or(Ok(()), |it| {
        Err(CommandError::Refused(format!(
            "the agent of cluster {} has run in the last {ALIVE:#}; uninstall the agents first",
            place(it)[0]
        )))
    })
}

/// Works go first, so that a hub that runs outside the cluster has none to delete with their sets.
async fn orphan_works(remover: &Remover, gone: &GoneArgs) -> Result<Unconfirmed> {
    // The pause keeps the hub from restoring them.
    let pause = json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}});
    for it in remover.list(SETS, "", "").await? {
        remover.edit(SETS, place(&it), |_| pause.clone()).await?;
    }
    if remover.get(CRDS, ["", &crd_of(WORKS)]).await?.is_none() {
        return Ok(Unconfirmed::default());
    }
    if !remover.acts {
        print_line("wait until each agent has confirmed that the objects of its works stay")?;
        return Ok(Unconfirmed::default());
    }
    let orphaning = Orphaning {
        client: &remover.client,
        cluster: None,
        labels: None,
        cause: "HubUninstalled",
        gone,
        timeout: remover.timeout,
    };
    orphaning
        .run("the sets are paused, and the hub is not uninstalled")
        .await
}

async fn remove_fleet(remover: &Remover) -> Result {
    for (type_, finalizer) in [
        (WORKS, MANIFEST_WORK_FINALIZER),
        (SETS, MANIFEST_WORK_REPLICA_SET_FINALIZER),
        (CLUSTERS, MANAGED_CLUSTER_FINALIZER),
    ] {
        for it in remover.list(type_, "", "").await? {
            remover.unblock(type_, place(&it), finalizer).await?;
            remover.delete(type_, place(&it)).await?;
            remover.await_end(type_, &it).await?;
        }
    }
    for type_ in [SECRETS, ["apps", "v1", "controllerrevisions"]] {
        remover.delete_all(type_, PART_OF_LABEL).await?;
    }
    Ok(())
}

/// Removes the rights of agents, and the means to join.
async fn remove_access(remover: &Remover) -> Result {
    let [cluster_bindings, cluster_roles, bindings, _] = RBAC;
    for it in remover.list(bindings, "", names::SELECTOR).await? {
        remover
            .unblock(bindings, place(&it), WORK_BINDING_FINALIZER)
            .await?;
    }
    let requests = ["certificates.k8s.io", "v1", "certificatesigningrequests"];
    for type_ in RBAC.into_iter().chain([LEASES, requests]) {
        remover.delete_all(type_, names::SELECTOR).await?;
    }
    let (role, binding) = rbac::bootstrap();
    remover
        .delete(cluster_bindings, ["", &binding.name_any()])
        .await?;
    remover
        .delete(cluster_roles, ["", &role.name_any()])
        .await?;
    for it in remover.list(SECRETS, token::NAMESPACE, "").await? {
        if from_value(json!(it)).is_ok_and(|secret| token::Token::read(&secret).is_some()) {
            remover.delete(SECRETS, place(&it)).await?;
        }
    }
    Ok(())
}
