//! `muster detach`: takes a cluster out of the fleet.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::{ABANDONED, PAUSED_ANNOTATION};
use muster_api::work::ManifestWork;
use muster_inspect::explain::agent_verdict;
use muster_registration::cluster::was_accepted;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::cluster::get_cluster;
use crate::runtime;
use muster_ctl::access::HubArgs;
use muster_ctl::commands::completion;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::names::cluster_name;
use muster_ctl::output::print_line;
use muster_ctl::value_parsers::duration;
use muster_kubeclient::list_each;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(in crate::cli) struct DetachArgs {
    /// Name of the cluster.
    #[arg(value_parser = cluster_name, add = completion::clusters())]
    cluster: String,
    /// Leave the objects of its works running in the cluster.
    #[arg(long)]
    orphan: bool,
    /// Cut the agent off at once, without letting it clean up. For a stolen key.
    #[arg(long)]
    revoke: bool,
    /// How long to wait for the works to go; exit code 3 after that. Without an agent, they go after
    /// hub.abandon_after.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    hub: HubArgs,
}

impl DetachArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(runtime::block_on(async {
            let (client, name) = (self.hub.client().await?, &self.cluster);
            let cluster = get_cluster(&client, name).await?;
            let Ok(detached) = timeout(self.timeout, Box::pin(self.detach(client, &cluster))).await
            else {
                let hint = if self.orphan {
                    "its agent must confirm --orphan; if the agent is gone, detach without it"
                } else {
                    "the hub removes them after hub.abandon_after"
                };
                return Err(CommandError::Incomplete(format!(
                    "cluster {name} still has works: {hint}"
                )));
            };
            detached.map_err(failed_to("detach the cluster"))?;
            print_line(format_args!("cluster {name} detached"))
        }))
    }

    async fn detach(&self, client: Client, cluster: &ManagedCluster) -> kube::Result<()> {
        let (name, params) = (&self.cluster, PatchParams::default());
        let clusters: Api<ManagedCluster> = Api::all(client.clone());
        // The namespace of a cluster that was never accepted is not its own.
        let works = was_accepted(cluster).then(|| Api::namespaced(client, name));
        // The pause keeps replica sets from restoring the works before the cluster is gone.
        let mut patch = json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}});
        if works.is_some() {
            patch["metadata"]["annotations"][ABANDONED] = json!("true");
        }
        clusters.patch(name, &params, &Patch::Merge(patch)).await?;
        if let Some(works) = works.as_ref().filter(|_| self.orphan) {
            let is_online = agent_verdict(cluster).is_ok();
            while self.delete_works(works, is_online).await?.0 > 0 {
                sleep(POLL_INTERVAL).await;
            }
        }
        clusters.delete(name, &DeleteParams::default()).await?;
        if self.revoke {
            let denial = Patch::Merge(json!({"spec": {"hubAcceptsClient": false}}));
            ignore_races(clusters.patch(name, &params, &denial).await)?;
        }
        // Until the cluster is gone, the hub deletes its works in the order of their priority.
        while clusters
            .get_opt(name)
            .await?
            .is_some_and(|found| found.uid() == cluster.uid())
        {
            sleep(POLL_INTERVAL).await;
        }
        while let Some(works) = &works
            && self.delete_works(works, false).await?.1 > 0
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Deletes all works. Returns how many were not terminating yet, and how many there were.
    async fn delete_works(
        &self,
        works: &Api<ManifestWork>,
        await_agent: bool,
    ) -> kube::Result<(usize, usize)> {
        let (mut live, mut total) = (Vec::new(), 0);
        list_each(works, &ListParams::default(), |work| {
            total += 1;
            live.extend(
                work.metadata
                    .deletion_timestamp
                    .is_none()
                    .then(|| work.name_any()),
            );
        })
        .await?;
        for name in &live {
            ignore_races(self.delete_work(works, name, await_agent).await)?;
        }
        Ok((live.len(), total))
    }

    async fn delete_work(
        &self,
        works: &Api<ManifestWork>,
        name: &str,
        await_agent: bool,
    ) -> kube::Result<()> {
        let mut preconditions = Preconditions::default();
        if self.orphan {
            let option = json!({"propagationPolicy": "Orphan", "selectivelyOrphans": Value::Null});
            let patch = Patch::Merge(json!({"spec": {"deleteOption": option}}));
            let work = works.patch(name, &PatchParams::default(), &patch).await?;
            // A deletion event has no spec, so the agent must have this one beforehand.
            let mut conditions = work.status.iter().flat_map(|status| &status.conditions);
            if await_agent
                && !conditions.any(|it| it.observed_generation == work.metadata.generation)
            {
                return Ok(());
            }
            preconditions.resource_version = work.resource_version();
        }
        works
            .delete(name, &DeleteParams::default().preconditions(preconditions))
            .await
            .map(drop)
    }
}

fn ignore_races<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(()),
        other => other.map(drop),
    }
}
