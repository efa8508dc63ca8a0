//! The parts that OCM's configuration files for its drivers have in common.

use std::path::PathBuf;
use std::time::Duration;

use muster_apimachinery::go_duration;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::tls::{Pem, Tls};
use crate::TopicError;

/// The interval at which sdk-go checks certificate files.
const CHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The driver configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The YAML is malformed, or a value has the wrong type.
    #[error("{0}")]
    Malformed(String),
    /// A key is missing.
    #[error("{0} is required")]
    Required(&'static str),
    /// A token would be sent without TLS.
    #[error("setting token requires authority certificates")]
    TokenWithoutCa,
    /// Only one of the client certificate and its key is set.
    #[error("either both or none of clientCertFile and clientKeyFile must be set")]
    IncompleteKeyPair,
    /// A value is invalid.
    #[error("{key} {value:?} {expected}")]
    Value {
        /// The key.
        key: &'static str,
        /// Its value.
        value: String,
        /// The requirement that it violates.
        expected: &'static str,
    },
    /// The topics are invalid.
    #[error(transparent)]
    Topics(#[from] TopicError),
}

/// A duration as Go reads it from YAML.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum GoDuration {
    /// A plain number.
    Nanoseconds(u64),
    /// A text such as `1m30s`.
    Text(String),
}

impl GoDuration {
    /// Converts the value of `key`.
    ///
    /// # Errors
    ///
    /// Fails if the text is not a duration.
    pub fn read(self, key: &'static str) -> Result<Duration, ConfigError> {
        match self {
            Self::Nanoseconds(nanoseconds) => Ok(Duration::from_nanos(nanoseconds)),
            Self::Text(text) => go_duration::parse(&text).map_err(|_| ConfigError::Value {
                key,
                value: text,
                expected: "is not a valid duration (example: 1m30s)",
            }),
        }
    }
}

/// Parses a file.
///
/// # Errors
///
/// Fails if the YAML is malformed or a value has the wrong type.
pub fn parse<T: DeserializeOwned>(yaml: &str) -> Result<T, ConfigError> {
    serde_saphyr::from_str(yaml).map_err(|error| ConfigError::Malformed(error.to_string()))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TlsKeys {
    ca_file: String,
    ca_data: String,
    client_cert_file: String,
    client_cert_data: String,
    client_key_file: String,
    client_key_data: String,
}

/// Returns the TLS settings of a file. Given a CA but no client certificate, sdk-go connects without
/// TLS, whereas muster uses the CA.
///
/// # Errors
///
/// Fails if inline data is not base64, or only half of the key pair is set.
pub fn tls(yaml: &str) -> Result<Option<Tls>, ConfigError> {
    let keys: TlsKeys = parse(yaml)?;
    let ca = pem("caData", &keys.ca_file, &keys.ca_data)?;
    let certificate = pem(
        "clientCertData",
        &keys.client_cert_file,
        &keys.client_cert_data,
    )?;
    let key = pem(
        "clientKeyData",
        &keys.client_key_file,
        &keys.client_key_data,
    )?;
    let identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err(ConfigError::IncompleteKeyPair),
    };
    Ok((ca.is_some() || identity.is_some()).then_some(Tls {
        ca,
        identity,
        check_interval: CHECK_INTERVAL,
    }))
}

fn pem(key: &'static str, file: &str, data: &str) -> Result<Option<Pem>, ConfigError> {
    use base64::Engine;
    // Inline data takes precedence, as in sdk-go. Go encodes bytes in YAML as base64.
    if !data.is_empty() {
        let standard = base64::engine::general_purpose::STANDARD;
        let compact: String = data.split_whitespace().collect();
        return match standard.decode(compact) {
            Ok(bytes) => Ok(Some(Pem::Data(bytes))),
            Err(_) => Err(ConfigError::Value {
                key,
                value: "(data)".to_owned(),
                expected: "is not valid base64",
            }),
        };
    }
    Ok((!file.is_empty()).then(|| Pem::File(PathBuf::from(file))))
}
