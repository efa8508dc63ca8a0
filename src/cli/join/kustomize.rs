//! The files of `deploy/kustomize`, from the copy that the chart reads too.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Returns the contents by path.
pub(in crate::cli) fn files() -> BTreeMap<String, String> {
    let text = include_str!("../../../deploy/charts/muster/files/kustomize.yaml");
    serde_saphyr::from_str(text).expect("deploy/sync writes a map of texts")
}

/// Returns the variable of a container that overrides a setting.
pub(in crate::cli) fn variable(key: &str, value: &str) -> Value {
    let name = format!("MUSTER__{}", key.replace('.', "__").to_uppercase());
    // Kubernetes would expand $(NAME).
    json!({"name": name, "value": value.replace('$', "$$")})
}

/// Returns the port of `HOST:PORT` or of a URL, for a network policy.
pub(in crate::cli) fn port(address: &str) -> Option<u16> {
    let url: http::Uri = address.parse().ok()?;
    url.port_u16().or_else(|| match url.scheme_str()? {
        "http" | "ws" => Some(80),
        "socks5" | "socks5h" => Some(1080),
        "mqtt" => Some(1883),
        "mqtts" => Some(8883),
        _ => Some(443),
    })
}
