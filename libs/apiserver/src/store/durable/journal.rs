//! The write-ahead journal. A commit is one sequential write here, instead of a dozen scattered
//! pages in the database.
//!
//! ```text
//! frame   = epoch:u64 length:u32 crc:u32 payload, padded to a sector
//! payload = revision:u64 (resource namespace name json)*     each as length:u32 bytes
//! ```
//!
//! Numbers are little-endian, `json` may be [compressed](squeeze), and an empty one is a deletion. The database names the epoch whose
//! frames count, so one database commit empties the journal. The file has a fixed size: syncs then
//! update no file system metadata, and a truncation is noticed.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use redb::StorageBackend;

use super::rows::squeeze;
use crate::encryption::Cipher;
use crate::store::change::{Change, ObjectId};
use crate::store::stored::ObjectKey;

/// The size of the file. A checkpoint of this much data holds up writes for about 25 ms.
pub(super) const JOURNAL_BYTES: usize = 4 << 20;
/// Frames start on a sector, so that a torn write cannot damage the frame before it.
const SECTOR_BYTES: usize = 512;
/// The JSON that the frames may stand for. It stays in memory until the checkpoint.
const MAX_JSON_BYTES: usize = 4 * JOURNAL_BYTES;
const HEADER_BYTES: usize = 16;

/// Identifies the frames that were written since one checkpoint.
pub(super) type Epoch = std::num::NonZeroU64;

/// The journal cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplayError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it has {0} bytes instead of {JOURNAL_BYTES}")]
    Size(u64),
    #[error("the entry at byte {0} is invalid")]
    Frame(usize),
}

/// One commit, as the journal has it.
pub(super) struct Commit {
    pub(super) revision: u64,
    /// The JSON of each object, which is empty if it was deleted.
    pub(super) objects: Vec<(ObjectId, Bytes)>,
}

pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    /// `None` while the journal takes no frames.
    epoch: Option<Epoch>,
    /// Where the next frame starts.
    end: usize,
    json_bytes: usize,
}

impl Journal {
    /// Returns a journal that takes no frames before [`Self::replay`] or [`Self::begin`].
    pub(super) fn new(file: impl StorageBackend) -> Self {
        Self {
            file: Box::new(file),
            epoch: None,
            end: 0,
            json_bytes: 0,
        }
    }

    /// Gives the file its size, unless it has it.
    pub(super) fn allocate(&self) -> io::Result<()> {
        if self.file.len()? == JOURNAL_BYTES as u64 {
            return Ok(());
        }
        self.file.set_len(JOURNAL_BYTES as u64)?;
        self.file.sync_data()
    }

    /// Returns the commits of `epoch`, and continues after them.
    pub(super) fn replay(&mut self, epoch: Epoch) -> Result<Vec<Commit>, ReplayError> {
        let size = self.file.len()?;
        if size != JOURNAL_BYTES as u64 {
            return Err(ReplayError::Size(size));
        }
        let mut content = vec![0; JOURNAL_BYTES];
        self.file.read(0, &mut content)?;
        let (mut commits, mut end) = (Vec::new(), 0);
        while let Some(payload) = frame(&content[end..], epoch) {
            commits.push(decode(payload).ok_or(ReplayError::Frame(end))?);
            end += padded(payload.len());
        }
        // Only the last frame can be torn, because each is synced before the next is written.
        let mut later = (end..JOURNAL_BYTES).step_by(SECTOR_BYTES);
        if later.any(|at| frame(&content[at..], epoch).is_some()) {
            return Err(ReplayError::Frame(end));
        }
        // A killed process may not have synced its last frame, which clients are about to see.
        self.file.sync_data()?;
        (self.epoch, self.end) = (Some(epoch), end);
        Ok(commits)
    }

    /// Starts over with another epoch, or stops taking frames.
    pub(super) fn begin(&mut self, epoch: Option<Epoch>) {
        (self.epoch, self.end, self.json_bytes) = (epoch, 0, 0);
    }

