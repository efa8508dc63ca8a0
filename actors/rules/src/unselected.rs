//! Finds the objects that a sink has and no rule selects.

use muster_watchrules::watch_rules::{ItemSelector, ResourcePattern};

use crate::gone_types::is_gone;
use crate::sink_buffer::SinkBuffer;
use crate::sink_routes::SetRoutes;
use crate::sinks::Stored;

/// Returns whether it is certain that no rule of the sink selects an object, for any operation and in
/// any API version. The rules must have been listed.
pub(crate) fn is_unselected(
    desired: &SetRoutes,
    sink: &str,
    buffer: &SinkBuffer,
    Stored { key, labels, .. }: &Stored,
) -> bool {
    let namespace = Some(&*key.namespace).filter(|it| !it.is_empty());
    let mut unplanned = desired.unplanned.iter();
    if unplanned.any(|it| it.is_none() || it.as_deref() == namespace) {
        return false;
    }
    let (of, exclusions) = (&key.resource, &desired.exclusions);
    // A wildcard skips such a type. A rule that names it is not ready.
    let is_skipped = exclusions.contains(of) || exclusions.refusal(sink, of).is_some();
    let names = |it: &ResourcePattern| {
        it.matches(of.resource()) && !(is_skipped && *it == ResourcePattern::All)
    };
    let covers = |item: &&ItemSelector| {
        item.reach.matches(namespace)
            && item.groups.matches(of.group())
            && item.resources.iter().any(names)
    };
    let rules = desired.snapshot.rules.values();
    let own = rules.filter(|rule| *rule.destination == *sink);
    let covering: Vec<_> = own.flat_map(|rule| &rule.items).filter(covers).collect();
    if covering.iter().any(|item| item.labels.matches(labels)) {
        return false;
    }
    // The object may have other labels than its file, so the cluster decides.
    covering.is_empty()
        || buffer.lists_lack(key)
        || (desired.catalog_settled && is_gone(&desired.catalog, of))
}
