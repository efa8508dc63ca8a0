//! Certificates, private keys and trust roots from PEM data.
//!
//! Sections of other kinds are skipped, so one file can hold both a chain and its key.

use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Unusable PEM data. The caller names its source.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// A section is malformed, or the private key is missing.
    #[error(transparent)]
    Parse(#[from] pem::Error),
    /// There is no certificate section.
    #[error("it has no certificate")]
    NoCertificate,
}

/// Parses all certificates, in order.
///
/// # Errors
///
/// Fails if a section is malformed or there is no certificate.
pub fn certificates(data: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let certificates = CertificateDer::pem_slice_iter(data).collect::<Result<Vec<_>, _>>()?;
    if certificates.is_empty() {
        return Err(PemError::NoCertificate);
    }
    Ok(certificates)
}

/// Parses the first private key.
///
/// # Errors
///
/// Fails if a section is malformed or there is no key.
pub fn private_key(data: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    Ok(PrivateKeyDer::from_pem_slice(data)?)
}

/// Builds a store that trusts exactly these certificates.
///
/// # Errors
///
/// Fails if any of them is invalid.
pub fn roots(certificates: Vec<CertificateDer<'_>>) -> Result<RootCertStore, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// Loads the system's trust roots, skipping unusable ones. The store may be empty.
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate_and_key() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn a_bundle_yields_its_certificates_and_its_key() {
        let (certificate, key) = certificate_and_key();
        let bundle = [certificate, key, certificate_and_key().0].concat();
        let chain = certificates(bundle.as_bytes()).unwrap();
        assert_eq!(roots(chain).unwrap().len(), 2);
        assert!(private_key(bundle.as_bytes()).is_ok());
    }

    #[test]
    fn a_missing_section_is_an_error() {
        let (certificate, key) = certificate_and_key();
        assert!(matches!(
            certificates(key.as_bytes()),
            Err(PemError::NoCertificate)
        ));
        assert!(private_key(certificate.as_bytes()).is_err());
    }

    #[test]
    fn one_bad_certificate_fails_the_bundle() {
        let truncated = certificate_and_key().0 + "-----BEGIN CERTIFICATE-----\nnone\n";
        assert!(matches!(
            certificates(truncated.as_bytes()),
            Err(PemError::Parse(_))
        ));
        let invalid = truncated + "-----END CERTIFICATE-----\n";
        assert!(roots(certificates(invalid.as_bytes()).unwrap()).is_err());
    }
}
