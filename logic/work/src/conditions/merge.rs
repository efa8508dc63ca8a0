//! Merges the manifest conditions from an apply pass into the existing status.

use std::collections::HashMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::work::{ManifestCondition, ManifestResourceMeta};

use super::set;

/// Merges the results of an apply pass into the previous status (`ocm`:
/// `pkg/work/helper.MergeManifestConditions`).
///
/// Returns the entries of `new`, in order. Existing entries keep their feedback values and other
/// conditions. Entries missing from `new` are dropped.
pub fn merge_manifest_conditions(
    old: &[ManifestCondition],
    new: Vec<ManifestCondition>,
) -> Vec<ManifestCondition> {
    let existing = EntryIndex::new(old);
    new.into_iter()
        .map(|manifest| match existing.find(&manifest.resource_meta) {
            None => manifest,
            Some(existing) => ManifestCondition {
                resource_meta: manifest.resource_meta,
                status_feedback: existing.status_feedback.clone(),
                conditions: merge_conditions(existing.conditions.clone(), manifest.conditions),
            },
        })
        .collect()
}

/// An index of status entries by object. A work may have thousands.
struct EntryIndex<'a> {
    exact: HashMap<&'a ManifestResourceMeta, &'a ManifestCondition>,
    /// Entries regardless of ordinal. `None` if an object has several.
    by_object: HashMap<[&'a str; 6], Option<&'a ManifestCondition>>,
}

impl<'a> EntryIndex<'a> {
    fn new(entries: &'a [ManifestCondition]) -> Self {
        let mut existing = Self {
            exact: HashMap::with_capacity(entries.len()),
            by_object: HashMap::with_capacity(entries.len()),
        };
        for entry in entries {
            existing.exact.entry(&entry.resource_meta).or_insert(entry);
            existing
                .by_object
                .entry(object_key(&entry.resource_meta))
                .and_modify(|only| *only = None)
                .or_insert(Some(entry));
        }
        existing
    }

    /// Returns the object's entry at the same ordinal, or else its only entry at any ordinal.
    fn find(&self, meta: &ManifestResourceMeta) -> Option<&'a ManifestCondition> {
        if let Some(same) = self.exact.get(meta) {
            return Some(same);
        }
        // An unparsable manifest has a position and no identity.
        if meta.name.is_empty() {
            return None;
        }
        self.by_object.get(&object_key(meta)).copied().flatten()
    }
}

fn object_key(meta: &ManifestResourceMeta) -> [&str; 6] {
    let ManifestResourceMeta {
        ordinal: _,
        group,
        version,
        kind,
        resource,
        name,
        namespace,
    } = meta;
    [group, version, kind, resource, name, namespace].map(String::as_str)
}

/// Merges two lists of conditions. A condition from another generation is replaced and moved to the
/// end, so that its transition time shows when this generation was applied.
fn merge_conditions(mut existing: Vec<Condition>, new: Vec<Condition>) -> Vec<Condition> {
    for condition in new {
        existing.retain(|old| {
            old.type_ != condition.type_ || old.observed_generation == condition.observed_generation
        });
        set(&mut existing, condition);
    }
    existing
}

#[cfg(test)]
mod tests {
    use muster_api::work::{FeedbackValue, FieldValue};

    use super::*;

    /// Pairwise comparison with cloning would take hours here.
    #[test]
    fn shifted_entries_are_matched_in_linear_time() {
        const ENTRIES: i32 = 50_000;
        let entry = |ordinal: i32, name: i32| ManifestCondition {
            resource_meta: ManifestResourceMeta {
                ordinal,
                kind: "ConfigMap".into(),
                name: name.to_string(),
                ..ManifestResourceMeta::default()
            },
            ..ManifestCondition::default()
        };
        let old: Vec<_> = (0..ENTRIES)
            .map(|n| {
                let mut existing = entry(n, n);
                existing.status_feedback.values.push(FeedbackValue {
                    name: "v".into(),
                    value: FieldValue::integer(i64::from(n)),
                });
                existing
            })
            .collect();
        let new = (0..=ENTRIES).map(|n| entry(n, n - 1)).collect();
        let merged = merge_manifest_conditions(&old, new);
        let kept = |entry: &ManifestCondition| !entry.status_feedback.values.is_empty();
        assert!(!kept(&merged[0]));
        assert!(merged[1..].iter().all(kept));
    }
}
