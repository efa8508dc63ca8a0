//! Turns the template of a replica set into the spec of one cluster's work.
//!
//! ```text
//! template ─► overrides that select the cluster ─► variables ─► health request ─► spec
//! ```
//!
//! Each step runs once, so a label whose value looks like a variable stays as it is.

mod stamp;
#[cfg(test)]
mod tests;
mod values;
mod variables;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Arc, OnceLock};

use muster_api::set_options::{Override, OverrideTarget};
use muster_apimachinery::labels::{Selector, SelectorError};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

pub use self::stamp::{Stamp, template_id};
pub use self::values::ClusterValues;
use self::variables::Source;
pub use self::variables::VariableError;
use crate::apply::{raw_spec_hash, value_hash};
use crate::health;

/// The most overrides of a set.
pub const MAX_OVERRIDES: usize = 64;
/// The most requirements in the selectors of all overrides, and the most distinct variables. Each is
/// looked up for every cluster.
pub const MAX_LOOKUPS: usize = 256;
/// The largest manifest after an override, in bytes.
const MAX_PATCHED_BYTES: usize = 1 << 20;

/// Applies a JSON patch if the second argument is a list, and otherwise a strategic merge patch.
pub type Patcher = fn(&mut Value, &Value) -> Result<(), Box<dyn Error + Send + Sync>>;

/// What belongs to a revision besides its template.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Variations {
    /// Whether variables are replaced.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub substitute: bool,
    /// Patches by cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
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

/// A template that can be rendered for no cluster. The message starts with the field.
#[derive(Debug, thiserror::Error)]
pub enum BlueprintError {
    /// The template is not a work spec.
    #[error("manifestWorkTemplate: {0}")]
    Template(#[from] serde_json::Error),
    /// A variable is malformed.
    #[error("substitute: {0}")]
    Variable(#[from] VariableError),
    /// A selector is malformed.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// The override at this position has no patch or two.
    #[error("overrides[{0}]: expected either jsonPatch or strategicMerge")]
    Patches(usize),
    /// The override at this position would have no effect.
    #[error("overrides[{0}].target: expected one manifest of this kind and name, found {1}")]
    Target(usize, usize),
    /// A limit is exceeded.
    #[error(
        "overrides: more than {MAX_OVERRIDES}, or more than {MAX_LOOKUPS} requirements and variables"
    )]
    TooLarge,
}

