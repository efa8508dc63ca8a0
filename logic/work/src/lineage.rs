//! Decides whether a spec may replace the one that a cluster has.
//!
//! A restored hub offers specs that are older than the cluster's, and writes more such specs by itself.
//! None is applied until a user has started a release, edited the work or sent the cluster back.
//!
//! Differs from upstream, whose agent applies whatever its hub has.

use jiff::Timestamp;
use muster_api::work::AppliedManifestResourceMeta;
use muster_contract::annotations::REPLACE_ANNOTATION;
use muster_contract::manifest::Gvk;
use muster_contract::restore::Restore;
use muster_contract::secrets::{is_secret, without_data};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::apply::Digest;
use crate::keys::entries_with_values;
use crate::ownership::ObjectId;

/// Annotation on a record: which spec of its work the cluster has, as JSON.
pub const LINEAGE_ANNOTATION: &str = "muster.dev/lineage";
/// Annotation on a record: since when the hub has lacked its work.
pub const MISSING_ANNOTATION: &str = "muster.dev/missing-since";

/// One spec of a work, and where it comes from. Times are by the hub's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lineage {
    /// The name of the cluster on the hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The UID of the work.
    pub uid: String,
    /// Its generation.
    pub generation: i64,
    /// The [`digest`] of its manifests. Version 0.5 has noted none.
    #[serde(rename = "digest", skip_serializing_if = "Option::is_none")]
    pub manifests: Option<Digest>,
    /// When the work was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
    /// See [`RELEASED_ANNOTATION`](muster_contract::annotations::RELEASED_ANNOTATION).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<Timestamp>,
    /// See [`SET_GENERATION_ANNOTATION`](muster_contract::annotations::SET_GENERATION_ANNOTATION).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_generation: Option<i64>,
    /// The last restore of the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// See [`SEND_BACK_ANNOTATION`](muster_contract::annotations::SEND_BACK_ANNOTATION).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
    /// The digest of the manifests that the hub has, while the cluster is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<Digest>,
    /// After a release has ended a hold, the time up to which releases are those of the backup. The
    /// cluster is held if it gets one of them, as in a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_until: Option<Timestamp>,
    /// How often the cluster has got a spec from a hub that had lost the one before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breaks: Option<u32>,
    /// Whether version 0.5 has applied a backup, and the cluster still has objects that it lacks.
    #[serde(skip)]
    pub is_ahead: bool,
}

/// Hashes manifests without the values of Secrets. More users can read a record than a Secret, and
/// could test guesses against a digest.
pub fn digest(manifests: &[Value]) -> Digest {
    let public = manifests.iter().map(|it| {
        let secret = is_secret(Gvk::of(it)).then(|| {
            let mut rest = without_data(it);
            let metadata = rest.get_mut("metadata").and_then(Value::as_object_mut);
            let mut annotations = match metadata.and_then(|it| it.remove("annotations")) {
                Some(Value::Object(all)) => all,
                _ => Map::new(),
            };
            // It only says how the values have come about.
            annotations.remove(REPLACE_ANNOTATION);
            (rest, annotations, entries_with_values(it))
        });
        secret.ok_or(it)
    });
    Digest::of(&public.collect::<Vec<_>>())
}

/// Returns whether a value of [`SEND_BACK_ANNOTATION`](muster_contract::annotations::SEND_BACK_ANNOTATION) is for a generation.
pub fn approves(approval: Option<&str>, generation: i64) -> bool {
    approval.and_then(|it| it.split('@').next()?.parse().ok()) == Some(generation)
}

/// Who has written a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    /// A user, because the work has no set.
    User,
    /// A set.
    Set,
    /// A set with `muster rollout undo`, which knows only the releases of the backup.
    Undo,
    /// A set whose release has failed, with the start of the one to which it goes back.
    Rollback(Option<Timestamp>),
}

/// What an agent does with a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// It applies the spec.
    Apply,
    /// The spec is from a backup, and has the manifests that the cluster has. So it is no release.
    Unchanged,
    /// It leaves the cluster as it is.
    Hold,
}

