//! The dependencies of an agent.

use crate::AgentSettings;
use muster_workclient::events::HubLink;

use muster_rules::RulesDeps;
use muster_runtime::supervision::{Health, Io, Registry};

/// What the agent of a cluster is made of.
#[derive(Clone)]
pub struct AgentDeps {
    /// Name of the cluster, which is the namespace of its works on the hub.
    pub cluster: String,
    /// Where its works are read and written (from `muster-workclient`).
    pub hub: kube::Client,
    /// How the link goes over which they come; `None` where they are read from the hub's API.
    pub hub_link: Option<HubLink>,
    /// The text that the hub is known by; its hash is part of the names of AppliedManifestWorks.
    pub hub_id: String,
    /// Whose AppliedManifestWorks these are; the hub's hash unless set.
    pub agent_id: Option<String>,
    /// The managed cluster.
    pub spoke: kube::Client,
    /// Watch rules on the cluster; `None` for none.
    pub rules: Option<RulesDeps>,
    /// Settings to begin with; [`ChangeSettings`](crate::ChangeSettings) replaces them.
    pub settings: AgentSettings,
    /// Where requests run.
    pub io: Io,
    /// Where its actors are known.
    pub registry: Registry,
    /// Where it says whether its streams live: `<cluster> works`, `<cluster> events` where there is a
    /// link, and `<cluster> spoke` while the cluster does not answer.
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
