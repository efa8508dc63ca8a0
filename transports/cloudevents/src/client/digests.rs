//! The digests in a spec resync request. They show what versions cannot: whether an agent's copy
//! has the labels and annotations that its source has.

use std::collections::HashMap;
use std::fmt::Write;

use muster_api::ResourceId;

use crate::Message;
use crate::event::extension::DIGESTS;
use crate::resync::ResourceVersions;

const DIGITS: usize = 8;
/// The longest string of MQTT.
const MAX_BYTES: usize = 65_535;
/// Stands for a copy without a digest.
const NONE: u32 = 0;

/// Adds the digests to a request that lists all of `own`, if there are any and they fit.
pub(super) fn attach(
    request: &mut Message,
    own: &ResourceVersions,
    max_bytes: usize,
    digest: impl Fn(&str) -> Option<u32>,
) {
    let room = max_bytes.saturating_sub(request.payload.len());
    if own.versions.len() * DIGITS > room.min(MAX_BYTES) {
        return;
    }
    let mut text = String::new();
    for entry in &own.versions {
        let _ = write!(text, "{:08x}", digest(&entry.id).unwrap_or(NONE));
    }
    if text.bytes().any(|digit| digit != b'0') {
        request.set_extension(DIGESTS, text);
    }
}

/// Returns the digests by UID. A text that does not fit the request has none.
pub(super) fn read(text: &str, reported: &ResourceVersions) -> HashMap<ResourceId, u32> {
    if text.len() != reported.versions.len() * DIGITS {
        return HashMap::new();
    }
    let entries = reported.versions.iter().zip(text.as_bytes().chunks(DIGITS));
    let digests = entries.filter_map(|(entry, digits)| {
        let digest = u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
        (digest != NONE).then(|| (entry.id.clone(), digest))
    });
    digests.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resync::ResourceVersion;

    #[test]
    fn digests_arrive_unless_they_are_too_long_or_malformed() {
        let entry = |id: &str| ResourceVersion {
            id: id.into(),
            version: 1,
        };
        let versions = ["a", "b"].map(entry).into();
        let own = ResourceVersions { versions };
        for (max_bytes, expected) in [(15, None), (16, Some("000000000000002a"))] {
            let mut request = Message::default();
            attach(&mut request, &own, max_bytes, |id| {
                (id == "b").then_some(42)
            });
            assert_eq!(request.extension(DIGESTS), expected);
        }
        assert_eq!(read("000000000000002a", &own), [("b".into(), 42)].into());
        for malformed in ["", "0000002a", "0000000é000000x"] {
            assert!(read(malformed, &own).is_empty(), "{malformed}");
        }
    }
}
