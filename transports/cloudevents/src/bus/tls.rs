//! Loads certificates, which may be rotated while a connection is open.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_net::pem;
use ring::digest::{Context, SHA256};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use tracing::warn;

/// TLS settings. The system's root certificates are always trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// An additional CA.
    pub ca: Option<Pem>,
    /// The client certificate and key.
    pub identity: Option<(Pem, Pem)>,
    /// Interval between checks for changed files. A new pair is used immediately.
    pub check_interval: Duration,
}

/// A source of PEM data.
#[derive(Clone, PartialEq, Eq)]
pub enum Pem {
    /// A file.
    File(PathBuf),
    /// Inline data.
    Data(Vec<u8>),
}

/// Omits inline data, which may contain keys.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Data(_) => f.write_str("Data"),
        }
    }
}

/// Certificates or keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("failed to read {what} {path}: {error}")]
    Read {
        /// The role of the file, such as "the CA".
        what: &'static str,
        /// The file.
        path: String,
        /// The cause.
        error: std::io::Error,
    },
    /// A file or inline data is invalid.
    #[error("{what} {path} cannot be used: {error}")]
    Malformed {
        /// The role of the data, such as "the CA".
        what: &'static str,
        /// The file.
        path: String,
        /// The cause.
        error: String,
    },
    /// The certificate does not match the key.
    #[error("the client certificate {path} and its key do not match: {error}")]
    Pair {
        /// The certificate file.
        path: String,
        /// The cause.
        error: String,
    },
}

fn path(pem: &Pem) -> String {
    match pem {
        Pem::File(path) => path.display().to_string(),
        Pem::Data(_) => "in the config".to_owned(),
    }
}

fn bytes(what: &'static str, pem: &Pem) -> Result<Vec<u8>, TlsError> {
    match pem {
        Pem::Data(bytes) => Ok(bytes.clone()),
        Pem::File(file) => std::fs::read(file).map_err(|error| TlsError::Read {
            what,
            path: path(pem),
            error,
        }),
    }
}

fn malformed(what: &'static str, source: &Pem, error: impl std::fmt::Display) -> TlsError {
    TlsError::Malformed {
        what,
        path: path(source),
        error: error.to_string(),
    }
}

fn certificates(
    what: &'static str,
    source: &Pem,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&bytes(what, source)?).map_err(|error| malformed(what, source, error))
}

/// The TLS configuration, reloaded for each connection.
#[derive(Debug, Clone)]
pub struct TlsSource {
    tls: Tls,
    last: Option<(Fingerprint, Arc<ClientConfig>)>,
}

/// A hash of the certificates and the key.
type Fingerprint = Vec<u8>;

impl TlsSource {
    /// Creates a source that has not read its files yet.
    pub const fn new(tls: Tls) -> Self {
        Self { tls, last: None }
    }

    /// Returns how often to call [`Self::has_changed`].
    pub const fn check_interval(&self) -> Duration {
        self.tls.check_interval
    }

    /// Loads the current files. Falls back to the previous configuration if they are invalid, as
    /// when only half of a pair has been replaced.
    ///
    /// # Errors
    ///
    /// Fails if the files are invalid and there is no previous configuration.
    pub fn load(&mut self) -> Result<Arc<ClientConfig>, TlsError> {
        match self.read() {
            Ok((fingerprint, config)) => {
                self.last = Some((fingerprint, config.clone()));
                Ok(config)
            }
            Err(error) => match &self.last {
                Some((_, config)) => {
                    warn!(%error, "failed to reload certificates, keeping the previous ones");
                    Ok(config.clone())
                }
                None => Err(error),
            },
        }
    }

    /// Returns whether the files are valid and differ from the loaded ones.
    pub fn has_changed(&self) -> bool {
        let last = self.last.as_ref().map(|(fingerprint, _)| fingerprint);
        self.read()
            .is_ok_and(|(fingerprint, _)| Some(&fingerprint) != last)
    }

    fn read(&self) -> Result<(Fingerprint, Arc<ClientConfig>), TlsError> {
        let mut digest = Context::new(&SHA256);
        let mut roots = pem::system_roots();
        if let Some(ca) = &self.tls.ca {
            let authorities = certificates("the CA", ca)?;
            for certificate in &authorities {
                digest.update(certificate);
            }
            let extra = pem::roots(authorities).map_err(|error| malformed("the CA", ca, error))?;
            roots.extend(extra.roots);
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let unsupported = |error: rustls::Error| TlsError::Malformed {
            what: "TLS",
            path: String::new(),
            error: error.to_string(),
        };
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unsupported)?
            .with_root_certificates(roots);
        let Some((certificate, key)) = &self.tls.identity else {
            let config = config.with_no_client_auth();
            return Ok((digest.finish().as_ref().to_vec(), Arc::new(config)));
        };
        let chain = certificates("the client certificate", certificate)?;
        for certificate in &chain {
            digest.update(certificate);
        }
        let bytes = bytes("the client key", key)?;
        digest.update(&bytes);
        let parsed =
            pem::private_key(&bytes).map_err(|error| malformed("the client key", key, error))?;
        let config = config
            .with_client_auth_cert(chain, parsed)
            .map_err(|error| TlsError::Pair {
                path: path(certificate),
                error: error.to_string(),
            })?;
        Ok((digest.finish().as_ref().to_vec(), Arc::new(config)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    struct Pair {
        certificate: String,
        key: String,
    }

    fn pair() -> Pair {
        let made = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
        Pair {
            certificate: made.cert.pem(),
            key: made.signing_key.serialize_pem(),
        }
    }

    fn source(dir: &Path) -> TlsSource {
        let file = |name: &str| Pem::File(dir.join(name));
        TlsSource::new(Tls {
            ca: None,
            identity: Some((file("crt"), file("key"))),
            check_interval: std::time::Duration::ZERO,
        })
    }

    #[test]
    fn a_rotated_pair_is_loaded_once_both_files_match() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let (old, new) = (pair(), pair());
        write("crt", &old.certificate);
        write("key", &old.key);
        let mut source = source(dir.path());
        let first = source.load().unwrap();
        assert!(!source.has_changed());
        write("key", &new.key);
        assert!(!source.has_changed(), "only the key was replaced");
        assert!(Arc::ptr_eq(&source.load().unwrap(), &first));
        write("crt", &new.certificate);
        assert!(source.has_changed());
        assert!(!Arc::ptr_eq(&source.load().unwrap(), &first));
        assert!(!source.has_changed());
    }

    #[test]
    fn errors_name_the_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let error = || source(dir.path()).load().unwrap_err().to_string();
        assert!(error().starts_with("failed to read the client certificate"));
        write("crt", "no PEM");
        assert!(error().ends_with("it has no certificate"), "{}", error());
        write("crt", &pair().certificate);
        assert!(error().starts_with("failed to read the client key"));
        write("key", "no PEM");
        assert!(error().starts_with("the client key"), "{}", error());
        write("key", &pair().key);
        assert!(error().contains("do not match"), "{}", error());
        let ca = Tls {
            ca: Some(Pem::Data(b"?".to_vec())),
            ..Tls::default()
        };
        let error = TlsSource::new(ca).load().unwrap_err().to_string();
        assert!(
            error.starts_with("the CA in the config cannot be used"),
            "{error}"
        );
    }
}
