//! Turns the template of a replica set into the spec of one cluster's work.
//!
//! ```text
//! template ─► overrides that select the cluster ─► variables ─► defaults, health request ─► spec
//! ```
//!
//! Each step runs once, so a label whose value looks like a variable stays as it is. Each part of
//! a large set is the template with other manifests, and goes the same way.

mod error;
mod patch;
mod stamp;
mod stored;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use muster_api::set_options::Override;
use muster_api::work::UpdateStrategy;
use muster_work::apply::{raw_spec_hash, value_hash};
use muster_work::health;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

pub use self::error::{BlueprintError, MAX_LOOKUPS, MAX_OVERRIDES, MAX_PARTS, RenderError};
use self::patch::Patch;
pub use self::patch::Patcher;
pub use self::stamp::{Stamp, template_id};
pub use self::values::ClusterValues;
use self::variables::Source;
pub use self::variables::VariableError;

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
}

impl Variations {
    /// Returns the hash of a revision. Without variations, it is that of its template.
    pub fn revision_hash(&self, template: [u8; 32]) -> [u8; 32] {
        if *self == Self::default() {
            template
        } else {
            value_hash(&(template, self))
        }
    }
}

/// The spec of one work, before it is rendered.
#[derive(Debug)]
struct Unrendered {
    spec: Arc<RawValue>,
    /// The result and its hash, if all clusters get the same.
    shared: OnceLock<(Arc<RawValue>, [u8; 32])>,
}

impl From<Arc<RawValue>> for Unrendered {
    fn from(spec: Arc<RawValue>) -> Self {
        let shared = OnceLock::new();
        Self { spec, shared }
    }
}

/// A template with everything that varies it.
#[derive(Debug)]
pub struct Blueprint {
    template: Unrendered,
    /// Empty until [`Blueprint::with_parts`] has supplied them.
    parts: Vec<Unrendered>,
    variations: Variations,
    checks_health: bool,
    hash: [u8; 32],
    patches: Vec<Patch>,
    /// The labels and claims that variables refer to.
    sources: BTreeSet<Source>,
}

impl Blueprint {
    /// Returns a blueprint that gives every cluster the template as it is.
    pub fn plain(template: Arc<RawValue>) -> Self {
        Self {
            hash: raw_spec_hash(Some(&template)),
            template: template.into(),
            parts: Vec::new(),
            variations: Variations::default(),
            checks_health: false,
            patches: Vec::new(),
            sources: BTreeSet::new(),
        }
    }

    /// Checks all that can be checked without a cluster, and without the content of the parts.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid variable or override.
    pub fn new(
        template: Arc<RawValue>,
        variations: Variations,
        checks_health: bool,
    ) -> Result<Self, BlueprintError> {
        let plain = Self::plain(template);
        let this = Self {
            hash: variations.revision_hash(plain.hash),
            variations,
            checks_health,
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
        let this = Self {
            template: Arc::clone(self.template()).into(),
            parts,
            variations: self.variations.clone(),
            patches: Vec::new(),
            sources: BTreeSet::new(),
            ..*self
        };
        this.compiled()
    }

    fn compiled(mut self) -> Result<Self, BlueprintError> {
        let Variations { overrides, .. } = &self.variations;
        if overrides.len() > MAX_OVERRIDES {
            return Err(BlueprintError::TooLarge);
        }
        if self.variations.parts.len() > MAX_PARTS {
            return Err(BlueprintError::Parts);
        }
        if self.varies() {
            let all = [&self.template].into_iter().chain(&self.parts);
            let specs = all.map(|it| serde_json::from_str(it.spec.get()));
            let specs: Vec<Value> = specs.collect::<Result<_, _>>()?;
            let compile = |(index, entry)| Patch::compile(index, entry, &specs, self.is_loaded());
            let patches = overrides.iter().enumerate().map(compile);
            self.patches = patches.collect::<Result<_, _>>()?;
            if self.variations.substitute {
                for text in self.patches.iter().map(|it| it.body.clone()).chain(specs) {
                    variables::collect(text, &mut self.sources)?;
                }
            }
        }
        let requirements: usize = self.patches.iter().map(|it| it.selector.len()).sum();
        if requirements + self.sources.len() > MAX_LOOKUPS {
            return Err(BlueprintError::TooLarge);
        }
        Ok(self)
    }

    /// Returns whether it has the content of all its parts.
    pub const fn is_loaded(&self) -> bool {
        self.parts.len() == self.variations.parts.len()
    }

    /// Returns the hash that identifies its revision.
    pub const fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns the template as it was written.
    pub const fn template(&self) -> &Arc<RawValue> {
        &self.template.spec
    }

    /// Returns the rest of its revision.
    pub const fn variations(&self) -> &Variations {
        &self.variations
    }

    /// Returns whether the result may depend on [`ClusterValues`].
    pub fn uses_values(&self) -> bool {
        !self.sources.is_empty()
            || self.patches.iter().any(|it| !it.selector.is_empty())
            || self.variations.substitute && !self.is_loaded()
    }

    fn is_plain(&self) -> bool {
        !self.checks_health && self.variations == Variations::default()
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
        stamp::short(&value_hash(&(self.checks_health, used))).max(1)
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
        if self.is_plain() {
            return Ok((Arc::clone(self.template()), None));
        }
        let (spec, stamp) = self.render_part(0, name, cluster, patcher)?;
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
        let Some(source) = [&self.template].into_iter().chain(&self.parts).nth(part) else {
            let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template().get())?;
            spec.retain(|field, _| field != "workload");
            return self.stamped(&spec.into(), cluster);
        };
        let (spec, hash) = if let Some(shared) = source.shared.get() {
            shared.clone()
        } else {
            let none = ClusterValues::default();
            let values = cluster.or((!self.uses_values()).then_some(&none));
            let values = values.ok_or(RenderError::NoCluster)?;
            let encoded = encode(&self.evaluate(part, &source.spec, name, values, patcher)?)?;
            if !self.varies() {
                let _ = source.shared.set(encoded.clone());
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

    fn evaluate(
        &self,
        part: usize,
        spec: &RawValue,
        name: &str,
        cluster: &ClusterValues,
        patcher: Patcher,
    ) -> Result<Value, RenderError> {
        let mut spec = Value::Object(serde_json::from_str(spec.get())?);
        for patch in &self.patches {
            if let Some((_, ordinal)) = patch.target.filter(|(within, _)| *within == part)
                && patch.selector.matches(&cluster.labels)
            {
                patch.apply(&mut spec["workload"]["manifests"][ordinal], patcher)?;
            }
        }
        if self.variations.substitute {
            variables::substitute(&mut spec, name, cluster)?;
        }
        let default = self.variations.update_strategy.as_ref().map(|strategy| {
            let all = json!({"group": "*", "resource": "*", "namespace": "*", "name": "*"});
            json!({"resourceIdentifier": all, "updateStrategy": strategy})
        });
        let request = self.checks_health.then(health::request);
        for entry in request.into_iter().chain(default) {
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
