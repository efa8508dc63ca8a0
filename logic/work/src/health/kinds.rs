//! The health of built-in kinds that run no pods.

use super::object::Object;
use super::state::Health;

pub(super) fn service(object: Object<'_>) -> Health {
    match object.text("/spec/type") {
        "LoadBalancer" => load_balancer(object),
        _ => Health::Succeeded,
    }
}

pub(super) fn load_balancer(object: Object<'_>) -> Health {
    match object.items("/status/loadBalancer/ingress").next() {
        Some(_) => Health::Succeeded,
        None => Health::progressing("", "it has no load balancer address"),
    }
}

pub(super) fn definition(object: Object<'_>) -> Health {
    let established = object.condition("Established");
    let refused = established
        .filter(|it| it.text("/status") == "False" && it.text("/reason") != "Installing");
    match object.condition_at("NamesAccepted", "False").or(refused) {
        Some(cause) => cause.failed(),
        None if established.is_some_and(Object::is_true) => Health::Succeeded,
        None => Health::progressing("Installing", "it is not established"),
    }
}

pub(super) fn api_service(object: Object<'_>) -> Health {
    match object.condition("Available") {
        Some(available) if available.is_true() => Health::Succeeded,
        Some(available) => available.progressing(),
        None => Health::progressing("", "it has not been probed"),
    }
}

/// Allowing no disruption is its job, not a failure.
pub(super) fn disruption_budget(object: Object<'_>) -> Health {
    let mut false_ones = object
        .conditions()
        .filter(|it| it.text("/status") == "False");
    let cause = false_ones.find(|it| it.text("/reason") != "InsufficientPods");
    cause.map_or(Health::Succeeded, Object::failed)
}

/// Differs from Argo CD: missing metrics do not count. New pods have none for a while, some clusters
/// never do, and the workload runs without them.
pub(super) fn autoscaler(object: Object<'_>) -> Health {
    let broken = ["AbleToScale", "ScalingActive"]
        .into_iter()
        .find_map(|type_| {
            let condition = object.condition_at(type_, "False")?;
            match condition.text("/reason") {
                "InvalidSelector" => Some(condition.failed()),
                reason if reason.contains("Metric") => None,
                reason if reason.starts_with("Failed") => Some(condition.progressing()),
                _ => None,
            }
        });
    broken.unwrap_or(Health::Succeeded)
}
