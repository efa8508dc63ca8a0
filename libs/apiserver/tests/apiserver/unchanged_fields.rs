//! Patches carry over the spec, status and managed fields of a custom object without decoding them,
//! unless they mention them.

use std::sync::Arc;

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use muster_apiserver::{Admission, AdmissionRequest, ApiServer, ApiServerBuilder, Denial};
use serde_json::{Value, json};

/// Starts a server with one widget. `rules` are the CEL rules of its root and of its spec.
async fn widgets(builder: ApiServerBuilder, [root, spec]: [&[&str]; 2]) -> Api<DynamicObject> {
    let rules =
        |rules: &[&str]| -> Value { rules.iter().map(|rule| json!({"rule": rule})).collect() };
    let number = json!({"type": "object", "properties": {"n": {"type": "integer"}}});
    let mut schema = json!({"type": "object", "required": ["spec"],
        "properties": {"data": number, "spec": number, "status": number}});
    schema["x-kubernetes-validations"] = rules(root);
    schema["properties"]["spec"]["x-kubernetes-validations"] = rules(spec);
    let crd = json!({"metadata": {"name": "widgets.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}}]}});
    let server = builder
        .crd(serde_json::from_value(crd).unwrap())
        .build()
        .await
        .unwrap();
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("example.com", "v1", "Widget"));
    let api = Api::all_with(server.client(), &resource);
    let widget =
        DynamicObject::new("a", &resource).data(json!({"data": {"n": 1}, "spec": {"n": 2}}));
    api.create(&PostParams::default(), &widget).await.unwrap();
    api
}

async fn set_status(api: &Api<DynamicObject>, n: Value) -> kube::Result<DynamicObject> {
    let patch = Patch::Merge(json!({"status": {"n": n}}));
    api.patch_status("a", &PatchParams::default(), &patch).await
}

#[tokio::test]
async fn the_spec_its_generation_and_its_manager_stay() {
    let api = widgets(ApiServer::builder(), [&[], &["self.n > 0"]]).await;
    let before = api.get("a").await.unwrap();
    let label = Patch::Merge(json!({"metadata": {"labels": {"a": "b"}}}));
    let dry_run = PatchParams::default().dry_run();
    assert_eq!(
        api.patch("a", &dry_run, &label).await.unwrap().data,
        before.data
    );
    let labeller = PatchParams::apply("labeller");
    assert_eq!(
        api.patch("a", &labeller, &label).await.unwrap().data,
        before.data
    );

    let after = set_status(&api, json!(3)).await.unwrap();
    assert_eq!(
        after.data,
        json!({"data": {"n": 1}, "spec": {"n": 2}, "status": {"n": 3}})
    );
    assert_eq!(after.metadata.generation, Some(1));
    let creator = &before.metadata.managed_fields.unwrap()[0];
    assert!(after.metadata.managed_fields.unwrap().contains(creator));
    assert!(set_status(&api, json!("three")).await.is_err());
}

#[tokio::test]
async fn a_json_patch_can_still_read_the_spec() {
    let api = widgets(ApiServer::builder(), [&[], &[]]).await;
    let copy = json!([{"op": "copy", "from": "/spec", "path": "/status"}]);
    let copy = Patch::Json::<()>(serde_json::from_value(copy).unwrap());
    let after = api
        .patch_status("a", &PatchParams::default(), &copy)
        .await
        .unwrap();
    assert_eq!(after.data["status"], json!({"n": 2}));
}

#[tokio::test]
async fn rules_that_need_the_spec_see_it() {
    let spanning = "!has(self.status) || self.status.n <= self.spec.n";
    let api = widgets(ApiServer::builder(), [&[spanning], &[]]).await;
    set_status(&api, json!(2)).await.unwrap();
    assert!(set_status(&api, json!(3)).await.is_err());

    let api = widgets(ApiServer::builder(), [&[], &["self.n > oldSelf.n"]]).await;
    assert!(set_status(&api, json!(1)).await.is_err());
}

#[tokio::test]
async fn a_hook_sees_the_spec_unless_it_opts_out() {
    struct RequiresSpec(bool);
    impl Admission for RequiresSpec {
        fn name(&self) -> &'static str {
            "requires-spec"
        }

        fn admit(&self, request: &AdmissionRequest<'_>) -> Result<(), Denial> {
            request
                .object
                .get("spec")
                .map(drop)
                .ok_or_else(|| "no spec".into())
        }

        fn needs_unchanged_fields(&self) -> bool {
            self.0
        }
    }
    for needs_it in [true, false] {
        let builder = ApiServer::builder().admission(Arc::new(RequiresSpec(needs_it)));
        let api = widgets(builder, [&[], &[]]).await;
        assert_eq!(set_status(&api, json!(1)).await.is_ok(), needs_it);
    }
}

#[tokio::test]
async fn a_json_patch_that_fails_halfway_changes_nothing() {
    let api = widgets(ApiServer::builder(), [&[], &[]]).await;
    let before = api.get("a").await.unwrap();
    for path in ["/data/n", "/spec/n"] {
        let patch = json!([{"op": "replace", "path": path, "value": 9},
            {"op": "remove", "path": "/data/absent"}]);
        let patch = Patch::Json::<()>(serde_json::from_value(patch).unwrap());
        let patched = api.patch("a", &PatchParams::default(), &patch).await;
        assert!(patched.is_err());
        assert_eq!(api.get("a").await.unwrap(), before);
    }
}

/// A hook that reads everything, so that the server decodes whole objects.
struct ReadsAll;

impl Admission for ReadsAll {
    fn name(&self) -> &'static str {
        "reads-all"
    }

    fn admit(&self, _: &AdmissionRequest<'_>) -> Result<(), Denial> {
        Ok(())
    }
}

