//! `muster team`: gives a team a namespace on the hub.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Client, ResourceExt};
use muster_fleet::teams::{Executor, Team};
use serde_json::Value;

use crate::runtime::{self, crds, policies};
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::names::{cluster_set_name, executor_name, team_name};
use muster_ctl::output::{Format, print_line, print_objects};

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum TeamCommand {
    /// Write a team's namespace, role, bindings and executor. It can be repeated.
    Create(CreateArgs),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct CreateArgs {
    /// Name of the team's namespace, on the hub and on its clusters.
    #[arg(value_parser = team_name)]
    name: String,
    /// Let it use the clusters of this ManagedClusterSet (repeatable).
    #[arg(long = "cluster-set", value_name = "SET", required = true, value_parser = cluster_set_name)]
    cluster_sets: Vec<String>,
    /// Make this group a member (repeatable). Without members, the group team:NAME is one.
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Make this user a member (repeatable).
    #[arg(long = "user", value_name = "USER")]
    users: Vec<String>,
    /// Run its works as this service account of the clusters, instead of creating one.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = executor_name)]
    executor: Option<String>,
    /// Run its works with the rights of the agents, as administrators need.
    #[arg(long, conflicts_with = "executor")]
    no_executor: bool,
    /// Print the objects instead. Needs no hub.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    hub: HubArgs,
}

impl TeamCommand {
    pub(in crate::cli) fn run(self) -> ExitCode {
        let Self::Create(args) = self;
        finish(match args.output {
            Some(format) => print_objects(args.objects(), format),
            None => runtime::block_on(Box::pin(args.create())),
        })
    }
}

impl CreateArgs {
    fn objects(&self) -> Vec<Value> {
        let groups = self.groups.iter().map(|name| ("Group", name.clone()));
        let users = self.users.iter().map(|name| ("User", name.clone()));
        let mut members: Vec<_> = groups.chain(users).collect();
        if members.is_empty() {
            members.push(("Group", format!("team:{}", self.name)));
        }
        let team = Team {
            name: &self.name,
            cluster_sets: &self.cluster_sets,
            members,
            executor: match &self.executor {
                Some(label) => Executor::Existing(label.clone()),
                None if self.no_executor => Executor::None,
                None => Executor::Own,
            },
        };
        team.objects()
    }

    async fn create(&self) -> Result<(), CommandError> {
        let client = self.hub.client().await?;
        if !policies::is_embedded(&client)
            .await
            .map_err(failed_to("reach the hub"))?
        {
            prepare(&client).await?;
        }
        let params = PatchParams::apply("muster-team").force();
        for object in self.objects() {
            let object: DynamicObject =
                serde_json::from_value(object).map_err(CommandError::usage)?;
            let kind = object.types.as_ref().map_or("", |it| &it.kind);
            let path = [object.namespace(), Some(object.name_any())]
                .into_iter()
                .flatten();
            let what = format!("{kind} {}", path.collect::<Vec<_>>().join("/"));
            let api = policies::api_of(&client, &object);
            let written = api
                .patch(&object.name_any(), &params, &Patch::Apply(&object))
                .await;
            written.map_err(failed_to(format!("write {what}")))?;
            print_line(format_args!("{what} written"))?;
        }
        Ok(())
    }
}

/// Gives Kubernetes the kinds and the rules that the embedded hub has built in.
async fn prepare(client: &Client) -> Result<(), CommandError> {
    let installed = crds::create_missing(client, &muster_api::crds::cluster_sets()).await;
    installed.map_err(|error| {
        CommandError::Refused(format!(
            "failed to install the CRDs of cluster sets: {error}"
        ))
    })?;
    let yaml = include_str!("../../../../deploy/policies/hub.yaml");
    let installed = policies::create_missing(client, yaml).await;
    installed.map_err(failed_to("install deploy/policies/hub.yaml"))
}
