//! A dry run never takes the shortcut, so it shows what the result has to be.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::json;

use super::*;
use crate::model::object::Json;
use crate::store::ObjectKey;
use crate::{Admission, AdmissionRequest, ApiServer, ApiServerBuilder, Denial};

const WIDGETS: &str = "/apis/example.com/v1/widgets";
const MERGE: &str = "application/merge-patch+json";
const JSON: &str = "application/json-patch+json";

fn schema() -> Value {
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let list = |items: &Value| json!({"type": "array", "items": items, "maxItems": 3});
    let text = json!({"type": "string"});
    let mut condition = object(json!({
        "type": {"type": "string", "pattern": "^[A-Z]$"},
        "status": {"type": "string", "enum": ["True", "False"]},
        "time": {"type": "string", "format": "date-time"},
        "message": {"type": "string", "maxLength": 3},
    }));
    condition["required"] = json!(["type"]);
    let mut conditions = list(&condition);
    conditions["x-kubernetes-list-type"] = json!("map");
    conditions["x-kubernetes-list-map-keys"] = json!(["type"]);
    let (mut set, mut atomic) = (list(&text), object(json!({"a": text})));
    set["x-kubernetes-list-type"] = json!("set");
    atomic["x-kubernetes-map-type"] = json!("atomic");
    let status = object(json!({
        "conditions": conditions,
        "count": {"type": "integer", "format": "int32", "minimum": 0},
        "nested": object(json!({"ready": {"type": "boolean"}, "parts": list(&condition)})),
        "rare": object(json!({
            "set": set,
            "atomic": atomic,
            "defaulted": object(json!({"a": {"type": "string", "default": "b"}})),
            "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
            "labels": {"type": "object", "additionalProperties": text},
            "choice": {"type": "string", "anyOf": [{"maxLength": 0}]},
        })),
    }));
    object(json!({"spec": object(json!({"n": {"type": "integer"}})), "status": status}))
}

/// A server with the widget `a`.
struct Widget(ApiServer);

