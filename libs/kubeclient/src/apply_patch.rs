//! Writes the body of a server-side apply.
//!
//! kube-apiserver reads that body as YAML 1.1. It refuses control characters that JSON allows, and
//! takes others for line breaks, which lose the spaces around them.

use std::fmt::Write;

use kube::api::Patch;
use serde::Serialize;
use serde_json::value::RawValue;

/// Returns a patch that applies `object` with every character intact.
///
/// # Errors
///
/// Fails if the object has no JSON form.
pub fn apply_patch(object: &impl Serialize) -> serde_json::Result<Patch<Box<RawValue>>> {
    let json = serde_json::to_string(object)?;
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control()
            || ['\u{2028}', '\u{2029}', '\u{feff}', '\u{fffe}', '\u{ffff}'].contains(&c)
        {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    RawValue::from_string(escaped).map(Patch::Apply)
}
