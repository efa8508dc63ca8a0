//! Tests the actions and status of a replica set, one input at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use proptest::prelude::*;

use crate::release::{Cause, Failure, RevisionId};
use crate::replicaset::*;
use crate::rollout::{ConditionFacts, Strategy, Truth, WorkConditions};
use muster_api::replicaset::ReplicaSetPhase;

pub(crate) const NEW: [u8; 32] = [1; 32];
pub(crate) const OLD: [u8; 32] = [2; 32];

pub(crate) fn template(generation: i64, spec_hash: [u8; 32], placements: &[&str]) -> Template {
    let placement = |name: &&str| PlacementRef {
        name: (*name).to_owned(),
        strategy: Ok(Strategy::default()),
        salvaged: None,
    };
    Template {
        generation,
        spec_hash,
        labels: BTreeMap::new(),
        placements: placements.iter().map(placement).collect(),
    }
}

/// Returns the labels of a work of placement `p`, plus `more`.
fn labels(more: &[(&str, &str)]) -> BTreeMap<String, String> {
    let mut labels = ReplicaSet::new("default", "web").work_labels("p");
    labels.extend(
        more.iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
    );
    labels
}

/// Returns the policy of a set whose new template is marked as failed.
pub(crate) fn stopped(reason: &str) -> Policy {
    let cause = Cause {
        reason: reason.to_owned(),
        cluster: None,
    };
    let failure = Failure::new(RevisionId::of(&NEW), cause, Timestamp::UNIX_EPOCH);
    Policy {
        failure: Some(Arc::new(failure)),
        ..Policy::default()
    }
}

pub(crate) fn selects(clusters: &[&str]) -> Arc<PlacementFacts> {
    in_groups(&[("", "0", clusters)])
}

/// Builds a placement from tuples of group name, group index and clusters.
pub(crate) fn in_groups(groups: &[(&str, &str, &[&str])]) -> Arc<PlacementFacts> {
    let decisions: Vec<Decision> = groups
        .iter()
        .map(|(name, index, clusters)| Decision {
            name: format!("p-decision-{index}"),
            group_index: Some((*index).to_owned()),
            group_name: (*name).to_owned(),
            clusters: clusters.iter().map(|c| (*c).to_owned()).collect(),
        })
        .collect();
    let clusters: usize = groups.iter().map(|(_, _, clusters)| clusters.len()).sum();
    let groups = if clusters == 0 { 0 } else { groups.len() };
    let selected = u32::try_from(clusters).unwrap();
    Arc::new(PlacementFacts::from_decisions(selected, groups, &decisions))
}

pub(crate) fn key(cluster: &str) -> WorkKey {
    WorkKey {
        cluster: cluster.into(),
        name: work_name("default", "web", "p").into(),
    }
}

fn condition(status: Truth) -> ConditionFacts {
    ConditionFacts {
        status,
        observed_generation: Some(1),
        transition: Timestamp::UNIX_EPOCH,
    }
}

/// Builds a work with conditions given as letters: A (applied), V (available), P (progressing), D
/// (degraded). Lowercase a, v and p mean False.
///
/// Only a and v set a problem. Use [`degraded`] for a degraded work with a problem.
pub(crate) fn work(hash: [u8; 32], conditions: &str) -> WorkFacts {
    let flag = |letter: char| conditions.contains(letter);
    let present = |letter| flag(letter).then(|| condition(Truth::True));
    let either = |yes: char, no: char| {
        let denied = flag(no).then(|| condition(Truth::False));
        present(yes).or(denied)
    };
    let problem = if flag('a') && !flag('A') {
        Some((ProblemKind::Failed, "no such type"))
    } else {
        let unavailable = flag('v') && !flag('V') && flag('A') && !flag('D');
        unavailable.then_some((ProblemKind::NotAvailable, "an object is missing"))
    };
    WorkFacts {
        placement: "p".to_owned(),
        generation: 1,
        version: Some(1),
        spec_hash: hash,
        inputs: 0,
        labels: Arc::new(labels(&[])),
        started: None,
        mark: <_>::default(),
        is_seen: !conditions.is_empty(),
        has_consent: false,
        safeguard: None,
        needed_safeguard: None,
        has_other_agent: false,
        objects: [].into(),
        is_rollback: false,
        has_hook_event: false,
        failure: None,
        unannotated: None,
        deleting: false,
        waits_for: None,
        last_repair: None,
        conditions: WorkConditions {
            applied: either('A', 'a'),
            available: either('V', 'v'),
            progressing: either('P', 'p'),
            degraded: present('D'),
            ..WorkConditions::default()
        },
        problem: problem.map(|(kind, text)| Arc::new(WorkProblem::new(kind, "R", text))),
        report: Report::default(),
    }
}

