//! Renders the output of `muster status`.

use std::io::IsTerminal as _;

use jiff::{SignedDuration, Timestamp};
use muster_apimachinery::age::age;
use muster_fleet::replicaset::ClusterState;
use muster_inspect::explain::State;
use muster_inspect::fleet::{ClusterRow, FleetReport, SetRow, SurplusRow, WorkRow};

use muster_ctl::error::CommandError;
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::print;
use muster_ctl::table::{one_line, table};

/// The escape sequence that clears the screen and moves the cursor to the top left.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// A report printer that remembers its previous output.
pub(super) struct Printer {
    output: Option<Output>,
    /// The requested namespace.
    namespace: Option<String>,
    /// The only state of clusters to list.
    pub(super) state: Option<String>,
    /// How far the hub's clock is ahead of this machine's.
    pub(super) lead: SignedDuration,
    terminal: bool,
    shown: Option<(FleetReport, Vec<String>)>,
}

impl Printer {
    pub(super) fn new(output: Option<Output>, namespace: Option<String>) -> Self {
        Self {
            output,
            namespace,
            state: None,
            lead: SignedDuration::ZERO,
            terminal: std::io::stdout().is_terminal(),
            shown: None,
        }
    }

    /// Prints the report if it changed. Redraws on a terminal and appends elsewhere.
    pub(super) fn show(
        &mut self,
        report: &FleetReport,
        notes: &[String],
    ) -> Result<(), CommandError> {
        let mut report = report.clone();
        if let Some(state) = &self.state {
            let is = |wanted: ClusterState| state.eq_ignore_ascii_case(&wanted.to_string());
            // A paused or an offline cluster can be behind too.
            (report.clusters)
                .retain(|it| is(it.state) || is(ClusterState::Behind) && !it.behind.is_empty());
        }
        let (now, report) = ((report.clone(), notes.to_vec()), &report);
        if self.shown.as_ref() == Some(&now) {
            return Ok(());
        }
        let is_update = self.shown.replace(now).is_some();
        let text = match self.output {
            Some(output @ (Output::Json | Output::Yaml)) => {
                if !is_update {
                    notes.iter().for_each(print::note);
                }
                if is_update && output == Output::Yaml {
                    print_line("---")?;
                }
                return print_line(document(report, "the status", output)?);
            }
            None | Some(Output::Wide) => {
                let wide = self.output == Some(Output::Wide);
                let namespace = self.namespace.as_deref();
                text(report, namespace, notes, wide, Timestamp::now() + self.lead)
            }
        };
        let before = match (is_update, self.terminal) {
            (false, _) => "",
            (true, true) => CLEAR,
            (true, false) => "\n",
        };
        print::bytes(before)?;
        print_line(text)
    }
}

/// Renders the tables without a trailing newline.
fn text(
    report: &FleetReport,
    namespace: Option<&str>,
    notes: &[String],
    wide: bool,
    now: Timestamp,
) -> String {
    let mut parts = vec![sets(&report.sets, namespace, now)];
    if !report.clusters.is_empty() {
        parts.push(clusters(&report.clusters, wide, now));
    }
    if !report.works.is_empty() {
        parts.push(works(&report.works, wide, now));
    }
    let notes = report
        .surplus
        .iter()
        .map(surplus)
        .chain(notes.iter().cloned());
    let notes = notes.map(|note| format!("note: {note}"));
    let notes: Vec<String> = notes.collect();
    if !notes.is_empty() {
        parts.push(notes.join("\n"));
    }
    parts.join("\n\n")
}

fn surplus(row: &SurplusRow) -> String {
    let first = row.clusters.first().map_or("", String::as_str);
    let others = match row.clusters.len() {
        0 | 1 => String::new(),
        all => format!(" and {} more", all - 1),
    };
    let message = one_line(&row.message);
    format!(
        "{} has surplus objects in {first}{others}, {message}",
        row.owner
    )
}

fn sets(rows: &[SetRow], namespace: Option<&str>, now: Timestamp) -> String {
    if rows.is_empty() {
        let scope = namespace.map_or_else(String::new, |name| format!(" in namespace {name}"));
        return format!("no ManifestWorkReplicaSets found{scope}");
    }
    let header = [
        "NAMESPACE",
        "SET",
        "PHASE",
        "DESIRED",
        "UPDATED",
        "HEALTHY",
        "FAILED",
        "SINCE",
        "MESSAGE",
    ];
    let row = |row: &SetRow| {
        let phase = row.phase.as_ref();
        [
            row.namespace.clone(),
            row.name.clone(),
            phase.map_or_else(|| "<none>".to_owned(), ToString::to_string),
            row.desired.to_string(),
            row.updated.to_string(),
            row.healthy.to_string(),
            row.failed.to_string(),
            since(row.since, now),
            one_line(&row.message),
        ]
    };
    table(header, rows.iter().map(row))
}

