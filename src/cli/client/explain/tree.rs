//! Renders an explanation as text.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use jiff::Timestamp;
use muster_apimachinery::age::age;
use muster_fleet::replicaset::ClusterState;
use muster_inspect::explain::{Node, first_cause};

use super::explanation::Explanation;
use muster_ctl::table::one_line;

/// Maximum number of similar siblings to show.
const MAX_SIMILAR: usize = 3;

/// Renders the summary, the tree and the notes on unreadable objects.
pub(super) fn text(explanation: &Explanation, wide: bool, now: Timestamp) -> String {
    let tree = &explanation.tree;
    let mut text = summary(explanation, now);
    text.push_str("\n\n");
    let mut writer = Writer {
        text,
        wide,
        now,
        root: tree,
        cause: first_cause(tree).map(|cause| cause.node),
    };
    writer.node(tree, "", "");
    let mut text = writer.text;
    text.extend(explanation.pod.as_ref().map(ToString::to_string));
    text.extend(
        explanation
            .failure_log
            .as_ref()
            .map(|it| format!("\n{it}\n")),
    );
    if !explanation.notes.is_empty() {
        text.push('\n');
    }
    for note in &explanation.notes {
        let _ = writeln!(text, "note: {note}"); // infallible
    }
    text
}

/// Renders the summary: the blocking cause and the overall status.
pub(super) fn summary(explanation: &Explanation, now: Timestamp) -> String {
    let tree = &explanation.tree;
    let Some(cause) = first_cause(tree) else {
        let subject = subject(tree);
        let text = match subject.message.as_str() {
            "" => format!("ok: {subject}"),
            message => format!("ok: {subject}: {}", one_line(message)),
        };
        return text + &owner(explanation);
    };
    let node = cause.node;
    let on = match cause.cluster {
        Some(cluster) if !["ManagedCluster", "ManifestWork"].contains(&node.kind.as_str()) => {
            format!(" on cluster {cluster}")
        }
        _ => String::new(),
    };
    let mut text = format!(
        "{}: {node}{on}: {} ({}){}",
        node.own_state,
        one_line(&node.message),
        node.reason,
        since(node, now)
    );
    // Add the overall status if the cause is below the root.
    if !std::ptr::eq(node, tree) && tree.reason.is_empty() && !tree.message.is_empty() {
        let _ = write!(text, "\n{tree}: {}", one_line(&tree.message));
    }
    text + &owner(explanation)
}

/// Returns the requested node. For a work, that is the child of its cluster.
fn subject(tree: &Node) -> &Node {
    match tree.children.first() {
        Some(work) if tree.kind == "ManagedCluster" => work,
        _ => tree,
    }
}

/// Renders the line about a work's owning set.
fn owner(explanation: &Explanation) -> String {
    let Some(set) = &explanation.owner else {
        return String::new();
    };
    let mut text = format!("\nowned by {set}: {}", one_line(&set.message));
    for warning in &set.warnings {
        let _ = write!(text, "; {}", one_line(warning)); // infallible
    }
    text
}

/// Formats a suffix like `, since 2026-01-02T00:00:00Z (12m ago)`.
fn since(node: &Node, now: Timestamp) -> String {
    node.since.map_or_else(String::new, |since| {
        let at = since.strftime("%Y-%m-%dT%H:%M:%SZ");
        format!(", since {at} ({} ago)", age(since.min(now), now))
    })
}

/// The key that groups similar siblings: state, reason of the first cause, and first warning.
type GroupKey<'a> = (ClusterState, &'a str, &'a str);

fn group_key(node: &Node) -> GroupKey<'_> {
    let cause = first_cause(node).map_or("", |cause| &cause.node.reason);
    (
        node.shown_state(),
        cause,
        first_warning(node).unwrap_or_default(),
    )
}

fn first_warning(node: &Node) -> Option<&str> {
    let own = node.warnings.first().map(String::as_str);
    own.or_else(|| node.children.iter().find_map(first_warning))
}

fn contains_node(node: &Node, wanted: &Node) -> bool {
    std::ptr::eq(node, wanted)
        || node
            .children
            .iter()
            .any(|child| contains_node(child, wanted))
}

