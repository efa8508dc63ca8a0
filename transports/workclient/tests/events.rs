//! Tests of a hub and agents that are connected only by a bus.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use kube::api::{
    DeleteParams, ListParams, Patch, PatchParams, PostParams, WatchEvent, WatchParams,
};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use metrics_exporter_prometheus::PrometheusBuilder;
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWork, RawManifestWork};
use muster_apiserver::{Admission, AdmissionRequest, ApiServer, Storage};
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Loopback, Publish, PublishError, Publisher, Session,
};
use muster_cloudevents::client::{ClientOptions, ConnectionState};
use muster_cloudevents::work::{Form, WorkCodec, is_single_manifest};
use muster_cloudevents::{Action, Dialect, Outgoing, Source, Topics};
use muster_testing::Wait;
use muster_workclient::events::{
    AgentEvents, AgentWorks, EventLink, HubWorks, SourceEvents, SourceSession, Trust,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

#[path = "../../cloudevents/tests/support/flaky.rs"]
mod flaky;

#[path = "events/restores.rs"]
mod restores;

#[path = "events/shared_specs.rs"]
mod shared_specs;

use flaky::Flaky;

const DEADLINE: Duration = Duration::from_secs(600);
const ORPHAN_GRACE: Duration = Duration::from_secs(300);
const CLUSTERS: [&str; 2] = ["edge-a", "edge-b"];

fn dialect() -> Dialect {
    Dialect::SdkGo(Topics {
        source_events: "sources/hub/clusters/+/sourceevents".to_owned(),
        agent_events: "sources/hub/clusters/+/agentevents".to_owned(),
        source_broadcast: Some("sources/hub/sourcebroadcast".to_owned()),
        agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
    })
}

fn options() -> ClientOptions {
    ClientOptions {
        resync_interval: Some(Duration::from_secs(10)),
        ..ClientOptions::default()
    }
}

/// A hub's API, with a namespace for each cluster.
async fn hub_api() -> ApiServer {
    hub_with(Arc::new(NoBad::default())).await
}

async fn hub_with(admission: Arc<NoBad>) -> ApiServer {
    let server = ApiServer::builder()
        .admission(admission)
        .crd(muster_api::crds::definition::<ManifestWork>())
        .build()
        .await
        .unwrap();
    let namespaces: Api<k8s_openapi::api::core::v1::Namespace> = Api::all(server.client());
    for cluster in CLUSTERS {
        let namespace = serde_json::from_value(json!({"metadata": {"name": cluster}})).unwrap();
        let params = PostParams::default();
        namespaces.create(&params, &namespace).await.unwrap();
    }
    server
}

/// A hub that has joined a bus, until it is dropped.
struct Hub {
    store: std::sync::Arc<HubWorks>,
    link: EventLink,
    watch: JoinHandle<()>,
}

impl Hub {
    async fn start(bus: &dyn Bus, client: Client) -> Self {
        Self::start_with(bus, client, watch::Sender::new(Trust::Trusted)).await
    }

    async fn start_with(bus: &dyn Bus, client: Client, trust: watch::Sender<Trust>) -> Self {
        let source = SourceEvents {
            source: "hub".into(),
            dialect: dialect(),
            form: Form::Bundles,
            others: BTreeSet::new(),
            options: options(),
        };
        let session = SourceSession::guarded(source, client.clone(), ORPHAN_GRACE, trust);
        Self::run(session.unwrap(), bus, client).await
    }

    async fn start_as(source: SourceEvents, bus: &dyn Bus, client: Client) -> Self {
        Self::run(
            SourceSession::new(source, client.clone()).unwrap(),
            bus,
            client,
        )
        .await
    }

    async fn run(mut session: SourceSession, bus: &dyn Bus, client: Client) -> Self {
        let api: Api<RawManifestWork> = Api::all(client);
        let mut events = watcher(api, watcher::Config::default())
            .default_backoff()
            .map(Result::unwrap)
            .boxed();
        session.load(&mut events).await;
        Self {
            store: session.store(),
            link: session.join(bus),
            watch: tokio::spawn(session.run(events)),
        }
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.watch.abort();
    }
}

/// An agent that runs until it is dropped.
struct Edge {
    works: AgentWorks,
    hand: JoinHandle<()>,
}

impl Edge {
    async fn start(bus: &dyn Bus, cluster: &str, file: Option<PathBuf>) -> Self {
        Self::start_as(bus, cluster, file, dialect()).await
    }

    async fn start_as(
        bus: &dyn Bus,
        cluster: &str,
        file: Option<PathBuf>,
        dialect: Dialect,
    ) -> Self {
        let agent = AgentEvents {
            cluster: cluster.into(),
            agent: format!("{cluster}-work-agent"),
            dialect,
            form: Form::Bundles,
            storage: file.map_or(Storage::Memory, Storage::Redb),
            options: options(),
        };
        let works = AgentWorks::start(agent, bus).await.unwrap();
        let api = Api::namespaced(works.client(), cluster);
        let hand = tokio::spawn(work(api));
        Self { works, hand }
    }

    fn api(&self, cluster: &str) -> Api<ManifestWork> {
        Api::namespaced(self.works.client(), cluster)
    }

    async fn stop(self) {
        self.hand.abort();
        self.works.close().await;
    }
}

/// Simulates the agent's controllers.
async fn work(api: Api<ManifestWork>) {
    let mut works = watcher(api.clone(), watcher::Config::default())
        .default_backoff()
        .applied_objects()
        .boxed();
    while let Some(work) = works.next().await {
        // The local API keeps a short history, so a watch can expire. The watcher then relists.
        let Ok(work) = work else { continue };
        let name = work.name_any();
        let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
        let patch = |patch: Value| {
            let (api, name) = (api.clone(), name.clone());
            async move {
                let params = PatchParams::default();
                let _ = api.patch(&name, &params, &Patch::Merge(patch)).await;
            }
        };
        if work.metadata.deletion_timestamp.is_some() {
            patch(finalizers(&[])).await;
            continue;
        }
        if work.finalizers().is_empty() {
            patch(finalizers(&[MANIFEST_WORK_FINALIZER])).await;
        }
        let status = done(&work);
        if work.status.as_ref().map(|status| json!(status)) != Some(status.clone()) {
            let params = PatchParams::default();
            let patch = Patch::Merge(json!({ "status": status }));
            let _ = api.patch_status(&name, &params, &patch).await;
        }
    }
}

/// Returns the expected final status of a work.
fn done(work: &ManifestWork) -> Value {
    let manifests = serde_json::to_string(&work.spec.workload).unwrap();
    json!({
        "conditions": [{
            "type": "Applied",
            "status": "True",
            "reason": "Done",
            "message": manifests,
            "observedGeneration": work.metadata.generation,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }],
        "resourceStatus": {},
    })
}

fn is_done(work: &ManifestWork) -> bool {
    let status = work.status.as_ref();
    status.is_some_and(|status| json!(status) == done(work))
}

fn spec(text: &str) -> Value {
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "m", "namespace": "default"}, "data": {"text": text},
    });
    json!({"workload": {"manifests": [map]}})
}

