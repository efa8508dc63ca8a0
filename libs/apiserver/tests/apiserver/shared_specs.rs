//! A server that shares specs answers like one that does not, and stores each spec once.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use http::{Method, Request};
use muster_apiserver::{ApiServer, BACKUP_PATH, Backup, Memory, SentSpec, SharedSpecs, Storage};
use muster_net::packing::OUTLINE_HEADER;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

const PATH: &str = "/apis/example.com/v1";
const SPEC_BYTES: usize = 60_000;

fn outline(spec: &str) -> Option<String> {
    let mut spec: Value = spec.parse().ok()?;
    let digest = ring::digest::digest(&ring::digest::SHA256, spec.to_string().as_bytes());
    spec["items"] = json!([hex::encode(digest)]);
    Some(spec.to_string())
}

async fn start(storage: Storage, shares: bool, objects: usize) -> ApiServer {
    let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let crd = json!({"metadata": {"name": "widgets.example.com"}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": any, "status": any}}}}]}});
    let mut builder = ApiServer::builder()
        .storage(storage)
        .require_namespaces(false)
        .memory_limits(Memory {
            objects,
            ..Memory::DEFAULT_LIMITS
        })
        .crd(serde_json::from_value(crd).unwrap());
    if shares {
        builder = builder.share_specs(SharedSpecs {
            resource: "widgets.example.com",
            outline,
            origin: |all| Some(all.get("origin").map_or("", String::as_str)),
            generated_label: Some("generated"),
        });
    }
    builder.build().await.unwrap()
}

/// Version 0 is too small to be shared. Versions differ much, and places little.
fn spec(version: usize, place: &str) -> Arc<RawValue> {
    let count = if version == 0 { 2 } else { SPEC_BYTES / 20 };
    let item = |at: usize| match at % 500 {
        1 => format!("größe-{place}"),
        _ => format!(
            "{:017x}",
            (at * 7919 + version).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        ),
    };
    let items: Vec<_> = (0..count).map(item).collect();
    to_raw_value(&json!({"items": items, "option": version % 2}))
        .unwrap()
        .into()
}

#[derive(Clone)]
struct Write {
    method: Method,
    path: String,
    /// The body, around the spec if it has one.
    body: [String; 2],
    spec: Option<Arc<RawValue>>,
}

impl Write {
    fn plain(method: Method, path: String, body: Value) -> Self {
        Self {
            method,
            path,
            body: [body.to_string(), String::new()],
            spec: None,
        }
    }

    fn create(namespace: &str, spec: Arc<RawValue>) -> Self {
        let label = if namespace.ends_with('0') {
            "other"
        } else {
            "generated"
        };
        let metadata = json!({"name": "web", "labels": {label: "true"}});
        let start = format!(
            r#"{{"apiVersion":"example.com/v1","kind":"Widget","metadata":{metadata},"spec":"#
        );
        Self {
            method: Method::POST,
            path: format!("{PATH}/namespaces/{namespace}/widgets"),
            body: [start, "}".to_owned()],
            spec: Some(spec),
        }
    }

    fn change(namespace: &str, spec: Arc<RawValue>) -> Self {
        Self {
            method: Method::PATCH,
            path: path_of(namespace),
            body: [
                r#"[{"op":"add","path":"/spec","value":"#.to_owned(),
                "}]".to_owned(),
            ],
            spec: Some(spec),
        }
    }

    async fn send(&self, server: &ApiServer) -> Result<Value, u16> {
        let [before, after] = &self.body;
        let content_type = match self.method {
            Method::PATCH if before.starts_with('[') => "application/json-patch+json",
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder().method(&self.method).uri(&self.path);
        let mut request = request.header("content-type", content_type);
        if let Some(text) = self.spec.clone() {
            let range = before.len()..before.len() + text.get().len();
            request = request.extension(SentSpec { range, text });
        }
        let body = [
            before.as_str(),
            self.spec.as_deref().map_or("", RawValue::get),
            after,
        ]
        .concat();
        match server
            .client()
            .request(request.body(body.into()).unwrap())
            .await
        {
            Ok(answer) => Ok(comparable(answer)),
            Err(kube::Error::Api(status)) => Err(status.code),
            Err(error) => panic!("{error}"),
        }
    }
}

fn path_of(namespace: &str) -> String {
    format!("{PATH}/namespaces/{namespace}/widgets/web")
}

/// Keeps what does not depend on the server and on the time.
fn comparable(object: Value) -> Value {
    let metadata = &object["metadata"];
    let fields = ["namespace", "generation", "labels", "finalizers"].map(|it| &metadata[it]);
    let is_deleting = metadata["deletionTimestamp"].is_string();
    json!([fields, is_deleting, object["spec"], object["status"]])
}

async fn get(server: &ApiServer, request: http::request::Builder) -> String {
    let request = request.body(Vec::new()).unwrap();
    server.client().request_text(request).await.unwrap()
}

async fn all(server: &ApiServer) -> Vec<Value> {
    let list: Value = get(server, Request::get(format!("{PATH}/widgets")))
        .await
        .parse()
        .unwrap();
    list["items"]
        .as_array()
        .unwrap()
        .iter()
        .cloned()
        .map(comparable)
        .collect()
}

/// Returns the files as a killed server would leave them.
fn copy_files(from: &Path, to: &Path) {
    for suffix in ["", "-journal"] {
        let [from, to] = [from, to].map(|it| format!("{}{suffix}", it.display()));
        if Path::new(&from).exists() {
            std::fs::copy(from, to).unwrap();
        }
    }
}

#[tokio::test]
async fn any_writes_kills_and_restores_leave_the_objects_of_a_server_that_does_not_share() {
    for seed in 0..3 {
        let (mut random, dir) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let (limit, mut file) = (1 << 30, dir.path().join("first"));
        let plain = start(Storage::Memory, false, limit).await;
        // Its first objects are whole, as those of an earlier release are.
        let mut sharing = start(Storage::Redb(file.clone()), false, limit).await;
        let (empty, mut specs) = (sharing.memory().objects, HashMap::new());
        for step in 0..90 {
            let namespace = format!("n{}", random.random_range(0..4));
            let place = if random.random() {
                namespace.as_str()
            } else {
                "any"
            };
            let (key, path) = (
                (random.random_range(0..3), place.to_owned()),
                path_of(&namespace),
            );
            let spec = specs
                .entry(key.clone())
                .or_insert_with(|| spec(key.0, &key.1))
                .clone();
            let merge = |path, body| Write::plain(Method::PATCH, path, body);
            let write = match random.random_range(0..12) {
                0..3 => Write::create(&namespace, spec),
                3..6 => Write::change(&namespace, spec),
                6 => merge(path, json!({"spec": {"edit": step}})),
                7 => merge(path, json!({"metadata": {"finalizers": ["a/b"]}})),
                8 => merge(path, json!({"metadata": {"finalizers": null}})),
                9 => Write::plain(Method::DELETE, path, json!({})),
                _ => {
                    let lines = vec![step; random.random_range(0..30_000)];
                    merge(path + "/status", json!({"status": {"lines": lines}}))
                }
            };
            let (seen, expected) = (write.send(&sharing).await, write.send(&plain).await);
            assert!(
                seen == expected,
                "seed {seed}, step {step}: {:?}",
                seen.err()
            );
            if step % 10 == 9 {
                let next = dir.path().join(step.to_string());
                if random.random() {
                    copy_files(&file, &next);
                } else {
                    let text = get(&sharing, Request::get(BACKUP_PATH)).await;
                    let open = || Backup::open(text.as_bytes()).unwrap();
                    let entries = open()
                        .map(|it| it.unwrap().object)
                        .filter(|it| it["kind"] == "Widget");
                    assert!(
                        entries.map(comparable).eq(all(&plain).await),
                        "seed {seed}, step {step}"
                    );
                    Storage::Redb(next.clone())
                        .restore(open(), |_| true)
                        .await
                        .unwrap();
                }
                (sharing, file) = (start(Storage::Redb(next.clone()), true, limit).await, next);
                assert!(
                    all(&sharing).await == all(&plain).await,
                    "seed {seed}, step {step}"
                );
            }
        }
        for path in (0..4).map(|it| path_of(&format!("n{it}"))) {
            let release = json!({"metadata": {"finalizers": null}});
            let _ = Write::plain(Method::PATCH, path.clone(), release)
                .send(&sharing)
                .await;
            let _ = Write::plain(Method::DELETE, path, json!({}))
                .send(&sharing)
                .await;
        }
        assert!(
            sharing.memory().objects < empty + 1000,
            "seed {seed}: a spec is left"
        );
    }
}

#[tokio::test]
async fn a_spec_counts_once_also_with_values_for_each_place_and_goes_when_it_is_replaced() {
    let server = start(Storage::Memory, true, 1 << 30).await;
    let empty = server.memory().objects;
    for version in 1..4 {
        for namespace in (1..20).map(|it| format!("n{it}")) {
            let write = if version == 1 {
                Write::create
            } else {
                Write::change
            };
            write(&namespace, spec(version, &namespace))
                .send(&server)
                .await
                .unwrap();
        }
        assert!(server.memory().objects - empty < 2 * SPEC_BYTES);
    }
    let backup = get(&server, Request::get(BACKUP_PATH)).await;
    assert_eq!(backup.matches("\n# spec ").count(), 1);
    let request = Request::get(path_of("n7")).header(OUTLINE_HEADER, "1");
    let outlined: Value = get(&server, request).await.parse().unwrap();
    let whole = spec(3, "n7");
    let mut expected: Value = outline(whole.get()).unwrap().parse().unwrap();
    expected["$shared"] = expected["items"][0].clone();
    assert_eq!(outlined["spec"], expected);
}

#[tokio::test]
async fn a_client_cannot_name_the_spec_of_another_object() {
    let server = start(Storage::Memory, true, 1 << 30).await;
    let secret = spec(1, "any");
    Write::create("n1", secret.clone())
        .send(&server)
        .await
        .unwrap();
    let name = outline(secret.get()).unwrap().parse::<Value>().unwrap()["items"][0].take();
    let forged = format!(
        r#"{{ "$shared":[{name},{name},{},[]]}}"#,
        secret.get().len()
    );
    let spec = RawValue::from_string(forged.clone()).unwrap();
    let stored = Write::create("n2", spec.into())
        .send(&server)
        .await
        .unwrap();
    assert_eq!(stored[2], forged.parse::<Value>().unwrap());
}

#[tokio::test]
async fn a_full_store_has_room_for_a_status_a_change_and_a_deletion() {
    let (server, first) = (start(Storage::Memory, true, 2 << 20).await, spec(1, "any"));
    let mut count = 0;
    while Write::create(&format!("n{count}"), first.clone())
        .send(&server)
        .await
        != Err(413)
    {
        count += 1;
    }
    assert!(count > 500, "{count}");
    let status = |size| {
        let status = json!({"status": {"text": "x".repeat(size)}});
        Write::plain(Method::PATCH, path_of("n1") + "/status", status)
    };
    assert_eq!(status(120_000).send(&server).await, Err(413));
    status(10_000).send(&server).await.unwrap();
    Write::change("n1", spec(2, "any"))
        .send(&server)
        .await
        .unwrap();
    Write::plain(Method::DELETE, path_of("n1"), json!({}))
        .send(&server)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_spec_of_another_origin_keeps_no_replaced_text_in_the_store() {
    let server = start(Storage::Memory, true, 1 << 30).await;
    let (namespaces, passwords) = (["n1", "n2", "n3"], ["first", "second", "third", "fourth"]);
    for namespace in namespaces {
        Write::create(namespace, spec(1, "first"))
            .send(&server)
            .await
            .unwrap();
    }
    for password in &passwords[1..] {
        for namespace in namespaces {
            let spec = spec(1, &format!("{password}-{namespace}"));
            let change = json!({"metadata": {"annotations": {"origin": password}}, "spec": *spec});
            let write = Write::plain(Method::PATCH, path_of(namespace), change);
            write.send(&server).await.unwrap();
        }
        let backup = get(&server, Request::get(BACKUP_PATH)).await;
        let kept = passwords
            .iter()
            .filter(|it| backup.contains(&format!("größe-{it}")));
        assert_eq!(kept.collect::<Vec<_>>(), [password]);
        assert_eq!(backup.matches("\n# spec ").count(), 1);
    }
}
