//! Reports a spoke's health and inventory in the status of its ManagedCluster.

use std::time::Duration;

use http::StatusCode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::{ManagedCluster, ManagedClusterStatus};
use muster_api::constants::MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED;
use muster_api::{Condition, conditions};
use muster_contract::conditions::set;
use muster_kubeclient::api_text::text;
use muster_kubeclient::list_each;
use muster_registration::inventory::Inventory;
use muster_registration::{cluster, liveness};
use muster_runtime::probe::probe;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::objects::unless_absent;

/// How often nodes and claims are listed.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(300);
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(30);
/// OCM's hub marks a cluster with a wrong clock as unknown. Writing no more than this often keeps the
/// two from overwriting each other in a loop.
const OUT_OF_SYNC_INTERVAL: Duration = Duration::from_secs(600);
/// Group, kind and plural. A property replaces a claim of the same name.
const CLAIM_TYPES: [(&str, &str, &str); 2] = [
    (
        "cluster.open-cluster-management.io",
        "ClusterClaim",
        "clusterclaims",
    ),
    ("about.k8s.io", "ClusterProperty", "clusterproperties"),
];

/// The status of one cluster.
pub(super) struct Reporter {
    clusters: Api<ManagedCluster>,
    spoke: Client,
    failing_since: Option<Instant>,
    inventory: Option<Inventory>,
    listed: Option<Instant>,
    written: Option<Instant>,
    /// The version of a cluster from a heartbeat whose status has been written since.
    outdated: Option<String>,
}

impl Reporter {
    pub(super) fn new(hub: Client, spoke: Client) -> Self {
        Self {
            clusters: Api::all(hub),
            spoke,
            failing_since: None,
            inventory: None,
            listed: None,
            written: None,
            outdated: None,
        }
    }

    /// Returns whether the last probe of the spoke failed.
    pub(super) const fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Probes the spoke, and writes the status if it differs from that of `cluster`.
    pub(super) async fn report(&mut self, cluster: &ManagedCluster) -> kube::Result<()> {
        let available = self.availability().await;
        if !self.is_failing()
            && self
                .listed
                .is_none_or(|at| at.elapsed() >= INVENTORY_INTERVAL)
        {
            self.listed = Some(Instant::now());
            match timeout(INVENTORY_TIMEOUT, Box::pin(read_inventory(&self.spoke))).await {
                Ok(Ok(inventory)) => self.inventory = Some(inventory),
                Ok(Err(error)) => warn!(error = text(&error), "failed to list nodes and claims"),
                Err(_) => warn!("failed to list nodes and claims in time"),
            }
        }
        let out_of_sync = conditions::is_false(
            cluster::conditions(cluster),
            MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED,
        );
        let given = cluster.resource_version();
        let is_outdated = given.is_some() && given == self.outdated;
        if out_of_sync
            && self
                .written
                .is_some_and(|at| at.elapsed() < OUT_OF_SYNC_INTERVAL)
            || !is_outdated && self.patch(cluster, available.as_ref()).is_none()
        {
            return Ok(());
        }
        // The hub may have written since the heartbeat.
        let cluster = self.clusters.get(&cluster.name_any()).await?;
        if let Some(patch) = self.patch(&cluster, available.as_ref()) {
            self.outdated = given;
            self.clusters
                .patch_status(
                    &cluster.name_any(),
                    &PatchParams::default(),
                    &Patch::Merge(patch),
                )
                .await?;
            self.written = Some(Instant::now());
        }
        Ok(())
    }

    async fn availability(&mut self) -> Option<Condition> {
        let mut response = probe(&self.spoke, "/livez").await;
        if response
            .as_ref()
            .is_ok_and(|it| [StatusCode::FORBIDDEN, StatusCode::NOT_FOUND].contains(&it.status))
        {
            response = probe(&self.spoke, "/healthz").await;
        }
        let error = match response {
            Ok(response) if response.status.is_success() => {
                self.failing_since = None;
                return Some(liveness::available(Timestamp::now()));
            }
            Ok(response) => format!("status code: {}", response.status.as_u16()),
            Err(error) => text(&error),
        };
        let since = self.failing_since.get_or_insert_with(Instant::now);
        liveness::unavailable(since.elapsed(), &error, Timestamp::now())
    }

