//! `DaemonSet`s: one pod, as if the cluster had one node.

use serde_json::{Value, json};

use crate::driver::{Next, StepInput};
use crate::status_fields::{number, set_number};

/// Nodes of the simulated cluster.
const NODES: i32 = 1;

/// The next status of a `DaemonSet`.
pub(crate) fn step(input: &StepInput<'_>) -> Next {
    let object = input.object;
    let mut status = object.get("status").cloned().unwrap_or_else(|| json!({}));
    if status["observedGeneration"] != object["metadata"]["generation"] {
        let first = status.get("observedGeneration").is_none();
        status["observedGeneration"] = object["metadata"]["generation"].clone();
        // The type requires these even when they are 0.
        status["desiredNumberScheduled"] = json!(NODES);
        status["currentNumberScheduled"] = json!(NODES);
        status["numberMisscheduled"] = json!(0);
        if first || input.new_template {
            status["numberReady"] = json!(0);
            set_number(&mut status, "updatedNumberScheduled", NODES);
            set_number(&mut status, "numberAvailable", 0);
            set_number(&mut status, "numberUnavailable", NODES);
        }
        return Next::Now(status);
    }
    let ready = number(&status, "numberReady");
    if ready == NODES || input.failure.is_some_and(|f| ready >= f.ready_at_most()) {
        return Next::Settled;
    }
    status["numberReady"] = json!(ready + 1);
    set_number(&mut status, "numberAvailable", ready + 1);
    set_number(&mut status, "numberUnavailable", NODES - ready - 1);
    Next::Paced(status)
}

/// Returns the status after one ready replica is lost, if there is one.
pub(crate) fn lose_replica(object: &Value) -> Option<Value> {
    let mut status = object["status"].clone();
    let left = number(&status, "numberReady") - 1;
    status["numberReady"] = json!(left);
    set_number(&mut status, "numberAvailable", left);
    set_number(&mut status, "numberUnavailable", NODES - left);
    (left >= 0).then_some(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Failure;

    #[test]
    fn the_pod_becomes_ready_unless_it_fails() {
        let object =
            |status: serde_json::Value| json!({"metadata": {"generation": 1}, "status": status});
        let input = |object, failure| StepInput {
            object,
            new_template: true,
            template_hash: "h",
            failure,
        };
        let first = object(json!({}));
        let Next::Now(status) = step(&input(&first, None)) else {
            panic!("no step")
        };
        assert_eq!(status["numberUnavailable"], 1);
        let second = object(status);
        assert_eq!(
            step(&input(&second, Some(Failure::NeverReady))),
            Next::Settled
        );
        let Next::Paced(status) = step(&input(&second, None)) else {
            panic!("no step")
        };
        assert_eq!(
            (&status["numberReady"], status.get("numberUnavailable")),
            (&json!(1), None)
        );
        assert_eq!(step(&input(&object(status), None)), Next::Settled);
    }
}
