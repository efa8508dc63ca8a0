//! Private keys.

use std::fmt;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use ring::digest::{SHA256, digest};

use crate::PkiError;

/// An ECDSA P-256 private key.
pub struct Key(pub(crate) KeyPair);

impl Key {
    /// Generates a key.
    ///
    /// # Errors
    ///
    /// Fails if the system has no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?))
    }

    /// Parses a PKCS #8 key from PEM.
    ///
    /// # Errors
    ///
    /// Fails if the text holds no key, or one of another type.
    pub fn parse(pem: &str) -> Result<Self, PkiError> {
        let key = KeyPair::from_pem(pem).map_err(PkiError::malformed("private key"))?;
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(PkiError::KeyType);
        }
        Ok(Self(key))
    }

    /// Returns the key as PEM.
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns the key as PKCS #8 DER.
    pub fn to_der(&self) -> Vec<u8> {
        self.0.serialize_der()
    }

    /// Returns 16 hex digits that identify the public key.
    pub fn fingerprint(&self) -> String {
        hex::encode(&digest(&SHA256, &self.public_key()).as_ref()[..8])
    }

    /// Returns the `SubjectPublicKeyInfo` as DER.
    pub(crate) fn public_key(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.fingerprint())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_p256_keys_are_read() {
        let key = Key::generate().unwrap();
        assert_eq!(
            Key::parse(&key.to_pem()).unwrap().fingerprint(),
            key.fingerprint()
        );
        let other = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        assert_eq!(
            Key::parse(&other.serialize_pem()).unwrap_err(),
            PkiError::KeyType
        );
        assert!(matches!(Key::parse("x"), Err(PkiError::Malformed { .. })));
    }
}
