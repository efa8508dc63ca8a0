//! Decides which requests are approved without an administrator.
//!
//! Differs from upstream: there, a listed user's request is approved for any cluster name, so one
//! leaked token yields the identity of every cluster. Here it only opens a cluster that has never
//! been accepted, and only for one request.

use muster_api::cluster::ManagedCluster;
use muster_api::constants::MANAGED_CLUSTER_FINALIZER;

use crate::cluster::{has_finalizer, was_accepted};
use crate::names::{AUTO_ACCEPTED_FOR, annotation};
use crate::request::{AgentRequest, State};

/// The reason in the condition of an automatic approval, as upstream.
pub const REASON: &str = "AutoApprovedByHubCSRApprovingController";

/// Returns whether the hub manages a cluster's namespace and rights. It leaves alone a cluster whose
/// agent has credentials from elsewhere, which a stranger's pending request must not change.
pub fn is_managed(cluster: &ManagedCluster, requests: &[AgentRequest]) -> bool {
    has_finalizer(&cluster.metadata, MANAGED_CLUSTER_FINALIZER)
        || requests
            .iter()
            .any(|request| request.state == State::Approved || !was_accepted(cluster))
}

/// Returns the request for which a cluster is accepted automatically. `users` may do so in addition
/// to the tokens that were made for it.
pub fn accepts<'a>(
    cluster: &ManagedCluster,
    requests: &'a [AgentRequest],
    users: &[String],
) -> Option<&'a AgentRequest> {
    let trusted = requests
        .iter()
        .filter(|it| it.awaits_acceptance() && is_trusted(it, users));
    trusted
        .min_by_key(|request| request.created)
        .filter(|_| !was_accepted(cluster))
}

/// Returns whether a request is approved automatically.
pub fn approves(cluster: &ManagedCluster, request: &AgentRequest, users: &[String]) -> bool {
    let metadata = &cluster.metadata;
    if request.state != State::Pending
        || !cluster.spec.hub_accepts_client
        || metadata.deletion_timestamp.is_some()
    {
        return false;
    }
    if request.is_renewal {
        // An older one is from a deleted cluster of the same name.
        return metadata
            .creation_timestamp
            .as_ref()
            .is_some_and(|time| time.0 <= request.created);
    }
    is_trusted(request, users) && annotation(metadata, AUTO_ACCEPTED_FOR) == Some(&request.uid)
}

fn is_trusted(request: &AgentRequest, users: &[String]) -> bool {
    request.auto_accept || users.contains(&request.requester)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::{Value, json};

    use super::*;

    fn cluster(accepted: bool, annotations: &Value) -> ManagedCluster {
        let created = Timestamp::from_second(10).unwrap();
        serde_json::from_value(json!({
            "metadata": {"name": "c1", "creationTimestamp": created, "annotations": annotations},
            "spec": {"hubAcceptsClient": accepted}}))
        .unwrap()
    }

    fn request(uid: &str, second: i64) -> AgentRequest {
        AgentRequest {
            name: uid.to_owned(),
            uid: uid.to_owned(),
            created: Timestamp::from_second(second).unwrap(),
            cluster: "c1".to_owned(),
            requester: "joiner".to_owned(),
            auto_accept: false,
            is_renewal: false,
            state: State::Pending,
        }
    }

    #[test]
    fn a_trusted_user_opens_a_new_cluster_for_one_request() {
        let (users, requests) = (
            ["joiner".to_owned()],
            [request("late", 12), request("early", 11)],
        );
        let new = cluster(false, &json!({}));
        assert_eq!(accepts(&new, &requests, &[]), None);
        assert_eq!(accepts(&new, &requests, &users), Some(&requests[1]));
        let annotations = json!({AUTO_ACCEPTED_FOR: "early", crate::names::AUTO_ACCEPTED_ON: "x"});
        let accepted = cluster(true, &annotations);
        assert!(approves(&accepted, &requests[1], &users));
        assert!(!approves(&accepted, &requests[0], &users));
        assert!(
            !approves(&accepted, &requests[1], &[]),
            "the annotation alone is not enough"
        );
        assert_eq!(
            accepts(&cluster(false, &annotations), &requests, &users),
            None,
            "denied"
        );
        assert_eq!(
            accepts(&cluster(true, &json!({})), &requests, &users),
            None,
            "name taken"
        );
    }

    #[test]
    fn renewals_are_approved_for_the_accepted_cluster_that_they_were_made_for() {
        for (accepted, second, expected) in [(true, 10, true), (false, 10, false), (true, 9, false)]
        {
            let renewal = AgentRequest {
                is_renewal: true,
                ..request("r", second)
            };
            assert_eq!(
                approves(&cluster(accepted, &json!({})), &renewal, &[]),
                expected
            );
        }
    }

    #[test]
    fn a_pending_request_does_not_take_over_a_configured_cluster() {
        let (configured, mut requests) = (cluster(true, &json!({})), [request("r", 11)]);
        assert!(!is_managed(&configured, &requests));
        assert!(is_managed(&cluster(false, &json!({})), &requests));
        requests[0].state = State::Approved;
        assert!(is_managed(&configured, &requests));
    }
}
