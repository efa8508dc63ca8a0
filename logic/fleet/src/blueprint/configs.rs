//! Restarts the pods whose ConfigMaps or Secrets change, so that the canary tests the change.
//!
//! The pod template gets a digest of the configuration that it uses. A workload has none while its
//! configuration is the one with which it came to the set, so a takeover restarts no pod.

use std::collections::{BTreeMap, BTreeSet};

use muster_contract::hash::value_hash;
use muster_work::keys::configs_of;
use muster_work::protection::has_kept_values;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::patch::Patch;
use super::restart::is_restartable;
use super::secrets::is_target;
use super::stamp::short;
use super::values::ClusterValues;
use super::variables::{self, Source};
use super::variations::Variations;

/// Annotation on a workload, a ConfigMap or a Secret: with `"false"`, a change of that configuration
/// restarts no pod.
pub const RESTART_ON_CHANGE_ANNOTATION: &str = "muster.dev/restart-on-change";
/// Annotation on a pod template: a digest of the set's ConfigMaps and Secrets that the pods use.
pub const CONFIG_DIGEST_ANNOTATION: &str = "muster.dev/config-digest";

/// Stands for a configuration that is not known, and so differs from every other.
const UNKNOWN: u32 = 0;
/// The most workloads that a record remembers although its release lacks them. Each takes 22 bytes.
const MAX_FORMER: usize = 100;

fn digest(value: &impl Serialize) -> u32 {
    u32::try_from(short(&value_hash(value)) >> u32::BITS).map_or(1, |it| it.max(1))
}

/// The digest of each workload's configuration, by a digest of the workload's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigDigests(BTreeMap<String, u32>);

impl ConfigDigests {
    /// Returns the digests with which these workloads have come, given those of the earlier ones.
    /// Those stay known, because clusters may still run them or go back to them.
    #[must_use]
    pub fn continuing(&self, first: Option<&Self>) -> Self {
        let kept = |(key, own): (&String, &u32)| {
            let known = first.map_or(UNKNOWN, |it| *it.0.get(key).unwrap_or(own));
            (key.clone(), known)
        };
        let earlier = first.into_iter().flat_map(|it| it.0.clone());
        let former = earlier.filter(|it| !self.0.contains_key(&it.0));
        let own = self.0.iter().map(kept);
        Self(own.chain(former.take(MAX_FORMER)).collect())
    }
}

/// What a set knows of the past of its workloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstConfigs {
    /// `None` if they are unknown.
    pub digests: Option<ConfigDigests>,
    /// Keeps a reader of a workload from testing guesses of its Secrets.
    pub salt: String,
}

/// A workload that uses configuration of its set.
#[derive(Debug)]
struct User {
    /// Its part, and its position in that.
    place: (usize, usize),
    key: String,
    /// The overrides that change the configuration in some clusters.
    patches: Vec<usize>,
    /// The values of clusters in it.
    sources: BTreeSet<Source>,
}

impl User {
    /// Returns whether its digest differs from cluster to cluster.
    fn varies(&self) -> bool {
        !self.patches.is_empty() || !self.sources.is_empty()
    }
}

/// The workloads of a revision that use its ConfigMaps and Secrets.
#[derive(Debug, Default)]
pub(super) struct Configs {
    users: Vec<User>,
    pub(super) digests: ConfigDigests,
}

fn text<'a>(manifest: &'a Value, field: &str) -> &'a str {
    manifest["metadata"][field].as_str().unwrap_or_default()
}

fn takes_part(manifest: &Value) -> bool {
    manifest["metadata"]["annotations"][RESTART_ON_CHANGE_ANNOTATION] != "false"
}

