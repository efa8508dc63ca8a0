//! The inputs of a replica set: works, placements, template and pause.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::ClusterName;
use muster_api::conditions::find;
use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::replicaset::LocalPlacementReference;
use muster_api::rollout::RolloutStrategy;
use muster_contract::annotations::{
    CONSENT_ANNOTATION, HOOK_EVENT_ANNOTATION, MIN_SUCCESS_ANNOTATION, ROLLBACK_ANNOTATION,
    ROLLOUT_STARTED_ANNOTATION, RULES_CHANGED_ANNOTATION, UNDO_TAKEOVER_LABEL,
};
use muster_contract::conditions::notes::DRIFT_REPAIRED;
use muster_contract::consent::{Consent, Scope};
use muster_contract::freeze::{self, Freeze};
use muster_contract::safeguard::Safeguard;
use muster_contract::wanted::ObjectHash;

use super::status::feedback_report::Report;
use super::status::problems::WorkProblem;
use crate::release::{Failure, Mark, Pin, RevisionId};
use crate::rollout::{Group, Groups, MisplacedGate, Strategy, StrategyError, WorkConditions};

/// The fields of a work that its replica set uses.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct WorkFacts {
    /// Value of the placement label.
    pub placement: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// `metadata.resourceVersion` as a number. Higher is newer: Kubernetes guarantees this as of
    /// 1.35, and it has always been true with etcd.
    pub version: Option<u64>,
    /// Canonical hash of the work's spec, or that of the revision that it was rendered from.
    pub spec_hash: [u8; 32],
    /// The [inputs](crate::blueprint::Blueprint::inputs) that it was rendered with.
    pub inputs: u64,
    /// `metadata.labels`.
    pub labels: Arc<BTreeMap<String, String>>,
    /// When the work received its template, by the hub's clock.
    pub started: Option<Timestamp>,
    /// Its release, and the one that its cluster ran before.
    pub mark: Mark,
    /// Whether its agent has reported on this generation.
    pub is_seen: bool,
    /// Whether its spec is that of a rollback.
    pub is_rollback: bool,
    /// Whether it goes back to manifests that its cluster has never run.
    pub has_hook_event: bool,
    /// Whether it lets its agent delete data that has left its spec.
    pub has_consent: bool,
    /// What protects its data, if it was written for a protected set.
    pub safeguard: Option<Safeguard>,
    /// What should, going by its agent's report.
    pub needed_safeguard: Option<Safeguard>,
    /// Whether the agent that has reported last is not muster's.
    pub has_other_agent: bool,
    /// The objects that its agent has reported.
    pub objects: Arc<[ObjectHash]>,
    /// Why its cluster has gone back alone, if it has.
    pub failure: Option<Arc<Failure>>,
    /// The resource version, if the work has no annotations. Used to check that it still has none.
    pub unannotated: Option<Box<str>>,
    /// `metadata.deletionTimestamp` is set.
    pub deleting: bool,
    /// The reason deletion is blocked, if the agent reported one.
    pub waits_for: Option<Box<str>>,
    /// The last drift that its agent has repaired.
    pub last_repair: Option<Box<str>>,
    /// The conditions that drive the rollout.
    pub conditions: WorkConditions,
    /// The work's problem, if any. See `muster_inspect::explain::work_problem`.
    pub problem: Option<Arc<WorkProblem>>,
    /// Feedback values.
    pub report: Report,
}

