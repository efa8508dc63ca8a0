//! The arguments that select a ManifestWorkReplicaSet.

use clap::Args;
use muster_ctl::access::{Access, AccessArgs};
use muster_ctl::error::CommandError;
use muster_ctl::names::set_name;
use muster_ctl::target::Target;

use super::completion;

/// Arguments that select a set.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Name of the ManifestWorkReplicaSet.
    #[arg(value_parser = set_name, add = completion::sets())]
    name: String,
    #[command(flatten)]
    access: AccessArgs,
}

impl SetArgs {
    pub(super) async fn open(&self) -> Result<Target, CommandError> {
        Ok(Target {
            access: Access::open(&self.access).await?,
            name: self.name.clone(),
        })
    }
}

/// Arguments that select a set, or leave that to the folders of a tree.
#[derive(Debug, Args)]
pub(super) struct SetsArgs {
    /// Name of the ManifestWorkReplicaSet. Without it, -f is a tree in which a muster.yaml describes each
    /// application.
    #[arg(value_parser = set_name, add = completion::sets())]
    pub(super) name: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
}

impl SetsArgs {
    /// Returns the namespace, without reading a kubeconfig.
    pub(super) fn namespace_without_hub(&self) -> &str {
        self.access.namespace.as_deref().unwrap_or("default")
    }

    pub(super) async fn open(&self) -> Result<Access, CommandError> {
        Ok(Access::open(&self.access).await?)
    }
}
