//! Parsers for flag values.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// An invalid value on the command line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("\"{0}\" is not KEY=VALUE")]
    KeyValue(String),
    #[error("invalid duration \"{0}\" (examples: 500ms, 60s)")]
    Duration(String),
    #[error("\"{text}\" is not a {kind} name")]
    Name { text: String, kind: &'static str },
    #[error("\"{0}\" is not one of the choices")]
    Choice(String),
    #[error("\"{0}\" is not a revision number (1 or higher)")]
    Revision(String),
    #[error("\"{0}\" is not an HTTPS URL")]
    Url(String),
    #[error("not a certificate in base64; copy the whole line that muster token create prints")]
    Certificate,
}

pub fn key_value(text: &str) -> Result<(String, String), ValueError> {
    text.split_once('=')
        .map(|(key, value)| (key.trim().to_owned(), value.to_owned()))
        .ok_or_else(|| ValueError::KeyValue(text.to_owned()))
}

/// Parses a duration such as `20ms` or `1m30s`.
pub fn duration(text: &str) -> Result<Duration, ValueError> {
    muster_settings::parse_duration(text).ok_or_else(|| ValueError::Duration(text.to_owned()))
}

/// Rejects plain HTTP, which would reveal the token.
pub fn https_url(text: &str) -> Result<String, ValueError> {
    let is_https = text
        .parse::<http::Uri>()
        .is_ok_and(|url| url.scheme_str() == Some("https"));
    is_https
        .then(|| text.to_owned())
        .ok_or_else(|| ValueError::Url(text.to_owned()))
}

/// Converts a certificate from DER in base64 to PEM.
pub fn ca_data(text: &str) -> Result<String, ValueError> {
    let der = STANDARD
        .decode(text)
        .ok()
        .filter(|der| muster_pki::Certificate::from_der(der).is_ok());
    Ok(pem::encode(&pem::Pem::new(
        "CERTIFICATE",
        der.ok_or(ValueError::Certificate)?,
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_on_the_command_line_are_pairs() {
        assert_eq!(
            key_value("a.b=c=d"),
            Ok(("a.b".to_owned(), "c=d".to_owned()))
        );
        assert_eq!(
            key_value("a.b").unwrap_err().to_string(),
            "\"a.b\" is not KEY=VALUE"
        );
        assert!(
            duration("soon")
                .unwrap_err()
                .to_string()
                .contains("invalid duration \"soon\"")
        );
    }
}