impl WorkFacts {
    /// Reads what the metadata and the conditions of a work say. `origin` is its revision with its inputs.
    /// The fields that follow from its spec and its objects are empty.
    pub fn read(metadata: ObjectMeta, origin: ([u8; 32], u64), conditions: &[Condition]) -> Self {
        let (labels, annotations) = (metadata.labels, metadata.annotations);
        let (labels, annotations) = (labels.unwrap_or_default(), annotations.unwrap_or_default());
        let generation = metadata.generation.unwrap_or_default();
        let deleting = metadata.deletion_timestamp.is_some();
        let time = |key| annotations.get(key)?.parse::<Timestamp>().ok();
        let placement = labels.get(names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY);
        let consent = annotations.get(CONSENT_ANNOTATION);
        let soak = annotations.get(MIN_SUCCESS_ANNOTATION);
        let deletion = find(conditions, names::WORK_DELETING).filter(|_| deleting);
        Self {
            placement: placement.cloned().unwrap_or_default(),
            generation,
            version: (metadata.resource_version.as_ref()).and_then(|it| it.parse().ok()),
            spec_hash: origin.0,
            inputs: origin.1,
            labels: Arc::new(labels),
            started: time(ROLLOUT_STARTED_ANNOTATION).max(time(RULES_CHANGED_ANNOTATION)),
            mark: Mark::read(&annotations),
            is_seen: (conditions.iter()).any(|it| it.observed_generation == Some(generation)),
            has_hook_event: annotations.contains_key(HOOK_EVENT_ANNOTATION),
            is_rollback: annotations.contains_key(ROLLBACK_ANNOTATION),
            has_consent: (consent.and_then(|it| Consent::parse(it)))
                .is_some_and(|it| it.scope == Scope::Pruning),
            safeguard: Safeguard::read(&annotations),
            needed_safeguard: Safeguard::read(&annotations),
            has_other_agent: false,
            objects: Arc::default(),
            failure: Failure::read(Some(&annotations)).map(Arc::new),
            unannotated: (annotations.is_empty())
                .then(|| metadata.resource_version.unwrap_or_default().into()),
            deleting,
            waits_for: deletion.map(|it| it.message.as_str().into()),
            last_repair: (DRIFT_REPAIRED.find(conditions)).map(|it| it.message.as_str().into()),
            conditions: WorkConditions {
                observed_seconds: soak.and_then(|it| it.parse().ok()).unwrap_or_default(),
                ..WorkConditions::read(conditions)
            },
            problem: None,
            report: Report::default(),
        }
    }

    /// Returns its revision with the release that has brought that.
    pub fn pin(&self) -> Pin {
        Pin {
            revision: RevisionId::of(&self.spec_hash),
            release: self.mark.release,
        }
    }

    /// Returns whether its catch-up label says that it has yet to succeed with its revision.
    pub(super) fn is_late(&self) -> bool {
        let earlier = self.labels.get(names::CATCH_UP_LABEL);
        earlier.is_some_and(|it| it.parse() != Ok(self.pin().revision))
    }

    /// Returns whether this version of the work is older than `other`.
    pub fn is_before(&self, other: &Self) -> bool {
        let versions = self.version.zip(other.version);
        self.generation < other.generation || versions.is_some_and(|(own, other)| own < other)
    }
}

/// A PlacementDecision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// The name.
    pub name: String,
    /// Raw value of the group index label.
    pub group_index: Option<String>,
    /// Name of the group.
    pub group_name: String,
    /// Selected clusters.
    pub clusters: Vec<String>,
}

impl Decision {
    /// Extracts the relevant fields of a PlacementDecision.
    pub fn read(object: &PlacementDecision) -> Self {
        let labels = object.metadata.labels.as_ref();
        let label = |name: &str| labels.and_then(|labels| labels.get(name)).cloned();
        let clusters = object.status.iter().flat_map(|status| &status.decisions);
        Self {
            name: object.metadata.name.clone().unwrap_or_default(),
            group_index: label(names::DECISION_GROUP_INDEX_LABEL),
            group_name: label(names::DECISION_GROUP_NAME_LABEL).unwrap_or_default(),
            clusters: clusters.map(|d| d.cluster_name.clone()).collect(),
        }
    }
}

/// The reason a placement's rollout cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The rollout strategy is invalid.
    #[error("rolloutStrategy.{0}")]
    Strategy(StrategyError),
    /// A gate has no place in the rollout.
    #[error(transparent)]
    Gate(MisplacedGate),
    /// A decision's group index label is missing or not a number.
    #[error(
        "PlacementDecision {decision}: label {}: incorrect group index {index:?}",
        names::DECISION_GROUP_INDEX_LABEL
    )]
    GroupIndex {
        /// Name of the PlacementDecision.
        decision: String,
        /// Value of the label.
        index: String,
    },
}

/// A decision group that the spec of a Placement names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredGroup {
    /// Its name.
    pub name: String,
    /// False if the status says that it has clusters, or is older than the spec.
    pub may_be_empty: bool,
}

