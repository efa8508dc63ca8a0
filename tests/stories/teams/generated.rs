//! Sets of a team that use every feature, on its own objects and on some beyond its rights.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use crate::support::manifests::{self, annotated, config_map, hook, job, object, secret};

/// The content of each object that the executor may not read, and its base64.
pub(super) const UNREADABLE: [&str; 2] = ["beyond-rights", "YmV5b25kLXJpZ2h0"];
/// The content of an object that it may read, and that only the cluster has.
pub(super) const READABLE: &str = "within-rights";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    /// A rule calls each object complete.
    ConditionRules,
    /// The other objects are hooks, and later ordinary manifests.
    Hooks,
    /// The set grows and shrinks, so objects move between works.
    Parts,
    Orphaning,
    Freeze,
    Adoption,
    Recreation,
    /// The other objects are only watched, with feedback and a report of drift.
    ReadOnly,
}

const FEATURES: [Feature; 8] = [
    Feature::ConditionRules,
    Feature::Hooks,
    Feature::Parts,
    Feature::Orphaning,
    Feature::Freeze,
    Feature::Adoption,
    Feature::Recreation,
    Feature::ReadOnly,
];
const EVENTS: [&str; 5] = [
    "pre-install",
    "pre-upgrade",
    "post-upgrade",
    "pre-rollback",
    "post-delete",
];
const POLICIES: [&str; 3] = ["before-hook-creation", "hook-succeeded", "hook-failed"];

/// One set. Its name starts the names of all its objects.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) name: String,
    features: Vec<Feature>,
    /// The namespace of the team on the cluster, and one of others.
    home: String,
    elsewhere: String,
    /// Decides all other choices.
    seed: u64,
}

impl Case {
    /// Returns a set for each feature. Every other one has a second feature.
    pub(super) fn all(seed: u64, home: &str, elsewhere: &str) -> Vec<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut others = FEATURES;
        others.shuffle(&mut rng);
        let pairs = (seed..).zip(FEATURES.into_iter().zip(others));
        let case = |(number, (feature, other)): (u64, _)| {
            let mut features = vec![feature];
            features.extend((number % 2 == 1).then_some(other));
            Self {
                name: format!("{home}-s{seed}-{}", number - seed),
                features,
                home: home.to_owned(),
                elsewhere: elsewhere.to_owned(),
                seed: rng.random(),
            }
        };
        pairs.map(case).collect()
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn named(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    /// Returns objects that the executor may not write, with `text` in those that it may not read.
    pub(super) fn forbidden(&self, text: &str) -> Vec<Value> {
        let name = self.named("other");
        let mut quota = object("v1", "ResourceQuota", &name);
        quota["metadata"]["namespace"] = self.home.clone().into();
        quota["spec"] = json!({"hard": {"count/cronjobs.batch": text.len().to_string()}});
        let role = object("rbac.authorization.k8s.io/v1", "ClusterRole", &name);
        let mut all = vec![quota, annotated(role, "example.com/text", text)];
        for object in [
            config_map(&name, text),
            secret(&name, text),
            job(&name, text),
        ] {
            let mut object = annotated(object, "example.com/text", text);
            object["metadata"]["namespace"] = self.elsewhere.clone().into();
            all.push(object);
        }
        all
    }

    /// Returns an object in the team's namespace that is there before the set.
    pub(super) fn earlier(&self) -> Value {
        let map = config_map(&self.named("earlier"), "one");
        annotated(map, "example.com/text", READABLE)
    }

    /// Returns the manifests of a version. Only 2 and 3 name the forbidden objects.
    pub(super) fn manifests(&self, version: u32) -> Vec<Value> {
        let mut all = vec![config_map(&self.named("own"), &version.to_string())];
        if self.has(Feature::Adoption) || self.has(Feature::ReadOnly) {
            all.push(config_map(&self.named("earlier"), "one"));
        }
        let task = job(&self.named("task"), &format!("task:{version}"));
        if self.has(Feature::Hooks) {
            all.push(hook(task, "pre-upgrade,pre-delete"));
        } else if self.has(Feature::Recreation) {
            all.push(task);
        }
        if self.has(Feature::Parts) && matches!(version, 1 | 3) {
            all.extend(manifests::bulk(&self.name, 2));
        }
        if !matches!(version, 2 | 3) {
            return all;
        }
        let mut rng = StdRng::seed_from_u64(self.seed);
        for mut object in self.forbidden(&"v".repeat(version as usize)) {
            if self.has(Feature::Recreation) {
                object = annotated(object, "muster.dev/recreate", "true");
            }
            if self.has(Feature::Hooks) {
                let [event, policy] = [&EVENTS[..], &POLICIES[..]]
                    .map(|it| it.choose(&mut rng).copied().unwrap_or_default());
                object = annotated(hook(object, event), "helm.sh/hook-delete-policy", policy);
            }
            all.push(object);
        }
        all
    }

    /// Returns a merge patch for the fields of the set that `muster apply` has no flag for.
    pub(super) fn patch(&self) -> Value {
        let mut rng = StdRng::seed_from_u64(self.seed);
        let text = ".metadata.annotations.example\\.com/text";
        let paths = [text, ".data.text", ".data.password"]
            .into_iter()
            .enumerate();
        let paths: Vec<_> = paths
            .map(|(index, path)| json!({"name": format!("value{index}"), "path": path}))
            .collect();
        let mut rules = Vec::new();
        if self.has(Feature::ConditionRules) {
            rules.push(
                json!({"type": "CEL", "condition": "Complete", "celExpressions": ["true"],
                "messageExpression": "object.metadata.annotations['example.com/text']"}),
            );
        }
        if self.has(Feature::ReadOnly) {
            rules.push(json!({"type": "WellKnownConditions", "condition": "Drifted"}));
        }
        let mut identifiers = vec![identifier(&self.earlier(), &self.home)];
        identifiers.extend(self.forbidden("").iter().map(|it| identifier(it, "")));
        let config = |identifier: &Value| {
            let mut config = json!({"resourceIdentifier": identifier, "conditionRules": rules,
                "feedbackRules": [{"type": "JSONPaths", "jsonPaths": paths}]});
            if self.has(Feature::ReadOnly) {
                config["updateStrategy"] = json!({"type": "ReadOnly"});
            }
            config
        };
        let configs: Vec<_> = identifiers.iter().map(config).collect();
        let mut spec = json!({"manifestWorkTemplate": {"manifestConfigs": configs}});
        if self.has(Feature::Orphaning) {
            spec["manifestWorkTemplate"]["deleteOption"] = if rng.random_bool(0.5) {
                json!({"propagationPolicy": "Orphan"})
            } else {
                json!({"propagationPolicy": "SelectivelyOrphan",
                    "selectivelyOrphans": {"orphaningRules": identifiers}})
            };
        }
        if self.has(Feature::Adoption) {
            spec["adoptionPolicy"] = "IfEqual".into();
        }
        json!({ "spec": spec })
    }
}

fn identifier(object: &Value, namespace: &str) -> Value {
    let [api, kind] = ["apiVersion", "kind"].map(|it| object[it].as_str().unwrap_or_default());
    let metadata = &object["metadata"];
    json!({"group": api.split_once('/').unwrap_or_default().0,
        "resource": format!("{}s", kind.to_lowercase()), "name": metadata["name"],
        "namespace": metadata["namespace"].as_str().unwrap_or(namespace)})
}
