//! Watches that spare bytes, against a server that behaves like kube-apiserver.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{StreamExt, stream};
use http::header::ACCEPT;
use http_body::Frame;
use http_body_util::StreamBody;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::DynamicObject;
use kube::client::Body;
use kube::runtime::watcher::{Config, Event};
use kube::{Api, Client, ResourceExt};
use muster_net::packing::{self, Mode, Packer, Pieces, line};
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::sparing::MAX_OBJECTS;
use crate::{Collection, OwnWrites, Steps, list_watch};

type Chunks = stream::BoxStream<'static, Bytes>;

fn respond(
    code: u16,
    chunks: Chunks,
) -> http::Response<impl http_body::Body<Data = Bytes, Error = Infallible>> {
    let frames = chunks.map(|it| Ok(Frame::data(it)));
    let response = http::Response::builder().status(code);
    response.body(StreamBody::new(frames)).unwrap()
}

fn whole(body: impl Into<Bytes>) -> Chunks {
    stream::iter([body.into()]).boxed()
}

fn collection(
    answer: impl Fn(&http::Request<Body>) -> (u16, Chunks) + Send + 'static,
) -> Collection {
    let server = tower::service_fn(move |request| {
        let (code, chunks) = answer(&request);
        std::future::ready(Ok::<_, Infallible>(respond(code, chunks)))
    });
    let resource = kube::api::ApiResource::erase::<ConfigMap>(&());
    let api = Api::<DynamicObject>::namespaced_with(Client::new(server, "a"), "a", &resource);
    Collection::new(api, Config::default())
}

/// Applies all steps that are due to a consumer's objects.
async fn follow(steps: &mut Steps, seen: &mut BTreeMap<String, Value>) {
    while let Ok(Some(step)) = timeout(Duration::from_secs(5), steps.next()).await {
        match step.map(crate::Step::into_event::<DynamicObject>) {
            Ok(Event::Init) => seen.clear(),
            Ok(Event::InitApply(it) | Event::Apply(it)) => {
                let old = seen.insert(it.name_any(), json!(it));
                let is_older = |old: Value| version(&old) >= version(&json!(it));
                assert!(!old.is_some_and(is_older), "{it:?} is no newer");
            }
            Ok(Event::Delete(it)) => drop(seen.remove(&it.name_any())),
            Ok(Event::InitDone) | Err(_) => {}
        }
    }
}

fn version(object: &Value) -> usize {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.unwrap().parse().unwrap()
}

fn metadata(object: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": object["metadata"]})
}

#[derive(Default)]
struct Server {
    objects: BTreeMap<String, Value>,
    /// Each has the resource version of its position, from 1.
    events: Vec<(&'static str, Value)>,
    /// With whether it has only metadata.
    watch: Option<(mpsc::UnboundedSender<Bytes>, bool)>,
    fails_next_read: bool,
    is_down: bool,
    /// How many events the backup has.
    backup: usize,
    reads: usize,
}

impl Server {
    fn send(&self, at: usize) {
        let (kind, object) = &self.events[at];
        if let Some((watch, only_metadata)) = &self.watch {
            let object = if *only_metadata {
                metadata(object)
            } else {
                object.clone()
            };
            let _ = watch
                .unbounded_send(format!("{}\n", json!({"type": kind, "object": object})).into());
        }
    }

    fn write(&mut self, name: &str, removes: bool) -> Value {
        let (old, version) = (
            self.objects.remove(name),
            (self.events.len() + 1).to_string(),
        );
        let uid = old
            .as_ref()
            .map_or(json!(version), |it| it["metadata"]["uid"].clone());
        let object = json!({"metadata": {"name": name, "uid": uid, "resourceVersion": version},
            "data": version});
        if !removes {
            self.objects.insert(name.to_owned(), object.clone());
        }
        let kind = match old {
            None if removes => return object,
            None => "ADDED",
            Some(_) if removes => "DELETED",
            Some(_) => "MODIFIED",
        };
        self.events.push((kind, object.clone()));
        self.send(self.events.len() - 1);
        object
    }

    /// Drops the watch, and the requests that follow, as a stopped server does.
    fn stop(&mut self) {
        (self.watch, self.is_down) = (None, true);
    }

    /// Goes back to the backup, and gives out the later versions again.
    fn restore(&mut self) {
        self.events.truncate(self.backup);
        self.objects.clear();
        for (kind, object) in &self.events {
            let name = object["metadata"]["name"].as_str().unwrap().to_owned();
            match *kind {
                "DELETED" => self.objects.remove(&name),
                "BOOKMARK" => None,
                _ => self.objects.insert(name, object.clone()),
            };
        }
    }

    /// Uses up versions, as changes of other types do.
    fn advance(&mut self, versions: u8) {
        for _ in 0..versions {
            let version = (self.events.len() + 1).to_string();
            let bookmark = json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": "", "resourceVersion": version}});
            self.events.push(("BOOKMARK", bookmark));
        }
    }

