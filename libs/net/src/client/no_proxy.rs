//! The hosts that are reached without a proxy, by the rules of Go's `httpproxy` package.

use std::net::IpAddr;

use ipnet::IpNet;

/// Returns whether a list in the form of `NO_PROXY` exempts a host. Loopback is always exempt.
pub(super) fn exempts(list: &str, host: &str, port: u16) -> bool {
    let host = host.to_ascii_lowercase();
    let ip = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    if host == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) {
        return true;
    }
    let mut entries = list.split(',').map(|it| it.trim().to_ascii_lowercase());
    entries.any(|entry| {
        if let Ok(network) = entry.parse::<IpNet>() {
            return ip.is_some_and(|ip| network.contains(&ip));
        }
        let (name, only_port) = split_port(&entry);
        let has_host = match (name.parse::<IpAddr>(), ip) {
            (Ok(wanted), _) => ip == Some(wanted.to_canonical()),
            (Err(_), Some(_)) => false,
            (Err(_), None) => is_in_domain(&host, name),
        };
        entry == "*" || has_host && only_port.is_none_or(|it| it == port.to_string())
    })
}

fn split_port(entry: &str) -> (&str, Option<&str>) {
    match entry.rsplit_once(':') {
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => (
            name.trim_matches(['[', ']']),
            Some(port).filter(|port| !port.is_empty()),
        ),
        _ => (entry, None),
    }
}

/// `.a.b` and `*.a.b` stand for the subdomains only, and `a.b` also for itself.
fn is_in_domain(host: &str, domain: &str) -> bool {
    let domain = if domain.starts_with("*.") {
        &domain[1..]
    } else {
        domain
    };
    let prefix = host.strip_suffix(domain).filter(|_| !domain.is_empty());
    prefix.is_some_and(|it| it.is_empty() || it.ends_with('.') || domain.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_exempt_as_in_go() {
        let list = "Corp.example, .sub.example,*.wild.example ,api.example:6443,10.0.0.0/8,\
                    192.0.2.1,192.0.2.2:80,2001:db8::1,[2001:db8::2]:443,fd00::/8,,:1";
        for (host, port, is_exempt) in [
            ("localhost", 1, true),
            ("127.0.0.2", 1, true),
            ("::1", 1, true),
            ("corp.example", 1, true),
            ("a.b.CORP.example", 1, true),
            ("othercorp.example", 1, false),
            ("sub.example", 1, false),
            ("a.sub.example", 1, true),
            ("wild.example", 1, false),
            ("a.wild.example", 1, true),
            ("api.example", 6443, true),
            ("api.example", 443, false),
            ("10.200.0.1", 1, true),
            ("::ffff:10.0.0.1", 1, true),
            ("11.0.0.1", 1, false),
            ("192.0.2.1", 1, true),
            ("192.0.2.2", 80, true),
            ("192.0.2.2", 81, false),
            ("2001:db8::1", 1, true),
            ("2001:db8::2", 443, true),
            ("2001:db8::2", 444, false),
            ("fd12::1", 1, true),
            ("elsewhere.example", 1, false),
        ] {
            assert_eq!(exempts(list, host, port), is_exempt, "{host} {port}");
        }
        assert!(exempts("a, *", "192.0.2.9", 1));
        assert!(!exempts("", "a", 1));
    }
}
