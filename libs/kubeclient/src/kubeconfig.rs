//! Reads kubeconfigs.

use std::path::{Path, PathBuf};

use kube::Config;
use kube::config::{InferConfigError, Kubeconfig, KubeconfigError};
use serde::{Deserialize, Serialize};

/// The key under which a [`Config`] keeps its [`Origin`], among the unknown keys of its user.
const ORIGIN: &str = "muster.dev/origin";

/// Where a client finds its credentials again.
#[derive(Debug, Serialize, Deserialize)]
struct Origin {
    file: Option<PathBuf>,
    context: Option<String>,
}

/// Returns the settings of a context, or of the current one. Unlike kube's, they name a proxy only
/// if the kubeconfig does: the connector decides about that of the environment.
///
/// # Errors
///
/// Fails if the context, its cluster or its CA is missing or invalid.
pub fn config(mut all: Kubeconfig, context: Option<&str>) -> Result<Config, KubeconfigError> {
    if let Some(context) = context {
        all.current_context = Some(context.to_owned());
    }
    let current = all.current_context.as_ref();
    let named = all.contexts.iter().find(|it| Some(&it.name) == current);
    let name = named.and_then(|it| Some(it.context.as_ref()?.cluster.clone()));
    let mut clusters = all.clusters.iter_mut();
    let named = clusters.find(|it| Some(&it.name) == name.as_ref());
    let mut has_proxy = false;
    if let Some(cluster) = named.and_then(|it| it.cluster.as_mut()) {
        has_proxy = cluster.proxy_url.as_ref().is_some_and(|it| !it.is_empty());
        // Otherwise kube parses HTTPS_PROXY, more strictly than kubectl.
        if !has_proxy {
            cluster.proxy_url = Some("unused".to_owned());
        }
    }
    let mut config = Config::try_from(all)?;
    if !has_proxy {
        config.proxy_url = None;
        let plugin = config.auth_info.exec.as_mut();
        if let Some(cluster) = plugin.and_then(|it| it.cluster.as_mut()) {
            cluster.proxy_url = None;
        }
    }
    Ok(config)
}

/// Like [`config`], for a file, or else for `KUBECONFIG` or `~/.kube/config`. A client follows the
/// changes to its credentials and its CA there.
///
/// # Errors
///
/// Also fails if the file cannot be read.
pub fn read_config(file: Option<&Path>, context: Option<&str>) -> Result<Config, KubeconfigError> {
    let all = file.map_or_else(Kubeconfig::read, Kubeconfig::read_from)?;
    // Switching the context for kubectl must not change the user of a running client.
    let context = context.map(str::to_owned).or(all.current_context.clone());
    let mut config = config(all, context.as_deref())?;
    let file = file.map(Path::to_owned);
    if let Ok(origin) = serde_json::to_value(Origin { file, context }) {
        config.auth_info.other.insert(ORIGIN.to_owned(), origin);
    }
    Ok(config)
}

/// Reads the default kubeconfig, or else the service account of this pod.
///
/// # Errors
///
/// Fails if neither is usable.
pub async fn infer_config() -> Result<Config, InferConfigError> {
    let Ok(mut config) = read_config(None, None) else {
        return Config::infer().await;
    };
    config.apply_debug_overrides();
    Ok(config)
}

/// Takes the user and the CA from the file that `config` is from, if that still names its server.
pub(crate) fn reread(config: &mut Config) {
    let origin = config.auth_info.other.get(ORIGIN);
    if let Some(Ok(Origin { file, context })) = origin.map(Origin::deserialize)
        && let Ok(new) = read_config(file.as_deref(), context.as_deref())
        && new.cluster_url == config.cluster_url
    {
        (config.auth_info, config.root_cert) = (new.auth_info, new.root_cert);
    }
}
