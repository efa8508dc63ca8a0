//! Merges the layers, and traces problems back to the layer that caused them.

use config::Config;

use super::lookup::{field, origin_of};
use super::problem::{Problem, SettingsError};
use super::sources::Sources;
use super::{check, layers};

/// Reads, checks and merges all layers.
pub(super) fn merge(sources: &Sources) -> Result<Config, SettingsError> {
    let (layers, mut problems) = layers::read(sources);
    let mut builder = Config::builder();
    for layer in layers {
        problems.extend(check::layer(&layer));
        builder = builder.add_source(layer);
    }
    if problems.is_empty() {
        builder
            .build()
            .map_err(|source| SettingsError::from(Problem::Merged { source }))
    } else {
        Err(SettingsError { problems })
    }
}

/// Returns one value as text, without checking for conflicts between keys. Returns `None` if the
/// key is unset or the layers cannot be read.
pub fn lookup_value(sources: &Sources, key: &str) -> Option<String> {
    let merged = merge(sources).ok()?.cache;
    let value = key.split('.').try_fold(&merged, field)?;
    Some(value.to_string())
}

/// A setting that refers to something unusable.
#[derive(Debug)]
pub struct Unusable {
    /// The key with its section.
    pub key: String,
    /// The error message, including the key.
    pub message: String,
}

/// Converts unusable settings to problems that name their origins.
///
/// # Errors
///
/// Fails unless `unusable` is empty.
pub fn reject_unusable(sources: &Sources, unusable: Vec<Unusable>) -> Result<(), SettingsError> {
    if unusable.is_empty() {
        return Ok(());
    }
    let origins = merge(sources)?.cache;
    let problem = |Unusable { key, message }: Unusable| Problem::Unusable {
        origin: origin_of(&origins, &key),
        message,
    };
    Err(SettingsError {
        problems: unusable.into_iter().map(problem).collect(),
    })
}
