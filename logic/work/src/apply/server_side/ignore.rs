//! The fields that server-side apply leaves to the managed cluster.

use md5::{Digest, Md5};
use muster_api::work::{IgnoreField, IgnoreFieldsCondition, ServerSideApplyConfig};
use muster_apimachinery::go_format::write_value;
use muster_contract::manifest::strip_null_timestamps;
use serde_json::Value;
use thiserror::Error;

use super::jq::{JqError, JqPath};
use super::removal::{PathToKey, PointerError, remove_pointer, round_trip_doubles};

/// Maximum number of jq expressions per strategy. Each has its own step budget.
pub const MAX_JQ_EXPRESSIONS: usize = 20;

/// Maximum number of JSONPaths and JSON pointers per strategy. Each may traverse the whole object.
pub const MAX_IGNORED_PATHS: usize = 1_000;

/// Maximum number of paths to evaluate without moving to a blocking thread.
const MAX_INLINE_PATHS: usize = 10;

/// A failure to process `ignoreFields`. The messages appear in a condition, so they start with
/// upstream's wording.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IgnoreFieldsError {
    /// More than [`MAX_JQ_EXPRESSIONS`].
    #[error(
        "updateStrategy.serverSideApply.ignoreFields: {0} jqPathExpressions, more than \
         {MAX_JQ_EXPRESSIONS}"
    )]
    TooManyExpressions(usize),
    /// More than [`MAX_IGNORED_PATHS`].
    #[error(
        "updateStrategy.serverSideApply.ignoreFields: {0} jsonPaths and jsonPointers, more than \
         {MAX_IGNORED_PATHS}"
    )]
    TooManyPaths(usize),
    /// A JSON pointer has an invalid list index.
    #[error("JSON Pointer error in '{pointer}': {source}")]
    Pointer {
        /// The pointer.
        pointer: String,
        /// The cause.
        source: PointerError,
    },
    /// A jq expression failed to compile or run.
    #[error("JQ expression error in '{expression}': {source}")]
    Jq {
        /// The expression.
        expression: String,
        /// The cause.
        source: JqError,
    },
    /// An expression failed only on the live object. The details are withheld, because they may
    /// contain values that must not reach the hub.
    #[error("JQ expression error in '{0}': it fails on the object on the managed cluster")]
    OnLiveObject(String),
    /// An expression failed on the manifest of a Secret. The details would quote its values.
    #[error("JQ expression error in '{0}': it fails on this Secret")]
    OnSecret(String),
}

impl IgnoreFieldsError {
    /// Drops the details that may quote a manifest.
    pub(super) fn about_secret(self) -> Self {
        match self {
            Self::Jq {
                expression,
                source: JqError::Failed(_),
            } => Self::OnSecret(expression),
            other => other,
        }
    }
}

/// A selection of `ignoreFields` entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ignored {
    /// Fields ignored whenever the object exists (`OnSpokePresent`).
    Always,
    /// Those, plus fields ignored until the manifest changes (`OnSpokeChange`).
    UntilChange,
}

/// The compiled `ignoreFields` of a strategy.
#[derive(Debug, Default)]
pub struct IgnoreFields {
    entries: Vec<Entry>,
    /// Whether there are any entries. If so, the annotation is set even if they match nothing.
    configured: bool,
}

#[derive(Debug)]
struct Entry {
    condition: IgnoreFieldsCondition,
    paths: Vec<PathToKey>,
    pointers: Vec<String>,
    expressions: Vec<(String, JqPath)>,
}

impl IgnoreFields {
    /// Compiles the paths and expressions of a strategy.
    ///
    /// As in upstream, an invalid JSONPath removes nothing.
    ///
    /// Differs from upstream: jq expressions of `OnSpokeChange` entries are also validated, because
    /// we use them.
    pub fn compile(config: &ServerSideApplyConfig) -> Result<Self, IgnoreFieldsError> {
        let count = |len: fn(&IgnoreField) -> usize| config.ignore_fields.iter().map(len).sum();
        let expressions: usize = count(|field| field.jq_path_expressions.len());
        if expressions > MAX_JQ_EXPRESSIONS {
            return Err(IgnoreFieldsError::TooManyExpressions(expressions));
        }
        let paths: usize = count(|field| field.json_paths.len() + field.json_pointers.len());
        if paths > MAX_IGNORED_PATHS {
            return Err(IgnoreFieldsError::TooManyPaths(paths));
        }
        let entries: Result<_, _> = config.ignore_fields.iter().map(Entry::compile).collect();
        Ok(Self {
            entries: entries?,
            configured: !config.ignore_fields.is_empty(),
        })
    }

