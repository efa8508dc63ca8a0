//! Concise texts for API errors. [`kube::Error`] prints the whole response in debug format.

use muster_kubeclient::api_text;

/// Returns the server's message, or else the error with its cause, on one line.
pub fn text(error: &kube::Error) -> String {
    api_text::text(error)
}

/// Formats the error with its first cause, if that adds information.
pub fn with_cause(error: &dyn std::error::Error) -> String {
    api_text::with_cause(error)
}
