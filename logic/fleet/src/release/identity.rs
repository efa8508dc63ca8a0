//! The short names of revisions in annotations.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The start of a revision's hash, written as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RevisionId(u64);

impl RevisionId {
    /// Returns the identifier of the revision with this hash.
    pub fn of(hash: &[u8; 32]) -> Self {
        Self(hash.first_chunk().map_or(0, |it| u64::from_be_bytes(*it)))
    }
}

impl fmt::Display for RevisionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for RevisionId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl TryFrom<String> for RevisionId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<RevisionId> for String {
    fn from(id: RevisionId) -> Self {
        id.to_string()
    }
}

/// A revision, and the release that has brought it to a cluster. One revision can be in several
/// releases, and only one of those may have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pin {
    /// The revision.
    pub revision: RevisionId,
    /// The number of the release.
    pub release: u32,
}