async fn create(api: &Api<ManifestWork>, name: &str, text: &str) -> ManifestWork {
    let work = json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": name, "labels": {"a": "1", "b": "2"}},
        "spec": spec(text),
    });
    let work = serde_json::from_value(work).unwrap();
    api.create(&PostParams::default(), &work).await.unwrap()
}

async fn change(api: &Api<ManifestWork>, name: &str, patch: Value) -> ManifestWork {
    let params = PatchParams::default();
    api.patch(name, &params, &Patch::Merge(patch))
        .await
        .unwrap()
}

async fn delete(api: &Api<ManifestWork>, name: &str) {
    api.delete(name, &DeleteParams::default()).await.unwrap();
}

/// Waits until the works, by name, satisfy the condition.
async fn until(
    api: &Api<ManifestWork>,
    what: &str,
    holds: impl Fn(&BTreeMap<String, ManifestWork>) -> bool,
) -> BTreeMap<String, ManifestWork> {
    let probe = || async {
        let works = api.list(&ListParams::default()).await.unwrap();
        let works: BTreeMap<_, _> = works
            .into_iter()
            .map(|work| (work.name_any(), work))
            .collect();
        if holds(&works) { Ok(works) } else { Err(works) }
    };
    // The clock is paused, so the interval only yields until other tasks are idle.
    Wait::new(DEADLINE, Duration::from_millis(20))
        .eventually(what, probe)
        .await
}

fn on_hub(hub: &ApiServer, cluster: &str) -> Api<ManifestWork> {
    Api::namespaced(hub.uncounted_client(), cluster)
}

/// The agent sees each version and label exactly as on the hub.
#[tokio::test(start_paused = true)]
async fn a_work_is_created_updated_and_deleted_over_a_bus() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", None).await;
    let (there, here) = (on_hub(&api, "edge-a"), edge.api("edge-a"));
    let created = create(&there, "one", "first").await;
    let at = until(&there, "applied", |works| is_done(&works["one"])).await;
    assert_eq!(at["one"].finalizers(), [MANIFEST_WORK_FINALIZER]);
    let local = here.get("one").await.unwrap();
    assert_eq!(local.uid(), created.uid());
    assert_eq!(local.metadata.generation, Some(1));

    change(&there, "one", json!({"spec": spec("second")})).await;
    let at = until(&there, "applied again", |works| is_done(&works["one"])).await;
    let condition = &at["one"].status.as_ref().unwrap().conditions[0];
    assert_eq!(condition.observed_generation, Some(2));
    change(&there, "one", json!({"metadata": {"labels": {"b": null}}})).await;
    until(&here, "b is gone", |works| {
        !works["one"].labels().contains_key("b")
    })
    .await;
    assert_eq!(here.get("one").await.unwrap().labels()["a"], "1");

    delete(&there, "one").await;
    until(&there, "gone there", BTreeMap::is_empty).await;
    until(&here, "gone here", BTreeMap::is_empty).await;
}

/// A status written just before shutdown still arrives.
#[tokio::test(start_paused = true)]
async fn statuses_are_flushed_at_shutdown() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let edge = Edge::start(&bus, "edge-a", None).await;
    let names: Vec<String> = (0..50).map(|index| format!("w{index}")).collect();
    for name in &names {
        create(&there, name, "first").await;
    }
    until(&there, "applied", |works| works.values().all(is_done)).await;
    edge.hand.abort();
    report(&edge, &names, "Last").await;
    edge.stop().await;
    until_reported(&there, "Last").await;
}

/// Changes the statuses of works on `edge-a`.
async fn report(edge: &Edge, names: impl IntoIterator<Item = &String>, reason: &str) {
    let here = edge.api("edge-a");
    for name in names {
        let mut status = done(&here.get(name).await.unwrap());
        status["conditions"][0]["reason"] = reason.into();
        let patch = Patch::Merge(json!({ "status": status }));
        let params = PatchParams::default();
        here.patch_status(name, &params, &patch).await.unwrap();
    }
}

async fn until_reported(there: &Api<ManifestWork>, reason: &str) {
    let is_last = |work: &ManifestWork| {
        let conditions = work.status.iter().flat_map(|status| &status.conditions);
        conditions.last().is_some_and(|last| last.reason == reason)
    };
    until(there, reason, |works| works.values().all(is_last)).await;
}

