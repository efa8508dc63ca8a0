//! The `[proxy]` section.

use std::path::PathBuf;

use muster_net::client::Proxies;
use serde::Deserialize;

use super::problem::Conflict;

/// The proxy for outgoing connections. What is unset comes from the environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Proxy {
    /// Replaces `HTTPS_PROXY` and `HTTP_PROXY`.
    pub url: Option<String>,
    /// Replaces `NO_PROXY`.
    pub no_proxy: Option<String>,
    /// CAs that verify an `https` proxy, beside the system's.
    pub ca_file: Option<PathBuf>,
}

impl Proxy {
    /// Makes all later connections of the process follow these settings.
    pub fn install(&self) {
        let mut proxies = Proxies::from_environment();
        if self.url.is_some() {
            (proxies.http, proxies.https) = (self.url.clone(), self.url.clone());
        }
        if let Some(hosts) = &self.no_proxy {
            proxies.no_proxy.clone_from(hosts);
        }
        proxies.ca_file.clone_from(&self.ca_file);
        proxies.install();
    }

    pub(super) fn conflict(&self) -> Option<Conflict> {
        let url = self.url.as_ref()?;
        let error = url.parse::<muster_net::client::Proxy>().err()?;
        Some(Conflict {
            key: "proxy.url",
            found: "a URL".to_owned(),
            rule: format!("is invalid: {error}"),
            others: &[],
        })
    }
}
