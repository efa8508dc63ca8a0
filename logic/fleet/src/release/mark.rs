//! What a work remembers of its cluster's past. The hub writes it together with the spec.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::identity::Pin;
use super::record::is_zero;

/// Annotation on a set: its releases and their states, as JSON. On a work: the release that it has,
/// and the one that its cluster ran before.
pub const RELEASE_ANNOTATION: &str = "muster.dev/release";

/// The release of a work, and what its cluster ran before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Mark {
    /// The release that has brought its revision to the cluster. It is 0 for a work of another hub.
    pub release: u32,
    /// The release that the cluster ran before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Pin>,
    /// The failed or replaced release in whose place the cluster has got this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u32>,
    /// The newest release that the cluster has got, if that is not `release`.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) newest: u32,
    /// Bit `n` says that the cluster has never run the release `n` before its newest. Only the hooks
    /// depend on that.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) missed: u32,
}

/// The newest release that works know of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// Its number.
    pub number: u32,
    /// Whether a cluster has got another revision in its place.
    pub has_ended: bool,
}

impl Mark {
    /// Returns the newest release that it knows of.
    pub fn seen(&self) -> Seen {
        Seen {
            number: self.release.max(self.replaces.unwrap_or(0)),
            has_ended: self.replaces >= Some(self.release),
        }
    }

    /// Returns the newest release that its cluster has got.
    pub(crate) fn highest(&self) -> u32 {
        self.newest.max(self.release)
    }

    fn bit(&self, number: u32) -> Option<u32> {
        let age = self.highest().checked_sub(number)?;
        Some(1_u32.checked_shl(age).unwrap_or(0))
    }

    /// Returns whether its cluster has got a release. One that is too old to know counts.
    pub(super) fn has_had(&self, number: u32) -> bool {
        self.bit(number).is_some_and(|it| self.missed & it == 0)
    }

    /// Returns the mark of a work that has a release.
    pub(super) fn with(self, release: u32) -> Self {
        let known = self.highest();
        let missed = match self.bit(release) {
            Some(bit) => self.missed & !bit,
            // The releases in between are missed, but not the two at the ends.
            None => 1_u32
                .checked_shl(release - known)
                .map_or(!1, |gap| (self.missed << (release - known)) | (gap - 2)),
        };
        Self {
            release,
            newest: if known > release { known } else { 0 },
            missed,
            ..self
        }
    }

    /// Notes that the agent has never begun a release.
    pub(super) fn without(self, number: u32) -> Self {
        Self {
            missed: self.missed | self.bit(number).unwrap_or(0),
            ..self
        }
    }

    /// Reads the mark of a work. An invalid one counts as absent.
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        let text = annotations.get(RELEASE_ANNOTATION);
        (text.and_then(|it| serde_json::from_str(it).ok())).unwrap_or_default()
    }
}

/// The value of the annotation.
impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
