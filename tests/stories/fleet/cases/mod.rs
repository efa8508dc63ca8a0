//! Fixed sequences, each with the result that the rules give it. The rules and the comparison of
//! views apply to them as to the generated ones.

mod gates;
mod incidents;
mod limits;
mod rollbacks;
mod verdicts;

use super::case::Case;

/// Returns the cases that the short form runs on the embedded hub.
pub(super) fn on_any_hub() -> Vec<Case> {
    let all = [
        gates::cases(),
        rollbacks::cases(),
        incidents::cases(),
        limits::cases(),
        verdicts::cases(),
    ];
    all.into_iter().flatten().collect()
}

/// Returns the cases that the short form runs on both kinds of hub.
pub(super) fn on_each_hub() -> Vec<Case> {
    incidents::cases_on_each_hub()
}

/// Returns the cases that need a hub on Kubernetes.
pub(super) fn on_kubernetes() -> Vec<Case> {
    rollbacks::cases_on_kubernetes()
}
