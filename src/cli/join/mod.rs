//! `muster join`: obtains a cluster's credentials, writes its settings and starts its agent.

pub(super) mod bootstrap;
pub(super) mod settings_file;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use kube::config::Kubeconfig;
use muster_membership::{Bootstrap, EnrollmentError};
use muster_net::client::Proxies;
use muster_registration::names::is_cluster_name;
use muster_runtime::supervision::{Backoff, BackoffPolicy};

use self::settings_file::Works;
use crate::cli::commands::serve;
use crate::runtime::{self, Roles};
use muster_ctl::error::{AccessError, CommandError, finish};
use muster_ctl::print;
use muster_ctl::value_parsers::{ca_data, https_url, key_value};
use muster_settings::{Cluster, ClusterAccess, Proxy, Settings, Sources};

const SETTINGS_FILE: &str = "agent.toml";
/// A hub that stays unreachable for this many attempts, about ten seconds, is an error.
const MAX_FAILURES: u32 = 4;

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub(super) struct JoinArgs {
    /// URL of the hub.
    #[arg(value_parser = https_url)]
    server: String,
    /// Token from `muster token create`. It is not stored.
    #[arg(long, env = "MUSTER_TOKEN", hide_env_values = true)]
    token: String,
    /// A CA of the hub, as `muster token create` prints it. Defaults to the system's trust store.
    #[arg(long, value_name = "BASE64", value_parser = ca_data)]
    ca_data: Vec<String>,
    /// Name of the cluster. Defaults to the host name.
    #[arg(long)]
    name: Option<String>,
    /// A label for placements to select the cluster by.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// Directory for the credentials and for agent.toml. An existing agent.toml is kept.
    #[arg(long, default_value = "muster-agent")]
    dir: PathBuf,
    /// Kubeconfig of the cluster. Defaults to `KUBECONFIG`, then `~/.kube/config`.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Its context. Defaults to the one that is current now.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Reach the cluster with the pod's service account.
    #[arg(long, conflicts_with_all = ["kubeconfig", "context"])]
    in_cluster: bool,
    /// Simulate a cluster in this process, to try muster out.
    #[arg(long, conflicts_with_all = ["kubeconfig", "context", "in_cluster"])]
    simulated: bool,
    /// Receive works from the hub's broker at this address, or at this URL.
    #[arg(long, value_name = "HOST:PORT", requires = "ca_data")]
    mqtt: Option<String>,
    /// The URL is the hub's gRPC port. Receive works there too.
    #[arg(long, requires = "ca_data", conflicts_with = "mqtt")]
    grpc: bool,
    /// Proxy for the agent's connections. Defaults to `HTTPS_PROXY`. It is stored, with `NO_PROXY`.
    #[arg(long, value_name = "URL")]
    proxy_url: Option<String>,
    /// CAs that verify an https proxy.
    #[arg(long, value_name = "FILE")]
    proxy_ca_file: Option<PathBuf>,
    /// Answer live queries from the hub's users: for objects, or for logs too.
    #[arg(long, value_name = "WHAT", value_parser = settings_file::QUERIES)]
    queries: Option<String>,
    /// Exit once the cluster has joined, without starting the agent.
    #[arg(long)]
    no_run: bool,
    /// Override a setting for this run.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

/// Omits the token.
impl fmt::Debug for JoinArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinArgs")
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

impl JoinArgs {
    pub(super) fn run(self) -> ExitCode {
        match runtime::block_on(Box::pin(self.join())) {
            Ok(sources) if !self.no_run => serve(&sources, Roles::Agents),
            joined => finish(joined.map(drop)),
        }
    }

    async fn join(&self) -> Result<Sources, CommandError> {
        let name = self.cluster_name()?;
        let file = self.write_settings(&name)?;
        let with =
            |sources: Sources, (key, value): &(String, String)| sources.with_flag(key, value);
        let sources = self
            .set
            .iter()
            .fold(Sources::from_process(Some(file.clone())), with);
        let settings = Settings::load(&sources).map_err(AccessError::from)?;
        settings.proxy.install();
        let cluster = settings
            .clusters
            .iter()
            .find(|cluster| cluster.name == name);
        let Some(mut enrollment) =
            cluster.and_then(|cluster| runtime::enrollment(&settings, cluster))
        else {
            let file = file.display();
            return Err(CommandError::Refused(format!(
                "{file} is not for cluster {name}; remove it, or pass another --dir"
            )));
        };
        enrollment.bootstrap = Some(Bootstrap::Inline(Box::new(self.bootstrap()?)));
        let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
        let waiting = |request: &str| {
            print::note(format_args!(
                "waiting for the hub to run: muster accept {name} --request {request}"
            ));
        };
        loop {
            match enrollment.refresh(drop, waiting).await {
                Ok(_) => break,
                Err(EnrollmentError::Api(error))
                    if is_temporary(&error) && backoff.failures() < MAX_FAILURES =>
                {
                    tokio::time::sleep(backoff.failed()).await;
                }
                Err(error) => return Err(CommandError::Join(Box::new(error))),
            }
        }
        print::note(format_args!(
            "cluster {name} has joined; from now on, start it with: muster agent --config {}",
            file.display()
        ));
        Ok(sources)
    }

    fn cluster_name(&self) -> Result<String, CommandError> {
        let name = self.name.clone().unwrap_or_else(|| {
            let host = rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .to_lowercase();
            host.split('.').next().unwrap_or_default().to_owned()
        });
        if !is_cluster_name(&name) {
            return Err(CommandError::Refused(format!(
                "{name:?} is not a valid cluster name, or is reserved; pass another --name"
            )));
        }
        Ok(name)
    }

    /// Writes the settings unless they exist, and returns their path.
    fn write_settings(&self, name: &str) -> Result<PathBuf, CommandError> {
        let failed = |source| CommandError::Write {
            file: self.dir.join(SETTINGS_FILE),
            source,
        };
        let dir = std::path::absolute(&self.dir).map_err(failed)?;
        let file = dir.join(SETTINGS_FILE);
        if file.exists() {
            print::note(format_args!("keeping the settings in {}", file.display()));
            if let Some(queries) = &self.queries {
                print::note(format_args!(
                    "to answer queries, set agent.queries = {queries:?} there"
                ));
            }
            return Ok(file);
        }
        let cluster = Cluster {
            name: name.to_owned(),
            access: self.access()?,
            labels: self.label.iter().cloned().collect(),
        };
        let address = self.address();
        let works = match &self.mqtt {
            Some(broker) => Works::Mqtt(broker),
            None if self.grpc => Works::Grpc(&address),
            None => Works::Api,
        };
        let text = settings_file::render(&dir, &cluster, works)
            + &settings_file::queries_section(self.queries.as_deref())
            + &settings_file::proxy_section(&self.proxy()?);
        muster_privatefiles::create_parents(&file)
            .and_then(|()| muster_privatefiles::replace(&file, text.as_bytes()))
            .map_err(failed)?;
        Ok(file)
    }

    /// Returns the proxy of the flags or of this shell, which a service would not inherit.
    fn proxy(&self) -> Result<Proxy, CommandError> {
        let Proxies {
            https, no_proxy, ..
        } = Proxies::from_environment();
        let Some(url) = self.proxy_url.clone().or(https) else {
            return Ok(Proxy::default());
        };
        if let Err(error) = url.parse::<muster_net::client::Proxy>() {
            return Err(CommandError::Refused(format!(
                "the proxy is invalid: {error}"
            )));
        }
        let absolute = |file: &Path| std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        Ok(Proxy {
            url: Some(url),
            no_proxy: Some(no_proxy),
            ca_file: self.proxy_ca_file.as_deref().map(absolute),
        })
    }

    /// Returns the host and port of the hub's URL.
    fn address(&self) -> String {
        let url: http::Uri = self.server.parse().unwrap_or_default();
        format!(
            "{}:{}",
            url.host().unwrap_or_default(),
            url.port_u16().unwrap_or(443)
        )
    }

    /// Names the context, so that switching it for kubectl does not move the agent to another cluster.
    fn access(&self) -> Result<ClusterAccess, CommandError> {
        if self.simulated {
            return Ok(ClusterAccess::Simulated);
        } else if self.in_cluster {
            return Ok(ClusterAccess::InCluster);
        }
        let read = self
            .kubeconfig
            .as_ref()
            .map_or_else(Kubeconfig::read, Kubeconfig::read_from);
        let kubeconfig = read.map_err(|error| AccessError::Context(Box::new(error)))?;
        let context = self.context.clone().or(kubeconfig.current_context);
        if !kubeconfig
            .contexts
            .iter()
            .any(|known| Some(&known.name) == context.as_ref())
        {
            return Err(CommandError::NotFound(format!(
                "kubeconfig context {:?}",
                context.unwrap_or_default()
            )));
        }
        let absolute = |file: &Path| std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        Ok(ClusterAccess::Kubeconfig {
            file: self.kubeconfig.as_deref().map(absolute),
            context,
        })
    }

    fn bootstrap(&self) -> Result<Kubeconfig, CommandError> {
        let kubeconfig = bootstrap::kubeconfig(&self.server, &self.ca_data.concat(), &self.token);
        serde_json::from_value(kubeconfig).map_err(|source| CommandError::Json {
            what: "the kubeconfig".to_owned(),
            source,
        })
    }
}

fn is_temporary(error: &kube::Error) -> bool {
    !matches!(error, kube::Error::Api(status) if status.code < 429)
}
