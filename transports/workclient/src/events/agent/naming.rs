//! The names of works in the local API.

use muster_api::work::ManifestWork;
use muster_apimachinery::validation::{MAX_DNS_SUBDOMAIN, is_dns_subdomain};

use crate::events::digest::digest;

/// Annotation with a work's original name, if its local name differs.
pub(super) const NAME_ANNOTATION: &str = "muster.dev/name-at-source";
/// Label on a work that an agent keeps on disk: which state of it that is. The agent copies labels to
/// the work's record, so a difference between the two shows that the disk is out of date.
///
/// The part before the first `-` stands for the work's UID.
pub const RECEIVED_LABEL: &str = "muster.dev/received";
/// Number of UID characters in the suffix that disambiguates a name.
const UID_SUFFIX_LEN: usize = 8;

pub(super) fn restore_source_identity(work: &mut ManifestWork, version: i64) {
    work.metadata.generation = Some(version);
    if let Some(labels) = &mut work.metadata.labels {
        labels.remove(RECEIVED_LABEL);
    }
    let annotations = work.metadata.annotations.as_mut();
    if let Some(name) = annotations.and_then(|annotations| annotations.remove(NAME_ANNOTATION)) {
        work.metadata.name = Some(name);
    }
}

/// Returns whether this is a valid object name.
pub(super) fn is_name(name: &str) -> bool {
    name.len() <= MAX_DNS_SUBDOMAIN && is_dns_subdomain(name)
}

/// Derives a name for a work that arrived without a valid one.
pub(super) fn name_of(uid: &str) -> String {
    if is_name(uid) {
        return uid.to_owned();
    }
    format!("work-{:016x}", digest(uid))
}

pub(super) fn with_uid(name: &str, uid: &str) -> String {
    let letters = uid.bytes().filter(u8::is_ascii_alphanumeric);
    let letters: Vec<u8> = letters.take(UID_SUFFIX_LEN).collect();
    let letters = String::from_utf8_lossy(&letters).to_ascii_lowercase();
    let most = MAX_DNS_SUBDOMAIN - UID_SUFFIX_LEN - 1;
    let name = name.get(..most).unwrap_or(name);
    format!("{}-{letters}", name.trim_end_matches(['-', '.']))
}