/// Builds a degraded work with a problem. Takes further conditions as in [`work`].
pub(crate) fn degraded(hash: [u8; 32], conditions: &str) -> WorkFacts {
    let problem = WorkProblem::new(ProblemKind::Degraded, "R", "too slow");
    WorkFacts {
        problem: Some(Arc::new(problem)),
        ..work(hash, &format!("{conditions}D"))
    }
}

fn set(clusters: &[&str]) -> ReplicaSet {
    let mut set = ReplicaSet::new("default", "web");
    set.set_template(template(1, NEW, &["p"]));
    set.set_placement("p", Some(selects(clusters)));
    set
}

#[test]
fn each_live_work_is_returned_for_deletion_once_unless_it_is_requeued() {
    let mut set = set(&["a", "b", "c", "d"]);
    let deletions = |set: &mut ReplicaSet| -> Vec<WorkKey> {
        let actions = set.take_actions(usize::MAX).into_iter();
        actions.map(|action| action.key().clone()).collect()
    };
    let terminating = WorkFacts {
        deleting: true,
        ..work(NEW, "A")
    };
    set.set_work(key("a"), work(NEW, "A"));
    set.set_work(key("b"), terminating);
    set.set_work(key("c"), work(OLD, "A"));
    set.set_deletion(Some(RemovalCause::SetDeleted));
    assert_eq!(deletions(&mut set), [key("a"), key("c")]);
    set.set_work(key("a"), work(NEW, "AV"));
    assert_eq!(deletions(&mut set), [], "only a status has changed");
    // A create was in flight, and a deletion has failed.
    set.set_work(key("d"), work(NEW, ""));
    set.retry(&key("c"));
    assert_eq!(deletions(&mut set), [key("c"), key("d")]);
}

#[test]
fn a_set_reports_works_with_a_truncated_status() {
    let mut set = set(&["c1"]);
    let note = "; feedback may be incomplete, clusters with StatusTruncated: 1, first c1";
    for is_truncated in [true, false, true] {
        let report = Report::default().with_truncated(is_truncated);
        set.set_work(
            key("c1"),
            WorkFacts {
                report,
                ..work(NEW, "A")
            },
        );
        let message = set.status().message;
        assert_eq!(message.ends_with(note), is_truncated, "{message}");
    }
    set.remove_work(&key("c1"));
    assert!(!set.status().message.contains("StatusTruncated"));
}

/// With a scan of all works for each cluster, this takes minutes.
#[test]
fn the_works_of_a_dropped_placement_are_deleted_in_linear_time() {
    const CLUSTERS: usize = 50_000;
    let (mut set, facts) = (set(&[]), work(NEW, "AV"));
    for number in 0..CLUSTERS {
        set.set_work(key(&format!("c{number}")), facts.clone());
    }
    set.set_template(template(2, NEW, &["other"]));
    set.set_placement("other", Some(selects(&[])));
    let actions = set.take_actions(usize::MAX);
    let is_deletion = |action: &&WorkAction| matches!(action, WorkAction::Delete { .. });
    let deleted = actions.iter().filter(is_deletion).map(WorkAction::key);
    assert_eq!(deleted.collect::<BTreeSet<_>>().len(), CLUSTERS);
}

