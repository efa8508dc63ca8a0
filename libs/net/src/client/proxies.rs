//! The proxies of this process.

use std::io;
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};

use super::no_proxy::exempts;
use super::proxy::Proxy;

static INSTALLED: OnceLock<Proxies> = OnceLock::new();
static OF_ENVIRONMENT: LazyLock<Proxies> = LazyLock::new(Proxies::from_environment);

/// Decides which hosts are reached through which proxy, as Go programs such as kubectl do.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proxies {
    /// The URL of the proxy for plain HTTP.
    pub http: Option<String>,
    /// The URL of the proxy for everything else.
    pub https: Option<String>,
    /// The hosts that are reached directly, in the form of `NO_PROXY`.
    pub no_proxy: String,
    /// CAs that verify an `https` proxy, beside the system's. It is read for every connection.
    pub ca_file: Option<PathBuf>,
}

/// Omits the URLs, which may have passwords.
impl std::fmt::Debug for Proxies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proxies")
            .field("no_proxy", &self.no_proxy)
            .finish_non_exhaustive()
    }
}

impl Proxies {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`, or else their lower-case forms.
    pub fn from_environment() -> Self {
        let read = |name: &str| {
            let value = |name: &str| std::env::var(name).ok().filter(|it| !it.trim().is_empty());
            value(name).or_else(|| value(&name.to_ascii_lowercase()))
        };
        Self {
            http: read("HTTP_PROXY"),
            https: read("HTTPS_PROXY"),
            no_proxy: read("NO_PROXY").unwrap_or_default(),
            ca_file: None,
        }
    }

    /// Uses these for all later connections, instead of the environment's. Only the first call counts.
    pub fn install(self) {
        INSTALLED.get_or_init(|| self);
    }

    /// Returns the proxies in use.
    pub fn current() -> &'static Self {
        INSTALLED.get().unwrap_or_else(|| &OF_ENVIRONMENT)
    }

    /// A malformed URL is an error, so that a proxy is never bypassed by accident.
    pub(super) fn select(&self, host: &str, port: u16, is_http: bool) -> io::Result<Option<Proxy>> {
        let (url, variable) = if is_http {
            (&self.http, "HTTP_PROXY")
        } else {
            (&self.https, "HTTPS_PROXY")
        };
        let url = url.as_ref();
        url.filter(|_| !exempts(&self.no_proxy, host, port))
            .map(|url| url.parse())
            .transpose()
            .map_err(|error| io::Error::other(format!("{variable}: {error}")))
    }
}
