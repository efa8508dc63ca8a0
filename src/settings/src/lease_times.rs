//! Leader election timing for agents and hubs.

use std::time::Duration;

use super::problem::Conflict;
use super::stores::Store;
use super::{Agent, Hub, HubApi};

/// The jitter factor of the retry period.
pub const LEASE_JITTER: f64 = 1.2;

/// Timing parameters of leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTimes {
    /// How long candidates wait before taking over a lease that has not been renewed.
    pub duration: Duration,
    /// How long the leader keeps trying to renew before it steps down.
    pub renew_deadline: Duration,
    /// Interval between attempts to acquire or renew the lease.
    pub retry_period: Duration,
}

/// The timing keys of one section.
struct Keys {
    all: &'static [&'static str],
    duration: &'static str,
    renew_deadline: &'static str,
    retry_period: &'static str,
}

const AGENT: Keys = Keys {
    all: &[
        "agent.lease_duration",
        "agent.lease_renew_deadline",
        "agent.lease_retry_period",
    ],
    duration: "agent.lease_duration",
    renew_deadline: "agent.lease_renew_deadline",
    retry_period: "agent.lease_retry_period",
};

const HUB: Keys = Keys {
    all: &[
        "hub.lease_duration",
        "hub.lease_renew_deadline",
        "hub.lease_retry_period",
    ],
    duration: "hub.lease_duration",
    renew_deadline: "hub.lease_renew_deadline",
    retry_period: "hub.lease_retry_period",
};

impl LeaseTimes {
    /// Checks client-go's rules: the leader must step down before another can take over, and must
    /// get more than one attempt to renew.
    fn conflicts(&self, keys: &Keys) -> Vec<Conflict> {
        let mut conflicts = Vec::new();
        if self.duration <= self.renew_deadline {
            conflicts.push(Conflict {
                key: keys.duration,
                found: format!("{:?}", self.duration),
                rule: format!(
                    "must be greater than {} ({:?})",
                    keys.renew_deadline, self.renew_deadline
                ),
                others: keys.all,
            });
        }
        if self.renew_deadline <= self.retry_period.mul_f64(LEASE_JITTER) {
            conflicts.push(Conflict {
                key: keys.renew_deadline,
                found: format!("{:?}", self.renew_deadline),
                rule: format!(
                    "must be greater than {LEASE_JITTER} times {} ({:?})",
                    keys.retry_period, self.retry_period
                ),
                others: keys.all,
            });
        }
        conflicts
    }
}

impl Agent {
    /// Returns the timing of the agents' lease.
    pub const fn lease_times(&self) -> LeaseTimes {
        LeaseTimes {
            duration: self.lease_duration,
            renew_deadline: self.lease_renew_deadline,
            retry_period: self.lease_retry_period,
        }
    }

    pub(super) fn lease_conflicts(&self) -> Vec<Conflict> {
        self.lease_times().conflicts(&AGENT)
    }
}

impl Hub {
    /// Returns the timing of the hub's lease.
    pub const fn lease_times(&self) -> LeaseTimes {
        LeaseTimes {
            duration: self.lease_duration,
            renew_deadline: self.lease_renew_deadline,
            retry_period: self.lease_retry_period,
        }
    }

    pub(super) fn lease_conflicts(&self) -> Vec<Conflict> {
        let mut conflicts = self.lease_times().conflicts(&HUB);
        // Leader election implies several processes, which cannot share an embedded store.
        if (self.api, &self.store) == (HubApi::Embedded, &Store::Embedded)
            && self.leader_election == Some(true)
        {
            conflicts.push(Conflict {
                key: "hub.leader_election",
                found: "true".to_owned(),
                rule: "needs hub.api = \"kubeconfig\" or PostgreSQL as hub.store: replicas cannot \
                       share a file"
                    .to_owned(),
                others: &["hub.api"],
            });
        }
        conflicts
    }
}
