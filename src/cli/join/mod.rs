//! `muster join`: obtains a cluster's credentials, writes its settings and starts its agent.

pub(super) mod bootstrap;
pub(super) mod certificate;
pub(super) mod cluster_names;
mod install;
pub(super) mod kustomize;
mod manifests;
pub(super) mod settings_file;

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use kube::config::Kubeconfig;
use muster_membership::{Bootstrap, Enrollment};
use muster_net::client::Proxies;
use muster_registration::names::is_cluster_name;

use self::cluster_names::ClusterName;
use self::settings_file::Works;
use crate::cli::commands::serve;
use crate::daemon::{self, Roles};
use muster_ctl::error::{AccessError, CommandError, finish};
use muster_ctl::print;
use muster_ctl::value_parsers::{ValueError, ca_data, https_url, key_value};
use muster_settings::{Cluster, ClusterAccess, Proxy, Settings, Sources};

const SETTINGS_FILE: &str = "agent.toml";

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
    /// Join although the cluster has joined this hub under another name. Detach that name first.
    #[arg(long)]
    rename: bool,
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
    /// Run the agent in the cluster, as the Deployment muster-agent. Nothing is stored here.
    #[arg(long, requires_all = ["image", "name"], conflicts_with_all = ["simulated", "no_run", "dir"])]
    install: bool,
    /// With --install: the agent's image, with its tag or digest.
    #[arg(long, requires = "install", value_parser = image)]
    image: Option<String>,
    /// With --install: the Secret in the namespace muster-agent to pull the image with.
    #[arg(long, value_name = "NAME", requires = "install")]
    image_pull_secret: Option<String>,
    /// With --install: let works contain more than Namespaces, ConfigMaps, Services and Deployments
    /// (repeatable). works-namespaced takes an ordinary chart, works-cluster-admin takes anything,
    /// and executors adds teams to works-namespaced.
    #[arg(long, value_name = "RIGHTS", requires = "install", value_parser = manifests::RIGHTS)]
    with: Vec<String>,
    /// Override a setting for this run, or for the installed agent.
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
        if self.install {
            return finish(daemon::block_on(Box::pin(self.join_and_install())));
        }
        match daemon::block_on(Box::pin(self.join())) {
            Ok(sources) if !self.no_run => serve(&sources, Roles::Agents),
            joined => finish(joined.map(drop)),
        }
    }

    /// Writes and loads the settings in `dir`.
    fn prepare(
        &self,
        name: &str,
        dir: &Path,
    ) -> Result<(PathBuf, Sources, Enrollment), CommandError> {
        let file = self.write_settings(name, dir)?;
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
            cluster.and_then(|cluster| daemon::enrollment(&settings, cluster))
        else {
            let file = file.display();
            return Err(CommandError::Refused(format!(
                "{file} is not for cluster {name}; remove it, or pass another --dir"
            )));
        };
        enrollment.bootstrap = Some(Bootstrap::Inline(Box::new(self.bootstrap()?)));
        Ok((file, sources, enrollment))
    }

    async fn join_and_install(&self) -> Result<(), CommandError> {
        let name = self.cluster_name()?;
        let dir = tempfile::tempdir().map_err(certificate::join_error)?;
        let (_, _, enrollment) = self.prepare(&name, dir.path())?;
        let (client, url) = certificate::connect(&self.cluster(&name)?)?;
        let entry = self.check_name(client.clone(), &name).await?;
        let read = |file: &PathBuf| {
            std::fs::read_to_string(file).map_err(|error| {
                CommandError::Usage(format!("--proxy-ca-file {}: {error}", file.display()))
            })
        };
        let address = self.address();
        let peers = [&url, &address]
            .into_iter()
            .chain(&self.mqtt)
            .chain(&self.proxy_url);
        let agent = manifests::Agent {
            cluster: &name,
            image: self.image.as_deref().unwrap_or_default(),
            pull_secret: self.image_pull_secret.as_deref(),
            works: self.works(&address),
            queries: self.queries.as_deref(),
            rights: &self.with,
            settings: &self.set,
            // The proxy of this shell need not be the cluster's.
            proxy_url: self.proxy_url.as_deref(),
            proxy_ca: self.proxy_ca_file.as_ref().map(read).transpose()?,
            ports: peers.filter_map(|peer| kustomize::port(peer)).collect(),
        };
        // A signal must not leave the key behind in the directory.
        tokio::select! {
            done = Box::pin(install::install(&client, &agent, &enrollment)) => done?,
            signal = daemon::stop_signal() => return Err(CommandError::Incomplete(format!(
                "stopped by {signal}; run this again to continue"
            ))),
        }
        entry.store(&name).await;
        Ok(())
    }

    /// Fails if the cluster has another name on this hub. Returns where to record the new one.
    async fn check_name(
        &self,
        client: kube::Client,
        name: &str,
    ) -> Result<ClusterName, CommandError> {
        // A hub may have several addresses.
        let entry = ClusterName::new(client, self.ca_data.first().unwrap_or(&self.server));
        if !self.rename {
            entry.check(name).await?;
        }
        Ok(entry)
    }

    async fn join(&self) -> Result<Sources, CommandError> {
        let name = self.cluster_name()?;
        // Existing settings name their own cluster. New ones must not be left with a wrong context.
        let is_new = !self.dir.join(SETTINGS_FILE).exists();
        let cluster = is_new.then(|| self.cluster(&name)).transpose()?;
        let entry = match cluster.and_then(|it| certificate::connect(&it).ok()) {
            Some((client, _)) => Some(self.check_name(client, &name).await?),
            None => None,
        };
        let (file, sources, enrollment) = self.prepare(&name, &self.dir)?;
        certificate::obtain(&enrollment, print::note).await?;
        if let Some(entry) = entry {
            entry.store(&name).await;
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
    fn write_settings(&self, name: &str, dir: &Path) -> Result<PathBuf, CommandError> {
        let failed = |source| CommandError::Write {
            file: dir.join(SETTINGS_FILE),
            source,
        };
        let dir = std::path::absolute(dir).map_err(failed)?;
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
        let text = settings_file::render(&dir, &self.cluster(name)?, self.works(&self.address()))
            + &settings_file::queries_section(self.queries.as_deref())
            + &settings_file::proxy_section(&self.proxy()?)
            + &settings_file::telemetry_section();
        muster_privatefiles::create_parents(&file)
            .and_then(|()| muster_privatefiles::replace(&file, text.as_bytes()))
            .map_err(failed)?;
        Ok(file)
    }

    fn cluster(&self, name: &str) -> Result<Cluster, CommandError> {
        Ok(Cluster {
            name: name.to_owned(),
            access: self.access()?,
            labels: self.label.iter().cloned().collect(),
        })
    }

    fn works<'a>(&'a self, address: &'a str) -> Works<'a> {
        match &self.mqtt {
            Some(broker) => Works::Mqtt(broker),
            None if self.grpc => Works::Grpc(address),
            None => Works::Api,
        }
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
        let read = muster_kubeclient::read_kubeconfig(self.kubeconfig.as_deref());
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

fn image(text: &str) -> Result<String, ValueError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "./:_-@".contains(c);
    let text = text.to_owned();
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(ValueError::Name {
            text,
            kind: "image",
        });
    }
    Ok(text)
}
