//! The sender's end. One packer serves all connections, and keeps nothing for any of them.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::frame::{compress, expand};
use super::message::{Digest, Message, digest, guard};
use super::recent::{Measured, Recent};

/// Identifies the frame of a spec.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    spec: Digest,
    base: Option<Digest>,
}

impl Measured for Arc<[u8]> {
    fn bytes(&self) -> usize {
        self.len()
    }
}

/// A spec that was sent, and its digest.
#[derive(Clone)]
struct Hashed(Arc<[u8]>, Digest);

impl Measured for Hashed {
    fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// Compresses each spec once, and each pair of specs once, however many clusters get them.
#[derive(Default)]
pub struct Packer(
    Mutex<Recent<Key, Arc<[u8]>>>,
    /// The last spec of each length. Comparing with it is much faster than hashing.
    Mutex<Recent<usize, Hashed>>,
);

/// Omits the specs, which can contain Secrets.
impl fmt::Debug for Packer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Packer").finish_non_exhaustive()
    }
}

/// An object's JSON with its spec taken out.
pub struct Pieces<'a> {
    rest: Vec<u8>,
    at: usize,
    digest: Digest,
    spec: Box<dyn Fn() -> Vec<u8> + 'a>,
}

/// Omits the texts, which can contain Secrets.
impl fmt::Debug for Pieces<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pieces").finish_non_exhaustive()
    }
}

impl<'a> Pieces<'a> {
    /// Takes the digest of the spec, and what makes its text if no frame of it is kept.
    pub fn new(before: &[u8], spec: (Digest, impl Fn() -> Vec<u8> + 'a), after: &[u8]) -> Self {
        Self {
            rest: [before, after].concat(),
            at: before.len(),
            digest: spec.0,
            spec: Box::new(spec.1),
        }
    }

    /// Finds the spec in an object, and hashes it.
    pub fn of(json: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Object<'a> {
            #[serde(borrow)]
            spec: &'a RawValue,
        }
        let object = serde_json::from_slice::<Object<'_>>(json);
        let spec = object.map_or(&json[..0], |it| it.spec.get().as_bytes());
        let (at, text) = (spec.as_ptr().addr() - json.as_ptr().addr(), spec.to_vec());
        let after = &json[at + spec.len()..];
        Self::new(&json[..at], (digest(spec), move || text.clone()), after)
    }
}

impl Packer {
    /// Packs an object. `old` is the state of the same object that the receiver has.
    pub fn pack_object(&self, new: &Pieces<'_>, old: Option<&Pieces<'_>>) -> Vec<u8> {
        let (spec, base) = (new.digest, old.map(|it| it.digest));
        let frame = if base == Some(spec) {
            Arc::default()
        } else {
            let old = || old.map(|it| (it.spec)()).unwrap_or_default();
            self.frame(Key { spec, base }, || compress(&(new.spec)(), &old()))
        };
        let message = Message {
            guard: guard(&spec, new.at, &new.rest),
            at: new.at,
            rest: &compress(&new.rest, old.map_or(&[], |it| &it.rest)),
            spec: &frame,
        };
        message.write()
    }

    /// Packs a spec for a sender that does not keep the earlier one. `sent` identifies the spec that
    /// the receiver has, and then this one.
    pub fn pack_spec(&self, text: &[u8], sent: &mut Option<Digest>) -> Vec<u8> {
        let spec = self.digest_of(text);
        // It is also the base of the next difference.
        let whole = self.whole(spec, text);
        let difference = |base| {
            let key = Key {
                spec,
                base: Some(base),
            };
            self.kept(key).or_else(|| {
                let old = self.kept(Key {
                    spec: base,
                    base: None,
                })?;
                let old = expand(&old, &[], usize::MAX)?;
                Some(self.frame(key, || compress(text, &old)))
            })
        };
        let message = Message {
            guard: guard(&spec, 0, &[]),
            at: 0,
            rest: &compress(&[], &[]),
            spec: &sent.replace(spec).and_then(difference).unwrap_or(whole),
        };
        message.write()
    }

    fn digest_of(&self, text: &[u8]) -> Digest {
        let table = || self.1.lock().unwrap_or_else(PoisonError::into_inner);
        let last = table().get(&text.len()).cloned();
        let last = last.filter(|it| *it.0 == *text);
        let hashed = last.unwrap_or_else(|| Hashed(text.into(), digest(text)));
        let found = hashed.1;
        table().insert(text.len(), hashed);
        found
    }

    fn whole(&self, spec: Digest, text: &[u8]) -> Arc<[u8]> {
        self.frame(Key { spec, base: None }, || compress(text, &[]))
    }

    fn frame(&self, key: Key, make: impl FnOnce() -> Vec<u8>) -> Arc<[u8]> {
        self.kept(key).unwrap_or_else(|| {
            let frame = Arc::from(make());
            let mut frames = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            frames.insert(key, Arc::clone(&frame));
            frame
        })
    }

    fn kept(&self, key: Key) -> Option<Arc<[u8]>> {
        let mut frames = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let frame = frames.remove(&key)?;
        frames.insert(key, Arc::clone(&frame));
        Some(frame)
    }
}

/// Compresses a text that no other receiver gets, such as a status.
pub fn pack_alone(text: &[u8]) -> Vec<u8> {
    let message = Message {
        guard: guard(&digest(&[]), 0, text),
        at: 0,
        rest: &compress(text, &[]),
        spec: &compress(&[], &[]),
    };
    message.write()
}
