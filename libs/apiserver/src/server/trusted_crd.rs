//! Serves CRDs that are known to be valid. Validating and compiling them would be half of a hub's
//! start.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt;
use muster_apimachinery::fieldpath::same;
use serde_json::{Value, json};

use crate::model::object;
use crate::resources::builtin::CRDS;
use crate::resources::{crd, strategy};
use crate::store::{Expect, ObjectKey, WriteError};
use crate::verbs::crd_lifecycle::serve_type;
use crate::verbs::state::ServerState;

/// The parts of a stored CRD that an installation sets.
const INSTALLED: [&str; 4] = [
    "/spec",
    "/metadata/labels",
    "/metadata/annotations",
    "/metadata/ownerReferences",
];

/// Stores a new CRD and serves its type.
pub(super) async fn create(
    server: &ServerState,
    trusted: &CustomResourceDefinition,
) -> Result<(), WriteError> {
    let types = server.registry.types();
    let def = types.by_key(CRDS).expect("CRDs are a built-in type");
    let mut value = with_defaults(trusted);
    strategy::prepare_create_metadata(def, &mut value);
    value["status"] = json!({});
    crd::update_status(&types, &mut value);
    server.put(def, Expect::Absent, &mut value).await?;
    if crd::is_established(&value) {
        serve_type(server, crd::trusted_definition(&value));
    }
    Ok(())
}

/// Serves the type of a CRD if its stored copy needs no write, and returns whether it did.
pub(super) fn serve_if_current(server: &ServerState, trusted: &CustomResourceDefinition) -> bool {
    let key = ObjectKey::new("", &trusted.name_any());
    let Some(stored) = server.store.get(CRDS, &key) else {
        return false;
    };
    let (mut stored, wanted) = (stored.value(), with_defaults(trusted));
    let is_unchanged = INSTALLED.iter().all(|part| {
        let [stored, wanted] = [&stored, &wanted].map(|it| it.pointer(part).unwrap_or_default());
        same(stored, wanted)
    });
    let is_current = is_unchanged
        && !object::is_deleting(&stored)
        && crd::is_established(&stored)
        && !crd::update_status(&server.registry.types(), &mut stored);
    if is_current {
        serve_type(server, crd::trusted_definition(&stored));
    }
    is_current
}

fn with_defaults(trusted: &CustomResourceDefinition) -> Value {
    let mut value = json!(trusted);
    crd::set_defaults(&mut value);
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::object::Json;
    use crate::resources::registry::SchemaSource;
    use crate::{ApiServer, Storage};

    const NAME: &str = "widgets.example.com";

    async fn start(dir: &tempfile::TempDir) -> ApiServer {
        let crd = json!({
            "metadata": {"name": NAME},
            "spec": {
                "group": "example.com", "scope": "Cluster",
                "names": {"plural": "widgets", "kind": "Widget"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "selectableFields": [{"jsonPath": ".size"}],
                    "schema": {"openAPIV3Schema": {"type": "object",
                        "properties": {"size": {"type": "integer", "maximum": 9}}}}}],
            },
        });
        let builder = ApiServer::builder()
            .storage(Storage::Redb(dir.path().join("state.redb")))
            .trusted_crd(serde_json::from_value(crd).unwrap());
        builder.build().await.unwrap()
    }

    fn stored(server: &ApiServer) -> Value {
        let stored = server.inner.store.get(CRDS, &ObjectKey::new("", NAME));
        stored.unwrap().value()
    }

    fn is_compiled(server: &ApiServer) -> bool {
        let types = server.inner.registry.types();
        let schema = &types.by_key(NAME).unwrap().versions[0].schema;
        !matches!(schema, SchemaSource::Trusted(_, compiled) if compiled.get().is_none())
    }

    async fn create_widget(server: &ApiServer, size: u32) -> kube::Result<Value> {
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget",
            "metadata": {"name": format!("w{size}")}, "size": size});
        let request = http::Request::post("/apis/example.com/v1/widgets")
            .header("content-type", "application/json")
            .body(widget.to_string().into_bytes());
        server.client().request(request.unwrap()).await
    }

    /// Restarts a server after a merge patch that bypasses its API.
    async fn restart_with(dir: &tempfile::TempDir, server: ApiServer, patch: &Value) -> ApiServer {
        let mut crd = stored(&server);
        let revision = crd["metadata"]["resourceVersion"].text().parse().unwrap();
        json_patch::merge(&mut crd, patch);
        let types = server.inner.registry.types();
        let (def, expect) = (types.by_key(CRDS).unwrap(), Expect::Revision(revision));
        server.inner.put(def, expect, &mut crd).await.unwrap();
        server.shutdown().await;
        start(dir).await
    }

    #[tokio::test]
    async fn a_restart_serves_an_unchanged_crd_without_compiling_it() {
        let dir = tempfile::tempdir().unwrap();
        let server = start(&dir).await;
        for size in [1, 2] {
            create_widget(&server, size).await.unwrap();
        }
        let before = stored(&server);
        server.shutdown().await;

        let server = start(&dir).await;
        assert!(!is_compiled(&server));
        assert_eq!(stored(&server), before);
        let list = http::Request::get("/apis/example.com/v1/widgets?fieldSelector=size%3D2");
        let list = list.body(Vec::new()).unwrap();
        let list: Value = server.client().request(list).await.unwrap();
        assert_eq!(list["items"][0]["size"], 2);
        let error = create_widget(&server, 10).await.unwrap_err();
        assert!(matches!(error, kube::Error::Api(status) if status.code == 422));
    }

    #[tokio::test]
    async fn a_restart_restores_a_crd_that_differs() {
        let deleted =
            json!({"deletionTimestamp": object::now(), "finalizers": [crd::CLEANUP_FINALIZER]});
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "1"});
        for (field, patch) in [
            (
                "/spec/names",
                json!({"spec": {"names": {"shortNames": ["w"]}}}),
            ),
            (
                "/metadata/labels",
                json!({"metadata": {"labels": {"a": "b"}}}),
            ),
            (
                "/metadata/annotations",
                json!({"metadata": {"annotations": {"a": "b"}}}),
            ),
            (
                "/metadata/ownerReferences",
                json!({"metadata": {"ownerReferences": [owner]}}),
            ),
            ("/metadata/deletionTimestamp", json!({"metadata": deleted})),
            (
                "/status/acceptedNames",
                json!({"status": {"acceptedNames": null}}),
            ),
            ("/status/conditions/1/type", json!({"status": null})),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let server = start(&dir).await;
            let before = stored(&server);
            let server = restart_with(&dir, server, &patch).await;
            assert_eq!(
                stored(&server).pointer(field),
                before.pointer(field),
                "{field}"
            );
            create_widget(&server, 1).await.unwrap();
            server.shutdown().await;
            assert!(!is_compiled(&start(&dir).await), "{field}");
        }
    }
}
