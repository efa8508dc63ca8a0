//! Names of `AppliedManifestWork`s: `<hub hash>-<work name>`.

use ring::digest::{SHA256, digest};

/// Maximum length of a work name that yields a valid `AppliedManifestWork` name: 253 bytes minus
/// the hash and the hyphen.
pub const MAX_WORK_NAME_BYTES: usize = 253 - 64 - 1;

/// Returns the lowercase hex SHA-256 of the hub's API server URL or broker address, exactly as
/// configured. Two spellings of one URL count as different hubs.
pub fn hub_hash(url: &str) -> String {
    hex::encode(digest(&SHA256, url.as_bytes()))
}

/// Returns the name of a work's `AppliedManifestWork`.
pub fn applied_work_name(hub_hash: &str, work: &str) -> String {
    format!("{hub_hash}-{work}")
}

/// Returns whether an `AppliedManifestWork` belongs to a hub. Like upstream, this only checks the
/// name's prefix.
pub fn belongs_to_hub(hub_hash: &str, applied_work: &str) -> bool {
    applied_work.starts_with(hub_hash)
}

/// Returns the work name of an `AppliedManifestWork`, if it belongs to the hub.
pub fn work_name<'a>(hub_hash: &str, applied_work: &'a str) -> Option<&'a str> {
    let rest = applied_work.strip_prefix(hub_hash)?;
    Some(rest.strip_prefix('-').unwrap_or(applied_work))
}
