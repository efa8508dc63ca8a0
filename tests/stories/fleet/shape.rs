//! The kinds of set: their groups, gates and limits.

use std::time::Duration;

use serde_json::{Value, json};

use super::inputs;
use super::version::{Extra, NAME, Version};

/// A cluster, by the number in its name.
pub(super) type ClusterId = usize;

/// The clusters that a set selects from the start are `c1` to this one.
pub(super) const LAST: ClusterId = 6;
/// The cluster that can join later.
pub(super) const NEWCOMER: ClusterId = 7;

/// The time of a soak gate, unless a case needs another.
pub(super) const SOAK: Duration = Duration::from_secs(2);
/// The short progress deadline.
pub(super) const DEADLINE: Duration = Duration::from_secs(3);

/// The gate after the canary group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate {
    Manual,
    Soak,
}

/// What the user writes instead of leaving it to `muster apply`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandWritten {
    Nothing,
    /// The placement, whose first group is then not mandatory.
    Placement,
    /// Also the set, with a soak gate, as the manual shows it.
    Set,
}

/// A kind of set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    /// The first so many clusters have the label `tier=canary`.
    pub(super) labelled: usize,
    /// Whether that label selects a first group.
    pub(super) has_canary: bool,
    pub(super) gate: Option<Gate>,
    pub(super) max_concurrency: Option<usize>,
    pub(super) max_failures: Option<&'static str>,
    /// Whether the releases between the first and the last have only [`DEADLINE`].
    pub(super) has_deadline: bool,
    /// Whether the manifests have a referenced password, and a value for each cluster.
    pub(super) has_inputs: bool,
    pub(super) hand_written: HandWritten,
    pub(super) extra: Extra,
}

impl Shape {
    pub(super) const CANARY: Self = Self {
        labelled: 1,
        has_canary: true,
        gate: None,
        max_concurrency: None,
        max_failures: None,
        has_deadline: false,
        has_inputs: false,
        hand_written: HandWritten::Nothing,
        extra: Extra::Nothing,
    };
    pub(super) const MANUAL: Self = Self {
        gate: Some(Gate::Manual),
        ..Self::CANARY
    };
    pub(super) const SOAK: Self = Self {
        gate: Some(Gate::Soak),
        ..Self::CANARY
    };
    pub(super) const ONE_GROUP: Self = Self {
        has_canary: false,
        ..Self::CANARY
    };

    pub(super) const fn with(self, extra: Extra) -> Self {
        Self { extra, ..self }
    }

    pub(super) const fn with_inputs(self) -> Self {
        Self {
            has_inputs: true,
            ..self
        }
    }

    pub(super) const fn limited_to(self, clusters: usize) -> Self {
        Self {
            max_concurrency: Some(clusters),
            ..self
        }
    }

    /// Returns the flags of the first `muster apply`.
    pub(super) fn flags(self) -> String {
        let gate = self.gate.map(|gate| match gate {
            Gate::Manual => "--gate manual".to_owned(),
            Gate::Soak => format!("--gate soak={}s", SOAK.as_secs()),
        });
        let clusters = match self.hand_written {
            HandWritten::Nothing if self.has_canary => "-l env=prod --canary tier=canary",
            HandWritten::Nothing => "-l env=prod",
            HandWritten::Placement | HandWritten::Set => "--placement web --strategy per-group",
        };
        let flags = [
            Some(clusters.to_owned()),
            gate,
            (self.max_concurrency).map(|it| format!("--max-concurrency {it}")),
            self.max_failures.map(|it| format!("--max-failures {it}")),
            self.has_inputs.then(|| "--substitute".to_owned()),
        ];
        flags.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    /// Returns the objects in the file of a version.
    pub(super) fn input(self, version: Version) -> Vec<Value> {
        let mut manifests = version.manifests(self.extra);
        manifests.extend(self.has_inputs.then(inputs::manifest));
        if self.hand_written != HandWritten::Set {
            return manifests;
        }
        let soak = format!("{}s", SOAK.as_secs());
        let set = json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet", "metadata": {"name": NAME},
            "spec": {
                "healthCheck": "WellKnown", "onFailure": "Rollback",
                "gates": [{"type": "Soak", "after": "canary", "duration": soak}],
                "placementRefs": [
                    {"name": NAME, "rolloutStrategy": {"type": "ProgressivePerGroup"}}],
                "manifestWorkTemplate": {"workload": {"manifests": manifests}}}});
        vec![set]
    }
}

/// Returns a hand-written placement with a canary group.
pub(super) fn placement() -> Value {
    json!({
        "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"name": NAME},
        "spec": {
            "predicates": [{"requiredClusterSelector": {
                "labelSelector": {"matchLabels": {"env": "prod"}}}}],
            "decisionStrategy": {"groupStrategy": {"decisionGroups": [
                {"groupName": "canary", "groupClusterSelector": {
                    "labelSelector": {"matchLabels": {"tier": "canary"}}}}]}}}})
}
