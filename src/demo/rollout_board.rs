//! Renders the demo's replica sets, clusters, progress and feedback values. Does no I/O.
//!
//! Objects are reduced to their displayed fields when they change. With a thousand clusters,
//! processing every object for every frame would cost more than the rollout itself.

use std::collections::BTreeMap;

use comfy_table::{Table, presets};
use kube::ResourceExt;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::{FieldValue, ManifestWork};
use muster_fleet::replicaset::Progress as SetProgress;
use serde_json::Value;

/// Width of a progress bar in characters.
const BAR_WIDTH: usize = 20;

/// Minimum number of cluster rows, even on a very short terminal.
const MIN_ROWS: usize = 3;

/// The displayed sets and works.
#[derive(Debug, Default)]
pub(super) struct Board {
    sets: BTreeMap<String, Set>,
    works: BTreeMap<String, Work>,
}

/// The displayed fields of a replica set.
#[derive(Debug)]
struct Set {
    /// The owner label on its works.
    label: String,
    /// Name, phase and message.
    line: String,
    /// A line for each resource with feedback.
    feedback: Vec<String>,
    /// The sum of ready replicas, if it reports one.
    ready: Option<i64>,
    /// Whether it is ready at its current generation.
    is_ready: bool,
    /// Whether it has failed, and no further progress is expected.
    has_failed: bool,
}

/// The displayed fields of a work.
#[derive(Debug)]
struct Work {
    cluster: String,
    /// The label of its set.
    owner: Option<String>,
    progress: WorkProgress,
    /// Ready replicas that it reports.
    ready: i64,
    values: String,
}

fn key(object: &impl ResourceExt) -> String {
    format!(
        "{}/{}",
        object.namespace().unwrap_or_default(),
        object.name_any()
    )
}

/// The feedback value that measures progress.
const READY_REPLICAS: &str = "ReadyReplicas";

/// The progress of one work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WorkProgress {
    /// Ready and desired replicas, summed over the workloads that report them.
    replicas: Option<(i64, i64)>,
    applied: bool,
    available: bool,
}

impl WorkProgress {
    fn new(work: &ManifestWork) -> Self {
        let generation = work.metadata.generation.unwrap_or_default();
        let status = work.status.clone().unwrap_or_default();
        let is_true = |kind| conditions::is_true_for(&status.conditions, kind, generation);
        let mut replicas = None;
        for (ordinal, manifest) in work.spec.workload.manifests.iter().enumerate() {
            let desired = manifest
                .read::<Value>()
                .ok()
                .and_then(|m| m["spec"]["replicas"].as_i64());
            let Some(desired) = desired else { continue };
            let reported =
                status.resource_status.manifests.iter().find(|reported| {
                    usize::try_from(reported.resource_meta.ordinal) == Ok(ordinal)
                });
            let ready = reported.and_then(|reported| {
                let values = &reported.status_feedback.values;
                values
                    .iter()
                    .find(|v| v.name == READY_REPLICAS)
                    .and_then(|v| v.value.integer)
            });
            let has_feedback = work.spec.manifest_configs.iter().any(|config| {
                config
                    .feedback_rules
                    .iter()
                    .any(|rule| rule.type_ == muster_api::work::FeedBackType::WellKnownStatus)
            });
            if has_feedback {
                let (sum, total) = replicas.unwrap_or((0, 0));
                replicas = Some((sum + ready.unwrap_or(0), total + desired));
            }
        }
        Self {
            replicas,
            applied: is_true(names::WORK_APPLIED),
            available: is_true(names::WORK_AVAILABLE),
        }
    }

    /// Returns whether the work is applied and available, with all desired replicas ready.
    fn is_done(&self) -> bool {
        self.applied && self.available && self.replicas.is_none_or(|(ready, all)| ready >= all)
    }

