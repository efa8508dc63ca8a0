//! The health of pods. Only they say why a workload does not become ready.

use muster_apimachinery::labels::selector_text;
use muster_contract::annotations::HEALTH_ANNOTATION;
use muster_contract::manifest::Gvk;
use serde_json::Value;

use super::containers::{exits, has_crashed, has_crashed_again, last_exit};
use super::finding::{Finding, Suspect};
use super::history::Inherited;
use super::object::Object;
use super::revision::Revision;
use super::state::Health;

/// The value of the health annotation with which a new pod fails its Deployment by ending once.
pub const NO_RESTARTS: &str = "no-restarts";
const UNSCHEDULABLE: &str = "Unschedulable";
const CRASH_LOOP: &str = "CrashLoopBackOff";
const NODE_LOST: &str = "NodeLost";
const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";

pub(super) fn pod(pod: Object<'_>) -> Health {
    match pod.text("/status/phase") {
        "Succeeded" => Health::Succeeded,
        "Failed" => {
            let crashed = pod.containers().find(|it| has_crashed(*it));
            let exit = crashed.and_then(|it| last_exit(pod, it));
            let text = exit.unwrap_or_else(|| pod.text("/status/message").to_owned());
            Health::failed("PodFailed", text)
        }
        "Running" if pod.condition_at("Ready", "True").is_some() => Health::Succeeded,
        _ => blocker(pod).unwrap_or_else(|| Health::progressing("", "it is not ready")),
    }
}

/// Returns what keeps a pod from running, if it says so.
fn blocker(pod: Object<'_>) -> Option<Health> {
    // An autoscaler may be adding a node, or old pods may be making room.
    if let Some(scheduled) = pod.condition_at("PodScheduled", "False") {
        return Some(scheduled.progressing());
    }
    if pod.text("/status/reason") == NODE_LOST {
        return Some(Health::progressing(NODE_LOST, "its node does not respond"));
    }
    pod.containers().find_map(|it| container_blocker(pod, it))
}

fn container_blocker(pod: Object<'_>, container: Object<'_>) -> Option<Health> {
    let waiting = Object(&container.0["state"]["waiting"]);
    let exits = || format!("container {} keeps exiting", container.text("/name"));
    let exit = || last_exit(pod, container).unwrap_or_else(exits);
    match waiting.text("/reason") {
        CRASH_LOOP => Some(Health::failed(CRASH_LOOP, exit())),
        "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => Some(waiting.failed()),
        "" if has_crashed_again(container) => Some(Health::failed(CRASH_LOOP, exit())),
        "" if has_crashed(container) => Some(Health::progressing("", exit())),
        "" | "ContainerCreating" | "PodInitializing" => None,
        _ => Some(waiting.progressing()),
    }
}

/// Returns the container that keeps a pod from being ready.
fn culprit(pod: Object<'_>) -> Option<Object<'_>> {
    let blocked = pod
        .containers()
        .find(|it| container_blocker(pod, *it).is_some());
    blocked.or_else(|| pod.containers().find(|it| it.0["ready"] != true))
}

fn is_open(pod: Object<'_>) -> bool {
    pod.text("/status/phase") != "Succeeded" && pod.condition_at("Ready", "True").is_none()
}

/// Returns the verdict on a pod that is a manifest itself.
pub fn own_finding(pod: &Value, health: Health) -> Finding {
    let pod = Object(pod);
    let suspect = is_open(pod).then(|| Suspect::new(pod, culprit(pod), blocker(pod).as_ref()));
    Finding { health, suspect }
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
    /// Whether they must not end even once.
    are_on_probation: bool,
}

impl CurrentPods {
    /// Returns `None` for other kinds, and while the controller has not seen the template. Pods of an
    /// earlier template must not fail the one that replaces it.
    pub fn of(workload: &Value, revision: &Revision) -> Option<Self> {
        let (object, gvk) = (Object(workload), Gvk::of(workload));
        let is_observed =
            object.integer("/status/observedGeneration") == object.integer("/metadata/generation");
        let revision = match (gvk.group, gvk.kind) {
            ("batch", "Job") => String::new(),
            _ if !is_observed || workload["spec"]["paused"] == true => return None,
            ("apps", "ReplicaSet") => String::new(),
            ("apps", "Deployment") => match revision {
                Revision::Known(hash) => format!(",pod-template-hash={hash}"),
                Revision::Pending => return None,
                Revision::Unknown => guessed_revision(object)?,
            },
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
            are_on_probation: workload["metadata"]["annotations"][HEALTH_ANNOTATION] == NO_RESTARTS
                && gvk.kind == "Deployment"
                && object.count("updatedReplicas") < object.count("replicas"),
        })
    }

    /// Returns whether its containers are meant to keep running.
    pub const fn must_stay_up(&self) -> bool {
        !self.tolerates_crashes
    }

    /// Adds what the pods say to the health of a workload that has not succeeded.
    pub fn explain(&self, health: Health, pods: &[Value], inherited: &Inherited) -> Finding {
        // A pod that was evicted long ago says nothing about a Deployment.
        let counts =
            |it: &Object<'_>| self.tolerates_crashes || it.text("/status/phase") != "Failed";
        let open = live(pods).filter(|it| is_open(*it)).filter(counts);
        let worst = open.map(|pod| (pod, self.cause(pod, inherited)));
        let worst =
            worst.min_by_key(|(_, cause)| cause.as_ref().map_or(2, |it| u8::from(!it.is_failed())));
        let Some((pod, cause)) = worst else {
            return health.into();
        };
        let suspect = Some(Suspect::new(pod, culprit(pod), cause.as_ref()));
        let health = match (cause, health) {
            (Some(cause @ Health::Failed(_)), _) | (Some(cause), Health::Progressing(_)) => cause,
            // The rollout's deadline decides how long to wait for a node, not the Deployment's.
            (Some(cause), own)
                if cause.has_reason(UNSCHEDULABLE) && own.has_reason(DEADLINE_EXCEEDED) =>
            {
                cause
            }
            (Some(cause), health) => health.noting(&format!(": {}", cause.text())),
            (None, health) => health,
        };
        Finding { health, suspect }
    }

    fn cause(&self, pod: Object<'_>, inherited: &Inherited) -> Option<Health> {
        let name = pod.text("/metadata/name");
        let ended = pod
            .containers()
            .find(|it| self.are_on_probation && exits(*it) > 0);
        let cause = match (blocker(pod), ended.and_then(|it| last_exit(pod, it))) {
            (Some(cause @ Health::Failed(_)), _) | (Some(cause), None) => cause,
            (_, exit) => Health::failed("Restarted", exit?),
        };
        let cause = cause.noting(&format!(", in pod {name}"));
        Some(match &cause {
            Health::Failed(_) if self.tolerates_crashes && cause.has_reason(CRASH_LOOP) => {
                cause.tolerated()
            }
            Health::Failed(_) if inherited.has_pod(pod) => cause.inherited(),
            _ => cause,
        })
    }
}

