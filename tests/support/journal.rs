//! Records every version of some objects, in the order in which they were written.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Result, ensure};
use futures::StreamExt;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Client, ResourceExt};
use serde_json::Value;
use tokio::task::JoinSet;

use super::live::LIMIT;
use super::waiting::{eventually, within};

/// The label that puts an object into the journal of [`Journal::of_label`].
pub(crate) const JOURNAL_LABEL: &str = "example.com/journal";

/// One version of an object.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) kind: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    /// Whether this is the first entry with its UID.
    pub(crate) is_new: bool,
    pub(crate) is_deletion: bool,
    /// All but the metadata.
    pub(crate) body: Value,
    pub(crate) annotations: BTreeMap<String, String>,
    /// All kinds share one store, so this orders their entries.
    revision: u64,
}

#[derive(Default)]
struct Entries(Mutex<Vec<Entry>>);

impl Entries {
    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, kind: &str, event: Event<DynamicObject>) {
        let is_deletion = matches!(event, Event::Delete(_));
        let (Event::Apply(object) | Event::InitApply(object) | Event::Delete(object)) = event
        else {
            return;
        };
        let uid = object.uid().unwrap_or_default();
        let mut all = self.lock();
        let is_new = all.iter().all(|it| it.uid != uid);
        all.push(Entry {
            kind: kind.to_owned(),
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            uid,
            is_new,
            is_deletion,
            annotations: object.annotations().clone(),
            revision: revision(&object),
            body: object.data,
        });
    }
}

fn revision(object: &DynamicObject) -> u64 {
    let revision = object.resource_version().and_then(|it| it.parse().ok());
    revision.unwrap_or_default()
}

/// Watches until it is dropped.
pub(crate) struct Journal {
    apis: Vec<Api<DynamicObject>>,
    selector: String,
    entries: Arc<Entries>,
    _tasks: JoinSet<()>,
}

impl Journal {
    /// Follows the Jobs, ConfigMaps and Services that have this value of [`JOURNAL_LABEL`].
    pub(crate) async fn of_label(client: &Client, value: &str) -> Result<Self> {
        let kinds = [
            ApiResource::erase::<Job>(&()),
            ApiResource::erase::<ConfigMap>(&()),
            ApiResource::erase::<Service>(&()),
        ];
        Self::start(client, &kinds, &format!("{JOURNAL_LABEL}={value}")).await
    }

    /// Follows the objects of these kinds that a label selector matches.
    pub(crate) async fn start(
        client: &Client,
        kinds: &[ApiResource],
        selector: &str,
    ) -> Result<Self> {
        let entries = Arc::new(Entries::default());
        let mut tasks = JoinSet::new();
        let mut apis = Vec::new();
        for resource in kinds {
            let api = Api::<DynamicObject>::all_with(client.clone(), resource);
            let events = watcher(api.clone(), watcher::Config::default().labels(selector));
            let (kind, entries) = (resource.kind.clone(), Arc::clone(&entries));
            let (listed, has_listed) = tokio::sync::oneshot::channel();
            tasks.spawn(async move {
                let mut listed = Some(listed);
                let mut events = pin!(events.default_backoff());
                while let Some(event) = events.next().await {
                    let Ok(event) = event else { continue };
                    if let Some(listed) = listed.take_if(|_| matches!(event, Event::InitDone)) {
                        listed.send(()).ok();
                    }
                    entries.add(&kind, event);
                }
            });
            within(LIMIT, "a first list", has_listed).await??;
            apis.push(api);
        }
        Ok(Self {
            apis,
            selector: selector.to_owned(),
            entries,
            _tasks: tasks,
        })
    }

    /// Returns all entries, oldest first, once the watches have caught up with the server.
    pub(crate) async fn read(&self) -> Result<Vec<Entry>> {
        eventually(LIMIT, "the journal to catch up", || async {
            let mut listed = BTreeSet::new();
            let params = ListParams::default().labels(&self.selector);
            for api in &self.apis {
                listed.extend(api.list(&params).await?.iter().map(revision));
            }
            let mut all = self.entries.lock().clone();
            all.sort_by_key(|it| it.revision);
            let known: BTreeSet<_> = alive(&all).iter().map(|it| it.revision).collect();
            ensure!(known == listed, "it has {known:?} of {listed:?}");
            Ok(all)
        })
        .await
    }
}

/// Returns the last entry of each object that still exists.
pub(crate) fn alive(entries: &[Entry]) -> Vec<&Entry> {
    let last: BTreeMap<_, _> = entries.iter().map(|it| (&it.uid, it)).collect();
    last.into_values().filter(|it| !it.is_deletion).collect()
}
