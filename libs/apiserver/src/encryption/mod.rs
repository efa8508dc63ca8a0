//! Encryption at rest: the keys, and the format of encrypted values and backups.

mod cipher;
mod error;
mod keyring;
mod stream;

pub(crate) use cipher::Cipher;
pub use error::KeyError;
pub use keyring::Keyring;
