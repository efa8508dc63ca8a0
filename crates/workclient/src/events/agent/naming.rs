//! The names of works in the local API.

use muster_api::work::ManifestWork;
use muster_apimachinery::validation::{MAX_DNS_SUBDOMAIN, is_dns_subdomain};

use crate::events::digest::digest;

/// Annotation with the name that a work has at its source, where it has another one here.
pub(super) const NAME_ANNOTATION: &str = "muster.dev/name-at-source";
/// Letters of a uid that tell one work from another of its name.
const UID_LETTERS: usize = 8;

pub(super) fn as_at_source(work: &mut ManifestWork, version: i64) {
    work.metadata.generation = Some(version);
    let annotations = work.metadata.annotations.as_mut();
    if let Some(name) = annotations.and_then(|annotations| annotations.remove(NAME_ANNOTATION)) {
        work.metadata.name = Some(name);
    }
}

/// Whether an object can have this name.
pub(super) fn is_name(name: &str) -> bool {
    name.len() <= MAX_DNS_SUBDOMAIN && is_dns_subdomain(name)
}

/// The name of a work whose source gives it none that an object can have.
pub(super) fn name_of(uid: &str) -> String {
    if is_name(uid) {
        return uid.to_owned();
    }
    format!("work-{:016x}", digest(uid))
}

pub(super) fn with_uid(name: &str, uid: &str) -> String {
    let letters = uid.bytes().filter(u8::is_ascii_alphanumeric);
    let letters: Vec<u8> = letters.take(UID_LETTERS).collect();
    let letters = String::from_utf8_lossy(&letters).to_ascii_lowercase();
    let most = MAX_DNS_SUBDOMAIN - UID_LETTERS - 1;
    let name = name.get(..most).unwrap_or(name);
    format!("{}-{letters}", name.trim_end_matches(['-', '.']))
}
