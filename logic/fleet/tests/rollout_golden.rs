//! Rollouts: which clusters start, are in progress or have timed out, and when to requeue.
//!
//! Upstream decides for all clusters at once, while we process them one at a time. These tests
//! therefore compare outcomes: which clusters start, and the phases of the others.

#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "all of this is test code; the exemption in clippy.toml covers test functions only"
)]

#[path = "../../../tests/golden/records.rs"]
mod records;

use std::collections::BTreeSet;

use anyhow::anyhow;
use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_api::rollout::RolloutStrategy;
use muster_fleet::rollout::{ClusterState, Group, Groups, Report, Rollout, RolloutPhase, Strategy};
use serde_json::Value;

use self::records::{check_all, expect_same, load, section, text};

fn groups(record: &Value) -> Option<Groups> {
    let mut groups = Groups::new();
    for group in section(record, "groups") {
        let index = text(group, "index").parse().ok()?;
        let name = text(group, "name").to_owned();
        let clusters = section(group, "clusters").iter();
        let clusters = clusters.map(|cluster| ClusterName::from(cluster.as_str().unwrap()));
        groups
            .entry(Group { index, name })
            .or_default()
            .extend(clusters);
    }
    Some(groups)
}

fn clusters(list: &Value) -> BTreeSet<String> {
    let list = list.as_array().unwrap().iter();
    list.map(|entry| text(entry, "cluster").to_owned())
        .collect()
}

#[test]
fn rollout_decisions_match_upstream() {
    let golden = load(include_str!("../../../tests/golden/rollout.json"));
    let now: Timestamp = text(&golden, "now").parse().unwrap();
    let all = section(&golden, "records");
    // Upstream accepts `TimeOut` as an input state. Here it only results from a deadline passing,
    // such as after an old failure.
    let is_reproducible = |record: &&Value| {
        let times_out = |status: &Value| status["status"] == "TimeOut";
        !section(record, "statuses").iter().any(times_out)
    };
    let records: Vec<&Value> = all.iter().filter(is_reproducible).collect();
    check_all(records, 590, |record| {
        let strategy: RolloutStrategy = serde_json::from_value(record["strategy"].clone()).unwrap();
        let expected = match (record.get("suggested"), record.get("result")) {
            (Some(expected), _) | (None, Some(expected)) => expected,
            (None, None) => &record["outcomes"][1], // a cluster in two groups joins the first
        };
        let error = expected["error"].as_str();
        let Some(groups) = groups(record) else {
            // Group labels are validated elsewhere, when decisions are parsed.
            let index = error.is_some_and(|error| error.starts_with("incorrect group index"));
            return index.then_some(()).ok_or_else(|| anyhow!("{error:?}"));
        };
        let strategy = match (Strategy::read(&strategy), error) {
            (Err(_), None) if record["strategy"]["type"].is_null() => return Ok(()),
            (Ok(_), Some("incorrect rollout strategy type ")) => return Ok(()), // the API's default
            (Ok(strategy), None) => strategy,
            // Upstream treats zero or less as "all clusters at once" or "no failures".
            (Err(ours), None) if has_invalid_limit(record) => {
                let ours = ours.to_string();
                let accepted = ["must be more than 0", "must not be negative"];
                let accepted = accepted.iter().any(|detail| ours.contains(detail));
                return accepted.then_some(()).ok_or_else(|| anyhow!(ours));
            }
            (Err(ours), Some(upstream)) => {
                // Compare only the text after the field name, which is spelled differently.
                let field = upstream.strip_prefix("failed to parse the provided ");
                let detail = field.and_then(|field| field.split_once(": "));
                let detail = detail.map_or(upstream, |(_, detail)| detail);
                let same = ours.to_string().ends_with(detail);
                return same
                    .then_some(())
                    .ok_or_else(|| anyhow!("{ours}, expected {upstream}"));
            }
            (ours, upstream) => return Err(anyhow!("{ours:?}, expected {upstream:?}")),
        };
        let statuses: Vec<Status<'_>> = section(record, "statuses")
            .iter()
            .map(|status| Status {
                cluster: text(status, "cluster"),
                state: text(status, "status"),
                seconds_ago: status["secondsAgo"].as_i64(),
            })
            .collect();
        let expected = Expected {
            listed: clusters(&expected["rollout"]),
            timed_out: clusters(&expected["timedOut"]),
            requeue: expected["recheckAfter"].as_i64(),
        };
        compare(&strategy, &groups, &statuses, &expected, now)
    });
}

