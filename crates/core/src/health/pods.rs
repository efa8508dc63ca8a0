//! The health of pods. Only they say why a workload does not become ready.

use jiff::{SignedDuration, Timestamp};
use muster_apimachinery::labels::selector_text;
use serde_json::Value;

use super::object::Object;
use super::state::Health;
use crate::manifest::Gvk;

/// How long a pod may be unschedulable, as in kstatus.
const SCHEDULING_GRACE: SignedDuration = SignedDuration::from_secs(15);

pub(super) fn pod(pod: Object<'_>, now: Timestamp) -> Health {
    match pod.text("/status/phase") {
        "Succeeded" => Health::Succeeded,
        "Failed" => {
            let exit = containers(pod).find_map(|it| last_exit(it, "state"));
            let text = exit.unwrap_or_else(|| pod.text("/status/message").to_owned());
            Health::failed("PodFailed", text)
        }
        "Running" if pod.condition_at("Ready", "True").is_some() => Health::Succeeded,
        _ => blocker(pod, now).unwrap_or_else(|| Health::progressing("", "it is not ready")),
    }
}

fn containers(pod: Object<'_>) -> impl Iterator<Item = Object<'_>> {
    pod.items("/status/initContainerStatuses")
        .chain(pod.items("/status/containerStatuses"))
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
fn blocker(pod: Object<'_>, now: Timestamp) -> Option<Health> {
    if let Some(scheduled) = pod.condition_at("PodScheduled", "False")
        && scheduled.text("/reason") == "Unschedulable"
    {
        let created = pod.text("/metadata/creationTimestamp").parse::<Timestamp>();
        let is_overdue =
            created.is_ok_and(|created| now.duration_since(created) >= SCHEDULING_GRACE);
        return Some(if is_overdue {
            scheduled.failed()
        } else {
            scheduled.progressing()
        });
    }
    if pod.text("/status/reason") == "NodeLost" {
        return Some(Health::progressing("NodeLost", "its node does not respond"));
    }
    containers(pod).find_map(|container| {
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
            _ if !is_observed => return None,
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
            selector: labels + &revision,
            tolerates_crashes: gvk.kind == "Job",
        })
    }

    /// Adds what the pods say to the health of a workload that has not succeeded.
    pub fn explain(&self, health: Health, pods: &[Value], now: Timestamp) -> Health {
        let live = pods
            .iter()
            .map(Object)
            .filter(|pod| !pod.has("/metadata/deletionTimestamp"));
        let causes = live.filter_map(|pod| {
            let name = pod.text("/metadata/name");
            match blocker(pod, now)? {
                Health::Failed(text)
                    if !(self.tolerates_crashes && text.starts_with("CrashLoop")) =>
                {
                    Some((true, format!("{text}, in pod {name}")))
                }
                Health::Failed(text) | Health::Progressing(text) => {
                    Some((false, format!("{text}, in pod {name}")))
                }
                Health::Succeeded => None,
            }
        });
        match (causes.min_by_key(|(is_failure, _)| !is_failure), health) {
            (Some((true, text)), _) => Health::Failed(text),
            (Some((false, text)), Health::Progressing(_)) => Health::Progressing(text),
            (_, health) => health,
        }
    }
}
