//! The `Available` condition of a manifest, which reports whether its object exists.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{
    FETCHING_RESOURCE_FAILED, INCOMPLETE_RESOURCE_META, MANIFEST_AVAILABLE, RESOURCE_AVAILABLE,
    RESOURCE_NOT_AVAILABLE,
};

use crate::conditions::{self, Status};

/// The result of fetching an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchOutcome<'a> {
    /// The object exists.
    Found,
    /// The object does not exist and need not, for this reason.
    NotNeeded(&'a str),
    /// The object does not exist.
    NotFound,
    /// The request failed with this message.
    Failed(&'a str),
    /// No request was made, because the manifest does not identify an object.
    Unidentified,
}

/// Returns the manifest's `Available` condition. As in upstream, it has no observed generation.
pub fn manifest_available(outcome: FetchOutcome<'_>, now: Timestamp) -> Condition {
    let (status, reason, message) = match outcome {
        FetchOutcome::Found => (
            Status::True,
            RESOURCE_AVAILABLE,
            "Resource is available".into(),
        ),
        FetchOutcome::NotNeeded(why) => (Status::True, RESOURCE_AVAILABLE, why.into()),
        FetchOutcome::NotFound => (
            Status::False,
            RESOURCE_NOT_AVAILABLE,
            "Resource is not available".into(),
        ),
        FetchOutcome::Failed(error) => (
            Status::Unknown,
            FETCHING_RESOURCE_FAILED,
            format!("Failed to fetch resource: {error}"),
        ),
        FetchOutcome::Unidentified => (
            Status::Unknown,
            INCOMPLETE_RESOURCE_META,
            "Resource meta is incomplete".into(),
        ),
    };
    conditions::new(MANIFEST_AVAILABLE, status, reason, message, None, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fetch_outcome_maps_to_a_condition() {
        for (outcome, expected) in [
            (
                FetchOutcome::Found,
                ("True", "ResourceAvailable", "Resource is available"),
            ),
            (
                FetchOutcome::NotFound,
                ("False", "ResourceNotAvailable", "Resource is not available"),
            ),
            (
                FetchOutcome::Failed("forbidden"),
                (
                    "Unknown",
                    "FetchingResourceFailed",
                    "Failed to fetch resource: forbidden",
                ),
            ),
            (
                FetchOutcome::Unidentified,
                (
                    "Unknown",
                    "IncompleteResourceMeta",
                    "Resource meta is incomplete",
                ),
            ),
        ] {
            let condition = manifest_available(outcome, Timestamp::UNIX_EPOCH);
            let text = (&*condition.status, &*condition.reason, &*condition.message);
            assert_eq!((text, condition.observed_generation), (expected, None));
            assert_eq!(condition.type_, "Available");
        }
    }
}
