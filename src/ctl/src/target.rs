//! The ManifestWorkReplicaSet that a command or the dashboard operates on.

use std::fmt::Display;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_fleet::release::OUTDATED_ANNOTATION;
use muster_fleet::replicaset::revision_hash;
use muster_fleet::rollout::WorkConditions;
use muster_inspect::explain::FetchedWork;

use crate::access::{Access, is_missing};
use crate::error::CommandError;
use crate::fetch;
use crate::relay::Relay;
use crate::works::{self, Detail};

/// The most requests in flight when a command writes to every cluster of a set.
pub const CONCURRENT_WRITES: usize = 16;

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
    pub fn new(client: &Client, namespace: &str, name: &str) -> Self {
        let (client, namespace) = (client.clone(), namespace.to_owned());
        Self {
            access: Access { client, namespace },
            name: name.to_owned(),
        }
    }

    pub fn sets(&self) -> Api<ManifestWorkReplicaSet> {
        self.api()
    }

    /// Returns the objects of a kind in the set's namespace.
    pub fn api<K>(&self) -> Api<K>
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
    pub async fn works(
        &self,
        detail: Detail,
        each: impl FnMut(RawManifestWork),
    ) -> Result<(), CommandError> {
        let Access { client, namespace } = &self.access;
        let params = ListParams::default().labels(&fetch::works_selector(namespace, &self.name));
        let listed = works::list(client, None, &params, detail, each).await;
        Ok(listed.map_err(fetch::unread_works(namespace, &self.name))?)
    }

    /// Returns whether a restore holds one of the set's clusters, which then has other values than the hub.
    pub async fn is_held(&self, set: &ManifestWorkReplicaSet) -> bool {
        let summary = set.status.as_ref().map(|it| &it.summary);
        let mut is_held = false;
        if summary.is_some_and(|it| it.applied < it.total) {
            let each = |work| {
                let conditions = FetchedWork::read(work).status.conditions;
                is_held |= WorkConditions::read(&conditions).is_held;
            };
            if self.works(Detail::Conditions, each).await.is_err() {
                // A member of a team may read no works.
                let outdated = set.annotations().get(OUTDATED_ANNOTATION);
                return outdated.and_then(|it| it.parse().ok()) == set.metadata.generation;
            }
        }
        is_held
    }

    /// Returns a request to the hub, for a user who may not read works.
    pub fn relay(&self, is_preview: bool) -> Relay {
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

    pub fn refused(&self, reason: impl Display) -> CommandError {
        CommandError::Refused(format!("{self}: {reason}"))
    }

    pub fn failed(&self, verb: &str, source: kube::Error) -> CommandError {
        CommandError::Api {
            what: format!("{verb} {self}"),
            source,
        }
    }
}
