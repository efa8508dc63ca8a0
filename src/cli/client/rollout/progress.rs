//! `muster rollout status`: reports progress until the rollout finishes.

use std::io::IsTerminal;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use kube::ResourceExt;
use kube::runtime::{WatchStreamExt, watcher};
use muster_api::blockers::Blocker;
use muster_api::replicaset::{
    ManifestWorkReplicaSetSummary, PlacementSummary, ReleaseCount, RolloutStatus, WaitsFor,
};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set_options::GateType;
use muster_ctl::error::{CommandError, permanent_watch_error, watch_message};
use muster_ctl::output::{self, Output, print_line};
use muster_ctl::print;
use muster_ctl::revisions::readable_history;
use muster_ctl::table::table;
use muster_ctl::target::Target;
use muster_fleet::release::{Failure, Releases};
use muster_fleet::replicaset::{Progress, failure_of, progress_line};
use serde::Serialize;
use serde_json::{Value, json};

use super::args::StatusArgs;
use super::own_release::OwnRelease;
use super::waves;
use crate::cli::client::failure_log::FailureLog;

pub(super) async fn run(args: &StatusArgs) -> Result<(), CommandError> {
    let target = args.set.open().await?;
    let printer = Printer {
        ends_at_gate: args.until_gate,
        ..Printer::new(args.output, args.wait_for_all, None)
    };
    show(&target, args.watch, args.timeout, printer).await
}

pub(super) async fn show(
    target: &Target,
    watch: bool,
    timeout: Duration,
    mut printer: Printer,
) -> Result<(), CommandError> {
    let followed = follow(target, watch, &mut printer);
    let result = if timeout.is_zero() {
        followed.await
    } else {
        let limited = tokio::time::timeout(timeout, followed).await;
        limited.unwrap_or_else(|_| {
            let seen = printer.line.as_deref();
            let seen = seen.map_or_else(
                || format!("{target}: no status received"),
                ToOwned::to_owned,
            );
            Err(CommandError::Incomplete(format!(
                "not done after {timeout:?}: {seen}"
            )))
        })
    };
    // A pipeline reads the document also if the hub has not answered.
    if let (
        Err(CommandError::Incomplete(message)),
        None,
        Some(output @ (Output::Json | Output::Yaml)),
    ) = (&result, &printer.printed, printer.output)
    {
        let unseen = json!({"namespace": target.access.namespace, "name": target.name,
            "progress": Progress::Unseen.as_str(), "message": message, "failure": null});
        print_line(output::document(&unseen, "the status", output)?)?;
    }
    let progress = printer
        .set
        .as_ref()
        .map_or(Progress::Unseen, |it| printer.progress(it));
    // Most agents keep no logs, so their absence is not worth a line. muster explain says why.
    if let (Progress::Failed, Some(set)) = (progress, &printer.set)
        && let Ok(Some(log)) = FailureLog::of_current(&target.access.client, set).await
    {
        print::note(log);
    }
    result
        .and(printer.close())
        .map_err(|error| keep_verdict(error, progress, watch))
}

/// Keeps a closed pipe from turning a failed or awaited rollout into exit code 0.
fn keep_verdict(error: CommandError, progress: Progress, watch: bool) -> CommandError {
    let success = match progress {
        Progress::Ready => true,
        Progress::Failed => false,
        Progress::Unseen | Progress::UnderWay => !watch,
    };
    match error {
        CommandError::Print(error) if !success => CommandError::Unfinished(error),
        other => other,
    }
}

async fn follow(target: &Target, watch: bool, printer: &mut Printer) -> Result<(), CommandError> {
    // Start with a GET to fail fast. A watch would retry forever.
    let set = target.get().await?;
    if !watch && matches!(printer.output, Some(Output::Json | Output::Yaml)) {
        printer.history = Box::pin(readable_history(target, &set)).await;
    }
    let (now, progress) = (Progress::right_now(&set), printer.show(set)?);
    if !watch {
        return outcome(now, printer).unwrap_or(Ok(()));
    }
    if let Some(outcome) = outcome(progress, printer) {
        return outcome;
    }
    let config = watcher::Config::default().fields(&format!("metadata.name={}", target.name));
    let events = muster_kubeclient::watcher(target.sets(), config).default_backoff();
    let mut events = pin!(events);
    let mut last_error = String::new();
    // Whether the current list included the set.
    let mut listed = false;
    while let Some(event) = events.next().await {
        let deleted = match event {
            Ok(watcher::Event::Init) => {
                listed = false;
                false
            }
            Ok(watcher::Event::InitApply(set) | watcher::Event::Apply(set)) => {
                listed = true;
                last_error.clear();
                if let Some(outcome) = outcome(printer.show(set)?, printer) {
                    return outcome;
                }
                false
            }
            Ok(watcher::Event::InitDone) => !listed,
            Ok(watcher::Event::Delete(_)) => true,
            Err(error) => {
                if let Some(refusal) = permanent_watch_error(&error) {
                    return Err(target.failed("watch", refusal));
                }
                let message = watch_message(&error);
                if message != last_error {
                    print::note(format_args!(
                        "failed to watch {target}, retrying: {message}"
                    ));
                    last_error = message;
                }
                false
            }
        };
        if deleted {
            return Err(CommandError::Refused(format!("{target} was deleted")));
        }
    }
    Err(CommandError::Refused(format!("{target}: the watch ended")))
}

