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
    cached: Mutex<Cached>,
}

const RESOURCES: [&str; 4] = [CLUSTER_ROLES, ROLES, CLUSTER_BINDINGS, BINDINGS];

/// The policy, and how far it has followed each of [`RESOURCES`].
#[derive(Default)]
struct Cached {
    policy: Arc<Policy>,
    /// The store's change counters.
    changes: Option<[u64; 4]>,
    revisions: [u64; 4],
}

impl Authorizer {
    pub(crate) fn new(mode: Authorization, store: Arc<Store>) -> Self {
        Self {
            mode,
            store,
            cached: Mutex::default(),
        }
    }

    /// Returns the current policy. A change costs only its own object, because a hub has roles and
    /// bindings for each of its clusters.
    pub(crate) fn policy(&self) -> Arc<Policy> {
        let cached = &mut *self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        // Read the counters first: a concurrent change then causes another update instead of being
        // missed.
        let changes = Some(self.store.changes(RESOURCES));
        if cached.changes != changes {
            let policy = Arc::make_mut(&mut cached.policy);
            for (resource, revision) in RESOURCES.into_iter().zip(&mut cached.revisions) {
                *revision = self.catch_up(policy, resource, *revision);
            }
            policy.aggregate();
            cached.changes = changes;
        }
        cached.policy.clone()
    }

    /// Counts the changes of roles and bindings.
    pub(crate) fn changes(&self) -> u64 {
        self.store.changes(RESOURCES).into_iter().sum()
    }

    /// Applies a resource's changes after `revision`, and returns the new revision.
    fn catch_up(&self, policy: &mut Policy, resource: &str, revision: u64) -> u64 {
        if let Ok((events, revision)) = self.store.events_since(resource, revision) {
            for event in events {
                let object = (!event.removed).then_some(&*event.object);
                policy.set(resource, &event.object.key, object);
            }
            return revision;
        }
        let (objects, revision) = self.store.list(resource, &Scope::All);
        policy.clear(resource);
        for object in objects {
            policy.set(resource, &object.key, Some(&object));
        }
        revision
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
