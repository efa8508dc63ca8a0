//! The roles of a process.

/// Which parts of muster a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    /// Hub and the agents of the configured clusters.
    HubAndAgents,
    /// The hub alone.
    Hub,
    /// Agents alone; the hub is elsewhere.
    Agents,
}

impl Roles {
    /// Whether a hub is among them.
    pub const fn hub(self) -> bool {
        matches!(self, Self::HubAndAgents | Self::Hub)
    }

    pub(super) const fn agents(self) -> bool {
        matches!(self, Self::HubAndAgents | Self::Agents)
    }
}
