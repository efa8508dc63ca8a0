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
    /// Returns the namespace and the name, without reading a kubeconfig.
    pub(super) fn without_hub(&self) -> (&str, &str) {
        let namespace = self.access.namespace.as_deref();
        (namespace.unwrap_or("default"), &self.name)
    }

    pub(super) async fn open(&self) -> Result<Target, CommandError> {
        Ok(Target {
            access: Access::open(&self.access).await?,
            name: self.name.clone(),
        })
    }
}
