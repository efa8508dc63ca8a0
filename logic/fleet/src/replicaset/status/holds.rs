//! Since when a set and its clusters are held up.
//!
//! The annotations that pause have no time, so the hub records when it has first seen each pause.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::conditions::{self, FALSE};
use muster_api::constants as names;
use muster_api::replicaset::{ManifestWorkReplicaSetStatus, WaitsFor};
use muster_contract::freeze::{ALL, Freeze};
use serde_json::json;

use super::progress::pending_removal;
use crate::replicaset::ReplicaSet;
use crate::replicaset::inputs::is_paused;

/// Annotation on a set: since when each of its clusters is paused or frozen, as JSON. The hub writes it.
pub const HELD_SINCE_ANNOTATION: &str = "muster.dev/held-since";
/// An entry has less than 100 bytes, so these take less than a tenth of the room for annotations.
const MAX_CLUSTERS: usize = 200;

/// When the pause or the freeze of each cluster has begun, by the hub's clock. [`ALL`] is the whole set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holds(BTreeMap<String, Timestamp>);

impl Holds {
    /// Reads a set's annotation. An invalid one counts as absent.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|all| all.get(HELD_SINCE_ANNOTATION));
        let read = text.and_then(|text| serde_json::from_str(text).ok());
        Self(read.unwrap_or_default())
    }

    /// Returns the value of the annotation, or `None` if there should be none.
    pub fn annotation(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| json!(self.0).to_string())
    }

    /// Returns the holds that the set has now. Those that go on keep their times.
    #[must_use]
    pub fn renewed(&self, set: &ReplicaSet, now: Timestamp) -> Self {
        let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
        let pause = &set.pause;
        let clusters = (pause.clusters.iter())
            .filter(|it| pause.frozen.contains(*it) || set.is_selected(it.as_str()))
            .take(MAX_CLUSTERS)
            .map(ToString::to_string);
        let all = clusters
            .chain(pause.all.then(|| ALL.to_owned()))
            .map(|key| {
                let since = self.0.get(&key).copied().unwrap_or(now);
                (key, since)
            });
        Self(all.collect())
    }

    /// Returns since when the whole set is paused or frozen.
    pub fn of_all(&self) -> Option<Timestamp> {
        self.0.get(ALL).copied()
    }

    /// Returns whether a cluster has a pause of its own.
    pub fn names(&self, cluster: &str) -> bool {
        self.0.contains_key(cluster)
    }

    /// Returns since when a cluster is paused. A pause of the whole set counts only while the cluster
    /// lacks a release, which it does since `behind`.
    pub fn of_cluster(&self, cluster: &str, behind: Option<Timestamp>) -> Option<Timestamp> {
        let own = self.0.get(cluster).copied();
        own.or_else(|| self.of_all().map(|it| it.max(behind.unwrap_or(it))))
    }
}

/// Returns since when a removal, an approval, a freeze, a pause or the lack of clusters holds a set up.
pub fn held_since(
    annotations: Option<&BTreeMap<String, String>>,
    status: &ManifestWorkReplicaSetStatus,
) -> Option<Timestamp> {
    if let Some(removal) = pending_removal(status) {
        return Some(removal.last_transition_time.0);
    }
    if status.waits_for == Some(WaitsFor::Approval) {
        return Some(status.rollout.as_ref()?.gate.as_ref()?.since.0);
    }
    let (holds, frozen) = (Holds::read(annotations), Freeze::read(annotations).0);
    if !frozen.is_empty() {
        return frozen
            .keys()
            .filter_map(|it| holds.0.get(it))
            .min()
            .copied();
    }
    if is_paused(annotations) {
        return holds.of_all();
    }
    if status.waits_for == Some(WaitsFor::Pause) {
        return holds.0.into_values().min();
    }
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED;
    let verified = conditions::find(&status.conditions, kind)?;
    (verified.status == FALSE && verified.reason != names::REASON_NOT_AS_EXPECTED)
        .then_some(verified.last_transition_time.0)
}
