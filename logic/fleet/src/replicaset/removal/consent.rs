//! A user's yes to the deletion of data, as a set carries it, and what each work gets of it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, HOOKS_LABEL, PART_LABEL, PROTECT_DATA_LABEL, REMOVAL_ANNOTATION,
};
use muster_contract::consent::{Consent, MAX_OBJECTS, Scope};
use muster_contract::reasons::REASON_PART_ROLLED_BACK;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::rules::RemovalCause;

/// Annotation on a set: `muster apply` has changed its selection without a yes, so each removal by
/// that change waits for an approval.
pub const UNCONFIRMED_ANNOTATION: &str = "muster.dev/unconfirmed-selection";
/// The largest annotation: half of what Kubernetes allows for those of one object.
const MAX_BYTES: usize = 128 << 10;
/// How long a consent to leave a cluster lasts. A later removal may have another reason.
const LEAVING_TIME: SignedDuration = SignedDuration::from_hours(1);

/// How a command takes objects from a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Change {
    /// The new revision lacks them.
    Pruning,
    /// The set no longer selects the cluster.
    Deselection,
    /// The set is deleted.
    Deletion,
}

/// The data that a command has listed for one cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Listed {
    /// How it would go.
    pub change: Change,
    /// The [keys](muster_contract::consent::object_key) of the objects.
    pub objects: BTreeSet<String>,
    /// The keys of the objects that it has called kept. They need no yes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Grant {
    #[serde(flatten)]
    listed: Listed,
    clusters: BTreeSet<String>,
}

/// The data that a command has listed, and a user has agreed to delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConsent {
    /// The generation of the set after the command. A change of its spec ends the consent.
    generation: i64,
    /// When the data was listed.
    time: Timestamp,
    grants: Vec<Grant>,
}

/// Notices when the removal that a consent was given for is cancelled.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConsentWatch {
    /// The clusters that the consent names, and whose selection may have changed.
    pub(crate) unchecked: BTreeSet<ClusterName>,
    /// The consent that has ended, for as long as the set has its annotation.
    pub(crate) ended: Option<SetConsent>,
}

/// A consent that does not fit into a set or a work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "one consent holds {MAX_OBJECTS} objects for each cluster, and {} KiB of names",
    MAX_BYTES >> 10
)]
pub struct ConsentTooLarge;

impl SetConsent {
    /// Returns the annotation for what was listed at `time`, by cluster.
    ///
    /// # Errors
    ///
    /// Fails beyond the limits.
    pub fn annotation(
        generation: i64,
        time: Timestamp,
        listed: BTreeMap<String, Listed>,
    ) -> Result<String, ConsentTooLarge> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for (cluster, listed) in listed {
            groups.entry(listed).or_default().insert(cluster);
        }
        let fits = groups.keys().all(|it| it.objects.len() <= MAX_OBJECTS);
        let grants = groups.into_iter();
        let grants = grants.map(|(listed, clusters)| Grant { listed, clusters });
        let consent = Self {
            generation,
            time,
            grants: grants.collect(),
        };
        let text = json!(consent).to_string();
        (fits && text.len() <= MAX_BYTES)
            .then_some(text)
            .ok_or(ConsentTooLarge)
    }

    /// Reads the consent of a set, unless its spec has changed since. The deletion of a set counts as
    /// a generation, too.
    pub fn read(set: &kube::core::ObjectMeta) -> Option<Self> {
        let text = set.annotations.as_ref()?.get(CONSENT_ANNOTATION)?;
        let consent: Self = serde_json::from_str(text).ok()?;
        let later = set.generation?.checked_sub(consent.generation)?;
        (0..=i64::from(set.deletion_timestamp.is_some()))
            .contains(&later)
            .then_some(consent)
    }

    fn grant(&self, cluster: &str, change: Change) -> Option<&Grant> {
        let mut grants = self.grants.iter();
        grants.find(|it| it.listed.change == change && it.clusters.contains(cluster))
    }

    pub(crate) fn lets_prune(&self, cluster: &str) -> bool {
        self.grant(cluster, Change::Pruning).is_some()
    }

    /// Returns the clusters whose data may go because they are no longer selected.
    pub(crate) fn deselected(&self) -> impl Iterator<Item = &str> {
        let grants = self.grants.iter();
        let own = grants.filter(|it| it.listed.change == Change::Deselection);
        own.flat_map(|it| &it.clusters).map(String::as_str)
    }

    pub(crate) fn lets_leave(&self, cluster: &str) -> bool {
        self.grant(cluster, Change::Deselection).is_some()
    }

    fn for_work(&self, cluster: &str, change: Change, scope: Scope) -> Option<Consent> {
        let listed = &self.grant(cluster, change)?.listed;
        Some(Consent::new(scope, self.time, &listed.objects).keeping(&listed.kept))
    }

    /// Returns the consent for a work that gets the set's own template.
    pub fn to_prune(&self, cluster: &str) -> Option<Consent> {
        self.for_work(cluster, Change::Pruning, Scope::Pruning)
    }

    fn to_delete(&self, cluster: &str, cause: RemovalCause, now: Timestamp) -> Option<Consent> {
        let is_recent = now.duration_since(self.time) < LEAVING_TIME;
        let change = match cause {
            RemovalCause::PartRemoved => Change::Pruning,
            RemovalCause::ClusterDeselected => Change::Deselection,
            RemovalCause::SetDeleted => Change::Deletion,
            _ => return None,
        };
        let consent = self.for_work(cluster, change, Scope::Deletion)?;
        if is_recent || change == Change::Pruning {
            Some(consent)
        } else {
            consent.expired()
        }
    }
}

