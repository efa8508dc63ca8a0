//! The policies that a server has without storing them, so that nobody can remove them.

use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::expressions::Policy;
use crate::authz::UserInfo;
use crate::model::object::{self, Json};

/// A match condition that needs no evaluation. The server's own controllers then pay nothing for the policy.
const NO_ADMINISTRATOR: &str = "!('system:masters' in request.userInfo.groups)";

/// A policy and its bindings. Compiling takes long, so that waits for the first request that needs it.
pub(super) struct BuiltIn {
    policy: Value,
    bindings: Vec<Arc<Value>>,
    resources: Vec<String>,
    spares_administrators: bool,
    compiled: OnceLock<Arc<Policy>>,
}

impl BuiltIn {
    /// Takes the policies and bindings among some objects. Their rules must name each resource.
    pub(super) fn all(objects: &[Value]) -> Vec<Self> {
        let policies = objects
            .iter()
            .filter(|it| it["kind"] == "ValidatingAdmissionPolicy");
        let read = |policy: &Value| {
            let is_own = |it: &&Value| it["spec"]["policyName"] == object::meta_str(policy, "name");
            let rules = policy
                .at("spec.matchConstraints.resourceRules")
                .items()
                .iter();
            let resources = rules.flat_map(|it| it["resources"].items());
            let mut conditions = policy.at("spec.matchConditions").items().iter();
            Self {
                bindings: objects
                    .iter()
                    .filter(is_own)
                    .cloned()
                    .map(Arc::new)
                    .collect(),
                resources: resources.map(|it| it.text().to_owned()).collect(),
                spares_administrators: conditions.any(|it| it["expression"] == NO_ADMINISTRATOR),
                policy: policy.clone(),
                compiled: OnceLock::new(),
            }
        };
        policies.map(read).collect()
    }

    /// Returns whether it may have a say about a user's write of a resource, other than to a subresource.
    pub(super) fn is_about(&self, resource: &str, user: &UserInfo) -> bool {
        self.resources.iter().any(|it| it == resource)
            && !(self.spares_administrators && user.is_master())
    }

    pub(super) fn bindings(&self) -> impl Iterator<Item = (Arc<Value>, Arc<Policy>)> {
        let policy = self
            .compiled
            .get_or_init(|| Arc::new(Policy::compile_or_fail(&self.policy)));
        self.bindings.iter().map(|it| (it.clone(), policy.clone()))
    }
}
