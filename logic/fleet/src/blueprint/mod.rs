//! Turns the template of a replica set into the spec of one cluster's work.
//!
//! ```text
//! template ─► overrides that select the cluster ─► variables ─► Secrets, executor, defaults ─► spec
//! ```
//!
//! Each step runs once, so a label whose value looks like a variable stays as it is. Each part of
//! a large set is the template with other manifests, and goes the same way.
//!
//! Clusters with the same values share one spec, unless that uses their names. Any other spec is put
//! together from the manifests that vary and the text of the rest.

mod cache;
mod configs;
mod encoding;
mod error;
mod essentials;
mod frame;
mod heads;
mod keeping;
mod names;
mod patch;
mod render;
mod restart;
mod secrets;
mod stamp;
mod stored;
#[cfg(test)]
mod tests;
mod values;
mod variables;
mod variations;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use muster_api::work::{ServerSideApplyConfig, UpdateStrategy, UpdateStrategyType};
use muster_contract::hash::value_hash;
use muster_contract::safeguard::Safeguard;
use muster_work::apply::raw_spec_hash;
use muster_work::health::hub_rules;
use muster_work::kind_rules::KindRules;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use self::cache::Cache;
use self::configs::Configs;
pub use self::configs::{
    CONFIG_DIGEST_ANNOTATION, ConfigDigests, FirstConfigs, RESTART_ON_CHANGE_ANNOTATION,
};
pub use self::error::{
    BlueprintError, MAX_LOOKUPS, MAX_OVERRIDES, MAX_PARTS, MAX_SECRET_REFS, RenderError,
};
pub use self::essentials::{Essentials, Shrinkage};
use self::frame::Frame;
pub(crate) use self::heads::heads;
pub use self::keeping::{KEEPING_ANNOTATION, Keeping};
pub use self::names::{Names, Objects};
use self::patch::Patch;
pub use self::patch::Patcher;
pub use self::restart::{RESTARTED_ANNOTATION, is_restartable};
pub(crate) use self::secrets::{SHIPPED, fill as fill_secret, is_name, is_target};
pub use self::stamp::{Stamp, differ_in_rules_only, template_id};
pub use self::values::ClusterValues;
use self::variables::Source;
pub use self::variables::VariableError;
pub(crate) use self::variables::only as only_variables;
pub use self::variations::{Freshness, Variations};

/// What a set's works get that is no part of its revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Additions {
    /// The request for the health of all objects.
    pub checks_health: bool,
    /// A [forced apply](forced_apply) for the manifests that have no strategy.
    pub forces_apply: bool,
}

/// Returns the strategy that leaves other writers their fields.
pub fn forced_apply() -> UpdateStrategy {
    UpdateStrategy {
        type_: UpdateStrategyType::ServerSideApply,
        server_side_apply: Some(ServerSideApplyConfig {
            force: true,
            ..ServerSideApplyConfig::default()
        }),
    }
}

/// What the hub knows of the agent that gets a work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Agent {
    /// What protects the work's data, if the set is protected.
    pub safeguard: Option<Safeguard>,
    /// Whether it has shown that it is not muster's.
    pub is_other: bool,
}

impl Agent {
    const OWN: Self = Self {
        safeguard: Some(Safeguard::Label),
        is_other: false,
    };
}

/// The spec of one work, before it is rendered.
#[derive(Debug)]
struct Unrendered {
    spec: Arc<RawValue>,
    /// `None` if the spec is no object.
    frame: OnceLock<Option<Box<Frame>>>,
    cache: Cache,
}

impl From<Arc<RawValue>> for Unrendered {
    fn from(spec: Arc<RawValue>) -> Self {
        Self {
            spec,
            frame: OnceLock::new(),
            cache: Cache::default(),
        }
    }
}

impl Unrendered {
    fn manifests(&self) -> Vec<Value> {
        let mut spec: Value = serde_json::from_str(self.spec.get()).unwrap_or_default();
        match spec.pointer_mut("/workload/manifests").map(Value::take) {
            Some(Value::Array(all)) => all,
            _ => Vec::new(),
        }
    }
}

#[derive(Debug, Default)]
struct Summary {
    essentials: OnceLock<Arc<Essentials>>,
    names: OnceLock<Names>,
    configs: OnceLock<Configs>,
    manifests_hash: OnceLock<[u8; 32]>,
}