/// Runs both with and without a persistent store.
#[tokio::test(start_paused = true)]
async fn an_agent_that_was_away_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    for file in [None, Some(dir.path().join("works.redb"))] {
        let (bus, api) = (Loopback::new(), hub_api().await);
        let _hub = Hub::start(&bus, api.client()).await;
        let there = on_hub(&api, "edge-a");
        let edge = Edge::start(&bus, "edge-a", file.clone()).await;
        for name in ["kept", "changed", "deleted"] {
            create(&there, name, "first").await;
        }
        until(&there, "applied", |works| works.values().all(is_done)).await;
        edge.stop().await;
        delete(&there, "deleted").await;
        change(&there, "changed", json!({"spec": spec("second")})).await;
        create(&there, "created", "first").await;
        // No agent is there to confirm the deletion.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(
            there
                .list(&ListParams::default())
                .await
                .unwrap()
                .items
                .len(),
            4
        );
        let kept = there.get("kept").await.unwrap();

        let edge = Edge::start(&bus, "edge-a", file).await;
        let all = |works: &BTreeMap<_, _>| works.len() == 3 && works.values().all(is_done);
        until(&there, "caught up", all).await;
        let here = until(&edge.api("edge-a"), "caught up", all).await;
        assert_eq!(here["kept"].uid(), kept.uid());
        assert_eq!(there.get("kept").await.unwrap().uid(), kept.uid());
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_was_away_gets_the_last_spec_of_a_deleted_work() {
    let dir = tempfile::tempdir().unwrap();
    for file in [None, Some(dir.path().join("works.redb"))] {
        let (bus, api) = (Loopback::new(), hub_api().await);
        let _hub = Hub::start(&bus, api.client()).await;
        let there = on_hub(&api, "edge-a");
        let edge = Edge::start(&bus, "edge-a", file.clone()).await;
        create(&there, "w", "first").await;
        until(&there, "applied", |works| works.values().all(is_done)).await;
        edge.stop().await;
        let last = json!({"metadata": {"labels": {"c": "3"}}, "spec": spec("last")});
        change(&there, "w", last).await;
        delete(&there, "w").await;
        tokio::time::sleep(Duration::from_secs(60)).await;

        let edge = Edge::start(&bus, "edge-a", file).await;
        // Its deletion takes a while.
        edge.hand.abort();
        let here = edge.api("edge-a");
        let is_deleted = |it: &ManifestWork| it.metadata.deletion_timestamp.is_some();
        let works = until(&here, "deleted", |works| works.values().any(is_deleted)).await;
        assert_eq!(json!(works["w"].spec), spec("last"));
        assert_eq!(works["w"].labels()["c"], "3");

        // This one arrives even if the metadata is trimmed.
        let annotations = json!({"muster.dev/no-hooks": "true", "long": "x".repeat(10_000)});
        change(
            &there,
            "w",
            json!({"metadata": {"annotations": annotations}}),
        )
        .await;
        let skips = |it: &ManifestWork| it.annotations().contains_key("muster.dev/no-hooks");
        until(&here, "told", |works| skips(&works["w"])).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deletion_that_the_broker_refuses_is_sent_without_its_spec() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let refusals = Arc::new(AtomicUsize::new(0));
    let _hub = Hub::start(
        &SizeLimited(bus.clone(), Arc::clone(&refusals)),
        api.client(),
    )
    .await;
    let there = on_hub(&api, "edge-a");
    let _edge = Edge::start(&bus, "edge-a", None).await;
    create(&there, "w", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    change(&there, "w", json!({"spec": spec(&"x".repeat(10_000))})).await;
    delete(&there, "w").await;
    until(&there, "gone", BTreeMap::is_empty).await;
    assert!(refusals.load(Ordering::SeqCst) > 0);
}

/// Returns the UID of the work whose spec or status this is.
fn uid_of(outgoing: &Outgoing) -> Option<&String> {
    let mut properties = outgoing.message.properties.iter();
    properties.find_map(|(name, uid)| (name == "ce-resourceid").then_some(uid))
}

/// The hub's side of a broker that acknowledges every spec, but may not deliver it.
#[derive(Clone, Default)]
struct Lossy {
    inner: Loopback,
    is_dropping: Arc<AtomicBool>,
    /// The UIDs of the dropped specs.
    dropped: watch::Sender<Vec<String>>,
    reconnect: Arc<Notify>,
}

impl Lossy {
    async fn until_dropped(&self, count: usize) -> Vec<String> {
        let mut dropped = self.dropped.subscribe();
        let enough = dropped.wait_for(|uids| uids.len() >= count);
        tokio::time::timeout(DEADLINE, enough)
            .await
            .unwrap()
            .unwrap()
            .clone()
    }
}

impl Publish for Lossy {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        match uid_of(&outgoing) {
            Some(uid) if self.is_dropping.load(Ordering::SeqCst) => {
                self.dropped.send_modify(|uids| uids.push(uid.clone()));
                Box::pin(async { Ok(()) })
            }
            _ => self.inner.publish(outgoing, retain),
        }
    }
}

impl Bus for Lossy {
    fn open(&self, session: Session) -> Connection {
        let (sender, events) = tokio::sync::mpsc::channel(1);
        let (mut inner, reconnect) = (self.inner.open(session).events, self.reconnect.clone());
        tokio::spawn(async move {
            while let Ok(permit) = sender.reserve().await {
                permit.send(tokio::select! {
                    Some(event) = inner.recv() => event,
                    () = reconnect.notified() => BusEvent::Subscribed,
                });
            }
        });
        let publisher = Publisher::new(self.clone());
        Connection { publisher, events }
    }
}

/// Labels and annotations keep the version, which is all that a resync compares.
#[tokio::test(start_paused = true)]
async fn a_lost_metadata_change_is_repeated_until_it_arrives() {
    for (field, losses) in [("labels", 1), ("annotations", 4)] {
        let (bus, api) = (Lossy::default(), hub_api().await);
        let _hub = Hub::start(&bus, api.client()).await;
        let edge = Edge::start(&bus.inner, "edge-a", None).await;
        let there = on_hub(&api, "edge-a");
        create(&there, "one", "first").await;
        until(&there, "applied", |works| is_done(&works["one"])).await;

        bus.is_dropping.store(true, Ordering::SeqCst);
        change(&there, "one", json!({"metadata": {field: {"a": "new"}}})).await;
        bus.until_dropped(losses).await;
        bus.is_dropping.store(false, Ordering::SeqCst);
        until(&edge.api("edge-a"), field, |works| {
            json!(works["one"].metadata)[field]["a"] == "new"
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_unconfirmed_works_are_resent_after_a_reconnect() {
    let (bus, api) = (Lossy::default(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus.inner, "edge-a", None).await;
    let there = on_hub(&api, "edge-a");
    for name in ["confirmed", "changed", "amended", "deleted"] {
        create(&there, name, "first").await;
        until(&there, "applied", |works| works.values().all(is_done)).await;
    }
    // An agent would request what it is missing.
    edge.stop().await;

    bus.is_dropping.store(true, Ordering::SeqCst);
    change(&there, "changed", json!({"spec": spec("second")})).await;
    change(
        &there,
        "amended",
        json!({"metadata": {"labels": {"a": "2"}}}),
    )
    .await;
    delete(&there, "deleted").await;
    let lost = BTreeSet::from_iter(bus.until_dropped(3).await);
    bus.reconnect.notify_one();
    // The confirmed work is the oldest, and would be the first.
    assert_eq!(
        BTreeSet::from_iter(bus.until_dropped(6).await.split_off(3)),
        lost
    );
}

/// An agent's side of a broker whose acknowledgements take time.
#[derive(Clone, Default)]
struct Distant {
    inner: Loopback,
    round_trip: Duration,
    in_flight: Arc<AtomicUsize>,
    peak: Arc<AtomicUsize>,
}

impl Publish for Distant {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        Box::pin(async move {
            if uid_of(&outgoing).is_some() {
                let others = self.in_flight.fetch_add(1, Ordering::SeqCst);
                self.peak.fetch_max(others + 1, Ordering::SeqCst);
                // The clock is paused.
                tokio::time::sleep(self.round_trip).await;
                self.in_flight.fetch_sub(1, Ordering::SeqCst);
            }
            self.inner.publish(outgoing, retain).await
        })
    }
}

impl Bus for Distant {
    fn open(&self, session: Session) -> Connection {
        Connection {
            publisher: Publisher::new(self.clone()),
            ..self.inner.open(session)
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_broker_gets_a_bounded_number_of_statuses_at_a_time() {
    let bus = Distant {
        round_trip: Duration::from_millis(100),
        ..Distant::default()
    };
    let api = hub_api().await;
    let there = on_hub(&api, "edge-a");
    let _hub = Hub::start(&bus.inner, api.client()).await;
    let _edge = Edge::start(&bus, "edge-a", None).await;
    for number in 0..80 {
        create(&there, &format!("w{number}"), "first").await;
    }
    until(&there, "applied", |works| works.values().all(is_done)).await;
    assert_eq!(bus.peak.load(Ordering::SeqCst), 64);
}

/// A bus that never connects.
struct OfflineBus;

impl Bus for OfflineBus {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, .. } = Loopback::new().open(session);
        let (sender, events) = tokio::sync::mpsc::channel(1);
        let reason = "connection refused".to_owned();
        let retry_in = Duration::from_secs(1);
        sender
            .try_send(BusEvent::Lost { reason, retry_in })
            .unwrap();
        // The task ends when the receiver is dropped.
        tokio::spawn(async move { sender.closed().await });
        let publisher: Publisher = publisher;
        Connection { publisher, events }
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_starts_from_its_store_while_the_broker_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("works.redb"));
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", file.clone()).await;
    let there = on_hub(&api, "edge-a");
    create(&there, "one", "first").await;
    until(&there, "applied", |works| is_done(&works["one"])).await;
    edge.stop().await;
    drop(hub);
    let edge = Edge::start(&OfflineBus, "edge-a", file).await;
    let here = edge
        .api("edge-a")
        .list(&ListParams::default())
        .await
        .unwrap();
    assert_eq!(here.items.len(), 1);
    assert!(is_done(&here.items[0]));
    let mut state = edge.works.link().state();
    let lost = state.wait_for(|state| matches!(state, ConnectionState::Lost { .. }));
    let lost = format!("{:?}", *lost.await.unwrap());
    assert!(lost.contains("connection refused"), "{lost}");
}

#[tokio::test]
async fn specs_that_arrive_during_a_commit_are_stored_in_order() {
    const LAST: u32 = 100;
    let dir = tempfile::tempdir().unwrap();
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", Some(dir.path().join("works.redb"))).await;
    edge.hand.abort();
    let (there, here) = (on_hub(&api, "edge-a"), edge.api("edge-a"));
    // A `watcher` could list the work and open its watch only after the changes, which exceed the
    // history of the local API.
    let params = WatchParams::default();
    let mut events = here.watch(&params, "0").await.unwrap().boxed();
    let mut next = async || loop {
        match events.next().await.unwrap().unwrap() {
            WatchEvent::Added(work) | WatchEvent::Modified(work) => break work,
            WatchEvent::Bookmark(_) => {}
            other => panic!("unexpected event: {other:?}"),
        }
    };
    create(&there, "one", "first").await;
    let first = next().await;
    assert_eq!(first.finalizers(), [MANIFEST_WORK_FINALIZER]);

    for number in 1..=LAST {
        let labels = json!({"metadata": {"labels": {"number": number.to_string()}}});
        change(&there, "one", labels).await;
    }
    let mut seen = 0;
    while seen < LAST {
        let work = next().await;
        let number = work.labels().get("number");
        let number = number.map_or(0, |number| number.parse().unwrap());
        assert!(number >= seen, "{number} after {seen}");
        seen = number;
    }
    edge.stop().await;
}

/// A deletion does not wait for an agent that has never reported. The agent learns of it when it
/// connects.
#[tokio::test(start_paused = true)]
async fn an_unreported_work_is_deleted_without_its_agent() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-b");
    create(&there, "one", "first").await;
    until(&there, "sent", |works| {
        !works["one"].finalizers().is_empty()
    })
    .await;
    delete(&there, "one").await;
    until(&there, "gone", BTreeMap::is_empty).await;
}

/// The agent may have applied the work, and have been killed before it could report that.
#[tokio::test(start_paused = true)]
async fn a_work_that_an_agent_may_have_waits_for_its_confirmation() {
    for hub_restarts in [false, true] {
        let (bus, api) = (Loopback::new(), hub_api().await);
        let mut hub = Hub::start(&bus, api.client()).await;
        let there = on_hub(&api, "edge-a");
        let edge = Edge::start(&bus, "edge-a", None).await;
        create(&there, "reported", "first").await;
        until(&there, "applied", |works| works.values().all(is_done)).await;
        edge.hand.abort();
        create(&there, "silent", "first").await;
        until(&edge.api("edge-a"), "sent", |works| works.len() == 2).await;
        edge.stop().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if hub_restarts {
            drop(hub);
            hub = Hub::start(&bus, api.client()).await;
        }
        delete(&there, "silent").await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        let waiting = there.get_opt("silent").await.unwrap();
        assert!(waiting.is_some(), "{hub_restarts}");

        let edge = Edge::start(&bus, "edge-a", None).await;
        until(&there, "confirmed", |works| works.len() == 1).await;
        edge.stop().await;
        drop(hub);
    }
}

/// Removing the finalizer by hand still deletes the work on the agent.
#[tokio::test(start_paused = true)]
async fn what_was_forced_out_of_the_hub_goes_from_its_cluster() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let edge = Edge::start(&bus, "edge-a", None).await;
    let here = edge.api("edge-a");
    create(&there, "one", "first").await;
    create(&there, "two", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    change(&there, "one", json!({"metadata": {"finalizers": null}})).await;
    delete(&there, "one").await;
    let names = |works: &BTreeMap<String, _>| works.keys().cloned().collect::<Vec<_>>();
    until(&here, "one is gone", |works| names(works) == ["two"]).await;
    // This also works while the hub is down.
    drop(hub);
    change(&there, "two", json!({"metadata": {"finalizers": null}})).await;
    delete(&there, "two").await;
    let hub = Hub::start(&bus, api.client()).await;
    until(&here, "two is gone", BTreeMap::is_empty).await;
    assert_eq!(hub.store.works(), 0);
}

/// Covers a name shared by two sources, and a reused name.
#[tokio::test(start_paused = true)]
async fn names_do_not_collide() {
    let any = Dialect::SdkGo(Topics {
        source_events: "sources/+/clusters/+/sourceevents".to_owned(),
        agent_events: "sources/+/clusters/+/agentevents".to_owned(),
        source_broadcast: Some("sources/+/sourcebroadcast".to_owned()),
        agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
    });
    let (bus, apis) = (Loopback::new(), [hub_api().await, hub_api().await]);
    let mut hubs = Vec::new();
    for (at, api) in apis.iter().enumerate() {
        let Dialect::SdkGo(mut topics) = dialect() else {
            unreachable!("it is");
        };
        let id = ["hub", "hub-two"][at];
        topics.source_events = format!("sources/{id}/clusters/+/sourceevents");
        topics.agent_events = format!("sources/{id}/clusters/+/agentevents");
        topics.source_broadcast = Some(format!("sources/{id}/sourcebroadcast"));
        let source = SourceEvents {
            source: id.into(),
            dialect: Dialect::SdkGo(topics),
            form: Form::Bundles,
            others: BTreeSet::from(["edge-b".to_owned()]),
            options: options(),
        };
        hubs.push(Hub::start_as(source, &bus, api.client()).await);
        // Nothing is sent for a cluster with another driver.
        create(&on_hub(api, "edge-b"), "elsewhere", "first").await;
    }
    let edge = Edge::start_as(&bus, "edge-a", None, any).await;
    let here = edge.api("edge-a");
    let theirs = apis.each_ref().map(|api| on_hub(api, "edge-a"));
    for there in &theirs {
        create(there, "one", "first").await;
        until(there, "applied", |works| is_done(&works["one"])).await;
    }
    let names: Vec<_> = until(&here, "both", |works| works.len() == 2)
        .await
        .into_keys()
        .collect();
    assert_eq!(names[0], "one");
    assert!(
        names[1].starts_with("one-") && names[1].len() == 12,
        "{names:?}"
    );
    // The first is recreated while the other stays.
    delete(&theirs[0], "one").await;
    until(&theirs[0], "gone", BTreeMap::is_empty).await;
    let recreated = create(&theirs[0], "one", "second").await;
    until(&theirs[0], "applied", |works| is_done(&works["one"])).await;
    assert_eq!(here.get("one").await.unwrap().uid(), recreated.uid());
    let elsewhere = on_hub(&apis[0], "edge-b").get("elsewhere").await.unwrap();
    assert_eq!(elsewhere.finalizers(), &[] as &[String]);
    // Then it is force-deleted and recreated while the agent is disconnected from its hub.
    drop(hubs.remove(0));
    change(&theirs[0], "one", json!({"metadata": {"finalizers": null}})).await;
    delete(&theirs[0], "one").await;
    let again = create(&theirs[0], "one", "third").await;
    let _hub = Hub::start(&bus, apis[0].client()).await;
    until(&theirs[0], "applied", |works| is_done(&works["one"])).await;
    assert_eq!(here.get("one").await.unwrap().uid(), again.uid());
    assert_eq!(
        until(&here, "both", |works| works.len() == 2).await.len(),
        2
    );
}

/// Rejects the status of works named `bad` while the flag is set.
#[derive(Default)]
struct NoBad(AtomicBool);

impl Admission for NoBad {
    fn name(&self) -> &'static str {
        "no-bad"
    }

    fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), muster_apiserver::Denial> {
        let refused = request.subresource == Some("status")
            && request.name == "bad"
            && self.0.load(Ordering::SeqCst);
        if refused {
            return Err("not now".into());
        }
        Ok(())
    }
}

/// A rejected status is retried and blocks no other.
#[tokio::test(start_paused = true)]
async fn a_status_that_the_hub_refuses_stops_no_other() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let refuses = Arc::new(NoBad(AtomicBool::new(true)));
    let (bus, api) = (Loopback::new(), hub_with(Arc::clone(&refuses)).await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let edge = Edge::start(&bus, "edge-a", None).await;
    create(&there, "bad", "first").await;
    until(&edge.api("edge-a"), "applied", |works| {
        works.values().all(is_done)
    })
    .await;
    for at in 0..40 {
        create(&there, &format!("good-{at}"), "first").await;
    }
    let good = |works: &BTreeMap<String, ManifestWork>| {
        let mut works = works.iter();
        works.all(|(name, work)| name == "bad" || is_done(work))
    };
    until(&there, "the others", good).await;
    assert_eq!(there.get("bad").await.unwrap().status, None);
    let counted = recorder.handle().render();
    let failed = "muster_event_status_writes_failed_total ";
    let failed = counted.lines().find_map(|line| line.strip_prefix(failed));
    assert!(failed.unwrap().parse::<u64>().unwrap() >= 1, "{counted}");
    refuses.0.store(false, Ordering::SeqCst);
    until(&there, "all", |works| works.values().all(is_done)).await;
}

/// An unsendable work reports that in its status, blocks no other, and is sent once it is fixed.
#[tokio::test(start_paused = true)]
async fn a_work_that_cannot_be_sent_says_so() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let _edge = Edge::start(&bus, "edge-a", None).await;
    create(&there, "bad", "first").await;
    create(&there, "good", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    let nameless = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}});
    let spec_of = |manifest: Value| json!({"spec": {"workload": {"manifests": [manifest]}}});
    change(&there, "bad", spec_of(nameless)).await;
    let said = |works: &BTreeMap<String, ManifestWork>| {
        let status = works["bad"].status.as_ref();
        let conditions = status.map_or(&[][..], |status| &status.conditions);
        conditions.len() == 1 && conditions[0].reason == "NotSendable"
    };
    let works = until(&there, "told", said).await;
    let condition = &works["bad"].status.as_ref().unwrap().conditions[0];
    assert_eq!(
        (&*condition.type_, &*condition.status),
        ("Applied", "False")
    );
    assert_eq!(condition.observed_generation, Some(2));
    assert!(condition.message.contains("name"), "{}", condition.message);
    change(&there, "good", json!({"spec": spec("second")})).await;
    until(&there, "the other", |works| is_done(&works["good"])).await;
    change(&there, "bad", json!({"spec": spec("third")})).await;
    until(&there, "repaired", |works| works.values().all(is_done)).await;
}