    /// Returns whether the strategy has any `ignoreFields` entries.
    pub fn is_configured(&self) -> bool {
        self.configured
    }

    /// Returns whether evaluation may be slow enough to need a blocking thread.
    pub fn is_costly(&self) -> bool {
        let paths = |entry: &Entry| entry.paths.len() + entry.pointers.len();
        self.entries
            .iter()
            .any(|entry| !entry.expressions.is_empty())
            || self.entries.iter().map(paths).sum::<usize>() > MAX_INLINE_PATHS
    }

    /// Removes the fields from a manifest.
    pub fn remove(&self, manifest: &mut Value, ignored: Ignored) -> Result<(), IgnoreFieldsError> {
        self.active_entries(ignored)
            .try_for_each(|entry| entry.remove(manifest))
    }

    /// Removes the fields from a live object. Missing fields are not an error.
    pub(super) fn remove_from_live(
        &self,
        live: &mut Value,
        ignored: Ignored,
    ) -> Result<(), IgnoreFieldsError> {
        self.active_entries(ignored)
            .try_for_each(|entry| entry.remove_from_live(live))
    }

    fn active_entries(&self, ignored: Ignored) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(move |entry| match entry.condition {
                IgnoreFieldsCondition::OnSpokePresent => true,
                IgnoreFieldsCondition::OnSpokeChange => ignored == Ignored::UntilChange,
                // Skip unknown conditions. Ignoring too little gets noticed; ignoring too much does
                // not.
                IgnoreFieldsCondition::Unrecognized(_) => false,
            })
    }

    /// Returns the value of the `open-cluster-management.io/config-spec-hash` annotation: the MD5
    /// of the manifest as Go prints it, without the fields that are always ignored.
    ///
    /// The hash matches upstream's, so taking over a cluster causes no writes.
    pub fn spec_hash(&self, manifest: &Value) -> Result<String, IgnoreFieldsError> {
        let mut remaining = manifest.clone();
        strip_null_timestamps(&mut remaining);
        self.remove(&mut remaining, Ignored::Always)?;
        let mut text = "&{".to_owned();
        write_value(&mut text, &remaining, usize::MAX);
        text.push('}');
        Ok(hex::encode(Md5::digest(text)))
    }
}

impl Entry {
    fn compile(field: &IgnoreField) -> Result<Self, IgnoreFieldsError> {
        let expressions = field.jq_path_expressions.iter().map(|expression| {
            let path = JqPath::compile(expression).map_err(|source| IgnoreFieldsError::Jq {
                expression: expression.clone(),
                source,
            })?;
            Ok((expression.clone(), path))
        });
        let paths = field.json_paths.iter();
        Ok(Self {
            condition: field.condition.clone(),
            paths: paths.filter_map(|path| PathToKey::compile(path)).collect(),
            pointers: field.json_pointers.clone(),
            expressions: expressions.collect::<Result<_, _>>()?,
        })
    }

    fn remove(&self, object: &mut Value) -> Result<(), IgnoreFieldsError> {
        for path in &self.paths {
            path.remove(object);
        }
        for pointer in &self.pointers {
            remove_pointer(object, pointer).map_err(|source| IgnoreFieldsError::Pointer {
                pointer: pointer.clone(),
                source,
            })?;
        }
        if !self.pointers.is_empty() {
            round_trip_doubles(object);
        }
        for (expression, path) in &self.expressions {
            path.remove(object)
                .map_err(|source| IgnoreFieldsError::Jq {
                    expression: expression.clone(),
                    source,
                })?;
        }
        Ok(())
    }

    fn remove_from_live(&self, live: &mut Value) -> Result<(), IgnoreFieldsError> {
        for path in &self.paths {
            path.remove(live);
        }
        for pointer in &self.pointers {
            // If the item is missing, there is nothing to preserve.
            let _ = remove_pointer(live, pointer);
        }
        for (expression, path) in &self.expressions {
            let expression = expression.clone();
            path.remove_from_live(live).map_err(|error| match error {
                JqError::Failed(_) => IgnoreFieldsError::OnLiveObject(expression),
                source => IgnoreFieldsError::Jq { expression, source },
            })?;
        }
        Ok(())
    }
}
