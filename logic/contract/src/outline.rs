//! The outline of a work's spec, which the embedded hub returns to a reader that needs no manifests.
//!
//! It is the spec with one stand-in in place of all manifests. `muster_inspect::outline` makes it.
//! Other servers, and the embedded one for a small spec, return the whole spec to such a reader.
//! An outline must never be written back, or sent to an agent.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The first field of an outline in a response. The schemas prune it from works and sets.
pub const MARKER: &str = "$shared";
/// Starts an outline in a response.
const START: &str = "{\"$shared\":\"";

/// Returns the name under which the hub stores the whole spec, if this text is only its outline.
pub fn shared_name(spec: &str) -> Option<&str> {
    Some(spec.strip_prefix(START)?.split_once('"')?.0)
}

/// The digests of a whole spec, which its outline carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digests {
    /// The hash by which a set compares it with a template.
    pub hash: [u8; 32],
    /// The [digest](crate::hash::text_digest) of its text.
    pub text: u64,
}

/// [`Digests`] in hexadecimal digits.
#[derive(Serialize, Deserialize)]
struct Stored {
    hash: String,
    text: String,
}

impl Digests {
    /// Returns the manifest that stands in for all others. `traces` has what readers search for.
    pub fn stand_in(self, traces: &[Value]) -> Value {
        let digests = Stored {
            hash: hex::encode(self.hash),
            text: format!("{:016x}", self.text),
        };
        json!({
            "apiVersion": "muster.dev/v1", "kind": "Outline", "metadata": {"name": "outline"},
            "digests": digests, "traces": traces,
        })
    }

    /// Reads them from an outline. Returns `None` for a whole spec, whatever its manifests are.
    pub fn read(spec: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Outline {
            workload: Workload,
        }
        #[derive(Deserialize)]
        struct Workload {
            manifests: [StandIn; 1],
        }
        #[derive(Deserialize)]
        struct StandIn {
            digests: Stored,
        }
        shared_name(spec)?;
        let outline: Outline = serde_json::from_str(spec).ok()?;
        let [StandIn { digests }] = outline.workload.manifests;
        Some(Self {
            hash: hex::decode(&digests.hash).ok()?.try_into().ok()?,
            text: u64::from_str_radix(&digests.text, 16).ok()?,
        })
    }
}

/// Returns the [digest](crate::hash::text_digest) of a spec, from its text or from its outline.
pub fn spec_digest(spec: &str) -> u64 {
    Digests::read(spec).map_or_else(|| crate::hash::text_digest(spec), |it| it.text)
}
