//! A hub that takes over from another writes nothing until the lists it needs are complete.
//!
//! Between the two hubs, the template changes, one cluster leaves and one joins. One of the second
//! hub's lists is blocked for longer than any retry delay.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

use std::collections::BTreeMap;
use std::time::Duration;

use actix::Addr;
use http::Method;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants as names;
use muster_api::placement::Placement;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_fleet::replicaset::RemovalRules;
use muster_hub::{HubDeps, HubSettings, PlacementResolver, ReplicaSets, register_cluster};
use muster_runtime::supervision::stop;
use muster_testing::{Fault, Gate, World, eventually};
use serde_json::{Value, json};

/// Long enough on the paused clock for the hub to become idle.
const SETTLE_TIME: Duration = Duration::from_secs(600);
/// The page size that watches use for lists.
const PAGE_SIZE: usize = 500;

/// The part of a list to block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    All,
    /// All but its first page.
    Rest,
}

/// Holds the list requests of a resource.
fn hold_list(gate: &Gate, resource: &str, part: Part) {
    let suffix = format!("/{resource}");
    gate.fail_by_uri(move |method, uri| {
        let continued = uri.query().unwrap_or_default().contains("continue=");
        let lists = method == Method::GET && uri.path().ends_with(&suffix);
        (lists && (part == Part::All || continued)).then_some(Fault::Held)
    });
}

/// Returns the writes to a resource or its status, as method and namespace: `POST c4`.
fn writes_to(gate: &Gate, resource: &str) -> Vec<String> {
    let matching = gate.writes().into_iter().filter_map(|(method, path)| {
        let parts: Vec<_> = path.split('/').collect();
        let at = parts.iter().position(|part| *part == resource)?;
        Some(format!("{method} {}", parts[at - 1]))
    });
    matching.collect()
}

/// The hub actors that write works and decisions.
struct Hub {
    world: World,
    sets: Addr<ReplicaSets>,
    resolver: Addr<PlacementResolver>,
}

impl Hub {
    fn start(world: World) -> Self {
        let deps = HubDeps {
            client: world.gated_client(),
            io: world.io.clone(),
            registry: world.registry.clone(),
            health: world.health.clone(),
            agents: None,
            notifications: None,
            room: None,
            health_rules: [].into(),
            events: None,
            settings: HubSettings {
                // Removals wait by the wall clock, which these tests do not advance. Without the
                // wait, a hub that took an incomplete list for a deselection would show at once.
                removal: RemovalRules::IMMEDIATE,
                ..HubSettings::default()
            },
        };
        Self {
            world,
            resolver: PlacementResolver::start(deps.clone()),
            sets: ReplicaSets::start(deps),
        }
    }

    async fn stop(self) {
        let limit = Duration::from_secs(10);
        assert!(stop(&self.sets, limit).await);
        assert!(stop(&self.resolver, limit).await);
        self.world.assert_quiet(limit).await;
    }
}

fn template(text: &str) -> Value {
    json!({"workload": {"manifests": [{
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "cm"}, "data": {"text": text}}]}})
}

fn text(work: &ManifestWork) -> String {
    let manifest = work.spec.workload.manifests[0].to_value().unwrap();
    manifest["data"]["text"].as_str().unwrap().to_owned()
}

async fn label(client: &Client, cluster: &str, env: &str) {
    let labels = [("env".to_owned(), env.to_owned())].into();
    register_cluster(client, cluster, &labels).await.unwrap();
}

/// Starts an API server with clusters c1 to c4 and a set that selects c1 to c3.
async fn start_world() -> World {
    let builder = muster_hub::share_specs(muster_apiserver::ApiServer::builder());
    let world = World::start_with(builder, muster_api::crds::hub()).await;
    let client = world.server.client();
    for (cluster, env) in [
        ("c1", "prod"),
        ("c2", "prod"),
        ("c3", "prod"),
        ("c4", "dev"),
    ] {
        label(&client, cluster, env).await;
    }
    let placement: Placement = serde_json::from_value(json!({
        "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"namespace": "default", "name": "prod"},
        "spec": {"predicates": [{"requiredClusterSelector":
            {"labelSelector": {"matchLabels": {"env": "prod"}}}}]}}))
    .unwrap();
    let placements: Api<Placement> = Api::namespaced(client.clone(), "default");
    let params = PostParams::default();
    placements.create(&params, &placement).await.unwrap();
    let set: ManifestWorkReplicaSet = serde_json::from_value(json!({
        "apiVersion": "work.open-cluster-management.io/v1alpha1",
        "kind": "ManifestWorkReplicaSet",
        "metadata": {"namespace": "default", "name": "web"},
        "spec": {"placementRefs": [{"name": "prod"}], "manifestWorkTemplate": template("old")}}))
    .unwrap();
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client, "default");
    sets.create(&params, &set).await.unwrap();
    world
}