#[tokio::test]
async fn the_results_are_those_of_decoding_everything() {
    let lean = widgets(ApiServer::builder(), [&[], &[]]).await;
    let builder = ApiServer::builder().admission(Arc::new(ReadsAll));
    let whole = widgets(builder, [&[], &[]]).await;
    let steps = [
        ("a", true, json!({"status": {"n": 1}})),
        ("b", true, json!({"status": {"n": 2, "unknown": 1}})),
        ("b", true, json!({"metadata": {"labels": {"ignored": "x"}}})),
        ("c", false, json!({"spec": {"n": 3}, "data": null})),
        ("c", false, json!({"status": {"n": 4}})),
        ("c", false, json!({"metadata": {"generation": 9}})),
        (
            "d",
            false,
            json!([{"op": "add", "path": "/metadata/finalizers", "value": ["a.b/c"]}]),
        ),
        (
            "d",
            false,
            json!([{"op": "add", "path": "/metadata/finalizers/0", "value": "a.b/d"}]),
        ),
        (
            "e",
            false,
            json!([{"op": "add", "path": "/metadata/finalizers/-", "value": "a.b/e"}]),
        ),
        ("e", true, json!([{"op": "remove", "path": "/status"}])),
        ("f", false, json!({"metadata": {"managedFields": [{}]}})),
        ("f", false, json!({"spec": {"n": 5}})),
    ];
    for (manager, of_status, patch) in steps {
        let result = async |api: &Api<DynamicObject>| {
            let params = PatchParams::apply(manager);
            let patch = match serde_json::from_value(patch.clone()) {
                Ok(operations) => Patch::Json(operations),
                Err(_) => Patch::Merge(&patch),
            };
            let patched = if of_status {
                api.patch_status("a", &params, &patch).await
            } else {
                api.patch("a", &params, &patch).await
            };
            let mut widget = patched.unwrap();
            let meta = &mut widget.metadata;
            (meta.uid, meta.creation_timestamp) = (None, None);
            if let Some(entries) = &mut meta.managed_fields {
                for entry in &mut *entries {
                    entry.time = None;
                }
                entries.sort_by_key(|entry| (entry.manager.clone(), entry.subresource.clone()));
            }
            widget
        };
        assert_eq!(result(&lean).await, result(&whole).await, "{patch}");
    }
}
