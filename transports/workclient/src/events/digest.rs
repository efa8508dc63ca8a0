//! Cheap digests that detect a change without decoding.

pub(super) use muster_contract::hash::text_digest as digest;
use serde_json::value::RawValue;

/// Returns the digest of a raw status, or 0 if there is none.
pub(super) fn status_digest(status: Option<&RawValue>) -> u64 {
    status.map_or(0, |status| digest(status.get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_those_of_the_releases() {
        assert_eq!(digest(""), 0x3040_6ea5_23c5_3def);
        assert_eq!(digest("1234567"), 0xb9a4_f30e_757f_e044);
        assert_eq!(digest("12345678"), 0x40cc_4e54_4a5a_f2cd);
        assert_eq!(
            digest("0b7e7f4c-5d0e-4c3a-9a55-3c2f6f1f8a10"),
            0xa169_6be3_a3ea_6074
        );
    }
}
