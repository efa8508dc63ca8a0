//! What a change of the releases asks of the clusters.

use super::clusters::{History, Review, RolloutResult};
use super::mark::Seen;
use super::target::Cluster;

/// The clusters of a set, as far as a change of its releases depends on them.
pub trait Clusters {
    /// Returns each cluster with a work. It is only called when a release starts or fails.
    fn all(&self) -> Vec<Cluster<'_>>;

    /// Returns the newest release that a work has known of.
    fn seen(&self) -> Seen;

    /// Returns the stored revisions.
    fn history(&self) -> &History;

    /// Returns how the rollout of the current release has ended, if it has.
    fn result(&mut self) -> Option<RolloutResult>;

    /// Returns the stages that the current release has got through, and that its record lacks.
    fn newly_passed(&mut self) -> Vec<String>;

    /// Returns whether nothing would fail the current release anymore, least of all this cluster.
    fn has_recovered(&mut self, cluster: &str) -> bool;

    /// Returns the number of a replaced release that has a new result, and that result.
    fn review(&mut self) -> Option<(u32, Review)>;
}