/// Returns the command's result if the rollout has finished.
fn outcome(progress: Progress, printer: &Printer) -> Option<Result<(), CommandError>> {
    match progress {
        Progress::Ready => Some(Ok(())),
        Progress::Failed => {
            let line = printer.line.clone().unwrap_or_default();
            Some(Err(CommandError::Incomplete(line)))
        }
        Progress::Unseen | Progress::UnderWay => None,
    }
}

/// A printer that emits a line or document whenever the status changes.
pub(super) struct Printer {
    /// Whether a set with deferred clusters is still under way.
    waits_for_all: bool,
    /// Whether a release that waits for an approval counts as done.
    ends_at_gate: bool,
    /// The only release to follow.
    release: Option<OwnRelease>,
    output: Option<Output>,
    line: Option<String>,
    /// The previous output.
    printed: Option<String>,
    set: Option<ManifestWorkReplicaSet>,
    /// Only for a single document, because a watch of the set would not keep it current.
    history: Option<Vec<Value>>,
}

/// The document of `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Document<'a> {
    namespace: &'a str,
    name: &'a str,
    generation: i64,
    progress: &'static str,
    message: &'a str,
    /// The number of the current release.
    release: Option<u32>,
    releases: &'a [ReleaseCount],
    waits_for: Option<&'a WaitsFor>,
    /// Why the release has failed. A timeout of the command leaves this null.
    failure: Option<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blockers: Option<&'a [Blocker]>,
    summary: ManifestWorkReplicaSetSummary,
    placements: &'a [PlacementSummary],
    #[serde(skip_serializing_if = "Option::is_none")]
    rollout: Option<&'a RolloutStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<&'a [Value]>,
}

impl Printer {
    pub(super) const fn new(
        output: Option<Output>,
        waits_for_all: bool,
        release: Option<OwnRelease>,
    ) -> Self {
        Self {
            waits_for_all,
            ends_at_gate: false,
            release,
            output,
            line: None,
            printed: None,
            set: None,
            history: None,
        }
    }

    fn progress(&self, set: &ManifestWorkReplicaSet) -> Progress {
        let progress = if self.waits_for_all {
            Progress::of_all_clusters(set)
        } else {
            Progress::from_set(set)
        };
        let gate = set
            .status
            .as_ref()
            .and_then(|it| it.rollout.as_ref()?.gate.as_ref());
        let is_at_gate = gate.is_some_and(|it| it.type_ == GateType::Manual);
        if self.ends_at_gate && is_at_gate && progress == Progress::UnderWay {
            Progress::Ready
        } else {
            progress
        }
    }

    fn show(&mut self, set: ManifestWorkReplicaSet) -> Result<Progress, CommandError> {
        if let Some(successor) = self.release.as_mut().and_then(|it| it.successor(&set)) {
            let (namespace, name) = (set.namespace().unwrap_or_default(), set.name_any());
            self.set = None;
            return Err(CommandError::Incomplete(format!(
                "mwrs {namespace}/{name}: this release was replaced by {successor}"
            )));
        }
        let progress = self.progress(&set);
        let line = progress_line(&set);
        let printed = match self.output {
            // Scripts get one line for each change.
            None | Some(Output::Wide) => match set.status.as_ref().and_then(waves::draw) {
                Some(waves) if std::io::stdout().is_terminal() => format!("{line}\n{waves}\n"),
                _ => line.clone(),
            },
            Some(output) => document(&set, self.history.as_deref(), output)?,
        };
        self.line = Some(line);
        self.set = Some(set);
        if self.printed.as_ref() != Some(&printed) {
            if self.output == Some(Output::Yaml) && self.printed.is_some() {
                print_line("---")?;
            }
            print_line(&printed)?;
            self.printed = Some(printed);
        }
        Ok(progress)
    }

