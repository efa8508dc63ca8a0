//! Errors from building a work client.

use crate::events::EventsError;

/// Failure to build a work client. Messages name the file, context or address, but never a
/// credential.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The kubeconfig is unreadable or inconsistent.
    #[error("failed to read the kubeconfig {path} of the hub")]
    Kubeconfig {
        /// Path of the kubeconfig.
        path: String,
        /// The cause.
        #[source]
        source: Box<kube::config::KubeconfigError>,
    },
    /// This process does not run in a pod of the hub.
    #[error("failed to find the API server of the hub from inside a pod")]
    InCluster(#[source] kube::config::InClusterError),
    /// The context, or the cluster that it names, has no server address.
    #[error("the kubeconfig {path} of the hub has no server for context {context}")]
    NoServer {
        /// The kubeconfig.
        path: String,
        /// The requested context.
        context: String,
    },
    /// The client could not be created, for example because a certificate is unreadable.
    #[error("failed to set up a client for the hub {hub_id}")]
    Client {
        /// Address of the hub.
        hub_id: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
    /// A setting is missing or unusable.
    #[error("{key}: {cause}")]
    Setting {
        /// Its name.
        key: &'static str,
        /// What is wrong with it.
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The events driver failed to start.
    #[error(transparent)]
    Events(Box<EventsError>),
}

impl From<EventsError> for BuildError {
    fn from(source: EventsError) -> Self {
        Self::Events(Box::new(source))
    }
}
