//! No API server has validated a work that arrives as an event. Whatever the codec accepts must be
//! stored, take a status, and go when it is deleted.

use std::time::Duration;

use futures::{FutureExt, StreamExt};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use muster_api::work::ManifestWork;
use muster_apiserver::Storage;
use muster_cloudevents::bus::{Bus, Loopback, Session};
use muster_cloudevents::client::{AgentStore, ClientOptions};
use muster_cloudevents::work::{Form, WorkCodec};
use muster_cloudevents::{Action, Agent, Dialect, Outgoing, Source, ToAgent, Topics};
use muster_fuzz::Corpus;
use serde_json::{Value, json};

use super::session::AgentSession;
use super::{AgentEvents, AgentWorks};
use crate::store::agent_store;

const CODEC: WorkCodec = WorkCodec(Form::Bundles);
const CONFIG_MAP: &str = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m"}}"#;

fn dialect() -> Dialect {
    Dialect::SdkGo(Topics::standard(Some("hub")))
}

/// Returns a valid event for the work with the UID `u`.
fn event(deleted_at: Option<&str>) -> Outgoing {
    let work = serde_json::from_value(json!({
        "metadata": {"name": "w", "namespace": "edge", "uid": "u", "generation": 1,
            "deletionTimestamp": deleted_at},
        "spec": {"workload": {"manifests": [CONFIG_MAP.parse::<Value>().unwrap()]}},
    }));
    let source = Source::new("hub", dialect(), CODEC).unwrap();
    source.send(Action::UpdateRequest, &work.unwrap()).unwrap()
}

/// Returns its deletion, with this data. sdk-go sends none.
fn deletion(data: &str) -> Outgoing {
    let mut deletion = event(Some("2026-01-01T00:00:00Z"));
    deletion.message.payload = data.to_owned().into();
    deletion
}

fn set_property(event: &mut Outgoing, suffix: &str, value: String) {
    let mut properties = event.message.properties.iter_mut();
    let property = properties.find(|(name, _)| name.ends_with(suffix));
    property.unwrap().1 = value;
}

/// The clock is paused, so this waits until all tasks are idle.
async fn idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

struct Edge {
    bus: Loopback,
    works: AgentWorks,
}

impl Edge {
    async fn start() -> Self {
        let events = AgentEvents {
            cluster: "edge".into(),
            agent: "agent".into(),
            dialect: dialect(),
            form: Form::Bundles,
            storage: Storage::Memory,
            options: ClientOptions::default(),
        };
        let bus = Loopback::new();
        let works = AgentWorks::start(events, &bus).await.unwrap();
        Self { bus, works }
    }

    fn api(&self) -> Api<ManifestWork> {
        Api::namespaced(self.works.client(), "edge")
    }

    async fn publish(&self, event: Outgoing) {
        idle().await;
        let source = self.bus.open(Session::default());
        source.publisher.publish(event).await.unwrap();
    }

    async fn stored(&self) -> Option<ManifestWork> {
        idle().await;
        let works = self.api().list(&ListParams::default()).await.unwrap();
        works.into_iter().next()
    }

