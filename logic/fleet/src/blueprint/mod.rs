//! Turns the template of a replica set into the spec of one cluster's work.
//!
//! ```text
//! template ─► overrides that select the cluster ─► variables ─► Secrets, executor, defaults ─► spec
//! ```
//!
//! Each step runs once, so a label whose value looks like a variable stays as it is. Each part of
//! a large set is the template with other manifests, and goes the same way.

mod error;
mod essentials;
mod keeping;
mod names;
mod patch;
mod restart;
mod secrets;
mod stamp;
mod stored;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use muster_api::set_options::{Override, SecretRef};
use muster_api::work::{ServerSideApplyConfig, UpdateStrategy, UpdateStrategyType};
use muster_contract::parts::Header;
use muster_work::apply::{raw_spec_hash, value_hash};
use muster_work::health::hub_rules;
use muster_work::kind_rules::KindRules;
use muster_work::safeguard::Safeguard;
use muster_work::stand_ins;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

pub use self::error::{
    BlueprintError, MAX_LOOKUPS, MAX_OVERRIDES, MAX_PARTS, MAX_SECRET_REFS, RenderError,
};
pub use self::essentials::{Essentials, Shrinkage};
pub use self::keeping::{KEEPING_ANNOTATION, Keeping};
pub use self::names::{Names, Objects};
use self::patch::Patch;
pub use self::patch::Patcher;
pub use self::restart::{RESTARTED_ANNOTATION, is_restartable};
pub(crate) use self::secrets::{fill as fill_secret, is_name, is_target};
pub use self::stamp::{Stamp, differ_in_rules_only, template_id};
pub use self::values::ClusterValues;
use self::variables::Source;
pub use self::variables::VariableError;
pub(crate) use self::variables::only as only_variables;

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
}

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

/// The spec of one work, before it is rendered.
#[derive(Debug)]
struct Unrendered {
    spec: Arc<RawValue>,
    /// For each [`Safeguard`] and for none, the result and its hash, if all clusters get the same.
    shared: [OnceLock<(Arc<RawValue>, [u8; 32])>; 4],
}

impl From<Arc<RawValue>> for Unrendered {
    fn from(spec: Arc<RawValue>) -> Self {
        Self {
            spec,
            shared: Default::default(),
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
    essentials: OnceLock<Arc<Essentials>>,
    names: OnceLock<Names>,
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
            secret_targets: Vec::new(),
            secret_data: Vec::new(),
            executor: None,
            health_rules: Vec::new(),
            rules_hash: 0,
            essentials: OnceLock::new(),
            names: OnceLock::new(),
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
            secret_targets: self.secret_targets.clone(),
            secret_data: self.secret_data.clone(),
            executor: self.executor.clone(),
            health_rules: self.health_rules.clone(),
            essentials: OnceLock::new(),
            names: OnceLock::new(),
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
                let mut sources = BTreeSet::new();
                let patches = self.patches.iter().map(|it| it.body.clone());
                let entries = references.iter().map(|it| {
                    json!({"kind": "Secret", "metadata": it.target, "stringData": it.variables})
                });
                for text in patches.chain(specs).chain(entries) {
                    variables::collect(text, &mut sources)?;
                }
                self.sources = Arc::new(sources);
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
        self.names.get_or_init(|| Names::of(self.manifests()))
    }

    /// Returns the hash that identifies its revision.
    pub const fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns the hash of its revision without restarts and snapshots.
    pub fn manifests_hash(&self) -> [u8; 32] {
        let variations = Variations {
            restarted_at: None,
            ..self.variations.clone()
        };
        variations.written_hash(self.template_hash)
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
        (self.has_parts()).then(|| Arc::clone(self.essentials.get_or_init(find)))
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

    fn is_plain(&self) -> bool {
        self.additions == Additions::default()
            && self.executor.is_none()
            && self.health_rules.is_empty()
            && self.variations == Variations::default()
    }

    /// Returns whether clusters may get different specs.
    pub const fn varies(&self) -> bool {
        self.variations.substitute || !self.variations.overrides.is_empty()
    }

    /// Hashes all that a cluster's spec depends on besides the revision. Only a plain template
    /// yields zero.
    pub fn inputs(&self, cluster: Option<&ClusterValues>) -> u64 {
        if self.is_plain() {
            return 0;
        }
        let used = cluster.filter(|_| self.uses_values()).map(|cluster| {
            let selected: Vec<_> = self
                .patches
                .iter()
                .map(|it| it.selector.matches(&cluster.labels))
                .collect();
            let values: Vec<_> = self.sources.iter().map(|it| it.value(cluster)).collect();
            (selected, values)
        });
        let mut hash = value_hash(&(self.additions.checks_health, used));
        if self.additions.forces_apply && self.variations.update_strategy.is_none() {
            hash = value_hash(&(hash, forced_apply()));
        }
        let with_executor = self.executor.as_ref().map(|it| value_hash(&(hash, it)));
        (stamp::short(&with_executor.unwrap_or(hash)) ^ u64::from(self.rules_hash)).max(1)
    }

    /// Returns the spec for a cluster, and the stamp for its work unless that spec is the template.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render(
        &self,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
    ) -> Result<(Arc<RawValue>, Option<Stamp>), RenderError> {
        self.render_work(0, name, cluster, patcher, Some(Safeguard::Label))
    }

    /// Like [`Self::render`], for the work at a position, and with the
    /// [stand-ins](muster_work::stand_ins) that its safeguard calls for.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render_work(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
        safeguard: Option<Safeguard>,
    ) -> Result<(Arc<RawValue>, Option<Stamp>), RenderError> {
        if part == 0 && self.is_plain() && safeguard.is_none_or(|it| it == Safeguard::Label) {
            return Ok((Arc::clone(self.template()), None));
        }
        let (spec, stamp) = self.render_with(part, name, cluster, patcher, safeguard)?;
        Ok((spec, Some(stamp)))
    }

