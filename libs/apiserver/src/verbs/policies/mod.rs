//! Enforces ValidatingAdmissionPolicies.

mod authorizer;
mod built_in;
mod expressions;
mod matching;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use http::StatusCode;
use serde_json::{Value, json};

use crate::authz::UserInfo;
use crate::authz::admission::AdmissionRequest;
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::object::{self, Json};
use crate::model::warnings::Warnings;
use crate::resources::builtin::NAMESPACES;
use crate::resources::registry::Types;
use crate::store::{ObjectKey, Scope, Store, Stored};
use built_in::BuiltIn;
use expressions::{Input, Policy, Violation};

pub(crate) use expressions::validate;

pub(crate) const POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
pub(super) const BINDINGS: &str = "validatingadmissionpolicybindings.admissionregistration.k8s.io";

/// The compiled policies and their bindings.
#[derive(Default)]
pub(crate) struct Policies {
    stored: Mutex<Compiled>,
    built_in: Vec<BuiltIn>,
}

#[derive(Default)]
struct Compiled {
    /// The store's change counters when this was built.
    changes: [u64; 2],
    /// Policies by revision. `None` if one cannot be evaluated, which its author was warned about.
    policies: HashMap<u64, Option<Arc<Policy>>>,
    bindings: Arc<[(Arc<Value>, Arc<Policy>)]>,
}

impl Policies {
    /// Takes the policies and bindings that are built in.
    pub(crate) fn new(built_in: &[Value]) -> Self {
        Self {
            built_in: BuiltIn::all(built_in),
            ..Self::default()
        }
    }

    /// Returns whether users rely on this server's admission, so that it must ignore no rule of theirs.
    pub(crate) fn is_strict(&self) -> bool {
        !self.built_in.is_empty()
    }

    /// Returns whether a write may have to compile or evaluate a policy.
    pub(crate) fn concern(
        &self,
        store: &Store,
        resource: &str,
        subresource: Option<&str>,
        user: &UserInfo,
    ) -> bool {
        subresource.is_none() && self.built_in.iter().any(|it| it.is_about(resource, user))
            || !store.list(BINDINGS, &Scope::All).0.is_empty()
    }

    fn bindings(&self, store: &Store) -> Arc<[(Arc<Value>, Arc<Policy>)]> {
        let changes = store.changes([POLICIES, BINDINGS]);
        let mut compiled = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        if compiled.changes != changes {
            let mut policies = HashMap::new();
            let bindings = store
                .list(BINDINGS, &Scope::All)
                .0
                .into_iter()
                .filter_map(|binding| {
                    let binding = binding.value();
                    let stored = store.get(
                        POLICIES,
                        &ObjectKey::new("", binding.at("spec.policyName").text()),
                    )?;
                    let policy = policies.entry(stored.revision).or_insert_with(|| {
                        compiled
                            .policies
                            .remove(&stored.revision)
                            .unwrap_or_else(|| {
                                let strictly = self
                                    .is_strict()
                                    .then(|| Policy::compile_or_fail(&stored.value()));
                                strictly
                                    .or_else(|| Policy::compile(&stored.value()).ok())
                                    .map(Arc::new)
                            })
                    });
                    Some((Arc::new(binding), policy.clone()?))
                });
            *compiled = Compiled {
                bindings: bindings.collect(),
                changes,
                policies,
            };
        }
        compiled.bindings.clone()
    }

    /// Evaluates the bindings that match a request.
    pub(crate) fn admit(
        &self,
        store: &Store,
        types: &Types,
        request: &AdmissionRequest<'_>,
        dry_run: bool,
        warnings: &Warnings,
    ) -> ApiResult<()> {
        // A policy must not be able to prevent its own removal.
        let is_policy = request.group == "admissionregistration.k8s.io"
            && request.resource.contains("admissionpolic");
        if is_policy || !self.concern(store, request.resource, request.subresource, request.user) {
            return Ok(());
        }
        let namespace = request
            .namespace
            .and_then(|name| store.get(NAMESPACES, &ObjectKey::new("", name)));
        let namespace = namespace.map(|stored| stored.value()).unwrap_or_default();
        let mut input = None;
        let own = self
            .built_in
            .iter()
            .filter(|it| it.is_about(request.resource, request.user));
        let stored = self.bindings(store);
        for (binding, policy) in own
            .flat_map(BuiltIn::bindings)
            .chain(stored.iter().cloned())
        {
            let spec = &binding["spec"];
            if ![&policy.spec["matchConstraints"], &spec["matchResources"]]
                .iter()
                .all(|m| matching::matches(m, request, &namespace))
            {
                continue;
            }
            let names = (
                spec["policyName"].text(),
                object::meta_str(&binding, "name"),
            );
            let input = input.get_or_insert_with(|| Input::new(request, dry_run, &namespace));
            let Some(params) = parameters(
                store,
                types,
                &policy.spec["paramKind"],
                &spec["paramRef"],
                request,
            ) else {
                let why = "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction";
                policy
                    .failure(why.to_owned())
                    .map_or(Ok(()), |violation| Err(denial(request, names, &violation)))?;
                continue;
            };
            let has_action =
                |name: &str| spec["validationActions"].items().iter().any(|a| a == name);
            for violation in params
                .iter()
                .flat_map(|params| policy.evaluate(input, params.as_deref()))
            {
                if has_action("Deny") {
                    return Err(denial(request, names, &violation));
                }
                if has_action("Warn") {
                    warnings.add(&format!("Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}", names.0, names.1, violation.message));
                }
            }
        }
        Ok(())
    }
}

/// Returns the parameters of each evaluation, or `None` if they are required and missing.
fn parameters(
    store: &Store,
    types: &Types,
    kind: &Value,
    reference: &Value,
    request: &AdmissionRequest<'_>,
) -> Option<Vec<Option<Arc<Stored>>>> {
    if kind.is_null() || reference.is_null() {
        return Some(vec![None]);
    }
    let def = types.by_kind(kind["apiVersion"].text(), kind["kind"].text())?;
    let namespace = if def.namespaced {
        reference["namespace"].as_str().or(request.namespace)?
    } else {
        ""
    };
    let scope = match reference["name"].as_str() {
        Some(name) => Scope::Object(ObjectKey::new(namespace, name)),
        None => Scope::Namespace(namespace.into()),
    };
    let (selector, mut found) = (
        matching::selector(&reference["selector"]),
        store.list(&def.key, &scope).0,
    );
    found.retain(|object| selector.matches_with(|key| object.label(key)));
    (!found.is_empty() || reference["parameterNotFoundAction"] == "Allow")
        .then(|| found.into_iter().map(Some).collect())
}

fn denial(
    request: &AdmissionRequest<'_>,
    (policy, binding): (&str, &str),
    violation: &Violation,
) -> ApiError {
    let why = format!(
        "ValidatingAdmissionPolicy '{policy}' with binding '{binding}' denied request: {}",
        violation.message
    );
    let mut error = ApiError::forbidden(
        &Subject::new(request.group, request.resource, request.name),
        &why,
    );
    (error.code, error.reason) = match violation.reason.as_str() {
        "Forbidden" => (StatusCode::FORBIDDEN, "Forbidden"),
        "Unauthorized" => (StatusCode::UNAUTHORIZED, "Unauthorized"),
        "RequestEntityTooLarge" => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
        _ => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
    };
    error
        .details
        .get_or_insert_default()
        .add_item("causes", json!({"message": why}));
    error
}
