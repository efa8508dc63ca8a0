//! Decides every deletion on a cluster. Without a [`Cause`], nothing is deleted.

use std::fmt;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use muster_api::constants::KEEP_ANNOTATION;
use serde_json::Value;

use crate::ownership::{ObjectId, Owner, OwnerChange, is_anchor, is_record, references_of};

/// Annotation on an object that holds data: [`CREATED`] or [`ADOPTED`].
pub const ORIGIN_ANNOTATION: &str = "muster.dev/origin";
/// A work has created the object.
pub const CREATED: &str = "created";
/// The object existed before a work had it.
pub const ADOPTED: &str = "adopted";
/// Annotation on a record that the agent deletes: the [`Cause`].
pub const CAUSE_ANNOTATION: &str = "muster.dev/deletion-cause";

pub(crate) const HELM_POLICY_ANNOTATION: &str = "helm.sh/resource-policy";

/// Why an object is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its work was deleted on the hub.
    WorkDeleted,
    /// Its manifest has left the work.
    ManifestRemoved,
    /// An automatic rollback has removed its manifest.
    RolledBack,
    /// Its work was missing from the hub for the grace period.
    Evicted,
    /// It is created again, because it cannot be changed.
    Recreated,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 5] = [
        Self::WorkDeleted,
        Self::ManifestRemoved,
        Self::RolledBack,
        Self::Evicted,
        Self::Recreated,
    ];

    /// Returns its name in logs and metrics, which is also the reason of its Events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::WorkDeleted => "WorkDeleted",
            Self::ManifestRemoved => "ManifestRemoved",
            Self::RolledBack => "RolledBack",
            Self::Evicted => "Evicted",
            Self::Recreated => "Recreated",
        }
    }

    /// Reads what [`Self::as_str`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == text)
    }
}

/// Why an object stays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keep {
    /// Only its record was deleted.
    NoCause,
    /// Another work owns it, too.
    Shared,
    /// The work's delete option orphans it.
    Orphaned,
    /// It has this annotation.
    Annotated(&'static str),
    /// It holds data, and existed before the work.
    Adopted,
    /// It holds data, and the step is an automatic one.
    HoldsData,
    /// The work's executor may not delete it.
    Denied,
    /// It contains something that stays.
    Occupied(String),
}

impl fmt::Display for Keep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCause => f.write_str("only its AppliedManifestWork was deleted"),
            Self::Shared => f.write_str("another work has it, too"),
            Self::Orphaned => f.write_str("the work's deleteOption orphans it"),
            Self::Annotated(key) => write!(f, "it has the annotation {key}"),
            Self::Adopted => f.write_str("it holds data and was adopted"),
            Self::HoldsData => f.write_str("it holds data, which no automatic step deletes"),
            Self::Denied => f.write_str("the executor may not delete it"),
            Self::Occupied(what) => f.write_str(what),
        }
    }
}

/// Something that stays inside a Namespace or CRD.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupant {
    /// A clause that names it, such as `work a has ConfigMap shop/b`.
    pub what: String,
    /// Whether it is expected to leave in a moment, as the other works of a deleted set do.
    pub is_leaving: bool,
}

/// Everything that a deletion depends on.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// Why the object would be deleted.
    pub cause: Option<Cause>,
    /// The object.
    pub id: ObjectId<'a>,
    /// Its current state.
    pub live: &'a Value,
    /// Its UID in the record.
    pub recorded_uid: &'a str,
    /// The record.
    pub owner: &'a Owner,
    /// When the record was created.
    pub recorded_at: Option<Timestamp>,
    /// Whether the work's delete option orphans the object.
    pub is_orphaned: bool,
    /// Whether the work's executor lacks the right to delete it.
    pub is_denied: bool,
    /// What stays inside it, if it is a container.
    pub occupant: Option<&'a Occupant>,
}

/// What happens to an object.
#[derive(Debug, Clone, PartialEq)]
pub enum Removal {
    /// It is not ours: drop it from the record.
    Forget,
    /// It stays. Write these owner references, if any, then drop it from the record.
    Release(Keep, Option<Vec<OwnerReference>>),
    /// It is terminating, or this is still inside it: decide again later.
    Wait(Option<String>),
    /// Delete it.
    Delete(Cause),
}

