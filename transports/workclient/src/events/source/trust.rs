//! Whether a source's store can be the one that its agents have their works from.

use muster_api::ClusterName;

/// What is known about the store behind a source. Agents learn of no absence unless it is trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trust {
    /// It was just created. It is trusted once it has a work.
    New,
    /// It was new, and the agent of this cluster had a work from this source. So another store
    /// exists, for example on a volume that is not mounted.
    Disputed(ClusterName),
    /// It has had works, or an operator has confirmed it.
    Trusted,
}
