//! Divides the manifests of an application into works.
//!
//! The result depends on the manifests alone, so that it is the same with and without a hub.

use muster_api::work::{MAX_OBJECT_BYTES, Manifest};
use muster_contract::manifest::DEFAULT_MANIFEST_LIMIT_BYTES;
use muster_yaml::documents::Document;

use super::bundle::Bundle;
use super::error::{ApplicationError, MAX_APPLICATION_BYTES, MAX_PARTS};
use super::order::Phase;

/// During a rollout, a work also holds a stub of each object that leaves it. No work gets more
/// objects than have room here as stubs, so any version can follow any other.
const STUB_BYTES: usize = 36_000;
/// Kept free for the metadata of a work, and the hub's entries in `manifestConfigs`.
const HUB_BYTES: usize = 3_000;
/// The hub keeps a work with a Secret in a Secret, which holds 1 MiB.
const MAX_SECRET_BYTES: usize = 1_000_000;
/// The field names of a stub and of its entry in `manifestConfigs`.
const STUB_FRAME_BYTES: usize = 260;

/// Returns the manifests of the template, and then those of each part. `shared_bytes` is the size of
/// what every work has besides its manifests.
pub(super) fn split(
    bundle: &Bundle,
    shared_bytes: usize,
    most_objects: Option<usize>,
) -> Result<Vec<Vec<Manifest>>, ApplicationError> {
    let room = (DEFAULT_MANIFEST_LIMIT_BYTES - STUB_BYTES - HUB_BYTES).saturating_sub(shared_bytes);
    let (mut sized, mut total, mut all_bytes, mut all_stubs) = (Vec::new(), 0, 0, 0);
    for (phase, document) in &bundle.manifests {
        let manifest = Manifest::from_value(&document.object)?;
        let (bytes, stub) = (stored_bytes(manifest.as_json()), stub_bytes(document));
        let limit = match document.kind() {
            "Secret" => MAX_SECRET_BYTES,
            _ => MAX_OBJECT_BYTES,
        };
        let limit = limit.saturating_sub(shared_bytes);
        if bytes > limit {
            return Err(ApplicationError::ObjectTooLarge {
                object: document.to_string(),
                bytes,
                limit,
            });
        }
        total += manifest.as_json().len();
        (all_bytes, all_stubs) = (all_bytes + bytes, all_stubs + stub);
        sized.push((manifest, *phase, document.kind(), bytes, stub));
    }
    if total > MAX_APPLICATION_BYTES {
        return Err(ApplicationError::TooLarge(total));
    }

    let is_large = all_bytes > room || all_stubs > STUB_BYTES;
    let (mut works, mut work) = (Vec::new(), Vec::new());
    let (mut used, mut stubs, mut last) = (0, 0, (Phase::Definitions, ""));
    for (manifest, phase, kind, bytes, stub) in sized {
        // An object that exceeds the room gets a work of its own.
        let is_full =
            used + bytes > room || stubs + stub > STUB_BYTES || Some(work.len()) == most_objects;
        // Ending early where the kind changes keeps a change of size from moving all later objects.
        let is_half_full = used > room / 2 || stubs > STUB_BYTES / 2;
        let ends_definitions = last.1 == "CustomResourceDefinition" && phase != last.0;
        let is_boundary = ends_definitions || is_half_full && kind != last.1;
        if !work.is_empty() && (is_full || is_large && is_boundary) {
            works.push(std::mem::take(&mut work));
            (used, stubs) = (0, 0);
        }
        work.push(manifest);
        (used, stubs, last) = (used + bytes, stubs + stub, (phase, kind));
    }
    if works.len() > MAX_PARTS {
        return Err(ApplicationError::TooManyParts(works.len()));
    }
    works.push(work);
    Ok(works)
}

/// Returns the size of JSON in a list, after Go has written it with its escapes for HTML.
fn stored_bytes(json: &str) -> usize {
    let escaped = json.matches(['<', '>', '&', '\u{2028}', '\u{2029}']);
    json.len() + 5 * escaped.count() + 4
}

/// Returns an upper bound. The entry has the group and the resource where the stub has the type.
fn stub_bytes(document: &Document) -> usize {
    let api_version = document.object["apiVersion"].as_str().unwrap_or_default();
    let namespace = document.namespace().unwrap_or_default();
    let texts = [api_version, document.kind(), namespace, document.name()];
    STUB_FRAME_BYTES + 2 * texts.map(str::len).iter().sum::<usize>()
}
