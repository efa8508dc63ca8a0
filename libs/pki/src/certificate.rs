//! The fields of a certificate that identify its holder.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

use crate::{Key, PkiError, Subject, der};

pub(crate) const LABEL: &str = "CERTIFICATE";

/// A parsed certificate. Parsing does not verify its signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Its holder.
    pub subject: Subject,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
    /// Empty without the extension.
    pub(crate) key_id: Vec<u8>,
    issuer_key_id: Vec<u8>,
    pub(crate) subject_der: Vec<u8>,
    public_key: Vec<u8>,
}

impl Certificate {
    /// Parses the first certificate in a PEM text of at most 32 KiB.
    ///
    /// # Errors
    ///
    /// Fails if there is none or it is malformed.
    pub fn parse(pem: &[u8]) -> Result<Self, PkiError> {
        Self::from_der(&der::blocks(pem, LABEL)?[0])
    }

    /// Like [`Self::parse`], for all certificates.
    ///
    /// # Errors
    ///
    /// Fails if there is none or one is malformed.
    pub fn parse_all(pem: &[u8]) -> Result<Vec<Self>, PkiError> {
        let blocks = der::blocks(pem, LABEL)?;
        blocks.iter().map(|der| Self::from_der(der)).collect()
    }

    /// Parses DER.
    ///
    /// # Errors
    ///
    /// Fails if it is malformed.
    pub fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(PkiError::malformed("certificate"))?;
        // Only the last hours of the year 9999 are out of range.
        let time = |at: ASN1Time| Timestamp::from_second(at.timestamp()).unwrap_or(Timestamp::MAX);
        let mut certificate = Self {
            subject: Subject::of(parsed.subject())?,
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            key_id: Vec::new(),
            issuer_key_id: Vec::new(),
            subject_der: parsed.subject().as_raw().to_vec(),
            public_key: parsed.public_key().raw.to_vec(),
        };
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => certificate.key_id = id.0.to_vec(),
                ParsedExtension::AuthorityKeyIdentifier(issuer) => {
                    let id = issuer.key_identifier.as_ref();
                    certificate.issuer_key_id = id.map(|id| id.0.to_vec()).unwrap_or_default();
                }
                _ => {}
            }
        }
        Ok(certificate)
    }

    /// Returns whether it certifies this key.
    pub fn is_for(&self, key: &Key) -> bool {
        self.public_key == key.public_key()
    }

    /// Returns the identifier of its key in hex, or the empty string.
    pub fn key_id(&self) -> String {
        hex::encode(&self.key_id)
    }

    /// Returns the [`key_id`](Self::key_id) of its issuer, or the empty string.
    pub fn issuer_key_id(&self) -> String {
        hex::encode(&self.issuer_key_id)
    }
}
