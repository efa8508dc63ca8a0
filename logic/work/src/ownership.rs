//! Ownership of applied objects: owner references and orphaning.

use std::collections::HashSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use muster_api::constants::WORK_GROUP_NAME;
use muster_api::work::{AppliedManifestResourceMeta, DeleteOption, DeletePropagationPolicyType};
use muster_contract::entries::STAND_INS_MARKER;
use serde_json::{Map, Value};

const OWNER_API_VERSION: &str = "work.open-cluster-management.io/v1";
const OWNER_KIND: &str = "AppliedManifestWork";

/// The Namespace that is the second owner of objects. Kubernetes never deletes it.
pub const ANCHOR_NAMESPACE: &str = "kube-system";
/// The `AppliedManifestWork` that is a third owner of data. It is the record of no work.
pub const GUARD_NAME: &str = "muster-data";

/// The `AppliedManifestWork` of a work, as the owner of its objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Owner {
    /// Name of the `AppliedManifestWork`.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// The UID of [`ANCHOR_NAMESPACE`], if objects get that as a second owner.
    ///
    /// No finalizer stops the garbage collector from deleting the dependents of a record that is
    /// deleted in the foreground. Only another owner does.
    pub anchor: Option<String>,
    /// The UID of [`GUARD_NAME`], if an object with the anchor gets that as well.
    ///
    /// OCM's agent, should it take this one's place, deletes whatever a record alone owns. It counts
    /// only owners of that kind, and reads orphaning rules only when it writes an object.
    pub guard: Option<String>,
}

/// The desired change to an object's owner reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnerChange {
    /// The object is deleted with the work.
    Own(Owner),
    /// The object outlives the work. An existing reference is removed.
    Disown(Owner),
}

impl OwnerChange {
    /// Creates the change for an owned or orphaned object; see [`owned_by_the_work`].
    pub fn new(owner: Owner, owns: bool) -> Self {
        if owns {
            Self::Own(owner)
        } else {
            Self::Disown(owner)
        }
    }

    /// Returns the reference as upstream writes it in a patch. A UID ending in `-` requests
    /// removal.
    pub fn reference(&self) -> OwnerReference {
        match self {
            Self::Own(owner) => owner.reference(),
            Self::Disown(owner) => {
                let reference = owner.reference();
                OwnerReference {
                    uid: format!("{}-", reference.uid),
                    ..reference
                }
            }
        }
    }

    /// Returns the object's references after the change, or `None` if they are unchanged.
    ///
    /// References match by kind, API group and name. A recreated `AppliedManifestWork` has a new
    /// UID, so its old reference is replaced. The anchors come with a record's reference, and go
    /// with the last one. An object that lacks the guard gets both.
    pub fn merge(&self, references: &[OwnerReference]) -> Option<Vec<OwnerReference>> {
        let (Self::Own(owner) | Self::Disown(owner)) = self;
        let desired = owner.reference();
        let position = references.iter().position(|existing| {
            existing.kind == desired.kind
                && existing.name == desired.name
                && group(&existing.api_version) == WORK_GROUP_NAME
        });
        let (mut merged, guard) = (references.to_vec(), owner.guard_reference());
        let is_guarded = guard.iter().all(|it| references.contains(it));
        match (self, position) {
            (Self::Own(_), Some(index)) if merged[index] == desired && is_guarded => return None,
            (Self::Own(_), Some(index)) => merged[index] = desired,
            (Self::Own(_), None) => merged.push(desired),
            (Self::Disown(_), Some(index)) => {
                merged.remove(index);
            }
            (Self::Disown(_), None) => return None,
        }
        if !merged.iter().any(is_record) {
            merged.retain(|it| !is_anchor(it));
        } else if matches!(self, Self::Own(_)) {
            if !merged.iter().any(is_anchor) {
                merged.extend(owner.anchor_reference());
            }
            // A survey reads the first owner of that kind, so the guard goes last.
            merged.retain(|it| guard.is_none() || !is_guard(it));
            merged.extend(guard);
        }
        Some(merged)
    }
}

impl Owner {
    /// Returns whether an object has a reference to this owner.
    pub fn owns(&self, object: &Value) -> bool {
        let references = object["metadata"]["ownerReferences"].as_array();
        references.is_some_and(|all| all.iter().any(|it| it["uid"] == self.uid))
    }

