//! Requests to the embedded API server. It may refuse any of them, but not fail.

use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::BodyExt;
use muster_apiserver::ApiServer;
use muster_fuzz::Corpus;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::corpora::{kinds, read};

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// A server that has one object of each kind, named `a`.
struct Api {
    client: kube::Client,
    /// The rows of [`kinds`] whose object it has taken.
    kinds: Vec<Value>,
    _server: ApiServer,
    runtime: Runtime,
}

/// Returns the requests with which the differential test begins.
fn setup() -> Vec<Value> {
    let requests: Value =
        serde_saphyr::from_str(&read("tests/stories/clients/differential/requests.yaml")).unwrap();
    requests["setup"].as_array().unwrap().clone()
}

impl Api {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let server = runtime.block_on(ApiServer::builder().build()).unwrap();
        let client = runtime.block_on(async { server.client() });
        let mut api = Self {
            client,
            kinds: kinds(),
            _server: server,
            runtime,
        };
        for request in setup() {
            let (method, path) = request["do"].as_str().unwrap().split_once(' ').unwrap();
            api.send(method, path, JSON, request["body"].to_string());
        }
        let mut kinds = std::mem::take(&mut api.kinds);
        kinds.retain_mut(|kind| {
            kind["object"]["metadata"]["name"] = "a".into();
            api.send("POST", path(kind), JSON, kind["object"].to_string())
                .0
                == 201
        });
        assert!(kinds.len() > 20, "{}", kinds.len());
        Self { kinds, ..api }
    }

    /// Returns the status code and the body, which has the content type of the request if it can.
    fn send(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: impl Into<Vec<u8>>,
    ) -> (u16, Vec<u8>) {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, content_type);
        let request = request.header(ACCEPT, format!("{content_type}, {JSON}"));
        let Ok(request) = request.body(body.into().into()) else {
            return (400, Vec::new());
        };
        self.runtime.block_on(async {
            let response = self.client.send(request).await.unwrap();
            let code = response.status().as_u16();
            // A watch does not end.
            if path.contains("watch") {
                return (code, Vec::new());
            }
            let body = response.collect().await.unwrap().to_bytes().to_vec();
            assert!(
                code != 500 || is_as_in_kubernetes(&body),
                "{method} {path}: {}",
                String::from_utf8_lossy(&body)
            );
            (code, body)
        })
    }

    /// Replaces the objects with mutations of their encoding, as a dry run. Each input begins with
    /// the number of its kind.
    fn fuzz_encoding(&self, content_type: &str, encode: impl Fn(&Value) -> Vec<u8>) {
        let inputs = self
            .kinds
            .iter()
            .zip(0..)
            .map(|(kind, number)| [vec![number], encode(kind)].concat());
        let mut replaced = 0;
        Corpus::text(inputs).short_run(1_000).fuzz(|input| {
            if let Some((number, body)) = input.split_first()
                && let Some(kind) = self.kinds.get(usize::from(*number))
            {
                let path = format!("{}/a?dryRun=All", path(kind));
                replaced += usize::from(self.send("PUT", &path, content_type, body).0 == 200);
            }
        });
        assert!(replaced > 20, "{replaced}");
    }
}

/// kube-apiserver answers these with 500 too: an applied object that does not fit its schema, and a
/// malformed resource version.
fn is_as_in_kubernetes(body: &[u8]) -> bool {
    let texts = ["failed to create typed patch object", "strconv.ParseUint"];
    texts
        .iter()
        .any(|text| String::from_utf8_lossy(body).contains(text))
}

fn path(kind: &Value) -> &str {
    kind["path"].as_str().unwrap_or_default()
}

