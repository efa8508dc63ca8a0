//! Simulator configuration.

use std::time::Duration;

use crate::failure::FailureRule;

/// How simulated workloads behave.
#[derive(Clone, Debug)]
pub struct SimulatorOptions {
    /// Time that one replica takes to become ready.
    pub pace: Duration,
    /// Workloads that fail. The first matching rule applies.
    pub failures: Vec<FailureRule>,
    /// Seeds the jitter between workloads.
    pub seed: u64,
}

impl Default for SimulatorOptions {
    fn default() -> Self {
        Self {
            pace: Duration::from_millis(200),
            failures: Vec::new(),
            seed: 0,
        }
    }
}