#[tokio::test(start_paused = true)]
async fn not_sendable_survives_resyncs_until_the_work_is_sent() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let _edge = Edge::start(&bus, "edge-a", None).await;
    create(&there, "w", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    let annotated = |text: &str| json!({"metadata": {"annotations": {"mine": text}}});
    change(&there, "w", annotated(&"x".repeat(70_000))).await;
    // Long enough for several resyncs.
    tokio::time::sleep(Duration::from_secs(45)).await;
    let status = there.get("w").await.unwrap().status.unwrap();
    assert_eq!(status.conditions[0].reason, "NotSendable");
    change(&there, "w", annotated("short")).await;
    until(&there, "applied again", |works| works.values().all(is_done)).await;
}

#[tokio::test(start_paused = true)]
async fn not_sendable_clears_as_soon_as_the_metadata_is_repaired() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let _edge = Edge::start(&bus, "edge-a", None).await;
    create(&there, "w", "first").await;
    until(&there, "applied", |works| is_done(&works["w"])).await;
    let annotated = |text: &str| json!({"metadata": {"annotations": {"mine": text}}});
    change(&there, "w", annotated(&"x".repeat(70_000))).await;
    until(&there, "not sendable", |works| !is_done(&works["w"])).await;
    change(&there, "w", annotated("short")).await;
    // Well before the first periodic resync.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_done(&there.get("w").await.unwrap()));
}

