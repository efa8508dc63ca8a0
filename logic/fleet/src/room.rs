//! Estimates what the works of a set take in the store of an embedded hub.
//!
//! The sizes are rounded up from the works of podinfo, ingress-nginx, Argo CD and kube-prometheus.

use crate::blueprint::Blueprint;
use crate::replicaset::clusters;

/// The metadata of a work with its managed fields, and its spec without the manifests.
const WORK_BYTES: usize = 3_700;
/// The conditions of a work, and the managed fields of its status.
const STATUS_BYTES: usize = 2_300;
/// The status of one manifest, and its name in the outline of the spec.
const MANIFEST_BYTES: usize = 1_000;
/// What the values of one cluster change in a shared spec.
const EDIT_BYTES: usize = 256;
/// The store keeps a smaller spec in each work.
const MIN_SHARED_BYTES: usize = 2 << 10;

/// What a set has yet to add to the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Need {
    /// The number of works.
    pub works: usize,
    /// The JSON of the works that share a spec, without that spec. The store may page it out.
    pub paged_bytes: usize,
    /// The revision, each shared spec once, and all of the other works.
    pub resident_bytes: usize,
}

/// By how much a need exceeds the budget of the store, in bytes of that budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    /// The need, and what other sets have yet to write.
    pub needed: usize,
    /// What new objects may still take.
    pub free: usize,
    /// The whole budget.
    pub limit: usize,
}

impl Shortage {
    /// Says why so many clusters do not get a set.
    pub(crate) fn describe(self, count: usize) -> String {
        format!(
            "the hub has no room for {}: the works that it has yet to write need {} MiB, and {} of \
             {} MiB are free, so raise hub.max_objects_mib or delete a set",
            clusters(count),
            self.needed.div_ceil(1 << 20),
            self.free >> 20,
            self.limit >> 20
        )
    }
}

/// The size of a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// The works of one cluster.
    works: usize,
    manifests: usize,
    /// The specs of those works.
    spec_bytes: usize,
    varies: bool,
}

impl Footprint {
    /// Measures a blueprint that has its parts.
    pub(crate) fn of(blueprint: &Blueprint) -> Self {
        let sizes: Vec<usize> = (blueprint.manifests().map(|it| it.to_string().len())).collect();
        let template = blueprint.template().get().len();
        Self {
            works: blueprint.variations().parts.len() + 1,
            manifests: sizes.len(),
            spec_bytes: template.max(sizes.iter().sum()),
            varies: blueprint.varies(),
        }
    }

    /// Returns whether its works take more than those of `other`, apart from their shared specs.
    pub(crate) const fn exceeds(self, other: Self) -> bool {
        self.works > other.works || self.manifests > other.manifests
    }

    /// Returns the need of clusters that have no work, and of those whose first work has no status.
    /// A set that `is_new` has yet to store its revision and its specs.
    pub(crate) fn need(self, unwritten: usize, unreported: usize, is_new: bool) -> Need {
        let all = unwritten + unreported;
        let works = all * self.works - unreported;
        let own = works * WORK_BYTES
            + all * (self.works * STATUS_BYTES + self.manifests * MANIFEST_BYTES);
        let copy = usize::from(is_new && unwritten > 0) * self.spec_bytes;
        if self.spec_bytes < MIN_SHARED_BYTES {
            return Need {
                works,
                paged_bytes: 0,
                resident_bytes: copy + own + unwritten * self.spec_bytes,
            };
        }
        Need {
            works,
            paged_bytes: own,
            resident_bytes: 2 * copy + usize::from(self.varies) * works * EDIT_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: Footprint = Footprint {
        works: 3,
        manifests: 100,
        spec_bytes: 1 << 20,
        varies: false,
    };

    #[test]
    fn only_a_small_spec_counts_in_each_work() {
        let (one, many) = (LARGE.need(1, 0, true), LARGE.need(1_000, 0, true));
        assert_eq!((many.works, many.resident_bytes), (3_000, 2 << 20));
        assert_eq!(many.paged_bytes, 1_000 * one.paged_bytes);
        assert_eq!(LARGE.need(1_000, 0, false).resident_bytes, 0);

        let small = Footprint {
            works: 1,
            manifests: 1,
            spec_bytes: 1_000,
            varies: false,
        };
        let need = small.need(10, 0, false);
        let each = WORK_BYTES + STATUS_BYTES + MANIFEST_BYTES + 1_000;
        assert_eq!((need.paged_bytes, need.resident_bytes), (0, 10 * each));
    }

    #[test]
    fn a_cluster_that_has_yet_to_report_needs_all_but_its_first_work() {
        let (unwritten, unreported) = (LARGE.need(1, 0, false), LARGE.need(0, 1, false));
        assert_eq!(unreported.works, 2);
        assert_eq!(unreported.paged_bytes + WORK_BYTES, unwritten.paged_bytes);
        assert_eq!(LARGE.need(0, 0, true), Need::default());
    }
}
