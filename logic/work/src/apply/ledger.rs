//! What a work must remember across restarts, as an annotation of its `AppliedManifestWork`.
//!
//! Most works have nothing to remember, and so no annotation.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use super::hash::Digest;
use super::runs::Ended;
use crate::data_kinds::DataKinds;
use crate::executor::Rights;
use crate::keys::Claims;
use crate::plan::goal::SeenKey;
use crate::plan::release::Release;

/// Annotation on a record: what the agent must remember about its work across restarts.
pub const LEDGER_ANNOTATION: &str = "muster.dev/ledger";

/// What a work remembers. Each map is keyed by the digest of an object's key, which bounds its size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// The Jobs and hook Pods that have finished.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub runs: BTreeMap<Digest, Ended>,
    /// The manifest last applied to each object that has a `Complete` rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub completable: BTreeMap<Digest, Digest>,
    /// The fingerprint of each object that the server has stored differently from its manifest.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub normalized: BTreeMap<Digest, Digest>,
    /// The Secrets whose values are not those of their manifests, each with [a request](SeenKey::request).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub superseded: BTreeMap<Digest, Digest>,
    /// The other Secrets that may be keys, each with such a request and with the version of the work whose
    /// manifest had their values. Neither says anything about a value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub matched: BTreeMap<Digest, (Digest, Digest)>,
    /// The [claims](SeenKey::claims) of the Secrets in those two maps.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<Digest, Claims>,
    /// For each Secret, the [breaks](crate::lineage::Lineage::breaks) before it last matched its manifest.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub breaks: BTreeMap<Digest, u32>,
    /// The current release of a work with hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<Release>,
    /// The work's executor, for a removal that no longer has the work.
    #[serde(skip_serializing_if = "Rights::is_agent")]
    pub rights: Rights,
    /// The hub's kinds of data, for a removal that no longer has the work.
    #[serde(skip_serializing_if = "DataKinds::is_empty")]
    pub kinds: DataKinds,
}

impl Ledger {
    /// Reads an annotation. A malformed one is empty.
    pub fn parse(annotation: &str) -> Self {
        serde_json::from_str(annotation).unwrap_or_default()
    }

    /// Returns the annotation, or `None` if there is nothing to remember.
    pub fn annotation(&self) -> Option<String> {
        let text = serde_json::to_string(self).ok();
        text.filter(|text| text != "{}")
    }

    /// Adds what another ledger knows of objects, and this one does not.
    pub fn absorb(&mut self, mut other: Self) {
        other.runs.append(&mut self.runs);
        other.completable.append(&mut self.completable);
        (self.runs, self.completable) = (other.runs, other.completable);
    }

    /// Notes what an agent has seen of a Secret while its work had this `version`.
    pub fn note_key(&mut self, id: Digest, seen: Option<&SeenKey>, version: Digest) {
        self.superseded.remove(&id);
        self.matched.remove(&id);
        self.claims.remove(&id);
        let claims = seen.map(|it| &it.claims).filter(|it| !it.is_empty());
        (self.claims).extend(claims.map(|it| (id.clone(), it.clone())));
        match seen {
            Some(seen) if seen.is_superseded => {
                self.superseded.insert(id, seen.request.clone());
            }
            Some(seen) => {
                self.matched.insert(id, (seen.request.clone(), version));
            }
            None => {}
        }
    }

    /// Returns what is known of a Secret, unless the manifest in this `version` of its work is known to
    /// have its values.
    pub fn doubtful_key(&self, id: &Digest, version: &Digest) -> Option<SeenKey> {
        let outdated = self.matched.get(id).filter(|it| it.1 != *version);
        let request = self.superseded.get(id).or(outdated.map(|it| &it.0))?;
        Some(SeenKey {
            request: request.clone(),
            is_superseded: true,
            claims: self.claims.get(id).cloned().unwrap_or_default(),
            copy: None,
        })
    }

    /// Forgets all objects but these.
    pub fn retain<'a>(&mut self, keys: impl Iterator<Item = &'a str>) {
        if self.runs.is_empty()
            && self.completable.is_empty()
            && self.normalized.is_empty()
            && self.superseded.is_empty()
            && self.matched.is_empty()
        {
            return;
        }
        let keys: HashSet<_> = keys.map(|key| Digest::of(&key)).collect();
        self.runs.retain(|key, _| keys.contains(key));
        self.completable.retain(|key, _| keys.contains(key));
        self.normalized.retain(|key, _| keys.contains(key));
        self.superseded.retain(|key, _| keys.contains(key));
        self.matched.retain(|key, _| keys.contains(key));
        self.claims.retain(|key, _| keys.contains(key));
        self.breaks.retain(|key, _| keys.contains(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ledger_survives_its_annotation_and_an_empty_one_has_none() {
        let mut ledger = Ledger::default();
        for key in ["a", "b"] {
            ledger.normalized.insert(Digest::of(&key), Digest::of(&1));
        }
        assert_eq!(Ledger::parse(&ledger.annotation().unwrap()), ledger);
        ledger.retain(["b"].into_iter());
        assert!(ledger.normalized.keys().eq([&Digest::of(&"b")]));
        ledger.retain([].into_iter());
        assert_eq!(ledger.annotation(), None);
        assert_eq!(Ledger::parse("[1"), ledger);
    }

    #[test]
    fn a_manifest_is_trusted_with_a_key_only_in_the_version_that_matched() {
        let (id, mut ledger) = (Digest::of(&"db"), Ledger::default());
        for (is_superseded, expected) in [(true, [true, true]), (false, [false, true])] {
            let seen = SeenKey {
                request: Digest::of(&"requested"),
                claims: Claims::default(),
                is_superseded,
                copy: None,
            };
            ledger.note_key(id.clone(), Some(&seen), Digest::of(&1));
            let stored = Ledger::parse(&ledger.annotation().unwrap());
            let doubts = [1, 2].map(|it| stored.doubtful_key(&id, &Digest::of(&it)).is_some());
            assert_eq!(doubts, expected);
        }
        ledger.retain([].into_iter());
        assert_eq!(ledger.annotation(), None);
    }
}