/// A bus or publisher that refuses large payloads and counts the refusals.
struct SizeLimited<T>(T, Arc<AtomicUsize>);

impl Bus for SizeLimited<Loopback> {
    fn open(&self, session: Session) -> Connection {
        let Connection { publisher, events } = self.0.open(session);
        let publisher = Publisher::new(SizeLimited(publisher, Arc::clone(&self.1)));
        Connection { publisher, events }
    }
}

impl Publish for SizeLimited<Publisher> {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        Box::pin(async move {
            let (bytes, limit) = (outgoing.message.payload.len(), 5_000);
            if bytes > limit {
                self.1.fetch_add(1, Ordering::SeqCst);
                let topic = outgoing.topic;
                Err(PublishError::TooLarge {
                    topic,
                    bytes,
                    limit,
                })
            } else if retain {
                self.0.publish_retained(outgoing).await
            } else {
                self.0.publish(outgoing).await
            }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_status_is_replaced_by_a_reduced_one() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let refusals = Arc::new(AtomicUsize::new(0));
    let limited = SizeLimited(bus.clone(), Arc::clone(&refusals));
    let _edge = Edge::start(&limited, "edge-a", None).await;
    // The test agent echoes the manifests in its status.
    create(&there, "w", &"x".repeat(10_000)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let reduced = there.get("w").await.unwrap();
    let conditions = &reduced.status.as_ref().unwrap().conditions;
    assert_eq!(conditions[0].reason, "Done");
    assert_eq!(conditions[1].reason, "StatusNotSendable");
    assert!(conditions[1].message.contains("5000"));

    // Resyncs neither retry the full status nor rewrite the work.
    let before = refusals.load(Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!(refusals.load(Ordering::SeqCst), before);
    let later = there.get("w").await.unwrap();
    assert_eq!(later.resource_version(), reduced.resource_version());

    change(&there, "w", json!({"spec": spec("small")})).await;
    until(&there, "the full status", |works| is_done(&works["w"])).await;
}

/// Returns a work with the last-applied annotation of a client-side `kubectl apply`.
fn applied(name: &str, bytes: usize) -> ManifestWork {
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "m", "namespace": "default"}, "data": {"text": "x".repeat(bytes)},
    });
    let mut work = json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": name},
        "spec": {"workload": {"manifests": [map]}},
    });
    // The annotation cannot be any larger.
    let mut copy = work.to_string();
    copy.truncate(240_000);
    work["metadata"]["annotations"] =
        json!({"kubectl.kubernetes.io/last-applied-configuration": copy, "mine": "1"});
    serde_json::from_value(work).unwrap()
}

