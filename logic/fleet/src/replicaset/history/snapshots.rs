//! Which values of its `secretRefs` a set rolls out.
//!
//! The hub copies each value of a referenced Secret into an immutable snapshot, and names that in an
//! annotation of the set. The names belong to the set's revision. So a new value is a new revision,
//! and an old revision keeps its values.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};
use muster_api::constants::SNAPSHOT_OF_LABEL;
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::hash::value_hash;
use serde_json::{Value, json};

use crate::replicaset::naming::{owner_label, revision_name};
use crate::stable_text::optional;

/// Annotation on a set: the copy to use of each referenced Secret. `muster rollout undo` sets it
/// back for the Secrets that were shipped with the manifests.
const PINNED_ANNOTATION: &str = "muster.dev/secretSnapshots";
/// Annotation on a set: the copy of each referenced Secret's latest value, by which the hub notices
/// a change.
const SEEN_ANNOTATION: &str = "muster.dev/secrets-seen";
/// Annotation on a snapshot: the name of the Secret that it is a copy of.
const SOURCE_ANNOTATION: &str = "muster.dev/source";

/// Names of snapshots by the names of their Secrets.
type Names = BTreeMap<String, String>;

/// The annotations of a set about its snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pins {
    pinned: Names,
    seen: Names,
}

impl Pins {
    /// Reads them. An invalid one counts as absent.
    pub fn read(set: &ObjectMeta) -> Self {
        let read = |key: &str| serde_json::from_str(set.annotations.as_ref()?.get(key)?).ok();
        Self {
            pinned: read(PINNED_ANNOTATION).unwrap_or_default(),
            seen: read(SEEN_ANNOTATION).unwrap_or_default(),
        }
    }

    /// Returns the snapshot to use for a Secret.
    pub fn get(&self, secret: &str) -> Option<&String> {
        self.pinned.get(secret)
    }

    /// Returns whether the set has gone back to an earlier value of a Secret.
    pub fn is_behind(&self, secret: &str) -> bool {
        self.pinned.get(secret) != self.seen.get(secret)
    }

    /// Returns the pins for these Secrets, each with the snapshot of its present value. A Secret that
    /// is missing keeps the value that it had. So does one that `may_lag`, until it changes.
    #[must_use]
    pub fn next<'a>(
        &self,
        secrets: impl IntoIterator<Item = (&'a str, Option<String>)>,
        may_lag: impl Fn(&str) -> bool,
    ) -> Self {
        let mut next = Self::default();
        for (secret, present) in secrets {
            let seen = self.seen.get(secret).cloned();
            let is_due = |it: &String| !may_lag(secret) || seen.iter().any(|seen| seen != it);
            let changed = present.clone().filter(is_due);
            let pinned = changed.or(self.get(secret).cloned()).or(present.clone());
            next.pinned.extend(pinned.map(|it| (secret.to_owned(), it)));
            next.seen
                .extend(present.or(seen).map(|it| (secret.to_owned(), it)));
        }
        next
    }

    /// Returns the `annotations` of a merge patch.
    pub fn patch(&self) -> Value {
        let text = |names: &Names| (!names.is_empty()).then(|| json!(names).to_string());
        json!({PINNED_ANNOTATION: text(&self.pinned), SEEN_ANNOTATION: text(&self.seen)})
    }
}

/// Returns the snapshot of a Secret's present value. The Secret's UID keeps a reader of the name from
/// testing guesses of the value.
pub fn snapshot(set: &ObjectMeta, source: &Secret) -> Secret {
    let uids = [&set.uid, &source.metadata.uid];
    let salt = uids.map(|uid| optional(uid.as_deref())).join(" ");
    let stem = format!("{}-secret", set.name.as_deref().unwrap_or_default());
    let name = revision_name(&stem, &salt, &value_hash(&source.data));
    let mut snapshot = kept_secret(set, name, source.data.clone().unwrap_or_default());
    (snapshot.annotations_mut()).insert(SOURCE_ANNOTATION.to_owned(), source.name_any());
    snapshot
}

/// Returns whether a Secret is a snapshot that the hub has made of `source` for this set. Otherwise an
/// edit of the set's annotation could send any Secret of the namespace.
pub fn is_snapshot(secret: &Secret, owner: &str, source: &str) -> bool {
    secret
        .labels()
        .get(SNAPSHOT_OF_LABEL)
        .is_some_and(|it| it == owner)
        && secret
            .annotations()
            .get(SOURCE_ANNOTATION)
            .is_some_and(|it| it == source)
}

/// Returns an immutable Secret that goes with its set.
pub(crate) fn kept_secret(
    set: &ObjectMeta,
    name: String,
    data: BTreeMap<String, ByteString>,
) -> Secret {
    let owner = OwnerReference {
        api_version: ManifestWorkReplicaSet::api_version(&()).into_owned(),
        kind: ManifestWorkReplicaSet::kind(&()).into_owned(),
        name: set.name.clone().unwrap_or_default(),
        uid: set.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    };
    let label = owner_label(set.namespace.as_deref().unwrap_or_default(), &owner.name);
    Secret {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some([(SNAPSHOT_OF_LABEL.to_owned(), label)].into()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some(data),
        immutable: Some(true),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_secret_moves_its_pin() {
        let pins = |pinned: &str, seen: &str| {
            let names =
                |it: &str| Names::from_iter((!it.is_empty()).then(|| ("db".into(), it.into())));
            Pins {
                pinned: names(pinned),
                seen: names(seen),
            }
        };
        for (before, present, after) in [
            (pins("", ""), Some("1"), pins("1", "1")),
            (pins("1", "1"), Some("2"), pins("2", "2")),
            // After an undo, also to a revision with another Secret.
            (pins("1", "2"), Some("2"), pins("1", "2")),
            (pins("1", ""), Some("2"), pins("1", "2")),
            (pins("1", "2"), Some("3"), pins("3", "3")),
            (pins("", "2"), Some("2"), pins("2", "2")),
            (pins("1", "1"), None, pins("1", "1")),
            (pins("", ""), None, pins("", "")),
        ] {
            assert_eq!(
                before.next([("db", present.map(str::to_owned))], |_| true),
                after,
                "{before:?}"
            );
        }
        assert_eq!(pins("1", "1").next([], |_| true), Pins::default());
        let present = [("db", Some("2".to_owned()))];
        assert_eq!(pins("1", "2").next(present, |_| false), pins("2", "2"));
    }

    #[test]
    fn the_name_of_a_snapshot_is_that_of_the_releases() {
        let set = serde_json::from_value(json!({"name": "web", "uid": "u1"})).unwrap();
        let source = json!({"metadata": {"name": "db", "uid": "u2"}, "data": {"a": "Yg=="}});
        let source = serde_json::from_value(source).unwrap();
        assert_eq!(snapshot(&set, &source).name_any(), "web-secret-2819e09d6b");
    }
}
