//! Hubs that have lost works, or some of their versions.

use tokio::time::sleep;

use super::*;

/// The bus of an agent that does not say that it evicts, like OCM's.
#[derive(Clone)]
struct Unmarked(Loopback);

impl Publish for Unmarked {
    fn publish(&self, mut sent: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        sent.message.properties.retain(|it| it.0 != "ce-evicts");
        self.0.publish(sent, retain)
    }
}

impl Bus for Unmarked {
    fn open(&self, session: Session) -> Connection {
        let (publisher, events) = (Publisher::new(self.clone()), self.0.open(session).events);
        Connection { publisher, events }
    }
}

/// Returns a hub's API with exact copies of these works.
async fn restored(works: &[&ManifestWork]) -> ApiServer {
    let api = hub_api().await;
    let mirror = api.mirror::<ManifestWork>().unwrap();
    for work in works {
        let name = work.name_any();
        let copy = mirror.update("edge-a", &name, |_| Some(json!(work)));
        copy.await.unwrap();
    }
    api
}

async fn applied(api: &ApiServer, name: &str) -> ManifestWork {
    let is_applied = |works: &BTreeMap<String, _>| works.get(name).is_some_and(is_done);
    let mut works = until(&on_hub(api, "edge-a"), "applied", is_applied).await;
    works.remove(name).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_work_that_the_hub_has_lost_vanishes_without_a_deletion() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", None).await;
    create(&on_hub(&api, "edge-a"), "one", "first").await;
    applied(&api, "one").await;
    drop(hub);
    let (here, params) = (edge.api("edge-a"), WatchParams::default());
    let mut events = here.watch(&params, "0").await.unwrap().boxed();
    let empty = hub_api().await;
    let _hub = Hub::start(&bus, empty.client()).await;
    let last = loop {
        if let WatchEvent::Deleted(work) = events.next().await.unwrap().unwrap() {
            break work;
        }
    };
    assert_eq!(last.metadata.deletion_timestamp, None);
}

#[tokio::test(start_paused = true)]
async fn a_new_store_takes_nothing_from_agents_until_it_is_confirmed() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", None).await;
    create(&on_hub(&api, "edge-a"), "one", "first").await;
    applied(&api, "one").await;
    drop(hub);
    let (empty, trust) = (hub_api().await, watch::Sender::new(Trust::New));
    let _hub = Hub::start_with(&bus, empty.client(), trust.clone()).await;
    sleep(ORPHAN_GRACE * 2).await;
    assert_eq!(*trust.borrow(), Trust::Disputed("edge-a".into()));
    edge.api("edge-a").get("one").await.unwrap();
    trust.send_replace(Trust::Trusted);
    until(&edge.api("edge-a"), "gone", BTreeMap::is_empty).await;
}

#[tokio::test(start_paused = true)]
async fn the_hub_keeps_the_grace_period_for_an_agent_that_does_not_evict() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&Unmarked(bus.clone()), "edge-a", None).await;
    create(&on_hub(&api, "edge-a"), "one", "first").await;
    applied(&api, "one").await;
    drop(hub);
    let (empty, here) = (hub_api().await, edge.api("edge-a"));
    let _hub = Hub::start(&bus, empty.client()).await;
    sleep(ORPHAN_GRACE * 9 / 10).await;
    assert!(
        !here
            .list(&ListParams::default())
            .await
            .unwrap()
            .items
            .is_empty()
    );
    until(&here, "gone", BTreeMap::is_empty).await;
}

#[tokio::test(start_paused = true)]
async fn a_version_that_stands_for_another_spec_after_a_restore_is_delivered() {
    let dir = tempfile::tempdir().unwrap();
    let file = Some(dir.path().join("works.redb"));
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let edge = Edge::start(&bus, "edge-a", file.clone()).await;
    create(&on_hub(&api, "edge-a"), "one", "first").await;
    let backup = applied(&api, "one").await;
    change(
        &on_hub(&api, "edge-a"),
        "one",
        json!({"spec": spec("second")}),
    )
    .await;
    applied(&api, "one").await;
    edge.stop().await;
    drop(hub);

    let api = restored(&[&backup]).await;
    let _hub = Hub::start(&bus, api.client()).await;
    let third = change(
        &on_hub(&api, "edge-a"),
        "one",
        json!({"spec": spec("third")}),
    )
    .await;
    assert_eq!(third.metadata.generation, Some(2));
    sleep(Duration::from_secs(120)).await;
    let _edge = Edge::start(&bus, "edge-a", file).await;
    assert_eq!(applied(&api, "one").await.spec, third.spec);
}

/// A bus that records the UIDs of the specs that a hub sends, and strips the digests of an agent.
#[derive(Clone, Default)]
struct Plain(Loopback, watch::Sender<BTreeSet<String>>);

impl Publish for Plain {
    fn publish(&self, mut sent: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        sent.message.properties.retain(|it| it.0 != "ce-digests");
        self.1
            .send_modify(|uids| uids.extend(uid_of(&sent).cloned()));
        self.0.publish(sent, retain)
    }
}

impl Bus for Plain {
    fn open(&self, session: Session) -> Connection {
        let (publisher, events) = (Publisher::new(self.clone()), self.0.open(session).events);
        Connection { publisher, events }
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_hub_sends_only_what_the_agent_lacks() {
    for has_digests in [true, false] {
        let (bus, api, dir) = (
            Plain::default(),
            hub_api().await,
            tempfile::tempdir().unwrap(),
        );
        let stripping = Plain(bus.0.clone(), watch::Sender::default());
        let agents: &dyn Bus = if has_digests { &bus.0 } else { &stripping };
        let (file, there) = (Some(dir.path().join("works.redb")), on_hub(&api, "edge-a"));
        let hub = Hub::start(&bus.0, api.client()).await;
        let edge = Edge::start(agents, "edge-a", file.clone()).await;
        let mut uids = BTreeMap::new();
        for name in ["same", "changed", "labelled"] {
            uids.insert(name, create(&there, name, name).await.uid().unwrap());
            applied(&api, name).await;
        }
        drop(hub);
        edge.stop().await;
        let edge = Edge::start(agents, "edge-a", file).await;
        change(&there, "changed", json!({"spec": spec("second")})).await;
        change(
            &there,
            "labelled",
            json!({"metadata": {"labels": {"a": "new"}}}),
        )
        .await;

        let _hub = Hub::start(&bus, api.client()).await;
        applied(&api, "changed").await;
        let is_labelled =
            |all: &BTreeMap<String, ManifestWork>| all["labelled"].labels()["a"] == "new";
        until(&edge.api("edge-a"), "the label", is_labelled).await;
        sleep(Duration::from_secs(180)).await;
        uids.retain(|name, _| *name != "same" || !has_digests);
        assert_eq!(*bus.1.borrow(), uids.into_values().collect::<BTreeSet<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_hub_sends_all_works_to_an_agent_that_never_asks() {
    let (bus, api) = (Loopback::new(), hub_api().await);
    let hub = Hub::start(&bus, api.client()).await;
    let _edge = Edge::start(&bus, "edge-a", None).await;
    create(&on_hub(&api, "edge-a"), "one", "first").await;
    let uid = applied(&api, "one").await.uid().unwrap();
    drop(hub);
    let silent = Plain::default();
    let _hub = Hub::start(&silent, api.client()).await;
    sleep(Duration::from_secs(110)).await;
    assert!(silent.1.borrow().is_empty());
    sleep(Duration::from_secs(20)).await;
    assert_eq!(*silent.1.borrow(), [uid].into());
}
