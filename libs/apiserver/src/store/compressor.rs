//! Compresses objects against similar ones.
//!
//! A replica set gives every cluster a work with the same name, the same spec and nearly the same
//! status. With one of them as the dictionary, the others take about a tenth of their size. The
//! first object of a name is tried against the latest one of its resource and size, which helps
//! where a program generates them.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::stored::{ObjectKey, Stored};

/// Smaller objects have little to gain, and LZ4 refers back at most 64 KiB.
pub(super) const COMPRESSED_SIZES: RangeInclusive<usize> = 1024..=48 << 10;
/// Siblings are within this many bytes of each other. Works with and without a status then have
/// their own dictionaries, and no object keeps a much larger one alive.
const SIZE_STEP: usize = 512;
/// An object must shrink to this fraction, or it becomes the next dictionary.
const MIN_RATIO: usize = 3;
/// The number of dictionaries that are remembered for names, and again for sizes. With the size
/// limit, they take at most 24 MiB.
const DICTIONARIES: usize = 256;

/// The JSON of an object as an LZ4 block.
#[derive(Debug)]
pub(super) struct Compressed {
    pub(super) block: Vec<u8>,
    pub(super) dictionary: Bytes,
}

/// The latest dictionaries.
#[derive(Default)]
pub(super) struct Compressor {
    /// By the hash of a resource and a size, first with a name and then without one. They are kept
    /// apart, because unique names would push the others out.
    dictionaries: [HashMap<u64, Dictionary>; 2],
}

/// The JSON of an object that others of its group are compressed against.
struct Dictionary {
    key: ObjectKey,
    json: Bytes,
}

impl Compressor {
    /// Compresses an object, if it has a sibling that is similar enough.
    pub(super) fn compress(&mut self, resource: &str, object: &Stored) -> Option<Compressed> {
        let (key, length) = (&object.key, object.json_len());
        if object.is_outlined() && length > *COMPRESSED_SIZES.end() {
            // A long status repeats itself.
            let (block, dictionary) = (lz4_flex::block::compress(&object.text()), Bytes::new());
            return Some(Compressed { block, dictionary });
        }
        if key.namespace.is_empty() || !COMPRESSED_SIZES.contains(&length) {
            return None;
        }
        let mut groups = self.dictionaries.iter_mut().zip([Some(&key.name), None]);
        groups.find_map(|(dictionaries, name)| {
            let mut hasher = DefaultHasher::new();
            (resource, name, length / SIZE_STEP).hash(&mut hasher);
            compress_in(dictionaries, hasher.finish(), object)
        })
    }
}

/// Compresses an object against the dictionary of a group, or else makes it that dictionary.
fn compress_in(
    dictionaries: &mut HashMap<u64, Dictionary>,
    group: u64,
    object: &Stored,
) -> Option<Compressed> {
    let json = object.text();
    if let Some(dictionary) = dictionaries.get(&group) {
        if dictionary.key != object.key {
            let block = lz4_flex::block::compress_with_dict(&json, &dictionary.json);
            if block.len() * MIN_RATIO <= json.len() {
                let dictionary = dictionary.json.clone();
                return Some(Compressed { block, dictionary });
            }
        }
    } else if dictionaries.len() == DICTIONARIES
        && let Some(&other) = dictionaries.keys().nth(rand::random_range(..DICTIONARIES))
    {
        dictionaries.remove(&other);
    }
    let key = object.key.clone();
    dictionaries.insert(group, Dictionary { key, json });
    None
}
