//! Spares the first pass of each work its reads, after a start.
//!
//! The list of the records has each record, and names the objects. A type with many of them is then
//! listed once. Each copy is handed out once. It may be behind: a write is conditional on its version,
//! and the change detector finds what has changed since.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kube::core::{ListMeta, PartialObjectMeta};
use muster_api::work::{AppliedManifestWork, ManifestResourceMeta};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, timeout_at};

use crate::client::applied_work;
use crate::client::spoke::{Spoke, Target};

/// How long after the agent's start its copies are used.
pub(crate) const LIFETIME: Duration = Duration::from_secs(60);
/// How long after the start a pass waits for the list of the records.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RECORDS: usize = 20_000;
const MAX_BYTES: usize = 32 << 20;
/// A list has to replace this many reads.
const MIN_OBJECTS: usize = 8;
const PAGE_SIZE: u32 = 250;
/// Listing a type ends when it has read this many objects for each one that is wanted.
const MAX_WASTE: usize = 4;

/// Group, version and resource.
type Type = [String; 3];
/// Names by namespace.
type Names = BTreeMap<String, HashSet<String>>;

#[derive(Debug, Default)]
struct Copies {
    records: HashMap<String, AppliedManifestWork>,
    types: HashMap<Type, Objects>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Objects {
    /// Those that no pass has asked for yet.
    wanted: Names,
    listed: Arc<OnceCell<()>>,
    found: HashMap<[String; 2], Box<RawValue>>,
}

#[derive(Deserialize)]
struct Page {
    metadata: ListMeta,
    items: Option<Vec<Box<RawValue>>>,
}

/// The copies of one cluster.
#[derive(Debug)]
pub(crate) struct Preload {
    /// No copy is older.
    pub(crate) started: Instant,
    has_records: watch::Sender<bool>,
    copies: Mutex<Copies>,
}

/// Returns the namespaces to list. An empty one stands for all.
fn scopes(wanted: &Names) -> Vec<String> {
    let objects: usize = wanted.values().map(HashSet::len).sum();
    if objects < MIN_OBJECTS {
        Vec::new()
    } else if objects < MIN_OBJECTS * wanted.len() {
        vec![String::new()]
    } else {
        wanted.keys().cloned().collect()
    }
}

impl Preload {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            has_records: watch::Sender::new(false),
            copies: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Copies> {
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        if self.started.elapsed() >= LIFETIME {
            *copies = Copies::default();
        }
        copies
    }

    /// Frees the copies that nobody has taken.
    pub(crate) fn clear(&self) {
        *self.lock() = Copies::default();
    }

    /// Keeps a record of the first list.
    pub(crate) fn add(&self, record: &AppliedManifestWork) {
        if *self.has_records.borrow() {
            return;
        }
        let mut copies = self.lock();
        if copies.records.len() >= MAX_RECORDS {
            return;
        }
        for object in applied_work::recorded(record) {
            // Others' Secrets are none of our business, and whether a run has ended must be current.
            if !["secrets", "jobs", "pods"].contains(&&*object.resource) {
                let type_ = [&object.group, &object.version, &object.resource].map(String::clone);
                let wanted = &mut copies.types.entry(type_).or_default().wanted;
                let names = wanted.entry(object.namespace.clone()).or_default();
                names.insert(object.name.clone());
            }
        }
        let mut record = record.clone();
        record.metadata.managed_fields = None;
        let name = record.metadata.name.clone().unwrap_or_default();
        copies.records.insert(name, record);
    }

    /// Ends the first list. Returns whether that has left copies to clear.
    pub(crate) fn finish_records(&self) -> bool {
        !self.has_records.send_replace(true) && !self.lock().records.is_empty()
    }

    /// Returns whether the first list has ended.
    pub(crate) fn has_records(&self) -> bool {
        *self.has_records.borrow()
    }

    /// Takes a record, after a short wait for the first list.
    pub(crate) async fn record(&self, name: &str) -> Option<AppliedManifestWork> {
        let mut has_records = self.has_records.subscribe();
        let listed = async { has_records.wait_for(|it| *it).await.map(drop) };
        let _ = timeout_at(self.started + LIST_TIMEOUT, listed).await;
        self.lock().records.remove(name)
    }

    /// Takes an object. Unless the copy `is_usable`, it is only dropped, because a write may follow.
    pub(crate) async fn object(
        &self,
        spoke: &Spoke,
        meta: &ManifestResourceMeta,
        is_usable: bool,
    ) -> Option<Value> {
        let type_ = [&meta.group, &meta.version, &meta.resource].map(String::clone);
        let listed = Arc::clone(&self.lock().types.get(&type_)?.listed);
        if is_usable && *self.has_records.borrow() {
            listed.get_or_init(|| self.list(spoke, &type_)).await;
        }
        let found = {
            let mut copies = self.lock();
            let objects = copies.types.get_mut(&type_)?;
            objects.wanted.get_mut(&meta.namespace)?.remove(&meta.name);
            let place = [&meta.namespace, &meta.name].map(String::clone);
            objects.found.remove(&place).filter(|_| is_usable)?
        };
        let mut object: Value = serde_json::from_str(found.get()).ok()?;
        // The items of a list may have no type.
        let version = format!("{}/{}", meta.group, meta.version);
        object["apiVersion"] = version.trim_start_matches('/').into();
        object["kind"] = meta.kind.clone().into();
        Some(object)
    }

    /// Lists a type. What that does not find is read by its pass.
    async fn list(&self, spoke: &Spoke, type_: &Type) {
        let plan = |it: &Objects| {
            let count: usize = it.wanted.values().map(HashSet::len).sum();
            (scopes(&it.wanted), count * MAX_WASTE)
        };
        let plan = self.lock().types.get(type_).map(plan);
        let ((namespaces, mut left), [group, version, resource]) =
            (plan.unwrap_or_default(), type_);
        for namespace in &namespaces {
            let collection = Target {
                group,
                version,
                resource,
                namespace,
                name: "",
            };
            let mut token = Some(String::new());
            while let Some(next) = token.take().filter(|_| left > 0) {
                let Ok(page) = spoke.page::<Page>(collection, PAGE_SIZE, &next).await else {
                    return;
                };
                let items = page.items.unwrap_or_default();
                left = left.saturating_sub(items.len());
                if !self.keep(type_, items) {
                    return;
                }
                token = page.metadata.continue_.filter(|it| !it.is_empty());
            }
        }
    }

    /// Keeps the wanted objects of a page. Returns whether there is room for more.
    fn keep(&self, type_: &Type, items: Vec<Box<RawValue>>) -> bool {
        let named = items.into_iter().filter_map(|item| {
            let object: PartialObjectMeta = serde_json::from_str(item.get()).ok()?;
            let place = [object.metadata.namespace, object.metadata.name];
            Some((place.map(Option::unwrap_or_default), item))
        });
        let named: Vec<_> = named.collect();
        let Copies { types, bytes, .. } = &mut *self.lock();
        let Some(Objects { wanted, found, .. }) = types.get_mut(type_) else {
            return false;
        };
        for (place, item) in named {
            if wanted
                .get(&place[0])
                .is_some_and(|it| it.contains(&place[1]))
            {
                *bytes += item.get().len();
                found.insert(place, item);
            }
        }
        *bytes < MAX_BYTES
    }
}
