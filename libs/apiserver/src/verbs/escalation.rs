//! Prevents privilege escalation through roles, admission policies and their bindings.

use k8s_openapi::api::rbac::v1::{PolicyRule, RoleRef};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::call::Call;
use super::policies;
use crate::authz::attributes::{Attributes, ResourceAccess};
use crate::authz::policy::{
    BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, Policy, ROLES, RoleError, joined,
};
use crate::authz::{Authorization, UserInfo, rule};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::object::{self, Json};
use crate::store::ObjectKey;

const GROUP: &str = "rbac.authorization.k8s.io";

/// Refuses the write of a role or binding that would grant more than the user holds, unless
/// the user has the verb `escalate` on the role, or `bind` on the role that is bound.
pub(crate) fn check(call: &Call, object: &Value, old: Option<&Value>) -> ApiResult<()> {
    let server = &call.server;
    let free = server.authorizer.mode == Authorization::AlwaysAllow || call.user.is_master();
    if free || old.is_some_and(|old| only_changes_gc_fields(old, object)) {
        return Ok(());
    }
    match &*call.def.key {
        ROLES | CLUSTER_ROLES => role(call, object, old),
        BINDINGS | CLUSTER_BINDINGS => binding(call, object),
        policies::POLICIES | policies::BINDINGS => parameters(call, object, old),
        _ => Ok(()),
    }
}

/// Requires read access to a policy's parameters, because its messages can reveal them.
fn parameters(call: &Call, object: &Value, old: Option<&Value>) -> ApiResult<()> {
    let (server, spec) = (&call.server, &object["spec"]);
    let unchanged = |old: &Value| {
        ["paramKind", "paramRef", "policyName"]
            .iter()
            .all(|field| old["spec"][field] == spec[field])
    };
    if spec["paramKind"].is_null() && spec["paramRef"].is_null() || old.is_some_and(unchanged) {
        return Ok(());
    }
    let key = ObjectKey::new("", spec["policyName"].text());
    let bound = server
        .store
        .get(policies::POLICIES, &key)
        .map(|policy| policy.value());
    let kind = &bound.as_ref().unwrap_or(object)["spec"]["paramKind"];
    let types = server.registry.types();
    let def = types.by_kind(kind["apiVersion"].text(), kind["kind"].text());
    let access = ResourceAccess {
        verb: "get".to_owned(),
        group: def.map_or("*", |def| &def.group).to_owned(),
        resource: def.map_or("*", |def| &def.plural).to_owned(),
        namespace: spec["paramRef"]["namespace"]
            .as_str()
            .filter(|_| def.is_some_and(|def| def.namespaced))
            .unwrap_or_default()
            .to_owned(),
        name: spec["paramRef"]["name"].text().to_owned(),
        subresource: String::new(),
    };
    server
        .authorizer
        .require(&call.user, &Attributes::Resource(access))
}

/// Returns true if a write changes only owners and finalizers. Garbage collection needs such
/// writes.
fn only_changes_gc_fields(old: &Value, new: &Value) -> bool {
    let rest = |object: &Value| {
        let mut object = object.clone();
        for field in [
            "ownerReferences",
            "finalizers",
            "resourceVersion",
            "managedFields",
        ] {
            object::set_meta(&mut object, field, Value::Null);
        }
        object
    };
    rest(old) == rest(new)
}

fn parsed<T: DeserializeOwned + Default>(object: &Value, field: &str) -> T {
    // Decoding has checked the shape, and validation reports missing fields.
    object
        .get(field)
        .and_then(|value| serde_json::from_value(value.clone()).ok())
        .unwrap_or_default()
}

fn may(call: &Call, verb: &str, resource: &str, name: &str) -> bool {
    let asked = Attributes::Resource(ResourceAccess {
        verb: verb.to_owned(),
        group: GROUP.to_owned(),
        resource: resource.to_owned(),
        namespace: call.namespace().to_owned(),
        name: name.to_owned(),
        subresource: String::new(),
    });
    call.server.authorizer.decide(&call.user, &asked).allowed
}

