//! The executor of a work, and the permissions it needs.
//!
//! The agent writes with its own credentials, but the executor must also be authorized. Before
//! touching an object, the agent asks the cluster whether the executor could do the same.

use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use muster_api::work::{ManifestWorkExecutor, ManifestWorkExecutorSubjectType};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ownership::ObjectId;

/// API group of the objects that grant permissions.
const RBAC_GROUP: &str = "rbac.authorization.k8s.io";

/// Delay before a denied manifest is retried, if nothing triggers a retry earlier.
pub const RETRY_SECONDS: u64 = 60;

/// An invalid executor. The messages match upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ExecutorError {
    /// The subject type is not supported.
    #[error("only support ServiceAccount type for the executor")]
    Type,
    /// The service account is missing.
    #[error("the executor service account is nil")]
    NoServiceAccount,
}

/// The service account on the managed cluster on whose behalf a work is applied.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Executor {
    namespace: String,
    name: String,
}

impl Executor {
    /// Reads the identity from a work.
    ///
    /// # Errors
    ///
    /// Fails if the subject does not name a service account.
    pub fn from_spec(executor: &ManifestWorkExecutor) -> Result<Self, ExecutorError> {
        let subject = &executor.subject;
        if subject.type_ != ManifestWorkExecutorSubjectType::ServiceAccount {
            return Err(ExecutorError::Type);
        }
        let account = subject.service_account.as_ref();
        let account = account.ok_or(ExecutorError::NoServiceAccount)?;
        Ok(Self {
            namespace: account.namespace.clone(),
            name: account.name.clone(),
        })
    }

    /// Returns the service account's user name.
    pub fn user(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.namespace, self.name)
    }

    /// Returns the groups that the API server gives every service account.
    pub fn groups(&self) -> [String; 3] {
        [
            "system:serviceaccounts".to_owned(),
            "system:authenticated".to_owned(),
            format!("system:serviceaccounts:{}", self.namespace),
        ]
    }

    /// Builds an access review for `verb` on `object`.
    pub fn review(&self, verb: Verb, object: ObjectId<'_>, version: &str) -> SubjectAccessReview {
        SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: Some(self.user()),
                groups: Some(self.groups().to_vec()),
                resource_attributes: Some(ResourceAttributes {
                    group: Some(object.group.to_owned()),
                    version: Some(version.to_owned()),
                    resource: Some(object.resource.to_owned()),
                    namespace: Some(object.namespace.to_owned()),
                    name: Some(object.name.to_owned()),
                    verb: Some(verb.as_str().to_owned()),
                    ..ResourceAttributes::default()
                }),
                ..SubjectAccessReviewSpec::default()
            },
            ..SubjectAccessReview::default()
        }
    }
}

/// Whose rights limit a work besides the agent's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rights {
    /// The work has no executor.
    #[default]
    Agent,
    /// Those of its executor.
    Executor(Executor),
    /// Its executor is invalid, and may do nothing.
    Nothing,
}

impl Rights {
    /// Reads the executor of a work.
    pub fn of(executor: Option<&ManifestWorkExecutor>) -> Self {
        match executor.map(Executor::from_spec) {
            None => Self::Agent,
            Some(Ok(executor)) => Self::Executor(executor),
            Some(Err(_)) => Self::Nothing,
        }
    }

    /// Returns whether the work has no executor.
    pub const fn is_agent(&self) -> bool {
        matches!(self, Self::Agent)
    }
}

/// An RBAC verb that an executor may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verb {
    /// Create the object.
    Create,
    /// Replace it.
    Update,
    /// Patch it.
    Patch,
    /// Read it, which feedback requires.
    Get,
    /// Delete it.
    Delete,
    /// List its type, as the health check does with pods.
    List,
}

impl Verb {
    /// Returns the verb's name in RBAC rules.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Get => "get",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }
}

/// Returns the verbs needed to apply a manifest, in the order they are checked. Checking stops at
/// the first denial. An object that is deleted with its work also needs `delete`.
pub const fn verbs_to_apply(deleted_with_work: bool) -> &'static [Verb] {
    const VERBS: [Verb; 5] = [
        Verb::Create,
        Verb::Update,
        Verb::Patch,
        Verb::Get,
        Verb::Delete,
    ];
    if deleted_with_work {
        &VERBS
    } else {
        VERBS.split_at(4).0
    }
}

/// Returns whether writing this object could escalate the executor's privileges. The API server
/// would stop the executor but not the agent, so the check must impersonate the executor.
pub fn could_escalate(object: ObjectId<'_>) -> bool {
    object.group == RBAC_GROUP
        && matches!(
            object.resource,
            "roles" | "rolebindings" | "clusterroles" | "clusterrolebindings"
        )
}

/// The reason an executor may not apply an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denial {
    /// The executor lacks this verb on the object.
    Verb(Verb),
    /// The object would escalate the executor's privileges. Holds the server's message.
    Escalation(String),
}

