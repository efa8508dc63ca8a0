//! The command-line interface.

mod agent;
mod check;
#[cfg(feature = "client")]
pub mod client;
mod commands;
#[cfg(feature = "broker")]
mod hash_password;
mod join;
#[cfg(any(test, not(feature = "client")))]
mod no_client;
mod ocm_flags;
mod ocm_warnings;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use crate::daemon::Roles;
use crate::features::{ENABLED, Feature, MissingFeature};
#[cfg(feature = "client")]
use client::dispatch::ClientCommand;
use muster_ctl::exit::{USAGE_ERROR, fail};
use muster_ctl::value_parsers::duration;
#[cfg(not(feature = "client"))]
use no_client::ClientCommand;

pub use agent::AgentArgs;
pub use muster_ctl::config_args::ConfigArgs;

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
    /// Join a cluster to a hub, and run its agent.
    Join(Box<join::JoinArgs>),
    /// Check an installation; exit code 3 if something is wrong.
    Check(check::CheckArgs),
    #[command(flatten)]
    Client(ClientCommand),
    /// Read a password from standard input and print its hash for the broker's users file.
    HashPassword,
    /// Inspect the settings.
    #[command(subcommand)]
    Config(ConfigCommand),
}

impl Command {
    /// Fails if the command needs a feature that is not in `enabled`.
    fn check_features(&self, enabled: &[Feature]) -> Result<(), MissingFeature> {
        let (name, feature) = match self {
            Self::Run(_) => ("muster run", Feature::Hub),
            Self::Hub(_) => ("muster hub", Feature::Hub),
            Self::Demo(_) => ("muster demo", Feature::Demo),
            Self::HashPassword => ("muster hash-password", Feature::Broker),
            Self::Config(ConfigCommand::Check(args)) if args.command.roles().hub() => {
                ("muster config check --for run|hub", Feature::Hub)
            }
            Self::Agent(_) | Self::Join(_) | Self::Check(_) | Self::Config(_) => return Ok(()),
            Self::Client(command) => command.required_feature(),
        };
        feature.require(name, enabled)
    }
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
    /// Exit once all clusters are done; exit code 3 on a failure or timeout.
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
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let program = program.file_stem().unwrap_or_default();
        #[cfg(feature = "client")]
        if let Some(code) = client::completion::complete(program, Self::command) {
            return code;
        }
        let mut command = Self::command();
        if program == "kubectl-muster" {
            command = command.bin_name("kubectl muster");
        }
        Self::from_arg_matches(&command.get_matches()).map_or_else(|error| error.exit(), Self::run)
    }

    /// Runs the command.
    pub fn run(self) -> ExitCode {
        muster_settings::machine::raise_open_file_limit();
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
            Command::Client(command) => command.run(Self::command),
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

    #[test]
    fn a_build_without_the_client_recognizes_exactly_its_commands() {
        let parse = |words: &[&str]| {
            let command = no_client::ClientCommand::augment_subcommands(clap::Command::new("m"));
            let matches = command.no_binary_name(true).try_get_matches_from(words)?;
            no_client::ClientCommand::from_arg_matches(&matches)
        };
        for command in Cli::command().get_subcommands() {
            let name = command.get_name();
            for words in [
                &[name][..],
                &[name, "--help"],
                &[name, "mwrs", "-n", "shop"],
            ] {
                let parsed = parse(words).ok();
                let found =
                    parsed.map(|command| (command.required_feature().1, command.run(Cli::command)));
                let expected = (Feature::Client, ExitCode::from(USAGE_ERROR));
                assert_eq!(
                    found,
                    ClientCommand::has_subcommand(name).then_some(expected),
                    "{words:?}"
                );
            }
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
                    // The parser would read this file.
                    "overrides.yaml" => String::new(),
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
