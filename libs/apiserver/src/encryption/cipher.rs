//! Encrypts one value with AES-256-GCM.
//!
//! ```text
//! value = 1 key_id:u64 salt:[u8; 24] ciphertext tag:[u8; 16]
//! ```
//!
//! Each value has a key of its own, the HMAC-SHA-256 of its random salt. With random nonces under
//! one key, a busy hub would reach the limit of 2³² values within days.

use std::borrow::Cow;

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use super::error::KeyError;

/// The first byte of an encrypted value. JSON cannot start with it.
const PREFIX: u8 = 1;
const PREFIX_BYTES: usize = 9;
const HEADER_BYTES: usize = PREFIX_BYTES + 24;

/// A key with its ID. The default has none, and leaves values as they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cipher(Option<(u64, hmac::Key)>);

impl Cipher {
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let digest = hmac::sign(&key, b"id");
        let id = digest.as_ref().first_chunk().copied().unwrap_or_default();
        Self(Some((u64::from_be_bytes(id), key)))
    }

    pub(crate) fn id(&self) -> Option<u64> {
        self.0.as_ref().map(|(id, _)| *id)
    }

    /// Returns the ID of the key that has encrypted a value, or `None` for JSON.
    pub(crate) fn id_of(value: &[u8]) -> Option<u64> {
        let id = value.strip_prefix(&[PREFIX])?.first_chunk()?;
        Some(u64::from_be_bytes(*id))
    }

    /// Returns what [`Self::seal`] puts at the start of a JSON object.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        let of_key = |id: u64| [&[PREFIX][..], &id.to_be_bytes()].concat();
        self.id().map_or_else(|| b"{".to_vec(), of_key)
    }

    pub(crate) fn seal(&self, plain: Bytes) -> Bytes {
        let Some((_, key)) = &self.0 else {
            return plain;
        };
        let mut value = Vec::with_capacity(HEADER_BYTES + plain.len() + AES_256_GCM.tag_len());
        value.extend(self.prefix());
        value.resize(HEADER_BYTES, 0);
        rand::fill(&mut value[PREFIX_BYTES..]);
        value.extend_from_slice(&plain);
        let (header, body) = value.split_at_mut(HEADER_BYTES);
        let tag = own_key(key, header).seal_in_place_separate_tag(nonce(), Aad::empty(), body);
        value.extend_from_slice(tag.expect("AES-GCM takes up to 64 GiB").as_ref());
        value.into()
    }

    pub(crate) fn open<'a>(&self, value: &'a [u8]) -> Result<Cow<'a, [u8]>, KeyError> {
        let Some((_, key)) = &self.0 else {
            return Ok(value.into());
        };
        let split = value.split_at_checked(HEADER_BYTES);
        let (header, body) = split.ok_or(KeyError::Damaged)?;
        let mut body = body.to_vec();
        let plain = own_key(key, header).open_in_place(nonce(), Aad::empty(), &mut body);
        let length = plain.map_err(|_| KeyError::Damaged)?.len();
        body.truncate(length);
        Ok(body.into())
    }
}

fn own_key(key: &hmac::Key, header: &[u8]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, hmac::sign(key, header).as_ref());
    LessSafeKey::new(key.expect("SHA-256 has the size of an AES-256 key"))
}

/// Each key is used once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn a_value_opens_only_with_its_key_and_unchanged() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..300 {
            let [cipher, other] = [(); 2].map(|()| Cipher::new(&random.random()));
            let plain: Bytes = (0..random.random_range(0..200))
                .map(|_| random.random::<u8>())
                .collect();
            let sealed = cipher.seal(plain.clone());
            assert_eq!(*cipher.open(&sealed).unwrap(), *plain);
            assert_eq!(Cipher::id_of(&sealed), cipher.id());
            assert_ne!(sealed, cipher.seal(plain));
            assert!(other.open(&sealed).is_err());

            let (at, mut changed) = (random.random_range(..sealed.len()), sealed.to_vec());
            changed[at] ^= 1 << random.random_range(0..8);
            assert!(cipher.open(&changed).is_err());
            assert!(cipher.open(&sealed[..at]).is_err());
        }
    }
}
