//! String formats that the real server checks.

use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use muster_apimachinery::go_duration;
use muster_apimachinery::validation::is_dns_subdomain;

/// Returns whether the text has the format, or when the format is not checked.
pub(super) fn matches(format: &str, text: &str) -> bool {
    match format {
        "date-time" | "datetime" => {
            text.contains(['T', 't']) && text.parse::<jiff::Timestamp>().is_ok()
        }
        "date" => text.parse::<jiff::civil::Date>().is_ok(),
        "byte" => base64::engine::general_purpose::STANDARD
            .decode(text)
            .is_ok(),
        "ipv4" => text.parse::<Ipv4Addr>().is_ok(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "cidr" => is_cidr(text),
        "uuid" | "uuid3" | "uuid4" | "uuid5" => is_uuid(text),
        "uri" => text
            .parse::<http::Uri>()
            .is_ok_and(|u| u.scheme().is_some() || text.starts_with('/')),
        "email" => text
            .split_once('@')
            .is_some_and(|(a, b)| !a.is_empty() && !b.is_empty()),
        "hostname" => text.len() <= 255 && is_dns_subdomain(&text.to_ascii_lowercase()),
        "duration" => go_duration::is_well_formed(text),
        _ => true,
    }
}

fn is_cidr(text: &str) -> bool {
    text.split_once('/').is_some_and(|(address, bits)| {
        let max = if address.parse::<Ipv4Addr>().is_ok() {
            32
        } else if address.parse::<Ipv6Addr>().is_ok() {
            128
        } else {
            return false;
        };
        bits.parse::<u8>().is_ok_and(|b| b <= max)
    })
}

fn is_uuid(text: &str) -> bool {
    let digits = text.replace('-', "");
    digits.len() == 32 && digits.bytes().all(|b| b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_accept_and_refuse() {
        let cases = [
            ("date-time", "2026-01-02T03:04:05Z", true),
            ("date-time", "2026-01-02", false),
            ("date", "2026-01-02", true),
            ("byte", "YQ==", true),
            ("byte", "Y!", false),
            ("ipv4", "1.2.3.4", true),
            ("ipv4", "1.2.3", false),
            ("ipv6", "::1", true),
            ("cidr", "10.0.0.0/8", true),
            ("cidr", "10.0.0.0/33", false),
            ("uuid", "123e4567-e89b-12d3-a456-426614174000", true),
            ("uri", "https://x.io/a", true),
            ("uri", "no uri", false),
            ("duration", "1h30m", true),
            ("duration", "1.5ms", true),
            ("duration", "5", false),
            ("duration", "", false),
            ("hostname", "a.b", true),
            ("email", "a@b", true),
            ("something", "else", true),
        ];
        for (format, text, want) in cases {
            assert_eq!(matches(format, text), want, "{format} {text}");
        }
    }
}
