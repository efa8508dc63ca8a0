//! Objects from a watch, kept as JSON text with only their identity decoded.
//!
//! Most objects of a wide watch have no subscriber, and most changes are irrelevant. So objects are
//! decoded on demand and never cached.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::{ApiResource, DynamicResourceScope};
use muster_watchrules::watch_plan;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// The fields of a JSON object, each with its value as text.
pub type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Identifies an object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ObjectPath {
    /// Its type.
    pub resource: watch_plan::Resource,
    /// Its namespace, which is empty for cluster-scoped objects.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

/// One state of an object of any type.
#[derive(Clone)]
pub struct WatchedObject {
    /// Only name, namespace, uid and resource version.
    meta: ObjectMeta,
    text: Box<RawValue>,
}

impl WatchedObject {
    /// Returns the name.
    pub fn name(&self) -> &str {
        self.meta.name.as_deref().unwrap_or_default()
    }

    /// Returns the namespace, which is empty for cluster-scoped objects.
    pub fn namespace(&self) -> &str {
        self.meta.namespace.as_deref().unwrap_or_default()
    }

    /// Returns the resource version, or 0 if it is not a number. Versions of one type are ordered.
    pub fn version(&self) -> u64 {
        let version = self.meta.resource_version.as_deref();
        version
            .and_then(|version| version.parse().ok())
            .unwrap_or(0)
    }

    /// Returns the object as JSON text.
    pub fn json(&self) -> &str {
        self.text.get()
    }

    /// Returns the top-level fields, and those of the metadata.
    pub fn fields(&self) -> (Fields<'_>, Fields<'_>) {
        let fields: Fields<'_> = serde_json::from_str(self.json()).unwrap_or_default();
        let metadata = fields.get("metadata").copied();
        let metadata = metadata.and_then(|it| serde_json::from_str(it.get()).ok());
        (fields, metadata.unwrap_or_default())
    }

    /// Decodes the object, adding the API version and kind that list items lack.
    ///
    /// # Errors
    ///
    /// Fails if the JSON is nested too deeply.
    pub fn decode(&self, api_version: &str, kind: &str) -> serde_json::Result<Value> {
        serde_json::from_str(self.json()).map(|object| typed(object, api_version, kind))
    }

    /// Like [`Self::decode`], but skips the status and the managed fields, which are most of an
    /// object.
    ///
    /// # Errors
    ///
    /// Fails if the JSON is nested too deeply.
    pub fn decode_content(&self, api_version: &str, kind: &str) -> serde_json::Result<Value> {
        let (fields, metadata) = self.fields();
        let mut object = decode_except(fields, &["metadata", "status"])?;
        let metadata = decode_except(metadata, &["managedFields"])?;
        object.insert("metadata".to_owned(), metadata.into());
        Ok(typed(object.into(), api_version, kind))
    }
}

fn typed(mut object: Value, api_version: &str, kind: &str) -> Value {
    if let Some(fields) = object.as_object_mut() {
        for (key, value) in [("apiVersion", api_version), ("kind", kind)] {
            fields.entry(key).or_insert_with(|| value.into());
        }
    }
    object
}

fn decode_except(fields: Fields<'_>, skipped: &[&str]) -> serde_json::Result<Map<String, Value>> {
    let wanted = fields
        .into_iter()
        .filter(|(name, _)| !skipped.contains(&&**name));
    wanted
        .map(|(name, value)| Ok((name, serde_json::from_str(value.get())?)))
        .collect()
}

/// Omits the content, because the object may be a Secret.
impl fmt::Debug for WatchedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedObject")
            .field("namespace", &self.meta.namespace)
            .field("name", &self.meta.name)
            .field("resource_version", &self.meta.resource_version)
            .finish_non_exhaustive()
    }
}

impl<'de> Deserialize<'de> for WatchedObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Head {
            #[serde(default)]
            metadata: Identity,
        }
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Identity {
            name: Option<String>,
            namespace: Option<String>,
            uid: Option<String>,
            resource_version: Option<String>,
        }

        let text = Box::<RawValue>::deserialize(deserializer)?;
        let Head { metadata } = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        let meta = ObjectMeta {
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            ..ObjectMeta::default()
        };
        Ok(Self { meta, text })
    }
}

impl Resource for WatchedObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn api_version(resource: &ApiResource) -> Cow<'_, str> {
        resource.api_version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

#[cfg(test)]
mod tests {
    use kube::core::{ObjectList, WatchEvent};

    use super::*;

    const OBJECT: &str = r#"{"metadata": {"name": "a", "namespace": "ns\u0031",
        "resourceVersion": "17", "uid": "u"}, "data": {"password": "hunter2"}}"#;

    #[test]
    fn identity_is_decoded_eagerly_and_content_on_demand() {
        let object: WatchedObject = serde_json::from_str(OBJECT).unwrap();
        assert_eq!(
            (object.namespace(), object.name(), object.version()),
            ("ns1", "a", 17)
        );
        let decoded = object.decode("v1", "Secret").unwrap();
        assert_eq!(decoded["kind"], "Secret");
        assert_eq!(decoded["apiVersion"], "v1");
        assert_eq!(decoded["data"]["password"], "hunter2");
        let text = format!("{object:?}");
        assert!(text.contains("ns1") && !text.contains("hunter2"), "{text}");
    }

    #[test]
    fn decode_keeps_an_existing_kind() {
        let json = r#"{"kind": "Other", "metadata": {}}"#;
        let object: WatchedObject = serde_json::from_str(json).unwrap();
        assert_eq!(object.decode("v1", "Secret").unwrap()["kind"], "Other");
        assert_eq!((object.name(), object.version()), ("", 0));
    }

    #[test]
    fn the_content_lacks_only_the_status_and_the_managed_fields() {
        let text = r#"{"spec": {"status": 1}, "status": {"a": 1},
            "metadata": {"managedFields": [], "name": "a"}}"#;
        let object: WatchedObject = serde_json::from_str(text).unwrap();
        let expected = serde_json::json!({"apiVersion": "v1", "kind": "K",
            "metadata": {"name": "a"}, "spec": {"status": 1}});
        assert_eq!(object.decode_content("v1", "K").unwrap(), expected);
    }

    #[test]
    fn lists_and_events_decode() {
        let list = format!(
            r#"{{"metadata": {{"resourceVersion": "20", "continue": "x"}}, "items": [{OBJECT}]}}"#
        );
        let list: ObjectList<WatchedObject> = serde_json::from_str(&list).unwrap();
        assert_eq!(list.items[0].name(), "a");
        let event = format!(r#"{{"type": "DELETED", "object": {OBJECT}}}"#);
        let event: WatchEvent<WatchedObject> = serde_json::from_str(&event).unwrap();
        assert!(matches!(event, WatchEvent::Deleted(object) if object.version() == 17));
        assert!(serde_json::from_str::<WatchedObject>(r#"{"metadata": {"name": 7}}"#).is_err());
    }
}