fn clusters(rows: &[ClusterRow], wide: bool, now: Timestamp) -> String {
    let mut header = vec![
        "CLUSTER",
        "STATE",
        "WORKS",
        "APPLIED",
        "AVAILABLE",
        "FAILING",
        "SINCE",
    ];
    if wide {
        header.push("MESSAGE");
    }
    let row = |row: &ClusterRow| {
        let mut cells = vec![
            row.name.clone(),
            row.state.to_string(),
            row.works.to_string(),
            row.applied.to_string(),
            row.available.to_string(),
            row.failing.to_string(),
            since(row.since, now),
        ];
        if wide {
            cells.push(one_line(&row.message));
        }
        cells
    };
    table(header, rows.iter().map(row))
}

/// Renders the works not owned by a set. Healthy ones are only counted, unless `wide` is set.
fn works(rows: &[WorkRow], wide: bool, now: Timestamp) -> String {
    let shown: Vec<&WorkRow> = rows
        .iter()
        .filter(|row| wide || row.state != State::Ok)
        .collect();
    let healthy = match rows.len() - shown.len() {
        0 => None,
        1 => Some("1 work not owned by a set is fine".to_owned()),
        number => Some(format!("{number} works not owned by a set are fine")),
    };
    let header = ["CLUSTER", "STANDALONE WORK", "STATE", "SINCE", "MESSAGE"];
    let row = |row: &WorkRow| {
        [
            row.cluster.to_string(),
            row.name.clone(),
            row.state.to_string(),
            since(row.since, now),
            one_line(&row.message),
        ]
    };
    let shown = (!shown.is_empty()).then(|| table(header, shown.into_iter().map(row)));
    let parts: Vec<String> = shown.into_iter().chain(healthy).collect();
    parts.join("\n\n")
}

fn since(since: Option<Timestamp>, now: Timestamp) -> String {
    since.map_or_else(String::new, |since| age(since.min(now), now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::replicaset::ReplicaSetPhase;

    fn report() -> FleetReport {
        let since = "2026-01-02T00:00:00Z".parse().ok();
        FleetReport {
            state: State::Failed,
            surplus: vec![SurplusRow {
                owner: "set default/web".to_owned(),
                clusters: ["c1".to_owned(), "c2".to_owned()].into(),
                message: "missing from the hub: data".to_owned(),
            }],
            sets: vec![SetRow {
                namespace: "default".to_owned(),
                name: "web".to_owned(),
                state: State::Failed,
                phase: Some(ReplicaSetPhase::Progressing),
                desired: 3,
                updated: 2,
                available: 1,
                healthy: 2,
                failed: 1,
                message: "so\n and so".to_owned(),
                releases: Vec::new(),
                waits_for: None,
                since,
            }],
            clusters: vec![ClusterRow {
                name: "c1".to_owned(),
                state: State::Failed.into(),
                behind: [].into(),
                works: 4,
                applied: 3,
                available: 2,
                failing: 1,
                since,
                message: "web-1: no such type".to_owned(),
            }],
            works: vec![
                WorkRow {
                    cluster: "c1".into(),
                    name: "fine".to_owned(),
                    state: State::Ok,
                    reason: String::new(),
                    message: String::new(),
                    since: None,
                },
                WorkRow {
                    cluster: "c1".into(),
                    name: "mine".to_owned(),
                    state: State::Waiting,
                    reason: "NotSeen".to_owned(),
                    message: "no agent".to_owned(),
                    since,
                },
            ],
        }
    }

    fn lines(text: &str) -> Vec<Vec<&str>> {
        let words = |line| str::split_whitespace(line).collect();
        text.lines().map(words).collect()
    }

    #[test]
    fn a_report_is_three_tables() {
        let now = "2026-01-02T00:12:00Z".parse().unwrap();
        let notes = ["clusters could not be read".to_owned()];
        let shown = text(&report(), None, &notes, false, now);
        let expected = "NAMESPACE SET PHASE DESIRED UPDATED HEALTHY FAILED SINCE MESSAGE
                        default web Progressing 3 2 2 1 12m so and so

                        CLUSTER STATE WORKS APPLIED AVAILABLE FAILING SINCE
                        c1 failed 4 3 2 1 12m

                        CLUSTER STANDALONE WORK STATE SINCE MESSAGE
                        c1 mine waiting 12m no agent

                        1 work not owned by a set is fine

                        note: set default/web has surplus objects in c1 and 1 more, missing from the hub: data
                        note: clusters could not be read";
        assert_eq!(lines(&shown), lines(expected));
        let wide = text(&report(), None, &[], true, now);
        assert!(wide.contains("12m    web-1: no such type"), "{wide}");
        assert!(
            wide.contains("fine") && !wide.contains("are fine"),
            "{wide}"
        );
    }

    #[test]
    fn an_empty_fleet_says_so() {
        let none = FleetReport {
            state: State::Ok,
            sets: Vec::new(),
            clusters: Vec::new(),
            works: Vec::new(),
            surplus: Vec::new(),
        };
        let now = Timestamp::UNIX_EPOCH;
        let text = |namespace| text(&none, namespace, &[], false, now);
        assert_eq!(text(None), "no ManifestWorkReplicaSets found");
        let expected = "no ManifestWorkReplicaSets found in namespace shop";
        assert_eq!(text(Some("shop")), expected);
    }
}
