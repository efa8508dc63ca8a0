//! One override, compiled against the manifests of a revision.

use std::error::Error;

use muster_api::set_options::{Override, OverrideTarget};
use muster_apimachinery::labels::Selector;
use serde_json::Value;

use super::error::{BlueprintError, MAX_PATCHED_BYTES, RenderError};
use super::variables::manifest_name;

/// Applies a JSON patch if the second argument is a list, and otherwise a strategic merge patch.
pub type Patcher = fn(&mut Value, &Value) -> Result<(), Box<dyn Error + Send + Sync>>;

#[derive(Debug)]
pub(super) struct Patch {
    index: usize,
    pub(super) selector: Selector,
    /// The positions of the part and of the manifest in it. `None` if that part is not loaded.
    pub(super) target: Option<(usize, usize)>,
    pub(super) body: Value,
}

impl Patch {
    /// Finds the target among `specs`. Unless they are all that the revision has, it may be absent.
    pub(super) fn compile(
        index: usize,
        entry: &Override,
        specs: &[Value],
        is_complete: bool,
    ) -> Result<Self, BlueprintError> {
        let body = match (&entry.json_patch, &entry.strategic_merge) {
            (Some(operations), None) => Value::Array(operations.clone()),
            (None, Some(patch @ Value::Object(_))) => patch.clone(),
            _ => return Err(BlueprintError::Patches(index)),
        };
        let mut found = Vec::new();
        for (part, spec) in specs.iter().enumerate() {
            let manifests = spec["workload"]["manifests"].as_array();
            let manifests = manifests.into_iter().flatten().enumerate();
            let targets = manifests.filter(|(_, it)| is_target(&entry.target, it));
            found.extend(targets.map(|(ordinal, _)| (part, ordinal)));
        }
        if found.len() > 1 || found.is_empty() && is_complete {
            return Err(BlueprintError::Target(index, found.len()));
        }
        let field = format!("overrides[{index}].clusterSelector");
        let selector = entry.cluster_selector.as_ref();
        let selector = selector.map(|it| Selector::compile(&field, it));
        Ok(Self {
            index,
            selector: selector.transpose()?.unwrap_or_default(),
            target: found.pop(),
            body,
        })
    }

    pub(super) fn apply(&self, manifest: &mut Value, patcher: Patcher) -> Result<(), RenderError> {
        let name = manifest_name(manifest).unwrap_or_default();
        let is_secret = manifest["kind"] == "Secret";
        let original = self.body.is_array().then(|| manifest.clone());
        if let Err(error) = patcher(manifest, &self.body) {
            let cause = original.and_then(|it| self.failing_operation(it, patcher));
            // The patcher's own words may quote values.
            let own = || (!is_secret).then(|| error.to_string());
            let cause = cause
                .or_else(own)
                .unwrap_or_else(|| "the patch does not fit".to_owned());
            return Err(RenderError::Patch(self.index, name, cause));
        }
        if original.is_some() && is_too_large(manifest) {
            return Err(RenderError::TooLarge(self.index));
        }
        Ok(())
    }

    /// Applies a JSON patch step by step, to describe the operation that fails.
    fn failing_operation(&self, mut manifest: Value, patcher: Patcher) -> Option<String> {
        for (position, operation) in self.body.as_array()?.iter().enumerate() {
            let text = |field: &str| operation[field].as_str().unwrap_or_default();
            let (op, path) = (text("op"), text("path"));
            let needed = match op {
                "add" | "copy" | "move" => path.rsplit_once('/').unwrap_or_default().0,
                _ => path,
            };
            let mut needed = [needed, text("from")].into_iter();
            let missing = needed.find(|it| manifest.pointer(it).is_none());
            let problem = match patcher(&mut manifest, &Value::Array(vec![operation.clone()])) {
                Ok(()) if op == "copy" && is_too_large(&manifest) => {
                    "it copies too much".to_owned()
                }
                Ok(()) => continue,
                Err(_) => match (missing, op) {
                    (Some(missing), _) => format!("{missing} does not exist"),
                    (None, "test") => "the value differs".to_owned(),
                    (None, _) => "it is not a valid operation there".to_owned(),
                },
            };
            return Some(format!("jsonPatch[{position}] ({op} {path}): {problem}"));
        }
        None
    }
}

fn is_too_large(manifest: &Value) -> bool {
    manifest.to_string().len() > MAX_PATCHED_BYTES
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