/// The spec that a hub has.
#[derive(Debug, Clone)]
pub struct Offer {
    /// The spec.
    pub spec: Lineage,
    /// Who has written it.
    pub author: Author,
    /// Whether the cluster may have other values in its Secrets, which its [`digest`] leaves out.
    pub may_differ: bool,
}

impl Offer {
    /// Returns the restore that has happened since the cluster got its spec.
    fn restore_since(&self, applied: &Lineage) -> Option<&Restore> {
        (self.spec.restore.as_ref()).filter(|it| applied.restore.as_ref() != Some(it))
    }

    fn is_backup_of(&self, restore: &Restore) -> bool {
        restore.generation() == Some(self.spec.generation)
    }

    const fn is_rollback(&self) -> bool {
        matches!(self.author, Author::Rollback(_))
    }

    /// Returns when the release of its manifests has started.
    const fn started(&self) -> Option<Timestamp> {
        match self.author {
            Author::Rollback(time) => time,
            Author::User | Author::Set | Author::Undo => self.spec.released,
        }
    }

    /// Returns the time after which a release is newer than all that the hub has lost or restored.
    fn threshold(&self, applied: &Lineage) -> Option<Timestamp> {
        let restored = self.restore_since(applied).and_then(Restore::time);
        applied.released.max(restored)
    }

    fn is_approved(&self) -> bool {
        approves(self.spec.approval.as_deref(), self.spec.generation)
    }

    /// Returns whether the hub has lost the spec that the cluster has.
    pub fn has_lost(&self, applied: &Lineage) -> bool {
        let (spec, restore) = (&self.spec, self.restore_since(applied));
        let is_earlier = |own: Option<Timestamp>, other| own.is_some() && own < other;
        // The sets of a hub on Kubernetes can be restored without its works.
        let has_earlier_set = spec.released <= applied.released
            && (spec.set_generation).is_some_and(|it| Some(it) < applied.set_generation);
        let goes_too_far = (applied.backup_until).is_some_and(|it| self.started() <= Some(it));
        if applied.held.is_some() || applied.is_ahead || has_earlier_set || goes_too_far {
            return true;
        } else if spec.uid != applied.uid {
            return restore.is_some()
                || is_earlier(spec.created, applied.created)
                || is_earlier(spec.released, applied.released);
        }
        // Without a digest, the generation on record may be lower than the one that was applied.
        let is_exact = applied.manifests.is_some();
        spec.generation < applied.generation
            || is_exact
                && spec.generation == applied.generation
                && spec.manifests != applied.manifests
            || restore.is_some_and(|it| {
                it.generation() < Some(applied.generation) || is_exact && self.is_backup_of(it)
            })
    }

    /// Returns whether a user has asked for this spec since the hub has lost the applied one.
    fn is_ordered(&self, applied: &Lineage) -> bool {
        let (spec, restore) = (&self.spec, self.restore_since(applied));
        if self.is_approved() && (restore.is_some() || spec.approval != applied.approval) {
            return true;
        } else if restore.is_some_and(|it| self.is_backup_of(it)) {
            return false;
        }
        let has_changed = applied.held.is_some() && applied.held != spec.manifests;
        match (self.author, spec.released.zip(self.threshold(applied))) {
            (Author::Rollback(_) | Author::Undo, _) => false,
            (_, Some((released, last))) => released > last,
            (Author::User, None) => has_changed || restore.and_then(Restore::generation).is_some(),
            (Author::Set, None) => has_changed,
        }
    }

    /// Returns whether a set wrote the spec while the hub did not know what the cluster runs, so that
    /// the brake could not check it, and nobody has approved the spec.
    pub fn is_blind(&self, applied: &Lineage, was_missing: bool) -> bool {
        self.author != Author::User
            && !self.is_approved()
            && (was_missing || self.has_lost(applied))
    }

    /// Returns whether only the Secrets in the cluster can tell if this is the `applied` spec.
    pub fn is_undecided(&self, applied: &Lineage) -> bool {
        self.may_differ && self.spec.manifests == applied.manifests && self.has_lost(applied)
    }

    /// Decides for a cluster that has the `applied` spec.
    pub fn admit(&self, applied: &Lineage) -> Admission {
        if !self.has_lost(applied) {
            Admission::Apply
        } else if self.spec.manifests == applied.manifests && !self.may_differ {
            Admission::Unchanged
        } else if self.is_ordered(applied) {
            Admission::Apply
        } else {
            Admission::Hold
        }
    }

