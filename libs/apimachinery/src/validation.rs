//! The syntax of object names, label keys and label values.

/// Maximum length of an RFC 1123 label, such as a namespace name.
pub const MAX_DNS_LABEL: usize = 63;

/// Maximum length of an RFC 1123 subdomain, which most object names are.
pub const MAX_DNS_SUBDOMAIN: usize = 253;

/// Maximum length of a label value, and of a label key without its prefix.
pub const MAX_LABEL_VALUE: usize = 63;

/// Returns whether `text` has the form of an RFC 1123 label: `a`, `a-b`, `1a`.
///
/// Does not check the length; see [`MAX_DNS_LABEL`].
pub fn is_dns_label(text: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    !text.is_empty() && text.bytes().all(inner) && !text.starts_with('-') && !text.ends_with('-')
}

/// Returns whether `text` has the form of an RFC 1123 subdomain: `a`, `a.b-c.d`.
///
/// Does not check the length; see [`MAX_DNS_SUBDOMAIN`].
pub fn is_dns_subdomain(text: &str) -> bool {
    text.split('.').all(is_dns_label)
}

fn is_name_part(text: &str) -> bool {
    let inner = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let edge = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = text.as_bytes();
    text.len() <= MAX_LABEL_VALUE
        && bytes.iter().copied().all(inner)
        && edge(bytes.first())
        && edge(bytes.last())
}

/// Returns whether `text` is a valid label or annotation key: `name` or `dns.domain/name`.
pub fn is_qualified_name(text: &str) -> bool {
    match text.split_once('/') {
        Some((prefix, name)) => {
            is_dns_subdomain(prefix) && prefix.len() <= MAX_DNS_SUBDOMAIN && is_name_part(name)
        }
        None => is_name_part(text),
    }
}

/// Returns whether `text` is a valid label value.
pub fn is_label_value(text: &str) -> bool {
    text.is_empty() || is_name_part(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_name_has_its_own_syntax() {
        let long = "a".repeat(MAX_LABEL_VALUE + 1);
        for (text, label, subdomain, key, value) in [
            ("1a-b", true, true, true, true),
            ("a.b", false, true, true, true),
            ("A_b", false, false, true, true),
            ("a.io/B", false, false, true, false),
            ("", false, false, false, true),
            ("a-", false, false, false, false),
            (long.as_str(), true, true, false, false),
        ] {
            assert_eq!(is_dns_label(text), label, "{text:?}");
            assert_eq!(is_dns_subdomain(text), subdomain, "{text:?}");
            assert_eq!(is_qualified_name(text), key, "{text:?}");
            assert_eq!(is_label_value(text), value, "{text:?}");
        }
    }
}