/// Decides whether an object is deleted (`ocm`: `pkg/work/helper.DeleteAppliedResources`).
///
/// Differs from upstream, which deletes whatever a record alone owns, also if only the record was
/// deleted.
pub fn decide(facts: &Facts<'_>) -> Removal {
    let references = references_of(facts.live);
    let is_ours = facts.owner.owns(facts.live);
    let Some(cause) = facts.cause else {
        // The anchor stays, and shows the next record that the object is not a stranger's.
        let others = references.iter().filter(|it| it.uid != facts.owner.uid);
        return Removal::Release(Keep::NoCause, is_ours.then(|| others.cloned().collect()));
    };
    let release = |why| {
        let disown = OwnerChange::Disown(facts.owner.clone());
        Removal::Release(why, disown.merge(&references).filter(|_| is_ours))
    };
    let metadata = &facts.live["metadata"];
    if cause != Cause::Recreated {
        if !is_ours && !facts.is_orphaned {
            return Removal::Forget;
        }
        let is_other_work = |it: &OwnerReference| is_record(it) && it.uid != facts.owner.uid;
        if references.iter().any(is_other_work) {
            return release(Keep::Shared);
        }
    }
    if let Some(why) = protection(facts, cause) {
        return release(why);
    }
    // Without an anchor, the garbage collector takes an object that was replaced behind our back.
    if metadata["uid"] != facts.recorded_uid && !references.iter().any(is_anchor) {
        return Removal::Forget;
    }
    match facts.occupant {
        _ if metadata["deletionTimestamp"].is_string() => Removal::Wait(None),
        _ if facts.is_denied => release(Keep::Denied),
        Some(occupant) if occupant.is_leaving => Removal::Wait(Some(occupant.what.clone())),
        Some(occupant) => release(Keep::Occupied(occupant.what.clone())),
        None => Removal::Delete(cause),
    }
}

fn protection(facts: &Facts<'_>, cause: Cause) -> Option<Keep> {
    if let Some(key) = keep_annotation(facts.live) {
        return Some(Keep::Annotated(key));
    }
    let has_data = holds_data(facts.id);
    match cause {
        // The retention policy of a StatefulSet may delete its claims.
        Cause::Recreated => (has_data
            || (facts.id.group, facts.id.resource) == ("apps", "statefulsets"))
            .then_some(Keep::HoldsData),
        _ if facts.is_orphaned => Some(Keep::Orphaned),
        _ if has_data && is_adopted(facts.live, facts.recorded_at) => Some(Keep::Adopted),
        Cause::RolledBack if has_data => Some(Keep::HoldsData),
        _ => None,
    }
}

/// Returns whether an object is a Namespace or a CRD, whose deletion takes others with it.
pub fn is_container(id: ObjectId<'_>) -> bool {
    matches!(
        (id.group, id.resource),
        ("", "namespaces") | ("apiextensions.k8s.io", "customresourcedefinitions")
    )
}

/// Returns whether an object is a container, a claim or a volume.
pub fn holds_data(id: ObjectId<'_>) -> bool {
    is_container(id)
        || id.group.is_empty()
            && ["persistentvolumeclaims", "persistentvolumes"].contains(&id.resource)
}

/// Returns the annotation by which an object or manifest asks to be kept.
pub fn keep_annotation(object: &Value) -> Option<&'static str> {
    let annotations = &object["metadata"]["annotations"];
    let has = |key, value: &str| {
        let text = annotations[key].as_str().unwrap_or_default();
        text.trim().eq_ignore_ascii_case(value).then_some(key)
    };
    has(KEEP_ANNOTATION, "true").or_else(|| has(HELM_POLICY_ANNOTATION, "keep"))
}

/// Returns whether an object existed before its work. One that earlier versions or OCM have applied
/// has no origin, and counts as adopted if it is older than its record.
pub fn is_adopted(object: &Value, recorded_at: Option<Timestamp>) -> bool {
    let metadata = &object["metadata"];
    if let Some(origin) = metadata["annotations"][ORIGIN_ANNOTATION].as_str() {
        return origin != CREATED;
    }
    let created = metadata["creationTimestamp"].as_str();
    let created = created.and_then(|text| text.parse::<Timestamp>().ok());
    created.zip(recorded_at).is_some_and(|(own, its)| own < its)
}