#[tokio::test(start_paused = true)]
async fn works_from_kubectl_apply_are_delivered_and_deleted() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let edge = Edge::start(&bus, "edge-a", None).await;
    let here = edge.api("edge-a");
    for (name, bytes) in [("large", 120_000), ("largest", 511_800)] {
        let params = PostParams::default();
        there.create(&params, &applied(name, bytes)).await.unwrap();
        until(&here, name, |works| works.contains_key(name)).await;
        let work = here.get(name).await.unwrap();
        assert!(work.spec.workload.manifests[0].as_json().len() > bytes);
        assert_eq!(work.annotations()["mine"], "1");
        let copy = "kubectl.kubernetes.io/last-applied-configuration";
        assert!(!work.annotations().contains_key(copy));
        delete(&there, name).await;
        until(&there, "gone", |works| !works.contains_key(name)).await;
        until(&here, "gone", |works| !works.contains_key(name)).await;
    }
}

/// Oversized annotations block sending but never deletion, whether or not the agent has an older
/// version.
#[tokio::test(start_paused = true)]
async fn a_work_that_cannot_be_sent_can_be_deleted() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let (there, away) = (on_hub(&api, "edge-a"), on_hub(&api, "edge-b"));
    let edge = Edge::start(&bus, "edge-a", None).await;
    let here = edge.api("edge-a");
    create(&there, "had", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    let long =
        json!({"metadata": {"annotations": {"mine": "x".repeat(200_000)}}, "spec": spec("second")});
    create(&there, "new", "first").await;
    create(&away, "away", "first").await;
    for (api, name) in [(&there, "had"), (&there, "new"), (&away, "away")] {
        change(api, name, long.clone()).await;
        let said = |works: &BTreeMap<String, ManifestWork>| {
            let status = works[name].status.as_ref();
            let mut conditions = status.into_iter().flat_map(|status| &status.conditions);
            conditions.any(|condition| {
                condition.reason == "NotSendable" && condition.message.contains("mine has 200000")
            })
        };
        until(api, name, said).await;
    }
    for (api, name) in [(&there, "had"), (&there, "new"), (&away, "away")] {
        delete(api, name).await;
        until(api, name, |works| !works.contains_key(name)).await;
    }
    until(&here, "gone", BTreeMap::is_empty).await;
}