/// Returns a label selector for the pods of a custom resource, if it has one.
pub fn operated_selector(resource: &Value) -> Option<String> {
    let (object, gvk) = (Object(resource), Gvk::of(resource));
    match (gvk.group, gvk.kind) {
        _ if super::is_built_in(gvk) => None,
        ("postgresql.cnpg.io", "Cluster") => {
            Some(format!("cnpg.io/cluster={}", object.text("/metadata/name")))
        }
        // That is where the scale subresource usually has it.
        _ => Some(object.text("/status/selector").to_owned()).filter(|it| !it.is_empty()),
    }
}

/// Adds the error of one of its pods to a custom resource that is not ready. Only its operator knows
/// whether that is final.
pub fn explain_operated(health: Health, pods: &[Value]) -> Health {
    let blocked = live(pods)
        .filter(|it| is_open(*it))
        .filter_map(|it| Some((blocker(it)?, it)));
    match blocked.min_by_key(|it| !it.0.is_failed()) {
        Some((cause, pod)) => health.noting(&format!(
            ": {}, in pod {}",
            cause.text(),
            pod.text("/metadata/name")
        )),
        None => health,
    }
}

/// Returns whether a workload lacks pods, and has no condition that could say why.
pub fn may_be_refused(workload: &Value) -> bool {
    let (object, gvk) = (Object(workload), Gvk::of(workload));
    match (gvk.group, gvk.kind) {
        ("apps", "StatefulSet") => {
            Some(object.count("replicas")) < object.integer("/spec/replicas")
        }
        ("apps", "DaemonSet") => {
            object.count("currentNumberScheduled") < object.count("desiredNumberScheduled")
        }
        ("batch", "Job") => object.count("active") == 0,
        _ => false,
    }
}

/// For an agent that may not list ReplicaSets. The condition quotes the name of one, which ends with its
/// hash, but Kubernetes does not always keep that up to date.
fn guessed_revision(deployment: Object<'_>) -> Option<String> {
    let condition = deployment.condition("Progressing")?;
    let name = condition.text("/message").split('"').nth(1)?;
    let is_previous = condition.text("/reason") == "NewReplicaSetAvailable"
        && deployment.integer("/status/updatedReplicas") < deployment.integer("/status/replicas");
    let (not, hash) = (if is_previous { "!" } else { "" }, name.rsplit('-').next()?);
    Some(format!(",pod-template-hash{not}={hash}"))
}

/// Names a pod among the [`CurrentPods::others`] that blocks its StatefulSet. The controller waits
/// for such a pod to get ready before it would replace it.
pub fn stuck_pod(others: &[Value]) -> Option<Health> {
    live(others).find_map(|pod| {
        let cause = blocker(pod).filter(|it| !it.has_reason(NODE_LOST))?;
        let cause = cause.text();
        let name = pod.text("/metadata/name");
        let text = format!(
            "delete pod {name}, which has an earlier template and is not replaced before it is \
             ready: {cause}"
        );
        Some(Health::progressing("StuckPod", text))
    })
}

pub(super) fn live(pods: &[Value]) -> impl Iterator<Item = Object<'_>> {
    let pods = pods.iter().map(Object);
    pods.filter(|pod| !pod.has("/metadata/deletionTimestamp"))
}
