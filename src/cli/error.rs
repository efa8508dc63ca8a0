//! Why a command ends without having done what it was asked for.

use std::path::PathBuf;
use std::process::ExitCode;

use kube::config::{InferConfigError, KubeconfigError};
use kube::core::Status;
use kube::runtime::watcher;

use crate::exit::{FAILED, MISUSED, NOT_THERE, fail, print_failed, print_unfinished};
use crate::settings::SettingsError;

/// Why there is no way to the hub.
#[derive(Debug, thiserror::Error)]
pub(super) enum AccessError {
    /// The settings are wrong.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// An embedded hub that leaves its kubeconfig nowhere.
    #[error("cannot locate the hub: hub.listen has port 0 and hub.data_dir is not set")]
    NoDataDir,
    /// The kubeconfig of a running hub is not there, or may be somebody else's.
    #[error("failed to read {}: {source} (is the hub running, as this user?)", file.display())]
    NotRunning {
        file: PathBuf,
        source: std::io::Error,
    },
    /// A kubeconfig that is missing or wrong.
    #[error("{}: {}{hint}", file.display(), told(source))]
    File {
        file: PathBuf,
        source: Box<KubeconfigError>,
        hint: &'static str,
    },
    /// A context that is not in the default kubeconfig.
    #[error("kubeconfig: {}", told(.0))]
    Context(Box<KubeconfigError>),
    /// No kubeconfig and no service account.
    #[error("no hub found: {0}; set --kubeconfig or --config")]
    Infer(#[from] InferConfigError),
    /// The settings do not make a client.
    #[error("failed to create a client for the hub: {0}")]
    Client(#[from] kube::Error),
}

/// An error with its causes, which its text leaves out.
fn told(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = error.source();
    }
    text
}

/// What went wrong with a command that talks to an API server.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    /// There is no way to the API server.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// What the command is about does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The API server refused something, or did not answer.
    #[error("failed to {what}: {}", text(.source))]
    Api {
        /// What was tried.
        what: String,
        source: kube::Error,
    },
    /// It cannot be done as things are.
    #[error("{0}")]
    Refused(String),
    /// A cluster to resume is not paused.
    #[error("{set} is not paused in cluster {cluster}; {}", paused_clusters(.paused))]
    NotPaused {
        set: String,
        cluster: String,
        paused: Vec<String>,
    },
    /// Not done in time, or something has failed on a cluster.
    #[error("{0}")]
    NotThere(String),
    /// There is no YAML for something.
    #[error("failed to write {what} as YAML: {source}")]
    Yaml {
        /// What was to be written.
        what: String,
        source: serde_json::Error,
    },
    /// There is no JSON for something.
    #[error("failed to write {what} as JSON: {source}")]
    Json {
        /// What was to be written.
        what: String,
        source: serde_json::Error,
    },
    /// Standard output takes nothing (more).
    #[error("failed to print: {0}")]
    Print(#[from] std::io::Error),
    /// Printing failed before the rollout succeeded.
    #[error("failed to print: {0}")]
    Unfinished(std::io::Error),
}

fn paused_clusters(paused: &[String]) -> String {
    if paused.is_empty() {
        "no clusters are paused".to_owned()
    } else {
        format!("paused clusters: {}", paused.join(", "))
    }
}

impl CommandError {
    /// The exit code for it.
    pub(super) const fn code(&self) -> u8 {
        match self {
            Self::Access(AccessError::Settings(_) | AccessError::NoDataDir) => MISUSED,
            Self::NotThere(_) => NOT_THERE,
            _ => FAILED,
        }
    }
}

/// Ends a command.
pub(super) fn finish(result: Result<(), CommandError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(CommandError::Print(error)) => print_failed(&error),
        Err(CommandError::Unfinished(error)) => print_unfinished(&error),
        Err(error) => fail(error.code(), &error),
    }
}

/// The server's message without the client's wrapping.
pub(super) fn text(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => told(other),
    }
}

/// The same for a watch, which goes on trying.
pub(super) fn watch_error(error: &watcher::Error) -> String {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => text(error),
        other => other.to_string(),
    }
}

/// Whether a list is refused because the user may not have it, or there is no such type: then an API
/// server answers with a code and no more.
pub(super) fn is_out_of_reach(status: &Status) -> bool {
    [403, 404].contains(&status.code)
}

/// What a watch is refused for, if trying again would not help.
pub(super) fn watch_refusal(error: &watcher::Error) -> Option<kube::Error> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
            if is_out_of_reach(status) =>
        {
            Some(kube::Error::Api(status.clone()))
        }
        _ => None,
    }
}