/// An invalid manifest does not block the bundle.
#[tokio::test(start_paused = true)]
async fn a_bundle_with_a_manifest_that_cannot_be_applied_arrives() {
    let bus = Loopback::new();
    let edge = Edge::start(&bus, "edge-a", None).await;
    let here = edge.api("edge-a");
    let source = Source::new("hub", dialect(), WorkCodec(Form::Bundles)).unwrap();
    let mut work: ManifestWork = serde_json::from_value(json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "w", "namespace": "edge-a", "uid": "u", "generation": 1},
        "spec": spec("first"),
    }))
    .unwrap();
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "taken-out"}});
    let pod = serde_json::from_value(pod).unwrap();
    work.spec.workload.manifests.insert(0, pod);
    let mut outgoing = source.send(Action::CreateRequest, &work).unwrap();
    let text = String::from_utf8(outgoing.message.payload.to_vec()).unwrap();
    let text = text.replace(r#""name":"taken-out""#, r#""generateName":"web-""#);
    assert!(text.contains("generateName"));
    // The agent also reports an oversized manifest.
    let text = text.replace("first", &"x".repeat(600_000));
    assert!(text.len() > 600_000);
    outgoing.message.payload = text.into();
    let connection = bus.open(Session::default());
    connection.publisher.publish(outgoing).await.unwrap();
    until(&here, "w", |works| works.contains_key("w")).await;
    let manifests = here.get("w").await.unwrap().spec.workload.manifests;
    assert_eq!(manifests.len(), 2);
    assert!(manifests[0].as_json().contains("generateName"));
}

/// The enhancement's single-manifest event returns the object's full status.
#[tokio::test(start_paused = true)]
async fn a_manifest_event_is_answered_with_the_status_of_its_object() {
    let bus = Loopback::new();
    let agent = AgentEvents {
        cluster: "edge-a".into(),
        agent: "edge-a-work-agent".to_owned(),
        dialect: Dialect::Enhancement,
        form: Form::Bundle,
        storage: Storage::Memory,
        options: options(),
    };
    let works = AgentWorks::start(agent, &bus).await.unwrap();
    let here: Api<ManifestWork> = Api::namespaced(works.client(), "edge-a");
    let codec = WorkCodec(Form::Manifest);
    let source = Source::new("hub", Dialect::Enhancement, codec).unwrap();
    let work = serde_json::from_value(json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "w", "namespace": "edge-a", "uid": "u", "generation": 1},
        "spec": spec("first"),
    }));
    let filters = vec!["/sources/hub/clusters/+/status".to_owned()];
    let mut wire = bus.open(Session {
        filters,
        will: None,
    });
    let outgoing = source.send(Action::CreateRequest, &work.unwrap()).unwrap();
    wire.publisher.publish(outgoing).await.unwrap();
    let there = until(&here, "u", |works| works.contains_key("u")).await;
    assert!(is_single_manifest(there["u"].metadata.annotations.as_ref()));
    // Longer than the hub's API would take.
    let content = json!({"conditions": [{"type": "Progressing", "message": "x".repeat(5_000)}]});
    let value = json!({"name": "status", "fieldValue": {"type": "JsonRaw", "jsonRaw": content.to_string()}});
    let manifest = json!({
        "resourceMeta": {"ordinal": 0, "kind": "ConfigMap", "name": "m"},
        "statusFeedback": {"values": [value]},
        "conditions": [],
    });
    let status = json!({"status": {"resourceStatus": {"manifests": [manifest]}}});
    let params = PatchParams::default();
    here.patch_status("u", &params, &Patch::Merge(status))
        .await
        .unwrap();
    loop {
        let event = tokio::time::timeout(DEADLINE, wire.events.recv()).await;
        let BusEvent::Message(message) = event.unwrap().unwrap() else {
            continue;
        };
        let payload: Value = serde_json::from_slice(&message.message.payload).unwrap();
        if !payload["contentStatus"].is_null() {
            assert_eq!(payload["contentStatus"], content);
            return;
        }
    }
}