pub(crate) fn actions(set: &mut ReplicaSet) -> Vec<String> {
    let text = |action| match action {
        WorkAction::Create { key, .. } => format!("create {}", key.cluster),
        WorkAction::Patch { key, template, .. } => {
            let verb = if template { "patch" } else { "label" };
            format!("{verb} {}", key.cluster)
        }
        WorkAction::Part {
            key,
            part,
            hands_over,
            ..
        } => {
            let verb = if hands_over { "write" } else { "release" };
            format!("{verb} {}/{part}", key.cluster)
        }
        WorkAction::EndConsent { key } => format!("end consent {}", key.cluster),
        WorkAction::Delete { key, .. } => format!("delete {}/{}", key.cluster, key.name),
    };
    let taken = set.take_actions(usize::MAX).into_iter().map(text).collect();
    assert!(!set.has_actions());
    taken
}

pub(crate) fn conditions(set: &ReplicaSet) -> Vec<String> {
    let line = |c: ConditionDraft| {
        format!("{}={} {} {}", c.kind, c.status, c.reason, c.message)
            .trim_end()
            .to_owned()
    };
    set.status().conditions.into_iter().map(line).collect()
}

#[test]
fn every_selected_cluster_gets_exactly_one_work() {
    let mut set = set(&["c1", "c2"]);
    assert_eq!(actions(&mut set), ["create c1", "create c2"]);
    assert!(actions(&mut set).is_empty(), "returned only once");
    set.retry(&key("c2"));
    assert_eq!(
        actions(&mut set),
        ["create c2"],
        "a failed write is retried"
    );
    set.set_work(key("c1"), work(NEW, ""));
    set.set_work(key("c2"), work(NEW, ""));
    assert!(actions(&mut set).is_empty());
    assert_eq!(set.status().summary.total, 2);
}

#[test]
fn a_changed_template_patches_works_that_differ() {
    let mut set = set(&["c1", "c2"]);
    actions(&mut set);
    set.set_work(key("c1"), work(OLD, "AV"));
    set.set_work(key("c2"), work(NEW, "AV"));
    assert_eq!(actions(&mut set), ["patch c1"]);
    set.set_template(template(2, OLD, &["p"]));
    assert_eq!(actions(&mut set), ["patch c2"]);
}

#[test]
fn label_additions_and_removals_propagate_to_works() {
    let team = |value: &str| [("team".to_owned(), value.to_owned())].into();
    let mut set = set(&["c1"]);
    actions(&mut set);
    let with = |more| WorkFacts {
        labels: Arc::new(labels(more)),
        ..work(NEW, "AV")
    };
    set.set_work(key("c1"), with(&[("foreign", "x")]));
    assert!(
        actions(&mut set).is_empty(),
        "foreign labels are left alone"
    );
    set.set_template(Template {
        labels: team("a"),
        ..template(1, NEW, &["p"])
    });
    assert_eq!(actions(&mut set), ["label c1"]);
    set.set_work(key("c1"), with(&[("foreign", "x"), ("team", "a")]));
    assert!(actions(&mut set).is_empty());
    set.set_template(template(1, NEW, &["p"]));
    assert_eq!(actions(&mut set), ["label c1"]);
    let facts = set.work(&key("c1")).unwrap();
    assert_eq!(
        set.stale_labels(&facts.labels).collect::<Vec<_>>(),
        ["team"]
    );
}

#[test]
fn a_deselected_cluster_loses_its_work_even_if_outdated() {
    let mut set = set(&["c1", "c2"]);
    set.set_work(key("c1"), work(NEW, "AV"));
    set.set_work(key("c2"), work(OLD, "AV"));
    actions(&mut set);
    set.set_placement("p", Some(selects(&["c1"])));
    let name = key("c2").name;
    assert_eq!(actions(&mut set), [format!("delete c2/{name}")]);
    let summary = set.status().summary;
    assert_eq!(
        (summary.total, summary.available, summary.desired_total),
        (1, 1, 1)
    );
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
    // The cluster is selected again. Its new work must wait until the old one is gone.
    set.set_work(
        key("c2"),
        WorkFacts {
            deleting: true,
            ..work(OLD, "AV")
        },
    );
    set.set_placement("p", Some(selects(&["c1", "c2"])));
    assert!(actions(&mut set).is_empty());
    set.remove_work(&key("c2"));
    assert_eq!(actions(&mut set), ["create c2"]);
}