    fn bar(&self) -> String {
        let (done, all, text) = if let Some((ready, all)) = self.replicas {
            (ready, all, format!("{ready}/{all} ready"))
        } else {
            let text = match (self.applied, self.available) {
                (true, true) => "available",
                (true, false) => "applied",
                _ => "waiting",
            };
            let done = i64::from(self.applied) + i64::from(self.available);
            (done, 2, text.to_owned())
        };
        let share = usize::try_from(done.clamp(0, all) * 20 / all.max(1))
            .unwrap_or(0)
            .min(BAR_WIDTH);
        format!(
            "{}{} {text}",
            "█".repeat(share),
            "░".repeat(BAR_WIDTH - share)
        )
    }
}

fn value_text(value: &FieldValue) -> String {
    value
        .integer
        .map(|n| n.to_string())
        .or_else(|| value.boolean.map(|b| b.to_string()))
        .or_else(|| value.string.clone())
        .or_else(|| value.json_raw.clone())
        .unwrap_or_default()
}

impl Set {
    fn new(set: &ManifestWorkReplicaSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        let phase = status.phase.as_ref().map_or("-", ReplicaSetPhase::as_str);
        let feedback = status.feedback.iter().map(|resource| {
            let sums: Vec<String> = resource
                .values
                .iter()
                .map(|value| {
                    if let Some(sum) = value.sum {
                        return format!("{} Σ {sum}", value.name);
                    }
                    let counts = value.counts.iter();
                    let counts: Vec<String> = counts
                        .map(|c| format!("{} ×{}", c.value, c.count))
                        .collect();
                    format!("{} {}", value.name, counts.join(" "))
                })
                .collect();
            format!(
                "  {}/{}: {}",
                resource.resource,
                resource.name,
                sums.join(", ")
            )
        });
        let values = status.feedback.iter().flat_map(|resource| &resource.values);
        let ready: Vec<i64> = values
            .filter(|value| value.name == READY_REPLICAS)
            .filter_map(|value| value.sum)
            .collect();
        let observed = conditions::find(
            &status.conditions,
            names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY,
        )
        .and_then(|condition| condition.observed_generation);
        let namespace = set.namespace().unwrap_or_default();
        Self {
            label: muster_fleet::replicaset::owner_label(&namespace, &set.name_any()),
            line: format!("{}  {phase}  {}", key(set), status.message),
            feedback: feedback.collect(),
            ready: (!ready.is_empty()).then(|| ready.iter().sum()),
            is_ready: status.phase == Some(ReplicaSetPhase::Ready)
                && observed == set.metadata.generation,
            has_failed: SetProgress::from_set(set) == SetProgress::Failed,
        }
    }
}

impl Work {
    fn new(work: &ManifestWork) -> Self {
        let values = || {
            let statuses = work.status.iter();
            statuses
                .flat_map(|status| &status.resource_status.manifests)
                .flat_map(|manifest| &manifest.status_feedback.values)
        };
        let shown: Vec<String> = values()
            .map(|value| format!("{}={}", value.name, value_text(&value.value)))
            .collect();
        let owner = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        Self {
            cluster: work.namespace().unwrap_or_default(),
            owner: work.labels().get(owner).cloned(),
            progress: WorkProgress::new(work),
            ready: values()
                .filter(|value| value.name == READY_REPLICAS)
                .filter_map(|value| value.value.integer)
                .sum(),
            values: shown.join(" "),
        }
    }
}

impl Board {
    pub(super) fn set_changed(&mut self, set: &ManifestWorkReplicaSet) {
        self.sets.insert(key(set), Set::new(set));
    }

    pub(super) fn set_deleted(&mut self, set: &ManifestWorkReplicaSet) {
        self.sets.remove(&key(set));
    }

    pub(super) fn work_changed(&mut self, work: &ManifestWork) {
        self.works.insert(key(work), Work::new(work));
    }

    pub(super) fn work_deleted(&mut self, work: &ManifestWork) {
        self.works.remove(&key(work));
    }

    /// Returns the works of a set.
    fn works_of<'a>(&'a self, set: &'a Set) -> impl Iterator<Item = &'a Work> {
        let works = self.works.values();
        works.filter(|work| work.owner.as_ref() == Some(&set.label))
    }

