//! The hub's admission check that a user may set the executor of a work.

use std::collections::BTreeMap;

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReviewSpec};
use muster_api::constants::WORK_GROUP_NAME;
use muster_api::work::ManifestWorkExecutor;

/// The verb on `manifestworks` that lets a user name an executor.
pub const EXECUTE_AS: &str = "execute-as";

/// The user who writes a work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requester {
    /// User name.
    pub username: String,
    /// Identifier of the user; may be empty.
    pub uid: String,
    /// Groups of the user.
    pub groups: Vec<String>,
    /// Extra user attributes. All are forwarded, because authorizers may depend on them.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The authorization check for one write.
#[derive(Clone, Debug, PartialEq)]
pub struct ExecutorCheck {
    /// The access review to submit.
    pub review: SubjectAccessReviewSpec,
    /// The error to return if the review is denied.
    pub refusal: ExecutorError,
}

/// The reason a work's executor is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecutorError {
    /// The subject names no service account.
    #[error("executor service account can not be nil")]
    NoServiceAccount,
    /// The user may not name this executor.
    #[error(
        "user {user} cannot manipulate the Manifestwork with executor {executor} in namespace {cluster}"
    )]
    Denied {
        /// Name of the user.
        user: String,
        /// Namespace and name of the service account, joined by `/`.
        executor: String,
        /// Namespace of the work.
        cluster: String,
    },
}

/// Returns the check to run before writing a work in the namespace `cluster`. Returns `None` if the
/// executor is unset or unchanged.
///
/// # Errors
///
/// Fails when the executor names no service account.
pub fn executor_check(
    requester: &Requester,
    cluster: &str,
    new: Option<&ManifestWorkExecutor>,
    old: Option<&ManifestWorkExecutor>,
) -> Result<Option<ExecutorCheck>, ExecutorError> {
    let Some(executor) = new.filter(|new| old != Some(*new)) else {
        return Ok(None);
    };
    let account = executor
        .subject
        .service_account
        .as_ref()
        .ok_or(ExecutorError::NoServiceAccount)?;
    let attributes = ResourceAttributes {
        verb: Some(EXECUTE_AS.to_owned()),
        group: Some(WORK_GROUP_NAME.to_owned()),
        resource: Some("manifestworks".to_owned()),
        namespace: Some(cluster.to_owned()),
        name: Some(format!(
            "system:serviceaccount:{}:{}",
            account.namespace, account.name
        )),
        ..ResourceAttributes::default()
    };
    Ok(Some(ExecutorCheck {
        review: SubjectAccessReviewSpec {
            user: Some(requester.username.clone()),
            uid: Some(requester.uid.clone()).filter(|uid| !uid.is_empty()),
            groups: Some(requester.groups.clone()).filter(|groups| !groups.is_empty()),
            extra: Some(requester.extra.clone()).filter(|extra| !extra.is_empty()),
            resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        },
        refusal: ExecutorError::Denied {
            user: requester.username.clone(),
            executor: format!("{}/{}", account.namespace, account.name),
            cluster: cluster.to_owned(),
        },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json, to_value};

    fn executor(name: &str) -> ManifestWorkExecutor {
        from_value(json!({"subject": {
            "type": "ServiceAccount", "serviceAccount": {"namespace": "ns1", "name": name},
        }}))
        .unwrap()
    }

    fn requester() -> Requester {
        Requester {
            username: "u".to_owned(),
            uid: "x".to_owned(),
            groups: vec!["g".to_owned()],
            extra: [("example.io/tenant".to_owned(), vec!["blue".to_owned()])].into(),
        }
    }

    #[test]
    fn the_review_includes_all_user_attributes() {
        let check = executor_check(&requester(), "c1", Some(&executor("sa")), None)
            .unwrap()
            .unwrap();
        assert_eq!(
            to_value(&check.review).unwrap(),
            json!({
                "user": "u", "uid": "x", "groups": ["g"],
                "extra": {"example.io/tenant": ["blue"]},
                "resourceAttributes": {
                    "verb": "execute-as", "group": "work.open-cluster-management.io",
                    "resource": "manifestworks", "namespace": "c1",
                    "name": "system:serviceaccount:ns1:sa",
                },
            })
        );
        assert_eq!(
            check.refusal.to_string(),
            "user u cannot manipulate the Manifestwork with executor ns1/sa in namespace c1"
        );
    }

    #[test]
    fn only_a_changed_executor_is_reviewed() {
        let (a, b) = (executor("a"), executor("b"));
        let needs_review = |new: Option<&ManifestWorkExecutor>,
                            old: Option<&ManifestWorkExecutor>| {
            executor_check(&requester(), "c1", new, old)
                .unwrap()
                .is_some()
        };
        assert!(!needs_review(None, None));
        assert!(!needs_review(None, Some(&a)));
        assert!(!needs_review(Some(&a), Some(&a)));
        assert!(needs_review(Some(&a), None));
        assert!(needs_review(Some(&b), Some(&a)));
    }

    #[test]
    fn an_executor_needs_a_service_account() {
        let incomplete: ManifestWorkExecutor =
            from_value(json!({"subject": {"type": "ServiceAccount"}})).unwrap();
        let error = executor_check(&requester(), "c1", Some(&incomplete), None).unwrap_err();
        assert_eq!(error.to_string(), "executor service account can not be nil");
    }
}