    /// Returns the owner reference. It sets neither `controller` nor `blockOwnerDeletion`, because
    /// several works may own one object.
    pub fn reference(&self) -> OwnerReference {
        OwnerReference {
            api_version: OWNER_API_VERSION.into(),
            kind: OWNER_KIND.into(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            ..OwnerReference::default()
        }
    }

    /// Returns the reference to the anchor, if objects get one.
    pub fn anchor_reference(&self) -> Option<OwnerReference> {
        Some(OwnerReference {
            api_version: "v1".into(),
            kind: "Namespace".into(),
            name: ANCHOR_NAMESPACE.into(),
            uid: self.anchor.clone()?,
            ..OwnerReference::default()
        })
    }

    /// Without the anchor, an object would go when someone deletes the guard.
    fn guard_reference(&self) -> Option<OwnerReference> {
        Some(OwnerReference {
            name: GUARD_NAME.into(),
            uid: self.guard.clone().filter(|_| self.anchor.is_some())?,
            ..self.reference()
        })
    }

    /// Returns the references of a new object.
    pub(crate) fn references(&self) -> impl Iterator<Item = OwnerReference> {
        let own = Some(self.reference());
        let all = [own, self.anchor_reference(), self.guard_reference()];
        all.into_iter().flatten()
    }
}

fn is_of_owner_kind(reference: &OwnerReference) -> bool {
    reference.kind == OWNER_KIND && group(&reference.api_version) == WORK_GROUP_NAME
}

fn is_guard(reference: &OwnerReference) -> bool {
    is_of_owner_kind(reference) && reference.name == GUARD_NAME
}

/// Returns whether a reference is to the record of a work.
pub fn is_record(reference: &OwnerReference) -> bool {
    is_of_owner_kind(reference) && !is_guard(reference)
}

/// Returns whether a reference is to [`ANCHOR_NAMESPACE`] or to the guard.
pub fn is_anchor(reference: &OwnerReference) -> bool {
    is_guard(reference)
        || reference.api_version == "v1"
            && reference.kind == "Namespace"
            && reference.name == ANCHOR_NAMESPACE
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Identity of an object on a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ObjectId<'a> {
    /// API group; empty for the core group.
    pub group: &'a str,
    /// Plural resource name.
    pub resource: &'a str,
    /// Namespace; empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// Name.
    pub name: &'a str,
}

impl<'a> From<&'a AppliedManifestResourceMeta> for ObjectId<'a> {
    fn from(meta: &'a AppliedManifestResourceMeta) -> Self {
        let AppliedManifestResourceMeta {
            group,
            resource,
            namespace,
            name,
            ..
        } = meta;
        Self {
            group,
            resource,
            namespace,
            name,
        }
    }
}

/// The objects that outlive their work (`ocm`: `pkg/work/helper.OwnedByTheWork`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Orphans<'a> {
    /// Every object of the work.
    All,
    /// Only the listed objects.
    Only(HashSet<ObjectId<'a>>),
}

impl<'a> Orphans<'a> {
    /// Reads a work's delete option. Orphaning rules do not support wildcards. An unknown or
    /// missing policy orphans nothing.
    pub fn new(option: Option<&'a DeleteOption>) -> Self {
        Self::read(option, false)
    }

    /// Like [`Self::new`], without the [stand-ins](crate::stand_ins) for a label if the work
    /// `has_labels`. In the dialect of the enhancement proposal, a work arrives without any.
    pub fn read(option: Option<&'a DeleteOption>, has_labels: bool) -> Self {
        let rules = match option {
            None => return Self::Only(HashSet::new()),
            Some(option) => match option.propagation_policy {
                DeletePropagationPolicyType::Orphan => return Self::All,
                DeletePropagationPolicyType::SelectivelyOrphan => &option.selectively_orphans,
                DeletePropagationPolicyType::Foreground
                | DeletePropagationPolicyType::Unrecognized(_) => &None,
            },
        };
        let rules = rules
            .iter()
            .flat_map(|selective| &selective.orphaning_rules)
            .take_while(|rule| !has_labels || (&*rule.group, &*rule.resource) != STAND_INS_MARKER);
        let objects = rules.map(|rule| ObjectId {
            group: &rule.group,
            resource: &rule.resource,
            namespace: &rule.namespace,
            name: &rule.name,
        });
        Self::Only(objects.collect())
    }

    /// Returns whether an object is orphaned.
    pub fn contains(&self, object: ObjectId<'_>) -> bool {
        match self {
            Self::All => true,
            Self::Only(objects) => objects.contains(&object),
        }
    }
}

