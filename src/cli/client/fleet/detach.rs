//! `muster detach`: takes a cluster out of the fleet.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::{
    ABANDONED, MANIFEST_WORK_FINALIZER,
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL, PAUSED_ANNOTATION,
};
use muster_api::work::ManifestWork;
use muster_contract::annotations::REMOVAL_ANNOTATION;
use muster_contract::query::carrier::OTHER_WORKS;
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::names::cluster_name;
use muster_ctl::output::print_line;
use muster_ctl::print;
use muster_ctl::value_parsers::duration;
use muster_fleet::departures::AbandonReason;
use muster_kubeclient::list_each;
use muster_registration::cluster::was_accepted;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::get_cluster;
use crate::cli::client::confirm::{CANCELLED, Terminal, print_or_refuse};
use crate::cli::client::orphan::{GoneArgs, Orphaning, Unconfirmed};
use crate::cli::client::{completion, kept};
use crate::daemon;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The command says what it waits for after this long.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The value of the removal annotation.
const CAUSE: &str = "ClusterDetached";

type Works = Api<PartialObjectMeta<ManifestWork>>;

#[derive(Debug, Args)]
#[command(mut_arg("agent_gone", |it| it.requires("orphan")))]
pub(in crate::cli) struct DetachArgs {
    /// Name of the cluster.
    #[arg(value_parser = cluster_name, add = completion::clusters())]
    cluster: String,
    /// Leave the objects of its works running in the cluster.
    #[arg(long)]
    orphan: bool,
    #[command(flatten)]
    gone: GoneArgs,
    /// Cut the agent off at once, without letting it clean up. For a stolen key.
    #[arg(long)]
    revoke: bool,
    /// Remove its applications without asking.
    #[arg(short, long)]
    yes: bool,
    /// How long to wait for the works to go; exit code 3 after that. Without an agent, they go after
    /// hub.abandon_after.
    #[arg(long, default_value = "10m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    hub: HubArgs,
}