    /// Returns whether the set's sum of ready replicas, if any, has caught up with its works.
    fn sum_is_current(&self, set: &Set) -> bool {
        set.ready
            .is_none_or(|sum| sum == self.works_of(set).map(|work| work.ready).sum::<i64>())
    }

    /// Returns whether all works are done and all sets are ready with up-to-date sums.
    pub(super) fn all_done(&self) -> bool {
        !self.sets.is_empty()
            && self
                .sets
                .values()
                .all(|set| set.is_ready && self.sum_is_current(set))
            && self.works.values().all(|work| work.progress.is_done())
    }

    /// Returns whether a set has failed, and no other is under way.
    pub(super) fn has_failed(&self) -> bool {
        self.sets.values().any(|set| set.has_failed)
            && self.sets.values().all(|set| set.has_failed || set.is_ready)
    }

    /// Returns the number of finished works and the total.
    pub(super) fn count(&self) -> (usize, usize) {
        let finished = self.works.values();
        let finished = finished.filter(|work| work.progress.is_done()).count();
        (finished, self.works.len())
    }

    /// Renders a frame of at most `height` lines with one row per cluster. If they do not all fit,
    /// unfinished clusters come first.
    pub(super) fn render(&self, height: usize) -> String {
        let mut text = Vec::new();
        let header_lines: usize = self.sets.values().map(|set| set.feedback.len() + 2).sum();
        let max_rows = height.saturating_sub(header_lines) / self.sets.len().max(1);
        for set in self.sets.values() {
            text.push(set.line.clone());
            text.extend(set.feedback.iter().cloned());
            let mut works: Vec<&Work> = self.works_of(set).collect();
            let mut omitted = None;
            if works.len() > max_rows.max(MIN_ROWS) {
                works.sort_by_key(|work| work.progress.is_done());
                let more = works.split_off(max_rows.saturating_sub(1).max(MIN_ROWS));
                let finished = more.iter().filter(|work| work.progress.is_done()).count();
                omitted = Some(format!(
                    "  and {} more, {finished} of them done",
                    more.len()
                ));
            }
            let mut table = Table::new();
            table
                .load_style(presets::NOTHING)
                .set_header(["  CLUSTER", "PROGRESS", "FEEDBACK"]);
            for work in works {
                table.add_row([
                    format!("  {}", work.cluster),
                    work.progress.bar(),
                    work.values.clone(),
                ]);
            }
            text.push(table.trim_fmt());
            text.extend(omitted);
        }
        text.join("\n")
    }

