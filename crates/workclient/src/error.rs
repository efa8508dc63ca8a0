//! Errors from building a work client.

use crate::events::EventsError;

/// Why no work client could be built. Each text names the file, context or address at fault and
/// never a credential.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The kubeconfig cannot be read or does not hang together.
    #[error("failed to read the kubeconfig {path} of the hub")]
    Kubeconfig {
        /// Where it was looked for.
        path: String,
        /// What is wrong with it.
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
        /// The context that was asked for.
        context: String,
    },
    /// The settings do not make a client, for example since a certificate cannot be read.
    #[error("failed to set up a client for the hub {hub_id}")]
    Client {
        /// Address of the hub.
        hub_id: String,
        /// What is wrong.
        #[source]
        source: Box<kube::Error>,
    },
    /// Works cannot come as events.
    #[error(transparent)]
    Events(Box<EventsError>),
}

impl From<EventsError> for BuildError {
    fn from(source: EventsError) -> Self {
        Self::Events(Box::new(source))
    }
}
