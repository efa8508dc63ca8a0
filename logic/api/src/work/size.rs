//! How large the manifests of a work may be.

use super::Manifest;

/// The bytes of all manifests that every agent and transport takes, as in OCM.
const USUAL_BYTES: usize = 500 * 1024;
/// The bytes of one manifest. etcd takes 1.5 MiB, and the work needs room for its status.
pub const MAX_OBJECT_BYTES: usize = 1_450_000;
/// The bytes of the manifests beside a large one, which are the stubs of objects that leave the work.
const BESIDE_BYTES: usize = 40_000;

/// Returns the limit on the bytes of these manifests. It is higher for one large object on its own.
pub fn size_limit(manifests: &[Manifest]) -> usize {
    let sizes = || manifests.iter().map(|it| it.as_json().len());
    if sizes().sum::<usize>() - sizes().max().unwrap_or_default() <= BESIDE_BYTES {
        MAX_OBJECT_BYTES + BESIDE_BYTES
    } else {
        USUAL_BYTES
    }
}
