//! The rows of objects in the database, and the dictionaries that they are compressed against.
//!
//! ```text
//! row = json | 0 dictionary:[u8; 32] json_length:u16 lz4_block | 1 json_length:u32 lz4_block
//! ```
//!
//! A dictionary is named by its SHA-256. Its number of rows changes in the same transaction as the
//! rows themselves, so it leaves the database with the last of them. An encrypted database encrypts
//! each of them whole.

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::{Buf, BufMut, Bytes};
use redb::{ReadTransaction, ReadableTable, Table, TableError, WriteTransaction};
use ring::digest::{SHA256, digest};

use super::tables::{DICTIONARIES, DictionaryId, OBJECTS, RowKey, decrypt};
use crate::encryption::Cipher;
use crate::resources::builtin::SECRETS;
use crate::store::compressor::{COMPRESSED_SIZES, Compressed, Compressor};
use crate::store::specs::SPECS;
use crate::store::stored::{ObjectKey, Stored};

/// The first byte of a compressed row. JSON cannot start with it.
const COMPRESSED: u8 = 0;
/// The first byte of a row or an entry of the journal that is compressed without a dictionary.
const SQUEEZED: u8 = 1;

/// Returns an object in a form that needs no dictionary. An outlined one is mostly its status, which
/// repeats itself.
pub(super) fn squeeze(object: &Stored) -> Bytes {
    if !object.is_outlined() {
        return object.text();
    }
    let block = lz4_flex::block::compress_prepend_size(&object.text());
    [&[SQUEEZED], &block[..]].concat().into()
}

/// Returns the JSON of what [`squeeze`] has returned.
pub(super) fn expand(bytes: Cow<'_, [u8]>) -> Result<Bytes, redb::Error> {
    let Some(block) = bytes.strip_prefix(&[SQUEEZED]) else {
        return Ok(bytes.into_owned().into());
    };
    let json = lz4_flex::block::decompress_size_prepended(block);
    Ok(json
        .map_err(|error| redb::Error::Corrupted(error.to_string()))?
        .into())
}

/// Returns whether an object is a Secret, or a shared spec with one.
fn has_secret(resource: &str, object: &Stored) -> bool {
    resource == SECRETS
        || resource == SPECS
            && memchr::memmem::find(&object.text(), br#""kind":"Secret""#).is_some()
}

/// Changes the objects in one transaction.
pub(super) struct RowWriter<'a> {
    write: &'a WriteTransaction,
    objects: Table<'a, RowKey, &'static [u8]>,
    compressor: &'a mut Compressor,
    cipher: &'a Cipher,
    /// The dictionaries of the rows that were written, by address, because they are large.
    used: HashMap<usize, (DictionaryId, Bytes)>,
    /// How many rows each dictionary has gained.
    gained: HashMap<DictionaryId, i64>,
}

impl<'a> RowWriter<'a> {
    pub(super) fn open(
        write: &'a WriteTransaction,
        compressor: &'a mut Compressor,
        cipher: &'a Cipher,
    ) -> Result<Self, redb::Error> {
        Ok(Self {
            write,
            objects: write.open_table(OBJECTS)?,
            compressor,
            cipher,
            used: HashMap::new(),
            gained: HashMap::new(),
        })
    }

    /// Writes the row of an object, or removes it.
    pub(super) fn set(
        &mut self,
        resource: &str,
        key: &ObjectKey,
        object: Option<&Stored>,
    ) -> Result<(), redb::Error> {
        let key = (resource, &*key.namespace, &*key.name);
        let old = match object.map(|object| self.encode(resource, object)) {
            Some(row) => self.objects.insert(key, &*self.cipher.seal(row))?,
            None => self.objects.remove(key)?,
        };
        if let Some(row) = old
            && let Some((id, ..)) = split(&decrypt(self.cipher, row.value())?)
        {
            *self.gained.entry(id).or_default() -= 1;
        }
        Ok(())
    }

