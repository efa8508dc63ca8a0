//! Small manifests without a namespace, for applications on the test bed.

use serde_json::{Value, json};

/// Text that Go's JSON encoder writes differently from Rust's, and text outside ASCII.
pub(crate) const AWKWARD_TEXT: &str = "test -f a && sort <a >b # größe 𝄞";

/// Returns an object that has only a name.
pub(crate) fn object(api: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": api, "kind": kind, "metadata": {"name": name}})
}

/// Returns the object with one more annotation.
pub(crate) fn annotated(mut object: Value, key: &str, value: &str) -> Value {
    object["metadata"]["annotations"][key] = value.into();
    object
}

/// Returns the object as a Helm hook for a list of events.
pub(crate) fn hook(object: Value, events: &str) -> Value {
    annotated(object, "helm.sh/hook", events)
}

pub(crate) fn config_map(name: &str, text: &str) -> Value {
    let mut map = object("v1", "ConfigMap", name);
    map["data"] = json!({"text": text});
    map
}

/// Returns ConfigMaps of which no two fit into one work.
pub(crate) fn bulk(stem: &str, count: usize) -> Vec<Value> {
    let text = "x".repeat(250_000);
    let map = |index| config_map(&format!("{stem}-bulk-{index}"), &text);
    (0..count).map(map).collect()
}

pub(crate) fn secret(name: &str, password: &str) -> Value {
    let mut secret = object("v1", "Secret", name);
    secret["stringData"] = json!({"password": password});
    secret
}

/// Nothing binds a claim in the test bed, so its health does not count.
pub(crate) fn claim(name: &str) -> Value {
    let mut claim = object("v1", "PersistentVolumeClaim", name);
    claim["spec"] =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    annotated(claim, "muster.dev/health", "ignore")
}

pub(crate) fn service(name: &str) -> Value {
    let mut service = object("v1", "Service", name);
    service["spec"] = json!({"selector": {"app": name}, "ports": [{"port": 80}]});
    service
}

pub(crate) fn deployment(name: &str, image: &str) -> Value {
    let mut deployment = object("apps/v1", "Deployment", name);
    deployment["spec"] = json!({"selector": {"matchLabels": {"app": name}}, "template": {
        "metadata": {"labels": {"app": name}},
        "spec": {"containers": [{"name": "main", "image": image}]}}});
    deployment
}

/// Returns a Job that fails with its first pod.
pub(crate) fn job(name: &str, image: &str) -> Value {
    let mut job = object("batch/v1", "Job", name);
    job["spec"] = json!({"backoffLimit": 0, "template": {"spec": {"restartPolicy": "Never",
        "containers": [{"name": "main", "image": image}]}}});
    job
}

/// Returns the CRD of the namespaced kind `Widget`.
pub(crate) fn definition(group: &str, schema: &Value) -> Value {
    let (api, name) = ("apiextensions.k8s.io/v1", format!("widgets.{group}"));
    let mut definition = object(api, "CustomResourceDefinition", &name);
    definition["spec"] = json!({"group": group, "scope": "Namespaced",
        "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": schema}}]});
    definition
}

/// Returns one YAML document for each object.
pub(crate) fn documents(objects: &[Value]) -> String {
    // Without the comment, readers would take the text for a stream of JSON.
    let parts = objects.iter().flat_map(|it| {
        let start = "---\n# A manifest\n".to_owned();
        [start, it.to_string(), "\n".to_owned()]
    });
    parts.collect()
}

/// Returns the path of an object's collection, with `namespace` for an object that names none.
pub(crate) fn collection(object: &Value, namespace: &str) -> String {
    let [api, kind] = ["apiVersion", "kind"].map(|it| object[it].as_str().unwrap_or_default());
    let root = if api.contains('/') { "apis" } else { "api" };
    let namespace = object["metadata"]["namespace"]
        .as_str()
        .unwrap_or(namespace);
    let resource = match kind {
        "Mouse" => "mice".to_owned(),
        _ => format!("{}s", kind.to_lowercase()),
    };
    match kind {
        "ClusterRole" | "CustomResourceDefinition" | "ValidatingWebhookConfiguration" => {
            format!("/{root}/{api}/{resource}")
        }
        _ => format!("/{root}/{api}/namespaces/{namespace}/{resource}"),
    }
}
