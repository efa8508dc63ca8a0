//! Finds what a sink has of namespaces that are gone. Their WatchRules went with them, so no watch
//! covers those objects, and only a state file would remember them.

use std::collections::BTreeSet;
use std::sync::Arc;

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

/// Returns the objects whose namespace is known to be gone. The next search repeats a failed read.
pub(crate) async fn in_gone_namespaces(
    reader: Arc<dyn ClusterReader>,
    mut stored: Vec<Stored>,
) -> Vec<Stored> {
    let namespaces: BTreeSet<_> = stored
        .iter()
        .map(|it| Arc::clone(&it.key.namespace))
        .collect();
    let mut gone = BTreeSet::new();
    for namespace in namespaces {
        let Ok(is_gone) = reader.has_lost(&namespace).await else {
            break;
        };
        if is_gone {
            gone.insert(namespace);
        }
    }
    stored.retain(|it| gone.contains(&it.key.namespace));
    stored
}
