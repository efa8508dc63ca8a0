//! Works of a hub's API, through its source.

use std::time::Duration;

use futures::StreamExt;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::runtime::watcher;
use kube::{Api, ResourceExt};
use muster_api::work::ManifestWork;
use muster_cloudevents::extension::{
    DELETION_TIMESTAMP, METADATA, RESOURCE_ID, RESOURCE_VERSION, SEQUENCE_ID,
};
use muster_cloudevents::sequence::Sequence;
use muster_cloudevents::{Dialect, Event, Topics};
use muster_testing::eventually;
use muster_workclient::events::{SourceEvents, SourceSession, Trust};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::site::{BUNDLES, Site, create, event, request, typed};

/// Starts the source of the site's hub, and waits until it has nothing to send.
pub(crate) async fn start_source(site: &Site) -> AbortOnDropHandle<()> {
    start_source_with(site, Duration::ZERO).await
}

async fn start_source_with(site: &Site, orphan_grace: Duration) -> AbortOnDropHandle<()> {
    let dialect = Dialect::SdkGo(Topics::standard(Some("kube")));
    let (events, trust) = (
        SourceEvents::new("kube".into(), dialect),
        watch::Sender::new(Trust::Trusted),
    );
    let mut session = SourceSession::guarded(events, site.hub(), orphan_grace, trust).unwrap();
    let events = watcher(Api::all(site.hub()), watcher::Config::default());
    let mut events = events.filter_map(async |event| event.ok()).boxed();
    session.load(&mut events).await;
    let link = session.join(&site.agents);
    let running = AbortOnDropHandle::new(tokio::spawn(session.run(events)));
    eventually("the source to be idle", async || {
        (link.waiting() == 0).then_some(()).ok_or("busy")
    })
    .await;
    running
}