#[test]
fn a_work_of_a_dropped_placement_is_adopted_and_extra_works_are_deleted() {
    let mut set = set(&["c1"]);
    actions(&mut set);
    let extra = WorkKey {
        cluster: "c1".into(),
        name: "weba1b2c".into(),
    };
    set.set_work(key("c1"), work(NEW, "AV"));
    set.set_work(extra, work(NEW, "AV"));
    assert_eq!(
        actions(&mut set),
        ["delete c1/weba1b2c"],
        "one work per cluster and placement"
    );
    assert_eq!(set.status().summary.total, 1, "counted once");

    set.set_template(template(2, NEW, &["q"]));
    set.set_placement("q", Some(selects(&["c1"])));
    assert_eq!(actions(&mut set), ["label c1"]);
}

#[test]
fn a_work_with_a_generated_name_is_kept() {
    let mut set = set(&["c1"]);
    let generated = WorkKey {
        cluster: "c1".into(),
        name: "webx7k2p".into(),
    };
    set.set_work(generated.clone(), work(OLD, "AV"));
    assert_eq!(
        set.take_actions(9),
        [WorkAction::Patch {
            key: generated,
            placement: "p".to_owned(),
            template: true,
        }]
    );
}

/// The two-cluster example from upstream's design, limited to the steps that strategy All can
/// reach.
#[test]
fn conditions_follow_the_rollout_of_two_clusters() {
    let mut set = set(&["c1", "c2"]);
    set.set_work(key("c1"), work(NEW, "AP"));
    assert_eq!(
        conditions(&set),
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=false Progressing",
            "ManifestworkApplied=false Processing",
            "Progressing=true RollingOutToClusters 1 of 2 clusters reporting progressing state",
            "Ready=false NotAllClustersAvailable ManifestWorks available in 0/2 clusters",
        ]
    );
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Progressing));

    set.set_work(key("c1"), work(NEW, "AVp"));
    set.set_work(key("c2"), work(NEW, "AP"));
    assert_eq!(
        conditions(&set)[2..],
        [
            "ManifestworkApplied=false Processing",
            "Progressing=true RollingOutToClusters 2 of 2 clusters reporting progressing state",
            "Ready=false NotAllClustersAvailable ManifestWorks available in 1/2 clusters",
        ]
    );

    set.set_work(key("c2"), work(NEW, "AVp"));
    assert_eq!(
        conditions(&set),
        [
            "PlacementVerified=true AsExpected",
            "PlacementRolledOut=true Complete",
            "ManifestworkApplied=true AsExpected",
            "Progressing=false AllClustersReady 2 of 2 clusters reporting Completed state",
            "Ready=true AllClustersAvailable ManifestWorks available in 2/2 clusters",
        ]
    );
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
    assert_eq!(
        set.status().message,
        "ManifestWorks available in 2/2 clusters"
    );

    set.set_work(key("c2"), work(NEW, "AVpD"));
    assert_eq!(
        conditions(&set)[4],
        "Ready=false NotAllClustersAvailable ManifestWorks available in 2/2 clusters, 1 degraded"
    );
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Failed));
}

#[test]
fn an_empty_or_missing_placement_is_reported_as_not_ready() {
    let mut set = set(&[]);
    assert_eq!(
        conditions(&set),
        [
            "PlacementVerified=false PlacementDecisionEmpty no cluster is selected",
            "PlacementRolledOut=false PlacementDecisionEmpty",
            "ManifestworkApplied=false PlacementDecisionEmpty",
            "Progressing=false PlacementDecisionEmpty no cluster is selected",
            "Ready=false PlacementDecisionEmpty no cluster is selected",
        ]
    );
    assert_eq!(
        (set.status().phase, set.status().summary),
        (None, SummaryDraft::default())
    );
    set.set_placement("p", None);
    assert_eq!(
        conditions(&set)[0],
        "PlacementVerified=false PlacementDecisionNotFound placement p does not exist"
    );
}

