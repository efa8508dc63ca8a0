//! The command-line interface.

mod access;
mod agent;
mod check;
mod commands;
mod completion;
mod config_args;
mod diff;
mod error;
mod explain;
mod fleet;
mod get;
#[cfg(feature = "broker")]
mod hash_password;
mod init;
mod manual;
mod names;
mod ocm_flags;
mod output;
mod pagination;
mod rollout;
mod set;
mod status;
mod store;
mod table;
mod value_parsers;
mod wrap;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::CompleteEnv;

use crate::exit::{USAGE_ERROR, fail};
use crate::features::{ENABLED, Feature, MissingFeature};
use crate::reference;
use crate::runtime::Roles;
use store::StoreCommand;
use value_parsers::duration;

pub use agent::AgentArgs;
pub use commands::CrdSet;
pub use config_args::ConfigArgs;

/// Branching on a constant leaves the client commands out of the binary, while their arguments
/// still parse.
const HAS_CLIENT: bool = cfg!(feature = "client");

/// Delivers Kubernetes manifests to many clusters and musters their live status back.
#[derive(Debug, Parser)]
#[command(name = "muster", version, about, arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a hub and the agents of the configured clusters in one process.
    Run(ConfigArgs),
    /// Run a hub.
    Hub(ConfigArgs),
    /// Run agents that connect to a remote hub.
    Agent(AgentArgs),
    /// Run a demo rollout on simulated clusters (no Kubernetes required).
    Demo(DemoArgs),
    /// Write the settings, and a systemd unit or manifests, for a hub or an agent.
    Init(init::InitArgs),
    /// Manage the tokens with which clusters ask to join.
    #[command(subcommand)]
    Token(fleet::token::TokenCommand),
    /// Join a cluster to a hub, and run its agent.
    Join(fleet::join::JoinArgs),
    /// Accept a cluster that has asked to join.
    Accept(fleet::accept::AcceptArgs),
    /// List the clusters and their heartbeats.
    Clusters(fleet::clusters::ClustersArgs),
    /// Take a cluster out of the fleet, together with its works.
    Detach(fleet::detach::DetachArgs),
    /// Replace the CA of an embedded hub.
    #[command(subcommand)]
    Ca(fleet::ca::CaCommand),
    /// Check an installation; exit code 3 if something is wrong.
    Check(check::CheckArgs),
    /// Print the CustomResourceDefinitions as YAML.
    Crds {
        /// CRDs to print.
        #[arg(value_enum, default_value = "all")]
        set: CrdSet,
    },
    /// Print a kubeconfig for an embedded hub, which must have a data directory or be running.
    Kubeconfig {
        /// Print one that can only read the works of a hub with `works.store`.
        #[arg(long)]
        works: bool,
        #[command(flatten)]
        config: ConfigArgs,
    },
    /// Move a hub's objects between a file, PostgreSQL and Kubernetes.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Save the objects of a running hub to a file. Short for `store export`.
    Backup(store::ExportArgs),
    /// Load a backup into the store of a stopped hub. Short for `store import`.
    Restore(store::ImportArgs),
    /// Read a password from standard input and print its hash for the broker's users file.
    HashPassword,
    /// Show what a rollout would change in which cluster; exit code 1 if it would change something.
    #[command(subcommand)]
    Diff(diff::DiffCommand),
    /// Follow and steer the rollout of a ManifestWorkReplicaSet.
    #[command(subcommand)]
    Rollout(rollout::RolloutCommand),
    /// Explain what is blocking a set, work or rule, and for how long.
    #[command(subcommand)]
    Explain(explain::ExplainCommand),
    /// Show the status of sets, clusters and works; exit code 3 if something has failed.
    Status(status::StatusArgs),
    /// List objects of the hub.
    #[command(subcommand)]
    Get(get::GetCommand),
    /// Inspect the settings.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Generate shell completions.
    Completions {
        /// Shell to generate completions for.
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Print the man page, or write one page per command.
    Man {
        /// Write the pages to this existing directory.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Print a generated reference page.
    #[command(subcommand, hide = true)]
    Reference(Page),
}

impl Command {
    /// Fails if the command needs a feature that is not in `enabled`.
    fn check_features(&self, enabled: &[Feature]) -> Result<(), MissingFeature> {
        let (name, feature) = match self {
            Self::Run(_) => ("muster run", Feature::Hub),
            Self::Hub(_) => ("muster hub", Feature::Hub),
            Self::Restore(_) => ("muster restore", Feature::Hub),
            Self::Store(StoreCommand::Import(_)) => ("muster store import", Feature::Hub),
            Self::Demo(_) => ("muster demo", Feature::Demo),
            Self::HashPassword => ("muster hash-password", Feature::Broker),
            Self::Config(ConfigCommand::Check(args)) if args.command.roles().hub() => {
                ("muster config check --for run|hub", Feature::Hub)
            }
            Self::Agent(_) | Self::Join(_) | Self::Check(_) | Self::Config(_) => return Ok(()),
            _ => ("this command", Feature::Client),
        };
        feature.require(name, enabled)
    }
}

/// A generated reference page.
#[derive(Debug, Subcommand)]
enum Page {
    /// List all metrics and their labels.
    Metrics,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Validate the settings and print each value with its origin.
    Check(CheckArgs),
}

/// The command that `config check` validates for by default.
const DEFAULT_CHECK: &str = if cfg!(feature = "hub") {
    "run"
} else {
    "agent"
};

#[derive(Debug, Args)]
struct CheckArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Command to validate the settings for.
    #[arg(
        long = "for",
        value_enum,
        value_name = "COMMAND",
        default_value = DEFAULT_CHECK
    )]
    command: ServerCommand,
    /// Skip reading the files that the settings refer to (useful for another machine's settings).
    #[arg(long)]
    skip_files: bool,
}

