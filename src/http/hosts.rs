//! Restricts the host names that the endpoints accept.
//!
//! A page on another site can make a browser send requests into this network. By pointing its own
//! name here (DNS rebinding), it can also read the responses. Such requests always carry that name
//! as their host, while probes and Prometheus use IP addresses.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// Host names accepted over HTTP in addition to IP addresses and `localhost`.
pub(super) type AllowedHosts = Arc<[String]>;

/// Rejects requests for unknown hosts, and cross-site requests.
pub(super) async fn guard(
    State(allowed): State<AllowedHosts>,
    request: Request,
    next: Next,
) -> Response {
    match rejection(request.uri(), request.headers(), &allowed) {
        Some(rejection) => rejection.into_response(),
        None => next.run(request).await,
    }
}

fn rejection(uri: &Uri, headers: &HeaderMap, allowed: &[String]) -> Option<(StatusCode, String)> {
    let authority = uri.authority().map(Authority::as_str);
    let host = authority.or_else(|| header_text(headers, header::HOST));
    if let Some(host) = host.filter(|host| !is_allowed(host, allowed)) {
        let message = format!(
            "host {host:?} is not allowed: use an IP address, or add the name to \
             telemetry.allowed_hosts\n"
        );
        return Some((StatusCode::MISDIRECTED_REQUEST, message));
    }
    is_cross_site(headers, host).then(|| {
        let message = "cross-site requests are not allowed\n";
        (StatusCode::FORBIDDEN, message.to_owned())
    })
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Strips the port from `name:port` or `[address]:port`.
fn host_name(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    }
}

fn is_allowed(host: &str, allowed: &[String]) -> bool {
    let name = host_name(host).trim_end_matches('.');
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || allowed.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Returns whether another site's page made the request. Following a link does not count.
fn is_cross_site(headers: &HeaderMap, host: Option<&str>) -> bool {
    let named = |name| header_text(headers, HeaderName::from_static(name));
    let is_link = named("sec-fetch-mode") == Some("navigate");
    if named("sec-fetch-site") == Some("cross-site") && !is_link {
        return true;
    }
    let origin = header_text(headers, header::ORIGIN);
    let origin_parts = origin.and_then(|origin| origin.split_once("://"));
    match (origin, origin_parts, host) {
        (Some(_), Some((_, authority)), Some(host)) => !authority.eq_ignore_ascii_case(host),
        (Some(_), ..) => true,
        (None, ..) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_localhost_and_configured_hosts_are_allowed() {
        let allowed = ["muster.example.org".to_owned()];
        for host in [
            "127.0.0.1:9090",
            "10.0.0.7",
            "[::1]:9090",
            "[fe80::1]",
            "localhost:9090",
            "LOCALHOST.",
            "Muster.example.org:80",
        ] {
            assert!(is_allowed(host, &allowed), "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:9090",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "x.muster.example.org",
            "",
            "[evil.example]",
        ] {
            assert!(!is_allowed(host, &allowed), "{host}");
        }
    }

    #[test]
    fn cross_site_detection_exempts_links_and_same_origin_requests() {
        let cross_site = |pairs: &[(&'static str, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                let name = HeaderName::from_static(name);
                (name, value.parse().unwrap())
            });
            is_cross_site(&pairs.collect(), Some("127.0.0.1:9090"))
        };
        assert!(!cross_site(&[]));
        assert!(!cross_site(&[("origin", "http://127.0.0.1:9090")]));
        assert!(!cross_site(&[("sec-fetch-site", "same-origin")]));
        let link = [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-mode", "navigate"),
        ];
        assert!(!cross_site(&link));
        assert!(cross_site(&[("origin", "http://evil.example")]));
        assert!(cross_site(&[("origin", "null")]));
        assert!(cross_site(&[
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-mode", "no-cors")
        ]));
    }
}
