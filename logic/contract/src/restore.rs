//! How a work says that it comes from a backup of the hub.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The value of [`EPOCH_ANNOTATION`](crate::annotations::EPOCH_ANNOTATION).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore(pub String);

impl Restore {
    /// Returns the annotation's value for a work that was restored to a generation.
    pub fn new(generation: i64, time: Timestamp) -> Self {
        Self(format!("{generation}@{time}"))
    }

    /// Returns the generation in the backup.
    pub fn generation(&self) -> Option<i64> {
        self.0.split_once('@')?.0.parse().ok()
    }

    /// Returns the time of the restore. Version 0.5 has noted none.
    pub fn time(&self) -> Option<Timestamp> {
        self.0.split_once('@')?.1.parse().ok()
    }
}
