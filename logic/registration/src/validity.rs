//! When an agent's certificate is renewed, and when it is revoked.

use std::time::Duration;

use jiff::Timestamp;
use muster_pki::Certificate;
use serde::Deserialize;

/// Returns the time until a certificate is due for renewal: when 20 to 25 % of its life is left, as
/// upstream. `jitter`, from 0 to 1, spreads out the clusters that joined together.
pub fn renew_in(certificate: &Certificate, jitter: f64, now: Timestamp) -> Duration {
    let until_end =
        |from| Duration::try_from(certificate.not_after.duration_since(from)).unwrap_or_default();
    let margin = until_end(certificate.not_before).mul_f64(0.2 + 0.05 * jitter.clamp(0.0, 1.0));
    until_end(now).saturating_sub(margin)
}

/// The parts of a ManagedCluster that decide whether its certificates are valid.
#[derive(Debug, Deserialize)]
pub struct ClusterRecord {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: Timestamp,
    deletion_timestamp: Option<Timestamp>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    hub_accepts_client: bool,
}

impl ClusterRecord {
    /// Returns whether a certificate that was issued at this time still identifies the cluster. It
    /// does while an accepted cluster is being deleted, so that the agent can remove its works. It
    /// never identifies a later cluster of the same name.
    pub fn honors(&self, issued: Timestamp) -> bool {
        self.metadata.creation_timestamp <= issued
            && (self.is_accepted() || self.metadata.deletion_timestamp.is_none())
    }

    /// Returns `spec.hubAcceptsClient`.
    pub const fn is_accepted(&self) -> bool {
        self.spec.hub_accepts_client
    }
}

#[cfg(test)]
mod tests {
    use muster_pki::{Authority, Key, SigningRequest, Subject};
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn renewal_is_due_with_a_fifth_of_the_life_left_and_not_with_more_than_a_quarter() {
        let pem = SigningRequest::create(&Subject::new("a", ["b"]), &Key::generate().unwrap());
        let request = SigningRequest::parse(pem.unwrap().as_bytes()).unwrap();
        let issued = Authority::generate()
            .unwrap()
            .issue(&request, at(0)..at(100))
            .unwrap();
        let certificate = Certificate::parse(issued.as_bytes()).unwrap();
        for (second, expected) in [
            (74, [false, false]),
            (76, [false, true]),
            (80, [true, true]),
            (200, [true, true]),
        ] {
            let due = [0.0, 1.0].map(|jitter| renew_in(&certificate, jitter, at(second)).is_zero());
            assert_eq!(due, expected, "{second}");
        }
    }

    #[test]
    fn a_certificate_ends_with_its_cluster() {
        for (issued, accepted, deleted, expected) in [
            (10, true, None, true),
            (9, true, None, false),
            (10, false, None, true),
            (10, true, Some(at(20)), true),
            (10, false, Some(at(20)), false),
        ] {
            let cluster: ClusterRecord = serde_json::from_value(json!({
                "metadata": {"creationTimestamp": at(10), "deletionTimestamp": deleted},
                "spec": {"hubAcceptsClient": accepted}}))
            .unwrap();
            assert_eq!(
                cluster.honors(at(issued)),
                expected,
                "{issued} {accepted} {deleted:?}"
            );
        }
    }
}
