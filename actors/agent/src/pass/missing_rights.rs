//! Names the flag of `muster join --install` that would let the agent apply a refused object.

use muster_contract::objects::DEFAULT_EXECUTOR;
use muster_work::executor::could_escalate;

use crate::apply_error::ApplyError;
use crate::client::spoke::{Spoke, Target};
use crate::pass::work_status::NotApplied;

const NAMESPACED: &str = "works-namespaced";
const CLUSTER_ADMIN: &str = "works-cluster-admin";
/// The groups whose namespaced kinds Kubernetes' role `admin` may write, and the exceptions.
const GROUPS_OF_ADMIN: [&str; 8] = [
    "",
    "apps",
    "autoscaling",
    "batch",
    "coordination.k8s.io",
    "networking.k8s.io",
    "policy",
    "rbac.authorization.k8s.io",
];
const NOT_OF_ADMIN: [&str; 3] = ["controllerrevisions", "endpoints", "podtemplates"];

/// Returns the report of an error, which names the flag if the agent lacks a right.
pub(super) async fn report(spoke: &Spoke, target: Target<'_>, error: ApplyError) -> NotApplied {
    let component = match &error {
        ApplyError::Review(refusal) if refusal.is_forbidden() => Some("executors"),
        ApplyError::Api(refusal) if refusal.is_forbidden() => missing(spoke, target).await,
        _ => None,
    };
    let mut report = NotApplied::from(error);
    if let Some(component) = component {
        report.message = format!("{}; the agent needs --with {component}", report.message);
    }
    report
}

/// Says why works cannot run as an object, if that is a team's executor.
pub(super) async fn unusable(spoke: &Spoke, target: Target<'_>) -> Option<&'static str> {
    if (target.group, target.resource, target.name) != ("", "serviceaccounts", DEFAULT_EXECUTOR) {
        return None;
    }
    let reviews = Target {
        group: "authorization.k8s.io",
        ..Target::core("subjectaccessreviews", "")
    };
    let may_ask = spoke.may_itself("create", reviews).await.ok()?;
    (!may_ask).then_some("no work can use this executor; the agent needs --with executors")
}

/// Asks the server, because quotas and admission refuse with the same status as RBAC.
async fn missing(spoke: &Spoke, target: Target<'_>) -> Option<&'static str> {
    let grant = (target.resource == "roles").then_some("escalate");
    // Each level has all verbs on a type or only reads it, so one of them stands for the rest.
    for verb in std::iter::once("create").chain(grant) {
        if !spoke.may_itself(verb, target).await.ok()? {
            return Some(component_for(target));
        }
    }
    if grant.is_some() || !could_escalate(target.id()) {
        return None;
    }
    let any_role = Target {
        resource: "clusterroles",
        name: "",
        ..target
    };
    (!spoke.may_itself("bind", any_role).await.ok()?).then_some(CLUSTER_ADMIN)
}

fn component_for(target: Target<'_>) -> &'static str {
    let is_of_admin = !target.namespace.is_empty()
        && GROUPS_OF_ADMIN.contains(&target.group)
        && !NOT_OF_ADMIN.contains(&target.resource);
    if is_of_admin || (target.group, target.resource) == ("", "namespaces") {
        NAMESPACED
    } else {
        CLUSTER_ADMIN
    }
}
