//! OpenAPI documents, from which clients explain, validate and patch objects.

mod v2;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::model::api_error::{ApiError, ApiResult};
use crate::model::go_types::{Struct, Type};
use crate::model::object::Json;
use crate::resources::builtin_schema::{self, Definitions};
use crate::resources::descriptions;
use crate::resources::registry::{ResourceDef, Types, api_version};
use crate::store::{ObjectKey, Store};
use crate::verbs::state::ServerState;
use crate::wire::negotiate::OPENAPI_PROTOBUF;

/// Returns a document. It is built off the workers, once for each set of types.
pub(super) async fn get(
    server: &ServerState,
    path: &str,
    media_type: &'static str,
) -> ApiResult<Bytes> {
    let (types, store, key) = (
        server.registry.types(),
        server.store.clone(),
        (path.to_owned(), media_type),
    );
    let mut cache = Arc::clone(&types.openapi).lock_owned().await;
    if let Some(document) = cache.get(&key) {
        return Ok(document.clone());
    }
    let build = move || {
        let document = match key.0.split('/').collect::<Vec<_>>()[2..] {
            ["v2"] => v2::from_v3(document(&store, &types, None)?),
            ["v3"] => index(&types),
            ["v3", "api", version] => document(&store, &types, Some(("", version)))?,
            ["v3", "apis", group, version] => document(&store, &types, Some((group, version)))?,
            _ => return None,
        };
        let bytes = if media_type == OPENAPI_PROTOBUF {
            v2::protobuf(&document)
        } else {
            document.to_string().into()
        };
        Some(cache.entry(key).or_insert(bytes.into()).clone())
    };
    tokio::task::spawn_blocking(build)
        .await
        .map_err(ApiError::internal)?
        .ok_or_else(ApiError::no_such_page)
}

/// `/openapi/v3`: the URL of each group version's document.
fn index(types: &Types) -> Value {
    let mut paths = Map::new();
    let mut add = |path: String| {
        paths.insert(
            path.clone(),
            json!({"serverRelativeURL": format!("/openapi/v3/{path}")}),
        );
    };
    add("api/v1".to_owned());
    for (group, versions) in types.groups() {
        for version in versions {
            add(format!("apis/{group}/{version}"));
        }
    }
    json!({"paths": paths})
}

/// Builds the v3 document of one group version, or of all.
fn document(store: &Store, types: &Types, only: Option<(&str, &str)>) -> Option<Value> {
    let (mut schemas, mut paths) = (Definitions::default(), Map::new());
    for def in &types.all {
        for version in def
            .versions
            .iter()
            .filter(|v| v.served && only.is_none_or(|only| only == (&def.group, &v.name)))
        {
            let reference = match version.go_type() {
                Some(ty) => schemas.add(Type::Struct(ty)),
                None => add_custom(&mut schemas, store, def, &version.name),
            };
            add_paths(def, &version.name, &reference, &mut paths);
        }
    }
    (!paths.is_empty()).then(|| {
        descriptions::add_to(&mut schemas.0);
        let info = json!({"title": "Kubernetes", "version": "v1.36.0"});
        let mut document = json!({"openapi": "3.0.0", "info": info, "paths": paths});
        document["components"].set("schemas", schemas.0);
        document
    })
}

fn add_custom(schemas: &mut Definitions, store: &Store, def: &ResourceDef, version: &str) -> Value {
    let mut schema =
        custom_schema(store, def, version).unwrap_or_else(|| json!({"type": "object"}));
    builtin_schema::add_kind(&mut schema, gvk(def, version));
    schema["properties"]["metadata"] = schemas.add(Type::Struct(Struct::object_meta()));
    let name = def
        .group
        .rsplit('.')
        .chain([version, &def.kind])
        .collect::<Vec<_>>()
        .join(".");
    schemas.0.entry(&name).or_insert(schema);
    builtin_schema::reference(&name)
}

fn gvk(def: &ResourceDef, version: &str) -> Value {
    json!({"group": def.group, "version": version, "kind": def.kind})
}

fn custom_schema(store: &Store, def: &ResourceDef, version: &str) -> Option<Value> {
    let crd = store
        .get(
            crate::resources::builtin::CRDS,
            &ObjectKey::new("", &def.key),
        )?
        .value();
    let found = crd["spec"]["versions"]
        .as_array()?
        .iter()
        .find(|v| v["name"] == version)?;
    found.pointer("/schema/openAPIV3Schema").cloned()
}

/// Adds the paths of a type. kubectl looks for `fieldValidation` on the patch operation.
fn add_paths(def: &ResourceDef, version: &str, schema: &Value, paths: &mut Map<String, Value>) {
    let root = if def.group.is_empty() {
        "/api"
    } else {
        "/apis"
    };
    let base = format!("{root}/{}", api_version(&def.group, version));
    let base = if def.namespaced {
        format!("{base}/namespaces/{{namespace}}")
    } else {
        base
    };
    let answer = json!({"200": {"description": "OK", "content": {"application/json": {
        "schema": schema,
    }}}});
    let query = |name: &str| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    let operation = |action: &str| {
        json!({
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": gvk(def, version),
            "parameters": [query("dryRun"), query("fieldManager"), query("fieldValidation")],
            "responses": answer,
        })
    };
    paths.insert(
        format!("{base}/{}", def.plural),
        json!({"get": operation("list"), "post": operation("post")}),
    );
    if !def.builtin.is_some_and(|b| b.review) {
        let mut patch = operation("patch");
        let strategic = def.builtin.map(|_| "strategic-merge-patch+json");
        for media_type in ["apply-patch+yaml", "json-patch+json", "merge-patch+json"]
            .into_iter()
            .chain(strategic)
        {
            patch["requestBody"]["content"][format!("application/{media_type}")] = json!({});
        }

        paths.insert(
            format!("{base}/{}/{{name}}", def.plural),
            json!({
                "get": operation("get"), "put": operation("put"), "patch": patch,
                "delete": operation("delete"),
            }),
        );
    }
}
