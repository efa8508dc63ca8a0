//! The identity of a work.

use muster_api::{ClusterName, WorkName};

/// Identity of a work: the cluster's namespace and the work's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkKey {
    /// Cluster name, which is the namespace on the hub.
    pub cluster: ClusterName,
    /// Work name.
    pub name: WorkName,
}
