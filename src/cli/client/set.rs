//! The ManifestWorkReplicaSet that a command operates on.

use std::fmt::Display;

use clap::Args;
use k8s_openapi::NamespaceResourceScope;
use kube::api::Api;
use kube::{Resource, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_fleet::release::OUTDATED_ANNOTATION;
use muster_fleet::replicaset::revision_hash;
use muster_fleet::rollout::WorkConditions;
use muster_inspect::explain::FetchedWork;

use super::completion;
use muster_ctl::access::{Access, AccessArgs, is_missing};
use muster_ctl::error::CommandError;
use muster_ctl::fetch;
use muster_ctl::names::set_name;
use muster_ctl::relay::Relay;

/// The most requests in flight when a command writes to every cluster of a set.
pub const CONCURRENT_WRITES: usize = 16;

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
}

/// One set on the hub.
#[derive(Debug)]
pub struct Target {
    pub access: Access,
    pub name: String,
}

/// `mwrs NAMESPACE/NAME`
impl Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "mwrs {}/{}", self.access.namespace, self.name)
    }
}

impl Target {
    pub(super) async fn open(args: &SetArgs) -> Result<Self, CommandError> {
        Ok(Self {
            access: Access::open(&args.access).await?,
            name: args.name.clone(),
        })
    }

    pub(super) fn sets(&self) -> Api<ManifestWorkReplicaSet> {
        self.api()
    }

    /// Returns the objects of a kind in the set's namespace.
    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.access.client.clone(), &self.access.namespace)
    }

    pub async fn get(&self) -> Result<ManifestWorkReplicaSet, CommandError> {
        match self.sets().get(&self.name).await {
            Ok(set) => Ok(set),
            Err(error) if is_missing(&error, &self.name) => {
                Err(self.access.missing(&self.to_string()).await)
            }
            Err(source) => Err(self.failed("read", source)),
        }
    }

    /// Calls `each` with the works of the set.
    pub(super) async fn works(
        &self,
        each: impl FnMut(RawManifestWork),
    ) -> Result<(), CommandError> {
        let Access { client, namespace } = &self.access;
        Ok(fetch::works(client, namespace, &self.name, each).await?)
    }

    /// Returns whether a restore holds one of the set's clusters, which then has other values than the hub.
    pub(super) async fn is_held(&self, set: &ManifestWorkReplicaSet) -> bool {
        let summary = set.status.as_ref().map(|it| &it.summary);
        let mut is_held = false;
        if summary.is_some_and(|it| it.applied < it.total) {
            let each = |work| {
                let conditions = FetchedWork::read(work).status.conditions;
                is_held |= WorkConditions::read(&conditions).is_held;
            };
            if self.works(each).await.is_err() {
                // A member of a team may read no works.
                let outdated = set.annotations().get(OUTDATED_ANNOTATION);
                return outdated.and_then(|it| it.parse().ok()) == set.metadata.generation;
            }
        }
        is_held
    }

    /// Returns a request to the hub, for a user who may not read works.
    pub(super) fn relay(&self, is_preview: bool) -> Relay {
        Relay::new(
            &self.access.client,
            &self.access.namespace,
            &self.name,
            is_preview,
        )
    }

    /// Returns the hash of the current revision of `set`.
    pub fn revision(&self, set: &ManifestWorkReplicaSet) -> Result<[u8; 32], CommandError> {
        revision_hash(set).map_err(|error| {
            self.refused(format_args!(
                "failed to parse spec.manifestWorkTemplate: {error}"
            ))
        })
    }

    pub(super) fn refused(&self, reason: impl Display) -> CommandError {
        CommandError::Refused(format!("{self}: {reason}"))
    }

    pub(super) fn failed(&self, verb: &str, source: kube::Error) -> CommandError {
        CommandError::Api {
            what: format!("{verb} {self}"),
            source,
        }
    }
}
