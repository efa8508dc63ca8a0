//! A hub that takes over from another writes nothing until the lists it needs are complete.
//!
//! Between the two hubs, the template changes, one cluster leaves and one joins. One of the second
//! hub's lists is blocked for longer than any retry delay.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers fail by panicking"
)]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::Addr;
use http::{Method, Request, Response};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::client::Body;
use kube::{Api, Client, ResourceExt};
use muster_api::constants as names;
use muster_api::placement::Placement;
use muster_api::replicaset::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, Storage};
use muster_hub::{HubDeps, HubSettings, PlacementResolver, ReplicaSets, register_cluster};
use muster_runtime::supervision::{Health, Io, Registry, stop};
use serde_json::{Value, json};
use tokio::sync::watch;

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

/// A proxy to the API server that records writes and blocks one list until `open` is set.
#[derive(Clone)]
struct Proxy {
    client: Client,
    held: Option<(&'static str, Part)>,
    open: watch::Receiver<bool>,
    /// Number of blocked requests.
    blocked: Arc<AtomicUsize>,
    /// Method and path of every write.
    writes: Arc<Mutex<Vec<(Method, String)>>>,
}

impl Proxy {
    fn client(&self) -> Client {
        let proxy = self.clone();
        let service = tower::service_fn(move |request| {
            let proxy = proxy.clone();
            async move { proxy.forward(request).await }
        });
        Client::new(service, "default")
    }

    async fn forward(&self, request: Request<Body>) -> Result<Response<Body>, tower::BoxError> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        if method != Method::GET {
            self.writes.lock().unwrap().push((method, path));
        } else if self.holds(&path, request.uri().query().unwrap_or_default()) {
            self.blocked.fetch_add(1, Ordering::Relaxed);
            self.open.clone().wait_for(|open| *open).await?;
        }
        Ok(self.client.send(request).await?)
    }

    fn holds(&self, path: &str, query: &str) -> bool {
        self.held.is_some_and(|(resource, part)| {
            path.ends_with(&format!("/{resource}"))
                && !query.contains("watch=")
                && (part == Part::All || query.contains("continue="))
        })
    }

    /// Returns the writes to a resource or its status, as method and namespace: `POST c4`.
    fn writes(&self, resource: &str) -> Vec<String> {
        let writes = self.writes.lock().unwrap();
        let matching = writes.iter().filter_map(|(method, path)| {
            let parts: Vec<_> = path.split('/').collect();
            let at = parts.iter().position(|part| *part == resource)?;
            Some(format!("{method} {}", parts[at - 1]))
        });
        matching.collect()
    }
}

/// The hub actors that write works and decisions.
struct Hub {
    registry: Registry,
    sets: Addr<ReplicaSets>,
    resolver: Addr<PlacementResolver>,
}

impl Hub {
    fn start(client: Client) -> Self {
        let registry = Registry::new();
        let deps = HubDeps {
            client,
            io: Io::current(),
            registry: registry.clone(),
            health: Health::new(),
            agents: None,
            events: None,
            settings: HubSettings::default(),
        };
        Self {
            registry,
            resolver: PlacementResolver::start(deps.clone()),
            sets: ReplicaSets::start(deps),
        }
    }

    async fn stop(self) {
        let limit = Duration::from_secs(10);
        assert!(stop(&self.sets, limit).await);
        assert!(stop(&self.resolver, limit).await);
        assert_eq!(self.registry.ended(limit).await, Ok(()));
        assert_eq!(self.registry.panics(), 0);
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
async fn server() -> ApiServer {
    let mut builder = ApiServer::builder().storage(Storage::Memory);
    for crd in muster_api::crds::hub() {
        builder = builder.crd(crd);
    }
    let api = builder.build().await.unwrap();
    let client = api.client();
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
    api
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

/// Polls until `probe` returns `Ok`. Panics with the last `Err` on timeout.
async fn eventually<T, E, F>(what: &str, mut probe: impl FnMut() -> F) -> T
where
    E: Debug,
    F: Future<Output = Result<T, E>>,
{
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(seen) if tokio::time::Instant::now() >= deadline => {
                panic!("{what}: last seen {seen:?}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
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
    let api = server().await;
    let client = api.client();
    let first = Hub::start(client.clone());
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

    let (opened, open) = watch::channel(false);
    let proxy = Proxy {
        client: client.clone(),
        held: Some((held, part)),
        open,
        blocked: Arc::default(),
        writes: Arc::default(),
    };
    let second = Hub::start(proxy.client());
    tokio::time::sleep(SETTLE_TIME).await;
    assert!(
        proxy.blocked.load(Ordering::Relaxed) > 0,
        "{held} never listed"
    );
    for resource in unwritten {
        let writes = proxy.writes(resource);
        assert!(writes.is_empty(), "{resource} without {held}: {writes:?}");
    }

    opened.send_replace(true);
    let after = wait_for_works(&client, [("c1", "new"), ("c2", "new"), ("c4", "new")]).await;
    for cluster in ["c1", "c2"] {
        assert_eq!(
            after[cluster], before[cluster],
            "work recreated in {cluster}"
        );
    }
    // A hub that mistook an unlisted work for a missing one would try to create it.
    let writes = proxy.writes("manifestworks");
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
