//! Tracks the objects that works want but do not own yet.
//!
//! A record without a work, for example from a previous hub, may list objects that current works
//! also contain. Evicting it before those works have added their owner reference would delete and
//! recreate the objects.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_api::WorkName;
use muster_api::work::{AppliedManifestResourceMeta, ManifestResourceMeta};
use serde_json::Value;
use tokio::sync::Notify;

use crate::client::spoke::Target;
use crate::work::Work;

/// The claim of one work's latest spec.
#[derive(Debug)]
struct Claim {
    work: Work,
    /// The objects that could not be applied; `None` until the spec has been tried.
    unsettled: Option<Vec<ManifestResourceMeta>>,
}

/// The claims of all works of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    all: Mutex<HashMap<WorkName, Claim>>,
    /// Reports each new state of a work.
    changed: Notify,
}

impl Claims {
    fn lock(&self) -> MutexGuard<'_, HashMap<WorkName, Claim>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Claims every object for a work until this spec of it is settled.
    pub(crate) fn expect(&self, work: &Work) {
        let claim = Claim {
            work: work.clone(),
            unsettled: None,
        };
        self.lock().insert(work.name.clone(), claim);
        self.changed.notify_waiters();
    }

    /// Takes a newer state of the same spec, so that no second copy of the spec stays in memory.
    pub(crate) fn refresh(&self, work: &Work) {
        if let Some(claim) = self.lock().get_mut(&work.name)
            && !claim.work.needs_pass(work)
            && !work.is_older_than(&claim.work)
        {
            claim.work = work.clone();
        }
        self.changed.notify_waiters();
    }

    /// Takes any state of a work. Returns whether that needs a pass.
    pub(crate) fn seen(&self, work: &Work) -> bool {
        let known = self.work(&work.name);
        let is_new = known.is_none_or(|it| !work.is_older_than(&it) && it.needs_pass(work));
        if is_new {
            self.expect(work);
        } else {
            self.refresh(work);
        }
        is_new
    }

    /// Returns the latest state of a work.
    pub(crate) fn work(&self, name: &str) -> Option<Work> {
        self.lock().get(name).map(|claim| claim.work.clone())
    }

    /// Waits for a state of the same work that is not older than `wanted`.
    pub(crate) async fn reached(&self, wanted: &Work) -> Work {
        loop {
            let changed = self.changed.notified();
            let known = self.work(&wanted.name);
            match known.filter(|it| it.uid == wanted.uid && !it.is_older_than(wanted)) {
                Some(work) => return work,
                None => changed.await,
            }
        }
    }

    /// Returns the latest state of every work.
    pub(crate) fn works(&self) -> Vec<Work> {
        self.lock().values().map(|it| it.work.clone()).collect()
    }

    /// Narrows the claim to the objects that could not be applied, unless the spec has changed since.
    pub(crate) fn settle(&self, work: &Work, unsettled: Vec<ManifestResourceMeta>) {
        if let Some(claim) = self.lock().get_mut(&work.name)
            && claim.work.uid == work.uid
            && claim.work.generation == work.generation
        {
            claim.unsettled = Some(unsettled);
        }
    }

    /// Removes the claim of a deleted work.
    pub(crate) fn forget(&self, work: &str) {
        self.lock().remove(work);
    }

    /// Returns the works besides `own` that have a manifest for an object, and do not own it yet. Each
    /// comes with whether its spec has yet to be tried.
    pub(crate) fn wanting(
        &self,
        own: &[WorkName],
        object: &AppliedManifestResourceMeta,
        live: &Value,
    ) -> Vec<(Work, bool)> {
        let is_candidate = |claim: &&Claim| {
            let unsettled = claim.unsettled.as_ref();
            unsettled.is_none_or(|all| all.iter().any(|meta| is(meta, object)))
                && !claim.work.deleting
                && !own.contains(&claim.work.name)
        };
        let open: Vec<_> = (self.lock().values().filter(is_candidate))
            .map(|claim| (claim.work.clone(), claim.unsettled.is_none()))
            .collect();
        let wants = |work: &Work| {
            work.mentions(&object.name)
                && work.manifests().any(|it| {
                    (it.gvk().group, it.name()) == (&object.group, &object.name)
                        && live["kind"] == it.gvk().kind
                        && ["", it.namespace()].contains(&&*object.namespace)
                })
        };
        open.into_iter().filter(|(work, _)| wants(work)).collect()
    }