    /// Returns the time of the restore that has brought this spec back, unless a user has asked for the
    /// spec since. A cluster that lacks the work is held if it was created before that time.
    pub fn restored_at(&self) -> Option<Timestamp> {
        let time = self.spec.restore.as_ref()?.time()?;
        (!self.is_ordered(&Lineage::default())).then_some(time)
    }

    /// Returns whether no later work on a bus can get this UID. muster's hub sends the one that its API has
    /// given the work of a set. Other sources derive one from the name, and use it again.
    pub fn has_unique_uid(&self) -> bool {
        self.spec.released.is_some() || self.is_rollback()
    }

    /// Returns whether a restore that nobody has announced yet has brought back a work that was deleted.
    pub fn revives(&self, deleted: &Lineage) -> bool {
        let is_edited = self.author == Author::User && self.spec.generation > deleted.generation;
        self.spec.uid == deleted.uid
            && self.restore_since(deleted).is_none()
            && !is_edited
            && !self.is_ordered(deleted)
    }

    /// Returns what the record says after a decision.
    pub fn note(&self, applied: &Lineage, admission: Admission) -> Lineage {
        if admission == Admission::Hold {
            return Lineage {
                held: self.spec.manifests.clone(),
                ..applied.clone()
            };
        }
        let has_lost = self.has_lost(applied);
        let until = has_lost.then(|| self.threshold(applied)).flatten();
        let until = until.max(applied.backup_until);
        let is_break = has_lost && admission == Admission::Apply;
        Lineage {
            // A cluster that has a release of the backup may also go back to one.
            backup_until: until.filter(|it| self.started() > Some(*it)),
            breaks: (is_break.then(|| applied.breaks.unwrap_or(0) + 1)).or(applied.breaks),
            released: self.spec.released.max(applied.released),
            ..self.spec.clone()
        }
    }
}

/// Returns whether some manifests lack most of the workloads on a record.
pub fn drops_most_workloads(recorded: &[AppliedManifestResourceMeta], manifests: &[Value]) -> bool {
    let workloads = recorded.iter().map(ObjectId::from);
    let workloads = workloads.filter(|it| it.group == "apps" || it.resource == "cronjobs");
    let (staying, dropped): (Vec<_>, Vec<_>) = workloads.partition(|id| {
        manifests.iter().any(|it| {
            let namespace = it["metadata"]["namespace"].as_str();
            ["apps", "batch"].contains(&Gvk::of(it).group)
                && it["metadata"]["name"] == id.name
                && namespace.is_none_or(|it| it == id.namespace)
        })
    });
    dropped.len() > staying.len()
}

#[cfg(test)]
mod tests {
    use super::Admission::{Apply, Hold, Unchanged};
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A generation with the manifests of a release, which has started at the second of its number.
    fn of_set(generation: i64, release: i64) -> Offer {
        let spec = Lineage {
            uid: "a".to_owned(),
            generation,
            manifests: Some(Digest::of(&release)),
            created: Some(at(0)),
            released: Some(at(release)),
            ..Lineage::default()
        };
        Offer {
            spec,
            author: Author::Set,
            may_differ: false,
        }
    }

    fn by_user(generation: i64, manifests: i64) -> Offer {
        let mut offer = of_set(generation, manifests);
        (offer.author, offer.spec.released) = (Author::User, None);
        offer
    }

    fn back_to(generation: i64, release: i64) -> Offer {
        let mut offer = of_set(generation, release);
        offer.author = Author::Rollback(offer.spec.released.take());
        offer
    }

    fn with(mut offer: Offer, change: impl FnOnce(&mut Lineage)) -> Offer {
        change(&mut offer.spec);
        offer
    }

    /// After a restore to generation 1, at second 50.
    fn restored(offer: Offer) -> Offer {
        with(offer, |it| it.restore = Some(Restore::new(1, at(50))))
    }

    fn approved(offer: Offer, value: &str) -> Offer {
        with(offer, |it| it.approval = Some(value.to_owned()))
    }

