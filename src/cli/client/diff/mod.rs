//! `muster diff`: what a set would change in each of its clusters.

mod blind;
mod dry_runs;
mod plan;
mod report;
mod selection;
mod sides;
mod successors;
mod survey;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use muster_fleet::application::Objects;
use muster_fleet::blueprint::template_id;
use muster_fleet::release::Failure;
use muster_work::preview::Preview;

use self::dry_runs::Scope;
pub(super) use self::plan::{Plan, decided, protects_data};
pub(super) use self::report::Report;
pub(super) use self::sides::parse;
pub(super) use self::survey::refuse_takeovers;
use super::completion;
use super::proposal::{self, FileArgs, Proposal, SetFlags};
use super::set::SetArgs;
use muster_ctl::error::CommandError;
use muster_ctl::exit::fail;
use muster_ctl::names::cluster_name;
use muster_ctl::output::{Format, document, print_line};
use muster_ctl::revisions::readable_history;
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_ctl::{print, process};

/// The exit codes of `kubectl diff`.
const DIFFERENT: u8 = 1;
const ERROR: u8 = 2;
/// How long other commands wait for dry runs.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a change waits for them, before it goes by the manifests.
const REMOVALS_TIMEOUT: Duration = Duration::from_secs(10);

/// `muster diff NAME` or `muster diff mwrs NAME`.
#[derive(Debug)]
pub struct DiffCommand {
    args: DiffArgs,
    /// With `mwrs`, the files must have the set. They are never taken for its manifests.
    names_kind: bool,
}

#[derive(Debug, Args)]
struct DiffArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    flags: SetFlags,
    /// Compare this cluster only (repeatable).
    #[arg(long = "cluster", value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    clusters: Vec<String>,
    /// How long to wait for the agents' dry runs. With 0, nothing is written and every diff is an estimate.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    /// Print each distinct diff with all its clusters, for scripts.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    set: SetArgs,
}

impl Args for DiffCommand {
    fn augment_args(command: Command) -> Command {
        let of_kind = DiffArgs::augment_args(Command::new("mwrs"))
            .alias("manifestworkreplicaset")
            .about("Compare a ManifestWorkReplicaSet, from a file or the hub, with its clusters");
        DiffArgs::augment_args(command)
            .subcommand(of_kind)
            .subcommand_negates_reqs(true)
            .args_conflicts_with_subcommands(true)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for DiffCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let of_kind = matches.subcommand().map(|(_, matches)| matches);
        Ok(Self {
            args: DiffArgs::from_arg_matches(of_kind.unwrap_or(matches))?,
            names_kind: of_kind.is_some(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Says so if the hub would not release these manifests, because they have failed.
async fn note_failure(target: &Target, objects: &Objects) {
    let stored = target.get().await.ok();
    let failure = stored.and_then(|it| Failure::read(it.metadata.annotations.as_ref()));
    let revision = target.revision(&objects.set).map(|it| template_id(&it));
    if failure
        .zip(revision.ok())
        .is_some_and(|(it, revision)| it.template == revision)
    {
        print::note(format_args!(
            "{target}: these manifests have failed or were aborted, so an apply changes no cluster; \
             the diff is that of muster rollout retry"
        ));
    }
}

impl DiffCommand {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        match process::block_on(Box::pin(self.diff())) {
            Ok(report) if report.has_errors() => ExitCode::from(ERROR),
            Ok(report) if report.has_changes() => ExitCode::from(DIFFERENT),
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => fail(ERROR, &error),
        }
    }

    async fn diff(&self) -> Result<Report, CommandError> {
        let target = self.args.set.open().await?;
        let is_previewer = Box::pin(blind::is_previewer(&target)).await;
        let objects = Box::pin(self.objects(&target, !is_previewer)).await?;
        note_failure(&target, &objects).await;
        let plan = if is_previewer {
            Box::pin(blind::plan(&target, &objects, &self.args.clusters)).await?
        } else {
            Plan::read(&target, &objects, &self.args.clusters).await?
        };
        print(&target, &plan, self.args.timeout, self.args.output).await
    }

    async fn objects(&self, target: &Target, reads_secrets: bool) -> Result<Objects, CommandError> {
        let DiffArgs { files, flags, .. } = &self.args;
        let (documents, namespace) = (files.read()?, &target.access.namespace);
        let objects = match proposal::find_set(&documents, namespace, &target.name) {
            Some(set) => proposal::of_set(set, &documents, namespace)?,
            None if documents.is_empty() => Objects {
                set: target.get().await?,
                placements: Vec::new(),
                parts: Vec::new(),
                secrets: Vec::new(),
            },
            None if self.names_kind => {
                let files = files.names();
                return Err(CommandError::Usage(format!(
                    "{files}: {target} is not in it"
                )));
            }
            None => {
                let proposal = Proposal::read(target, documents, flags, reads_secrets).await?;
                proposal.announce_brake();
                proposal.keys.refusals.iter().for_each(print::note);
                return Ok(proposal.objects);
            }
        };
        if *flags != SetFlags::default() {
            return Err(CommandError::usage(
                "the flags of muster apply need -f with manifests",
            ));
        }
        Ok(objects)
    }
}

/// A reader that stops early changes no exit code.
async fn print(
    target: &Target,
    plan: &Plan,
    timeout: Duration,
    format: Option<Format>,
) -> Result<Report, CommandError> {
    let report = Report::new(preview(target, plan, Scope::All, timeout).await?);
    let printed = match format {
        Some(format) => {
            let mut diff = report.as_json();
            if let Ok(set) = target.get().await {
                diff["history"] = Box::pin(readable_history(target, &set)).await.into();
            }
            print_line(document(&diff, "the diff", format.into())?)
        }
        None => print_line(&report),
    };
    if plan.is_protected && report.has_unprotected_data() {
        print::note("some agents cannot keep data, so this change needs a yes");
    } else if plan.is_protected && report.deletes_data() {
        print::note("data among these objects is deleted only after a yes, or with --yes");
    }
    match printed {
        Err(CommandError::Print(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(report),
        printed => printed.map(|()| report),
    }
}

/// Prints the diff for `--dry-run`, and fails if it has errors.
pub(super) async fn show(
    target: &Target,
    plan: &Plan,
    timeout: Option<Duration>,
) -> Result<(), CommandError> {
    let report = print(target, plan, timeout.unwrap_or(DEFAULT_TIMEOUT), None).await?;
    if report.has_errors() {
        return Err(target.refused("the dry run has errors"));
    }
    Ok(())
}

/// Returns what becomes of the objects that leave, for the clusters where they may be data.
pub(super) async fn removals(
    target: &Target,
    plan: &Plan,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    preview(target, plan, Scope::Data, REMOVALS_TIMEOUT).await
}

/// Returns what becomes of the Secrets, for the clusters that the set stays in.
pub(super) async fn keys(
    target: &Target,
    plan: &Plan,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    dry_runs::preview(target, plan, Scope::Keys, REMOVALS_TIMEOUT).await
}

async fn preview(
    target: &Target,
    plan: &Plan,
    scope: Scope,
    timeout: Duration,
) -> Result<BTreeMap<String, Preview>, CommandError> {
    let mut previews = dry_runs::preview(target, plan, scope, timeout).await?;
    Box::pin(successors::keep_wanted(target, &mut previews)).await;
    Ok(previews)
}
