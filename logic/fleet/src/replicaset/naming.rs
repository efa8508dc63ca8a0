//! Deterministic identity of the works of a replica set.

use std::collections::BTreeMap;

use muster_api::constants as names;
use muster_apimachinery::validation::{MAX_DNS_SUBDOMAIN, MAX_LABEL_VALUE};
use muster_contract::parts::INFIX;
use ring::digest::{Context, SHA256};

/// Hex digits of the hash in names (40 bits). Names only need to be unique within a cluster
/// namespace, where 1,000 sets with the same prefix have a 1 in 2 million chance of a collision.
const HASH_DIGITS: usize = 10;

/// Maximum length of a work name. The AppliedManifestWork name prepends a 64-digit hub hash and a
/// dash, and must fit in 253 characters.
pub const MAX_WORK_NAME: usize = 188;

fn hash<P: AsRef<[u8]>>(parts: &[P]) -> String {
    let mut digest = Context::new(&SHA256);
    for part in parts {
        digest.update(part.as_ref());
        digest.update(&[0]);
    }
    hex::encode(&digest.finish().as_ref()[..HASH_DIGITS / 2])
}

/// Truncates `text` to `max` bytes and trims characters that cannot precede a dash or end a name.
/// Kubernetes names are ASCII, so a byte is a character.
fn truncate_str(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].trim_end_matches(['-', '.', '_'])
}

/// Returns the value of a work's owner label: `<namespace>.<name>`, as upstream.
///
/// Differs from upstream: a value too long for a label is truncated and hashed. Upstream creates no
/// work and reports `InvalidManifestWorkName`.
pub fn owner_label(namespace: &str, name: &str) -> String {
    let plain = format!("{namespace}.{name}");
    if plain.len() <= MAX_LABEL_VALUE {
        return plain;
    }
    let hash = hash(&[namespace, name]);
    format!(
        "{}-{hash}",
        truncate_str(&plain, MAX_LABEL_VALUE - HASH_DIGITS - 1)
    )
}

/// Returns the name of a set's work in each cluster of a placement.
///
/// Differs from upstream: the name is deterministic, so a repeated create (stale cache, restart,
/// two hubs) finds the existing work instead of adding one. Upstream lets the API server generate
/// names. The hash avoids collisions with works that users create.
pub fn work_name(namespace: &str, name: &str, placement: &str) -> String {
    let hash = hash(&[namespace, name, placement]);
    format!(
        "{}-{hash}",
        truncate_str(name, MAX_WORK_NAME - HASH_DIGITS - 1)
    )
}

/// The works of a set's parts would have names that no agent can record.
#[derive(Debug, thiserror::Error)]
#[error("metadata.name: a set with {parts} parts can have a name of {limit} characters")]
pub struct NameTooLong {
    parts: usize,
    limit: usize,
}

/// Checks that the names of the works of a set leave room for the numbers of its parts.
///
/// # Errors
///
/// Fails if the name of the last one would exceed [`MAX_WORK_NAME`].
pub fn check_part_names(name: &str, parts: usize) -> Result<(), NameTooLong> {
    let limit = MAX_WORK_NAME - HASH_DIGITS - 1 - INFIX.len() - parts.to_string().len();
    if parts > 0 && name.len() > limit {
        return Err(NameTooLong { parts, limit });
    }
    Ok(())
}

/// Returns the name of the revision that stores a template.
///
/// Deterministic, like [`work_name`]. The UID keeps a recreated set from colliding with leftover
/// revisions.
pub fn revision_name(name: &str, uid: &str, template: &[u8; 32]) -> String {
    let hash = hash(&[uid.as_bytes(), template]);
    format!(
        "{}-{hash}",
        truncate_str(name, MAX_DNS_SUBDOMAIN - HASH_DIGITS - 1)
    )
}

/// Returns the value of a work's placement label: the placement's name, hashed if too long.
pub fn placement_label(placement: &str) -> String {
    if placement.len() <= MAX_LABEL_VALUE {
        return placement.to_owned();
    }
    let hash = hash(&[placement]);
    format!(
        "{}-{hash}",
        truncate_str(placement, MAX_LABEL_VALUE - HASH_DIGITS - 1)
    )
}

/// Returns the labels of the works of a set's placement: the template's, and those that name both.
pub(super) fn work_labels(
    namespace: &str,
    set: &str,
    placement: &str,
    of_template: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut labels = of_template.clone();
    labels.insert(
        names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY.to_owned(),
        owner_label(namespace, set),
    );
    labels.insert(
        names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY.to_owned(),
        placement_label(placement),
    );
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_of_63_characters_stays_and_one_of_64_is_hashed() {
        let name = "n".repeat(63 - "ns.".len());
        assert_eq!(owner_label("ns", &name), format!("ns.{name}"));
        let label = owner_label("ns", &format!("{name}n"));
        assert_eq!(label.len(), 63);
        assert!(label.starts_with("ns.nnn"), "{label}");
        assert_ne!(label, owner_label("ns", &format!("{name}m")));
    }

    #[test]
    fn names_are_stable_distinct_and_short_enough() {
        let name = work_name("default", "web", "all");
        assert_eq!(name, work_name("default", "web", "all"));
        assert!(name.starts_with("web-") && name.len() == 14, "{name}");
        assert_ne!(name, work_name("default", "web", "other"));
        assert_ne!(name, work_name("other", "web", "all"));
        // Placements with a common prefix get different names.
        assert_ne!(work_name("a", "b", "cd"), work_name("a", "b", "c"));
        assert!(work_name("ns", &"x".repeat(253), "p").len() <= MAX_WORK_NAME);
        let fits = |length, parts| check_part_names(&"x".repeat(length), parts).is_ok();
        assert!(fits(253, 0) && fits(170, 9) && !fits(171, 1) && !fits(170, 10));
        assert!(work_name("ns", &format!("{}.y", "x".repeat(176)), "p").contains("x-"));
    }

    #[test]
    fn revision_names_differ_by_set_and_template() {
        let name = revision_name("web", "uid", &[1; 32]);
        assert!(name.starts_with("web-") && name.len() == 14, "{name}");
        assert_eq!(name, revision_name("web", "uid", &[1; 32]));
        assert_ne!(name, revision_name("web", "uid", &[2; 32]));
        assert_ne!(name, revision_name("web", "other", &[1; 32]));
        assert_eq!(revision_name(&"x".repeat(253), "uid", &[1; 32]).len(), 253);
    }

    #[test]
    fn long_placement_names_become_valid_labels() {
        assert_eq!(placement_label("all"), "all");
        assert_eq!(placement_label(&"p".repeat(200)).len(), 63);
    }
}
