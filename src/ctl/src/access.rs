//! Connects to the API of a hub or spoke.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use kube::{Client, Config};
use muster_workclient::{Driver, WorkClient};

use crate::config_args::ConfigArgs;
use crate::error::{AccessError, CommandError};
pub use crate::fetch::is_missing;
use crate::names::namespace;
use muster_settings::kubeconfig_files::{
    kubeconfig_file, read_runtime_kubeconfig, runtime_kubeconfig,
};
use muster_settings::{HubApi, Settings, Store};

/// Flags that locate a namespaced object.
#[derive(Debug, Args)]
pub struct AccessArgs {
    /// Namespace of the object. Defaults to the kubeconfig context's namespace, then `default`.
    #[arg(short, long, value_name = "NAMESPACE", value_parser = namespace)]
    pub namespace: Option<String>,
    #[command(flatten)]
    hub: HubArgs,
}

/// Flags that locate the hub.
#[derive(Debug, Args)]
pub struct HubArgs {
    /// Path to a kubeconfig. Defaults to `KUBECONFIG`, `~/.kube/config`, then the pod's service
    /// account.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["config", "set"])]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Kubeconfig for the works, if the hub keeps them outside Kubernetes (`works.store`).
    #[arg(long, value_name = "FILE")]
    works_kubeconfig: Option<PathBuf>,
    /// The hub's own settings, which also locate an embedded hub.
    #[command(flatten)]
    config: ConfigArgs,
}

/// A client and the selected namespace.
pub struct Access {
    pub client: Client,
    pub namespace: String,
}

/// Returns an error if the namespace is known not to exist.
pub async fn missing_namespace_error(client: &Client, namespace: &str) -> Option<CommandError> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let found = namespaces.get_metadata(namespace).await;
    let is_missing = found.is_err_and(|error| is_missing(&error, namespace));
    is_missing.then(|| CommandError::NotFound(format!("namespace {namespace}")))
}

impl Access {
    pub async fn open(args: &AccessArgs) -> Result<Self, AccessError> {
        let mut access = Self::of(&args.hub).await?;
        access.namespace = args.namespace.clone().unwrap_or(access.namespace);
        Ok(access)
    }

    /// Opens the hub in the namespace of its context.
    pub async fn of(hub: &HubArgs) -> Result<Self, AccessError> {
        let config = hub.client_config().await?;
        Ok(Self {
            namespace: config.default_namespace.clone(),
            client: hub.client_with(config).await?,
        })
    }

    /// Returns the error for a missing object, or for its namespace if that is known to be missing.
    pub async fn missing(&self, what: &str) -> CommandError {
        match missing_namespace_error(&self.client, &self.namespace).await {
            Some(error) => error,
            None => CommandError::NotFound(what.to_owned()),
        }
    }
}

impl HubArgs {
    pub async fn client(&self) -> Result<Client, AccessError> {
        self.client_with(self.client_config().await?).await
    }

    /// Returns a client that also finds works in a store of their own.
    async fn client_with(&self, config: Config) -> Result<Client, AccessError> {
        let hub = muster_kubeclient::client(config)?;
        let own_store = self.settings()?.filter(|it| it.works.store != Store::Hub);
        let own_file = own_store.and_then(|it| Some(kubeconfig_file(&it.hub.data_dir?)));
        let Some(file) = self.works_kubeconfig.clone().or(own_file) else {
            return Ok(hub);
        };
        let config = read(file, None, " (has the hub been started?)")?;
        let works = WorkClient::builder(Driver::Kube(config.into())).other_kinds(hub);
        Ok(Box::pin(works.build()).await?.client())
    }

    /// Returns the hub's settings, if they are what locates it.
    pub fn settings(&self) -> Result<Option<Settings>, AccessError> {
        let sources = self.config.sources();
        let is_inferred =
            !self.config.is_given() && (sources.file().is_none() || self.context.is_some());
        if self.kubeconfig.is_some() || is_inferred {
            return Ok(None);
        }
        let settings = Settings::load(&sources)?;
        settings.proxy.install();
        Ok(Some(settings))
    }

    pub async fn client_config(&self) -> Result<Config, AccessError> {
        if let Some(file) = &self.kubeconfig {
            return read(file.clone(), self.context.as_deref(), "");
        }
        let Some(Settings { hub, .. }) = self.settings()? else {
            return infer(self.context.clone()).await;
        };
        if hub.api == HubApi::Embedded {
            let hint = " (has the hub been started?)";
            if let Some(dir) = hub.data_dir {
                return read(kubeconfig_file(&dir), self.context.as_deref(), hint);
            }
            let (file, _) = running_hub_kubeconfig(hub.listen)?;
            return read(file, self.context.as_deref(), hint);
        }
        let context = self.context.clone().or(hub.context);
        match hub.kubeconfig {
            Some(file) => read(file, context.as_deref(), ""),
            None => infer(context).await,
        }
    }
}

/// Returns the kubeconfig path and contents of a running embedded hub without a data directory.
pub fn running_hub_kubeconfig(listen: SocketAddr) -> Result<(PathBuf, Vec<u8>), AccessError> {
    let file = runtime_kubeconfig(listen).ok_or(AccessError::NoDataDir)?;
    match read_runtime_kubeconfig(&file) {
        Ok(text) => Ok((file, text)),
        Err(source) => Err(AccessError::NotRunning { file, source }),
    }
}

fn read(file: PathBuf, context: Option<&str>, hint: &'static str) -> Result<Config, AccessError> {
    let config = muster_kubeclient::read_config(Some(&file), context);
    config.map_err(|source| AccessError::File {
        file,
        source: Box::new(source),
        hint,
    })
}

async fn infer(context: Option<String>) -> Result<Config, AccessError> {
    if context.is_none() {
        return Ok(muster_kubeclient::infer_config().await?);
    }
    let config = muster_kubeclient::read_config(None, context.as_deref());
    config.map_err(|error| AccessError::Context(Box::new(error)))
}

/// Omits the client, which does not implement `Debug`.
impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut access = f.debug_struct("Access");
        access.field("namespace", &self.namespace);
        access.finish_non_exhaustive()
    }
}