impl DeclaredGroup {
    /// Returns the groups of a Placement, in order.
    pub fn read_all(placement: &Placement) -> Vec<Self> {
        let status = || placement.status.iter();
        // OCM's scheduler reports no generation.
        let mut seen = status()
            .flat_map(|it| &it.conditions)
            .map(|it| it.observed_generation);
        let is_stale = seen.any(|it| it.is_some() && it < placement.metadata.generation);
        let strategies = placement.spec.decision_strategy.iter();
        let groups = strategies
            .flat_map(|it| &it.group_strategy)
            .flat_map(|it| &it.decision_groups);
        let read = |name: &String| Self {
            name: name.clone(),
            may_be_empty: !is_stale
                && !(status().flat_map(|it| &it.decision_groups))
                    .any(|it| it.decision_group_name == *name && it.clusters_count > 0),
        };
        groups.map(|it| read(&it.group_name)).collect()
    }
}

/// The clusters that a placement selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementFacts {
    /// `status.numberOfSelectedClusters` of the Placement.
    pub selected: u32,
    /// Number of entries in `status.decisionGroups`.
    pub decision_groups: usize,
    /// Clusters in its PlacementDecisions.
    pub clusters: BTreeSet<ClusterName>,
    /// The clusters by group, or an error for the first invalid group index.
    pub groups: Result<Groups, PlanError>,
    /// False while its decisions may be incomplete, so that it may select further clusters.
    pub is_decided: bool,
    /// The groups in its spec.
    pub declared: Vec<DeclaredGroup>,
    /// The number of clusters that its status gives each group, if a scheduler has written that.
    pub sizes: Option<BTreeMap<String, usize>>,
}

impl Default for PlacementFacts {
    fn default() -> Self {
        Self {
            selected: 0,
            decision_groups: 0,
            clusters: BTreeSet::new(),
            groups: Ok(Groups::new()),
            is_decided: true,
            declared: Vec::new(),
            sizes: None,
        }
    }
}