fn role(call: &Call, object: &Value, old: Option<&Value>) -> ApiResult<()> {
    // A create request has no name in its path, so `escalate` on a named role does not cover it.
    if may(call, "escalate", &call.def.plural, call.name()) {
        return Ok(());
    }
    let subject = call.subject(object::meta_str(object, "name"));
    let policy = call.server.authorizer.policy();
    let held = |rules: &[PolicyRule]| held(&policy, &call.user, call.namespace(), rules);
    held(&parsed::<Vec<PolicyRule>>(object, "rules"))
        .map_err(|why| ApiError::forbidden(&subject, &why.to_string()))?;
    let aggregates = |object: &Value| {
        object
            .pointer("/aggregationRule/clusterRoleSelectors")
            .and_then(Value::as_array)
            .is_some_and(|selectors| !selectors.is_empty())
    };
    if aggregates(object) || old.is_some_and(aggregates) {
        // An aggregation rule can select any permission.
        held(&everything()).map_err(|_| {
            ApiError::forbidden(
                &subject,
                "must have cluster-admin privileges to use the aggregationRule",
            )
        })?;
    }
    Ok(())
}

fn everything() -> [PolicyRule; 2] {
    let all = || vec!["*".to_owned()];
    [
        PolicyRule {
            api_groups: Some(all()),
            resources: Some(all()),
            verbs: all(),
            ..PolicyRule::default()
        },
        PolicyRule {
            non_resource_urls: Some(all()),
            verbs: all(),
            ..PolicyRule::default()
        },
    ]
}

fn binding(call: &Call, object: &Value) -> ApiResult<()> {
    let bound: RoleRef = parsed(object, "roleRef");
    let resource = match bound.kind.as_str() {
        "Role" => Some("roles"),
        "ClusterRole" => Some("clusterroles"),
        _ => None,
    };
    if resource.is_some_and(|resource| may(call, "bind", resource, &bound.name)) {
        return Ok(());
    }
    let policy = call.server.authorizer.policy();
    let rules = policy
        .rules_of(&bound, call.namespace())
        .map_err(|error| match error {
            // kube-apiserver reports the role's name with the binding's resource.
            RoleError::NotFound { name, .. } => ApiError::not_found(&call.subject(&name)),
            RoleError::Kind { .. } => ApiError::unexpected(error.to_string()),
        })?;
    held(&policy, &call.user, call.namespace(), rules).map_err(|why| {
        ApiError::forbidden(
            &call.subject(object::meta_str(object, "name")),
            &why.to_string(),
        )
    })
}

/// A user tried to grant permissions they lack. The message is kube-apiserver's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "user {user:?} (groups={groups}) is attempting to grant RBAC permissions not currently held:\n{missing}{errors}"
)]
struct Escalation {
    user: String,
    groups: String,
    missing: String,
    errors: String,
}

/// Checks that the user holds all of the rules. The error lists the missing ones.
fn held(
    policy: &Policy,
    user: &UserInfo,
    namespace: &str,
    wanted: &[PolicyRule],
) -> Result<(), Escalation> {
    let (rules, errors) = policy.rules_for(user, namespace);
    let missing = rule::missing(&rules, wanted);
    if missing.is_empty() {
        return Ok(());
    }
    let errors = if errors.is_empty() {
        String::new()
    } else {
        format!("; resolution errors: [{}]", joined(&errors))
    };
    Err(Escalation {
        user: user.username.clone(),
        groups: rule::quoted(&user.groups),
        missing: rule::describe(&missing),
        errors,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn owners_and_finalizers_grant_nothing() {
        let old = json!({"metadata": {"name": "r", "resourceVersion": "1"}, "rules": [{"verbs": ["get"]}]});
        let mut new = old.clone();
        new["metadata"]["finalizers"] = json!(["a"]);
        new["metadata"]["ownerReferences"] = json!([{"name": "o"}]);
        new["metadata"]["resourceVersion"] = json!("2");
        assert!(only_changes_gc_fields(&old, &new));
        new["metadata"]["labels"] = json!({"a": "b"});
        assert!(!only_changes_gc_fields(&old, &new));
        new = old.clone();
        new["rules"] = json!([]);
        assert!(!only_changes_gc_fields(&old, &new));
    }

    #[test]
    fn denials_list_missing_permissions_and_resolution_errors() {
        let user = UserInfo::new("u").group("g1").group("g2");
        let all = everything();
        assert_eq!(
            held(&Policy::default(), &user, "", &all)
                .unwrap_err()
                .to_string(),
            "user \"u\" (groups=[\"g1\" \"g2\"]) is attempting to grant RBAC permissions not currently held:\n\
             {APIGroups:[\"*\"], Resources:[\"*\"], Verbs:[\"*\"]}\n{NonResourceURLs:[\"*\"], Verbs:[\"*\"]}"
        );
        assert_eq!(held(&Policy::default(), &user, "", &[]), Ok(()));
    }
}