#[test]
fn an_offline_cluster_is_reported_as_unknown_with_a_timestamp() {
    let mut set = set(&["c1", "c2", "c3"]);
    for cluster in ["c1", "c2", "c3"] {
        set.set_work(key(cluster), work(NEW, "AVp"));
    }
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
    let at = |second| Timestamp::from_second(second).unwrap();
    let offline = |clusters: &[(&str, i64)]| {
        let offline = clusters.iter();
        Arc::new(
            offline
                .map(|(cluster, since)| ((*cluster).into(), at(*since)))
                .collect(),
        )
    };
    set.set_offline(offline(&[("c2", 90), ("elsewhere", 5)]));
    let status = set.status();
    // An offline cluster does not count as available.
    let text = "ManifestWorks available in 2/3 clusters, unknown in 1: the agent of c2 has been \
                offline since 1970-01-01T00:01:30Z";
    assert_eq!((&*status.message, status.summary.available), (text, 2));
    assert_eq!(status.phase, Some(ReplicaSetPhase::Progressing));
    let ready = &status.conditions[4];
    assert_eq!(
        (ready.status, ready.reason),
        (false, "NotAllClustersAvailable")
    );
    assert_eq!(set.recount(), status);
    set.set_offline(offline(&[("c2", 90), ("c3", 60)]));
    let message = set.status().message;
    let text =
        "unknown in 2: the agent of c3 and 1 more has been offline since 1970-01-01T00:01:00Z";
    assert!(message.ends_with(text), "{message}");
    set.set_offline(offline(&[("elsewhere", 5)]));
    assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
}

#[test]
fn works_stay_and_count_while_their_placement_is_missing() {
    let mut set = set(&["c1"]);
    set.set_work(key("c1"), work(NEW, "AVp"));
    actions(&mut set);
    set.set_placement("p", None);
    assert!(actions(&mut set).is_empty());
    assert_eq!(set.status().summary.available, 1);
    assert_eq!(set.status(), set.recount());
}

#[test]
fn clusters_on_an_old_template_are_not_available_for_the_new_one() {
    let mut set = set(&["c1", "c2", "c3"]);
    for cluster in ["c1", "c2", "c3"] {
        set.set_work(key(cluster), work(OLD, "AVp"));
    }
    set.set_work(key("c1"), work(NEW, "AVp"));
    let summary = set.status().summary;
    assert_eq!(
        (summary.total, summary.available, summary.updated),
        (3, 1, 1)
    );
    assert_eq!(
        conditions(&set)[4],
        "Ready=false NotAllClustersAvailable ManifestWorks available in 1/3 clusters"
    );
}

#[test]
fn a_change_of_applied_alone_reaches_the_summary() {
    let mut set = set(&["c1"]);
    set.set_work(key("c1"), work(NEW, "AV"));
    assert_eq!(conditions(&set)[2], "ManifestworkApplied=true AsExpected");
    set.set_work(key("c1"), work(NEW, "V"));
    assert_eq!(set.status().summary.applied, 0);
    assert_eq!(conditions(&set)[2], "ManifestworkApplied=false Processing");
}

#[test]
fn placement_summaries_carry_the_progress_text() {
    let mut set = set(&["c1", "c2", "c3"]);
    set.set_work(key("c1"), work(NEW, "A"));
    let (name, text, summary) = set.status().placements[0].clone();
    assert_eq!(
        (name.as_str(), text.as_str()),
        ("p", "1 (1 / 3 clusters applied)")
    );
    assert_eq!(
        (summary.total, summary.applied, summary.desired_total),
        (1, 1, 3)
    );
}

fn report<const N: usize>(values: [(&str, i64); N]) -> Report {
    let resource = ResourceKey {
        group: "apps".into(),
        version: "v1".into(),
        resource: "deployments".into(),
        name: "web".into(),
        namespace: "default".into(),
    };
    let values = values.map(|(name, value)| (name.to_owned(), Value::Integer(value)));
    Report::from_iter([(resource, values.to_vec())])
}

