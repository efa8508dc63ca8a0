//! Whether a cluster is available: the agent probes its spoke, and the hub follows the agent's
//! lease. The reasons and messages are upstream's.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use muster_api::Condition;
use muster_api::cluster::ManagedCluster;
use muster_api::constants::{
    MANAGED_CLUSTER_CONDITION_AVAILABLE as AVAILABLE, MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED,
    MANAGED_CLUSTER_CONDITION_JOINED,
};
use muster_contract::clock::DIFFERENCE;
use muster_contract::conditions::{Status, new};

use crate::names;

/// How long a spoke's probes must fail before it is unavailable.
pub const FAILURE_THRESHOLD: Duration = Duration::from_secs(20);
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
const MISSED_BEATS: u32 = 5;
const SKIP_CLOCK_CHECK: &str = "registration.open-cluster-management.io/skip-clock-sync-check";

/// Returns the time between two renewals of a cluster's lease.
pub fn interval(cluster: &ManagedCluster) -> Duration {
    match u64::try_from(cluster.spec.lease_duration_seconds) {
        Ok(seconds @ 1..) => Duration::from_secs(seconds),
        _ => DEFAULT_INTERVAL,
    }
}

/// Returns how long the hub waits for a renewal. Clocks may differ by as much.
pub fn grace(cluster: &ManagedCluster) -> Duration {
    interval(cluster) * MISSED_BEATS
}

/// Returns a new lease for a cluster.
pub fn lease(cluster: &str, now: Timestamp) -> Lease {
    Lease {
        metadata: names::metadata(cluster, names::LEASE),
        spec: Some(LeaseSpec {
            holder_identity: Some(names::LEASE.to_owned()),
            renew_time: Some(MicroTime(now)),
            ..LeaseSpec::default()
        }),
    }
}

/// Returns when a lease was last renewed, by the agent's clock.
pub fn renewed(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

/// Returns the hub's condition for a lease that has not been renewed in time.
pub fn lease_expired(now: Timestamp) -> Condition {
    let message = "Registration agent stopped updating its lease.";
    new(
        AVAILABLE,
        Status::Unknown,
        "ManagedClusterLeaseUpdateStopped",
        message,
        None,
        now,
    )
}

/// Returns the hub's condition for an agent whose clock is ahead by `skew`.
pub fn clock(cluster: &ManagedCluster, skew: SignedDuration, now: Timestamp) -> Condition {
    let skipped = names::annotation(&cluster.metadata, SKIP_CLOCK_CHECK) == Some("true");
    let (status, reason, message) = if skipped || skew.unsigned_abs() <= grace(cluster) {
        let message = "The clock of the managed cluster is synced with the hub.";
        (
            Status::True,
            "ManagedClusterClockSynced",
            message.to_owned(),
        )
    } else {
        let message = "The clock of hub and agent is out of sync. This may cause the Unknown status \
                       and affect agent functionalities.";
        let direction = if skew.is_negative() {
            "behind"
        } else {
            "ahead"
        };
        let seconds = SignedDuration::from_secs(skew.abs().as_secs());
        let message = format!("{message}{DIFFERENCE}{seconds:#} {direction}.");
        (Status::False, "ManagedClusterClockOutOfSync", message)
    };
    new(
        MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED,
        status,
        reason,
        message,
        None,
        now,
    )
}

/// Returns the agent's condition for its first report.
pub fn joined(now: Timestamp) -> Condition {
    let type_ = MANAGED_CLUSTER_CONDITION_JOINED;
    new(
        type_,
        Status::True,
        "ManagedClusterJoined",
        "Managed cluster joined",
        None,
        now,
    )
}

/// Returns the agent's condition for a healthy spoke.
pub fn available(now: Timestamp) -> Condition {
    new(
        AVAILABLE,
        Status::True,
        "ManagedClusterAvailable",
        "Managed cluster is available",
        None,
        now,
    )
}

/// Returns the agent's condition for a spoke whose probes have been failing for this long. Returns
/// `None` while the old condition still stands.
pub fn unavailable(failing_for: Duration, error: &str, now: Timestamp) -> Option<Condition> {
    let (reason, message) = (
        "ManagedClusterKubeAPIServerUnavailable",
        format!("The kube-apiserver is not ok, {error}"),
    );
    (failing_for >= FAILURE_THRESHOLD)
        .then(|| new(AVAILABLE, Status::False, reason, message, None, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    #[test]
    fn the_grace_period_is_five_intervals_and_never_zero() {
        let mut cluster = ManagedCluster::default();
        for (seconds, expected) in [(60, 300), (10, 50), (0, 300), (-1, 300)] {
            cluster.spec.lease_duration_seconds = seconds;
            assert_eq!(grace(&cluster).as_secs(), expected);
        }
    }

    #[test]
    fn a_clock_is_out_of_sync_beyond_the_grace_period_unless_the_check_is_off() {
        let mut cluster = ManagedCluster::default();
        for (seconds, skip, expected) in [
            (300, "", "True"),
            (301, "", "False"),
            (-301, "True", "False"),
            (301, "true", "True"),
        ] {
            cluster.metadata.annotations =
                Some([(SKIP_CLOCK_CHECK.to_owned(), skip.to_owned())].into());
            assert_eq!(
                clock(&cluster, SignedDuration::from_secs(seconds), NOW).status,
                expected
            );
        }
    }

    #[test]
    fn a_short_outage_of_the_spoke_is_not_reported() {
        assert_eq!(unavailable(Duration::from_secs(10), "x", NOW), None);
        assert_eq!(
            unavailable(Duration::from_secs(25), "x", NOW)
                .unwrap()
                .status,
            "False"
        );
    }
}
