//! Merges the layers, and traces problems back to the layer that caused them.

use config::Config;

use super::lookup::{field, set_at};
use super::problem::{Problem, SettingsError};
use super::sources::Sources;
use super::{check, layers};

/// Reads and checks every layer, and lays them over each other.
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

/// The value of one key as text, whatever the others are; `None` where the layers cannot be read.
pub(crate) fn value_of(sources: &Sources, key: &str) -> Option<String> {
    let merged = merge(sources).ok()?.cache;
    let value = key.split('.').try_fold(&merged, field)?;
    Some(value.to_string())
}

/// Something that a setting names cannot be used.
#[derive(Debug)]
pub struct Unusable {
    /// The key with its section.
    pub key: String,
    /// What is wrong, with the key.
    pub message: String,
}

/// Problems with what settings name, each with the place where it is named.
///
/// # Errors
///
/// All of them, if there are any.
pub fn refuse(sources: &Sources, unusable: Vec<Unusable>) -> Result<(), SettingsError> {
    if unusable.is_empty() {
        return Ok(());
    }
    let places = merge(sources)?.cache;
    let problem = |Unusable { key, message }: Unusable| Problem::Unusable {
        place: set_at(&places, &key),
        message,
    };
    Err(SettingsError {
        problems: unusable.into_iter().map(problem).collect(),
    })
}