impl Widget {
    async fn start(builder: ApiServerBuilder, schema: Value) -> Self {
        let crd = json!({"metadata": {"name": "widgets.example.com"}, "spec": {
            "group": "example.com", "scope": "Cluster",
            "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}}]}});
        let builder = builder.crd(serde_json::from_value(crd).unwrap());
        let widget = Self(builder.build().await.unwrap());
        let object = json!({"apiVersion": "example.com/v1", "kind": "Widget",
            "metadata": {"name": "a", "finalizers": ["example.com/a"]}, "spec": {"n": 1}});
        let created = widget.send("POST", "", "application/json", &object).await;
        created.unwrap();
        widget
    }

    async fn send(&self, verb: &str, path: &str, kind: &str, body: &Value) -> kube::Result<Value> {
        let request = http::Request::builder()
            .method(verb)
            .uri(format!("{WIDGETS}{path}"))
            .header(CONTENT_TYPE, kind)
            .body(body.to_string().into_bytes());
        self.0.client().request(request.unwrap()).await
    }

    fn call(&self) -> Call {
        let key = ObjectKey::new("", "a");
        let mut call = Call::of_server(&self.0.inner, "widgets.example.com", &key).unwrap();
        call.path.subresource = Some(STATUS.to_owned());
        call
    }

    /// Returns the result of the shortcut, if it takes the patch.
    fn shortcut(&self, manager: &str, kind: &str, body: &Value) -> Option<Value> {
        let mut call = self.call();
        (call.manager, call.body) = (manager.to_owned(), body.to_string().into());
        let current = call.stored().unwrap();
        match patch(&call, PatchKind::of(kind, false).unwrap(), &current)? {
            Patched::Unchanged => Some(current.value()),
            Patched::Draft(draft) => Some(draft.value()),
        }
    }
}

/// Removes what depends on the time of a write.
fn timeless(mut object: Value) -> Value {
    object["metadata"].remove("resourceVersion");
    let managers = object["metadata"].items_mut("managedFields");
    for manager in &mut *managers {
        manager.remove("time");
    }
    managers.sort_by_key(Value::to_string);
    object
}

struct Generator(StdRng);

impl Generator {
    /// Returns one of the `usual` values, and rarely an `odd` one.
    fn pick(&mut self, usual: &Value, odd: &Value) -> Value {
        let from = if self.0.random_ratio(1, 25) {
            odd
        } else {
            usual
        };
        from.items().choose(&mut self.0).unwrap().clone()
    }

    /// Returns an object with some of these fields.
    fn some_of(&mut self, mut fields: Value) -> Value {
        let is_kept = |name: &String, _: &mut Value| {
            self.0.random_bool(if name == "type" { 0.98 } else { 0.6 })
        };
        fields.as_object_mut().unwrap().retain(is_kept);
        fields
    }

    fn conditions(&mut self) -> Value {
        let count = self.0.random_range(0..=3) + usize::from(self.0.random_ratio(1, 20));
        let types = ["A", "B", "C", "D"].choose_multiple(&mut self.0, count);
        let conditions = types.map(|name| {
            let fields = json!({
                "type": self.pick(&json!([name]), &json!(["A", "a", 1])),
                "status": self.pick(&json!(["True", "False"]), &json!(["true", true])),
                "time": self.pick(&json!(["2026-01-01T00:00:00Z"]), &json!(["noon", null])),
                "message": self.pick(&json!(["", "é\"\n"]), &json!(["four"])),
            });
            self.some_of(fields)
        });
        conditions.collect()
    }

    fn status(&mut self) -> Value {
        let ready = self.pick(&json!([true, false]), &json!([null, 1]));
        let nested = json!({"ready": ready, "parts": self.conditions()});
        let rare = json!([{"set": ["a", "a"]}, {"set": ["a"]}, {"atomic": {"a": "b"}},
            {"defaulted": {}}, {"open": {"a": 1}}, {"labels": {"a": 1}}, {"choice": "a"},
            {"unknown": 1}, [], null]);
        let fields = json!({
            "conditions": self.conditions(),
            "count": self.pick(&json!([0, 1]), &json!([-1, 1.5, 1_u64 << 31, "1", null])),
            "nested": self.some_of(nested),
            "rare": self.pick(&json!([{}]), &rare),
        });
        self.some_of(fields)
    }

    fn patch(&mut self, current: &Stored) -> (&'static str, Value) {
        let odd = json!(["1", "", null]);
        let uid = self.pick(&json!([current.uid()]), &odd);
        let revision = self.pick(&json!([current.revision.to_string()]), &odd);
        if self.0.random() {
            let metadata = self.some_of(json!({"uid": uid, "resourceVersion": revision}));
            let mut patch = self.pick(&json!([{}]), &json!([{"spec": {"n": 2}}, {"z": 1}]));
            (patch["metadata"], patch[STATUS]) = (metadata, self.status());
            return (MERGE, patch);
        }
        let op = self.pick(&json!(["add"]), &json!(["replace", "test"]));
        let path = self.pick(&json!(["/status"]), &json!(["/status/nested", "/spec"]));
        let test = json!({"op": "test", "path": "/metadata/uid", "value": uid});
        let add = json!({"op": op, "path": path, "value": self.status()});
        (JSON, json!([test, add]))
    }
}

#[tokio::test]
async fn the_shortcut_equals_the_general_path() {
    let (mut taken, mut declined, mut rejected) = (0, 0, 0);
    for seed in 0..20 {
        let mut schema = schema();
        if seed % 3 == 0 {
            schema["properties"][STATUS]["default"] = json!({"count": 2});
        }
        let widget = Widget::start(ApiServer::builder(), schema).await;
        if seed % 5 == 0 {
            let reset = json!({"metadata": {"managedFields": [{}]}});
            widget.send("PATCH", "/a", MERGE, &reset).await.unwrap();
        }
        let mut generator = Generator(StdRng::seed_from_u64(seed));
        for _ in 0..100 {
            let (kind, body) = generator.patch(&widget.call().stored().unwrap());
            let manager = ["one", "two"].choose(&mut generator.0).unwrap();
            let path = format!("/a/status?fieldManager={manager}");
            let dry_run = format!("{path}&dryRun=All");
            let general = widget.send("PATCH", &dry_run, kind, &body).await;
            let general = general.map(timeless).map_err(|error| error.to_string());
            if let Some(short) = widget.shortcut(manager, kind, &body) {
                assert_eq!(Ok(timeless(short)), general, "seed {seed}: {body}");
                taken += 1;
            } else if general.is_ok() {
                declined += 1;
            } else {
                rejected += 1;
            }
            let written = widget.send("PATCH", &path, kind, &body).await;
            let written = written.map(timeless).map_err(|error| error.to_string());
            assert_eq!(written, general, "seed {seed}: {body}");
        }
    }
    let counts = [taken, declined, rejected];
    assert!(counts.iter().all(|count| *count > 100), "{counts:?}");
}

/// A change to these schemas could slow down every hub without failing any other test.
#[tokio::test]
async fn the_statuses_of_works_and_replica_sets_take_the_shortcut() {
    let conditions = json!([{"type": "Applied", "status": "True", "reason": "Done", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z", "observedGeneration": 1}]);
    let value = json!({"name": "ready", "fieldValue": {"type": "Integer", "integer": 1}});
    let manifest = json!({"resourceMeta": {"ordinal": 0, "name": "web"},
        "conditions": conditions, "statusFeedback": {"values": [value]}});
    let work = json!({"conditions": conditions, "resourceStatus": {"manifests": [manifest]}});
    let set = json!({"conditions": conditions, "summary": {"total": 1}, "observedGeneration": 1});
    for (plural, status) in [("manifestworks", work), ("manifestworkreplicasets", set)] {
        let file = format!("../../deploy/crds/{plural}.work.open-cluster-management.io.yaml");
        let crd: Value = serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
        let mut schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone();
        schema["properties"]["spec"] = json!({"type": "object"});
        let widget = Widget::start(ApiServer::builder(), schema).await;
        let patched = widget.shortcut("hub", MERGE, &json!({"status": status}));
        assert_eq!(patched.expect(plural)[STATUS], status);
    }
}

fn count() -> Value {
    json!({"status": {"count": 1}})
}

#[tokio::test]
async fn a_repeated_patch_writes_nothing() {
    let (widget, body) = (Widget::start(ApiServer::builder(), schema()).await, count());
    assert!(widget.shortcut("", MERGE, &body).is_some());
    let send = async || widget.send("PATCH", "/a/status", MERGE, &body).await;
    assert_eq!(send().await.unwrap(), send().await.unwrap());
}

#[tokio::test]
async fn rules_on_the_status_and_deletions_take_the_general_path() {
    let mut ruled = schema();
    ruled["properties"][STATUS]["x-kubernetes-validations"] = json!([{"rule": "self.count > 1"}]);
    let widget = Widget::start(ApiServer::builder(), ruled).await;
    let patched = widget.send("PATCH", "/a/status", MERGE, &count()).await;
    assert!(patched.unwrap_err().to_string().contains("self.count > 1"));

    let widget = Widget::start(ApiServer::builder(), schema()).await;
    let options = json!({});
    let deleted = widget.send("DELETE", "/a", "application/json", &options);
    deleted.await.unwrap();
    assert_eq!(widget.shortcut("", MERGE, &count()), None);
}

#[tokio::test]
async fn large_statuses_take_the_general_path() {
    let mut schema = schema();
    let conditions = &mut schema["properties"][STATUS]["properties"]["conditions"];
    conditions.remove("maxItems");
    conditions["items"]["properties"]["type"]["pattern"] = json!("^[0-9]+$");
    let widget = Widget::start(ApiServer::builder(), schema).await;
    for (items, digits, is_short) in [(64, 2, true), (65, 2, false), (10, 50_000, false)] {
        let condition = |number: usize| json!({"type": format!("{number:0digits$}")});
        let conditions: Value = (0..items).map(condition).collect();
        let body = json!({"status": {"conditions": conditions}});
        assert_eq!(widget.shortcut("", MERGE, &body).is_some(), is_short);
        let dry_run = widget.send("PATCH", "/a/status?dryRun=All", MERGE, &body);
        dry_run.await.unwrap();
    }
}

#[tokio::test]
async fn a_hook_reviews_a_status_unless_it_opts_out() {
    struct DeniesStatus(bool);
    impl Admission for DeniesStatus {
        fn name(&self) -> &'static str {
            "denies-status"
        }

        fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
            request.subresource.map_or(Ok(()), |name| Err(name.into()))
        }

        fn needs_unchanged_fields(&self) -> bool {
            false
        }

        fn reviews_status(&self) -> bool {
            self.0
        }
    }
    for reviews in [true, false] {
        let builder = ApiServer::builder().admission(Arc::new(DeniesStatus(reviews)));
        let widget = Widget::start(builder, schema()).await;
        for path in ["/a/status?dryRun=All", "/a/status"] {
            let patched = widget.send("PATCH", path, MERGE, &count()).await;
            assert_eq!(patched.is_err(), reviews, "{path}");
        }
    }
}