    /// Like [`Self::render`], for the work at this position. The template has position 0, and a
    /// position beyond the last part yields a spec without manifests.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render_part(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        self.render_with(part, name, cluster, patcher, Some(Safeguard::Label))
    }

    fn render_with(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
        safeguard: Option<Safeguard>,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let Some(source) = [&self.template].into_iter().chain(&self.parts).nth(part) else {
            let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template().get())?;
            spec.retain(|field, _| field != "workload");
            spec.extend(self.executor.clone().map(|it| ("executor".to_owned(), it)));
            return self.stamped(&spec.into(), cluster);
        };
        let cache = &source.shared[safeguard.map_or(3, |it| it as usize)];
        let (spec, hash) = if let Some(shared) = cache.get() {
            shared.clone()
        } else {
            let none = ClusterValues::default();
            let values = cluster.or((!self.uses_values()).then_some(&none));
            let values = values.ok_or(RenderError::NoCluster)?;
            let mut spec = self.evaluate(part, &source.spec, name, values, patcher)?;
            if safeguard != Some(Safeguard::Label) {
                let reading = (safeguard == Some(Safeguard::ReadOnly)).then_some(UpdateStrategy {
                    type_: UpdateStrategyType::ReadOnly,
                    server_side_apply: None,
                });
                stand_ins::add(
                    &mut spec,
                    reading.or_else(|| self.strategy()).as_ref(),
                    safeguard.is_some(),
                );
            }
            let encoded = encode(&spec)?;
            if !self.varies() {
                let _ = cache.set(encoded.clone());
            }
            encoded
        };
        Ok((spec, Stamp::new(self.hash, self.inputs(cluster), &hash)))
    }

    /// Encodes a spec, with a stamp that makes its work count as one of this revision.
    ///
    /// # Errors
    ///
    /// Fails if it is not a work spec.
    pub fn stamped(
        &self,
        spec: &Value,
        cluster: Option<&ClusterValues>,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let (spec, hash) = encode(spec)?;
        Ok((spec, Stamp::new(self.hash, self.inputs(cluster), &hash)))
    }

    /// Returns the strategy of the manifests that have none.
    fn strategy(&self) -> Option<UpdateStrategy> {
        let forced = self.additions.forces_apply.then(forced_apply);
        self.variations.update_strategy.clone().or(forced)
    }

    fn evaluate(
        &self,
        part: usize,
        spec: &RawValue,
        name: &str,
        cluster: &ClusterValues,
        patcher: Patcher,
    ) -> Result<Value, RenderError> {
        let mut spec = Value::Object(serde_json::from_str(spec.get())?);
        for patch in self.patches.iter() {
            if let Some((_, ordinal)) = patch.target.filter(|(within, _)| *within == part)
                && patch.selector.matches(&cluster.labels)
            {
                patch.apply(&mut spec["workload"]["manifests"][ordinal], patcher)?;
            }
        }
        if self.variations.substitute {
            variables::substitute(&mut spec, name, cluster)?;
        }
        if let Some(time) = &self.variations.restarted_at {
            restart::stamp(&mut spec, time);
        }
        // After the steps whose errors can quote what they work on.
        let targets = self.variations.secret_refs.iter().zip(&self.secret_targets);
        for ((reference, (within, ordinal)), data) in targets.zip(&self.secret_data) {
            if *within == part {
                let secret = &mut spec["workload"]["manifests"][ordinal];
                secrets::fill(secret, reference, data);
                if self.variations.substitute && !reference.variables.is_empty() {
                    // An error names the Secret and the entry. The rest is rendered already.
                    let mut texts = secret["stringData"]
                        .as_object()
                        .cloned()
                        .unwrap_or_default();
                    texts.retain(|key, _| reference.variables.contains_key(key));
                    let mut entries = json!({"kind": "Secret", "metadata": reference.target, "stringData": texts});
                    variables::substitute(&mut entries, name, cluster)?;
                    for (key, text) in entries["stringData"].as_object().into_iter().flatten() {
                        secret["stringData"][key] = text.clone();
                    }
                }
            }
        }
        if let Some(executor) = &self.executor {
            spec["executor"] = executor.clone();
        }
        let default = self.strategy().map(|strategy| {
            let all = json!({"group": "*", "resource": "*", "namespace": "*", "name": "*"});
            json!({"resourceIdentifier": all, "updateStrategy": strategy})
        });
        let request = self
            .additions
            .checks_health
            .then(muster_contract::entries::health_request);
        let header = Header {
            position: part,
            count: self.variations.parts.len(),
            revision: format!(
                "{:x}",
                stamp::short(&value_hash(&(self.hash, self.inputs(Some(cluster)))))
            ),
        };
        let header = (header.count > 0).then(|| header.entry());
        let rules = self.health_rules.get(part).into_iter().flatten().cloned();
        for entry in request
            .into_iter()
            .chain(rules)
            .chain(default)
            .chain(header)
        {
            match &mut spec["manifestConfigs"] {
                Value::Array(configs) => configs.push(entry),
                absent => *absent = json!([entry]),
            }
        }
        Ok(spec)
    }
}

fn encode(spec: &Value) -> serde_json::Result<(Arc<RawValue>, [u8; 32])> {
    let spec: Arc<RawValue> = serde_json::value::to_raw_value(spec)?.into();
    let hash = muster_work::apply::spec_hash(&serde_json::from_str(spec.get())?)?;
    Ok((spec, hash))
}