    fn answer(&mut self, request: &http::Request<Body>) -> (u16, Chunks) {
        let accept = request.headers().get(ACCEPT);
        let only_metadata = accept.is_some_and(|it| it.to_str().unwrap().contains("Metadata"));
        let query = request.uri().query().unwrap_or_default();
        let failure = |code| {
            (
                code,
                whole(json!({"kind": "Status", "code": code}).to_string()),
            )
        };
        if self.is_down {
            return failure(503);
        }
        if let Some((_, name)) = request.uri().path().split_once("configmaps/") {
            self.reads += 1;
            return match self.objects.get(name) {
                _ if std::mem::take(&mut self.fails_next_read) => failure(500),
                Some(object) => (200, whole(packing::gzip(object.to_string().as_bytes()))),
                None => failure(404),
            };
        }
        if query.contains("watch=true") {
            let after = query
                .split('&')
                .find_map(|it| it.strip_prefix("resourceVersion="));
            let (sender, events) = mpsc::unbounded();
            self.watch = Some((sender, only_metadata));
            (after.unwrap().parse().unwrap()..self.events.len()).for_each(|at| self.send(at));
            return (200, events.boxed());
        }
        let mut list = json!({"metadata": {"resourceVersion": self.events.len().to_string()},
            "apiVersion": "v1", "kind": "List", "items": self.objects.values().collect::<Vec<_>>()});
        if only_metadata {
            list["kind"] = "PartialObjectMetadataList".into();
            let mut parameters = query.split('&');
            let first = parameters.find_map(|it| it.strip_prefix("continue="));
            let first: usize = first.map_or(0, |it| it.parse().unwrap());
            let page = self.objects.values().skip(first).take(MAX_OBJECTS);
            list["items"] = page.map(metadata).collect();
            let next = Some(first + MAX_OBJECTS).filter(|it| *it < self.objects.len());
            list["metadata"]["continue"] = json!(next.map(|it| it.to_string()));
        }
        (200, whole(list.to_string()))
    }
}

#[derive(Debug, Clone)]
enum Act {
    Change(u8),
    OwnChange(u8),
    Delete(u8),
    Grow,
    FailRead,
    EndWatch,
    Follow,
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let act = prop_oneof![
        6 => (0..3_u8).prop_map(Act::Change),
        6 => (0..3_u8).prop_map(Act::OwnChange),
        3 => (0..3_u8).prop_map(Act::Delete),
        1 => Just(Act::Grow),
        2 => Just(Act::FailRead),
        2 => Just(Act::EndWatch),
        6 => Just(Act::Follow),
    ];
    prop::collection::vec(act, 1..30)
}

async fn play(acts: Vec<Act>) {
    let (server, writes) = (Arc::<Mutex<Server>>::default(), OwnWrites::default());
    let shared = Arc::clone(&server);
    let collection = collection(move |request| shared.lock().unwrap().answer(request));
    let collection = Arc::new(collection.without_echoes(writes.clone()));
    let (mut steps, mut seen) = (list_watch(collection, Arc::default()), BTreeMap::new());
    let (server, mut only_own) = (|| server.lock().unwrap(), false);
    for act in acts.into_iter().chain([Act::Follow]) {
        match act {
            Act::Change(name) => drop(server().write(&name.to_string(), false)),
            Act::Delete(name) => drop(server().write(&name.to_string(), true)),
            Act::Grow => {
                (0..MAX_OBJECTS).for_each(|it| drop(server().write(&format!("n{it}"), false)));
            }
            Act::FailRead => server().fails_next_read = true,
            Act::EndWatch => server().watch = None,
            Act::OwnChange(name) => {
                let known = server().objects.get(&name.to_string()).cloned();
                if let Some(known) = known {
                    let writing = writes.begin(known["metadata"]["uid"].as_str().unwrap());
                    let object = server().write(&name.to_string(), false);
                    writing.succeeded(|| serde_json::from_value::<DynamicObject>(object).ok());
                }
                continue;
            }
            Act::Follow => {
                let reads = server().reads;
                follow(&mut steps, &mut seen).await;
                let server = server();
                assert_eq!(seen, server.objects);
                assert!(!only_own || server.reads == reads, "its own write was read");
                let has_whole_events = server.watch.as_ref().is_some_and(|it| !it.1);
                assert!(has_whole_events || seen.len() <= MAX_OBJECTS);
            }
        }
        only_own = matches!(act, Act::Follow);
    }
}

proptest! {
    #[test]
    fn a_watch_of_metadata_brings_every_change_and_reads_no_own_write(acts in acts()) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(play(acts));
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_difference_from_another_base_the_watch_asks_for_whole_objects() {
    let state = |version: u8| {
        let metadata = json!({"name": "a", "uid": "u", "resourceVersion": version.to_string()});
        json!({"metadata": metadata, "spec": if version == 1 { "listed" } else { "other" }})
    };
    let packed = move |event, version, base: Option<u8>| {
        let pieces = |version| Pieces::of(state(version).to_string().as_bytes());
        let message = Packer::default().pack_object(&pieces(version), base.map(pieces).as_ref());
        line::write(event, "u", &message)
    };
    let collection = collection(move |request| {
        let query = request.uri().query().unwrap_or_default();
        let mode = Mode::of(request.headers()[packing::HEADER].as_bytes());
        let body = if query.contains("watch=true") {
            assert!(query.ends_with("resourceVersion=1"), "{query}");
            packed(
                "MODIFIED",
                3,
                (mode == Some(Mode::Differences)).then_some(2),
            )
        } else {
            let head = b"{\"metadata\":{\"resourceVersion\":\"1\"},\"items\":[\n";
            return (
                200,
                whole([&head[..], &packed("", 1, None), b"]}"].concat()),
            );
        };
        (200, whole(body).chain(stream::pending()).boxed())
    });
    let (mut steps, mut seen) = (
        list_watch(Arc::new(collection), Arc::default()),
        BTreeMap::new(),
    );
    follow(&mut steps, &mut seen).await;
    assert_eq!(seen["a"], state(3));
}

#[tokio::test(start_paused = true)]
async fn changes_pass_a_proxy_that_holds_each_response_until_its_end() {
    let server = Arc::<Mutex<Server>>::default();
    let shared = Arc::clone(&server);
    let proxy = tower::service_fn(move |request: http::Request<Body>| {
        let (code, chunks) = shared.lock().unwrap().answer(&request);
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        let seconds = parameters.find_map(|it| it.strip_prefix("timeoutSeconds="));
        let time = Duration::from_secs(seconds.map_or(1, |it| it.parse().unwrap()));
        async move {
            let held: Vec<Bytes> = chunks.take_until(tokio::time::sleep(time)).collect().await;
            Ok::<_, Infallible>(respond(code, stream::iter(held).boxed()))
        }
    });
    let resource = kube::api::ApiResource::erase::<ConfigMap>(&());
    let api = Api::<DynamicObject>::namespaced_with(Client::new(proxy, "a"), "a", &resource);
    let collection = Collection::new(api, Config::default()).without_echoes(OwnWrites::default());
    let accepted = Arc::new(AtomicBool::new(false));
    let mut steps = list_watch(Arc::new(collection), Arc::clone(&accepted));
    while steps.next().await.unwrap().is_ok() {}
    for name in ["a", "b"] {
        let idle = timeout(Duration::from_secs(301), steps.next()).await;
        assert!(idle.is_err(), "{idle:?}");
        assert!(accepted.load(Ordering::Relaxed));
        server.lock().unwrap().write(name, false);
        let step = timeout(Duration::from_secs(5), steps.next()).await;
        assert!(
            matches!(step, Ok(Some(Ok(crate::Step::Added(_))))),
            "{step:?}"
        );
    }
}

/// A change of an object, and whether it deletes the object.
fn changes() -> impl Strategy<Value = Vec<(u8, bool)>> {
    prop::collection::vec((0..4_u8, prop::bool::weighted(0.3)), 0..5)
}

/// Returns how many lists the consumer gets after an outage. `changes` are those before the backup,
/// after it, and while the consumer is cut off.
async fn lists_after_an_outage(
    changes: [Vec<(u8, bool)>; 3],
    (is_restored, is_large, is_sparing): (bool, bool, bool),
    versions: u8,
) -> usize {
    let server = Arc::<Mutex<Server>>::default();
    let shared = Arc::clone(&server);
    let mut collection = collection(move |request| shared.lock().unwrap().answer(request));
    if is_sparing {
        collection = collection.without_echoes(OwnWrites::default());
    }
    let lists = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&lists);
    let mut steps = (list_watch(Arc::new(collection), Arc::default()))
        .inspect(move |it| {
            *counter.lock().unwrap() += usize::from(matches!(it, Ok(crate::Step::Listing)));
        })
        .boxed();
    let (server, mut seen) = (|| server.lock().unwrap(), BTreeMap::new());
    let [before, after, unseen] = changes.map(|changes| {
        move || {
            for (name, removes) in changes {
                server().write(&format!("x{name}"), removes);
            }
        }
    });
    for name in 0..usize::from(is_large) * MAX_OBJECTS {
        server().write(&format!("n{name}"), false);
    }
    before();
    let backup = server().events.len();
    server().backup = backup;
    follow(&mut steps, &mut seen).await;
    after();
    follow(&mut steps, &mut seen).await;

    server().stop();
    while steps.next().await.unwrap().is_ok() {}
    if is_restored {
        server().restore();
    }
    unseen();
    server().advance(versions);
    server().is_down = false;
    for _ in 0..3 {
        follow(&mut steps, &mut seen).await;
    }
    assert_eq!(seen, server().objects);
    *lists.lock().unwrap() - 1
}

proptest! {
    #[test]
    fn after_an_outage_a_watch_has_what_the_server_has_and_lists_only_after_a_restore(
        changes in [changes(), changes(), changes()],
        kind in any::<(bool, bool, bool)>(),
        versions in 0..6_u8,
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        let lists = runtime.block_on(lists_after_an_outage(changes, kind, versions));
        prop_assert!(lists <= usize::from(kind.0), "{lists} lists");
    }
}