/// A template with everything that varies it.
#[derive(Debug)]
pub struct Blueprint {
    template: Unrendered,
    /// Empty until [`Blueprint::with_parts`] has supplied them.
    parts: Vec<Unrendered>,
    variations: Variations,
    additions: Additions,
    hash: [u8; 32],
    template_hash: [u8; 32],
    patches: Arc<[Patch]>,
    /// The labels and claims that variables refer to.
    sources: Arc<BTreeSet<Source>>,
    /// Those of them that are not only in overrides.
    common_sources: Arc<BTreeSet<Source>>,
    /// The part and the position of the target of each reference, once the parts are known.
    secret_targets: Vec<(usize, usize)>,
    /// The data for each reference. Empty until [`Blueprint::with_secrets`] has supplied it.
    secret_data: Vec<Value>,
    /// Replaces the template's executor.
    executor: Option<Value>,
    /// For each work, the entries of the hub's rules for kinds. Empty if none has any.
    health_rules: Vec<Vec<Value>>,
    /// Their share of the [inputs](Self::inputs).
    rules_hash: u32,
    /// Set if a change of its configuration restarts a workload.
    first_configs: Option<FirstConfigs>,
    /// What follows from the manifests. Copies with the same manifests share it.
    summary: Arc<Summary>,
}

impl Blueprint {
    /// Returns a blueprint that gives every cluster the template as it is.
    pub fn plain(template: Arc<RawValue>) -> Self {
        let hash = raw_spec_hash(Some(&template));
        Self {
            hash,
            template_hash: hash,
            template: template.into(),
            parts: Vec::new(),
            variations: Variations::default(),
            additions: Additions::default(),
            patches: Arc::default(),
            sources: Arc::default(),
            common_sources: Arc::default(),
            secret_targets: Vec::new(),
            secret_data: Vec::new(),
            executor: None,
            health_rules: Vec::new(),
            rules_hash: 0,
            first_configs: None,
            summary: Arc::default(),
        }
    }

    /// Returns a blueprint without manifests that passes for the revision with this hash.
    pub(crate) fn stand_in(hash: [u8; 32]) -> Self {
        let empty = RawValue::from_string("{}".to_owned()).expect("an empty object is JSON");
        Self {
            hash,
            ..Self::plain(empty.into())
        }
    }

    /// Returns a [stand-in](Self::stand_in) that the releases and the brake take for this blueprint.
    pub(crate) fn hollow(&self) -> Self {
        let summary = Summary {
            essentials: self.essentials().map(OnceLock::from).unwrap_or_default(),
            names: self.names().clone().into(),
            manifests_hash: self.manifests_hash().into(),
            ..Summary::default()
        };
        Self {
            summary: summary.into(),
            ..Self::stand_in(self.hash)
        }
    }

    /// Returns a copy that has rendered nothing yet.
    fn copy(&self) -> Self {
        let copy = |it: &Unrendered| Arc::clone(&it.spec).into();
        Self {
            template: copy(&self.template),
            parts: self.parts.iter().map(copy).collect(),
            variations: self.variations.clone(),
            patches: Arc::clone(&self.patches),
            sources: Arc::clone(&self.sources),
            common_sources: Arc::clone(&self.common_sources),
            secret_targets: self.secret_targets.clone(),
            secret_data: self.secret_data.clone(),
            executor: self.executor.clone(),
            health_rules: self.health_rules.clone(),
            first_configs: self.first_configs.clone(),
            summary: Arc::clone(&self.summary),
            ..*self
        }
    }

    /// Returns the blueprint with the `data` of the Secret of each reference.
    #[must_use]
    pub fn with_secrets(&self, secret_data: Vec<Value>) -> Self {
        Self {
            secret_data,
            ..self.copy()
        }
    }

    /// Returns the blueprint of the revision that has another restart, or other values of Secrets. It has
    /// yet to get those values.
    #[must_use]
    pub fn with_freshness(&self, freshness: Freshness) -> Self {
        let variations = Variations {
            secret_snapshots: freshness.snapshots,
            restarted_at: freshness.restarted_at,
            ..self.variations.clone()
        };
        Self {
            hash: variations.revision_hash(self.template_hash),
            variations,
            secret_data: Vec::new(),
            summary: Arc::default(),
            ..self.copy()
        }
    }

    /// Returns the blueprint whose works get these additions.
    #[must_use]
    pub fn with_additions(&self, additions: Additions) -> Self {
        Self {
            additions,
            ..self.copy()
        }
    }

    /// Returns the blueprint that restarts a workload whose configuration is not its first one.
    #[must_use]
    pub fn with_first_configs(&self, first: FirstConfigs) -> Self {
        Self {
            first_configs: Some(first),
            ..self.copy()
        }
    }

    /// Returns the blueprint for works that have this `executor`, whatever the template says.
    #[must_use]
    pub fn with_executor(&self, executor: Value) -> Self {
        Self {
            executor: Some(executor),
            ..self.copy()
        }
    }

