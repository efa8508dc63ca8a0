//! A digest that a hub and an agent both compute, to tell whether they have the same work.

use std::collections::BTreeMap;
use std::hash::Hasher;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_cloudevents::work::{
    DATA_TYPE_ANNOTATION, DIGEST_ANNOTATION, SEQUENCE_ANNOTATION, SOURCE_LABEL,
};
use muster_contract::hash::write_text;
use siphasher::sip::SipHasher13;

/// The labels and annotations that a work gains or loses on its way. One that is missing here only
/// causes a needless send.
const NOT_COMPARED: [&str; 7] = [
    SOURCE_LABEL,
    DATA_TYPE_ANNOTATION,
    DIGEST_ANNOTATION,
    SEQUENCE_ANNOTATION,
    "kubectl.kubernetes.io/last-applied-configuration",
    "muster.dev/name-at-source",
    "muster.dev/received",
];

/// Returns the digest of the labels and annotations that are sent.
pub(super) fn metadata_digest(meta: &ObjectMeta) -> u64 {
    let mut hasher = SipHasher13::new();
    for (map, place) in [&meta.labels, &meta.annotations].into_iter().zip(0_u8..) {
        for (key, value) in map.iter().flat_map(BTreeMap::iter) {
            if !NOT_COMPARED.contains(&key.as_str()) {
                hasher.write_u8(place);
                write_text(&mut hasher, key);
                write_text(&mut hasher, value);
            }
        }
    }
    hasher.finish()
}

/// Combines the digests of metadata and spec into the one that a resync request carries.
#[allow(clippy::cast_possible_truncation, reason = "a shorter digest")]
pub(super) const fn combine(metadata: u64, spec: u64) -> u32 {
    (metadata ^ spec) as u32
}

/// Returns the digest of a received work, if its source is a muster hub.
pub fn copy_digest(meta: &ObjectMeta) -> Option<u32> {
    let spec = meta.annotations.as_ref()?.get(DIGEST_ANNOTATION)?;
    let spec = u64::from_str_radix(spec, 16).ok()?;
    Some(combine(metadata_digest(meta), spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_of_metadata_does_not_change() {
        let mut meta = ObjectMeta::default();
        assert_eq!(metadata_digest(&meta), 0xd1fb_a762_150c_532c);
        meta.labels = Some([("app".to_owned(), "web".to_owned())].into());
        meta.annotations = Some([("note".to_owned(), "a".to_owned())].into());
        assert_eq!(metadata_digest(&meta), 0xc04e_bb20_c279_4394);
    }
}