impl Configs {
    /// `works` has the manifests of each work.
    pub(super) fn of(works: &[Vec<Value>], variations: &Variations, patches: &[Patch]) -> Self {
        let all = works.iter().enumerate().flat_map(|(part, manifests)| {
            let placed = manifests.iter().enumerate();
            placed.map(move |(ordinal, it)| ((part, ordinal), it))
        });
        let all = all.filter(|it| takes_part(it.1));
        let sources = all
            .clone()
            .filter(|it| it.1["apiVersion"] == "v1" && !has_kept_values(it.1));
        let by_name = sources.map(|(place, it)| {
            let kind = it["kind"].as_str().unwrap_or_default();
            ((text(it, "namespace"), kind, text(it, "name")), (place, it))
        });
        let (by_name, mut found): (BTreeMap<_, _>, _) = (by_name.collect(), Self::default());
        for (place, workload) in all.filter(|it| is_restartable(it.1)) {
            let namespace = text(workload, "namespace");
            let named = configs_of(&workload["spec"]["template"]["spec"]).into_iter();
            let configs = named.filter_map(|(kind, name)| by_name.get(&(namespace, kind, name)));
            let name = (&workload["kind"], namespace, text(workload, "name"));
            let mut user = User {
                place,
                key: format!("{:x}", digest(&name)),
                patches: Vec::new(),
                sources: BTreeSet::new(),
            };
            let mut content = Vec::new();
            for (at, config) in configs {
                let values = ["data", "stringData", "binaryData"].map(|it| &config[it]);
                let mut texts: Vec<Value> = values.into_iter().cloned().collect();
                let references = variations.secret_refs.iter();
                for it in references.filter(|it| is_target(&it.target, config)) {
                    let snapshot = variations.secret_snapshots.get(&it.name);
                    texts.push(snapshot.unwrap_or(&it.name).as_str().into());
                    texts.extend(it.variables.values().map(|it| it.as_str().into()));
                }
                for (index, patch) in patches.iter().enumerate() {
                    if patch.target == Some(*at) {
                        texts.push(patch.body.clone());
                        (user.patches).extend((!patch.selector.is_empty()).then_some(index));
                    }
                }
                if variations.substitute {
                    // Compiling the blueprint has checked them.
                    let _ = variables::collect(texts.clone().into(), &mut user.sources);
                }
                content.push(texts);
            }
            if !content.is_empty() {
                found.digests.0.insert(user.key.clone(), digest(&content));
                found.users.push(user);
            }
        }
        found
    }

    /// Returns the positions of the workloads in a part whose digests differ from cluster to cluster.
    pub(super) fn varying(&self, part: usize) -> impl Iterator<Item = usize> {
        let own = self.users.iter().filter(move |it| it.place.0 == part);
        own.filter(|it| it.varies()).map(|it| it.place.1)
    }

    /// Gives the workloads in the spec of a part their digests.
    pub(super) fn stamp(
        &self,
        spec: &mut Value,
        part: usize,
        first: &FirstConfigs,
        (cluster, patches): (&ClusterValues, &[Patch]),
    ) {
        for user in self.users.iter().filter(|it| it.place.0 == part) {
            let own = self.digests.0.get(&user.key);
            let came_with = first.digests.as_ref().and_then(|it| it.0.get(&user.key));
            if !user.varies() && came_with.is_none_or(|it| Some(it) == own) {
                continue;
            }
            let selected = user.patches.iter();
            let selected = selected.map(|it| patches[*it].selector.matches(&cluster.labels));
            let values = user.sources.iter().map(|it| it.value(cluster));
            let all = (
                &first.salt,
                own,
                selected.collect::<Vec<_>>(),
                values.collect::<Vec<_>>(),
            );
            let workload = &mut spec["workload"]["manifests"][user.place.1];
            if is_restartable(workload) {
                let annotations = &mut workload["spec"]["template"]["metadata"]["annotations"];
                if annotations.is_null() || annotations.is_object() {
                    annotations[CONFIG_DIGEST_ANNOTATION] = format!("{:08x}", digest(&all)).into();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_keeps_its_first_digest_across_a_release_that_lacks_it() {
        let web = |digest: u32| ConfigDigests([("web".to_owned(), digest)].into());
        let without = ConfigDigests::default().continuing(Some(&web(1)));
        assert_eq!(web(2).continuing(Some(&without)), web(1));
    }

    #[test]
    fn the_former_workloads_are_limited() {
        let many = ConfigDigests((0..=MAX_FORMER).map(|it| (it.to_string(), 1)).collect());
        let next = ConfigDigests::default().continuing(Some(&many));
        assert_eq!(next.0.len(), MAX_FORMER);
    }
}
