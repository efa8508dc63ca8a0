//! Stores copies of another server's objects, preserving their identity.
//!
//! Unlike a client, a [`Mirror`] can set the UID, generation and deletion timestamp. Mirrored
//! objects otherwise behave normally: removing the last finalizer of a terminating object deletes
//! it.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::mirror_watch::MirrorWatch;
use crate::model::object::{self, MAX_DEPTH, equal_except};
use crate::resources::registry::ResourceDef;
use crate::store::{Expect, ObjectKey, Scope, Stored, WriteError, head};
use crate::verbs::state::ServerState;

/// Why an object could not be mirrored.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// The type is not served.
    #[error("{0} is not served")]
    Unknown(String),
    /// The object's name or namespace differs from the key being updated.
    #[error("the object is {found}, expected {expected}")]
    Misplaced {
        /// The object's own key.
        found: String,
        /// The key being updated.
        expected: String,
    },
    /// The server could not parse the object again. Holds its namespace and name.
    #[error("{0} nests more than {MAX_DEPTH} levels deep")]
    TooDeep(String),
    /// The storage rejected the write.
    #[error("failed to write {what}: {why}")]
    Write {
        /// The object.
        what: String,
        /// The storage error.
        why: String,
    },
}

/// An object whose spec and status stay JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RawObject {
    /// The metadata.
    pub metadata: ObjectMeta,
    /// The spec. It may nest to any depth.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<RawValue>>,
    /// The status. Take it from the stored object, because patches decode it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Box<RawValue>>,
}

impl RawObject {
    /// Returns the JSON to store, without a resource version.
    fn encode(mut self, def: &ResourceDef) -> Bytes {
        self.metadata.resource_version = None;
        let mut json = head(&def.kind, &def.storage_api_version).into_bytes();
        let brace = json.len();
        serde_json::to_writer(&mut json, &self).expect("metadata and raw values serialise");
        json.remove(brace);
        // Watch events are lines. In valid JSON, a line break can only be white space.
        if memchr::memchr(b'\n', &json).is_some() {
            json.retain(|byte| *byte != b'\n');
        }
        json.into()
    }
}

/// Writes exact copies of another server's objects of one type.
#[derive(Clone)]
pub struct Mirror {
    server: Arc<ServerState>,
    resource: Arc<str>,
}

impl fmt::Debug for Mirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mirror").field(&self.resource).finish()
    }
}

impl Mirror {
    pub(super) fn new(server: Arc<ServerState>, resource: Arc<str>) -> Result<Self, MirrorError> {
        let mirror = Self { server, resource };
        // The types of a shared storage are only known once it has been reached.
        if mirror.server.is_ready() {
            mirror.def()?;
        }
        Ok(mirror)
    }

    fn def(&self) -> Result<Arc<ResourceDef>, MirrorError> {
        let types = self.server.registry.types();
        let def = types.by_key(&self.resource).cloned();
        def.ok_or_else(|| MirrorError::Unknown(self.resource.to_string()))
    }

    /// Counts the changes of its objects.
    pub(super) fn changes(&self) -> u64 {
        self.server.store.changes([&self.resource])[0]
    }

    fn stored(&self, key: &ObjectKey) -> Option<Arc<Stored>> {
        self.server.store.get(&self.resource, key)
    }

    /// Returns an object, or `None` if it is missing or fails to decode.
    pub fn get<K: DeserializeOwned>(&self, namespace: &str, name: &str) -> Option<K> {
        let stored = self.stored(&ObjectKey::new(namespace, name))?;
        serde_json::from_str(str::from_utf8(&stored.bytes()).ok()?).ok()
    }

    /// Lists the objects in a namespace, skipping those that fail to decode.
    pub fn list<K: DeserializeOwned>(&self, namespace: &str) -> Vec<K> {
        let scope = Scope::Namespace(namespace.into());
        let (objects, _) = self.server.store.list(&self.resource, &scope);
        let decoded = objects.iter();
        decoded
            .filter_map(|stored| serde_json::from_slice(&stored.bytes()).ok())
            .collect()
    }

    /// Returns `namespace/name` for all objects, in order. It decodes none.
    pub fn names(&self) -> Vec<String> {
        let (objects, _) = self.server.store.list(&self.resource, &Scope::All);
        let keys = objects.iter().map(|stored| &stored.key);
        keys.map(|key| format!("{}/{}", key.namespace, key.name))
            .collect()
    }

    /// Like [`Self::names`], with the resource version of each object.
    pub fn versions(&self) -> std::collections::BTreeMap<String, u64> {
        let (objects, _) = self.server.store.list(&self.resource, &Scope::All);
        let all = objects.iter();
        all.map(|it| (format!("{}/{}", it.key.namespace, it.key.name), it.revision))
            .collect()
    }

