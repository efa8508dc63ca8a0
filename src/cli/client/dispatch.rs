//! The list of the commands of the `client` feature.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Command, Subcommand};

use muster_ctl::output;

use super::crds::CrdSet;
use super::store::StoreCommand;
use super::{
    apply, completion, crds, delete, diff, explain, fleet, get, init, kept, kubeconfig, live,
    manual, rollout, status, store, tree, uninstall, upgrade,
};
use crate::features::Feature;
use crate::reference;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ClientCommand {
    /// Write the settings, and a systemd unit or manifests, for a hub or an agent.
    Init(init::InitArgs),
    /// Manage the tokens with which clusters ask to join.
    #[command(subcommand)]
    Token(fleet::token::TokenCommand),
    /// Accept a cluster that has asked to join.
    Accept(fleet::accept::AcceptArgs),
    /// List the clusters and their heartbeats.
    Clusters(fleet::clusters::ClustersArgs),
    /// Take a cluster out of the fleet, together with its works.
    Detach(fleet::detach::DetachArgs),
    /// Upgrade the fleet's agents.
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Remove an agent or a hub from Kubernetes. Workloads keep running.
    Uninstall(uninstall::UninstallArgs),
    /// Give a team a namespace, some clusters, and its own rights on them.
    #[command(subcommand)]
    Team(fleet::team::TeamCommand),
    /// Replace the CA of an embedded hub.
    #[command(subcommand)]
    Ca(fleet::ca::CaCommand),
    /// Print the CustomResourceDefinitions as YAML.
    Crds {
        /// CRDs to print.
        #[arg(value_enum, default_value = "all")]
        set: CrdSet,
    },
    /// Print a kubeconfig for an embedded hub, which must have a data directory or be running.
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Move a hub's objects between a file, PostgreSQL and Kubernetes.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Save the objects of a running hub to a file. Short for `store export`.
    Backup(store::ExportArgs),
    /// Load a backup into the store of a hub. Short for `store import`.
    Restore(store::ImportArgs),
    /// Create or update a ManifestWorkReplicaSet from rendered manifests, or the sets of a tree of folders.
    Apply(Box<apply::ApplyArgs>),
    /// Show what a rollout would change in which cluster; exit code 1 if it would change something.
    Diff(Box<diff::DiffCommand>),
    /// Delete a ManifestWorkReplicaSet, and its objects on the clusters.
    Delete(delete::DeleteArgs),
    /// List the data that sets have left on their clusters; exit code 3 if a cluster is missing.
    Kept(Box<kept::KeptArgs>),
    /// Follow and steer the rollout of a ManifestWorkReplicaSet.
    #[command(subcommand)]
    Rollout(rollout::RolloutCommand),
    /// Explain what is blocking a set, work or rule, and for how long.
    #[command(subcommand)]
    Explain(explain::ExplainCommand),
    /// Show the status of sets, clusters and works; exit code 3 if something has failed.
    Status(status::StatusArgs),
    /// List objects in the clusters, or the hub's works; exit code 3 if a cluster is missing.
    Get(Box<get::GetArgs>),
    /// List the Events in the clusters.
    Events(Box<live::EventsArgs>),
    /// Print the log of a pod in a cluster.
    Logs(Box<live::LogsArgs>),
    /// Print the JSON schema of muster.yaml, for editors.
    Schema,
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

/// A generated reference page.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Page {
    /// List all metrics and their labels.
    Metrics,
}

impl ClientCommand {
    /// Returns what an error calls this command, and the feature that it needs.
    pub(in crate::cli) const fn required_feature(&self) -> (&'static str, Feature) {
        match self {
            Self::Restore(_) => ("muster restore", Feature::Hub),
            Self::Store(StoreCommand::Confirm(_)) => ("muster store confirm", Feature::Hub),
            Self::Store(StoreCommand::Import(_)) => ("muster store import", Feature::Hub),
            _ => ("this command", Feature::Client),
        }
    }

    /// Runs the command, whose [feature](Self::required_feature) the build must have. `program`
    /// describes the whole command line, for the man pages.
    pub(in crate::cli) fn run(self, program: fn() -> Command) -> ExitCode {
        muster_ctl::progress::enable();
        match self {
            Self::Init(args) => args.run(),
            Self::Get(args) => args.run(),
            Self::Events(args) => args.run(),
            Self::Logs(args) => args.run(),
            Self::Token(command) => command.run(),
            Self::Accept(args) => args.run(),
            Self::Clusters(args) => args.run(),
            Self::Detach(args) => args.run(),
            Self::Upgrade(command) => command.run(),
            Self::Uninstall(args) => args.run(),
            Self::Team(command) => command.run(),
            Self::Store(StoreCommand::NewEpoch(args)) => args.run(),
            Self::Ca(command) => command.run(),
            Self::Backup(args) | Self::Store(StoreCommand::Export(args)) => args.run(),
            #[cfg(not(feature = "hub"))]
            Self::Restore(_) | Self::Store(StoreCommand::Import(_) | StoreCommand::Confirm(_)) => {
                unreachable!("this build lacks the required feature")
            }
            #[cfg(feature = "hub")]
            Self::Restore(args) | Self::Store(StoreCommand::Import(args)) => args.run(),
            #[cfg(feature = "hub")]
            Self::Store(StoreCommand::Confirm(args)) => args.run(),
            Self::Crds { set } => crds::print(set),
            Self::Kubeconfig(args) => args.run(),
            Self::Apply(args) => args.run(),
            Self::Delete(args) => args.run(),
            Self::Kept(args) => args.run(),
            Self::Diff(command) => command.run(),
            Self::Rollout(command) => command.run(),
            Self::Explain(command) => command.run(),
            Self::Status(args) => args.run(),
            Self::Schema => output::show(format!("{:#}\n", tree::schema())),
            Self::Completions { shell } => completion::script(shell),
            Self::Man { dir } => manual::man(program(), dir.as_deref()),
            Self::Reference(Page::Metrics) => output::show(reference::metrics_page()),
        }
    }
}
