//! Certificate signing requests (PKCS #10).

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;
use yasna::Tag;

use crate::{Key, PkiError, Subject, der};

const LABEL: &str = "CERTIFICATE REQUEST";

/// A request whose signature has been verified. Its extensions are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningRequest {
    /// The identity that it asks for.
    pub subject: Subject,
    pub(crate) public_key: Vec<u8>,
}

impl SigningRequest {
    /// Returns a request for a certificate of `key`, as PEM.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn create(subject: &Subject, key: &Key) -> Result<String, PkiError> {
        let content = yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields.next().write_u8(0);
                subject.write(fields.next());
                fields.next().write_der(&key.public_key());
                let attributes = |writer: yasna::DERWriter<'_>| writer.write_set(|_| {});
                fields
                    .next()
                    .write_tagged_implicit(Tag::context(0), attributes);
            });
        });
        der::signed(LABEL, &content, key)
    }

    /// Parses the first request in a PEM text of at most 32 KiB.
    ///
    /// # Errors
    ///
    /// Fails if there is none, or if it is malformed or not signed by its own key.
    pub fn parse(pem: &[u8]) -> Result<Self, PkiError> {
        let blocks = der::blocks(pem, LABEL)?;
        let (_, request) = X509CertificationRequest::from_der(&blocks[0])
            .map_err(PkiError::malformed("request"))?;
        request
            .verify_signature()
            .map_err(|_| PkiError::Signature)?;
        let info = &request.certification_request_info;
        Ok(Self {
            subject: Subject::of(&info.subject)?,
            public_key: info.subject_pki.raw.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> String {
        let subject = Subject::new("alice", ["a", "b", "c"]);
        SigningRequest::create(&subject, &Key::generate().unwrap()).unwrap()
    }

    #[test]
    fn a_request_keeps_all_groups() {
        let parsed = SigningRequest::parse(request().as_bytes()).unwrap();
        assert_eq!(parsed.subject, Subject::new("alice", ["a", "b", "c"]));
    }

    #[test]
    fn a_request_with_another_subject_has_an_invalid_signature() {
        let mut content = der::blocks(request().as_bytes(), LABEL).unwrap().remove(0);
        let at = content
            .windows(5)
            .position(|text| text == b"alice")
            .unwrap();
        content[at..at + 5].copy_from_slice(b"admin");
        let forged = pem::encode(&pem::Pem::new(LABEL, content));
        assert_eq!(
            SigningRequest::parse(forged.as_bytes()),
            Err(PkiError::Signature)
        );
    }

    #[test]
    fn other_input_is_rejected() {
        let parse = |text: String| SigningRequest::parse(text.as_bytes()).unwrap_err();
        assert_eq!(
            parse(request().replace(" REQUEST", "")),
            PkiError::NoBlock(LABEL)
        );
        assert_eq!(parse(request().repeat(100)), PkiError::TooLarge(32 << 10));
        let truncated = pem::encode(&pem::Pem::new(LABEL, [0x30, 9, 1]));
        assert!(matches!(parse(truncated), PkiError::Malformed { .. }));
    }
}
