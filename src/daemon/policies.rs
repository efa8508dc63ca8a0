//! The admission policies of `deploy/policies`. Kubernetes gets them installed, and the embedded hub has
//! the same ones built in.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_settings::Settings;
use muster_workclient::api_text;
use serde_json::{Value, json};
use tracing::info;

/// Returns the policies and bindings of a hub, without those for approvals.
pub(crate) fn of_hub(reserved_labels: &[String]) -> Vec<Value> {
    let mut all = objects(include_str!("../../deploy/policies/hub.yaml"));
    let variables = all
        .iter_mut()
        .filter_map(|it| it.pointer_mut("/spec/variables/0"));
    for variable in variables.filter(|it| it["name"] == "reserved") {
        variable["expression"] = json!(reserved_labels).to_string().into();
    }
    all
}

/// Returns those that `hub.restrict_approvals` adds.
pub(crate) fn of_approvals(settings: &Settings) -> Vec<Value> {
    let yaml = include_str!("../../deploy/policies/approvals.yaml");
    objects(if settings.hub.restrict_approvals {
        yaml
    } else {
        ""
    })
}

/// Parses a file that is part of the program.
pub(crate) fn objects(yaml: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(yaml).expect("the file is YAML")
}

/// Creates or updates policies and bindings, unless the server has them built in.
#[cfg_attr(
    not(feature = "hub-core"),
    allow(dead_code, reason = "only a hub has policies")
)]
pub(crate) async fn apply(client: &Client, objects: &[Value]) -> kube::Result<()> {
    if objects.is_empty() || is_embedded(client).await? {
        return Ok(());
    }
    let params = PatchParams::apply("muster-hub").force();
    for object in objects {
        let object: DynamicObject =
            serde_json::from_value(object.clone()).map_err(kube::Error::SerdeError)?;
        let (api, name) = (api_of(client, &object), object.name_any());
        api.patch(&name, &params, &Patch::Apply(&object)).await?;
    }
    Ok(())
}

/// Names the policies and bindings that Kubernetes lacks.
pub(crate) async fn missing(client: &Client, objects: &[Value]) -> kube::Result<Vec<String>> {
    let mut missing = Vec::new();
    for object in objects {
        let object: DynamicObject =
            serde_json::from_value(object.clone()).map_err(kube::Error::SerdeError)?;
        match api_of(client, &object)
            .get_metadata(&object.name_any())
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 404 => missing.push(object.name_any()),
            // The hub's own role shows it only one.
            Err(kube::Error::Api(status)) if status.code == 403 => {}
            found => drop(found?),
        }
    }
    missing.dedup();
    Ok(missing)
}

/// Returns the API for an object of any kind.
pub(crate) fn api_of(client: &Client, object: &DynamicObject) -> Api<DynamicObject> {
    let types = object.types.clone().unwrap_or_default();
    let (group, version) = types
        .api_version
        .rsplit_once('/')
        .unwrap_or(("", &types.api_version));
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &types.kind));
    match object.namespace() {
        Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

/// Returns whether a server is muster's own, which needs no policies.
pub(crate) async fn is_embedded(client: &Client) -> kube::Result<bool> {
    Ok(client
        .apiserver_version()
        .await?
        .git_version
        .contains("+muster"))
}

/// Creates the objects of a file. Never changes an existing one, which an administrator may have edited.
pub(crate) async fn create_missing(client: &Client, yaml: &str) -> kube::Result<()> {
    let objects = serde_saphyr::from_multiple::<DynamicObject>(yaml);
    for object in objects.map_err(|error| kube::Error::Service(error.into()))? {
        let api = api_of(client, &object);
        if api.get_metadata_opt(&object.name_any()).await?.is_none() {
            match api.create(&PostParams::default(), &object).await {
                Err(kube::Error::Api(status)) if status.is_already_exists() => {}
                created => drop(created?),
            }
        }
    }
    Ok(())
}

/// Keeps a foreground deletion of a work's record from taking the objects along.
pub(super) async fn protect_records(client: &Client, cluster: &str) {
    let install = async {
        if is_embedded(client).await? {
            return Ok(());
        }
        create_missing(client, include_str!("../../deploy/policies/spoke.yaml")).await
    };
    if let Err(error) = Box::pin(install).await {
        let error = api_text::text(&error);
        info!(cluster, error, "did not install deploy/policies/spoke.yaml");
    }
}