    #[test]
    fn a_deleted_work_comes_back_only_on_an_order() {
        let deleted = of_set(3, 2).spec;
        assert!(of_set(1, 1).revives(&deleted) && by_user(2, 1).revives(&deleted));
        let another = with(of_set(1, 1), |it| it.uid = "b".to_owned());
        for offer in [
            another,
            of_set(2, 9),
            by_user(4, 1),
            approved(of_set(1, 1), "1"),
            restored(of_set(1, 1)),
        ] {
            assert!(!offer.revives(&deleted), "{offer:?}");
        }
    }

    #[test]
    fn only_the_work_of_a_set_is_known_to_have_a_unique_uid() {
        assert!(of_set(1, 1).has_unique_uid());
        // The sets of OCM's hub name no release, and neither does a rollback.
        for author in [Author::User, Author::Set, Author::Rollback(None)] {
            let offer = Offer {
                author,
                ..by_user(1, 1)
            };
            assert_eq!(offer.has_unique_uid(), author == Author::Rollback(None));
        }
    }

    fn decisions<const N: usize>(first: &Offer, offers: [Offer; N]) -> [Admission; N] {
        let mut applied = first.spec.clone();
        offers.map(|offer| {
            let admission = offer.admit(&applied);
            applied = offer.note(&applied, admission);
            admission
        })
    }

    #[test]
    fn a_cluster_is_held_through_the_writes_of_a_restored_hub_until_the_next_release() {
        for transform in [restored, std::convert::identity] {
            let offers = [of_set(1, 1), of_set(4, 2), back_to(5, 1), of_set(6, 60)].map(transform);
            assert_eq!(decisions(&of_set(3, 3), offers), [Hold, Hold, Hold, Apply]);
        }
    }

    #[test]
    fn an_agent_that_has_missed_the_restore_learns_of_it_from_the_work() {
        let offers = [of_set(7, 2), of_set(8, 60), of_set(9, 2)].map(restored);
        assert_eq!(decisions(&of_set(3, 3), offers), [Hold, Apply, Hold]);
        let edited = restored(by_user(2, 9));
        assert_eq!(decisions(&by_user(3, 3), [edited]), [Apply]);
    }

    #[test]
    fn a_cluster_that_has_the_manifests_of_the_backup_is_not_held() {
        let undone = with(of_set(3, 1), |it| it.released = Some(at(3)));
        let offers = [of_set(1, 1), of_set(1, 1)].map(restored);
        assert_eq!(decisions(&undone, offers), [Unchanged, Apply]);
    }

    #[test]
    fn a_backup_that_may_differ_in_its_secrets_is_neither_applied_nor_a_way_back() {
        let alike = |offer| Offer {
            may_differ: true,
            ..with(restored(offer), |it| it.manifests = Some(Digest::of(&2)))
        };
        for applied in [of_set(1, 2), of_set(2, 2)] {
            let offers = [
                of_set(1, 1),
                of_set(3, 60),
                back_to(4, 1),
                of_set(5, 70),
                of_set(6, 80),
                back_to(7, 70),
            ];
            let expected = [Hold, Apply, Hold, Apply, Apply, Apply];
            assert_eq!(decisions(&applied, offers.map(alike)), expected);
        }
    }

    #[test]
    fn an_undo_ends_no_hold() {
        let undo = |generation, at| Offer {
            author: Author::Undo,
            ..restored(of_set(generation, at))
        };
        let offers = [undo(2, 60), restored(of_set(3, 70)), undo(4, 80)];
        assert_eq!(decisions(&of_set(3, 3), offers), [Hold, Apply, Apply]);
    }

    #[test]
    fn a_release_of_the_present_manifests_opens_no_way_back_to_the_backup() {
        let present = with(of_set(2, 3), |it| it.released = Some(at(60)));
        let offers = [of_set(1, 1), present, of_set(3, 70), back_to(4, 1)];
        let expected = [Hold, Unchanged, Apply, Hold];
        assert_eq!(decisions(&of_set(3, 3), offers.map(restored)), expected);
        // A user may open it.
        let sent_back = approved(back_to(3, 1), "3");
        let offers = [of_set(2, 60), sent_back, of_set(4, 70), back_to(5, 1)];
        assert_eq!(decisions(&of_set(3, 3), offers.map(restored)), [Apply; 4]);
    }