/// Returns whether a record has a concurrency or failure limit that we reject.
fn has_invalid_limit(record: &Value) -> bool {
    let body = &record["strategy"]["progressive"];
    let is_below = |field: &str, minimum: i64| {
        let number = match &body[field] {
            Value::String(text) => text.trim_end_matches('%').parse().ok(),
            number => number.as_i64(),
        };
        number.is_some_and(|number| number < minimum)
    };
    is_below("maxConcurrency", 1) || is_below("maxFailures", 0)
}

/// A cluster status passed to upstream.
struct Status<'a> {
    cluster: &'a str,
    state: &'a str,
    seconds_ago: Option<i64>,
}

/// Upstream's result.
struct Expected {
    /// Clusters that start or are in progress.
    listed: BTreeSet<String>,
    timed_out: BTreeSet<String>,
    /// Requeue delay in seconds.
    requeue: Option<i64>,
}

fn compare(
    strategy: &Strategy,
    groups: &Groups,
    statuses: &[Status<'_>],
    expected: &Expected,
    now: Timestamp,
) -> anyhow::Result<()> {
    let mut rollout = Rollout::new(strategy, groups);
    let mut known = BTreeSet::new();
    for status in statuses {
        let cluster = status.cluster;
        known.insert(cluster.to_owned());
        let state = match status.state {
            "ToApply" => ClusterState::ToApply,
            "Progressing" => ClusterState::Progressing,
            "Failed" => ClusterState::Failed,
            "Succeeded" => ClusterState::Succeeded,
            "Skip" => {
                rollout.hold(cluster, true, now);
                continue;
            }
            other => return Err(anyhow!("status {other}")),
        };
        let since = status.seconds_ago;
        let since = since.map(|seconds| now - SignedDuration::from_secs(seconds));
        let report = Report {
            has_replaced_pods: false,
            observed_seconds: None,
            is_held: false,
            is_late: false,
            state,
            since,
            started: None,
        };
        rollout.report(cluster, Some(report), now);
    }
    let wake = rollout.wake_at();
    let starting: BTreeSet<String> = std::iter::from_fn(|| rollout.next(now))
        .map(|cluster| cluster.to_string())
        .collect();
    let expected_starting: BTreeSet<String> = expected.listed.difference(&known).cloned().collect();
    if starting != expected_starting {
        return Err(anyhow!(
            "started {starting:?}, expected {expected_starting:?}"
        ));
    }
    let turn_is = |turns: &[RolloutPhase]| -> BTreeSet<String> {
        let matches = |cluster: &&String| {
            let turn = rollout.phase_of(cluster);
            turn.is_some_and(|turn| turns.contains(&turn))
        };
        known.iter().filter(matches).cloned().collect()
    };
    // Upstream stops early once its list is full or one pass has decided the result.
    let timed_out = &expected.timed_out;
    if !timed_out.is_subset(&turn_is(&[RolloutPhase::TimedOut])) {
        return Err(anyhow!("{timed_out:?} timed out"));
    }
    let active = turn_is(&[
        RolloutPhase::Started,
        RolloutPhase::Progressing,
        RolloutPhase::Failed,
        RolloutPhase::Soaking,
    ]);
    let expected_active: BTreeSet<String> = expected.listed.intersection(&known).cloned().collect();
    if !expected_active.is_subset(&active) {
        return Err(anyhow!(
            "{active:?} are in progress, expected {expected_active:?}"
        ));
    }
    if active == expected_active {
        let requeue = expected.requeue;
        let requeue = requeue.map(|seconds| now + SignedDuration::from_secs(seconds));
        if wake != requeue {
            return Err(anyhow!("requeues at {wake:?}, expected {requeue:?}"));
        }
    }
    expect_same(&rollout.recounted().tally(), &rollout.tally())
}

/// A test vector: name, strategy type and options, groups, cluster statuses, listed clusters,
/// timed-out clusters, and requeue delay in seconds.
///
/// Groups are separated by `/`. The first is named `group1` and the others are unnamed. A status is
/// the cluster name, the first letter of its state, and its age in seconds.
struct Vector(
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    &'static str,
    Option<i64>,
);

const THREE: &str = "c1 c2 c3/c4 c5 c6";
const NINE: &str = "c1 c2 c3/c4 c5 c6/c7 c8 c9";
const NINE_KNOWN: &str = "c1P60 c2T c3T c4T c5T c6T c7T c8T c9T c10T";
const MANDATORY: &str = r#""mandatoryDecisionGroups": [{"groupName": "group1"}]"#;

/// Returns the vectors from upstream's rollout engine tests. Removed clusters are not listed.
#[rustfmt::skip]
fn vectors() -> Vec<Vector> {
    vec![
        Vector("vector 01", r#"Progressive "maxConcurrency": 2"#, THREE, "", "c1 c2", "", None),
        Vector("vector 02", r#"Progressive "maxConcurrency": 4"#, NINE, NINE_KNOWN, "c1 c2 c3 c4", "", Some(30)),
        Vector("vector 03", "Progressive ", NINE, NINE_KNOWN, "c1 c2 c3 c4 c5 c6 c7 c8 c9", "", Some(30)),
        Vector("vector 04", r#"Progressive "maxConcurrency": 2"#, THREE, "c1S60 c2F120 c3P60", "c3", "c2", Some(30)),
        Vector("vector 05", r#"Progressive "maxConcurrency": 2, "maxFailures": 1"#, THREE, "c1S60 c2F120 c3P60", "c3 c4", "c2", Some(30)),
        Vector("vector 06", r#"Progressive "maxConcurrency": 2, "maxFailures": "100%", "minSuccessTime": "60s""#, THREE, "c1S30 c2F120 c3P30", "c1 c3", "c2", Some(30)),
        Vector("vector 07", r#"Progressive "maxConcurrency": 4, "maxFailures": "100%", "minSuccessTime": "60s""#, "c1 c2 c3 c4", "c1S30 c2P60 c3P30 c4S120", "c1 c2 c3", "", Some(30)),
        Vector("vector 08", r#"Progressive "maxConcurrency": 2, "maxFailures": 3, "progressDeadline": "0s""#, THREE, "c1S30 c2P30 c3P30", "c4 c5", "c2 c3", None),
        Vector("vector 09", r#"Progressive "maxConcurrency": 3, MANDATORY"#, THREE, "c1S60 c2F120 c3P60", "c3", "c2", Some(30)),
        Vector("vector 10", r#"Progressive "maxConcurrency": 3, MANDATORY"#, "c1 c2/c3 c4/c5 c6", "c1F120 c2F60", "c2", "c1", Some(30)),
        Vector("vector 11", r#"Progressive "maxConcurrency": 3, "progressDeadline": "None", MANDATORY"#, "c1 c2/c3 c4/c5 c6", "c1S60 c2S120", "c3 c4 c5", "", None),
        Vector("vector 12", r#"Progressive "maxConcurrency": "50%", "maxFailures": "100%", "progressDeadline": "None""#, "c1 c2/c3 c4 c5 c6", "c1S60 c2F120 c3P60", "c2 c3 c4", "", None),
        Vector("vector 13", r#"Progressive "maxConcurrency": "50%", "maxFailures": "0%", "progressDeadline": "None""#, "c1 c2/c3 c4 c5 c6", "c1S60 c2F120 c3P60", "c2 c3", "", None),
        Vector("vector 14", "ProgressivePerGroup ", THREE, "", "c1 c2 c3", "", None),
        Vector("vector 15", "ProgressivePerGroup ", THREE, "c1P60 c2T c3T c4T c5T c6T", "c1 c2 c3", "", Some(30)),
        Vector("vector 16", r#"ProgressivePerGroup "maxFailures": 2"#, THREE, "c1S60 c2F120 c3S60", "c4 c5 c6", "c2", None),
        Vector("vector 17", r#"ProgressivePerGroup "progressDeadline": "None""#, THREE, "c1S60 c2F120 c3S60", "c2", "", None),
        Vector("vector 18", r#"ProgressivePerGroup "progressDeadline": "None", "maxFailures": 2"#, THREE, "c1S60 c2F120 c3S60", "c2 c4 c5 c6", "", None),
        Vector("vector 19", r#"ProgressivePerGroup "progressDeadline": "None", "maxFailures": "30%""#, THREE, "c1S60 c2F120 c3F120", "c2 c3", "", None),
        Vector("vector 20", r#"ProgressivePerGroup "maxFailures": 2, MANDATORY"#, THREE, "c1S60 c2F120 c3S60", "", "c2", None),
        Vector("vector 21", "ProgressivePerGroup MANDATORY", THREE, "c1S60 c2S60 c3S60", "c4 c5 c6", "", None),
        Vector("vector 22", r#"ProgressivePerGroup "maxFailures": "50%", "minSuccessTime": "60s""#, "c1 c2 c3/c4 c5", "c1S30 c2S120 c3P30", "c1 c3", "", Some(30)),
        Vector("vector 23", "ProgressivePerGroup ", THREE, "c1S60 c2S60 c4P60 c5P60", "c3 c4 c5", "", Some(30)),
        Vector("vector 24", r#"ProgressivePerGroup "maxFailures": 2"#, "c1 c3/c4 c5 c6", "c1S60 c2F60 c3P120", "c4 c5 c6", "c3", None),
        Vector("vector 25", r#"Progressive "maxConcurrency": 2, "maxFailures": "100%""#, "c2 c3/c4 c5 c6", "c1S60 c2F120 c3P60", "c3 c4", "c2", Some(30)),
        Vector("vector 26", r#"Progressive "maxConcurrency": 2, MANDATORY"#, "c1 c3/c4 c5 c6", "c1S60 c2F120 c3S60", "c4 c5", "", None),
        Vector("vector 27", "All ", "c1 c2/c3 c4 c5 c6", "c1S60 c2F120 c3P120 c4F60 c5P60", "c4 c5 c6", "c2 c3", Some(30)),
        Vector("vector 28", "All ", "c1 c2 c7/c3 c4 c5 c6", "c1S60 c2F120 c3P120 c4F60 c5P60", "c4 c5 c6 c7", "c2 c3", Some(30)),
        Vector("vector 29", "All ", "c1/c3 c5", "c1S60 c2F120 c3P120 c4F60 c5P60", "c5", "c3", Some(30)),
    ]
}

#[test]
fn upstream_engine_vectors_pass() {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let words = |text: &str| -> BTreeSet<String> {
        let words = text.split_whitespace();
        words.map(ToOwned::to_owned).collect()
    };
    for Vector(id, strategy, groups, known, listed, timed_out, requeue) in vectors() {
        let (kind, options) = strategy.split_once(' ').unwrap();
        let options = options.replace("MANDATORY", MANDATORY);
        let deadline = if options.contains("progressDeadline") {
            ""
        } else {
            r#""progressDeadline": "90s""#
        };
        let both = [deadline, &options].join(if deadline.is_empty() || options.is_empty() {
            ""
        } else {
            ", "
        });
        let field = match kind {
            "All" => "all",
            "Progressive" => "progressive",
            _ => "progressivePerGroup",
        };
        let strategy = format!(r#"{{"type": "{kind}", "{field}": {{{both}}}}}"#);
        let strategy: RolloutStrategy = serde_json::from_str(&strategy).unwrap();
        let strategy = Strategy::read(&strategy).unwrap();
        let groups: Groups = groups
            .split('/')
            .enumerate()
            .map(|(index, clusters)| {
                let name = if index == 0 { "group1" } else { "" };
                let group = Group {
                    index: index.try_into().unwrap(),
                    name: name.to_owned(),
                };
                (
                    group,
                    clusters.split_whitespace().map(ClusterName::from).collect(),
                )
            })
            .collect();
        let statuses: Vec<Status<'_>> = known
            .split_whitespace()
            .map(|text| {
                let at = text.find(|c: char| c.is_ascii_uppercase()).unwrap();
                let (cluster, rest) = text.split_at(at);
                let (state, ago) = rest.split_at(1);
                Status {
                    cluster,
                    state: match state {
                        "T" => "ToApply",
                        "P" => "Progressing",
                        "F" => "Failed",
                        _ => "Succeeded",
                    },
                    seconds_ago: ago.parse().ok(),
                }
            })
            .collect();
        let expected = Expected {
            listed: words(listed),
            timed_out: words(timed_out),
            requeue,
        };
        let same = compare(&strategy, &groups, &statuses, &expected, now);
        assert!(same.is_ok(), "{id}: {same:?}");
    }
}