    /// Starts a watch on a namespace. Returns `None` if the server has stopped.
    pub fn watch(&self, namespace: &str) -> Option<MirrorWatch> {
        let (scope, server) = (Scope::Namespace(namespace.into()), &self.server);
        let capacity = server.watch_queues.local;
        let subscription = server.store.watch(&self.resource, scope, None, capacity);
        // A shutdown only ends the watches that are registered by then.
        let subscription = subscription
            .ok()
            .filter(|_| !server.stopping.is_cancelled());
        subscription.map(MirrorWatch::new)
    }

    /// Atomically replaces an object with the result of `change`, and returns the new state. `None`
    /// means that the object is absent. `change` is called again after a concurrent write.
    ///
    /// # Errors
    ///
    /// Fails if the type is not served, the object has another name or nests too deeply, or the
    /// storage fails.
    pub async fn update(
        &self,
        namespace: &str,
        name: &str,
        mut change: impl FnMut(Option<Value>) -> Option<Value> + Send,
    ) -> Result<Option<Value>, MirrorError> {
        let def = self.def()?;
        let key = ObjectKey::new(namespace, name);
        loop {
            let before = self.stored(&key);
            let old = before.as_ref().map(|stored| stored.value());
            let new = change(old.clone());
            let written = match (before, new) {
                (None, None) => return Ok(None),
                (Some(before), None) => {
                    let last = old.unwrap_or_default();
                    let removed = self.server.remove(&def, before.revision, last).await;
                    removed.map(|_| None)
                }
                (before, Some(mut new)) => {
                    let field = |name| object::meta_str(&new, name);
                    expect_place(&key, [field("namespace"), field("name")])?;
                    if object::depth(&new) > MAX_DEPTH {
                        return Err(MirrorError::TooDeep(format!("{namespace}/{name}")));
                    }
                    if before.is_some() && same(old.as_ref(), &new) {
                        return Ok(old);
                    }
                    let put = self.server.put(&def, unchanged(before), &mut new).await;
                    put.map(|_| Some(new))
                }
            };
            match written {
                Err(WriteError::Exists | WriteError::Missing | WriteError::Modified) => {}
                written => return written.map_err(|error| write_error(&def, &key, error)),
            }
        }
    }

    /// Like [`Self::update`], for a custom object, which it never decodes beyond the metadata.
    ///
    /// Clients can read such an object and patch its metadata and status, whatever its spec holds.
    /// Other writes fail if the spec cannot be decoded.
    ///
    /// # Errors
    ///
    /// Fails if the type is not served, the object has another name, or the storage fails.
    pub async fn put_raw(
        &self,
        namespace: &str,
        name: &str,
        mut change: impl FnMut(Option<RawObject>) -> RawObject + Send,
    ) -> Result<(), MirrorError> {
        let def = self.def()?;
        let key = ObjectKey::new(namespace, name);
        loop {
            let before = self.stored(&key);
            let old = before
                .as_ref()
                .map(|stored| (stored.revision, stored.bytes()));
            let decoded = old.as_ref().map(|(_, json)| serde_json::from_slice(json));
            let json = change(decoded.and_then(Result::ok)).encode(&def);
            let draft = || {
                Stored::from_draft(json.clone(), &def.selectable)
                    .map_err(|error| write_error(&def, &key, error))
            };
            if let Some((revision, old)) = old
                && draft()?.at_revision(revision).bytes() == old
            {
                return Ok(());
            }
            let new = draft()?;
            expect_place(&key, [&new.key.namespace, &new.key.name])?;
            match self
                .server
                .store
                .put(&def.key, unchanged(before), new)
                .await
            {
                Ok(_) => return Ok(()),
                Err(WriteError::Exists | WriteError::Missing | WriteError::Modified) => {}
                Err(error) => return Err(write_error(&def, &key, error)),
            }
        }
    }
}

/// Returns the precondition that nobody has written since the object was `read`.
fn unchanged(read: Option<Arc<Stored>>) -> Expect {
    read.map_or(Expect::Absent, |stored| Expect::Revision(stored.revision))
}

fn write_error(def: &ResourceDef, key: &ObjectKey, error: impl fmt::Display) -> MirrorError {
    MirrorError::Write {
        what: format!("{} {}/{}", def.singular, key.namespace, key.name),
        why: error.to_string(),
    }
}

