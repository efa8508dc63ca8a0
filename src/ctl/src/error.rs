//! Command errors and their exit codes.

use std::path::PathBuf;
use std::process::ExitCode;

use kube::config::KubeconfigError;
use kube::runtime::watcher;

use crate::exit::{FAILED, INCOMPLETE, USAGE_ERROR, fail, print_failed, print_unfinished};
use crate::fetch::{FetchError, is_forbidden_or_not_found};
use muster_settings::SettingsError;

/// A failure to locate or connect to the hub.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The settings are invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The embedded hub does not write a kubeconfig with these settings.
    #[error("cannot locate the hub: hub.listen has port 0 and hub.data_dir is not set")]
    NoDataDir,
    /// The running hub's kubeconfig is missing or may belong to another user.
    #[error("failed to read {}: {source} (is the hub running, as this user?)", file.display())]
    NotRunning {
        file: PathBuf,
        source: std::io::Error,
    },
    /// The kubeconfig is missing or invalid.
    #[error("{}: {}{hint}", file.display(), error_chain(source))]
    File {
        file: PathBuf,
        source: Box<KubeconfigError>,
        hint: &'static str,
    },
    /// The context is not in the default kubeconfig.
    #[error("kubeconfig: {}", error_chain(.0))]
    Context(Box<KubeconfigError>),
    /// No kubeconfig and no service account.
    #[error("no hub found: {0}; set --kubeconfig or --config")]
    Infer(#[from] muster_kubeclient::InferError),
    /// The client could not be created.
    #[error("failed to create a client for the hub: {0}")]
    Client(#[from] kube::Error),
    /// The client for the works could not be created.
    #[error("{}", error_chain(.0))]
    Works(#[from] muster_workclient::BuildError),
}

/// Formats an error with its chain of causes.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let cause = error.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        source = error.source();
    }
    text
}

/// A failure of a command that calls an API server.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The API server could not be located.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// The requested object does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The API server rejected a request or did not respond.
    #[error("failed to {what}: {}", api_message(.source))]
    Api {
        /// The attempted operation.
        what: String,
        source: kube::Error,
    },
    /// The operation is not possible in the current state.
    #[error("{0}")]
    Refused(String),
    /// The files or flags are invalid.
    #[error("{0}")]
    Usage(String),
    /// A backup could not be downloaded or written.
    #[error("failed to back up to {}: {source}", file.display())]
    Backup {
        file: PathBuf,
        source: std::io::Error,
    },
    /// A backup could not be read or stored.
    #[error("{}: {source}", file.display())]
    Import {
        file: PathBuf,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A file could not be written.
    #[error("failed to write {}: {source}", file.display())]
    Write {
        file: PathBuf,
        source: std::io::Error,
    },
    /// A cluster got no certificate.
    #[error("failed to join: {0}")]
    Join(Box<dyn std::error::Error + Send + Sync>),
    /// The files of the hub's CA are unusable.
    #[error(transparent)]
    Identity(#[from] muster_apiserver::IdentityError),
    /// A cluster to resume is not paused.
    #[error("{set} is not paused in cluster {cluster}; {}", paused_clusters(.paused))]
    NotPaused {
        set: String,
        cluster: String,
        paused: Vec<String>,
    },
    /// The rollout timed out, or something failed on a cluster.
    #[error("{0}")]
    Incomplete(String),
    /// YAML serialization failed.
    #[error("failed to write {what} as YAML: {source}")]
    Yaml {
        /// A description of the value.
        what: String,
        source: serde_json::Error,
    },
    /// JSON serialization failed.
    #[error("failed to write {what} as JSON: {source}")]
    Json {
        /// A description of the value.
        what: String,
        source: serde_json::Error,
    },
    /// Writing to standard output failed.
    #[error("failed to print: {0}")]
    Print(#[from] std::io::Error),
    /// Printing failed before the rollout succeeded.
    #[error("failed to print: {0}")]
    Unfinished(std::io::Error),
}

impl From<FetchError> for CommandError {
    fn from(FetchError { what, source }: FetchError) -> Self {
        let what = format!("read {what}");
        Self::Api { what, source }
    }
}

/// Returns the conversion for the error of a request.
pub fn failed_to(what: impl Into<String>) -> impl FnOnce(kube::Error) -> CommandError {
    move |source| CommandError::Api {
        what: what.into(),
        source,
    }
}

fn paused_clusters(paused: &[String]) -> String {
    if paused.is_empty() {
        "no clusters are paused".to_owned()
    } else {
        format!("paused clusters: {}", paused.join(", "))
    }
}

impl CommandError {
    pub fn usage(reason: impl std::fmt::Display) -> Self {
        Self::Usage(reason.to_string())
    }

    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Api { source: kube::Error::Api(status), .. } if status.code == 403)
    }

    /// Returns the exit code for this error.
    pub const fn code(&self) -> u8 {
        match self {
            Self::Access(AccessError::Settings(_) | AccessError::NoDataDir) | Self::Usage(_) => {
                USAGE_ERROR
            }
            Self::Incomplete(_) => INCOMPLETE,
            _ => FAILED,
        }
    }
}

/// Prints the error, if any, and returns the exit code.
pub fn finish(result: Result<(), CommandError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(CommandError::Print(error)) => print_failed(&error),
        Err(CommandError::Unfinished(error)) => print_unfinished(&error),
        Err(error) => fail(error.code(), &error),
    }
}

/// Returns the server's message without the client's wrapping.
pub fn api_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => error_chain(other),
    }
}

/// Returns the message of a watcher error, like [`api_message`].
pub fn watch_message(error: &watcher::Error) -> String {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => api_message(error),
        other => other.to_string(),
    }
}

/// Returns the cause of a watch failure if retrying would not help.
pub fn permanent_watch_error(error: &watcher::Error) -> Option<kube::Error> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
            if is_forbidden_or_not_found(status) =>
        {
            Some(kube::Error::Api(status.clone()))
        }
        _ => None,
    }
}