/// Each document is a body, and its `kind` selects the path.
#[test]
fn fuzz_api_writes_and_patches() {
    let api = Api::start();
    let patches = json!([{"op": "copy", "from": "/metadata", "path": "/spec"},
        {"op": "add", "path": "/metadata/finalizers", "value": ["a/b"]},
        {"op": "move", "from": "/metadata/finalizers/0", "path": "/metadata/finalizers/-"}]);
    let directives = json!({"metadata": {"$setElementOrder/finalizers": ["a/b"], "finalizers": ["a/b"],
        "$deleteFromPrimitiveList/finalizers": ["c/d"], "labels": {"$patch": "replace", "a": "b"}},
        "spec": {"$retainKeys": ["ports"], "ports": [{"$patch": "delete", "port": 80}]}});
    let objects = api.kinds.iter().map(|kind| kind["object"].clone());
    Corpus::json(objects.chain([patches, directives]))
        .short_run(500)
        .fuzz_text(|body| {
            let is_named =
                |kind: &&Value| body.contains(&format!("\"kind\":{}", kind["object"]["kind"]));
            let path = path(api.kinds.iter().find(is_named).unwrap_or(&api.kinds[0]));
            let options = "?dryRun=All&fieldManager=fuzz";
            api.send(
                "POST",
                &format!("{path}{options}"),
                JSON,
                body.replace("\"name\":\"a\"", "\"name\":\"b\""),
            );
            api.send("PUT", &format!("{path}/a{options}"), JSON, body);
            for patch in [
                "merge-patch+json",
                "strategic-merge-patch+json",
                "json-patch+json",
                "apply-patch+yaml",
            ] {
                api.send(
                    "PATCH",
                    &format!("{path}/a{options}"),
                    &format!("application/{patch}"),
                    body,
                );
            }
        });
}

#[test]
fn fuzz_api_yaml() {
    let encode = |kind: &Value| {
        muster_yaml::from_json(&kind["object"].to_string())
            .unwrap()
            .into()
    };
    Api::start().fuzz_encoding("application/yaml", encode);
}

#[test]
fn fuzz_api_protobuf() {
    let api = Api::start();
    api.fuzz_encoding(PROTOBUF, |kind| {
        api.send("GET", &format!("{}/a", path(kind)), PROTOBUF, "")
            .1
    });
}

#[test]
fn fuzz_api_urls() {
    let api = Api::start();
    let queries = [
        "?labelSelector=a+in+(b),!c&fieldSelector=metadata.name%3Da&limit=1",
        "?resourceVersion=1&resourceVersionMatch=NotOlderThan&continue=eyJ2IjoxfQ&timeout=1s",
        "?watch=true&sendInitialEvents=true&allowWatchBookmarks=true&timeoutSeconds=1",
        "/a/status?pretty=true&includeObject=None",
    ];
    let urls = api
        .kinds
        .iter()
        .zip(queries.iter().cycle())
        .map(|(kind, query)| format!("{}{query}", path(kind)));
    Corpus::text(urls).short_run(1_000).fuzz_text(|url| {
        // The server waits for a version from the future.
        if !url.contains("resourceVersion=") || url.contains("resourceVersion=1&") {
            api.send("GET", url, JSON, "");
        }
    });
}

#[test]
fn fuzz_api_schemas() {
    let api = Api::start();
    let mut crd = setup()
        .into_iter()
        .find(|it| it["do"] == format!("POST {CRDS}"))
        .unwrap()["body"]
        .take();
    (crd["metadata"]["name"], crd["spec"]["group"]) =
        (json!("widgets.fuzz.example"), json!("fuzz.example"));
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["ports"] = json!({
        "type": "array", "maxItems": 9, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
        "default": [{"name": "a", "weight": 1.5}],
        "items": {"type": "object", "required": ["name"], "properties": {
            "name": {"type": "string", "pattern": "^[a-z]+$", "maxLength": 9, "enum": ["a"], "format": "hostname"},
            "weight": {"type": "number", "multipleOf": 0.5, "minimum": 0, "not": {"maximum": 1}}}}});
    let mut created = 0;
    Corpus::json([crd]).short_run(300).fuzz(|crd| {
        created += usize::from(api.send("POST", &format!("{CRDS}?dryRun=All"), JSON, crd).0 == 201);
    });
    assert!(created > 0);
}