    #[test]
    fn a_digest_has_the_entries_of_a_secret_and_not_their_values() {
        let of = |name: &str, value: &str| {
            digest(&[
                serde_json::json!({"apiVersion": "v1", "kind": "Secret", "stringData": {name: value}}),
            ])
        };
        assert_eq!(of("a", "one"), of("a", "two"));
        assert_ne!(of("a", "one"), of("a", ""));
        assert_ne!(of("a", "one"), of("b", "one"));
    }

    #[test]
    fn a_set_that_was_restored_without_its_works_is_held_unless_it_is_a_new_set() {
        let of = |offer, generation| with(offer, |it| it.set_generation = Some(generation));
        let applied = of(of_set(3, 3), 3);
        assert_eq!(decisions(&applied, [of(of_set(4, 1), 1)]), [Hold]);
        assert_eq!(decisions(&applied, [of(of_set(4, 60), 1)]), [Apply]);
    }

    #[test]
    fn an_edit_ends_the_hold_of_a_work_without_a_set() {
        let offers = [by_user(1, 1), by_user(2, 1), by_user(3, 9)];
        assert_eq!(decisions(&by_user(5, 5), offers), [Hold, Hold, Apply]);
        assert_eq!(decisions(&by_user(2, 2), [by_user(2, 9)]), [Hold]);
    }

    #[test]
    fn an_approval_is_for_one_generation_and_counts_once() {
        let offers = [
            approved(of_set(1, 1), "2@x"),
            approved(of_set(1, 1), "1@x"),
            approved(of_set(2, 60), "1@x"),
            approved(of_set(1, 1), "1@x"),
            approved(of_set(1, 1), "1"),
        ];
        let expected = [Hold, Apply, Apply, Hold, Apply];
        assert_eq!(decisions(&of_set(3, 3), offers), expected);
    }

    #[test]
    fn another_work_of_the_name_is_held_if_it_or_its_release_is_older() {
        let other = |offer, created| {
            with(offer, |it| {
                (it.uid, it.created) = ("b".to_owned(), Some(at(created)));
            })
        };
        for (offer, expected) in [
            (other(of_set(1, 4), 4), Apply),
            (other(of_set(1, 3), 4), Apply),
            (other(of_set(1, 2), 4), Hold),
            (other(by_user(1, 2), 4), Apply),
            (other(by_user(1, 2), -1), Hold),
            (restored(other(by_user(1, 2), 4)), Hold),
        ] {
            assert_eq!(offer.admit(&of_set(3, 3).spec), expected, "{offer:?}");
        }
    }

    #[test]
    fn the_record_of_an_earlier_agent_holds_only_for_a_lower_generation() {
        let earlier = |generation| with(by_user(generation, 0), |it| it.manifests = None).spec;
        assert_eq!(restored(of_set(1, 1)).admit(&earlier(1)), Apply);
        assert_eq!(restored(of_set(1, 1)).admit(&earlier(2)), Hold);
    }

    #[test]
    fn a_work_that_the_cluster_lacks_needs_an_order_after_a_restore() {
        for (offer, expected) in [
            (of_set(1, 1), None),
            (restored(of_set(1, 1)), Some(at(50))),
            (restored(of_set(2, 2)), Some(at(50))),
            (restored(of_set(2, 60)), None),
            (restored(by_user(2, 2)), None),
            (approved(restored(of_set(1, 1)), "1"), None),
        ] {
            assert_eq!(offer.restored_at(), expected, "{offer:?}");
        }
    }

    #[test]
    fn a_release_that_ends_a_hold_is_not_rolled_back_to_the_backup() {
        let mut applied = of_set(5, 20).spec;
        let mut offer = |offer: Offer| {
            let admission = offer.admit(&applied);
            applied = offer.note(&applied, admission);
            admission
        };
        assert_eq!(offer(of_set(1, 10)), Hold);
        assert_eq!(offer(of_set(2, 30)), Apply);
        assert_eq!(offer(back_to(3, 10)), Hold);
        assert_eq!(offer(of_set(4, 40)), Apply);
        assert_eq!(offer(of_set(5, 50)), Apply);
        assert_eq!(offer(back_to(6, 40)), Apply);
    }
}