    /// Returns the blueprint with the hub's health rules for its kinds and the hub's kinds of data, or
    /// `None` if it needs none.
    pub fn with_health_rules(&self, rules: &KindRules) -> Option<Self> {
        let judging = if self.additions.checks_health {
            &*rules.health
        } else {
            &[]
        };
        let works = [&self.template].into_iter().chain(&self.parts);
        let mut health_rules: Vec<_> = works
            .map(|it| hub_rules::entries_for(judging, it.spec.get()))
            .collect();
        // All of them, because they decide about objects that have left, and about what those own.
        health_rules[0].extend(rules.data.entries());
        health_rules.iter().any(|it| !it.is_empty()).then(|| Self {
            rules_hash: stamp::rules_share(&value_hash(&health_rules)),
            health_rules,
            ..self.copy()
        })
    }

    /// Checks all that can be checked without a cluster, and without the content of the parts.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid variable or override.
    pub fn new(
        template: Arc<RawValue>,
        variations: Variations,
        additions: Additions,
    ) -> Result<Self, BlueprintError> {
        let plain = Self::plain(template);
        let this = Self {
            hash: variations.revision_hash(plain.hash),
            variations,
            additions,
            ..plain
        };
        this.compiled()
    }

    /// Returns the blueprint with the content of its parts: the `data` of their ControllerRevisions.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid part, variable or override.
    pub fn with_parts(&self, contents: Vec<Value>) -> Result<Self, BlueprintError> {
        let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template().get())?;
        let mut parts = Vec::new();
        for (index, mut data) in contents.into_iter().enumerate() {
            let Some(Value::Array(mut manifests)) = data.get_mut("manifests").map(Value::take)
            else {
                return Err(BlueprintError::Part(index));
            };
            manifests.iter_mut().for_each(stored::normalize_metadata);
            let workload = Value::from_iter([("manifests", manifests)]);
            spec.insert("workload".to_owned(), workload);
            parts.push(Arc::<RawValue>::from(serde_json::value::to_raw_value(&spec)?).into());
        }
        Self {
            parts,
            summary: Arc::default(),
            ..self.copy()
        }
        .compiled()
    }

    fn compiled(mut self) -> Result<Self, BlueprintError> {
        let Variations { overrides, .. } = &self.variations;
        if overrides.len() > MAX_OVERRIDES {
            return Err(BlueprintError::TooLarge);
        }
        if self.variations.parts.len() > MAX_PARTS {
            return Err(BlueprintError::Parts);
        }
        let references = &self.variations.secret_refs;
        secrets::check(references)?;
        if self.varies() || !references.is_empty() {
            let all = [&self.template].into_iter().chain(&self.parts);
            let specs = all.map(|it| serde_json::from_str(it.spec.get()));
            let specs: Vec<Value> = specs.collect::<Result<_, _>>()?;
            let compile = |(index, entry)| Patch::compile(index, entry, &specs, self.has_parts());
            let patches = overrides.iter().enumerate().map(compile);
            self.patches = patches.collect::<Result<_, _>>()?;
            if self.has_parts() {
                self.secret_targets = secrets::locate(references, &specs)?;
            }
            if self.variations.substitute {
                let (mut sources, mut common) = (BTreeSet::new(), BTreeSet::new());
                let patches = self.patches.iter().map(|it| it.body.clone());
                let entries = references.iter().map(|it| {
                    json!({"kind": "Secret", "metadata": it.target, "stringData": it.variables})
                });
                for text in patches {
                    variables::collect(text, &mut sources)?;
                }
                for text in specs.into_iter().chain(entries) {
                    variables::collect(text, &mut common)?;
                }
                sources.extend(common.iter().cloned());
                self.sources = Arc::new(sources);
                self.common_sources = Arc::new(common);
            }
        }
        let requirements: usize = self.patches.iter().map(|it| it.selector.len()).sum();
        if requirements + self.sources.len() > MAX_LOOKUPS {
            return Err(BlueprintError::TooLarge);
        }
        Ok(self)
    }

    /// Returns whether it has the content of all its parts and Secrets.
    pub const fn is_loaded(&self) -> bool {
        self.has_parts() && self.secret_data.len() == self.variations.secret_refs.len()
    }

    /// Returns whether it has the content of all its parts.
    pub const fn has_parts(&self) -> bool {
        self.parts.len() == self.variations.parts.len()
    }

    /// Returns the objects of all its works.
    pub fn names(&self) -> &Names {
        (self.summary.names).get_or_init(|| Names::of(self.manifests()))
    }

    /// Returns the objects of its template and of these parts, whether or not those are valid.
    pub fn names_with(&self, contents: Vec<Value>) -> Names {
        let manifests = |mut data: Value| match data.get_mut("manifests").map(Value::take) {
            Some(Value::Array(all)) => all,
            _ => Vec::new(),
        };
        let further = contents.into_iter().flat_map(manifests);
        Names::of(self.template.manifests().into_iter().chain(further))
    }

    /// Returns the hash that identifies its revision.
    pub const fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns the hash of its revision without restarts and snapshots.
    pub fn manifests_hash(&self) -> [u8; 32] {
        let find = || self.variations.manifests_hash(self.template_hash);
        *self.summary.manifests_hash.get_or_init(find)
    }

    fn configs(&self) -> &Configs {
        self.summary.configs.get_or_init(|| {
            let works = || [&self.template].into_iter().chain(&self.parts);
            let has = |kind| works().any(|it| it.spec.get().contains(kind));
            let has_workload = has("Deployment") || has("StatefulSet") || has("DaemonSet");
            if !has_workload || !has("ConfigMap") && !has("Secret") {
                return Configs::default();
            }
            let works: Vec<_> = works().map(Unrendered::manifests).collect();
            Configs::of(&works, &self.variations, &self.patches)
        })
    }

    /// Returns the digests of the configuration of its workloads, once it has its parts.
    pub fn config_digests(&self) -> Option<&ConfigDigests> {
        self.has_parts().then(|| &self.configs().digests)
    }

    /// Returns the template as it was written.
    pub const fn template(&self) -> &Arc<RawValue> {
        &self.template.spec
    }

    /// Returns what its works get besides.
    pub const fn additions(&self) -> Additions {
        self.additions
    }

    /// Returns the manifests of all its works, as they are written.
    pub fn manifests(&self) -> impl Iterator<Item = Value> {
        let all = [&self.template].into_iter().chain(&self.parts);
        all.flat_map(Unrendered::manifests)
    }

    /// Returns its workloads and its data, once it has its parts.
    pub fn essentials(&self) -> Option<Arc<Essentials>> {
        let find = || Arc::new(Essentials::of(self.manifests()));
        (self.has_parts()).then(|| Arc::clone(self.summary.essentials.get_or_init(find)))
    }

    /// Returns the rest of its revision.
    pub const fn variations(&self) -> &Variations {
        &self.variations
    }

    /// Returns whether the result may depend on [`ClusterValues`].
    pub fn uses_values(&self) -> bool {
        !self.sources.is_empty()
            || self.patches.iter().any(|it| !it.selector.is_empty())
            || self.variations.substitute && !self.has_parts()
    }

    /// Returns whether a cluster is sure to lack a value. An override that selects it may replace the
    /// variable, so then only rendering can tell.
    pub(crate) fn misses_value(&self, cluster: &ClusterValues) -> bool {
        let (mut sources, mut patches) = (self.common_sources.iter(), self.patches.iter());
        sources.any(|it| it.value(cluster).is_none())
            && !patches.any(|it| it.selector.matches(&cluster.labels))
    }

    fn is_plain(&self) -> bool {
        self.additions == Additions::default()
            && self.executor.is_none()
            && self.health_rules.is_empty()
            && self.variations == Variations::default()
    }

    /// Returns whether clusters may get different specs.
    pub const fn varies(&self) -> bool {
        self.variations.varies()
    }

    /// Hashes all that a cluster's spec depends on besides the revision. Only a plain template
    /// yields zero.
    pub fn inputs(&self, cluster: Option<&ClusterValues>) -> u64 {
        if self.is_plain() {
            return 0;
        }
        self.inputs_with(self.additions, cluster)
    }

    /// Returns whether a work with these inputs was rendered with the values that its cluster has now.
    pub fn has_values(&self, inputs: u64, cluster: Option<&ClusterValues>) -> bool {
        let is_with = |checks_health, forces_apply| {
            let additions = Additions {
                checks_health,
                forces_apply,
            };
            let own = self.inputs_with(additions, cluster);
            own == inputs || differ_in_rules_only(own, inputs)
        };
        let mut both = [true, false].into_iter();
        !self.uses_values() || both.any(|it| is_with(it, true) || is_with(it, false))
    }

    /// Returns for each override whether it selects a cluster, and the values that variables refer to.
    fn used<'a>(&self, cluster: &'a ClusterValues) -> (Vec<bool>, Vec<Option<&'a String>>) {
        let selected = self.patches.iter();
        let selected = selected.map(|it| it.selector.matches(&cluster.labels));
        let values = self.sources.iter().map(|it| it.value(cluster));
        (selected.collect(), values.collect())
    }

    fn inputs_with(&self, additions: Additions, cluster: Option<&ClusterValues>) -> u64 {
        let used = cluster.filter(|_| self.uses_values());
        let used = used.map(|it| self.used(it));
        let mut hash = value_hash(&(additions.checks_health, used));
        if additions.forces_apply && self.variations.update_strategy.is_none() {
            hash = value_hash(&(hash, forced_apply()));
        }
        let with_executor = self.executor.as_ref().map(|it| value_hash(&(hash, it)));
        (stamp::short(&with_executor.unwrap_or(hash)) ^ u64::from(self.rules_hash)).max(1)
    }
}