struct Writer<'a> {
    text: String,
    wide: bool,
    now: Timestamp,
    root: &'a Node,
    /// The first cause, which is always shown.
    cause: Option<&'a Node>,
}

impl Writer<'_> {
    /// Writes a subtree. `first` prefixes its first line and `rest` all others.
    fn node(&mut self, node: &Node, first: &str, rest: &str) {
        let _ = write!(self.text, "{first}{node}  {}", node.shown_state()); // infallible
        if !node.reason.is_empty() {
            if node.own_state != node.state {
                // A descendant is in a worse state, so show which state the reason belongs to.
                let _ = write!(self.text, "; {}", node.own_state);
            }
            let _ = write!(self.text, ", {}{}", node.reason, since(node, self.now));
        }
        // The summary already has the overall status.
        let in_summary = std::ptr::eq(node, self.root) && node.reason.is_empty();
        if !node.message.is_empty() && !in_summary {
            let _ = write!(self.text, ": {}", one_line(&node.message));
        }
        self.text.push('\n');
        let bar = if node.children.is_empty() { " " } else { "│" };
        for warning in &node.warnings {
            let _ = writeln!(self.text, "{rest}{bar}  warning: {}", one_line(warning));
        }
        let (shown, omitted) = self.partition(&node.children);
        let lines = shown.len() + omitted.len();
        let branch = |index: usize| {
            if index + 1 == lines {
                ("└─ ", "   ")
            } else {
                ("├─ ", "│  ")
            }
        };
        let any_shown = !shown.is_empty();
        for (index, child) in shown.into_iter().enumerate() {
            let (own, below) = branch(index);
            self.node(child, &format!("{rest}{own}"), &format!("{rest}{below}"));
        }
        let before = lines - omitted.len();
        for (index, line) in omitted.into_iter().enumerate() {
            let (own, _) = branch(before + index);
            let line = line.describe(any_shown || index > 0);
            let _ = writeln!(self.text, "{rest}{own}{line}");
        }
    }

    /// Splits siblings into nodes to show and groups to summarize.
    fn partition<'n>(&self, children: &'n [Node]) -> (Vec<&'n Node>, Vec<Omitted<'n>>) {
        if self.wide {
            return (children.iter().collect(), Vec::new());
        }
        let mut shown = Vec::new();
        let mut group_sizes: BTreeMap<GroupKey<'_>, usize> = BTreeMap::new();
        let mut omitted: BTreeMap<GroupKey<'_>, Omitted<'_>> = BTreeMap::new();
        for child in children {
            let key = group_key(child);
            let seen = group_sizes.entry(key).or_default();
            *seen += 1;
            let healthy = key == (ClusterState::Ok, "", "");
            let is_cause = self.cause.is_some_and(|cause| contains_node(child, cause));
            if is_cause || (!healthy && *seen <= MAX_SIMILAR) {
                shown.push(child);
                continue;
            }
            let line = omitted.entry(key).or_insert_with(|| Omitted {
                kind: &child.kind,
                number: 0,
                group_key: key,
            });
            line.number += 1;
            if line.kind != child.kind {
                line.kind = "object";
            }
        }
        // Worst first, healthy last.
        (shown, omitted.into_values().rev().collect())
    }
}

/// Siblings that are summarized in one line.
struct Omitted<'a> {
    kind: &'a str,
    number: usize,
    group_key: GroupKey<'a>,
}

impl Omitted<'_> {
    fn describe(&self, more: bool) -> String {
        let more = if more { "more " } else { "" };
        let (s, verb) = if self.number == 1 {
            ("", "is")
        } else {
            ("s", "are")
        };
        let kind = match self.kind {
            "ManagedCluster" => "cluster",
            "ManifestWork" => "work",
            "Placement" => "placement",
            "Sink" => "sink",
            _ => "object",
        };
        let (state, reason, warning) = self.group_key;
        let description = match (state, reason) {
            (ClusterState::Ok, _) if warning.is_empty() => "fine".to_owned(),
            (ClusterState::Ok, _) => format!("ok, with the warning {}", one_line(warning)),
            (state, "") => state.to_string(),
            (state, reason) => format!("{state}, {reason}"),
        };
        format!("{} {more}{kind}{s} {verb} {description}", self.number)
    }
}

