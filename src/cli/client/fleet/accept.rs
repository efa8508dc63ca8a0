//! `muster accept`: lets a cluster into the fleet.

use std::process::ExitCode;

use clap::Args;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use muster_api::cluster::ManagedCluster;
use muster_membership::approve;
use muster_membership::roster::pending_requests;
use muster_registration::cluster::was_accepted;
use muster_registration::request::AgentRequest;
use serde_json::json;

use super::cluster::get_cluster;
use crate::cli::client::completion;
use crate::daemon;
use muster_ctl::access::HubArgs;
use muster_ctl::error::{CommandError, failed_to, finish};
use muster_ctl::names::{cluster_name, request_name};
use muster_ctl::output::print_line;
use muster_ctl::print;

#[derive(Debug, Args)]
pub(in crate::cli) struct AcceptArgs {
    /// Name of the cluster.
    #[arg(value_parser = cluster_name, add = completion::clusters())]
    cluster: String,
    /// The request to approve, as the agent prints it. Required if several agents ask for this name,
    /// or if the name is taken.
    #[arg(long, value_name = "NAME", value_parser = request_name)]
    request: Option<String>,
    #[command(flatten)]
    hub: HubArgs,
}

impl AcceptArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(daemon::block_on(Box::pin(self.accept())))
    }

    async fn accept(self) -> Result<(), CommandError> {
        let (client, name) = (self.hub.client().await?, &self.cluster);
        let cluster = get_cluster(&client, name).await?;
        let mut pending = pending_requests(&client)
            .await
            .map_err(failed_to("list CertificateSigningRequests"))?;
        pending.retain(|request| request.cluster == *name);
        let request = choose(&cluster, &pending, self.request.as_deref())?;
        let patch = json!({"metadata": {"uid": cluster.uid()}, "spec": {"hubAcceptsClient": true}});
        let clusters: Api<ManagedCluster> = Api::all(client.clone());
        let patched = clusters
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        patched.map_err(failed_to("accept the cluster"))?;
        let labels = cluster
            .labels()
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        let labels = labels.collect::<Vec<_>>().join(", ");
        if !labels.is_empty() {
            print::note(format_args!(
                "placements select cluster {name} by these labels: {labels}"
            ));
        }
        let Some(request) = request else {
            return print_line(format_args!(
                "cluster {name} accepted; no request was approved"
            ));
        };
        if !approve(&client, request, "MusterAccept")
            .await
            .map_err(failed_to("approve the request"))?
        {
            return Err(CommandError::Refused(format!(
                "request {} has changed; try again",
                request.name
            )));
        }
        print_line(format_args!(
            "cluster {name} accepted; approved request {} by {}",
            request.name, request.requester
        ))
    }
}

/// Returns the request to approve. Any holder of a token can ask for any name, so it never guesses.
fn choose<'a>(
    cluster: &ManagedCluster,
    pending: &'a [AgentRequest],
    named: Option<&str>,
) -> Result<Option<&'a AgentRequest>, CommandError> {
    let name = cluster.name_any();
    let problem = match (named, pending) {
        _ if cluster.metadata.deletion_timestamp.is_some() => {
            return Err(CommandError::Refused(format!(
                "cluster {name} is being deleted"
            )));
        }
        (Some(named), _) => {
            let missing =
                || CommandError::NotFound(format!("pending request {named} of cluster {name}"));
            return pending
                .iter()
                .find(|request| request.name == named)
                .map(Some)
                .ok_or_else(missing);
        }
        (None, []) => return Ok(None),
        // A denied cluster gets its rights back, and a stranger's request stays pending.
        (None, _) if was_accepted(cluster) && !cluster.spec.hub_accepts_client => return Ok(None),
        (None, _) if was_accepted(cluster) => "is already accepted, and an agent asks for its name",
        (None, [request]) => return Ok(Some(request)),
        (None, _) => "has requests from several agents",
    };
    let line = |it: &AgentRequest| format!("\n  {} by {} at {}", it.name, it.requester, it.created);
    let lines: String = pending.iter().map(line).collect();
    Err(CommandError::Refused(format!(
        "cluster {name} {problem}; pass the one that your agent prints with --request:{lines}"
    )))
}
