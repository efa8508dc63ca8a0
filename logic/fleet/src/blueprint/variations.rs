//! What belongs to a revision besides its template.

use std::collections::BTreeMap;

use muster_api::set_options::{Override, SecretRef};
use muster_api::work::UpdateStrategy;
use muster_contract::hash::value_hash;
use serde::{Deserialize, Serialize};

/// What belongs to a revision besides its template.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Variations {
    /// Whether variables are replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub substitute: bool,
    /// Patches by cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// The strategy of the manifests that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_strategy: Option<UpdateStrategy>,
    /// The names of the parts. Each stands for its content, which cannot change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<String>,
    /// The Secrets whose data goes into manifests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secret_refs: Vec<SecretRef>,
    /// For each of those Secrets, the name of the snapshot with its value, once there is one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_snapshots: BTreeMap<String, String>,
    /// When the pods were last restarted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted_at: Option<String>,
}

impl Variations {
    /// Returns whether each referenced Secret has a snapshot. Until then, this is no revision.
    pub fn is_pinned(&self) -> bool {
        let mut references = self.secret_refs.iter();
        references.all(|it| self.secret_snapshots.contains_key(&it.name))
    }

    /// Returns the hash of a revision. Without variations, it is that of its template.
    pub fn revision_hash(&self, template: [u8; 32]) -> [u8; 32] {
        if *self == Self::default() {
            template
        } else {
            value_hash(&(template, self))
        }
    }

    /// Returns the hash of what a user has written: the revision without the hub's snapshots.
    pub fn written_hash(&self, template: [u8; 32]) -> [u8; 32] {
        let secret_snapshots = BTreeMap::new();
        Self {
            secret_snapshots,
            ..self.clone()
        }
        .revision_hash(template)
    }

    /// Returns the hash of a revision without its restart and its snapshots.
    pub fn manifests_hash(&self, template: [u8; 32]) -> [u8; 32] {
        Self {
            restarted_at: None,
            ..self.clone()
        }
        .written_hash(template)
    }

    /// Returns whether clusters may get different specs.
    pub const fn varies(&self) -> bool {
        self.substitute || !self.overrides.is_empty()
    }

    /// Returns what can change without a change of the manifests.
    pub fn freshness(&self) -> Freshness {
        Freshness {
            snapshots: self.secret_snapshots.clone(),
            restarted_at: self.restarted_at.clone(),
        }
    }
}

/// The restart of a revision, and its values of Secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Freshness {
    pub(super) snapshots: BTreeMap<String, String>,
    /// When its pods were restarted.
    pub restarted_at: Option<String>,
}

impl Freshness {
    /// Returns the names of its Secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.snapshots.keys()
    }

    /// Returns it with the snapshots of further Secrets.
    #[must_use]
    pub fn with_snapshots(mut self, further: impl Iterator<Item = (String, String)>) -> Self {
        self.snapshots.extend(further);
        self
    }

    /// Returns the Secrets that have other values than in an `earlier` one.
    pub fn changed_secrets<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a str> {
        let all = self.snapshots.iter();
        all.filter(|(secret, own)| earlier.snapshots.get(*secret) != Some(own))
            .map(|it| it.0.as_str())
    }

    /// Returns it with the restart and the values of a `newer` one, if those differ. The Secrets whose
    /// names start with `shipped` belong to the manifests, and keep their values.
    pub fn renewed(&self, newer: &Self, shipped: &str) -> Option<Self> {
        let mut next = self.clone();
        let referenced = next.snapshots.iter_mut();
        for (secret, snapshot) in referenced.filter(|it| !it.0.starts_with(shipped)) {
            *snapshot = newer.snapshots.get(secret).unwrap_or(snapshot).clone();
        }
        next.restarted_at = newer.restarted_at.clone().or(next.restarted_at);
        (next != *self).then_some(next)
    }
}