#[cfg(test)]
mod tests {
    use muster_fleet::replicaset::owner_label;
    use muster_inspect::explain::{
        FetchedSet, FetchedWork, Lookup, explain_set, explain_work_on_cluster,
    };
    use serde_json::{Value, json};

    use super::*;
    use crate::cli::client::explain::render::to_document;

    const NOW: &str = "2026-01-02T00:12:00Z";

    fn condition(type_: &str, status: &str, message: &str) -> Value {
        json!({"type": type_, "status": status, "observedGeneration": 1, "reason": "Why",
            "message": message, "lastTransitionTime": "2026-01-02T00:00:00Z"})
    }

    fn work(cluster: &str, conditions: &[Value], manifests: &Value) -> FetchedWork {
        let work = json!({
            "metadata": {"namespace": cluster, "name": "web-1", "generation": 1, "labels": {
                "work.open-cluster-management.io/manifestworkreplicaset":
                    owner_label("default", "web"),
                "work.open-cluster-management.io/placementname": "all"}},
            "spec": {},
            "status": {"conditions": conditions, "resourceStatus": {"manifests": manifests}}});
        FetchedWork::read(serde_json::from_value(work).unwrap())
    }

    fn healthy_conditions() -> Vec<Value> {
        vec![
            condition("Applied", "True", ""),
            condition("Available", "True", ""),
        ]
    }

    fn manifest(name: &str, applied: &str, message: &str) -> Value {
        json!({
            "resourceMeta": {"ordinal": 0, "version": "v1", "kind": "ConfigMap",
                "name": name, "namespace": "default"},
            "conditions": [condition("Applied", applied, message)]})
    }

    /// Explains a set on 100 clusters: two fail, one has a warning and five are pending.
    fn explanation() -> Explanation {
        let names: Vec<String> = (0..100).map(|number| format!("c{number:03}")).collect();
        let failed = json!([
            manifest("a", "True", ""),
            manifest("b", "False", "no\n such type")
        ]);
        let mut warned = manifest("a", "True", "");
        let late = condition("StatusFeedbackSynced", "False", "no value");
        warned["conditions"].as_array_mut().unwrap().push(late);
        let works = names.iter().enumerate().map(|(number, name)| match number {
            7 | 9 => work(
                name,
                &[condition("Applied", "False", "1 of 2 failed")],
                &failed,
            ),
            11 => work(name, &healthy_conditions(), &json!([warned])),
            20..25 => work(name, &[], &json!([])),
            _ => work(name, &healthy_conditions(), &json!([])),
        });
        let decisions: Vec<Value> = names
            .iter()
            .map(|name| json!({"clusterName": name, "reason": ""}))
            .collect();
        let label = "cluster.open-cluster-management.io/placement";
        let decision = json!({
            "metadata": {"name": "all-1", "labels": {label: "all",
                "cluster.open-cluster-management.io/decision-group-index": "0"}},
            "status": {"decisions": decisions}});
        let set = json!({
            "metadata": {"namespace": "default", "name": "web", "generation": 1},
            "spec": {"placementRefs": [{"name": "all"}]},
            "status": {"message": "ManifestWorks available in 93/100 clusters",
                "summary": {"desiredTotal": 100, "updated": 100, "available": 93},
                "conditions": [condition("Ready", "False", ""),
                    condition("Progressing", "True", "")]}});
        let placement = json!({"metadata": {"namespace": "default", "name": "all"}, "spec": {}});
        let tree = explain_set(&FetchedSet {
            blockers: Vec::new(),
            needs: Vec::new(),
            revisions: None,
            set: serde_json::from_value(set).unwrap(),
            placements: BTreeMap::from([(
                "all".to_owned(),
                Lookup::Found(serde_json::from_value(placement).unwrap()),
            )]),
            decisions: Some(vec![serde_json::from_value(decision).unwrap()]),
            works: works.collect(),
            clusters: BTreeMap::new(),
            now: NOW.parse().unwrap(),
        });
        Explanation {
            pod: None,
            failure_log: None,
            tree,
            owner: None,
            notes: vec!["ManagedClusters could not be read: forbidden".to_owned()],
        }
    }

