//! The kubeconfig with which an agent asks to join.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// `authorities` is PEM. If it is empty, the system's trust store applies.
pub(in crate::cli) fn kubeconfig(server: &str, authorities: &str, token: &str) -> Value {
    let mut hub = json!({"server": server});
    if !authorities.is_empty() {
        hub["certificate-authority-data"] = STANDARD.encode(authorities).into();
    }
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "bootstrap",
        "clusters": [{"name": "hub", "cluster": hub}],
        "users": [{"name": "bootstrap", "user": {"token": token}}],
        "contexts": [{"name": "bootstrap", "context": {"cluster": "hub", "user": "bootstrap"}}],
    })
}