    /// Overwrites all frames. The database must not need them.
    pub(super) fn erase(&self) -> io::Result<()> {
        let size = usize::try_from(self.file.len()?).map_err(io::Error::other)?;
        self.file.write(0, &vec![0; size.min(JOURNAL_BYTES)])?;
        self.file.sync_data()
    }

    /// Returns whether the file may hold commits that the database lacks.
    pub(super) fn is_active(&self) -> bool {
        self.epoch.is_some()
    }

    /// Makes a commit durable. Returns `false` if there is no room for it.
    pub(super) fn append(
        &mut self,
        revision: u64,
        changes: &[Change],
        cipher: &Cipher,
    ) -> io::Result<bool> {
        let objects = changes
            .iter()
            .map(|change| change.stored().map(|it| cipher.seal(squeeze(it))));
        let json: Vec<_> = objects.map(Option::unwrap_or_default).collect();
        let fields = || changes.iter().zip(&json).flat_map(fields_of);
        let length = 8 + fields().map(|field| 4 + field.len()).sum::<usize>();
        let end = self.end + padded(length);
        self.json_bytes += changes.iter().map(|it| it.object.json_len()).sum::<usize>();
        let has_room = end <= JOURNAL_BYTES && self.json_bytes <= MAX_JSON_BYTES;
        let Some(epoch) = self.epoch.filter(|_| has_room) else {
            return Ok(false);
        };
        let mut frame = Vec::with_capacity(padded(length));
        frame.put_u64_le(epoch.get());
        put_length(&mut frame, length);
        frame.put_u32_le(0);
        frame.put_u64_le(revision);
        for field in fields() {
            put_length(&mut frame, field.len());
            frame.put_slice(field);
        }
        let crc = checksum(&frame[HEADER_BYTES..]);
        frame[HEADER_BYTES - 4..HEADER_BYTES].copy_from_slice(&crc.to_le_bytes());
        frame.resize(padded(length), 0);
        self.file.write(self.end as u64, &frame)?;
        self.file.sync_data()?;
        self.end = end;
        Ok(true)
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        // This only releases the lock, which ends with the file descriptor anyway.
        let _ = self.file.close();
    }
}

fn fields_of<'a>((change, json): (&'a Change, &'a Bytes)) -> [&'a [u8]; 4] {
    let key = &change.object.key;
    [
        change.resource.as_bytes(),
        key.namespace.as_bytes(),
        key.name.as_bytes(),
        json,
    ]
}

fn put_length(frame: &mut Vec<u8>, length: usize) {
    frame.put_u32_le(u32::try_from(length).expect("the frame fits into the journal"));
}

/// The size of the frame for a payload.
fn padded(payload_bytes: usize) -> usize {
    (HEADER_BYTES + payload_bytes).next_multiple_of(SECTOR_BYTES)
}

fn checksum(payload: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(payload);
    crc.sum()
}

/// Returns the payload of the frame that `input` starts with, if it is intact and of this epoch.
fn frame(mut input: &[u8], epoch: Epoch) -> Option<&[u8]> {
    (input.try_get_u64_le().ok()? == epoch.get()).then_some(())?;
    let (length, crc) = (input.try_get_u32_le().ok()?, input.try_get_u32_le().ok()?);
    let payload = input.get(..length as usize)?;
    (!payload.is_empty() && checksum(payload) == crc).then_some(payload)
}

fn decode(mut payload: &[u8]) -> Option<Commit> {
    fn field<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = input.try_get_u32_le().ok()?;
        input.split_off(..length as usize)
    }
    let revision = payload.try_get_u64_le().ok()?;
    let mut objects = Vec::new();
    while !payload.is_empty() {
        let mut text = || str::from_utf8(field(&mut payload)?).ok();
        let id = ObjectId {
            resource: text()?.into(),
            key: ObjectKey::new(text()?, text()?),
        };
        objects.push((id, Bytes::copy_from_slice(field(&mut payload)?)));
    }
    Some(Commit { revision, objects })
}