    #[test]
    fn a_hundred_clusters_stay_readable() {
        let since = "Why, since 2026-01-02T00:00:00Z (12m ago)";
        let sentence = "(Why), since 2026-01-02T00:00:00Z (12m ago)";
        let bad = |name: &str| {
            format!(
                "   ├─ ManagedCluster {name}  failed
   │  └─ ManifestWork {name}/web-1  failed, {since}: 1 of 2 failed
   │     ├─ ConfigMap default/b  failed, {since}: no such type
   │     └─ 1 more object is fine
"
            )
        };
        let unseen = |name: &str| {
            format!(
                "   ├─ ManagedCluster {name}  waiting
   │  └─ ManifestWork {name}/web-1  waiting, NotSeen: no agent has processed it
"
            )
        };
        let expected = [
            format!("failed: ConfigMap default/b on cluster c007: no such type {sentence}\n"),
            "ManifestWorkReplicaSet default/web: 100 of 100 clusters updated, 93 available

ManifestWorkReplicaSet default/web  failed
└─ Placement default/all  failed
"
            .to_owned(),
            bad("c007"),
            bad("c009"),
            "   ├─ ManagedCluster c011  ok
   │  └─ ManifestWork c011/web-1  ok
   │     └─ ConfigMap default/a  ok
   │           warning: StatusFeedbackSynced: no value
"
            .to_owned(),
            unseen("c020"),
            unseen("c021"),
            unseen("c022"),
            "   ├─ 2 more clusters are waiting, NotSeen
   └─ 92 more clusters are fine

note: ManagedClusters could not be read: forbidden
"
            .to_owned(),
        ];
        let shown = text(&explanation(), false, NOW.parse().unwrap());
        assert_eq!(shown, expected.concat());
        let wide = text(&explanation(), true, NOW.parse().unwrap());
        assert!(wide.contains("ManagedCluster c099  ok\n"), "{wide}");
        assert!(!wide.contains("more"), "{wide}");
    }

    #[test]
    fn a_work_summary_names_its_owning_set() {
        let mut explanation = explanation();
        explanation.owner = Some(explanation.tree.clone());
        explanation.tree =
            explain_work_on_cluster(&work("c1", &healthy_conditions(), &json!([])), None, &[]);
        let now = NOW.parse().unwrap();
        assert_eq!(
            summary(&explanation, now),
            "ok: ManifestWork c1/web-1\nowned by ManifestWorkReplicaSet default/web: 100 of 100 \
             clusters updated, 93 available"
        );
        explanation.tree = explain_work_on_cluster(&work("c1", &[], &json!([])), None, &[]);
        assert!(
            summary(&explanation, now).starts_with(
                "waiting: ManifestWork c1/web-1: no agent has processed it (NotSeen)\nowned by"
            ),
            "{}",
            summary(&explanation, now)
        );
    }

    #[test]
    fn a_document_has_the_summary_the_cause_and_the_tree() {
        let explanation = explanation();
        let document =
            serde_json::to_value(to_document(&explanation, NOW.parse().unwrap())).unwrap();
        assert_eq!(
            document["cause"],
            json!({"kind": "ConfigMap", "namespace": "default", "name": "b", "cluster": "c007",
                "state": "failed", "reason": "Why", "message": "no\n such type",
                "since": "2026-01-02T00:00:00Z"})
        );
        assert_eq!(document["tree"]["kind"], "ManifestWorkReplicaSet");
        assert_eq!(document["tree"]["children"][0]["state"], "failed");
        assert_eq!(document["notes"].as_array().map(Vec::len), Some(1));
        let summary = document["summary"].as_str().unwrap();
        assert!(summary.starts_with("failed: ConfigMap"), "{summary}");
    }
}
