//! What the settings of a hub say about kinds. The works of its sets carry that to the agents.

use std::sync::Arc;

use crate::data_kinds::DataKinds;
use crate::health::hub_rules::HubRule;

/// The rules of one hub.
#[derive(Debug, Clone)]
pub struct KindRules {
    /// When an object is healthy.
    pub health: Arc<[HubRule]>,
    /// Which custom resources are data.
    pub data: DataKinds,
}

/// Only health rules.
impl<const N: usize> From<[HubRule; N]> for KindRules {
    fn from(health: [HubRule; N]) -> Self {
        Self {
            health: health.into(),
            data: DataKinds::default(),
        }
    }
}