impl PlacementFacts {
    /// Combines a Placement's status with its decisions.
    pub fn from_decisions<'a>(
        selected: u32,
        decision_groups: usize,
        decisions: impl IntoIterator<Item = &'a Decision>,
    ) -> Self {
        let (mut all, mut groups) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let mut invalid = None;
        for decision in decisions {
            let start = all.len();
            all.extend(decision.clusters.iter().map(ClusterName::from));
            let index = decision.group_index.as_deref().unwrap_or_default();
            if let Ok(index) = index.parse() {
                let name = decision.group_name.clone();
                let group = groups.entry(Group { index, name }).or_default();
                group.extend_from_slice(&all[start..]);
            } else {
                invalid.get_or_insert_with(|| PlanError::GroupIndex {
                    decision: decision.name.clone(),
                    index: index.to_owned(),
                });
            }
        }
        // The lists are nearly sorted, so collecting them is much faster than inserting each name.
        let groups = groups
            .into_iter()
            .map(|(group, clusters)| (group, BTreeSet::from_iter(clusters)));
        Self {
            selected,
            decision_groups,
            clusters: BTreeSet::from_iter(all),
            groups: invalid.map_or_else(|| Ok(groups.collect()), Err),
            is_decided: true,
            declared: Vec::new(),
            sizes: None,
        }
    }

    /// Returns whether a scheduler is moving clusters between named groups. It writes the name of a
    /// decision's group, its clusters and the sizes one after the other.
    pub(super) fn is_half_written(&self) -> bool {
        let sizes = self
            .sizes
            .as_ref()
            .filter(|all| all.values().any(|it| *it > 0));
        let (Some(sizes), Ok(groups)) = (sizes, &self.groups) else {
            return false;
        };
        let mut found = BTreeMap::<_, usize>::new();
        for (group, clusters) in groups {
            *found.entry(&group.name).or_default() += clusters.len();
        }
        let differs = |name| found.get(name).unwrap_or(&0) != sizes.get(name).unwrap_or(&0);
        let mut named = sizes
            .keys()
            .chain(found.keys().copied())
            .filter(|it| !it.is_empty());
        let has_repeats = found.values().sum::<usize>() > self.clusters.len();
        named.any(|it| has_repeats || differs(it))
    }

    /// Returns the groups to use with `strategy`.
    ///
    /// Differs from upstream: a strategy that does not use groups needs no group labels. Upstream
    /// rejects the placement under any strategy.
    ///
    /// # Errors
    ///
    /// Fails if the strategy needs groups and a group index is invalid.
    pub(super) fn groups_for(&self, strategy: &Strategy) -> Result<Groups, PlanError> {
        match &self.groups {
            Ok(groups) => Ok(groups.clone()),
            Err(_) if !strategy.needs_groups() => {
                Ok(Groups::from([(Group::default(), self.clusters.clone())]))
            }
            Err(error) => Err(error.clone()),
        }
    }

    /// Returns the groups that can give no evidence: the decisions have more clusters than the placement
    /// has said, none for a mandatory group although it has not said so, or none for the first group.
    ///
    /// Decisions may lag behind a change that has come with the release, and a scheduler cannot write
    /// the name of a decision's group together with its clusters.
    pub(super) fn unknown_groups(&self, strategy: &Strategy) -> Vec<String> {
        let mut declared = self.declared.iter().map(|it| &it.name);
        let first = match strategy.mandatory_names().next() {
            Some(_) => declared.find(|name| strategy.mandatory_names().any(|it| it == *name)),
            None => declared.next().filter(|_| strategy.needs_groups()),
        };
        let is_unknown = |name: &&String| {
            let own = self
                .groups
                .iter()
                .flatten()
                .filter(|(it, _)| it.name == **name);
            match own.map(|(_, clusters)| clusters.len()).sum::<usize>() {
                0 if first == Some(*name) => true,
                0 => !(self.declared.iter()).any(|it| it.name == **name && it.may_be_empty),
                size => (self.sizes.iter()).any(|all| size > all.get(*name).copied().unwrap_or(0)),
            }
        };
        let decided = self
            .groups
            .iter()
            .flatten()
            .filter(|(it, clusters)| !it.name.is_empty() && !clusters.is_empty());
        let names: BTreeSet<_> = (strategy.mandatory_names().chain(first))
            .chain(decided.map(|(it, _)| &it.name))
            .collect();
        names.into_iter().filter(is_unknown).cloned().collect()
    }

    /// Returns `groups` with a place for each of these that has no clusters. A scheduler leaves such
    /// a group out and numbers the next one in its stead, which would pass its gates.
    pub(super) fn with_empty_groups(&self, groups: Groups, unknown: &[String]) -> Groups {
        let declared = || self.declared.iter().map(|it| &it.name);
        let undeclared = unknown
            .iter()
            .filter(|name| !declared().any(|it| it == *name));
        let order: Vec<_> = undeclared.chain(declared()).collect();
        let place = |name: &String| order.iter().position(|it| *it == name);
        let mut missing: Vec<_> = (order.iter().enumerate().rev())
            .filter(|(_, name)| !groups.keys().any(|it| it.name == ***name))
            .collect();
        let (mut all, mut shift, mut next) = (Groups::new(), 0_i32, 0_i32);
        let mut groups = groups.into_iter().peekable();
        loop {
            let own = groups.peek().and_then(|(it, _)| place(&it.name));
            if let Some((_, name)) = missing.pop_if(|(at, _)| own.is_none_or(|own| *at < own)) {
                let (index, name) = (next, (*name).clone());
                all.insert(Group { index, name }, BTreeSet::new());
                (shift, next) = (shift + 1, next.saturating_add(1));
            } else if let Some((Group { index, name }, clusters)) = groups.next() {
                let index = index.saturating_add(shift);
                all.insert(Group { index, name }, clusters);
                next = index.saturating_add(1);
            } else {
                return all;
            }
        }
    }
}

/// A placement that a set refers to.
#[derive(Debug, Clone, PartialEq)]
pub struct PlacementRef {
    /// The name.
    pub name: String,
    /// The parsed rollout strategy.
    pub strategy: Result<Strategy, StrategyError>,
    /// What is valid of it, if it is invalid.
    pub salvaged: Option<Strategy>,
}

impl PlacementRef {
    /// Parses a set's references in order, keeping only the first for each placement.
    pub fn read_all(references: &[LocalPlacementReference]) -> Vec<Self> {
        Self::read_with(references, Strategy::read)
    }

    /// Like [`Self::read_all`], with another parser for the strategies.
    pub fn read_with(
        references: &[LocalPlacementReference],
        read: fn(&RolloutStrategy) -> Result<Strategy, StrategyError>,
    ) -> Vec<Self> {
        let mut placements: Vec<Self> = Vec::new();
        for reference in references {
            if placements.iter().all(|known| known.name != reference.name) {
                let written = &reference.rollout_strategy;
                let strategy = read(written);
                placements.push(Self {
                    name: reference.name.clone(),
                    salvaged: strategy.is_err().then(|| Strategy::salvage(written)),
                    strategy,
                });
            }
        }
        placements
    }
}