impl DetachArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(daemon::block_on(Box::pin(self.detach())))
    }

    async fn detach(self) -> Result<(), CommandError> {
        let (client, name) = (self.hub.client().await?, &self.cluster);
        let cluster = get_cluster(&client, name).await?;
        if !self.orphan && !self.revoke && was_accepted(&cluster) {
            Box::pin(self.confirm(&client)).await?;
        }
        // The pause keeps replica sets from restoring the works before the cluster is gone.
        let paused = self.annotate(&client, PAUSED_ANNOTATION).await;
        paused.map_err(failed_to("pause the cluster"))?;
        let mut unconfirmed = Unconfirmed::default();
        if self.orphan && was_accepted(&cluster) {
            let orphaning = Orphaning {
                client: &client,
                cluster: Some(name),
                labels: None,
                cause: CAUSE,
                gone: &self.gone,
                timeout: self.timeout,
            };
            let state = format!("cluster {name} is paused and not detached");
            unconfirmed = orphaning.run(state).await?;
        } else if was_accepted(&cluster) {
            let named = kept::name_what_stays(client.clone(), name).await;
            named.map_err(failed_to("list the works"))?;
        }
        let Ok(removed) = timeout(self.timeout, Box::pin(self.remove(client, &cluster))).await
        else {
            return Err(CommandError::Incomplete(format!(
                "cluster {name} still has works: the hub removes them after hub.abandon_after"
            )));
        };
        removed.map_err(failed_to("detach the cluster"))?;
        print_line(format_args!("cluster {name} detached{unconfirmed}"))
    }

    /// Lists the applications that would leave the cluster, and fails unless the user agrees.
    async fn confirm(&self, client: &Client) -> Result<(), CommandError> {
        let (name, mut all) = (&self.cluster, BTreeSet::new());
        let works: Works = Api::namespaced(client.clone(), name);
        let each = |work: PartialObjectMeta<ManifestWork>| {
            let set = work
                .labels()
                .get(SET_LABEL)
                .and_then(|it| it.split_once('.'));
            all.extend(is_live(&work).then(|| match set {
                Some((namespace, set)) => format!("\n  set {namespace}/{set}"),
                None => format!("\n  work {}", work.name_any()),
            }));
        };
        let listed = list_each(&works, &ListParams::default().labels(OTHER_WORKS), each).await;
        listed.map_err(failed_to("list the works"))?;
        if all.is_empty() {
            return Ok(());
        }
        let listed = format!(
            "these applications leave cluster {name}:{}",
            String::from_iter(all)
        );
        match Terminal::open(self.yes) {
            Some(terminal) => {
                let agrees = terminal.agrees_to(&listed, "Remove them?").await?;
                agrees
                    .then_some(())
                    .ok_or_else(|| CommandError::Refused(CANCELLED.to_owned()))
            }
            None if self.yes => print_or_refuse(listed),
            None => Err(CommandError::Refused(format!(
                "{listed}\nnothing was changed; add --yes to remove them, or --orphan to leave them running"
            ))),
        }
    }

    async fn annotate(&self, client: &Client, key: &str) -> kube::Result<()> {
        let clusters: Api<ManagedCluster> = Api::all(client.clone());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {key: "true"}}}));
        let params = PatchParams::default();
        clusters
            .patch(&self.cluster, &params, &patch)
            .await
            .map(drop)
    }

    /// Deletes the cluster and its works, and waits until they are gone.
    async fn remove(&self, client: Client, cluster: &ManagedCluster) -> kube::Result<()> {
        let (name, params) = (&self.cluster, PatchParams::default());
        let clusters: Api<ManagedCluster> = Api::all(client.clone());
        // The namespace of a cluster that was never accepted is not its own.
        let works = was_accepted(cluster).then(|| Api::namespaced(client.clone(), name));
        if let Some(works) = &works {
            ignore_races(self.annotate(&client, ABANDONED).await)?;
            self.order_removal(works).await?;
        }
        // A cluster that was deleted before goes with its last work.
        ignore_races(clusters.delete(name, &DeleteParams::default()).await)?;
        if self.revoke {
            let denial = Patch::Merge(json!({"spec": {"hubAcceptsClient": false}}));
            ignore_races(clusters.patch(name, &params, &denial).await)?;
        }
        let mut note_due = Some(Instant::now() + QUIET_TIME);
        loop {
            let found = clusters.get_opt(name).await?;
            let is_gone = found.is_none_or(|found| found.uid() != cluster.uid());
            let mut has_ended = is_gone;
            if let Some(works) = &works {
                let left = self.order_removal(works).await?;
                has_ended &= left.is_empty();
                if self.revoke {
                    for work in left.iter().filter(|it| !is_live(it)) {
                        release(works, work).await?;
                    }
                } else if !left.is_empty() && note_due.take_if(|it| *it < Instant::now()).is_some()
                {
                    print::note(format_args!(
                        "waiting for the agent of {name} to remove its works; if it is gone, the hub \
                         gives up after hub.abandon_after, and --revoke at once"
                    ));
                }
                // Until the cluster is gone, the hub deletes its works in the order of their priority.
                for work in left.iter().filter(|it| is_gone && is_live(it)) {
                    ignore_races(
                        works
                            .delete(&work.name_any(), &DeleteParams::default())
                            .await,
                    )?;
                }
            }
            if has_ended {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Lets the objects of protected works go with them, unless they are to stay. Returns all works.
    async fn order_removal(
        &self,
        works: &Works,
    ) -> kube::Result<Vec<PartialObjectMeta<ManifestWork>>> {
        let mut all = Vec::new();
        list_each(works, &ListParams::default(), |work| all.push(work)).await?;
        let patch = Patch::Merge(json!({"metadata": {"annotations": {REMOVAL_ANNOTATION: CAUSE}}}));
        for work in all.iter().filter(|it| !self.orphan && is_live(it)) {
            if !work.annotations().contains_key(REMOVAL_ANNOTATION) {
                let (name, params) = (work.name_any(), PatchParams::default());
                ignore_races(works.patch(&name, &params, &patch).await)?;
            }
        }
        Ok(all)
    }
}

/// Takes the next step to let a deleted work go without its agent, which can no longer confirm anything.
async fn release(works: &Works, work: &PartialObjectMeta<ManifestWork>) -> kube::Result<()> {
    let mut finalizers = work.finalizers().to_vec();
    finalizers.retain(|it| it != MANIFEST_WORK_FINALIZER);
    if finalizers.len() == work.finalizers().len() {
        return Ok(());
    }
    // The label tells the hub to send the deletion to no later agent. It takes a write of its own,
    // because watchers do not see the write that removes the last finalizer.
    let metadata = if AbandonReason::from_label(&work.metadata).is_some() {
        json!({"resourceVersion": work.resource_version(), "finalizers": finalizers})
    } else {
        json!({"labels": {ABANDONED: "true"}})
    };
    let patch = Patch::Merge(json!({"metadata": metadata}));
    ignore_races(
        works
            .patch(&work.name_any(), &PatchParams::default(), &patch)
            .await,
    )
}

const fn is_live(work: &PartialObjectMeta<ManifestWork>) -> bool {
    work.metadata.deletion_timestamp.is_none()
}

fn ignore_races<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(()),
        other => other.map(drop),
    }
}
