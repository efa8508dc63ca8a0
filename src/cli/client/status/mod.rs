//! `muster status`: the status of the fleet.

mod fleet_apis;
mod fleet_tables;
mod follow;
mod views;

use std::process::ExitCode;

use clap::Args;
use jiff::Timestamp;
use kube::api::{Api, ListParams};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::ClusterState;
use muster_inspect::explain::State;
use muster_inspect::fleet::FleetReport;

pub(super) use fleet_apis::add_owners;
use fleet_tables::Printer;
use muster_ctl::access::{Access, HubArgs, missing_namespace_error};
use muster_ctl::clock::hub_time;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::names::namespace;
use muster_ctl::output::Output;
use muster_ctl::{print, process};
use views::Views;

/// `muster status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Show only the sets in this namespace and their works.
    #[arg(short, long, value_name = "NAMESPACE", value_parser = namespace)]
    namespace: Option<String>,
    /// Show all namespaces (the default, for a user who may).
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Keep watching, and print the status again whenever it changes.
    #[arg(short, long)]
    watch: bool,
    /// List only the clusters in this state.
    #[arg(long, value_name = "STATE", value_parser = ["failed", "unknown", "paused", "waiting", "behind", "ok"], ignore_case = true)]
    state: Option<String>,
    /// Output format. wide adds the problem in each cluster.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
    #[command(flatten)]
    hub: HubArgs,
}

impl StatusArgs {
    /// Returns the namespace to show. A team's member may list only the sets of the team.
    async fn namespace<'a>(&'a self, access: &'a Access) -> Option<&'a str> {
        if self.namespace.is_some() || self.all_namespaces {
            return self.namespace.as_deref();
        }
        let sets = Api::<ManifestWorkReplicaSet>::all(access.client.clone());
        match sets.list_metadata(&ListParams::default().limit(1)).await {
            Err(kube::Error::Api(status)) if status.code == 403 => {
                print::note(format_args!(
                    "showing only namespace {}, because this user cannot list the sets of all namespaces",
                    access.namespace
                ));
                Some(&access.namespace)
            }
            _ => None,
        }
    }

    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        finish(process::block_on(async {
            let access = Access::of(&self.hub).await?;
            let namespace = self.namespace(&access).await;
            let mut printer = Printer::new(self.output, namespace.map(str::to_owned));
            printer.state.clone_from(&self.state);
            let client = access.client.clone();
            printer.lead = hub_time(&client).await.duration_since(Timestamp::now());
            if self.watch {
                return Box::pin(follow::follow(client, namespace, &mut printer)).await;
            }
            let (mut fleet, mut notes) = Box::pin(fleet_apis::read(&client, namespace)).await?;
            let mut views = Views::default();
            views.complete(&client, &mut fleet, &mut notes).await;
            let report = fleet.report(namespace);
            if let Some(namespace) = namespace
                && report.sets.is_empty()
                && let Some(error) = missing_namespace_error(&client, namespace).await
            {
                return Err(error);
            }
            let shown = printer.show(&report, &notes);
            // A closed pipe must not hide a failure.
            verdict(&report).and(shown)
        }))
    }
}

/// Returns an error if the report contains a failure.
fn verdict(report: &FleetReport) -> Result<(), CommandError> {
    if report.state != State::Failed {
        return Ok(());
    }
    let sets = report
        .sets
        .iter()
        .filter(|it| it.state == State::Failed)
        .count();
    let clusters = report
        .clusters
        .iter()
        .filter(|it| it.state == ClusterState::Failed)
        .count();
    let plural = |number: usize, what: &str| {
        let s = if number == 1 { "" } else { "s" };
        format!("{number} {what}{s}")
    };
    Err(CommandError::Incomplete(format!(
        "failures in {} and {}; run muster explain for details",
        plural(sets, "set"),
        plural(clusters, "cluster")
    )))
}
