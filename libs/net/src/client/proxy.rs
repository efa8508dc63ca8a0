//! The address of a proxy, and its login.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;

/// A proxy's URL is unusable. The message does not quote it, because it may have a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// It has no valid host or port.
    #[error("expected a URL such as http://USER:PASSWORD@proxy.example.org:3128")]
    Malformed,
    /// Its scheme is unknown.
    #[error("the scheme of a proxy must be http, https or socks5")]
    Scheme,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
    Socks,
}

/// A proxy. It is displayed without its login.
///
/// ```
/// let proxy: muster_net::client::Proxy = "ann:p%40ss@proxy.example.org:3128".parse()?;
/// assert_eq!(proxy.to_string(), "http://proxy.example.org:3128");
/// # Ok::<(), muster_net::client::ProxyError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    pub(super) scheme: Scheme,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) login: Option<(String, String)>,
}

impl Proxy {
    /// Returns the header `Proxy-Authorization`, if the URL has a login.
    pub fn authorization(&self) -> Option<HeaderValue> {
        let (user, password) = self.login.as_ref()?;
        basic(user, password)
    }
}

/// Returns the header `Authorization` for the login in a URL, if it has one.
pub fn basic_login(url: &Uri) -> Option<HeaderValue> {
    let (user, password) = decode(url.authority()?.as_str().rsplit_once('@')?.0);
    basic(&user, &password)
}

fn basic(user: &str, password: &str) -> Option<HeaderValue> {
    let pair = STANDARD.encode(format!("{user}:{password}"));
    let mut header = HeaderValue::try_from(format!("Basic {pair}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

fn decode(login: &str) -> (String, String) {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (decode(user), decode(password))
}

impl FromStr for Proxy {
    type Err = ProxyError;

    fn from_str(url: &str) -> Result<Self, ProxyError> {
        let url = url.trim();
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (scheme, default_port) = match &*scheme.to_ascii_lowercase() {
            "http" => (Scheme::Http, 80),
            "https" => (Scheme::Https, 443),
            "socks5" | "socks5h" => (Scheme::Socks, 1080),
            _ => return Err(ProxyError::Scheme),
        };
        let (login, address) = match rest.rsplit_once('@') {
            Some((login, address)) => (Some(decode(login)), address),
            None => (None, rest),
        };
        let address = address.split('/').next().unwrap_or_default();
        let address: http::uri::Authority = address.parse().map_err(|_| ProxyError::Malformed)?;
        let has_bad_port = address.port().is_none() && address.as_str() != address.host();
        if address.host().is_empty() || has_bad_port {
            return Err(ProxyError::Malformed);
        }
        Ok(Self {
            scheme,
            host: address.host().to_owned(),
            port: address.port_u16().unwrap_or(default_port),
            login,
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
            Scheme::Socks => "socks5",
        };
        write!(f, "{scheme}://{}:{}", self.host, self.port)
    }
}

/// Omits the login.
impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them() {
        for (url, expected) in [
            ("proxy", Ok("http://proxy:80")),
            (" HTTP://a:b@c@proxy:3128/\n", Ok("http://proxy:3128")),
            ("https://[fd00::1]", Ok("https://[fd00::1]:443")),
            ("socks5h://proxy", Ok("socks5://proxy:1080")),
            ("ftp://proxy", Err(ProxyError::Scheme)),
            ("http://", Err(ProxyError::Malformed)),
            ("http://proxy:99999", Err(ProxyError::Malformed)),
        ] {
            let parsed = url.parse::<Proxy>().map(|it| format!("{it:?}"));
            assert_eq!(parsed, expected.map(str::to_owned), "{url}");
        }
        let proxy: Proxy = "corp%5Cann:p%40ss@proxy".parse().unwrap();
        assert_eq!(proxy.login, Some((r"corp\ann".into(), "p@ss".into())));
    }
}