/// The commands that start a server from the settings.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ServerCommand {
    Run,
    Hub,
    Agent,
}

impl ServerCommand {
    const fn roles(self) -> Roles {
        match self {
            Self::Run => Roles::HubAndAgents,
            Self::Hub => Roles::Hub,
            Self::Agent => Roles::Agents,
        }
    }
}

#[derive(Debug, Args)]
struct DemoArgs {
    /// Number of simulated clusters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    clusters: u16,
    /// YAML manifests to use instead of the sample. Must include a ManifestWorkReplicaSet.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Exit once all clusters are done; exit code 3 on timeout.
    #[arg(long)]
    once: bool,
    /// How long to wait with `--once`.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    /// How long a simulated replica takes to become ready.
    #[arg(long, default_value = "300ms", value_parser = duration)]
    pace: Duration,
    /// Make the last cluster fail: image-pull (default), never-ready, crash-after-N, flapping or
    /// node-lost.
    #[arg(long, value_name = "FAILURE", num_args = 0..=1, default_missing_value = "image-pull")]
    fail: Option<String>,
}

impl Cli {
    /// Parses the arguments of the process, and runs the command or completes the line.
    ///
    /// The program is a kubectl plugin under the name `kubectl-muster`, and that plugin's completer
    /// under the name `kubectl_complete-muster`.
    pub fn main() -> ExitCode {
        if HAS_CLIENT {
            let completer = CompleteEnv::with_factory(Self::command);
            completer.var(completion::VARIABLE).complete();
        }
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let command = match program.file_stem().and_then(|name| name.to_str()) {
            Some("kubectl_complete-muster") if HAS_CLIENT => {
                return completion::for_kubectl(Self::command());
            }
            Some("kubectl-muster") => Self::command().bin_name("kubectl muster"),
            _ => Self::command(),
        };
        Self::from_arg_matches(&command.get_matches()).map_or_else(|error| error.exit(), Self::run)
    }