/// What a set tells the agent of a work before it deletes that.
#[derive(Debug, Clone, Copy)]
pub struct RemovalOrder<'a> {
    /// Why the work goes.
    pub cause: RemovalCause,
    /// Whether the set is going back to an earlier revision.
    pub goes_back: bool,
    /// The set's consent.
    pub consent: Option<&'a SetConsent>,
}

impl RemovalOrder<'_> {
    /// Returns the merge patch for a work with these labels, or `None` if its agent needs no cause or
    /// consent.
    pub fn patch(
        &self,
        cluster: &str,
        labels: &BTreeMap<String, String>,
        now: Timestamp,
    ) -> Option<Value> {
        let is_rollback = self.goes_back && self.cause == RemovalCause::PartRemoved;
        let (cause, consent) = if is_rollback {
            (REASON_PART_ROLLED_BACK, None)
        } else {
            let consent = self
                .consent
                .and_then(|it| it.to_delete(cluster, self.cause, now));
            (self.cause.as_str(), consent.map(|it| it.to_string()))
        };
        let readers = [PROTECT_DATA_LABEL, HOOKS_LABEL, PART_LABEL];
        let is_read = readers.iter().any(|it| labels.contains_key(*it));
        (is_rollback || consent.is_some() || is_read).then(|| {
            json!({"metadata": {"annotations":
                {REMOVAL_ANNOTATION: cause, CONSENT_ANNOTATION: consent}}})
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Timestamp = Timestamp::UNIX_EPOCH;

    fn consent(change: Change, generation: i64) -> Option<SetConsent> {
        let objects = ["PersistentVolumeClaim shop/data".to_owned()].into();
        let listed = [(
            "a".to_owned(),
            Listed {
                change,
                objects,
                kept: Vec::new(),
            },
        )]
        .into();
        let text = SetConsent::annotation(2, TIME, listed).unwrap();
        let set = json!({"generation": generation, "annotations": {CONSENT_ANNOTATION: text}});
        SetConsent::read(&serde_json::from_value(set).unwrap())
    }

    #[test]
    fn a_consent_covers_one_change_of_the_clusters_that_it_names() {
        assert_eq!(consent(Change::Pruning, 3), None);
        for (change, fitting) in [
            (Change::Pruning, RemovalCause::PartRemoved),
            (Change::Deselection, RemovalCause::ClusterDeselected),
            (Change::Deletion, RemovalCause::SetDeleted),
        ] {
            let consent = consent(change, 2).unwrap();
            assert_eq!(consent.to_prune("a").is_some(), change == Change::Pruning);
            for cause in [
                RemovalCause::SetDeleted,
                RemovalCause::NamespaceDeleted,
                RemovalCause::ClusterDeselected,
                RemovalCause::WorkReplaced,
                RemovalCause::PartRemoved,
            ] {
                let is_given = consent.to_delete("a", cause, TIME).is_some();
                assert_eq!(is_given, cause == fitting, "{change:?} {cause:?}");
                assert_eq!(consent.to_delete("b", cause, TIME), None);
            }
            let late = consent.to_delete("a", fitting, TIME + LEAVING_TIME);
            assert_eq!(late.is_some(), change == Change::Pruning);
        }
    }

    #[test]
    fn what_was_called_kept_outlasts_the_yes() {
        let object =
            |kind: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}});
        let listed = Listed {
            change: Change::Deletion,
            objects: ["PersistentVolume a".to_owned()].into(),
            kept: vec!["Namespace a".to_owned()],
        };
        let text = SetConsent::annotation(1, TIME, [("a".to_owned(), listed)].into()).unwrap();
        let consent: SetConsent = serde_json::from_str(&text).unwrap();
        for (now, is_covered) in [(TIME, true), (TIME + LEAVING_TIME, false)] {
            let given = consent.to_delete("a", RemovalCause::SetDeleted, now);
            let given = Consent::parse(&given.unwrap().to_string()).unwrap();
            assert_eq!(given.covers(&object("PersistentVolume"), None), is_covered);
            assert!(given.keeps(&object("Namespace")));
            assert!(!given.covers(&object("Namespace"), None));
        }
    }

    #[test]
    fn a_consent_beyond_its_limits_is_refused() {
        let listed = |objects: usize, clusters: usize| {
            let listed = Listed {
                change: Change::Pruning,
                objects: (0..objects).map(|it| it.to_string()).collect(),
                kept: Vec::new(),
            };
            let all = (0..clusters).map(|it| (format!("shop-{it:05}"), listed.clone()));
            SetConsent::annotation(1, TIME, all.collect())
        };
        assert!(listed(MAX_OBJECTS, 9_000).is_ok());
        assert_eq!(listed(MAX_OBJECTS + 1, 1), Err(ConsentTooLarge));
        assert_eq!(listed(1, 20_000), Err(ConsentTooLarge));
    }
}