/// The desired state of a set's works.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    /// `metadata.generation` of the replica set.
    pub generation: i64,
    /// Canonical hash of the template.
    pub spec_hash: [u8; 32],
    /// Labels of the replica set, which its works carry too.
    pub labels: BTreeMap<String, String>,
    /// The referenced placements, in order and without duplicates.
    pub placements: Vec<PlacementRef>,
}

/// The [inputs](crate::blueprint::Blueprint::inputs) that current works have been rendered with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inputs {
    /// Those of the clusters that are not listed.
    pub default: u64,
    /// Empty unless the template uses values of clusters.
    pub by_cluster: HashMap<ClusterName, u64>,
    /// Whether they cannot be known, so that only the revision of a work counts.
    pub are_unknown: bool,
}

impl Inputs {
    /// Returns whether a cluster's work is what the template would give it now. One whose takeover is
    /// undone is not, so a retry writes it again, in its turn and with a new deadline.
    pub(super) fn is_current(&self, template: &Template, cluster: &str, work: &WorkFacts) -> bool {
        work.spec_hash == template.spec_hash
            && !work.labels.contains_key(UNDO_TAKEOVER_LABEL)
            && self.fits(cluster, work)
    }

    /// Returns whether a work of the template was rendered with those of its cluster.
    pub(super) fn fits(&self, cluster: &str, work: &WorkFacts) -> bool {
        self.are_unknown || work.inputs == *self.by_cluster.get(cluster).unwrap_or(&self.default)
    }
}

/// The scope in which writes are paused. Status is still updated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pause {
    /// The whole set is paused.
    pub all: bool,
    /// The clusters that are frozen, or [`freeze::ALL`].
    pub frozen: BTreeSet<ClusterName>,
    /// Individually paused clusters.
    pub clusters: BTreeSet<ClusterName>,
}

/// Returns whether the annotations pause a replica set or cluster.
pub fn is_paused(annotations: Option<&BTreeMap<String, String>>) -> bool {
    let value = annotations.and_then(|all| all.get(names::PAUSED_ANNOTATION));
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

impl Pause {
    /// Reads the pauses of a replica set, and its freeze, which pauses too.
    pub fn with_freeze(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let mut pause = Self::read(annotations);
        pause
            .frozen
            .extend(Freeze::read(annotations).0.into_keys().map(Into::into));
        pause.clusters.extend(pause.frozen.iter().cloned());
        pause.all |= pause.clusters.remove(freeze::ALL) && pause.frozen.contains(freeze::ALL);
        pause
    }

    /// Returns whether a cluster counts as paused. A pause of the whole set keeps nothing from one that
    /// is not behind.
    pub fn affects(&self, cluster: &str, is_behind: bool) -> bool {
        self.clusters.contains(cluster) || self.all && is_behind
    }

    /// Returns the annotation that pauses the whole set.
    pub fn annotation(&self) -> &'static str {
        if self.frozen.contains(freeze::ALL) {
            freeze::FROZEN_ANNOTATION
        } else {
            names::PAUSED_ANNOTATION
        }
    }

    /// Reads the pause annotations of a replica set.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let clusters = annotations.and_then(|all| all.get(names::PAUSED_CLUSTERS_ANNOTATION));
        let clusters = clusters.map(String::as_str).unwrap_or_default();
        Self {
            all: is_paused(annotations),
            frozen: BTreeSet::new(),
            clusters: clusters
                .split(',')
                .map(str::trim)
                .filter(|cluster| !cluster.is_empty())
                .map(Into::into)
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_is_parsed_from_annotations() {
        let read = |all: &[(&str, &str)]| {
            let all = all
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()));
            Pause::read(Some(&all.collect()))
        };
        assert_eq!(Pause::read(None), Pause::default());
        assert!(read(&[(names::PAUSED_ANNOTATION, "true")]).all);
        assert!(read(&[(names::PAUSED_ANNOTATION, "True")]).all);
        for other in ["", "yes", "false", "1"] {
            assert!(!read(&[(names::PAUSED_ANNOTATION, other)]).all, "{other}");
        }
        let clusters = read(&[(names::PAUSED_CLUSTERS_ANNOTATION, " c2,, c1 ,")]).clusters;
        assert_eq!(Vec::from_iter(clusters), ["c1", "c2"]);
    }
}
