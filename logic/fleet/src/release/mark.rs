//! What a work remembers of its cluster's past. The hub writes it together with the spec.

use std::collections::BTreeMap;
use std::fmt;

use muster_api::constants::CATCH_UP_LABEL;
use muster_contract::annotations::ROLLBACK_ANNOTATION;
use serde::{Deserialize, Serialize};

use super::identity::Pin;

/// Annotation on a set: the number and the state of its release, as JSON. On a work: the release
/// that it has, and the revision to which its cluster would go back.
pub const RELEASE_ANNOTATION: &str = "muster.dev/release";

/// The release of a work, and the revisions to which its cluster would go back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Mark {
    /// The release that has brought its revision to the cluster. It is 0 for a work that a hub
    /// before version 0.5 has written.
    pub release: u32,
    /// The newest revision that had succeeded there, and was not failing when the cluster left it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub good: Option<Pin>,
    /// The next older such revision, for the case that a release of the newest one fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older: Option<Pin>,
    /// The revision that the cluster ran before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Pin>,
    /// The release in whose place the cluster has got this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u32>,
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

    /// Returns the revisions that its cluster may go back to, the best first.
    pub fn earlier(&self) -> impl Iterator<Item = Pin> + use<> {
        [self.good, self.older, self.before].into_iter().flatten()
    }

    /// Reads the mark of a work. Without one, it takes what earlier hubs have left on the work.
    pub fn read(annotations: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> Self {
        let text = annotations.get(RELEASE_ANNOTATION);
        let stored = text.and_then(|it| serde_json::from_str(it).ok());
        stored.unwrap_or_else(|| {
            let before = labels.get(CATCH_UP_LABEL).and_then(|it| it.parse().ok());
            Self {
                before: before.map(|revision| Pin {
                    revision,
                    release: 0,
                }),
                replaces: annotations.contains_key(ROLLBACK_ANNOTATION).then_some(0),
                ..Self::default()
            }
        })
    }
}

/// The value of the annotation.
impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
