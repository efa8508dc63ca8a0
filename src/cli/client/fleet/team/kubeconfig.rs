//! `muster team kubeconfig`.
//!
//! A member is a service account, because every hub issues its tokens, and can revoke them.

use std::time::Duration;

use clap::Args;
use k8s_openapi::api::rbac::v1::Role;
use kube::api::PostParams;
use kube::core::Request;
use kube::{Api, Client};
use muster_ctl::access::HubArgs;
use muster_ctl::error::{AccessError, CommandError, failed_to};
use muster_ctl::names::{member_name, team_name};
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::print;
use muster_ctl::value_parsers::{duration, https_url};
use muster_fleet::teams::{EXECUTORS_NAMESPACE, MEMBER_ROLE, member_account, member_objects};
use serde_json::{Value, json};

use super::write::write;
use crate::cli::client::kubeconfig::for_user;

/// Kubernetes issues no shorter token.
const MIN_TTL: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(in crate::cli) struct KubeconfigArgs {
    /// Name of the team.
    #[arg(value_parser = team_name)]
    team: String,
    /// Name of the member, such as ann or ci.
    #[arg(value_parser = member_name)]
    member: String,
    /// How long the kubeconfig is valid. The hub may shorten that.
    #[arg(long, default_value = "720h", value_parser = duration, value_name = "DURATION")]
    ttl: Duration,
    /// The hub's URL as the member reaches it. Defaults to the first of hub.names, then the kubeconfig's.
    #[arg(long, value_name = "URL", value_parser = https_url)]
    server: Option<String>,
    #[command(flatten)]
    hub: HubArgs,
}

impl KubeconfigArgs {
    pub(super) async fn print(&self) -> Result<(), CommandError> {
        if self.ttl < MIN_TTL {
            return Err(CommandError::usage("--ttl: it is less than 10m"));
        }
        let (team, config) = (&self.team, self.hub.client_config().await?);
        let mut kubeconfig = for_user(
            &config,
            self.hub.settings()?.as_ref(),
            self.server.as_deref(),
        );
        let client = muster_kubeclient::client(config).map_err(AccessError::from)?;
        let role = Api::<Role>::namespaced(client.clone(), team)
            .get_metadata_opt(MEMBER_ROLE)
            .await;
        role.map_err(failed_to(format!("read team {team}")))?
            .ok_or_else(|| CommandError::NotFound(format!("team {team}")))?;
        for object in member_objects(team, &self.member) {
            Box::pin(write(&client, object)).await?;
        }
        let account = member_account(team, &self.member);
        let issued = Box::pin(self.issue(&client, &account)).await;
        let issued = issued.map_err(failed_to("create a token"))?;
        let field = |name: &str| issued["status"][name].as_str().unwrap_or_default();
        kubeconfig["users"] = json!([{"name": account, "user": {"token": field("token")}}]);
        kubeconfig["current-context"] = json!(team);
        kubeconfig["contexts"] = json!([{"name": team, "context": {"cluster": "hub", "user": account, "namespace": team}}]);
        print::note(format_args!(
            "it is valid until {}; to revoke it, run: kubectl -n {EXECUTORS_NAMESPACE} delete serviceaccount {account}",
            field("expirationTimestamp")
        ));
        print_line(document(&kubeconfig, "the kubeconfig", Output::Yaml)?)
    }

    async fn issue(&self, client: &Client, account: &str) -> kube::Result<Value> {
        let path =
            format!("/api/v1/namespaces/{EXECUTORS_NAMESPACE}/serviceaccounts/{account}/token");
        let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"expirationSeconds": self.ttl.as_secs()}});
        let request =
            Request::new(path).create(&PostParams::default(), body.to_string().into_bytes());
        client
            .request(request.map_err(kube::Error::BuildRequest)?)
            .await
    }
}