    /// Returns the merge patch for `cluster`, or `None` if its status is up to date.
    fn patch(&self, cluster: &ManagedCluster, available: Option<&Condition>) -> Option<Value> {
        let old: ManagedClusterStatus = cluster.status.clone().unwrap_or_default();
        let mut new = old.clone();
        for condition in [liveness::joined(Timestamp::now())]
            .into_iter()
            .chain(available.cloned())
        {
            set(&mut new.conditions, condition);
        }
        if let Some(inventory) = &self.inventory {
            inventory.report(&mut new);
        }
        if new == old {
            return None;
        }
        let mut status = json!(new);
        status["clusterClaims"] = json!(new.cluster_claims);
        for removed in old
            .allocatable
            .keys()
            .filter(|key| !new.allocatable.contains_key(*key))
        {
            status["allocatable"][removed] = Value::Null;
        }
        Some(json!({"metadata": {"resourceVersion": cluster.resource_version()}, "status": status}))
    }
}

async fn read_inventory(spoke: &Client) -> kube::Result<Inventory> {
    let mut inventory = Inventory::new(spoke.apiserver_version().await?.git_version);
    let (nodes, all) = (Api::<Node>::all(spoke.clone()), ListParams::default());
    unless_absent(list_each(&nodes, &all, |node| inventory.add_node(&node)).await)?;
    for (group, kind, plural) in CLAIM_TYPES {
        let resource = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk(group, "v1alpha1", kind),
            plural,
        );
        let claims: Api<DynamicObject> = Api::all_with(spoke.clone(), &resource);
        let add = |claim: DynamicObject| {
            inventory.add_claim(
                &claim.metadata,
                claim.data["spec"]["value"].as_str().unwrap_or_default(),
            );
        };
        unless_absent(list_each(&claims, &all, add).await)?;
    }
    Ok(inventory)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use kube::client::Body;
    use tokio::sync::watch;
    use tokio::time::advance;

    use super::*;

    /// Returns a reporter whose spoke answers `/livez` with the sender's code, and the rest with 200.
    fn reporter(code: u16) -> (watch::Sender<u16>, Reporter) {
        let (sender, livez) = watch::channel(code);
        let service = tower::service_fn(move |request: Request<Body>| {
            let code = if request.uri() == "/livez" {
                *livez.borrow()
            } else {
                200
            };
            std::future::ready(Ok::<_, Infallible>(
                Response::builder()
                    .status(code)
                    .body(Body::empty())
                    .unwrap(),
            ))
        });
        let client = Client::new(service, "default");
        (sender, Reporter::new(client.clone(), client))
    }

    #[tokio::test(start_paused = true)]
    async fn a_spoke_is_unavailable_after_twenty_seconds_without_a_successful_probe() {
        let (livez, mut reporter) = reporter(200);
        for (seconds, code, expected) in [
            (0, 403, Some("True")),
            (0, 500, None),
            (15, 200, Some("True")),
            (0, 500, None),
            (15, 500, None),
            (5, 500, Some("False")),
        ] {
            advance(Duration::from_secs(seconds)).await;
            livez.send_replace(code);
            let status = reporter
                .availability()
                .await
                .map(|condition| condition.status);
            assert_eq!(status.as_deref(), expected, "{seconds} {code}");
        }
    }

    #[tokio::test]
    async fn a_patch_removes_what_the_spoke_no_longer_has() {
        let (_livez, mut reporter) = reporter(200);
        reporter.inventory = Some(Inventory::new("v1".to_owned()));
        let old = json!({"status": {"allocatable": {"gpu": "1"}, "clusterClaims": [{"name": "a", "value": "b"}]}});
        let patch = reporter
            .patch(&serde_json::from_value(old).unwrap(), None)
            .unwrap();
        assert_eq!(patch["status"]["allocatable"], json!({"gpu": null}));
        assert_eq!(patch["status"]["clusterClaims"], json!([]));
    }
}
