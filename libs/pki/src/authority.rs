//! A certificate authority.

use std::ops::Range;

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose,
};
use yasna::{DERWriter, Tag};

use crate::certificate::LABEL;
use crate::{Certificate, Key, PkiError, SigningRequest, der};

const KEY_USAGE: &[u64] = &[2, 5, 29, 15];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
const AUTHORITY_KEY_ID: &[u64] = &[2, 5, 29, 35];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];

/// A self-signed CA with its key. It does not expire.
#[derive(Debug)]
pub struct Authority {
    pem: String,
    certificate: Certificate,
    key: Key,
}

/// These must stay fixed, because server certificates identify their issuer by them.
fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, "muster-apiserver-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params
}

impl Authority {
    /// Generates a CA.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        let key = Key::generate()?;
        Self::new(ca_params().self_signed(&key.0)?.pem(), key)
    }

    /// Restores a generated CA from its [`pem`](Self::pem) and [`key`](Self::key).
    ///
    /// # Errors
    ///
    /// Fails if the certificate is malformed or for another key.
    pub fn new(pem: String, key: Key) -> Result<Self, PkiError> {
        let certificate = Certificate::parse(pem.as_bytes())?;
        if !certificate.is_for(&key) {
            return Err(PkiError::Mismatch);
        }
        Ok(Self {
            pem,
            certificate,
            key,
        })
    }

    /// Returns its certificate as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns its certificate.
    pub const fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns its private key.
    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// Returns a server certificate for these DNS names and IP addresses as PEM, and its key.
    ///
    /// # Errors
    ///
    /// Fails if a name is not ASCII.
    pub fn issue_server(&self, names: Vec<String>) -> Result<(String, Key), PkiError> {
        let mut params = CertificateParams::new(names)?;
        params
            .distinguished_name
            .push(DnType::CommonName, "muster-apiserver");
        // Python 3.13 and later reject a certificate without it.
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let key = Key::generate()?;
        let certificate = params.signed_by(&key.0, &Issuer::new(ca_params(), &self.key.0))?;
        Ok((certificate.pem(), key))
    }

    /// Returns a client certificate as PEM. It has only the subject and the key of the request, so
    /// it can neither sign others nor pass for a server.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn issue(
        &self,
        request: &SigningRequest,
        validity: Range<Timestamp>,
    ) -> Result<String, PkiError> {
        let serial: [u8; 16] = rand::random();
        let content = yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields
                    .next()
                    .write_tagged(Tag::context(0), |version| version.write_u8(2));
                fields.next().write_bigint_bytes(&serial, true);
                der::signature_algorithm(fields.next());
                fields.next().write_der(&self.certificate.subject_der);
                fields.next().write_sequence(|times| {
                    der::time(times.next(), validity.start);
                    der::time(times.next(), validity.end);
                });
                request.subject.write(fields.next());
                fields.next().write_der(&request.public_key);
                fields
                    .next()
                    .write_tagged(Tag::context(3), |writer| self.client_extensions(writer));
            });
        });
        der::signed(LABEL, &content, &self.key)
    }

    fn client_extensions(&self, writer: DERWriter<'_>) {
        writer.write_sequence(|all| {
            // The first bit is `digitalSignature`.
            der::extension(all.next(), KEY_USAGE, true, |bits| {
                bits.write_bitvec_bytes(&[0x80], 1);
            });
            der::extension(all.next(), EXTENDED_KEY_USAGE, false, |usages| {
                usages.write_sequence(|usages| der::oid(usages.next(), CLIENT_AUTH));
            });
            der::extension(all.next(), BASIC_CONSTRAINTS, true, |not_a_ca| {
                not_a_ca.write_sequence(|_| {});
            });
            der::extension(all.next(), AUTHORITY_KEY_ID, false, |issuer| {
                issuer.write_sequence(|fields| {
                    let id = |writer: DERWriter<'_>| writer.write_bytes(&self.certificate.key_id);
                    fields.next().write_tagged_implicit(Tag::context(0), id);
                });
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::certificate::X509Certificate;
    use x509_parser::prelude::FromDer;

    use super::*;
    use crate::Subject;

    #[test]
    fn a_request_for_a_ca_gets_a_client_certificate() {
        let (authority, key) = (Authority::generate().unwrap(), Key::generate().unwrap());
        let mut params = CertificateParams::new(["hub.example.org".to_owned()]).unwrap();
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let request = params.serialize_request(&key.0).unwrap().pem().unwrap();
        let request = SigningRequest::parse(request.as_bytes()).unwrap();
        let issued = authority
            .issue(&request, Timestamp::UNIX_EPOCH..Timestamp::now())
            .unwrap();

        let [ca, issued] =
            [authority.pem(), &issued].map(|pem| der::blocks(pem.as_bytes(), LABEL).unwrap());
        let [ca, issued] = [&ca, &issued].map(|der| X509Certificate::from_der(&der[0]).unwrap().1);
        issued.verify_signature(Some(ca.public_key())).unwrap();
        let usage = issued.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.client_auth && !usage.server_auth && !issued.is_ca());
        assert!(!issued.key_usage().unwrap().unwrap().value.key_cert_sign());
        assert!(issued.subject_alternative_name().unwrap().is_none());
    }

    #[test]
    fn dates_on_both_sides_of_2050_and_the_issuer_are_kept() {
        let (authority, key) = (Authority::generate().unwrap(), Key::generate().unwrap());
        let request = SigningRequest::create(&Subject::new("a", ["g"]), &key).unwrap();
        let request = SigningRequest::parse(request.as_bytes()).unwrap();
        let [from, until] =
            ["2049-12-31T23:59:59Z", "2050-01-01T00:00:00Z"].map(|at| at.parse().unwrap());
        let issued = authority.issue(&request, from..until).unwrap();
        let issued = Certificate::parse(issued.as_bytes()).unwrap();
        assert_eq!((issued.not_before, issued.not_after), (from, until));
        assert_eq!(issued.issuer_key_id(), authority.certificate().key_id());
        assert_eq!(issued.issuer_key_id().len(), 40);
    }

    #[test]
    fn a_ca_needs_its_own_key() {
        let pem = Authority::generate().unwrap().pem().to_owned();
        let error = Authority::new(pem, Key::generate().unwrap()).unwrap_err();
        assert_eq!(error, PkiError::Mismatch);
    }
}
