//! Everything that the invariants look at.

use super::history::History;
use crate::ledger::Ledger;
use crate::plan::Settings;
use crate::process::Process;

pub(crate) struct State {
    pub(crate) settings: Settings,
    /// The hub, and then the agents.
    pub(crate) processes: Vec<Process>,
    pub(crate) ledger: Ledger,
    pub(crate) history: History,
}
