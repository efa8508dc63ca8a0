//! Clusters whose agents run in this process.

use std::collections::BTreeMap;
use std::path::PathBuf;

use muster_apimachinery::validation::{MAX_DNS_LABEL, is_dns_label};
use serde::Deserialize;

use super::list_entry::{Entry, EntryError};

/// A cluster whose agent runs in this process.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Raw")]
pub struct Cluster {
    /// Name, and the namespace on the hub that holds its works.
    pub name: String,
    /// The way to connect to a cluster.
    pub access: ClusterAccess,
    /// Labels for placements to select by.
    pub labels: BTreeMap<String, String>,
}

/// The way to connect to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterAccess {
    /// Uses a kubeconfig.
    Kubeconfig {
        /// The file; `None` infers it as kubectl does.
        file: Option<PathBuf>,
        /// The kubeconfig context. Defaults to the current one.
        context: Option<String>,
    },
    /// Uses the pod's service account.
    InCluster,
    /// Runs in this process, as an embedded API server with a workload simulator.
    Simulated,
}

/// An unvalidated `[[clusters]]` entry.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Raw {
    name: Option<String>,
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
    in_cluster: bool,
    simulated: bool,
    labels: BTreeMap<String, String>,
}

impl Entry for Raw {
    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn check(&self) -> Result<(), EntryError> {
        let name = self.name.as_deref().ok_or(EntryError::MissingKey("name"))?;
        check_name(name)?;
        self.access().map(|_| ())
    }
}

impl Raw {
    fn access(&self) -> Result<ClusterAccess, EntryError> {
        let by_kubeconfig = self.kubeconfig.is_some() || self.context.is_some();
        match (by_kubeconfig, self.in_cluster, self.simulated) {
            (true, false, false) => Ok(ClusterAccess::Kubeconfig {
                file: self.kubeconfig.clone(),
                context: self.context.clone(),
            }),
            (false, true, false) => Ok(ClusterAccess::InCluster),
            (false, false, true) => Ok(ClusterAccess::Simulated),
            _ => Err(EntryError::AmbiguousAccess),
        }
    }
}

impl TryFrom<Raw> for Cluster {
    type Error = EntryError;

    fn try_from(raw: Raw) -> Result<Self, EntryError> {
        raw.check()?;
        let access = raw.access()?;
        Ok(Self {
            name: raw.name.unwrap_or_default(),
            access,
            labels: raw.labels,
        })
    }
}

/// Checks that `name` is a valid cluster name.
pub fn check_name(name: &str) -> Result<(), EntryError> {
    if name.len() <= MAX_DNS_LABEL && is_dns_label(name) {
        return Ok(());
    }
    Err(EntryError::InvalidClusterName)
}