/// Returns whether an object is deleted with its work.
pub fn owned_by_the_work(option: Option<&DeleteOption>, object: ObjectId<'_>) -> bool {
    !Orphans::new(option).contains(object)
}

/// Returns the recorded objects that are no longer part of the work. Version and UID are ignored,
/// because an object may be served in another version or have been recreated.
pub fn untracked(
    recorded: &[AppliedManifestResourceMeta],
    current: &[AppliedManifestResourceMeta],
) -> Vec<AppliedManifestResourceMeta> {
    let current: HashSet<ObjectId<'_>> = current.iter().map(ObjectId::from).collect();
    recorded
        .iter()
        .filter(|existing| !current.contains(&ObjectId::from(*existing)))
        .cloned()
        .collect()
}

/// Returns the owner references of an object, skipping malformed entries.
pub fn references_of(object: &Value) -> Vec<OwnerReference> {
    let metadata = object["metadata"].as_object();
    metadata.map(references).unwrap_or_default()
}

/// Returns the owner references in `metadata`, skipping malformed entries.
pub(crate) fn references(metadata: &Map<String, Value>) -> Vec<OwnerReference> {
    let list = metadata.get("ownerReferences").and_then(Value::as_array);
    list.into_iter()
        .flatten()
        .filter_map(|entry| serde_json::from_value(entry.clone()).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use super::*;

    fn owner(name: &str, uid: &str) -> Owner {
        Owner {
            name: name.into(),
            uid: uid.into(),
            ..Owner::default()
        }
    }

    #[test]
    fn references_are_added_replaced_and_removed_once() {
        let mine = owner("hash-w", "1");
        let other = owner("hash-x", "2").reference();
        let own = OwnerChange::new(mine.clone(), true);
        let disown = OwnerChange::new(mine.clone(), false);

        let both = vec![other.clone(), mine.reference()];
        assert_eq!(own.merge(from_ref(&other)), Some(both.clone()));
        assert_eq!(own.merge(&both), None);
        assert_eq!(disown.merge(&both), Some(vec![other.clone()]));
        assert_eq!(disown.merge(from_ref(&other)), None);

        let recreated = OwnerChange::Own(owner("hash-w", "9"));
        assert_eq!(
            recreated.merge(&both),
            Some(vec![other.clone(), owner("hash-w", "9").reference()])
        );
        let foreign = OwnerReference {
            api_version: "example.org/v1".into(),
            ..mine.reference()
        };
        assert_eq!(
            own.merge(from_ref(&foreign)),
            Some(vec![foreign, mine.reference()])
        );
    }

    #[test]
    fn the_guard_comes_last_replaces_an_earlier_one_and_never_comes_alone() {
        let guarded = |name, guard: &str| Owner {
            anchor: Some("k".into()),
            guard: Some(guard.into()),
            ..owner(name, name)
        };
        let own = |owner: &Owner, before: &[_]| OwnerChange::Own(owner.clone()).merge(before);
        let (a, b) = (guarded("a", "old"), guarded("b", "new"));
        let one = own(&a, &[a.reference()]).unwrap();
        assert_eq!(one, a.references().collect::<Vec<_>>());
        assert_eq!(own(&a, &one), None);
        let two = own(&b, &one).unwrap();
        let uids: Vec<_> = two.iter().map(|it| &*it.uid).collect();
        assert_eq!(uids, ["a", "k", "b", "new"]);
        assert_eq!(OwnerChange::Disown(a).merge(&one), Some(Vec::new()));
        let unanchored = Owner { anchor: None, ..b };
        assert_eq!(own(&unanchored, &[]), Some(vec![unanchored.reference()]));
    }

    #[test]
    fn the_anchor_comes_with_the_first_record_and_goes_with_the_last() {
        let anchored = |name, uid| Owner {
            anchor: Some("k".into()),
            ..owner(name, uid)
        };
        let (a, b) = (anchored("a", "1"), anchored("b", "2"));
        let anchor = a.anchor_reference().unwrap();
        let one = OwnerChange::Own(a.clone()).merge(&[]).unwrap();
        assert_eq!(one, [a.reference(), anchor.clone()]);
        let two = OwnerChange::Own(b.clone()).merge(&one).unwrap();
        let rest = OwnerChange::Disown(a.clone()).merge(&two).unwrap();
        assert_eq!(rest, [anchor, b.reference()]);
        assert_eq!(OwnerChange::Disown(b).merge(&rest), Some(Vec::new()));
        let taken_over = [a.reference()];
        assert_eq!(OwnerChange::Own(a).merge(&taken_over), None);
    }
}