    fn encode(&mut self, resource: &str, object: &Stored) -> Bytes {
        // As a dictionary, a Secret would stay in the file after its deletion.
        let may_share =
            COMPRESSED_SIZES.contains(&object.json_len()) && !has_secret(resource, object);
        let compressed = may_share.then(|| self.compressor.compress(resource, object));
        let (Some(Some(Compressed { block, dictionary })), Ok(length)) =
            (compressed, u16::try_from(object.json_len()))
        else {
            return squeeze(object);
        };
        let address = dictionary.as_ptr().addr();
        let (id, _) = *self.used.entry(address).or_insert_with(|| {
            let hash = digest(&SHA256, &dictionary);
            let id = hash.as_ref().try_into();
            (id.expect("SHA-256 has 32 bytes"), dictionary)
        });
        *self.gained.entry(id).or_default() += 1;
        let mut row = Vec::with_capacity(3 + id.len() + block.len());
        row.put_u8(COMPRESSED);
        row.put_slice(&id);
        row.put_u16_le(length);
        row.put_slice(&block);
        row.into()
    }

    /// Adds and removes dictionaries.
    pub(super) fn finish(self) -> Result<(), redb::Error> {
        let mut table = self.write.open_table(DICTIONARIES)?;
        let mut used: HashMap<_, _> = self.used.into_values().collect();
        for (id, gained) in self.gained.iter().filter(|(_, gained)| **gained != 0) {
            let stored = table.get(id)?.map(|entry| {
                let (rows, json) = entry.value();
                (rows, Bytes::copy_from_slice(json))
            });
            let new = || used.remove(id).map(|json| (0, self.cipher.seal(json)));
            match stored.or_else(new) {
                Some((rows, json)) if rows + gained > 0 => {
                    table.insert(id, (rows + gained, &*json))?
                }
                _ => table.remove(id)?,
            };
        }
        Ok(())
    }
}

/// Returns the dictionary, the length of the JSON and the block of a compressed row.
fn split(row: &[u8]) -> Option<(DictionaryId, usize, &[u8])> {
    let (id, mut rest) = row.strip_prefix(&[COMPRESSED])?.split_first_chunk()?;
    let length = rest.try_get_u16_le().ok()?;
    Some((*id, length.into(), rest))
}

/// Decodes the rows of one database.
pub(super) struct RowReader(HashMap<DictionaryId, Bytes>, Cipher);

