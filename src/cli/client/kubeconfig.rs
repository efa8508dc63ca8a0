//! `muster kubeconfig`.

use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kube::Config;
use serde_json::{Value, json};

use crate::cli::join::bootstrap;
use crate::daemon;
use crate::provider::Provider;
use muster_ctl::access::running_hub_kubeconfig;
use muster_ctl::config_args::ConfigArgs;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::exit::{FAILED, USAGE_ERROR, fail};
use muster_ctl::names::team_name;
use muster_ctl::output::{Output, document, print_line, show};
use muster_ctl::value_parsers::https_url;
use muster_settings::{HubApi, Settings, Store};

#[derive(Debug, Args)]
pub(in crate::cli) struct KubeconfigArgs {
    /// Print one that can only read the works of a hub with `works.store`.
    #[arg(long)]
    works: bool,
    /// Print one without a secret, whose users log in at your identity provider through kubelogin.
    #[arg(long, conflicts_with = "works")]
    login: bool,
    /// With --login, the hub's URL as those users reach it. Defaults to the first of hub.names.
    #[arg(long, value_name = "URL", value_parser = https_url, requires = "login")]
    server: Option<String>,
    /// With --login, the team whose namespace is the default.
    #[arg(long, value_name = "NAME", value_parser = team_name, requires = "login")]
    team: Option<String>,
    #[command(flatten)]
    config: ConfigArgs,
}

impl KubeconfigArgs {
    pub(super) fn run(self) -> ExitCode {
        match Settings::load(&self.config.sources()) {
            Ok(settings) if self.login => finish(self.print_login(&settings)),
            Ok(settings) => print(settings, self.works),
            Err(error) => fail(USAGE_ERROR, &error),
        }
    }

    fn print_login(&self, settings: &Settings) -> Result<(), CommandError> {
        let provider = Provider::of_people(settings.all_issuers());
        let provider = provider.ok_or_else(|| {
            CommandError::usage("--login needs an entry of [[issuers]] with a client_id")
        })?;
        let hub = &settings.hub;
        let config = match (hub.api, &hub.data_dir) {
            (HubApi::Kubeconfig, _) if hub.kubeconfig.is_none() && hub.context.is_none() => {
                daemon::block_on(muster_kubeclient::infer_config()).map_err(CommandError::usage)?
            }
            (HubApi::Kubeconfig, _) => {
                muster_kubeclient::read_config(hub.kubeconfig.as_deref(), hub.context.as_deref())
                    .map_err(CommandError::usage)?
            }
            (HubApi::Embedded, dir) => {
                let dir = dir
                    .as_ref()
                    .ok_or_else(|| CommandError::usage("--login needs hub.data_dir"))?;
                muster_kubeclient::read_config(Some(&daemon::kubeconfig_file(dir)), None)
                    .map_err(CommandError::usage)?
            }
        };
        let mut kubeconfig = for_user(&config, Some(settings), self.server.as_deref());
        kubeconfig["users"] = json!([{"name": "login", "user": {"exec": kubelogin(&provider)?}}]);
        kubeconfig["current-context"] = json!("muster");
        let namespace = self.team.as_deref().unwrap_or("default");
        kubeconfig["contexts"] = json!([{"name": "muster", "context": {"cluster": "hub", "user": "login", "namespace": namespace}}]);
        print_line(document(&kubeconfig, "the kubeconfig", Output::Yaml)?)
    }
}

/// Returns the credential plugin for a provider. It uses PKCE, and so needs no secret.
fn kubelogin(provider: &Provider) -> Result<Value, CommandError> {
    let issuer = &provider.0;
    let mut args = vec![
        "oidc-login".to_owned(),
        "get-token".to_owned(),
        format!("--oidc-issuer-url={}", issuer.url),
        format!("--oidc-client-id={}", provider.client_id()),
    ];
    args.extend(
        issuer
            .scopes
            .iter()
            .map(|it| format!("--oidc-extra-scope={it}")),
    );
    if let Some(file) = &issuer.ca_file {
        let failed =
            |error| CommandError::usage(format_args!("issuers: {}: {error}", file.display()));
        let certificates = std::fs::read(file).map_err(failed)?;
        // The file may hold a key, too.
        let certificates =
            muster_net::pem::certificates(&certificates).map_err(CommandError::usage)?;
        args.push(format!(
            "--certificate-authority-data={}",
            STANDARD.encode(as_pem(&certificates))
        ));
    }
    Ok(
        json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "kubectl", "args": args,
        "interactiveMode": "IfAvailable"}),
    )
}

fn as_pem(certificates: &[impl AsRef<[u8]>]) -> String {
    let all = certificates
        .iter()
        .map(|der| pem::Pem::new("CERTIFICATE", der.as_ref()));
    pem::encode_many(&all.collect::<Vec<_>>())
}

/// Returns a kubeconfig whose cluster `hub` is the one of `config`, as others reach it.
pub(super) fn for_user(
    config: &Config,
    settings: Option<&Settings>,
    server: Option<&str>,
) -> Value {
    let (url, port) = (
        &config.cluster_url,
        config.cluster_url.port_u16().unwrap_or(443),
    );
    let embedded = settings.filter(|it| it.hub.api == HubApi::Embedded);
    let server = match (server, embedded.and_then(|it| it.hub.names.first())) {
        (Some(server), _) => server.to_owned(),
        (None, Some(name)) if name.contains(':') => format!("https://[{name}]:{port}"),
        (None, Some(name)) => format!("https://{name}:{port}"),
        (None, None) => url.to_string(),
    };
    let authorities = as_pem(config.root_cert.as_deref().unwrap_or_default());
    bootstrap::kubeconfig(server.trim_end_matches('/'), &authorities, "")
}

/// Prints the kubeconfig of the hub's own API server, or with `works` one that only reads works.
fn print(settings: Settings, works: bool) -> ExitCode {
    if works && settings.works.store == Store::Hub {
        let error = "--works needs works.store; these works are in the hub's API";
        return fail(USAGE_ERROR, &error);
    }
    let Some(dir) = settings.hub.data_dir else {
        return match running_hub_kubeconfig(settings.hub.listen) {
            Ok((_, text)) => show(text),
            Err(error) => finish(Err(error.into())),
        };
    };
    let file = if works {
        daemon::works_kubeconfig_file(&dir)
    } else {
        daemon::kubeconfig_file(&dir)
    };
    match std::fs::read_to_string(&file) {
        Ok(text) => show(text),
        Err(error) => fail(
            FAILED,
            &format!(
                "failed to read {}: {error} (has the hub been started?)",
                file.display()
            ),
        ),
    }
}
