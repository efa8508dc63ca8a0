//! Kubernetes' CEL library `authorizer`. Its values are maps with the parts of an access review.

use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SubjectAccessReviewSpec,
};
use muster_cel::{Host, Value, field, from_json, object, text};
use serde_json::json;

use crate::authz::UserInfo;
use crate::authz::admission::AdmissionRequest;

/// The parts of a review. Each has a function of its name, except the last.
const PARTS: [&str; 7] = [
    "group",
    "resource",
    "subresource",
    "namespace",
    "name",
    "path",
    ACCOUNT,
];
const ACCOUNT: &str = "account";

/// Returns the value of the variable `authorizer`.
pub(super) fn variable(request: &AdmissionRequest<'_>) -> Value {
    from_json(&json!({"requestResource": {
        "group": request.group, "resource": request.resource, "subresource": request.subresource,
        "namespace": request.namespace, "name": request.name,
    }}))
}

/// Answers the library's functions for the user of a request.
#[derive(Debug)]
pub(super) struct Library<'a>(pub(super) &'a AdmissionRequest<'a>);

fn part(of: &Value, name: &str) -> Option<String> {
    match field(of, name)? {
        Value::String(text) => Some(text.to_string()),
        _ => None,
    }
}

fn with_part(of: &Value, name: &str, value: &str) -> Value {
    let others = PARTS
        .iter()
        .filter_map(|it| Some(((*it).to_owned(), field(of, it)?.clone())));
    object(others.chain([(name.to_owned(), text(value))]))
}

impl Library<'_> {
    fn check(&self, of: &Value, verb: &str) -> Value {
        let account = part(of, ACCOUNT).and_then(|it| {
            let (namespace, name) = it.split_once('/')?;
            Some(UserInfo::service_account(namespace, name))
        });
        let (user, verb) = (
            account.as_ref().unwrap_or(self.0.user),
            Some(verb.to_owned()),
        );
        let mut review = SubjectAccessReviewSpec {
            user: Some(user.username.clone()),
            groups: Some(user.groups.clone()),
            ..SubjectAccessReviewSpec::default()
        };
        if let path @ Some(_) = part(of, "path") {
            review.non_resource_attributes = Some(NonResourceAttributes { path, verb });
        } else {
            review.resource_attributes = Some(ResourceAttributes {
                group: part(of, "group"),
                resource: part(of, "resource"),
                subresource: part(of, "subresource"),
                namespace: part(of, "namespace"),
                name: part(of, "name"),
                verb,
                ..ResourceAttributes::default()
            });
        }
        let decision = self.0.authorizer.review(&review);
        from_json(
            &json!({"allowed": decision.allowed, "reason": decision.reason, "errored": false, "error": ""}),
        )
    }
}

impl Host for Library<'_> {
    fn call(&self, function: &str, arguments: &[Value]) -> Option<Value> {
        let [of @ Value::Map(_), others @ ..] = arguments else {
            return None;
        };
        match (function, others) {
            ("check", [Value::String(verb)]) => Some(self.check(of, verb)),
            ("allowed" | "reason" | "errored" | "error", []) => field(of, function).cloned(),
            // RBAC does not look at selectors.
            ("fieldSelector" | "labelSelector", [_]) => Some(of.clone()),
            ("serviceAccount", [Value::String(namespace), Value::String(name)]) => {
                Some(with_part(of, ACCOUNT, &format!("{namespace}/{name}")))
            }
            (_, [Value::String(value)]) if PARTS.contains(&function) => {
                Some(with_part(of, function, value))
            }
            _ => None,
        }
    }
}
