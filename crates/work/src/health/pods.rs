//! The health of pods. Only they say why a workload does not become ready.

use muster_apimachinery::labels::selector_text;
use serde_json::Value;

use super::history::Inherited;
use super::object::Object;
use super::state::Health;
use crate::manifest::Gvk;

const UNSCHEDULABLE: &str = "Unschedulable";

pub(super) fn pod(pod: Object<'_>) -> Health {
    match pod.text("/status/phase") {
        "Succeeded" => Health::Succeeded,
        "Failed" => {
            let exit = pod.containers().find_map(|it| last_exit(it, "state"));
            let text = exit.unwrap_or_else(|| pod.text("/status/message").to_owned());
            Health::failed("PodFailed", text)
        }
        "Running" if pod.condition_at("Ready", "True").is_some() => Health::Succeeded,
        _ => blocker(pod).unwrap_or_else(|| Health::progressing("", "it is not ready")),
    }
}

/// Describes an unsuccessful exit in `state` or `lastState`.
fn last_exit(container: Object<'_>, state: &str) -> Option<String> {
    let terminated = Object(&container.0[state]["terminated"]);
    let code = terminated.integer("/exitCode").filter(|code| *code != 0)?;
    let (name, reason) = (container.text("/name"), terminated.text("/reason"));
    Some(format!(
        "container {name} exited with code {code} ({reason})"
    ))
}

/// Returns what keeps a pod from running, if it says so.
fn blocker(pod: Object<'_>) -> Option<Health> {
    // An autoscaler may be adding a node, or old pods may be making room.
    if let Some(scheduled) = pod.condition_at("PodScheduled", "False") {
        return Some(scheduled.progressing());
    }
    if pod.text("/status/reason") == "NodeLost" {
        return Some(Health::progressing("NodeLost", "its node does not respond"));
    }
    pod.containers().find_map(|container| {
        let waiting = Object(&container.0["state"]["waiting"]);
        match waiting.text("/reason") {
            "CrashLoopBackOff" => {
                let exits = || format!("container {} keeps exiting", container.text("/name"));
                Some(Health::failed(
                    "CrashLoopBackOff",
                    last_exit(container, "lastState").unwrap_or_else(exits),
                ))
            }
            "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => Some(waiting.failed()),
            "" | "ContainerCreating" | "PodInitializing" => None,
            _ => Some(waiting.progressing()),
        }
    })
}

/// The pods of a workload's current template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentPods {
    /// A label selector for them.
    pub selector: String,
    /// For a StatefulSet, a label selector for the pods of its other revisions.
    pub others: Option<String>,
    /// A Job decides by itself how often its pods may crash.
    tolerates_crashes: bool,
}

impl CurrentPods {
    /// Returns `None` for other kinds, and while the controller has not seen the template. Pods of an
    /// earlier template must not fail the one that replaces it.
    pub fn of(workload: &Value) -> Option<Self> {
        let (object, gvk) = (Object(workload), Gvk::of(workload));
        let is_observed =
            object.integer("/status/observedGeneration") == object.integer("/metadata/generation");
        let revision = match (gvk.group, gvk.kind) {
            ("batch", "Job") => String::new(),
            _ if !is_observed || workload["spec"]["paused"] == true => return None,
            ("apps", "ReplicaSet") => String::new(),
            ("apps", "Deployment") => {
                // The condition quotes the name of the new ReplicaSet, which ends with its hash.
                let condition = object.condition("Progressing")?;
                let name = condition.text("/message").split('"').nth(1)?;
                // After a conflicting write, the controller keeps the condition of the previous
                // rollout until a new pod gets ready.
                let is_previous = condition.text("/reason") == "NewReplicaSetAvailable"
                    && object.integer("/status/updatedReplicas")
                        < object.integer("/status/replicas");
                let not = if is_previous { "!" } else { "" };
                format!(",pod-template-hash{not}={}", name.rsplit('-').next()?)
            }
            ("apps", "StatefulSet") => {
                format!(
                    ",controller-revision-hash={}",
                    object.text("/status/updateRevision")
                )
            }
            ("apps", "DaemonSet") => {
                let generation = &workload["metadata"]["annotations"]["deprecated.daemonset.template.generation"];
                generation
                    .as_str()
                    .map_or_else(String::new, |it| format!(",pod-template-generation={it}"))
            }
            _ => return None,
        };
        let labels = workload["spec"].get("selector").map(selector_text)?;
        (!labels.is_empty()).then(|| Self {
            others: (gvk.kind == "StatefulSet")
                .then(|| labels.clone() + &revision.replacen('=', "!=", 1)),
            selector: labels + &revision,
            tolerates_crashes: gvk.kind == "Job",
        })
    }

    /// Adds what the pods say to the health of a workload that has not succeeded.
    pub fn explain(&self, health: Health, pods: &[Value], inherited: &Inherited) -> Health {
        let causes = live(pods).filter_map(|pod| {
            let name = pod.text("/metadata/name");
            let cause = blocker(pod)?.noting(&format!(", in pod {name}"));
            Some(match &cause {
                Health::Failed(text) if self.tolerates_crashes && text.starts_with("CrashLoop") => {
                    cause.tolerated()
                }
                Health::Failed(_) if inherited.has_pod(pod) => cause.inherited(),
                _ => cause,
            })
        });
        let worst = causes.min_by_key(|cause| !matches!(cause, Health::Failed(_)));
        match (worst, health) {
            (Some(failed @ Health::Failed(_)), _) => failed,
            (Some(cause), Health::Progressing(_)) => cause,
            // The rollout's deadline decides how long to wait for a node, not the Deployment's.
            (Some(Health::Progressing(cause)), Health::Failed(own))
                if cause.starts_with(UNSCHEDULABLE) && own.starts_with("ProgressDeadline") =>
            {
                Health::Progressing(cause)
            }
            (_, health) => health,
        }
    }
}

/// Names a pod among the [`CurrentPods::others`] that blocks its StatefulSet. The controller waits
/// for such a pod to get ready before it would replace it.
pub fn stuck_pod(others: &[Value]) -> Option<Health> {
    live(others).find_map(|pod| {
        let cause = match blocker(pod)? {
            Health::Failed(cause) => cause,
            Health::Progressing(cause) if !cause.starts_with("NodeLost") => cause,
            _ => return None,
        };
        let name = pod.text("/metadata/name");
        let text = format!(
            "delete pod {name}, which has an earlier template and is not replaced before it is \
             ready: {cause}"
        );
        Some(Health::progressing("StuckPod", text))
    })
}

fn live(pods: &[Value]) -> impl Iterator<Item = Object<'_>> {
    let pods = pods.iter().map(Object);
    pods.filter(|pod| !pod.has("/metadata/deletionTimestamp"))
}