    /// Describes the claim that blocks the eviction of these objects, if any.
    pub(crate) fn hold(&self, objects: &[AppliedManifestResourceMeta]) -> Option<String> {
        if objects.is_empty() {
            return None;
        }
        self.lock()
            .iter()
            .find_map(|(work, claim)| match &claim.unsettled {
                None => Some(format!("work {work}, which has not been applied yet")),
                Some(unsettled) if unsettled.iter().any(|meta| meta.kind.is_empty()) => {
                    Some(format!("work {work}, which has an unreadable manifest"))
                }
                Some(unsettled) => {
                    let wanted = |object: &&AppliedManifestResourceMeta| {
                        unsettled.iter().any(|meta| is(meta, object))
                    };
                    objects.iter().find(wanted).map(|object| {
                        let object = Target::from(object);
                        format!("work {work}, which has {object} and could not apply it yet")
                    })
                }
            })
    }
}

/// Returns whether a manifest may be for a recorded object. An unresolved kind has no known
/// resource or scope.
fn is(meta: &ManifestResourceMeta, object: &AppliedManifestResourceMeta) -> bool {
    let found = !meta.resource.is_empty();
    meta.group == object.group
        && meta.name == object.name
        && (!found || meta.resource == object.resource && meta.namespace == object.namespace)
}

#[cfg(test)]
mod tests {
    use muster_api::work::RawManifestWork;
    use serde_json::json;

    use super::*;

    fn work_at(uid: &str, generation: i64) -> Work {
        let work = json!({"metadata": {"name": "w", "uid": uid, "generation": generation}});
        let raw: RawManifestWork = serde_json::from_str(&work.to_string()).unwrap();
        raw.into()
    }

    fn meta(resource: &str, name: &str) -> ManifestResourceMeta {
        ManifestResourceMeta {
            kind: "ConfigMap".to_owned(),
            resource: resource.to_owned(),
            namespace: "ns1".to_owned(),
            name: name.to_owned(),
            ..ManifestResourceMeta::default()
        }
    }

    fn object(name: &str) -> AppliedManifestResourceMeta {
        AppliedManifestResourceMeta {
            resource: "configmaps".to_owned(),
            namespace: "ns1".to_owned(),
            name: name.to_owned(),
            ..AppliedManifestResourceMeta::default()
        }
    }

    #[test]
    fn a_record_is_held_by_works_that_may_have_its_objects() {
        let claims = Claims::default();
        let objects = [object("a"), object("b")];
        let hold = || claims.hold(&objects);
        assert_eq!(hold(), None);
        let work = work_at("1", 1);
        claims.expect(&work);
        assert_eq!(hold().unwrap(), "work w, which has not been applied yet");
        assert_eq!(claims.hold(&[]), None, "nothing to lose");
        claims.settle(
            &work,
            vec![meta("configmaps", "c"), meta("configmaps", "b")],
        );
        assert_eq!(
            hold().unwrap(),
            "work w, which has configmaps ns1/b and could not apply it yet"
        );
        claims.settle(&work, vec![meta("", "a")]);
        assert!(hold().is_some(), "the kind is not known");
        claims.settle(&work, vec![meta("secrets", "a")]);
        assert_eq!(hold(), None);
        claims.expect(&work);
        claims.forget("w");
        assert_eq!(hold(), None);
    }

    #[test]
    fn a_pass_over_an_outdated_spec_settles_nothing() {
        for latest in [work_at("1", 2), work_at("2", 1)] {
            let claims = Claims::default();
            claims.expect(&latest);
            claims.settle(&work_at("1", 1), Vec::new());
            assert!(claims.hold(&[object("a")]).is_some());
            claims.settle(&latest, Vec::new());
            assert_eq!(claims.hold(&[object("a")]), None);
        }
    }

    #[test]
    fn an_unreadable_manifest_may_be_for_any_object() {
        let claims = Claims::default();
        let work = work_at("1", 1);
        claims.expect(&work);
        claims.settle(&work, vec![ManifestResourceMeta::default()]);
        assert_eq!(
            claims.hold(&[object("a")]).unwrap(),
            "work w, which has an unreadable manifest"
        );
    }
}