/// Formats a denial. The message matches upstream up to the last colon.
///
/// Differs from upstream: the message also names the user and the missing permission. Upstream
/// names only the object, which leaves five verbs to try.
pub fn denial_message(executor: &Executor, object: ObjectId<'_>, denial: &Denial) -> String {
    let ObjectId {
        group,
        resource,
        namespace,
        name,
    } = object;
    let (escalation, detail) = match denial {
        Denial::Verb(verb) => (
            "",
            format!("{} has no permission to {}", executor.user(), verb.as_str()),
        ),
        Denial::Escalation(text) => (", error: permission escalation", text.clone()),
    };
    format!(
        "not allowed to apply the resource {group} {resource}, {namespace} {name}{escalation}, \
         will try again in 1m0s: {detail}"
    )
}

/// Formats the feedback error for an object that the executor may not read.
pub fn read_denied_message(executor: &Executor, object: ObjectId<'_>) -> String {
    format!(
        "{} has no permission to get {} {}",
        executor.user(),
        object.resource,
        object.name
    )
}

#[cfg(test)]
mod tests {
    use muster_api::work::{ManifestWorkExecutorSubject, ManifestWorkSubjectServiceAccount};

    use super::*;

    const CONFIG_MAP: ObjectId<'static> = ObjectId {
        group: "",
        resource: "configmaps",
        namespace: "ns1",
        name: "cm1",
    };

    fn executor() -> Executor {
        Executor {
            namespace: "ns".to_owned(),
            name: "sa".to_owned(),
        }
    }

    fn spec(
        type_: ManifestWorkExecutorSubjectType,
        account: Option<ManifestWorkSubjectServiceAccount>,
    ) -> ManifestWorkExecutor {
        ManifestWorkExecutor {
            subject: ManifestWorkExecutorSubject {
                type_,
                service_account: account,
            },
        }
    }

    #[test]
    fn only_a_service_account_is_an_executor() {
        let account = ManifestWorkSubjectServiceAccount {
            namespace: "ns".to_owned(),
            name: "sa".to_owned(),
        };
        let other = ManifestWorkExecutorSubjectType::Unrecognized("User".to_owned());
        let error = Executor::from_spec(&spec(other, Some(account.clone()))).unwrap_err();
        assert_eq!(
            error.to_string(),
            "only support ServiceAccount type for the executor"
        );
        let type_ = ManifestWorkExecutorSubjectType::ServiceAccount;
        let error = Executor::from_spec(&spec(type_.clone(), None)).unwrap_err();
        assert_eq!(error.to_string(), "the executor service account is nil");
        assert_eq!(
            Executor::from_spec(&spec(type_, Some(account))).unwrap(),
            executor()
        );
    }

    #[test]
    fn a_review_names_the_full_identity_and_the_object() {
        let review = executor().review(Verb::Patch, CONFIG_MAP, "v1");
        let expected = serde_json::json!({
            "user": "system:serviceaccount:ns:sa",
            "groups": [
                "system:serviceaccounts", "system:authenticated", "system:serviceaccounts:ns",
            ],
            "resourceAttributes": {
                "group": "", "version": "v1", "resource": "configmaps",
                "namespace": "ns1", "name": "cm1", "verb": "patch",
            },
        });
        assert_eq!(serde_json::to_value(review.spec).unwrap(), expected);
    }

    #[test]
    fn delete_is_required_only_for_objects_deleted_with_the_work() {
        assert!(verbs_to_apply(true).contains(&Verb::Delete));
        assert!(!verbs_to_apply(false).contains(&Verb::Delete));
        assert_eq!(verbs_to_apply(false).len(), 4);
    }

    #[test]
    fn only_rbac_kinds_can_escalate() {
        let object = |group, resource| ObjectId {
            group,
            resource,
            ..CONFIG_MAP
        };
        for resource in [
            "roles",
            "rolebindings",
            "clusterroles",
            "clusterrolebindings",
        ] {
            assert!(could_escalate(object(RBAC_GROUP, resource)));
            assert!(!could_escalate(object("example.io", resource)));
        }
        assert!(!could_escalate(CONFIG_MAP));
    }

    #[test]
    fn a_denial_names_the_user_and_the_missing_permission() {
        assert_eq!(
            denial_message(&executor(), CONFIG_MAP, &Denial::Verb(Verb::Delete)),
            "not allowed to apply the resource  configmaps, ns1 cm1, will try again in 1m0s: \
             system:serviceaccount:ns:sa has no permission to delete"
        );
        let role = ObjectId {
            group: RBAC_GROUP,
            resource: "roles",
            ..CONFIG_MAP
        };
        assert_eq!(
            denial_message(&executor(), role, &Denial::Escalation("no".to_owned())),
            "not allowed to apply the resource rbac.authorization.k8s.io roles, ns1 cm1, error: \
             permission escalation, will try again in 1m0s: no"
        );
    }
}