    /// Runs the command.
    pub fn run(self) -> ExitCode {
        if let Err(error) = self.command.check_features(ENABLED) {
            return fail(USAGE_ERROR, &error);
        }
        match self.command {
            Command::Run(config) => commands::serve(&config.sources(), Roles::HubAndAgents),
            Command::Hub(config) => commands::serve(&config.sources(), Roles::Hub),
            Command::Agent(agent) => agent.run(),
            #[cfg(not(feature = "demo"))]
            Command::Demo(_) => unreachable!("demo is rejected above"),
            #[cfg(feature = "demo")]
            Command::Demo(demo) => crate::demo::run(crate::demo::DemoOptions {
                clusters: demo.clusters,
                file: demo.file,
                once: demo.once,
                timeout: demo.timeout,
                pace: demo.pace,
                fail: demo.fail,
            }),
            Command::Join(args) => args.run(),
            Command::Check(args) => args.run(),
            Command::Config(ConfigCommand::Check(args)) => {
                let (sources, roles) = (args.config.sources(), args.command.roles());
                commands::config_check(&sources, roles, !args.skip_files)
            }
            #[cfg(not(feature = "broker"))]
            Command::HashPassword => unreachable!("hash-password is rejected above"),
            #[cfg(feature = "broker")]
            Command::HashPassword => hash_password::run(),
            _ if !HAS_CLIENT => unreachable!("client commands are rejected above"),
            Command::Init(args) => args.run(),
            Command::Get(command) => command.run(),
            Command::Token(command) => command.run(),
            Command::Accept(args) => args.run(),
            Command::Clusters(args) => args.run(),
            Command::Detach(args) => args.run(),
            Command::Ca(command) => command.run(),
            Command::Backup(args) | Command::Store(StoreCommand::Export(args)) => args.run(),
            #[cfg(not(feature = "hub"))]
            Command::Restore(_) | Command::Store(StoreCommand::Import(_)) => {
                unreachable!("restore is rejected above")
            }
            #[cfg(feature = "hub")]
            Command::Restore(args) | Command::Store(StoreCommand::Import(args)) => args.run(),
            Command::Crds { set } => commands::crds(set),
            Command::Kubeconfig { works, config } => commands::kubeconfig(&config.sources(), works),
            Command::Diff(command) => command.run(),
            Command::Rollout(command) => command.run(),
            Command::Explain(command) => command.run(),
            Command::Status(args) => args.run(),
            Command::Completions { shell } => completion::script(shell),
            Command::Man { dir } => manual::man(Self::command(), dir.as_deref()),
            Command::Reference(Page::Metrics) => output::show(reference::metrics_page()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    fn command(line: &str) -> Command {
        Cli::try_parse_from(line.split(' ')).unwrap().command
    }

    #[test]
    fn a_command_that_needs_a_missing_feature_names_it() {
        for (line, feature, name) in [
            ("muster run", Feature::Hub, "hub"),
            ("muster hub", Feature::Hub, "hub"),
            ("muster config check --for run", Feature::Hub, "hub"),
            ("muster demo", Feature::Demo, "demo"),
            ("muster hash-password", Feature::Broker, "broker"),
        ] {
            assert_eq!(command(line).check_features(&[feature]), Ok(()));
            let error = command(line).check_features(&[Feature::Git]).unwrap_err();
            let error = error.to_string();
            assert!(error.starts_with(line), "{error}");
            assert!(error.contains(&format!("feature \"{name}\"")), "{error}");
        }
    }

    #[test]
    fn the_commands_of_an_agent_need_no_feature() {
        for line in [
            "muster agent",
            "muster join https://hub:6443 --token t",
            "muster check agent",
            "muster config check --for agent",
        ] {
            assert_eq!(command(line).check_features(&[]), Ok(()), "{line}");
        }
    }

    #[test]
    fn the_other_commands_need_the_client() {
        for line in ["muster crds", "muster status", "muster explain rule audit"] {
            assert_eq!(command(line).check_features(&[Feature::Client]), Ok(()));
            let error = command(line).check_features(&[]).unwrap_err();
            assert!(error.to_string().contains("feature \"client\""), "{error}");
        }
    }

    /// Also checks inline code, unless it lists alternatives.
    #[test]
    fn documented_commands_parse() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let documents = [
            "",
            "docs",
            "deploy",
            "deploy/charts/muster",
            "deploy/mosquitto",
        ]
        .iter()
        .flat_map(|folder| std::fs::read_dir(root.join(folder)).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"));
        let mut seen = 0;
        for document in documents {
            let text = std::fs::read_to_string(&document).unwrap();
            let text = text.replace("\\\n", " ");
            let typed = text
                .lines()
                .filter_map(|line| line.strip_prefix("    ").map(str::trim));
            let quoted = text.split('`').skip(1).step_by(2);
            let all = typed
                .filter(|line| line.starts_with("muster "))
                .chain(quoted.filter(|code| code.starts_with("muster ") && !code.contains('\n')));
            for command in all {
                let command = command.split("  #").next().unwrap();
                let command = command.split(['<', '>']).next().unwrap().trim();
                if command.contains(['[', '|', '…']) {
                    continue;
                }
                // Fill in placeholders.
                let words = command.split_whitespace().map(|word| match word {
                    "N" => "2".to_owned(),
                    "SHELL" => "bash".to_owned(),
                    word if word.starts_with('-') => word.to_owned(),
                    word => word.to_lowercase(),
                });
                seen += 1;
                if let Err(error) = Cli::try_parse_from(words)
                    && !matches!(
                        error.kind(),
                        clap::error::ErrorKind::DisplayHelp
                            | clap::error::ErrorKind::DisplayVersion
                            | clap::error::ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                            | clap::error::ErrorKind::MissingRequiredArgument
                    )
                {
                    panic!("{}: {command}: {error}", document.display());
                }
            }
        }
        assert!(seen > 15, "only {seen} commands were found");
    }
}