/// A template cannot be rendered for one cluster.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    /// Without its labels, the wrong overrides could apply.
    #[error("there is no ManagedCluster to take values from")]
    NoCluster,
    /// A value is missing or has the wrong type.
    #[error(transparent)]
    Variable(#[from] VariableError),
    /// The override at this position does not fit its manifest.
    #[error("overrides[{0}]: {1}")]
    Patch(usize, Box<dyn Error + Send + Sync>),
    /// The override at this position copies too much.
    #[error("overrides[{0}]: the manifest grows beyond {MAX_PATCHED_BYTES} bytes")]
    TooLarge(usize),
    /// The result is not a work spec.
    #[error("the rendered template is invalid: {0}")]
    Invalid(#[from] serde_json::Error),
}

#[derive(Debug)]
struct Patch {
    selector: Selector,
    /// The position of the manifest.
    ordinal: usize,
    body: Value,
}

/// A template with everything that varies it.
#[derive(Debug)]
pub struct Blueprint {
    template: Arc<RawValue>,
    variations: Variations,
    checks_health: bool,
    hash: [u8; 32],
    patches: Vec<Patch>,
    /// The labels and claims that variables refer to.
    sources: BTreeSet<Source>,
    /// The spec and its hash, if all clusters get the same.
    shared: OnceLock<(Arc<RawValue>, [u8; 32])>,
}

impl Blueprint {
    /// Returns a blueprint that gives every cluster the template as it is.
    pub fn plain(template: Arc<RawValue>) -> Self {
        Self {
            hash: raw_spec_hash(Some(&template)),
            template,
            variations: Variations::default(),
            checks_health: false,
            patches: Vec::new(),
            sources: BTreeSet::new(),
            shared: OnceLock::new(),
        }
    }

    /// Checks all that can be checked without a cluster.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid variable or override.
    pub fn new(
        template: Arc<RawValue>,
        variations: Variations,
        checks_health: bool,
    ) -> Result<Self, BlueprintError> {
        let mut this = Self::plain(template);
        if variations.overrides.len() > MAX_OVERRIDES {
            return Err(BlueprintError::TooLarge);
        }
        if variations != Variations::default() {
            let spec: Value = serde_json::from_str(this.template.get())?;
            let compile = |(index, entry)| Patch::compile(index, entry, &spec);
            this.patches = variations
                .overrides
                .iter()
                .enumerate()
                .map(compile)
                .collect::<Result<_, _>>()?;
            if variations.substitute {
                for part in this.patches.iter().map(|it| it.body.clone()).chain([spec]) {
                    variables::collect(part, &mut this.sources)?;
                }
            }
        }
        let requirements: usize = this.patches.iter().map(|it| it.selector.len()).sum();
        if requirements + this.sources.len() > MAX_LOOKUPS {
            return Err(BlueprintError::TooLarge);
        }
        this.hash = variations.revision_hash(this.hash);
        Ok(Self {
            variations,
            checks_health,
            ..this
        })
    }

    /// Returns the hash that identifies its revision.
    pub const fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// Returns the template as it was written.
    pub const fn template(&self) -> &Arc<RawValue> {
        &self.template
    }

    /// Returns the rest of its revision.
    pub const fn variations(&self) -> &Variations {
        &self.variations
    }

    /// Returns whether the result depends on [`ClusterValues`].
    pub fn uses_values(&self) -> bool {
        !self.sources.is_empty() || self.patches.iter().any(|it| !it.selector.is_empty())
    }

    fn is_plain(&self) -> bool {
        !self.checks_health && !self.varies()
    }

    fn varies(&self) -> bool {
        self.variations.substitute || !self.patches.is_empty()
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
            return Ok((Arc::clone(&self.template), None));
        }
        let (spec, hash) = if let Some(shared) = self.shared.get() {
            shared.clone()
        } else {
            let none = ClusterValues::default();
            let values = cluster.or((!self.uses_values()).then_some(&none));
            let spec = self.evaluate(name, values.ok_or(RenderError::NoCluster)?, patcher)?;
            let spec: Arc<RawValue> = serde_json::value::to_raw_value(&spec)?.into();
            let hash = crate::apply::spec_hash(&serde_json::from_str(spec.get())?)?;
            if !self.varies() {
                let _ = self.shared.set((Arc::clone(&spec), hash));
            }
            (spec, hash)
        };
        Ok((
            spec,
            Some(Stamp::new(self.hash, self.inputs(cluster), &hash)),
        ))
    }

    fn evaluate(
        &self,
        name: &str,
        cluster: &ClusterValues,
        patcher: Patcher,
    ) -> Result<Value, RenderError> {
        let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template.get())?;
        let selected = self
            .patches
            .iter()
            .enumerate()
            .filter(|(_, it)| it.selector.matches(&cluster.labels));
        for (index, Patch { ordinal, body, .. }) in selected {
            // `Patch::compile` has found the manifest.
            let manifest = &mut spec["workload"]["manifests"][*ordinal];
            patcher(manifest, body).map_err(|error| RenderError::Patch(index, error))?;
            if body.is_array() && manifest.to_string().len() > MAX_PATCHED_BYTES {
                return Err(RenderError::TooLarge(index));
            }
        }
        let mut spec = Value::Object(spec);
        if self.variations.substitute {
            variables::substitute(&mut spec, name, cluster)?;
        }
        if self.checks_health {
            match &mut spec["manifestConfigs"] {
                Value::Array(configs) => configs.push(health::request()),
                absent => *absent = json!([health::request()]),
            }
        }
        Ok(spec)
    }
}

impl Patch {
    fn compile(index: usize, entry: &Override, spec: &Value) -> Result<Self, BlueprintError> {
        let body = match (&entry.json_patch, &entry.strategic_merge) {
            (Some(operations), None) => Value::Array(operations.clone()),
            (None, Some(patch @ Value::Object(_))) => patch.clone(),
            _ => return Err(BlueprintError::Patches(index)),
        };
        let manifests = spec["workload"]["manifests"]
            .as_array()
            .into_iter()
            .flatten();
        let found: Vec<_> = manifests
            .enumerate()
            .filter(|(_, it)| is_target(&entry.target, it))
            .collect();
        let [(ordinal, _)] = found[..] else {
            return Err(BlueprintError::Target(index, found.len()));
        };
        let field = format!("overrides[{index}].clusterSelector");
        let selector = entry
            .cluster_selector
            .as_ref()
            .map(|it| Selector::compile(&field, it));
        Ok(Self {
            selector: selector.transpose()?.unwrap_or_default(),
            ordinal,
            body,
        })
    }
}

fn is_target(target: &OverrideTarget, manifest: &Value) -> bool {
    let metadata = &manifest["metadata"];
    manifest["kind"] == *target.kind
        && metadata["name"] == *target.name
        && target
            .namespace
            .as_deref()
            .is_none_or(|it| metadata["namespace"] == it)
}
