//! The key that identifies an object within a work.

use muster_api::work::ManifestResourceMeta;
use muster_contract::manifest::Gvk;
use muster_informers::ObjectPath;
use muster_watchrules::watch_plan::Resource;
use muster_work::ownership::ObjectId;

/// Returns a key for the object that does not depend on its API version.
pub(crate) fn key_of(meta: &ManifestResourceMeta) -> String {
    key_of_id(ObjectId {
        group: &meta.group,
        resource: &meta.resource,
        namespace: &meta.namespace,
        name: &meta.name,
    })
}

/// Like [`key_of`].
pub(crate) fn key_of_id(id: ObjectId<'_>) -> String {
    let ObjectId {
        group,
        resource,
        namespace,
        name,
    } = id;
    format!("{group}/{resource}/{namespace}/{name}")
}

/// Like [`key_of`].
pub(crate) fn key_of_path(path: &ObjectPath) -> String {
    key_of_id(ObjectId {
        group: path.resource.group(),
        resource: path.resource.resource(),
        namespace: &path.namespace,
        name: &path.name,
    })
}

/// Returns the path of a manifest's object.
pub(crate) fn path_of(meta: &ManifestResourceMeta) -> ObjectPath {
    ObjectPath {
        resource: Resource::new(&*meta.group, &*meta.version, &*meta.resource),
        namespace: meta.namespace.as_str().into(),
        name: meta.name.as_str().into(),
    }
}

/// Returns the type of a manifest's object.
pub(crate) fn gvk_of(meta: &ManifestResourceMeta) -> Gvk<'_> {
    Gvk {
        group: &meta.group,
        version: &meta.version,
        kind: &meta.kind,
    }
}
