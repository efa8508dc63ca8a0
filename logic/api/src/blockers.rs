//! `status.blockers` of a ManifestWorkReplicaSet: what its message says, as fields.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// The most clusters that a blocker names beside the first. An entry has at most 110 bytes.
pub const MAX_OTHERS: usize = 200;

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

    /// Names the further clusters that fit, each with its start. Leaves out the first.
    #[must_use]
    pub fn with_others<'a>(
        mut self,
        clusters: impl Iterator<Item = (&'a str, Option<Time>)>,
    ) -> Self {
        let others = clusters.filter(|it| it.0 != self.name).take(MAX_OTHERS);
        let others = others.map(|(name, since)| BlockedCluster {
            name: name.to_owned(),
            since,
        });
        self.others = others.collect();
        self
    }

    /// Returns the clusters that it names, each with its start.
    pub fn clusters(&self) -> impl Iterator<Item = (&str, Option<&Time>)> {
        let others = self.others.iter();
        let others = others.map(|it| (it.name.as_str(), it.since.as_ref()));
        std::iter::once((self.name.as_str(), self.since.as_ref())).chain(others)
    }

    /// Returns whether it names this cluster.
    pub fn names(&self, cluster: &str) -> bool {
        self.clusters().any(|it| it.0 == cluster)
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
