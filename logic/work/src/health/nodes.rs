//! Keeps the nodes that were down before a release from counting against it.

use std::collections::BTreeSet;

use muster_apimachinery::labels::selector_text;
use serde_json::Value;

use super::object::Object;
use super::state::Health;
use crate::protection::{is_of_a_work, writers};
use muster_contract::manifest::Gvk;

/// The most nodes that are read for one workload.
const MAX_NODES: usize = 20;

/// Returns the label selector of all its pods, if a dead node can hold a workload up.
pub fn selector(workload: &Value) -> Option<String> {
    let gvk = Gvk::of(workload);
    let is_bound = gvk.group == "apps" && ["DaemonSet", "StatefulSet"].contains(&gvk.kind);
    let selector = workload["spec"].get("selector").map(selector_text);
    selector.filter(|it| is_bound && !it.is_empty())
}

/// Names the nodes of the pods that are not ready, and of which no kubelet says why.
pub fn silent(pods: &[Value]) -> Vec<&str> {
    let is_silent = |pod: &Object<'_>| {
        pod.condition_at("Ready", "True").is_none()
            && (pod.items("/status/containerStatuses")).all(|it| it.0["ready"] == true)
    };
    let silent = pods.iter().filter(|it| is_silent(&Object(it)));
    let names: BTreeSet<_> = silent.filter_map(node_of).collect();
    names.into_iter().take(MAX_NODES).collect()
}

fn node_of(pod: &Value) -> Option<&str> {
    pod["spec"]["nodeName"].as_str()
}

/// Returns when a work last wrote an object, up to the second. Such times sort as text.
pub(super) fn changed_at(object: &Value) -> Option<&str> {
    let writes = writers(object).filter(|it| is_of_a_work(it));
    writes.filter_map(|it| it["time"].as_str()?.get(..19)).max()
}

/// Returns whether a node says that it is not ready, or does not respond.
pub fn is_down(node: &Value) -> bool {
    Object(node)
        .condition("Ready")
        .is_some_and(|it| !it.is_true())
}

/// Returns whether a node has been down since before a workload was last written.
pub fn was_down(node: &Value, workload: &Value) -> bool {
    let ready = Object(node).condition("Ready");
    let since = (ready.filter(|it| it.text("/status") != "True"))
        .and_then(|it| it.text("/lastTransitionTime").get(..19));
    since.is_some() && since < changed_at(workload)
}

/// What the nodes that were down mean for a workload that is progressing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Excuse {
    /// The health without them.
    pub health: Health,
    /// Names them.
    pub note: String,
}

impl Excuse {
    /// Takes the pods of all templates. A DaemonSet is done once it runs on every other node.
    pub fn new(workload: &Value, health: Health, pods: &[Value], down: &[&str]) -> Self {
        let note = format!(
            "nodes that were down before the release: {}",
            down.join(", ")
        );
        let health = if runs_elsewhere(Object(workload), pods, down) {
            Health::Succeeded
        } else {
            health.noting(&format!("; {note}"))
        };
        Self { health, note }
    }
}

fn runs_elsewhere(set: Object<'_>, pods: &[Value], down: &[&str]) -> bool {
    let count = |it: usize| i64::try_from(it).unwrap_or(i64::MAX);
    let template = set.text("/metadata/annotations/deprecated.daemonset.template.generation");
    let is_done = |pod: &&Value| {
        let pod = Object(pod);
        pod.text("/metadata/labels/pod-template-generation") == template
            && pod.condition_at("Ready", "True").is_some()
            && !pod.has("/metadata/deletionTimestamp")
    };
    let is_elsewhere = |pod: &&Value| node_of(pod).is_none_or(|it| !down.contains(&it));
    let others: Vec<_> = pods.iter().filter(is_elsewhere).collect();
    // A node whose taint it does not tolerate is not among the desired ones.
    let excused = (count(down.len()) - set.count("numberMisscheduled")).max(0);
    set.0["kind"] == "DaemonSet"
        && set.integer("/status/observedGeneration") == set.integer("/metadata/generation")
        && !others.is_empty()
        && others.iter().all(is_done)
        && (set.count("desiredNumberScheduled") - excused..=set.count("numberAvailable"))
            .contains(&count(others.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::health::tests::object;

    fn pod(node: &str, template: &str, ready: &str) -> Value {
        let mut pod = object("Pod", &format!("spec.nodeName={node} Ready:{ready}"));
        pod["metadata"]["labels"] = json!({"pod-template-generation": template});
        pod
    }

    #[test]
    fn a_daemon_set_passes_once_it_runs_on_every_other_node() {
        for (counts, template, passes) in [
            ("desiredNumberScheduled=2 numberAvailable=1", "2", true),
            ("desiredNumberScheduled=2 numberAvailable=1", "1", false),
            ("desiredNumberScheduled=2 numberAvailable=0", "2", false),
            ("desiredNumberScheduled=3 numberAvailable=1", "2", false),
            (
                "desiredNumberScheduled=2 numberAvailable=1 numberMisscheduled=1",
                "2",
                false,
            ),
        ] {
            let mut set = object("DaemonSet", &format!("observedGeneration=2 {counts}"));
            set["metadata"]["annotations"] =
                json!({"deprecated.daemonset.template.generation": "2"});
            let pods = [pod("up", template, "True"), pod("down", "1", "False")];
            let waiting = Health::progressing("", "waiting");
            let health = Excuse::new(&set, waiting, &pods, &silent(&pods)).health;
            assert_eq!(health == Health::Succeeded, passes, "{counts} {template}");
            assert!(passes || health.text().ends_with("release: down"));
        }
    }

    #[test]
    fn a_node_that_went_down_with_the_release_counts() {
        let workload = json!({"metadata": {"managedFields": [
            {"manager": "work-agent", "time": "2026-01-02T00:00:00Z"}]}});
        for (status, day, expected) in [
            ("Unknown", 1, true),
            ("False", 3, false),
            ("True", 1, false),
        ] {
            let node = json!({"status": {"conditions": [{"type": "Ready", "status": status,
                "lastTransitionTime": format!("2026-01-0{day}T00:00:00Z")}]}});
            assert_eq!(was_down(&node, &workload), expected, "{status} {day}");
        }
    }
}
