//! `muster diff`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use muster_ctl::error::CommandError;
use muster_ctl::exit::fail;
use muster_ctl::names::cluster_name;
use muster_ctl::output::Format;
use muster_ctl::process;
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_fleet::application::Objects;

use super::review::{Outcome, Review, Scrutiny};
use super::tree::TreeReview;
use crate::cli::client::completion;
use crate::cli::client::confirm::Terminal;
use crate::cli::client::proposal::{self, FileArgs, SetFlags};
use crate::cli::client::set::SetsArgs;
use crate::cli::client::tree::Tree;

/// The exit codes of `kubectl diff`.
const DIFFERENT: u8 = 1;
const ERROR: u8 = 2;

/// `muster diff`, `muster diff NAME` or `muster diff mwrs NAME`.
#[derive(Debug)]
pub struct DiffCommand {
    args: DiffArgs,
    /// With `mwrs`, the files must have the set. They are never taken for its manifests.
    names_kind: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("name", |it| it.required_unless_present("files")))]
struct DiffArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    flags: SetFlags,
    /// For a tree, also show the sets that `muster apply --prune` would delete.
    #[arg(long, conflicts_with = "name")]
    prune: bool,
    /// Show what `muster apply --yes` would do. Otherwise the diff of a script keeps the data.
    #[arg(short, long)]
    yes: bool,
    /// Compare this cluster only (repeatable).
    #[arg(
        long = "cluster", value_name = "CLUSTER", value_parser = cluster_name, requires = "name",
        add = completion::clusters()
    )]
    clusters: Vec<String>,
    /// How long to wait for the agents' dry runs. With 0, nothing is written and every diff is an estimate.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    /// Print each distinct diff with all its clusters, and the rehearsal, for scripts.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    sets: SetsArgs,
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

impl DiffCommand {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        match process::block_on(Box::pin(self.diff())) {
            Ok(Outcome::Errors) => ExitCode::from(ERROR),
            Ok(Outcome::Changes) => ExitCode::from(DIFFERENT),
            Ok(Outcome::NoChanges) => ExitCode::SUCCESS,
            Err(error) => fail(ERROR, &error),
        }
    }

    async fn diff(&self) -> Result<Outcome, CommandError> {
        let args = &self.args;
        let scrutiny = Scrutiny {
            clusters: &args.clusters,
            ..Scrutiny::new(Some(args.timeout), Terminal::consent(args.yes))
        };
        let Some(name) = args.sets.name.clone() else {
            if self.names_kind {
                return Err(CommandError::usage(
                    "muster diff mwrs needs the name of the set",
                ));
            }
            let tree = Tree::read(&args.files, &args.flags)?;
            let access = args.sets.open().await?;
            let review = Box::pin(TreeReview::read(&tree, &access, args.prune, scrutiny)).await?;
            return Box::pin(review.print(args.output)).await;
        };
        let access = args.sets.open().await?;
        let target = Target { access, name };
        let review = Box::pin(self.review(&target, &scrutiny)).await?;
        review.print(&target, args.output).await
    }

    async fn review(
        &self,
        target: &Target,
        scrutiny: &Scrutiny<'_>,
    ) -> Result<Review, CommandError> {
        let DiffArgs { files, flags, .. } = &self.args;
        let (documents, namespace) = (files.read()?, &target.access.namespace);
        let objects = match proposal::find_set(&documents, namespace, &target.name) {
            Some(set) => proposal::of_set(set, &documents, namespace)?,
            None if documents.is_empty() => Objects::from(target.get().await?),
            None if self.names_kind => {
                let files = files.names();
                return Err(CommandError::Usage(format!(
                    "{files}: {target} is not in it"
                )));
            }
            None => {
                return Box::pin(Review::of_manifests(target, documents, flags, scrutiny)).await;
            }
        };
        if *flags != SetFlags::default() || self.args.yes {
            return Err(CommandError::usage(
                "the flags of muster apply need -f with manifests",
            ));
        }
        Box::pin(Review::of_set(target, &objects, scrutiny)).await
    }
}