    /// Renders one line per set, resource and cluster. The keys are stable, so callers can detect
    /// changes.
    pub(super) fn lines(&self) -> BTreeMap<String, String> {
        let mut lines = BTreeMap::new();
        for (name, set) in &self.sets {
            lines.insert(name.clone(), set.line.clone());
            for (index, line) in set.feedback.iter().enumerate() {
                lines.insert(format!("{name} {index}"), format!("{name}{line}"));
            }
            for work in self.works_of(set) {
                let Work {
                    cluster, values, ..
                } = work;
                let line = format!("{name}  {cluster}  {}  {values}", work.progress.bar());
                lines.insert(format!("{name} of {cluster}"), line.trim_end().to_owned());
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn work(cluster: &str, ready: i64) -> ManifestWork {
        serde_json::from_value(json!({
            "metadata": {"namespace": cluster, "name": "hello", "generation": 1,
                "labels": {"work.open-cluster-management.io/manifestworkreplicaset": "default.hello"}},
            "spec": {
                "workload": {"manifests": [
                    {"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 4}}]},
                "manifestConfigs": [{
                    "resourceIdentifier": {"group": "apps", "resource": "deployments", "name": "web"},
                    "feedbackRules": [{"type": "WellKnownStatus"}]}]},
            "status": {
                "conditions": [
                    {"type": "Applied", "status": "True", "observedGeneration": 1, "reason": "R",
                        "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
                    {"type": "Available", "status": "True", "observedGeneration": 1, "reason": "R",
                        "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
                "resourceStatus": {"manifests": [{
                    "resourceMeta": {"ordinal": 0, "resource": "deployments", "name": "web"},
                    "conditions": [],
                    "statusFeedback": {"values": [{"name": "ReadyReplicas",
                        "fieldValue": {"type": "Integer", "integer": ready}}]}}]}}
        }))
        .unwrap()
    }

    fn set(phase: &str, observed: i64, ready: i64) -> ManifestWorkReplicaSet {
        serde_json::from_value(json!({
            "metadata": {"namespace": "default", "name": "hello", "generation": 2},
            "spec": {"placementRefs": [{"name": "p"}]},
            "status": {"phase": phase, "message": "available in 1/2",
                "conditions": [{"type": "Ready", "status": "True", "observedGeneration": observed,
                    "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
                "feedback": [{"group": "apps", "resource": "deployments", "name": "web",
                    "values": [{"name": "ReadyReplicas", "clusters": 2, "sum": ready, "min": 1, "max": 4}]}]}
        }))
        .unwrap()
    }

    #[test]
    fn a_board_shows_sets_clusters_bars_and_values() {
        let mut board = Board::default();
        board.set_changed(&set("Progressing", 2, 5));
        board.work_changed(&work("c1", 1));
        board.work_changed(&work("c2", 4));
        let text = board.render(usize::MAX);
        assert!(
            text.contains("default/hello  Progressing  available in 1/2"),
            "{text}"
        );
        assert!(
            text.contains("deployments/web: ReadyReplicas Σ 5"),
            "{text}"
        );
        assert!(text.contains("█████░░░░░░░░░░░░░░░ 1/4 ready"), "{text}");
        assert!(text.contains("████████████████████ 4/4 ready"), "{text}");
        assert!(text.contains("ReadyReplicas=1"), "{text}");
        assert_eq!(board.count(), (1, 2));
    }

    #[test]
    fn a_truncated_board_shows_unfinished_clusters_first() {
        let mut board = Board::default();
        board.set_changed(&set("Progressing", 2, 5));
        for index in 0..100 {
            let ready = if index == 77 { 1 } else { 4 };
            board.work_changed(&work(&format!("c{index:03}"), ready));
        }
        for height in [8, 24, 50] {
            let text = board.render(height);
            assert_eq!(text.lines().count(), height, "{text}");
            assert!(text.contains("  c077 "), "{text}");
            let more = 100 - (height - 4);
            let rest = format!("  and {more} more, {more} of them done");
            assert_eq!(text.lines().last(), Some(rest.as_str()));
        }
        assert_eq!(board.render(103).lines().count(), 103, "all clusters fit");
        assert!(!board.render(103).contains("more"));
        // This is the minimum height.
        assert_eq!(board.render(1).lines().count(), 7);
    }

    #[test]
    fn a_board_has_one_line_per_set_resource_and_cluster() {
        let mut board = Board::default();
        board.set_changed(&set("Progressing", 2, 5));
        board.work_changed(&work("c1", 1));
        let lines: Vec<String> = board.lines().into_values().collect();
        assert_eq!(
            lines,
            [
                "default/hello  Progressing  available in 1/2",
                "default/hello  deployments/web: ReadyReplicas Σ 5",
                "default/hello  c1  █████░░░░░░░░░░░░░░░ 1/4 ready  ReadyReplicas=1",
            ]
        );
    }

    #[test]
    fn completion_requires_all_replicas_and_a_current_status() {
        let mut board = Board::default();
        assert!(!board.all_done(), "an empty board is not done");
        board.set_changed(&set("Ready", 2, 3));
        board.work_changed(&work("c1", 4));
        assert!(!board.all_done(), "the sum is stale");
        board.set_changed(&set("Ready", 2, 4));
        assert!(board.all_done());
        board.set_changed(&set("Ready", 1, 4));
        assert!(!board.all_done(), "the status is for an older generation");
        board.set_changed(&set("Ready", 2, 7));
        board.work_changed(&work("c2", 3));
        assert!(!board.all_done(), "a replica is missing");
        board.work_deleted(&work("c2", 3));
        board.set_changed(&set("Ready", 2, 4));
        assert!(board.all_done());
        board.set_changed(&set("Progressing", 2, 4));
        assert!(!board.all_done());
    }
}
