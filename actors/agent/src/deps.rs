//! The dependencies of an agent.

use crate::AgentSettings;
use muster_api::ClusterName;
use muster_workclient::events::HubLink;

use muster_rules::RulesDeps;
use muster_runtime::supervision::{Health, Io, Registry};

/// The dependencies of a cluster's agent.
#[derive(Clone)]
pub struct AgentDeps {
    /// Name of the cluster, which is the namespace of its works on the hub.
    pub cluster: ClusterName,
    /// The client for its works, from `muster-workclient`.
    pub hub: kube::Client,
    /// The state of the bus connection. `None` if works come from the hub's API.
    pub hub_link: Option<HubLink>,
    /// The hub id. Its hash is part of the names of AppliedManifestWorks.
    pub hub_id: String,
    /// The agent id in AppliedManifestWorks. Defaults to the hub hash.
    pub agent_id: Option<String>,
    /// The managed cluster.
    pub spoke: kube::Client,
    /// The hub and the spoke without their rate limits, if they have any. Queries use these.
    pub unthrottled: Option<(kube::Client, kube::Client)>,
    /// The configuration of watch rules, if they are enabled.
    pub rules: Option<RulesDeps>,
    /// The initial settings. [`ChangeSettings`](crate::ChangeSettings) replaces them.
    pub settings: AgentSettings,
    /// Runs requests on the workers.
    pub io: Io,
    /// Supervises the actors.
    pub registry: Registry,
    /// Receives the streams `<cluster> works`, `<cluster> events` with a bus, and `<cluster> spoke`
    /// while the cluster is unreachable.
    pub health: Health,
}

impl std::fmt::Debug for AgentDeps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentDeps")
            .field("cluster", &self.cluster)
            .field("hub_id", &self.hub_id)
            .field("agent_id", &self.agent_id)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
