//! Takes the parameters out of a connection string that libpq knows and tokio-postgres does not.
//!
//! A URL parser would refuse several hosts with ports, and `form_urlencoded` would read `+` as a space.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

const OURS: &[&str] = &[
    "sslmode",
    "ssl",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "target_session_attrs",
    "gssencmode",
    "ssl_min_protocol_version",
    // These change nothing for muster.
    "client_encoding",
    "fallback_application_name",
    "sslcompression",
    "sslsni",
];

pub(super) type Parameters = BTreeMap<String, String>;

/// Returns a URL or a string of `key=value` pairs without those parameters, and their values.
pub(super) fn split(text: &str) -> (String, Parameters) {
    let (text, mut ours) = (text.trim(), Parameters::new());
    let mut is_other = |key: &str, value: String| {
        let is_ours = OURS.contains(&key);
        ours.extend(is_ours.then(|| (key.to_owned(), value)));
        !is_ours
    };
    if !text.starts_with("postgres://") && !text.starts_with("postgresql://") {
        let (mut rest, mut others) = (text, String::new());
        while let Some((key, value, after)) = pair(rest) {
            if is_other(key, value) {
                others.push_str(&rest[..rest.len() - after.len()]);
            }
            rest = after;
        }
        return (others + rest, ours);
    }
    // A password may have a question mark.
    let login = text.find("://").map_or(0, |at| at + 3);
    let server = text[login..].split('/').next().unwrap_or_default();
    let host = login + server.find('@').unwrap_or_default();
    let Some(start) = text[host..].find('?').map(|at| host + at) else {
        return (text.to_owned(), ours);
    };
    let others = text[start + 1..].split('&').filter(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(value).decode_utf8_lossy();
        !pair.is_empty() && is_other(key, value.into_owned())
    });
    let query = others.collect::<Vec<_>>().join("&");
    (format!("{}?{query}", &text[..start]), ours)
}

/// Reads `key = value` or `key='a \' b'`, and returns the rest too.
fn pair(text: &str) -> Option<(&str, String, &str)> {
    let (key, rest) = text.split_once('=')?;
    let rest = rest.trim_start();
    let is_quoted = rest.starts_with('\'');
    let (mut chars, mut value) = (rest[usize::from(is_quoted)..].chars(), String::new());
    loop {
        let before = chars.as_str();
        match chars.next() {
            Some('\\') => value.push(chars.next()?),
            Some('\'') if is_quoted => return Some((key.trim(), value, chars.as_str())),
            None if is_quoted => return None,
            Some(char) if is_quoted || !char.is_whitespace() => value.push(char),
            _ => return Some((key.trim(), value, before)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_keep_what_is_not_ours() {
        for (text, rest, file) in [
            (
                "postgres://u:sslmode=x?@h/d?sslrootcert=a%20b&port=1&",
                "postgres://u:sslmode=x?@h/d?port=1",
                "a b",
            ),
            (
                r"password='a sslmode=b' sslrootcert = 'it\'s' host=h",
                "password='a sslmode=b' host=h",
                "it's",
            ),
            ("sslrootcert=f host='h", " host='h", "f"),
        ] {
            let ours = [("sslrootcert".to_owned(), file.to_owned())].into();
            assert_eq!(split(text), (rest.to_owned(), ours));
        }
    }
}
