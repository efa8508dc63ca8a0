//! Runs a credential plugin. Its arguments, environment and output may be secret, so no error has them.

use std::io::{ErrorKind, IsTerminal};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use kube::config::{ExecConfig, ExecInteractiveMode};
use serde::Deserialize;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::kuberc;
use crate::login_error::{LoginError, PluginError};

/// Longer than a device code lasts. An agent must get over a plugin that hangs; one that may ask on a
/// terminal has no limit.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

static HAS_LOG: AtomicBool = AtomicBool::new(false);

/// Keeps plugins from the process's standard error, unless that is a terminal, because a log must have no
/// secret. Otherwise they can show a code or a URL there, as under kubectl.
pub fn keep_plugins_out_of_log() {
    HAS_LOG.store(true, Ordering::Relaxed);
}

/// The `status` of an `ExecCredential`.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Issued {
    pub(crate) token: Option<String>,
    pub(crate) client_certificate_data: Option<String>,
    pub(crate) client_key_data: Option<String>,
    pub(crate) expiration_timestamp: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Output {
    status: Issued,
}

pub(crate) async fn run(plugin: &ExecConfig) -> Result<Issued, LoginError> {
    let program = plugin.command.as_deref().unwrap_or_default();
    let name = Path::new(program).file_name().unwrap_or_default().display();
    let is_interactive = plugin.interactive_mode != Some(ExecInteractiveMode::Never)
        && std::io::stdin().is_terminal();
    let limit = if is_interactive {
        Duration::MAX
    } else {
        TIMEOUT
    };
    let output = tokio::time::timeout(limit, output(plugin, program, is_interactive)).await;
    let output = output.unwrap_or(Err(PluginError::Timeout(TIMEOUT)));
    let issued = output.and_then(|output| {
        let parsed = serde_json::from_slice::<Output>(&output).ok();
        let parsed = parsed.or_else(|| serde_saphyr::from_slice(&output).ok());
        parsed
            .map(|output| output.status)
            .filter(|it| it.token.is_some() || it.client_certificate_data.is_some())
            .ok_or(PluginError::NoCredential)
    });
    issued.map_err(|why| LoginError::Plugin(name.to_string(), why))
}

async fn output(
    plugin: &ExecConfig,
    program: &str,
    is_interactive: bool,
) -> Result<Vec<u8>, PluginError> {
    kuberc::check(program)?;
    if !is_interactive && plugin.interactive_mode == Some(ExecInteractiveMode::Always) {
        return Err(PluginError::NoTerminal);
    }
    let mut info = json!({"apiVersion": plugin.api_version, "kind": "ExecCredential",
        "spec": {"interactive": is_interactive}});
    if plugin.provide_cluster_info {
        info["spec"]["cluster"] = json!(plugin.cluster);
    }
    let variables = plugin.env.iter().flatten();
    let terminal = if is_interactive {
        Stdio::inherit
    } else {
        Stdio::null
    };
    let messages = if !HAS_LOG.load(Ordering::Relaxed) || std::io::stderr().is_terminal() {
        Stdio::inherit()
    } else {
        Stdio::null()
    };
    let mut command = Command::new(program);
    command
        .args(plugin.args.iter().flatten())
        .envs(variables.filter_map(|it| it.get("name").zip(it.get("value"))))
        .env("KUBERNETES_EXEC_INFO", info.to_string())
        .stdin(terminal())
        .stderr(messages)
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    for name in plugin.drop_env.iter().flatten() {
        command.env_remove(name);
    }
    let failed = |error: std::io::Error| match (error.kind(), &plugin.install_hint) {
        (ErrorKind::NotFound, Some(hint)) => PluginError::Missing(format!(": {}", hint.trim())),
        (ErrorKind::NotFound, None) => PluginError::Missing(String::new()),
        (kind, _) => PluginError::Io(kind),
    };
    let (mut child, mut output) = (command.spawn().map_err(failed)?, Vec::new());
    if let Some(stdout) = child.stdout.take() {
        let mut stdout = stdout.take(MAX_OUTPUT_BYTES);
        stdout.read_to_end(&mut output).await.map_err(failed)?;
        if stdout.limit() == 0 {
            return Err(PluginError::TooLong);
        }
    }
    match child.wait().await.map_err(failed)? {
        status if status.success() => Ok(output),
        status => Err(PluginError::Failed(status)),
    }
}
