//! API requests for objects of any type.

use kube::core::ApiResource;
use kube::runtime::watcher;
use kube::{Api, Client};
use muster_watchrules::watch_plan::{Resource, Scope, WatchKey};

use crate::object::WatchedObject;

/// Returns the API and the selector for a watch.
pub(crate) fn watch_request(
    client: Client,
    key: &WatchKey,
) -> (Api<WatchedObject>, watcher::Config) {
    let config = watcher::Config::default();
    let of = |namespace: Option<&str>| api_of(client, &key.resource, namespace);
    match &key.scope {
        Scope::Cluster => (of(None), config),
        Scope::Namespace(namespace) => (of(Some(namespace)), config),
        Scope::Object { namespace, name } => {
            let selector = format!("metadata.name={name}");
            (of(Some(namespace)), config.fields(&selector))
        }
    }
}

/// Returns the API for a type in a namespace. `None` or an empty name selects the whole cluster.
pub fn api_of(client: Client, resource: &Resource, namespace: Option<&str>) -> Api<WatchedObject> {
    let resource = api_resource(resource);
    match namespace.filter(|namespace| !namespace.is_empty()) {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource),
        None => Api::all_with(client, &resource),
    }
}

/// Leaves the kind empty, since request paths do not use it.
fn api_resource(resource: &Resource) -> ApiResource {
    let (group, version) = (resource.group(), resource.version());
    ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        api_version: api_version(resource),
        kind: String::new(),
        plural: resource.resource().to_owned(),
    }
}

/// Returns the `apiVersion` of a type, such as `apps/v1`.
pub fn api_version(resource: &Resource) -> String {
    match resource.group() {
        "" => resource.version().to_owned(),
        group => format!("{group}/{}", resource.version()),
    }
}
