//! A disk in memory that fills up, stalls and loses power.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use rand::Rng;
use redb::StorageBackend;
use tokio::sync::watch;

const SECTOR_BYTES: usize = 512;

/// What is wrong with a [`SimulatedDisk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Every other write or sync fails, at random.
    Full,
    /// Writers wait for the outcome of their commits. Readers see them at once.
    Stalled,
    /// The machine stops after this many writes and syncs. All later ones fail.
    StopAfter(u32),
}

/// Holds a database and its journal for tests. Clones refer to the same disk.
#[derive(Clone, Default)]
pub struct SimulatedDisk {
    content: Arc<Mutex<Content>>,
    fault: watch::Sender<Option<DiskFault>>,
}

#[derive(Default)]
struct Content {
    files: [FileContent; 2],
    /// Counts restarts. A file that was opened before the last one cannot be written.
    boot: u64,
}

#[derive(Default)]
struct FileContent {
    /// What a read sees.
    cached: Vec<u8>,
    synced: Vec<u8>,
    /// Where the two may differ.
    dirty: Vec<Range<usize>>,
}

impl fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SimulatedDisk").field(&self.fault()).finish()
    }
}

impl PartialEq for SimulatedDisk {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.content, &other.content)
    }
}

impl Eq for SimulatedDisk {}

impl SimulatedDisk {
    /// Returns the current fault.
    pub fn fault(&self) -> Option<DiskFault> {
        *self.fault.borrow()
    }

    /// Starts a fault, or ends it.
    pub fn set_fault(&self, fault: Option<DiskFault>) {
        self.fault.send_replace(fault);
    }

    /// Returns whether [`DiskFault::StopAfter`] has run out.
    pub fn has_stopped(&self) -> bool {
        self.fault() == Some(DiskFault::StopAfter(0))
    }

    /// Cuts off the server that has the disk open, as SIGKILL does. What it has not synced stays
    /// in the cache.
    pub fn detach(&self) {
        self.content().boot += 1;
    }

    /// Like [`Self::detach`], but each sector that was not synced is kept or lost.
    pub fn lose_power(&self, random: &mut impl Rng) {
        self.detach();
        for file in &mut self.content().files {
            file.lose_power(random);
        }
    }

    /// Returns another disk with what a read would see on this one now.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let copy = Self::default();
        copy.content().files = self.content().files.each_ref().map(|file| FileContent {
            cached: file.cached.clone(),
            synced: file.cached.clone(),
            dirty: Vec::new(),
        });
        copy
    }

    /// Waits for the end of a stall.
    pub(super) async fn responds(&self) {
        let is_over = |fault: &_| *fault != Some(DiskFault::Stalled);
        // The sender is part of `self`.
        let _ = self.fault.subscribe().wait_for(is_over).await;
    }

    /// Opens the database and the journal.
    pub(super) fn files(&self) -> [File; 2] {
        [0, 1].map(|index| File {
            disk: self.clone(),
            index,
            boot: self.content().boot,
        })
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FileContent {
    fn sync(&mut self) {
        let len = self.cached.len();
        resize(&mut self.synced, len);
        for Range { start, end } in self.dirty.drain(..) {
            let range = start.min(len)..end.min(len);
            self.synced[range.clone()].copy_from_slice(&self.cached[range]);
        }
    }

    fn lose_power(&mut self, random: &mut impl Rng) {
        if random.random() {
            resize(&mut self.synced, self.cached.len());
        }
        let kept_share = [0.0, 0.5, 0.95][random.random_range(0..3)];
        let sectors = self.synced.chunks_exact_mut(SECTOR_BYTES);
        for (old, new) in sectors.zip(self.cached.chunks_exact(SECTOR_BYTES)) {
            if old != new && random.random_bool(kept_share) {
                old.copy_from_slice(new);
            }
        }
        self.cached.clone_from(&self.synced);
    }
}

/// Unlike `Vec::resize`, this does not touch the new pages.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    if len > bytes.len() {
        let old = std::mem::replace(bytes, vec![0; len]);
        bytes[..old.len()].copy_from_slice(&old);
    }
    bytes.truncate(len);
}

/// An open file of a [`SimulatedDisk`].
#[derive(Debug, Clone)]
pub(super) struct File {
    disk: SimulatedDisk,
    index: usize,
    boot: u64,
}

impl File {
    fn change(&self, change: impl FnOnce(&mut FileContent)) -> io::Result<()> {
        let mut content = self.disk.content();
        if content.boot != self.boot || self.disk.has_stopped() {
            return Err(io::Error::other("the machine has stopped"));
        }
        match self.disk.fault() {
            Some(DiskFault::Full) if rand::random() => {
                return Err(io::ErrorKind::StorageFull.into());
            }
            Some(DiskFault::StopAfter(left)) => {
                self.disk.set_fault(Some(DiskFault::StopAfter(left - 1)));
            }
            _ => {}
        }
        change(&mut content.files[self.index]);
        Ok(())
    }
}

fn position(offset: u64) -> io::Result<usize> {
    offset.try_into().map_err(io::Error::other)
}

impl StorageBackend for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.content().files[self.index].cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (content, start) = (self.disk.content(), position(offset)?);
        let bytes = content.files[self.index]
            .cached
            .get(start..start + out.len());
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = position(len)?;
        self.change(|file| {
            file.dirty.push(len..len.max(file.cached.len()));
            resize(&mut file.cached, len);
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(FileContent::sync)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let range = position(offset).map(|start| start..start + data.len())?;
        self.change(|file| {
            file.cached[range.clone()].copy_from_slice(data);
            file.dirty.push(range);
        })
    }
}
