//! The difference between the clocks of an agent and its hub, which the hub records on the ManagedCluster.

use jiff::{SignedDuration, Timestamp};
use muster_api::Condition;
use muster_api::cluster::ManagedCluster;
use muster_api::conditions::{FALSE, find};
use muster_api::constants::MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED;

/// Introduces the difference in the condition's message. The condition has no field for it.
pub const DIFFERENCE: &str = " The agent's clock is ";
/// How far the recorded difference may be off, by rounding and by the network.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// The hub notices a wrong clock within two heartbeats of the default length.
const NOTICED_WITHIN: SignedDuration = SignedDuration::from_secs(120);

/// Returns the difference in the condition about the clocks, such as `1h 5s ahead`.
pub fn difference(condition: &Condition) -> Option<&str> {
    let (_, difference) = condition.message.split_once(DIFFERENCE)?;
    difference.strip_suffix('.')
}

fn lead_of(condition: &Condition) -> Option<SignedDuration> {
    let (amount, direction) = difference(condition)?.rsplit_once(' ')?;
    let amount: SignedDuration = amount.parse().ok()?;
    match direction {
        "ahead" => Some(amount),
        "behind" => amount.checked_neg(),
        _ => None,
    }
}

/// What the hub knows about the clock of an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AgentClock {
    /// The hub has found no fault with it.
    #[default]
    Right,
    /// It is wrong by a known amount.
    Wrong {
        /// How far it is ahead.
        lead: SignedDuration,
        /// When the hub has noticed that.
        noticed: Timestamp,
    },
    /// It is wrong by an unknown amount.
    Unknown,
}

impl AgentClock {
    /// Reads the condition of a cluster.
    pub fn of(cluster: &ManagedCluster) -> Self {
        let status = cluster.status.as_ref();
        let own =
            status.and_then(|it| find(&it.conditions, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED));
        let Some(own) = own.filter(|it| it.status == FALSE) else {
            return Self::Right;
        };
        let noticed = own.last_transition_time.0;
        lead_of(own).map_or(Self::Unknown, |lead| Self::Wrong { lead, noticed })
    }

    /// Converts a time that the agent has just written to the hub's clock.
    pub fn recent(self, written: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Right => Some(written),
            Self::Wrong { lead, .. } => written.checked_sub(lead).ok(),
            Self::Unknown => None,
        }
    }

    /// Converts a time that the agent may have written while its clock was still right. By the hub's
    /// clock, it lies between `earliest` and `latest`, where those are known.
    pub fn earlier(
        self,
        written: Timestamp,
        earliest: Option<Timestamp>,
        latest: Option<Timestamp>,
    ) -> Option<Timestamp> {
        let corrected = self.recent(written)?;
        let Self::Wrong { noticed, .. } = self else {
            return Some(corrected);
        };
        let fits_right_clock =
            written <= noticed && earliest.is_none_or(|it| it.duration_since(written) <= TOLERANCE);
        let fits_wrong_clock = noticed.duration_since(corrected) <= NOTICED_WITHIN
            && latest.is_none_or(|it| corrected.duration_since(it) <= TOLERANCE);
        Some(if fits_right_clock && !fits_wrong_clock {
            written
        } else {
            corrected
        })
    }
}
