//! The common interface of `[[clusters]]` and `[[sinks]]` entries.

use serde::de::DeserializeOwned;

/// An entry of a list, as it is written.
pub(super) trait Entry: DeserializeOwned {
    /// Its name, by which it is known.
    fn name(&self) -> Option<&str>;
    /// What is wrong, as the rest of a sentence about it.
    fn check(&self) -> Result<(), String>;
}
