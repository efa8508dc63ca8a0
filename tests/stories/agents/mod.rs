//! How an agent is started and tuned, and how it applies works.

pub(crate) mod agent_flags;
pub(crate) mod bundles;
pub(crate) mod pace;
pub(crate) mod reload;
pub(crate) mod strategies;
pub(crate) mod works;
