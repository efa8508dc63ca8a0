//! A temporary file that holds the bodies of objects, so that only their index takes memory.
//!
//! The kernel caches what is read often. A body never changes, and its room is reused only after
//! the last list or watch has let go of it. Nothing here outlasts the process.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Extents start at multiples of this, so the file can have 256 GiB.
const UNIT_BYTES: usize = 64;
/// Appended bodies are written together once they have this size.
const TAIL_BYTES: usize = 64 << 10;

/// The place of a body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    unit: u32,
    len: u32,
}

impl Extent {
    const fn start(self) -> usize {
        self.unit as usize * UNIT_BYTES
    }

    pub(super) const fn len(self) -> usize {
        self.len as usize
    }
}

#[derive(Debug)]
pub(super) struct PageFile {
    dir: PathBuf,
    /// Created when it is first needed. It has no name, and only its owner could open it.
    file: OnceLock<File>,
    space: Mutex<Space>,
}

#[derive(Debug, Default)]
struct Space {
    /// The length of the file, and the bytes that follow it.
    written: usize,
    tail: Vec<u8>,
    /// The starts of unused extents, by their room.
    free: HashMap<usize, Vec<u32>>,
}

impl PageFile {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            file: OnceLock::new(),
            space: Mutex::default(),
        }
    }

    fn space(&self) -> MutexGuard<'_, Space> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_at(&self, start: usize, bytes: &[u8]) -> io::Result<()> {
        let file = if let Some(file) = self.file.get() {
            file
        } else {
            let new = tempfile::tempfile_in(&self.dir)?;
            self.file.get_or_init(|| new)
        };
        file.write_all_at(bytes, start as u64)
    }

    /// Stores a body. After an error, such as a full disk, the others can still be read.
    pub(super) fn write(&self, body: &[u8]) -> io::Result<Extent> {
        let (space, room) = (&mut *self.space(), room(body.len()));
        let len = u32::try_from(body.len()).map_err(io::Error::other)?;
        if let Some(unit) = space.free.get(&room).and_then(|free| free.last().copied()) {
            let extent = Extent { unit, len };
            match extent.start().checked_sub(space.written) {
                Some(at) => space.tail[at..][..body.len()].copy_from_slice(body),
                None => self.write_at(extent.start(), body)?,
            }
            space.free.entry(room).or_default().pop();
            return Ok(extent);
        }
        if space.tail.len() >= TAIL_BYTES {
            self.write_at(space.written, &space.tail)?;
            space.written += space.tail.len();
            space.tail.clear();
            space.tail.shrink_to(2 * TAIL_BYTES);
        }
        let at = space.tail.len();
        let unit = u32::try_from((space.written + at) / UNIT_BYTES).map_err(io::Error::other)?;
        space.tail.extend_from_slice(body);
        space.tail.resize(at + room, 0);
        Ok(Extent { unit, len })
    }

    pub(super) fn read(&self, extent: Extent) -> io::Result<Vec<u8>> {
        let space = self.space();
        if let Some(at) = extent.start().checked_sub(space.written) {
            return Ok(space.tail[at..][..extent.len()].to_vec());
        }
        drop(space);
        let (file, mut body) = (
            self.file.get().ok_or(io::ErrorKind::NotFound)?,
            vec![0; extent.len()],
        );
        file.read_exact_at(&mut body, extent.start() as u64)?;
        Ok(body)
    }

    /// Makes an extent's room available. It must not be read afterwards.
    pub(super) fn free(&self, extent: Extent) {
        let mut space = self.space();
        space
            .free
            .entry(room(extent.len()))
            .or_default()
            .push(extent.unit);
    }
}

/// Rounds up by less than a quarter, so that bodies of similar size can take each other's place.
fn room(len: usize) -> usize {
    len.next_multiple_of((len.next_power_of_two() / 8).max(UNIT_BYTES))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn bodies_survive_the_reuse_of_other_extents_and_the_file_stays_small() {
        let (pages, mut random) = (
            PageFile::new(std::env::temp_dir()),
            StdRng::seed_from_u64(1),
        );
        let mut held: Vec<(Extent, Vec<u8>)> = Vec::new();
        for _ in 0..5000 {
            let body = vec![random.random(); random.random_range(1..4000)];
            held.push((pages.write(&body).unwrap(), body));
            if held.len() > 200 {
                let (extent, body) = held.swap_remove(random.random_range(..held.len()));
                assert_eq!(pages.read(extent).unwrap(), body);
                pages.free(extent);
            }
        }
        let written = pages.space().written;
        assert!((TAIL_BYTES..200 * 2000 * 3).contains(&written), "{written}");
    }

    #[test]
    fn a_failed_write_loses_no_earlier_body() {
        let pages = PageFile::new("/absent".into());
        let extent = pages.write(&vec![7; TAIL_BYTES]).unwrap();
        assert!(pages.write(b"more").is_err());
        assert_eq!(pages.read(extent).unwrap(), vec![7; TAIL_BYTES]);
    }
}
