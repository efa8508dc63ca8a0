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

/// Neither the default kubeconfig nor a service account is usable.
#[derive(Debug, thiserror::Error)]
pub enum InferError {
    /// The default kubeconfig is malformed.
    #[error(transparent)]
    Malformed(Box<KubeconfigError>),
    /// It is missing or incomplete, and this process does not run in a pod.
    #[error(transparent)]
    Missing(#[from] InferConfigError),
}

/// Reads a file, or else `KUBECONFIG` or `~/.kube/config`.
///
/// # Errors
///
/// Fails if the file is missing or malformed. Unlike kube's error, this one does not quote the lines
/// around a mistake, which may hold a token or a key.
pub fn read_kubeconfig(file: Option<&Path>) -> Result<Kubeconfig, KubeconfigError> {
    match file.map_or_else(Kubeconfig::read, Kubeconfig::read_from) {
        Err(KubeconfigError::Parse(error)) => Err(KubeconfigError::Parse(match *error {
            serde_saphyr::Error::WithSnippet { error, .. } => error,
            other => Box::new(other),
        })),
        other => other,
    }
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
    let all = read_kubeconfig(file)?;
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
/// Fails if neither is usable. Like kubectl, it also fails in a pod if the kubeconfig is malformed.
pub async fn infer_config() -> Result<Config, InferError> {
    let mut config = match read_config(None, None) {
        Ok(config) => config,
        Err(error @ KubeconfigError::Parse(_)) => {
            return Err(InferError::Malformed(Box::new(error)));
        }
        Err(_) => return Ok(Config::infer().await?),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_malformed_file_names_the_line_and_quotes_no_token() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kubeconfig");
        std::fs::write(
            &file,
            "users:\n- name: a\n  user:\n    token: \"s3cret\ncontexts: []\n",
        )
        .unwrap();
        let text = read_kubeconfig(Some(&file)).unwrap_err().to_string();
        assert!(
            text.contains("line 4") && !text.contains("s3cret"),
            "{text}"
        );
    }
}
