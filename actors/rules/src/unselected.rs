//! Finds the deleted objects among those that a sink has and no rule selects. A WatchRule goes with
//! its namespace, which may exist again since. So only the cluster can tell what is left of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_informers::Area;
use muster_watchrules::watch_plan::Resource;
use muster_watchrules::watch_rules::{Catalog, ItemSelector, RuleSnapshot, TypeFacts};

use crate::cluster_reader::ClusterReader;
use crate::sinks::Stored;

/// Returns whether an object has a namespace, and no rule of the sink selects it. Its type must be
/// served, because the files of a folder inside the sink's look like those of an unknown API group.
pub(crate) fn is_unselected(
    rules: &RuleSnapshot,
    catalog: &Catalog,
    sink: &str,
    Stored { key, labels, .. }: &Stored,
) -> bool {
    let facts = TypeFacts {
        group: key.resource.group(),
        version: key.resource.version(),
        resource: key.resource.resource(),
        namespaced: true,
    };
    let namespace = Some(&*key.namespace);
    let selects =
        |item: &ItemSelector| item.matches_type(facts) && item.matches_object(namespace, labels);
    let mut served = catalog.named(key.resource.resource());
    !key.namespace.is_empty()
        && served.any(|it| it.resource.group() == key.resource.group())
        && !(rules.rules.values())
            .any(|rule| *rule.destination == *sink && rule.items.iter().any(selects))
}

/// Returns the objects that are known to be gone. The next search repeats a failed read.
pub(crate) async fn deleted(
    reader: Arc<dyn ClusterReader>,
    catalog: Arc<Catalog>,
    stored: Vec<Stored>,
) -> Vec<Stored> {
    let namespaces: BTreeSet<_> = stored
        .iter()
        .map(|it| Arc::clone(&it.key.namespace))
        .collect();
    // The right to list objects may have gone with their namespace.
    let mut lost = BTreeSet::new();
    for namespace in namespaces {
        match reader.has_lost(&namespace).await {
            Ok(true) => lost.extend([namespace]),
            Ok(false) => {}
            Err(_) => break,
        }
    }
    let (mut gone, mut by_type) = (Vec::new(), BTreeMap::<Resource, ByNamespace>::new());
    for object in stored {
        let key = &object.key;
        if lost.contains(&key.namespace) {
            gone.push(object);
        } else if let Some(resource) = served_version(&catalog, &key.resource) {
            let (of_type, namespace) = (by_type.entry(resource), Arc::clone(&key.namespace));
            (of_type.or_default().entry(namespace).or_default()).push(object);
        }
    }
    for (resource, objects) in by_type {
        gone.extend(unlisted(&*reader, &resource, objects).await);
    }
    gone
}

type ByNamespace = BTreeMap<Arc<str>, Vec<Stored>>;

/// Returns a version of a type that can be listed. Each has all objects.
fn served_version(catalog: &Catalog, of: &Resource) -> Option<Resource> {
    let mut served = catalog.named(of.resource());
    let found = served.find(|it| it.resource.group() == of.group() && it.namespaced);
    found.map(|it| it.resource.clone())
}

/// Returns the objects of one type that a list lacks. Several namespaces share one, if that is allowed.
async fn unlisted(
    reader: &dyn ClusterReader,
    resource: &Resource,
    objects: ByNamespace,
) -> Vec<Stored> {
    let area = |namespace: Option<Arc<str>>| Area {
        resource: resource.clone(),
        namespace,
    };
    let mut all = None;
    if objects.len() > 1 {
        let Ok(listed) = reader.names(&area(None)).await else {
            return Vec::new();
        };
        all = listed;
    }
    let mut gone = Vec::new();
    for (namespace, objects) in objects {
        let mut own = None;
        if all.is_none() {
            let Ok(listed) = reader.names(&area(Some(namespace))).await else {
                break;
            };
            own = listed;
        }
        if let Some(listed) = all.as_ref().or(own.as_ref()) {
            let is_gone = |it: &Stored| !listed.holds(&it.key.namespace, &it.key.name);
            gone.extend(objects.into_iter().filter(is_gone));
        }
    }
    gone
}