    /// Takes a work from its creation to its deletion. Returns `false` if the codec rejects it.
    async fn completes(&self, metadata: &Value, data: String) -> bool {
        let mut spec = event(None);
        spec.message.payload = data.into();
        set_property(&mut spec, "metadata", metadata.to_string());
        let agent = Agent::new("agent", "edge", dialect(), CODEC).unwrap();
        let Ok(ToAgent::Spec(sent)) = agent.receive(&spec.topic, spec.message.clone()) else {
            return false;
        };

        let (api, params) = (self.api(), PatchParams::default());
        let mut name = String::new();
        for (event, reason) in [(spec, "Created"), (deletion(""), "Deleting")] {
            self.publish(event).await;
            let work = self.stored().await.expect("it is stored");
            assert_eq!(work.spec, sent.spec);
            name = work.name_any();
            let condition = json!({"type": "Applied", "status": "False", "reason": reason,
                "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let patch = Patch::Merge(json!({"status": {"conditions": [condition]}}));
            api.patch_status(&name, &params, &patch).await.unwrap();
        }
        let patch = Patch::Merge(json!({"metadata": {"finalizers": []}}));
        api.patch(&name, &params, &patch).await.unwrap();
        assert_eq!(self.stored().await, None);
        true
    }
}

async fn assert_completes(metadata: &Value, manifest: &str) {
    let data = format!(r#"{{"manifests":[{CONFIG_MAP},{manifest}]}}"#);
    assert!(Edge::start().await.completes(metadata, data).await);
}

#[tokio::test(start_paused = true)]
async fn only_a_valid_spec_in_a_deletion_replaces_the_stored_one() {
    let last = CONFIG_MAP.replace("\"m\"", "\"last\"");
    for (data, expected) in [
        (format!(r#"{{"manifests":[{last}]}}"#), &*last),
        (r#"{"manifests":[]}"#.to_owned(), CONFIG_MAP),
        ("{".to_owned(), CONFIG_MAP),
    ] {
        let edge = Edge::start().await;
        edge.publish(event(None)).await;
        edge.publish(deletion(&data)).await;
        let work = edge.stored().await.unwrap();
        assert!(work.metadata.deletion_timestamp.is_some());
        assert_eq!(work.spec.workload.manifests[0].as_json(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_work_that_violates_its_schema_completes() {
    for manifest in ["{}", r#"{"kind":1}"#, "[]", "null", "1", r#""{}""#] {
        assert_completes(&json!({}), manifest).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_work_that_the_store_cannot_parse_completes() {
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let values = [124, 126, 127, 10_000, 95, 96].map(nested).into_iter();
    for value in values.chain(["1e999".into(), r#""\ud800""#.into()]) {
        let manifest = CONFIG_MAP.replacen('{', &format!(r#"{{"data":{value},"#), 1);
        assert_completes(&json!({}), &manifest).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_delivers_a_manifest_with_line_breaks() {
    let edge = Edge::start().await;
    let mut events = edge
        .api()
        .watch(&WatchParams::default(), "0")
        .await
        .unwrap()
        .boxed();
    let mut spec = event(None);
    let manifest = CONFIG_MAP.replace(',', ",\r\n");
    spec.message.payload = format!(r#"{{"manifests":[{manifest}]}}"#).into();
    edge.publish(spec).await;
    let Some(Ok(WatchEvent::Added(work))) = events.next().await else {
        panic!("no work was added");
    };
    let manifest = work.spec.workload.manifests[0].to_value().unwrap();
    assert_eq!(manifest, CONFIG_MAP.parse::<Value>().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_write_that_needs_an_unparsable_spec_fails_and_keeps_it() {
    let edge = Edge::start().await;
    let mut spec = event(None);
    spec.message.payload = r#"{"manifests":[1e999]}"#.into();
    edge.publish(spec).await;
    let before = edge.stored().await;
    let (api, params) = (edge.api(), PatchParams::default());
    let patch = Patch::Merge(json!({"spec": {"deleteOption": {}}}));
    for error in [
        api.patch("w", &params, &patch).await.unwrap_err(),
        api.delete("w", &DeleteParams::default()).await.unwrap_err(),
    ] {
        let error = error.to_string();
        assert!(error.contains("failed to decode ManifestWork"), "{error}");
    }
    assert_eq!(edge.stored().await, before);
}

#[tokio::test(start_paused = true)]
async fn only_a_change_of_content_counts_as_a_generation_without_versions() {
    let edge = Edge::start().await;
    for (manifest, generation) in [
        (r#"{"a":1,"b":2}"#, 1),
        (r#"{"b":2, "a":1}"#, 1),
        (r#"{"a":2,"b":2}"#, 2),
    ] {
        let mut spec = event(None);
        spec.message.payload = format!(r#"{{"manifests":[{manifest}]}}"#).into();
        set_property(&mut spec, "resourceversion", "0".to_owned());
        edge.publish(spec).await;
        let work = edge.stored().await.unwrap();
        assert_eq!(work.metadata.generation, Some(generation), "{manifest}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_work_with_invalid_metadata_completes() {
    for metadata in [
        json!({"labels": {"team": "two words"}}),
        json!({"annotations": {"a/b/c": ""}}),
        json!({"finalizers": ["two words"]}),
        json!({"deletionGracePeriodSeconds": 30}),
    ] {
        assert_completes(&metadata, CONFIG_MAP).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_falls_behind_finds_the_deletion_that_it_missed() {
    let server = agent_store(Storage::Memory).watch_queue(1).build();
    let (server, bus) = (server.await.unwrap(), Loopback::new());
    let agent = Agent::new("agent", "edge", dialect(), CODEC).unwrap();
    let session =
        AgentSession::connect(agent, ClientOptions::default(), &server, false, &bus).unwrap();
    let store = session.store();
    tokio::spawn(session.run());
    idle().await;
    let source = bus.open(Session::default());
    source.publisher.publish(event(None)).await.unwrap();
    idle().await;
    assert!(store.find("u").is_some());

    // Without a yield in between, the first write fills the watch's queue.
    let name = store.index.borrow().get("u").unwrap().name.clone();
    let labeled = |work: Option<Value>| {
        let mut work = work?;
        work["metadata"]["labels"]["a"] = json!("b");
        Some(work)
    };
    for change in [labeled, |_| None] {
        let write = store.mirror.update("edge", &name, change);
        write.now_or_never().expect("it does not yield").unwrap();
    }
    idle().await;
    assert!(store.find("u").is_some());
    // The paused clock skips the delay of the relist. The entry goes once `Deleted` is sent.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(store.find("u").is_none());
}

#[test]
fn fuzz_received_works() {
    let seed = json!({
        "metadata": {"name": "w", "generateName": "w-", "labels": {"a": "b"}, "annotations": {"c": "d"},
            "creationTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0,
            "finalizers": ["example.org/a"]},
        "data": {
            "manifests": [CONFIG_MAP.parse::<Value>().unwrap()],
            "deleteOption": {"propagationPolicy": "Orphan", "ttlSecondsAfterFinished": 1},
            "manifestConfigs": [{
                "resourceIdentifier": {"resource": "configmaps", "name": "m"},
                "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [{"name": "a", "path": ".a"}]}],
                "updateStrategy": {"type": "ServerSideApply",
                    "serverSideApply": {"fieldManager": "work-agent"}}}]},
    });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().unwrap();
    let (mut clean, mut taken) = (None, 0);
    Corpus::json([seed]).fuzz_json(|work| {
        // A failure drops the agent, so that its work does not fail the next input too.
        let edge = clean.take();
        let edge = edge.unwrap_or_else(|| runtime.block_on(Edge::start()));
        let completes = edge.completes(&work["metadata"], work["data"].to_string());
        taken += usize::from(runtime.block_on(completes));
        clean = Some(edge);
    });
    assert!(taken > 100, "{taken}");
}