/// The clock is set back across a restart with a persistent store.
#[tokio::test(start_paused = true)]
async fn an_agent_keeps_above_the_sequence_ids_of_its_last_life() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let _hub = Hub::start(&bus, api.client()).await;
    let there = on_hub(&api, "edge-a");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("edge-a.redb");
    let edge = Edge::start(&bus, "edge-a", Some(file.clone())).await;
    create(&there, "one", "first").await;
    until(&there, "applied", |works| works.values().all(is_done)).await;
    edge.stop().await;
    // As if it had been an hour ahead.
    let kept = dir.path().join("edge-a.sequence");
    let id: i64 = std::fs::read_to_string(&kept).unwrap().parse().unwrap();
    std::fs::write(&kept, (id + (3_600_000 << 22)).to_string()).unwrap();
    let edge = Edge::start(&bus, "edge-a", Some(file)).await;
    change(&there, "one", json!({"spec": spec("second")})).await;
    until(&there, "second", |works| works.values().all(is_done)).await;
    edge.stop().await;
    let next: i64 = std::fs::read_to_string(&kept).unwrap().parse().unwrap();
    assert!(next > id + (3_600_000 << 22), "{next} {id}");
}

/// Hub and agents converge despite bus faults and restarts.
#[tokio::test(start_paused = true)]
async fn hub_and_agents_converge_under_faults() {
    for seed in 0..6 {
        agree(seed).await;
    }
}

async fn agree(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut random = StdRng::seed_from_u64(seed);
    let api = hub_api().await;
    let bus = Flaky::new(Loopback::new(), seed);
    let mut hub = Hub::start(&bus, api.client()).await;
    let file = |cluster: &str| (cluster == "edge-b").then(|| dir.path().join("works.redb"));
    let mut edges = BTreeMap::new();
    for cluster in CLUSTERS {
        edges.insert(cluster, Edge::start(&bus, cluster, file(cluster)).await);
    }
    for step in 0..120 {
        let cluster = CLUSTERS.choose(&mut random).unwrap();
        let there = on_hub(&api, cluster);
        let name = format!("work-{}", random.random_range(0..8));
        let found = there.get_opt(&name).await.unwrap();
        match random.random_range(0..40) {
            0..38 if found.is_none() => {
                create(&there, &name, &format!("step {step}")).await;
            }
            // It may have gone meanwhile.
            0..24 => {
                let patch = Patch::Merge(json!({"spec": spec(&format!("step {step}"))}));
                let _ = there.patch(&name, &PatchParams::default(), &patch).await;
            }
            24..38 => {
                let _ = there.delete(&name, &DeleteParams::default()).await;
            }
            38 => {
                let edge = edges.remove(cluster).unwrap();
                edge.stop().await;
                edges.insert(*cluster, Edge::start(&bus, cluster, file(cluster)).await);
            }
            _ => {
                drop(hub);
                hub = Hub::start(&bus, api.client()).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..50))).await;
    }
    let harm = bus.calm();
    assert!(harm > 20, "{harm}");
    for cluster in CLUSTERS {
        let all = |works: &BTreeMap<_, ManifestWork>| {
            let going = |work: &ManifestWork| work.metadata.deletion_timestamp.is_some();
            works.values().all(|work| is_done(work) && !going(work))
        };
        let what = format!("seed {seed}, {cluster}");
        let there = on_hub(&api, cluster);
        until(&there, &what, all).await;
        // The state is stable after two more resyncs.
        tokio::time::sleep(Duration::from_secs(25)).await;
        let there = until(&there, &what, all).await;
        let here = until(&edges[cluster].api(cluster), &what, all).await;
        let what = |works: &BTreeMap<String, ManifestWork>| -> Vec<_> {
            let works = works.iter();
            works
                .map(|(name, work)| (name.clone(), work.uid(), json!(work.spec)))
                .collect()
        };
        assert_eq!(what(&here), what(&there), "seed {seed}, {cluster}");
    }
    assert_eq!(hub.link.waiting(), 0);
    for (cluster, edge) in &edges {
        assert_eq!(edge.works.link().waiting(), 0, "seed {seed}, {cluster}");
    }
}

/// A bus that never reports a subscription.
struct Unreachable;

impl Bus for Unreachable {
    fn open(&self, session: Session) -> Connection {
        let (_, events) = tokio::sync::mpsc::channel(1);
        Connection {
            publisher: Loopback::new().open(session).publisher,
            events,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_works_are_counted_while_the_broker_is_unreachable() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let api = hub_api().await;
    let _hub = Hub::start(&Unreachable, api.client()).await;
    for count in 1..=3 {
        create(&on_hub(&api, "edge-a"), &format!("work-{count}"), "first").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let page = recorder.handle().render();
        let series = r#"muster_event_client_waiting{side="source",client="hub"}"#;
        assert!(page.contains(&format!("{series} {count}\n")), "{page}");
    }
}