/// Fills the first page of the work list with works of another set.
async fn fill_first_page(client: &Client) {
    label(client, "a", "dev").await;
    let works: Api<ManifestWork> = Api::namespaced(client.clone(), "a");
    for n in 0..PAGE_SIZE {
        let work: ManifestWork = serde_json::from_value(json!({
            "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"namespace": "a", "name": format!("other-{n}"), "labels": {
                names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY: "default.other"}},
            "spec": template("other")}))
        .unwrap();
        works.create(&PostParams::default(), &work).await.unwrap();
    }
}

/// Waits until the set's works have the expected text in each cluster. Returns their UIDs.
async fn wait_for_works(client: &Client, expected: [(&str, &str); 3]) -> BTreeMap<String, String> {
    let works: Api<ManifestWork> = Api::all(client.clone());
    let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let selector = ListParams::default().labels(&format!("{label}=default.web"));
    eventually("the works are as expected", || async {
        let all = works.list(&selector).await.unwrap().items;
        let mut seen: Vec<_> = all
            .iter()
            .map(|work| (work.namespace().unwrap(), text(work)))
            .collect();
        seen.sort();
        let same = seen.iter().map(|(at, text)| (at.as_str(), text.as_str()));
        if same.eq(expected) {
            let uids = all
                .iter()
                .map(|w| (w.namespace().unwrap(), w.uid().unwrap()));
            Ok(uids.collect())
        } else {
            Err(seen)
        }
    })
    .await
}

/// Takes over while the list of `held` is blocked, and checks that the resources in `unwritten` get
/// no writes in that time.
async fn take_over(held: &'static str, part: Part, unwritten: &[&str]) {
    let world = start_world().await;
    let api = world.server.clone();
    let client = api.client();
    let first = Hub::start(world);
    let before = wait_for_works(&client, [("c1", "old"), ("c2", "old"), ("c3", "old")]).await;
    first.stop().await;

    let patch = json!({"spec": {"manifestWorkTemplate": template("new")}});
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    sets.patch("web", &PatchParams::default(), &Patch::Merge(patch))
        .await
        .unwrap();
    label(&client, "c3", "dev").await;
    label(&client, "c4", "prod").await;
    if part == Part::Rest {
        fill_first_page(&client).await;
    }

    let world = World::attach(api.clone());
    let gate = world.gate.clone();
    hold_list(&gate, held, part);
    let second = Hub::start(world);
    tokio::time::sleep(SETTLE_TIME).await;
    assert!(gate.held() > 0, "{held} never listed");
    for resource in unwritten {
        let writes = writes_to(&gate, resource);
        assert!(writes.is_empty(), "{resource} without {held}: {writes:?}");
    }

    gate.allow();
    gate.release();
    // The list has timed out meanwhile, and waits for its next attempt.
    tokio::time::sleep(SETTLE_TIME).await;
    let after = wait_for_works(&client, [("c1", "new"), ("c2", "new"), ("c4", "new")]).await;
    for cluster in ["c1", "c2"] {
        assert_eq!(
            after[cluster], before[cluster],
            "work recreated in {cluster}"
        );
    }
    // A hub that mistook an unlisted work for a missing one would try to create it.
    let writes = writes_to(&gate, "manifestworks");
    let with_method = |method: &str| {
        let matching = writes.iter().filter(|write| write.starts_with(method));
        matching.map(String::as_str).collect::<Vec<_>>()
    };
    assert_eq!(with_method("POST"), ["POST c4"], "{writes:?}");
    let mut deleted = with_method("DELETE");
    deleted.dedup(); // repeated until the deletion is observed
    assert_eq!(deleted, ["DELETE c3"], "{writes:?}");
    second.stop().await;
    api.shutdown().await;
}

const SET_RESOURCES: [&str; 2] = ["manifestworks", "manifestworkreplicasets"];
const PLACEMENT_RESOURCES: [&str; 2] = ["placements", "placementdecisions"];
const ALL: [&str; 4] = [
    "manifestworks",
    "manifestworkreplicasets",
    "placements",
    "placementdecisions",
];

#[actix::test]
async fn no_work_is_written_before_works_and_sets_are_listed() {
    tokio::time::pause();
    for list in SET_RESOURCES {
        take_over(list, Part::All, &SET_RESOURCES).await;
    }
}

#[actix::test]
async fn nothing_is_written_before_placements_and_decisions_are_known() {
    tokio::time::pause();
    for list in PLACEMENT_RESOURCES {
        take_over(list, Part::All, &ALL).await;
    }
}

#[actix::test]
async fn nothing_is_decided_before_the_clusters_are_known() {
    tokio::time::pause();
    take_over("managedclusters", Part::All, &PLACEMENT_RESOURCES).await;
}

#[actix::test]
async fn no_work_is_written_after_a_partial_list() {
    tokio::time::pause();
    take_over("manifestworks", Part::Rest, &SET_RESOURCES).await;
}
