//! `muster get`: lists the works of the hub, or objects of the clusters.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, ListParams, TypeMeta};
use kube::{Api, Client, ResourceExt};
use muster_api::work::RawManifestWork;
use muster_apimachinery::age::age;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_contract::secrets::mask;
use muster_inspect::fleet::{Fleet, Id, WorkLine};
use serde_json::json;

use super::completion;
use super::live::ObjectsArgs;
use super::pagination::list_each;
use super::status::add_owners;
use muster_ctl::access::{HubArgs, missing_namespace_error};
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::names::{cluster_name, work_name};
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::table::{one_line, table};
use muster_ctl::works::{self, Detail};
use muster_ctl::{print, process};

const HEADER: [&str; 8] = [
    "CLUSTER",
    "NAME",
    "STATE",
    "APPLIED",
    "AVAILABLE",
    "SET",
    "AGE",
    "MESSAGE",
];

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    arg_required_else_help = true
)]
pub struct GetArgs {
    #[command(subcommand)]
    of_hub: Option<GetCommand>,
    #[command(flatten)]
    of_clusters: ObjectsArgs,
}

#[derive(Debug, Subcommand)]
enum GetCommand {
    /// List the ManifestWorks of all clusters, or of one.
    #[command(visible_alias = "work")]
    Works(WorksArgs),
}

#[derive(Debug, Args)]
struct WorksArgs {
    /// Show only the works with this name.
    #[arg(value_parser = work_name, add = completion::works())]
    name: Option<String>,
    /// Show only the works of this cluster.
    #[arg(long, value_name = "CLUSTER", value_parser = cluster_name, add = completion::clusters())]
    cluster: Option<String>,
    /// Show only the works that match this label selector.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Output format. wide adds each work's problem; json and yaml print the whole objects.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
    /// With json or yaml, print the values of Secrets instead of hiding them.
    #[arg(long)]
    show_secrets: bool,
    #[command(flatten)]
    hub: HubArgs,
}

impl GetArgs {
    pub fn run(self) -> ExitCode {
        match self.of_hub {
            Some(GetCommand::Works(args)) => finish(process::block_on(Box::pin(args.show()))),
            None => self.of_clusters.run(),
        }
    }
}

impl WorksArgs {
    async fn show(&self) -> Result<(), CommandError> {
        let client = self.hub.client().await?;
        if let Some(output @ (Output::Json | Output::Yaml)) = self.output {
            let resource = ApiResource::erase::<RawManifestWork>(&());
            let api = match &self.cluster {
                Some(cluster) => Api::namespaced_with(client.clone(), cluster, &resource),
                None => Api::all_with(client.clone(), &resource),
            };
            let types = TypeMeta::resource::<RawManifestWork>();
            let mut items = Vec::new();
            let complete = |mut work: DynamicObject| {
                work.types = Some(types.clone());
                work.metadata.managed_fields = None;
                items.push(work);
            };
            let listed = list_each(&api, &self.params(), complete).await;
            self.check(&client, listed, items.is_empty()).await?;
            let mut list = json!({"apiVersion": "v1", "kind": "List", "items": items});
            if !self.show_secrets && mask(&mut list) {
                print::note("the values of Secrets are hidden; --show-secrets prints them");
            }
            return print_line(document(&list, "the works", output)?);
        }
        let columns = HEADER.len() - usize::from(self.output.is_none());
        let (params, cluster) = (self.params(), self.cluster.as_deref());
        let (mut fleet, mut created) = (Fleet::default(), BTreeMap::new());
        let each = |work: RawManifestWork| {
            let id = (work.namespace().unwrap_or_default(), work.name_any());
            created.extend(work.creation_timestamp().map(|it| (id.clone(), it.0)));
            fleet.works.insert(id, WorkLine::read(&work));
        };
        let listed = works::list(&client, cluster, &params, Detail::Conditions, each).await;
        self.check(&client, listed, fleet.works.is_empty()).await?;
        if fleet.works.is_empty() {
            print::note("no works found");
            return Ok(());
        }
        for note in Box::pin(add_owners(&client, cluster, &mut fleet)).await? {
            print::note(note);
        }
        let rows = rows(&fleet, &created);
        let rows: Vec<_> = rows.iter().map(|it| it[..columns].to_vec()).collect();
        print_line(table(&HEADER[..columns], rows))
    }

    fn params(&self) -> ListParams {
        ListParams {
            field_selector: self
                .name
                .as_ref()
                .map(|name| format!("metadata.name={name}")),
            label_selector: Some(
                self.selector
                    .iter()
                    .filter(|it| !it.trim().is_empty())
                    .fold(OTHER_WORKS.to_owned(), |all, it| format!("{all},{it}")),
            ),
            ..ListParams::default()
        }
    }

    /// Fails if the list has, or if a work or cluster that was asked for by name does not exist.
    async fn check(
        &self,
        client: &Client,
        listed: kube::Result<()>,
        is_empty: bool,
    ) -> Result<(), CommandError> {
        listed.map_err(failed_to("list ManifestWorks"))?;
        if is_empty {
            if let Some(cluster) = &self.cluster
                && missing_namespace_error(client, cluster).await.is_some()
            {
                return Err(CommandError::NotFound(format!("cluster {cluster}")));
            }
            if let Some(name) = &self.name {
                return Err(CommandError::NotFound(format!("work {name}")));
            }
        }
        Ok(())
    }
}

/// Returns a row for each work of the fleet. `created` has the times of their creation.
fn rows(fleet: &Fleet, created: &BTreeMap<Id, Timestamp>) -> Vec<[String; 8]> {
    let (mut all, now) = (Vec::new(), Timestamp::now());
    for ((id, line), (state, message)) in fleet.works.iter().zip(fleet.work_states()) {
        let cells = [
            id.0.clone(),
            id.1.clone(),
            state.to_string(),
            line.applied.to_string(),
            line.available.to_string(),
            line.owner.clone(),
            created.get(id).map(|it| age(*it, now)).unwrap_or_default(),
            one_line(&message),
        ];
        all.push(cells.map(|it| if it.is_empty() { "-".to_owned() } else { it }));
    }
    all
}