#[test]
fn feedback_counts_only_current_works_of_selected_clusters() {
    let with = |hash, n| WorkFacts {
        report: report([("ReadyReplicas", n)]),
        ..work(hash, "AV")
    };
    let mut set = set(&["c1", "c2"]);
    set.set_work(key("c1"), with(NEW, 3));
    set.set_work(key("c2"), with(OLD, 4));
    set.set_work(key("c9"), with(NEW, 100));
    let ready = |set: &ReplicaSet| {
        let value = set.status().feedback[0].values[0].clone();
        (value.clusters, value.integers)
    };
    assert_eq!(ready(&set), (1, Some((3, 3, 3))));
    set.set_work(key("c2"), with(NEW, 5));
    assert_eq!(ready(&set), (2, Some((8, 3, 5))));
    set.remove_work(&key("c1"));
    assert_eq!(ready(&set), (1, Some((5, 5, 5))));
}

proptest! {
    /// After any history, the counters equal a recount. Applying all actions converges on one work
    /// per selected cluster.
    #[test]
    fn incremental_counts_equal_a_recount(history in prop::collection::vec(
        (0_u8..6, 0_usize..4, any::<u8>()), 1..60)
    ) {
        let clusters = ["c0", "c1", "c2", "c3"];
        let mut set = ReplicaSet::new("default", "web");
        set.set_template(template(1, NEW, &["p"]));
        for (step, cluster, bits) in history {
            let name = clusters[cluster];
            let letters: String = "AVPpD".chars().enumerate()
                .filter(|(i, _)| bits >> i & 1 == 1).map(|(_, c)| c).collect();
            let hash = if bits & 32 == 0 { NEW } else { OLD };
            let report = match bits & 3 {
                0 => Report::default(),
                1 => report([("Ready", (bits >> 2).into())]),
                _ => report([("Ready", 1), ("Known", (bits >> 3).into())]),
            };
            let work = |letters| WorkFacts { report: report.clone(), ..work(hash, letters) };
            match step {
                0 => set.set_placement("p", Some(selects(&clusters[..cluster]))),
                1 => set.set_placement("p", None),
                2 => set.remove_work(&key(name)),
                3 => set.set_template(template(i64::from(bits), hash, &["p"])),
                4 => set.set_work(key(name), WorkFacts { deleting: bits & 64 > 0, ..work(&letters) }),
                _ => set.set_work(
                    WorkKey { cluster: name.into(), name: "extra".into() }, work(&letters)),
            }
            prop_assert_eq!(set.status(), set.recount());
        }
        set.set_template(template(1000, NEW, &["p"]));
        set.set_placement("p", Some(selects(&clusters[..2])));
        // Apply the actions as the API server and the agents would.
        for _ in 0..3 {
            for key in set.work_keys().filter(|key| set.has_live_work(key)).collect::<Vec<_>>() {
                set.set_work(key.clone(), work(set.work(&key).unwrap().spec_hash, "AV"));
            }
            for action in set.take_actions(usize::MAX) {
                match action {
                    WorkAction::Create { key, .. } | WorkAction::Patch { key, .. } =>
                        set.set_work(key, work(NEW, "AV")),
                    WorkAction::Delete { key, .. } => set.remove_work(&key),
                    WorkAction::Part { .. } | WorkAction::EndConsent { .. } => unreachable!(),
                }
            }
            let terminating: Vec<_> =
                set.work_keys().filter(|key| !set.has_live_work(key)).collect();
            for key in &terminating {
                set.remove_work(key);
            }
        }
        prop_assert!(set.take_actions(usize::MAX).is_empty());
        let left: Vec<_> = set.work_keys().collect();
        for key in left {
            set.set_work(key, work(NEW, "AV"));
        }
        prop_assert_eq!(set.status().phase, Some(ReplicaSetPhase::Ready));
        prop_assert_eq!(set.work_keys().count(), 2);
    }
}