/// Returns true if the object is unchanged, ignoring its resource version.
fn same(old: Option<&Value>, new: &Value) -> bool {
    old.is_some_and(|old| {
        equal_except(old, new, &["kind", "apiVersion", "metadata"])
            && equal_except(&old["metadata"], &new["metadata"], &["resourceVersion"])
    })
}

fn expect_place(key: &ObjectKey, found: [&str; 2]) -> Result<(), MirrorError> {
    if found == [&*key.namespace, &*key.name] {
        return Ok(());
    }
    Err(MirrorError::Misplaced {
        found: found.join("/"),
        expected: format!("{}/{}", key.namespace, key.name),
    })
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};
    use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
    use kube::api::{Patch, PatchParams, WatchEvent, WatchParams};
    use kube::{Api, Resource, ResourceExt};
    use serde_json::json;

    use super::*;
    use crate::server::api_server::ApiServer;
    use crate::server::mirror_watch::MirrorEvent;

    fn map(text: &str) -> Value {
        json!({
            "metadata": {
                "namespace": "far", "name": "one", "uid": "u-1", "generation": 7,
                "creationTimestamp": "2026-01-01T00:00:00Z",
            },
            "data": {"text": text},
        })
    }

    async fn started() -> (ApiServer, Mirror, Api<ConfigMap>) {
        let server = ApiServer::builder().build().await.unwrap();
        let mirror = server.mirror::<ConfigMap>().unwrap();
        let api = Api::namespaced(server.client(), "far");
        (server, mirror, api)
    }

    #[tokio::test]
    async fn an_object_keeps_the_identity_it_has_elsewhere() {
        let (_server, mirror, api) = started().await;
        let put = |text| mirror.update("far", "one", move |_| Some(map(text)));
        put("a").await.unwrap();
        let found = api.get("one").await.unwrap();
        assert_eq!(found.uid().as_deref(), Some("u-1"));
        assert_eq!(found.meta().generation, Some(7));
        let mut events = api
            .watch(&WatchParams::default(), &found.resource_version().unwrap())
            .await
            .unwrap()
            .boxed();
        // Repeating the write is a no-op.
        put("a").await.unwrap();
        put("b").await.unwrap();
        let Some(Ok(WatchEvent::Modified(changed))) = events.next().await else {
            panic!("no change");
        };
        assert_eq!(changed.data.unwrap()["text"], "b");
        assert_eq!(mirror.list::<ConfigMap>("far").len(), 1);
        assert_eq!(mirror.list::<ConfigMap>("near").len(), 0);
        mirror.update("far", "one", |_| None).await.unwrap();
        assert!(matches!(
            events.next().await,
            Some(Ok(WatchEvent::Deleted(_)))
        ));
        assert_eq!(mirror.get::<ConfigMap>("far", "one"), None);
        assert_eq!(mirror.update("far", "one", |_| None).await.unwrap(), None);
    }

    async fn next_step(watch: &mut MirrorWatch) -> Option<(&'static str, Value)> {
        let (step, object) = match watch.next().await? {
            MirrorEvent::ListFinished => return Some(("finished", Value::Null)),
            MirrorEvent::Listed(object) => ("listed", object),
            MirrorEvent::Changed(object) => ("changed", object),
            MirrorEvent::Removed(object) => ("removed", object),
        };
        assert_eq!(object.uid(), "u-1");
        let mut object: Value = serde_json::from_slice(&object.json()).unwrap();
        Some((step, object["data"]["text"].take()))
    }

    #[tokio::test]
    async fn a_watch_lists_and_follows_until_it_falls_behind_or_the_server_stops() {
        let server = ApiServer::builder().watch_queue(2).build().await.unwrap();
        let mirror = server.mirror::<ConfigMap>().unwrap();
        let put = |text: Option<&'static str>| mirror.update("far", "one", move |_| text.map(map));
        put(Some("a")).await.unwrap();
        let mut watch = mirror.watch("far").unwrap();
        for text in [Some("b"), None, Some("c")] {
            put(text).await.unwrap();
        }
        for step in [
            Some(("listed", json!("a"))),
            Some(("finished", Value::Null)),
            Some(("changed", json!("b"))),
            Some(("removed", json!("b"))),
            None,
        ] {
            assert_eq!(next_step(&mut watch).await, step);
        }

        let mut watch = mirror.watch("near").unwrap();
        assert_eq!(next_step(&mut watch).await.unwrap().0, "finished");
        server.shutdown().await;
        assert_eq!(next_step(&mut watch).await, None);
        assert!(mirror.watch("far").is_none());
    }

    #[tokio::test]
    async fn removing_the_last_finalizer_deletes_a_mirrored_object() {
        let (_server, mirror, api) = started().await;
        let mut going = map("a");
        going["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        going["metadata"]["finalizers"] = json!(["example.org/cleanup"]);
        let put = mirror.update("far", "one", move |_| Some(going.clone()));
        put.await.unwrap();
        let patch = json!({"metadata": {"finalizers": null}});
        let patched = api
            .patch("one", &PatchParams::default(), &Patch::Merge(patch))
            .await;
        patched.unwrap();
        assert_eq!(api.get_opt("one").await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_client_may_keep_invalid_metadata_but_not_add_to_it() {
        let (_server, mirror, api) = started().await;
        let mut odd = map("a");
        odd["metadata"]["labels"] = json!({"team": "two words"});
        let put = mirror.update("far", "one", |_| Some(odd.clone()));
        put.await.unwrap();
        for (value, is_valid) in [("word", true), ("more words", false)] {
            let patch = Patch::Merge(json!({"metadata": {"labels": {"next": value}}}));
            let patched = api.patch("one", &PatchParams::default(), &patch).await;
            assert_eq!(patched.is_ok(), is_valid, "{patched:?}");
        }
    }

    #[tokio::test]
    async fn an_update_retries_after_a_concurrent_write() {
        let (_server, mirror, _api) = started().await;
        let count = |object: Option<Value>| {
            let mut object = object.unwrap_or_else(|| map("0"));
            let text = object["data"]["text"].as_str().unwrap();
            let next = text.parse::<u32>().unwrap() + 1;
            object["data"]["text"] = json!(next.to_string());
            Some(object)
        };
        let tasks: Vec<_> = (0..20)
            .map(|_| {
                let mirror = mirror.clone();
                tokio::spawn(async move { mirror.update("far", "one", count).await.unwrap() })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let found: ConfigMap = mirror.get("far", "one").unwrap();
        assert_eq!(found.data.unwrap()["text"], "20");
    }

    fn raw(name: &str, spec: &str) -> RawObject {
        let json = format!(r#"{{"metadata":{{"name":"{name}","uid":"u"}},"spec":{spec}}}"#);
        serde_json::from_str(&json).unwrap()
    }

    #[tokio::test]
    async fn a_raw_write_keeps_the_bytes_and_is_skipped_if_they_are_the_same() {
        let (server, ..) = started().await;
        let mirror = server.mirror::<ServiceAccount>().unwrap();
        let mut versions = Vec::new();
        for spec in [r#"{"b":1e999, "a":1}"#, r#"{"b":1e999, "a":1}"#, "{}"] {
            mirror.put_raw("", "n", |_| raw("n", spec)).await.unwrap();
            let stored: RawObject = mirror.get("", "n").unwrap();
            assert_eq!(stored.spec.unwrap().get(), spec);
            versions.push(stored.metadata.resource_version);
        }
        assert!(versions[0] == versions[1] && versions[1] != versions[2]);
        let error = mirror.put_raw("", "n", |_| raw("m", "{}")).await;
        let error = error.unwrap_err().to_string();
        assert_eq!(error, "the object is /m, expected /n");
    }

    #[tokio::test]
    async fn a_raw_write_retries_after_a_concurrent_write() {
        let (server, ..) = started().await;
        let mirror = server.mirror::<ServiceAccount>().unwrap();
        let mut seen = Vec::new();
        let change = |old: Option<RawObject>| {
            if old.is_none() {
                let first = mirror.put_raw("", "n", |_| raw("n", "1"));
                first.now_or_never().unwrap().unwrap();
            }
            seen.push(old.is_some());
            raw("n", "2")
        };
        mirror.put_raw("", "n", change).await.unwrap();
        assert_eq!(seen, [false, true]);
    }

    #[tokio::test]
    async fn mirror_errors_name_the_object() {
        let (server, mirror, _api) = started().await;
        let error = mirror.update("far", "two", |_| Some(map("a"))).await;
        let error = error.unwrap_err().to_string();
        assert_eq!(error, "the object is far/one, expected far/two");
        let mut deep = map("a");
        deep["data"] = (0..MAX_DEPTH).fold(json!(1), |inner, _| json!([inner]));
        let error = mirror.update("far", "one", |_| Some(deep.clone())).await;
        let error = error.unwrap_err().to_string();
        assert_eq!(error, "far/one nests more than 100 levels deep");
        assert!(server.mirror::<Secret>().is_ok());
        let unknown = server.mirror::<k8s_openapi::api::core::v1::ComponentStatus>();
        let error = unknown.unwrap_err().to_string();
        assert_eq!(error, "componentstatuses is not served");
    }
}
