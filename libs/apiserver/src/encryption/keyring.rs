//! The keys of a store, which can change while it is open.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::cipher::Cipher;
use super::error::{KeyError, MAX_KEYS};

/// The keys that encrypt a store or a backup. The default has none. Clones share their keys.
///
/// The first key encrypts, and all of them decrypt. `none` in the first place writes plain text.
///
/// ```
/// let keys = muster_apiserver::Keyring::parse(&"5a".repeat(32))?;
/// let builder = muster_apiserver::ApiServer::builder().encryption(keys.clone());
/// keys.update(&format!("{}\n{}", "c3".repeat(32), "5a".repeat(32)))?; // a rotation
/// # Ok::<(), muster_apiserver::KeyError>(())
/// ```
#[derive(Clone, Default)]
pub struct Keyring(Option<Arc<RwLock<Vec<Cipher>>>>);

impl Keyring {
    /// The default.
    pub const NONE: Self = Self(None);

    /// Reads one key from each line, in base64 or hex. `#` starts a comment.
    ///
    /// # Errors
    ///
    /// Fails if a line is not a key, or there is none.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        Ok(Self(Some(Arc::new(RwLock::new(parse(text)?)))))
    }

    /// Reads the keys again. If the first has changed, open stores encrypt their objects with it.
    /// Until they have, they need the earlier keys, so those stay in memory.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::parse`], and then changes nothing.
    pub fn update(&self, text: &str) -> Result<(), KeyError> {
        let mut new = parse(text)?;
        if let Some(keys) = &self.0 {
            let mut keys = keys.write().unwrap_or_else(PoisonError::into_inner);
            keys.retain(|old| new.iter().all(|it| it.id() != old.id()));
            new.append(&mut keys);
            *keys = new;
        }
        Ok(())
    }

    fn with<T>(&self, read: impl FnOnce(&[Cipher]) -> T) -> T {
        match &self.0 {
            Some(keys) => read(&keys.read().unwrap_or_else(PoisonError::into_inner)),
            None => read(&[]),
        }
    }

    /// Returns whether it can have keys.
    pub(crate) const fn is_used(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the key that encrypts.
    pub(crate) fn current(&self) -> Cipher {
        self.with(|keys| keys.first().cloned().unwrap_or_default())
    }

    /// Returns the key with an ID. `None` stands for plain text.
    pub(crate) fn find(&self, id: Option<u64>) -> Result<Cipher, KeyError> {
        let Some(id) = id else {
            return Ok(Cipher::default());
        };
        let found = self.with(|keys| keys.iter().find(|it| it.id() == Some(id)).cloned());
        found.ok_or(KeyError::Missing(id))
    }

    /// Decrypts a value with the key that it names. JSON stays as it is.
    pub(crate) fn open(&self, value: &[u8]) -> Result<Vec<u8>, KeyError> {
        Ok(self.find(Cipher::id_of(value))?.open(value)?.into_owned())
    }
}

fn parse(text: &str) -> Result<Vec<Cipher>, KeyError> {
    let mut keys = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        match line.split('#').next().unwrap_or_default().trim() {
            "" => {}
            "none" => keys.push(Cipher::default()),
            key => {
                let bytes = hex::decode(key).ok().or_else(|| STANDARD.decode(key).ok());
                let secret = bytes.and_then(|bytes| bytes.try_into().ok());
                keys.push(Cipher::new(&secret.ok_or(KeyError::Line(number))?));
            }
        }
    }
    let is_valid = (1..=MAX_KEYS).contains(&keys.len());
    is_valid.then_some(keys).ok_or(KeyError::Count)
}

/// Lists the IDs of the keys, in order.
impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with(|keys| f.debug_list().entries(keys.iter().map(Name)).finish())
    }
}

struct Name<'a>(&'a Cipher);

impl fmt::Debug for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.id() {
            Some(id) => write!(f, "{id:016x}"),
            None => f.write_str("none"),
        }
    }
}

/// Only clones are equal.
impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for Keyring {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_however_it_is_written() {
        let (hex, base64) = (hex::encode([7; 32]), STANDARD.encode([7; 32]));
        for text in [
            format!("# new\r\n\r\n  {base64} # of May\r\nnone\r\n"),
            hex.to_uppercase(),
        ] {
            let keys = Keyring::parse(&text).unwrap();
            assert_eq!(keys.current().id(), Cipher::new(&[7; 32]).id());
            assert!(!format!("{keys:?}").contains("0707"));
        }
        for (text, error) in [
            ("# nothing", KeyError::Count),
            (&format!("{hex}\n").repeat(MAX_KEYS + 1), KeyError::Count),
            (&format!("{hex}\n{}", &hex[2..]), KeyError::Line(2)),
        ] {
            assert_eq!(Keyring::parse(text), Err(error));
        }
    }

    #[test]
    fn a_replaced_key_still_decrypts_until_a_restart() {
        let [old, new] = [1, 2].map(|byte| hex::encode([byte; 32]));
        let keys = Keyring::parse(&old).unwrap();
        let sealed = keys.current().seal("{}".into());
        keys.update(&new).unwrap();
        assert_eq!(keys.update("half"), Err(KeyError::Line(1)));
        assert_eq!(keys.current().id(), Cipher::new(&[2; 32]).id());
        assert_eq!(keys.open(&sealed).unwrap(), b"{}");
        let missing = Keyring::parse(&new).unwrap().open(&sealed);
        assert_eq!(missing.err(), Cipher::id_of(&sealed).map(KeyError::Missing));
    }
}
