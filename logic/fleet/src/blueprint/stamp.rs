//! The annotation that ties a rendered work to its revision, so that it need not be rendered again
//! to see whether it is current.

use std::collections::BTreeMap;
use std::fmt;

use muster_api::constants::RENDERED_ANNOTATION;

/// What a work was rendered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    revision: [u8; 32],
    inputs: u64,
    /// The start of the hash of the result. An edit of the spec makes the stamp void.
    spec: u64,
}

impl Stamp {
    pub(super) fn new(revision: [u8; 32], inputs: u64, spec: &[u8; 32]) -> Self {
        Self {
            revision,
            inputs,
            spec: short(spec),
        }
    }

    /// Returns the revision and the [inputs](super::Blueprint::inputs) of a work with this spec.
    pub fn origin(
        annotations: Option<&BTreeMap<String, String>>,
        spec: [u8; 32],
    ) -> ([u8; 32], u64) {
        let stamp = annotations.and_then(|all| Self::parse(all.get(RENDERED_ANNOTATION)?));
        let valid = stamp.filter(|stamp| stamp.spec == short(&spec));
        valid.map_or((spec, 0), |stamp| (stamp.revision, stamp.inputs))
    }

    /// Returns the revision of a rendered work whose spec nobody else has written.
    pub fn revision(annotations: Option<&BTreeMap<String, String>>) -> Option<[u8; 32]> {
        Self::parse(annotations?.get(RENDERED_ANNOTATION)?).map(|it| it.revision)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let (hex, mut revision) = (parts.next()?, [0; 32]);
        for (index, byte) in revision.iter_mut().enumerate() {
            *byte = u8::from_str_radix(hex.get(2 * index..2 * index + 2)?, 16).ok()?;
        }
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        Some(Self {
            revision,
            inputs: number()?,
            spec: number()?,
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.revision {
            write!(f, "{byte:02x}")?;
        }
        write!(f, ".{:x}.{:x}", self.inputs, self.spec)
    }
}

pub(super) fn short(hash: &[u8; 32]) -> u64 {
    hash.first_chunk()
        .map_or(0, |start| u64::from_be_bytes(*start))
}

/// Returns what health rules add to [inputs](super::Blueprint::inputs). They change only the lower half.
pub(super) fn rules_share(hash: &[u8; 32]) -> u32 {
    let start = hash.first_chunk();
    start.map_or(0, |start| u32::from_be_bytes(*start)).max(1)
}

/// Returns whether a change of health rules is all that is between two [inputs](super::Blueprint::inputs).
pub const fn differ_in_rules_only(one: u64, other: u64) -> bool {
    one != other && one >> u32::BITS == other >> u32::BITS
}

/// Returns the name of a revision's hash in approvals and in the record of a failure.
pub fn template_id(hash: &[u8; 32]) -> String {
    format!("{:016x}", short(hash))
}
