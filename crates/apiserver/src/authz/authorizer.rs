//! Decides what a user may do, from the roles and bindings in the store.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use k8s_openapi::api::authorization::v1::SubjectAccessReviewSpec;

use super::attributes::Attributes;
use super::policy::{BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, Policy, ROLES};
use super::user::UserInfo;
use crate::model::api_error::ApiResult;
use crate::store::{Scope, Store};

/// The authorization mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Authorization {
    /// Every authenticated user may do everything.
    #[default]
    AlwaysAllow,
    /// Roles and bindings decide, as with kube-apiserver's `--authorization-mode=RBAC`.
    /// Members of `system:masters` may do everything.
    Rbac,
}

/// The result of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The reason for the decision. May be empty.
    pub reason: String,
}

/// Answers access reviews on behalf of an admission hook.
pub trait Authorize: Send + Sync {
    /// Evaluates a review. A review with neither a resource nor a path is denied.
    fn review(&self, spec: &SubjectAccessReviewSpec) -> Decision;
}

impl fmt::Debug for dyn Authorize + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authorize")
    }
}

/// The server's authorizer.
pub(crate) struct Authorizer {
    pub(crate) mode: Authorization,
    store: Arc<Store>,
    /// The cached policy and the store's change counters when it was built.
    read: Mutex<Option<([u64; 4], Arc<Policy>)>>,
}

impl Authorizer {
    pub(crate) fn new(mode: Authorization, store: Arc<Store>) -> Self {
        Self {
            mode,
            store,
            read: Mutex::default(),
        }
    }

    /// Returns the current policy, rebuilding it only after a role or binding has changed.
    pub(crate) fn policy(&self) -> Arc<Policy> {
        // Read the counters first: a concurrent change then causes another rebuild instead of being
        // missed.
        let changes = self
            .store
            .changes([CLUSTER_ROLES, ROLES, CLUSTER_BINDINGS, BINDINGS]);
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, policy)) = &*read
            && *at == changes
        {
            return policy.clone();
        }
        let list = |resource| self.store.list(resource, &Scope::All).0;
        let policy = Arc::new(Policy::new(
            &list(CLUSTER_ROLES),
            &list(ROLES),
            &list(CLUSTER_BINDINGS),
            &list(BINDINGS),
        ));
        *read = Some((changes, policy.clone()));
        policy
    }

    /// Decides whether the user may perform the action.
    pub(crate) fn decide(&self, user: &UserInfo, asked: &Attributes) -> Decision {
        let (allowed, reason) = match self.mode {
            Authorization::AlwaysAllow => (true, String::new()),
            Authorization::Rbac if user.is_master() => (true, String::new()),
            Authorization::Rbac => self.policy().decide(user, asked),
        };
        Decision { allowed, reason }
    }

    pub(crate) fn require(&self, user: &UserInfo, asked: &Attributes) -> ApiResult<()> {
        let decision = self.decide(user, asked);
        if decision.allowed {
            Ok(())
        } else {
            Err(asked.forbidden(user, &decision.reason))
        }
    }
}

impl Authorize for Authorizer {
    fn review(&self, spec: &SubjectAccessReviewSpec) -> Decision {
        let user = UserInfo {
            username: spec.user.clone().unwrap_or_default(),
            uid: spec.uid.clone().unwrap_or_default(),
            groups: spec.groups.clone().unwrap_or_default(),
            extra: spec.extra.clone().unwrap_or_default(),
        };
        let asked = match (&spec.resource_attributes, &spec.non_resource_attributes) {
            (Some(resource), _) => Attributes::from(resource),
            (None, Some(path)) => Attributes::from(path),
            (None, None) => return Decision::default(),
        };
        self.decide(&user, &asked)
    }
}