/// Returns whether a work that starts to own this object adopts it, and must say so first.
pub fn needs_adoption_mark(live: &Value) -> bool {
    let is_of_a_work = |it: &OwnerReference| is_record(it) || is_anchor(it);
    live["metadata"]["annotations"][ORIGIN_ANNOTATION] != ADOPTED
        && !references_of(live).iter().any(is_of_a_work)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const KINDS: [(&str, &str); 6] = [
        ("", "configmaps"),
        ("apps", "statefulsets"),
        ("", "namespaces"),
        ("", "persistentvolumeclaims"),
        ("", "persistentvolumes"),
        ("apiextensions.k8s.io", "customresourcedefinitions"),
    ];

    fn owner(uid: &str) -> Owner {
        Owner {
            name: format!("hash-{uid}"),
            uid: uid.into(),
            anchor: None,
        }
    }

    fn live(extra: &Value) -> Value {
        let mut live = json!({"metadata": {"uid": "u", "creationTimestamp": "2026-01-02T00:00:00Z",
            "ownerReferences": [owner("1").reference()]}});
        for (key, value) in extra.as_object().unwrap() {
            live["metadata"][key] = value.clone();
        }
        live
    }

    fn decided(kind: usize, extra: &Value, adjust: impl FnOnce(&mut Facts<'_>)) -> Removal {
        let (live, owner) = (live(extra), owner("1"));
        let mut facts = Facts {
            cause: Some(Cause::WorkDeleted),
            id: ObjectId {
                group: KINDS[kind].0,
                resource: KINDS[kind].1,
                namespace: "",
                name: "a",
            },
            live: &live,
            recorded_uid: "u",
            owner: &owner,
            recorded_at: "2026-01-02T00:00:00Z".parse().ok(),
            is_orphaned: false,
            is_denied: false,
            occupant: None,
        };
        adjust(&mut facts);
        decide(&facts)
    }

    fn released(why: Keep) -> Removal {
        Removal::Release(why, Some(Vec::new()))
    }

    #[test]
    fn an_object_is_deleted_only_if_it_is_ours_alone() {
        let plan = |extra: Value| decided(0, &extra, |_| {});
        let (own, other) = (owner("1").reference(), owner("2").reference());
        let deployment =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "3"});
        assert_eq!(plan(json!({"ownerReferences": []})), Removal::Forget);
        assert_eq!(plan(json!({"ownerReferences": [other]})), Removal::Forget);
        assert_eq!(
            plan(json!({"ownerReferences": [own, other]})),
            Removal::Release(Keep::Shared, Some(vec![other]))
        );
        assert_eq!(plan(json!({"uid": "v"})), Removal::Forget);
        let deleting = json!({"deletionTimestamp": "2026-01-03T00:00:00Z"});
        assert_eq!(plan(deleting), Removal::Wait(None));
        assert_eq!(
            plan(json!({"ownerReferences": [own, deployment]})),
            Removal::Delete(Cause::WorkDeleted),
            "owners of other kinds do not count"
        );
    }

    #[test]
    fn every_protection_holds_for_every_kind_and_cause() {
        let annotated = |key: &str, value: &str| json!({"annotations": {key: value}});
        for kind in 0..KINDS.len() {
            let no_cause = decided(kind, &json!({}), |it| it.cause = None);
            assert_eq!(no_cause, released(Keep::NoCause));
            for cause in Cause::ALL {
                assert_eq!(Cause::parse(cause.as_str()), Some(cause));
                let plan = |extra: Value| decided(kind, &extra, |it| it.cause = Some(cause));
                for (key, value) in [(KEEP_ANNOTATION, "true"), (HELM_POLICY_ANNOTATION, "Keep")] {
                    assert_eq!(plan(annotated(key, value)), released(Keep::Annotated(key)));
                }
                let is_automatic = match cause {
                    Cause::Recreated => kind >= 1,
                    Cause::RolledBack => kind >= 2,
                    _ => false,
                };
                let is_deleted = |extra| plan(extra) == Removal::Delete(cause);
                let older = json!({"creationTimestamp": "2026-01-01T00:00:00Z"});
                let mut handed_over = annotated(ORIGIN_ANNOTATION, CREATED);
                handed_over["creationTimestamp"] = older["creationTimestamp"].clone();
                for ours in [json!({}), annotated(KEEP_ANNOTATION, "false"), handed_over] {
                    assert_eq!(is_deleted(ours), !is_automatic, "{kind} {cause:?}");
                }
                for adopted in [annotated(ORIGIN_ANNOTATION, ADOPTED), older] {
                    let expected = kind < 2 && !is_automatic;
                    assert_eq!(is_deleted(adopted), expected, "{kind} {cause:?}");
                }
            }
        }
    }

    #[test]
    fn an_orphan_is_released_even_if_it_still_has_its_owner() {
        let plan = decided(0, &json!({}), |it| it.is_orphaned = true);
        assert_eq!(plan, released(Keep::Orphaned));
    }

    #[test]
    fn a_container_waits_for_what_is_leaving_and_stays_for_the_rest() {
        for (is_leaving, expected) in [
            (true, Removal::Wait(Some("x".into()))),
            (false, released(Keep::Occupied("x".into()))),
        ] {
            let what = "x".into();
            let occupant = &*Box::leak(Box::new(Occupant { what, is_leaving }));
            let plan = decided(2, &json!({}), |it| it.occupant = Some(occupant));
            assert_eq!(plan, expected);
        }
    }
}