pub(crate) fn spec(text: &str) -> Value {
    json!({"workload": {"manifests": [{"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "default", "name": "web"}, "data": {"text": text}}]}})
}

pub(crate) async fn set_spec(works: &Api<ManifestWork>, name: &str, spec: Value) {
    let patch = Patch::Merge(json!({"spec": spec}));
    works
        .patch(name, &PatchParams::default(), &patch)
        .await
        .unwrap();
}

pub(crate) async fn until(
    works: &Api<ManifestWork>,
    name: &str,
    test: impl Fn(Option<&ManifestWork>) -> bool,
) {
    eventually(name, async || {
        let work = works.get_opt(name).await.unwrap();
        test(work.as_ref())
            .then_some(())
            .ok_or_else(|| format!("{work:?}"))
    })
    .await;
}

/// Creates a work at generation 2, and returns its UID.
async fn changed_work(works: &Api<ManifestWork>, name: &str) -> String {
    let work = typed(json!({"metadata": {"name": name}, "spec": spec("first")}));
    let uid = create(works, &work).await.uid().unwrap();
    set_spec(works, name, spec("second")).await;
    uid
}

fn status(uid: &str, version: i64, condition: &str) -> Event {
    let conditions = json!({"conditions": [{"type": condition, "status": "True", "reason": "Done",
        "message": "", "observedGeneration": version, "lastTransitionTime": "2026-01-02T03:04:05Z"}]});
    event(&format!("{BUNDLES}.status.update_request"), "edge-a")
        .with(RESOURCE_ID, uid)
        .with(RESOURCE_VERSION, version.to_string())
        .with(
            SEQUENCE_ID,
            Sequence::new().next(jiff::Timestamp::now().as_millisecond()),
        )
        .with_json(conditions.to_string())
}

/// Rows 18, 19 and 22.
#[tokio::test]
async fn a_resync_gets_what_the_agent_lacks() {
    let site = Site::start().await;
    let works = Api::namespaced(site.hub(), "edge-a");
    let (old, current) = (
        changed_work(&works, "old").await,
        changed_work(&works, "current").await,
    );
    changed_work(&Api::namespaced(site.hub(), "edge-b"), "other").await;
    let (_source, peer) = (start_source(&site).await, site.peer("edge-a").await);
    let mut events = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    let mut answers = async |known: &[(&str, i64)]| {
        peer.resync(BUNDLES, "edge-a", known).await.unwrap();
        let mut answers = [events.next().await, events.next().await].map(|event| {
            assert_eq!(event.kind, format!("{BUNDLES}.spec.resync_response"));
            let (id, version) = (
                event.require(RESOURCE_ID),
                event.require_integer(RESOURCE_VERSION),
            );
            (
                id.unwrap().to_owned(),
                version.unwrap(),
                event.get(DELETION_TIMESTAMP).is_some(),
            )
        });
        answers.sort();
        answers
    };
    let known = [(&*old, 1), (&*current, 2), ("orphan", 7)];
    assert_eq!(
        answers(&known).await,
        [(old.clone(), 2, false), ("orphan".to_owned(), 7, true)]
    );
    let mut all = [(old, 2, false), (current, 2, false)];
    all.sort();
    assert_eq!(answers(&[]).await, all);
}

#[tokio::test]
async fn an_orphan_of_another_agent_is_not_deleted_before_the_grace_period() {
    let site = Site::start().await;
    let works = Api::namespaced(site.hub(), "edge-a");
    let uid = changed_work(&works, "web").await;
    let _source = start_source_with(&site, Duration::from_secs(3600)).await;
    let peer = site.peer("edge-a").await;
    let mut events = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    for _ in 0..3 {
        peer.resync(BUNDLES, "edge-a", &[("orphan", 7)])
            .await
            .unwrap();
        assert_eq!(events.next().await.require(RESOURCE_ID).unwrap(), uid);
    }
}

/// Rows 20, 25 and 26.
#[tokio::test]
async fn a_status_keeps_its_generation_and_a_deletion_waits_for_the_agent() {
    let site = Site::start().await;
    let works = Api::namespaced(site.hub(), "edge-a");
    let uid = changed_work(&works, "web").await;
    let (_source, peer) = (start_source(&site).await, site.peer("edge-a").await);
    let mut events = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    peer.publish(status(&uid, 1, "Applied")).await.unwrap();
    let is_old = |work: &ManifestWork| {
        Some(
            work.status
                .as_ref()?
                .conditions
                .first()?
                .observed_generation
                == Some(1),
        )
    };
    until(&works, "web", |work| work.and_then(is_old) == Some(true)).await;

    works.delete("web", &DeleteParams::default()).await.unwrap();
    let live = events.next().await;
    peer.resync(BUNDLES, "edge-a", &[(&uid, 3)]).await.unwrap();
    for deletion in [live, events.next().await] {
        assert!(deletion.get(DELETION_TIMESTAMP).is_some());
        let last = muster_cloudevents::work::decode_spec(&deletion).unwrap();
        assert_eq!(last.spec, works.get("web").await.unwrap().spec);
        assert!(
            deletion
                .require(METADATA)
                .unwrap()
                .contains(r#""name":"web""#)
        );
    }
    works.get("web").await.unwrap();
    peer.publish(status(&uid, 1, "Deleted")).await.unwrap();
    until(&works, "web", |work| work.is_none()).await;
}

#[tokio::test]
async fn a_large_object_waits_for_an_agent_that_takes_it() {
    let site = Site::start().await;
    let works = Api::namespaced(site.hub(), "edge-a");
    let (_source, peer) = (start_source(&site).await, site.peer("edge-a").await);
    let earlier = peer.subscribe(BUNDLES, "edge-a").await.unwrap();
    let large = typed(json!({"metadata": {"name": "large"}, "spec": spec(&"x".repeat(600_000))}));
    create(&works, &large).await;
    peer.resync(BUNDLES, "edge-a", &[]).await.unwrap();
    let says_so = |work: Option<&ManifestWork>| json!(work).to_string().contains("NotSendable");
    until(&works, "large", says_so).await;
    drop(earlier);

    let mut subscription = tonic::Request::new(request(BUNDLES, "edge-a"));
    (subscription.metadata_mut()).insert(muster_net::packing::HEADER, "1".parse().unwrap());
    let mut events = peer.0.subscribe(subscription).await.unwrap().into_inner();
    peer.resync(BUNDLES, "edge-a", &[]).await.unwrap();
    let spec = async {
        loop {
            let event = events.message().await.unwrap().unwrap();
            if event.kind.contains(".spec.") {
                return event;
            }
        }
    };
    let spec = crate::soon(spec).await;
    let data = muster_net::packing::unpack_alone(&spec.binary_data, 1 << 20);
    assert!(data.unwrap().len() > 600_000);
}