    /// Prints the final tables for `-o wide`.
    fn close(&self) -> Result<(), CommandError> {
        match &self.set {
            Some(set) if self.output == Some(Output::Wide) => {
                print_line(placements(set))?;
                set.status
                    .as_ref()
                    .and_then(waves::draw)
                    .map_or(Ok(()), print_line)
            }
            _ => Ok(()),
        }
    }
}

fn document(
    set: &ManifestWorkReplicaSet,
    history: Option<&[Value]>,
    output: Output,
) -> Result<String, CommandError> {
    let status = set.status.clone().unwrap_or_default();
    let meta = &set.metadata;
    let document = Document {
        namespace: meta.namespace.as_deref().unwrap_or_default(),
        name: meta.name.as_deref().unwrap_or_default(),
        generation: meta.generation.unwrap_or_default(),
        progress: Progress::from_set(set).as_str(),
        message: &status.message,
        release: Releases::read(meta.annotations.as_ref()).map(|it| it.current.number),
        releases: &status.releases,
        waits_for: status.waits_for.as_ref(),
        failure: failure_of(set),
        blockers: status.blockers.as_deref().filter(|it| !it.is_empty()),
        summary: status.summary,
        placements: &status.placements_summary,
        rollout: status.rollout.as_ref(),
        history,
    };
    output::document(&document, "the status", output)
}

fn placements(set: &ManifestWorkReplicaSet) -> String {
    let placements = set
        .status
        .iter()
        .flat_map(|status| &status.placements_summary);
    table(
        [
            "PLACEMENT",
            "DECIDED",
            "UPDATED",
            "AVAILABLE",
            "PROGRESSING",
            "DEGRADED",
        ],
        placements.map(|placement| {
            let counts = &placement.summary;
            [
                placement.name.clone(),
                counts.desired_total.to_string(),
                counts.updated.to_string(),
                counts.available.to_string(),
                counts.progressing.to_string(),
                counts.degraded.to_string(),
            ]
        }),
    )
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::process::ExitCode;

    use super::*;
    use muster_ctl::error::finish;
    use muster_ctl::exit::INCOMPLETE;

    fn set() -> ManifestWorkReplicaSet {
        let summary = json!({"total": 3, "desiredTotal": 4, "updated": 3, "available": 2,
            "progressing": 1, "degraded": 0, "applied": 3});
        serde_json::from_value(json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet",
            "metadata": {"namespace": "default", "name": "web", "generation": 2},
            "spec": {"placementRefs": [{"name": "all"}]},
            "status": {"message": "so and so", "summary": summary,
                "placementSummary": [{"name": "all", "summary": summary}]}}))
        .unwrap()
    }

    #[test]
    fn a_closed_pipe_does_not_claim_success() {
        for (progress, watch, code) in [
            (Progress::Unseen, true, INCOMPLETE),
            (Progress::UnderWay, true, INCOMPLETE),
            (Progress::UnderWay, false, 0),
            (Progress::Failed, false, INCOMPLETE),
            (Progress::Ready, true, 0),
        ] {
            let closed = CommandError::Print(ErrorKind::BrokenPipe.into());
            let exit = finish(Err(keep_verdict(closed, progress, watch)));
            assert_eq!(exit, ExitCode::from(code), "{progress:?}, watch: {watch}");
        }
    }

    #[test]
    fn placements_are_a_table() {
        let table = placements(&set());
        let lines: Vec<Vec<&str>> = table
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!(
            lines,
            [
                [
                    "PLACEMENT",
                    "DECIDED",
                    "UPDATED",
                    "AVAILABLE",
                    "PROGRESSING",
                    "DEGRADED"
                ],
                ["all", "4", "3", "2", "1", "0"]
            ]
        );
    }

    #[test]
    fn json_and_yaml_have_the_same_content() {
        let json: Value =
            serde_json::from_str(&document(&set(), None, Output::Json).unwrap()).unwrap();
        assert_eq!(json["progress"], "Unseen");
        assert_eq!(json["summary"]["desiredTotal"], 4);
        assert_eq!(json["placements"][0]["name"], "all");
        let yaml = document(&set(), None, Output::Yaml).unwrap();
        assert_eq!(serde_saphyr::from_str::<Value>(&yaml).unwrap(), json);
    }
}
