//! `status.blockers` of a ManifestWorkReplicaSet: what its message says, as fields.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::schema;

/// The most clusters that a blocker names beside the first. An entry has at most 110 bytes.
const MAX_OTHERS: usize = 200;
/// The most clusters after those that it knows by their fingerprints.
const MAX_FINGERPRINTS: usize = 10_000;

/// Returns 48 bits of a hash of a cluster's name, in Base64.
fn fingerprint(cluster: &str) -> [u8; 8] {
    let hash = SipHasher13::new().hash(cluster.as_bytes()).to_le_bytes();
    let mut text = [0; 8];
    // Six bytes always fit.
    let _ = STANDARD.encode_slice(&hash[..6], &mut text);
    text
}

/// A further cluster that a blocker affects.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedCluster {
    /// Its name.
    pub name: String,

    /// When it began there, where the hub knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::date_time")]
    pub since: Option<Time>,
}

/// Something that holds a set up.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Blocker {
    /// The kind of blocker, such as AgentOffline or WriteRefused. Later releases may add others.
    // An enumeration in the schema would make an older CRD refuse the whole status.
    #[schemars(with = "String")]
    pub reason: BlockerReason,

    /// The first cluster that it affects, or the placement that causes it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,

    /// The next clusters that it affects, up to 200.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
    pub others: Vec<BlockedCluster>,

    /// The clusters after those in `others`, up to 10,000, as sorted hashes of their names. For muster's commands.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub fingerprints: String,

    /// The number of clusters or works that it affects, where the hub counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,

    /// When it began, where the hub knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::date_time")]
    pub since: Option<Time>,

    /// A human-readable description.
    #[serde(default)]
    pub message: String,
}

impl Blocker {
    /// Creates a blocker of the whole set.
    pub fn new(reason: BlockerReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            name: String::new(),
            others: Vec::new(),
            fingerprints: String::new(),
            count: None,
            since: None,
            message: message.into(),
        }
    }

    /// Names the first cluster, or the placement.
    #[must_use]
    pub fn with_name(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    /// Adds the further clusters, each with its start. Leaves out the first.
    #[must_use]
    pub fn with_others<'a>(
        mut self,
        clusters: impl Iterator<Item = (&'a str, Option<Time>)>,
    ) -> Self {
        let mut rest = clusters.filter(|it| it.0 != self.name);
        let others = rest.by_ref().take(MAX_OTHERS);
        let others = others.map(|(name, since)| BlockedCluster {
            name: name.to_owned(),
            since,
        });
        self.others = others.collect();
        let rest = rest.take(MAX_FINGERPRINTS);
        let mut all: Vec<_> = rest.map(|it| fingerprint(it.0)).collect();
        all.sort_unstable_by_key(|it| u64::from_be_bytes(*it));
        self.fingerprints = String::from_utf8_lossy(all.as_flattened()).into_owned();
        self
    }

    /// Returns the entry of a cluster that it lists by name.
    fn listed(&self, cluster: &str) -> Option<&Option<Time>> {
        let others = self.others.iter().map(|it| (&it.name, &it.since));
        let mut all = std::iter::once((&self.name, &self.since)).chain(others);
        all.find(|it| it.0 == cluster).map(|it| it.1)
    }

    /// Returns whether it affects this cluster.
    pub fn names(&self, cluster: &str) -> bool {
        let (all, _) = self.fingerprints.as_bytes().as_chunks();
        !all.is_empty() && all.binary_search(&fingerprint(cluster)).is_ok()
            || self.listed(cluster).is_some()
    }

    /// Returns when it began in a cluster, if it says so.
    pub fn since_in(&self, cluster: &str) -> Option<Timestamp> {
        self.listed(cluster)?.as_ref().map(|it| it.0)
    }

    /// Counts the clusters or works.
    #[must_use]
    pub fn with_count(mut self, count: usize) -> Self {
        self.count = Some(count.try_into().unwrap_or(u32::MAX));
        self
    }
}

string_enum! {
    /// The kind of a [`Blocker`].
    #[non_exhaustive]
    pub enum BlockerReason {
        /// Agents are offline. The named one has been offline longest.
        AgentOffline = "AgentOffline",
        /// The hub's API server has refused works.
        WriteRefused = "WriteRefused",
        /// The template cannot be rendered for the named cluster.
        NotRendered = "NotRendered",
        /// The works of some clusters were rendered with earlier values or rules.
        WorksOutdated = "WorksOutdated",
        /// The hub's store has no room for the works of clusters that the set has gained.
        NoRoom = "NoRoom",
        /// No ManagedClusterSetBinding admits the set to some clusters.
        NotBound = "NotBound",
        /// Some clusters that have the set are suspended.
        Suspended = "Suspended",
        /// The strategy or the groups of the named placement are invalid.
        InvalidPlacement = "InvalidPlacement",
        /// Unwanted works stay until the named placement has decisions.
        NoDecisions = "NoDecisions",
        /// The rollout waits for a gate, another set or a deferred cluster.
        RolloutWaiting = "RolloutWaiting",
        /// The hub has been away during the rollout, so deadlines count again from its return.
        DeadlinesExtended = "DeadlinesExtended",
        /// The deletion of the set waits for works.
        DeletionWaiting = "DeletionWaiting",
        /// The hub cannot store revisions.
        RevisionsNotKept = "RevisionsNotKept",
    }
}

impl BlockerReason {
    /// Returns the blocker that has this reason.
    pub fn find_in<'a>(&self, blockers: &'a [Blocker]) -> Option<&'a Blocker> {
        blockers.iter().find(|it| it.reason == *self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocker_knows_each_of_ten_thousand_clusters_and_no_other() {
        let all: Vec<_> = (0..20_000).map(|it| format!("edge-{it}")).collect();
        let affected = all.iter().step_by(2).map(|it| (it.as_str(), None));
        let blocker = Blocker::new(BlockerReason::AgentOffline, "");
        let blocker = blocker.with_name("edge-0").with_others(affected);
        let text = serde_json::to_string(&blocker).unwrap();
        assert!(text.len() < 90_000);
        let read: Blocker = serde_json::from_str(&text).unwrap();
        for (number, name) in all.iter().enumerate() {
            assert_eq!(read.names(name), number % 2 == 0, "{name}");
        }
    }
}