impl RowReader {
    pub(super) fn open(read: &ReadTransaction, cipher: Cipher) -> Result<Self, redb::Error> {
        let table = match read.open_table(DICTIONARIES) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(Self(HashMap::new(), cipher)),
            table => table?,
        };
        let dictionaries = table.iter()?.map(|entry| {
            let (id, dictionary) = entry?;
            let json = decrypt(&cipher, dictionary.value().1)?.into_owned();
            Ok((*id.value(), json.into()))
        });
        Ok(Self(
            dictionaries.collect::<Result<_, redb::Error>>()?,
            cipher,
        ))
    }

    /// Returns the JSON of a row, and its compressed form if it has one.
    pub(super) fn decode(&self, row: &[u8]) -> Result<(Bytes, Option<Compressed>), redb::Error> {
        let row = decrypt(&self.1, row)?;
        let Some((id, length, block)) = split(&row) else {
            return Ok((expand(row)?, None));
        };
        let missing = || redb::Error::Corrupted("a dictionary is missing".to_owned());
        let dictionary = self.0.get(&id).ok_or_else(missing)?.clone();
        let json = lz4_flex::block::decompress_with_dict(block, length, &dictionary)
            .map_err(|error| redb::Error::Corrupted(error.to_string()))?;
        let block = block.to_vec();
        Ok((json.into(), Some(Compressed { block, dictionary })))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use redb::backends::InMemoryBackend;
    use redb::{Database, ReadableDatabase};
    use serde_json::json;

    use super::*;

    /// Returns an object that resembles those with the same `template`, and no others.
    fn object(cluster: u8, template: u64) -> Stored {
        let mut random = StdRng::seed_from_u64(template);
        let spec: Vec<u64> = (0..100).map(|_| random.random()).collect();
        let metadata = json!({"namespace": format!("c{cluster}"), "name": "web"});
        let object = json!({"kind": "K", "apiVersion": "v1", "metadata": metadata, "spec": spec});
        Stored::new(object, &[])
    }

    fn database() -> Database {
        let database = Database::builder().create_with_backend(InMemoryBackend::new());
        database.unwrap()
    }

    #[test]
    fn the_database_has_exactly_the_dictionaries_that_its_rows_need() {
        let (database, mut random) = (database(), StdRng::seed_from_u64(1));
        let (mut compressor, mut expected) = (Compressor::default(), BTreeMap::new());
        let (mut counts, cipher) = (BTreeSet::new(), Cipher::new(&[1; 32]));
        for round in 0..200 {
            let (write, mut next) = (database.begin_write().unwrap(), expected.clone());
            let mut rows = RowWriter::open(&write, &mut compressor, &cipher).unwrap();
            let keeps = if round % 50 < 40 { 0.8 } else { 0.0 };
            for _ in 0..8 {
                let object = object(random.random_range(..10), round / 3);
                let kept = random.random_bool(keeps).then_some(&object);
                rows.set("works", &object.key, kept).unwrap();
                match kept {
                    Some(_) => next.insert(object.key.clone(), object.bytes()),
                    None => next.remove(&object.key),
                };
            }
            rows.finish().unwrap();
            // The compressor must not rely on what a failed transaction has written.
            if round > 0 && random.random_bool(0.2) {
                continue;
            }
            write.commit().unwrap();
            expected = next;

            let read = database.begin_read().unwrap();
            let (reader, table) = (
                RowReader::open(&read, cipher.clone()).unwrap(),
                read.open_table(OBJECTS),
            );
            let (mut found, mut needed) = (Vec::new(), BTreeSet::new());
            for row in table.unwrap().iter().unwrap() {
                let (json, compressed) = reader.decode(row.unwrap().1.value()).unwrap();
                found.push(json);
                needed.extend(compressed.map(|it| it.dictionary));
            }
            assert!(found.iter().eq(expected.values()), "round {round}");
            assert_eq!(reader.0.into_values().collect::<BTreeSet<_>>(), needed);
            counts.insert(needed.len());
        }
        assert!(counts.is_superset(&[0, 1, 2].into()), "{counts:?}");
    }

    #[test]
    fn secrets_are_not_compressed() {
        for (resource, kind, is_compressed) in [
            ("configmaps", "ConfigMap", true),
            (SECRETS, "Secret", false),
            (SPECS, "ConfigMap", true),
            (SPECS, "Secret", false),
        ] {
            let (database, mut compressor) = (database(), Compressor::default());
            let (write, cipher) = (database.begin_write().unwrap(), Cipher::default());
            let mut rows = RowWriter::open(&write, &mut compressor, &cipher).unwrap();
            for mut value in [object(1, 1).value(), object(2, 1).value()] {
                value["text"] = json!({"kind": kind});
                let object = Stored::new(value, &[]);
                rows.set(resource, &object.key, Some(&object)).unwrap();
            }
            rows.finish().unwrap();
            let dictionaries = write.open_table(DICTIONARIES).unwrap();
            assert_eq!(dictionaries.first().unwrap().is_some(), is_compressed);
        }
    }

    #[test]
    fn a_damaged_row_is_an_error() {
        let reader = RowReader([([1; 32], Bytes::new())].into(), Cipher::default());
        for (id, expected) in [(2, "a dictionary is missing"), (1, "DB corrupted")] {
            let row = [&[COMPRESSED][..], &[id; 32], &[9, 0], &[0xff; 3]].concat();
            let error = reader.decode(&row).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
