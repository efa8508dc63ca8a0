//! A temporary file that holds the bodies of objects, so that only their index takes memory.
//!
//! The kernel caches what is read often. A body never changes, and its room is reused only after
//! the last list or watch has let go of it. Nothing here outlasts the process, so an
//! encrypted store gives this file a random key.
//!
//! Bodies are stored under the store's lock, so a thread of its own waits for the disk.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use crate::encryption::{Cipher, Keyring};

/// Extents start at multiples of this, so the file can have 256 GiB.
const UNIT_BYTES: usize = 64;
/// Appended bodies are written together once they have this size.
const TAIL_BYTES: usize = 64 << 10;
/// With this much waiting for the disk, further bodies stay in memory.
const MAX_QUEUED_BYTES: usize = 16 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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
pub(super) struct PageFile(Arc<Pages>);

#[derive(Debug)]
struct Pages {
    dir: PathBuf,
    cipher: Cipher,
    /// Created when it is first needed. It has no name, and only its owner could open it.
    file: OnceLock<File>,
    space: Mutex<Space>,
    /// Wakes the writer.
    changed: Condvar,
    failure: watch::Sender<Option<String>>,
}

#[derive(Debug, Default)]
struct Space {
    /// The length of the file once the queue is written, and the bytes that follow it.
    written: usize,
    tail: Vec<u8>,
    /// Starts and bytes for the writer, oldest first.
    queue: VecDeque<(usize, Arc<[u8]>)>,
    queued_bytes: usize,
    /// The starts of unused extents, by their room.
    free: HashMap<usize, Vec<u32>>,
    has_writer: bool,
    is_closed: bool,
}

impl Pages {
    fn space(&self) -> MutexGuard<'_, Space> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&self, error: Option<&dyn std::fmt::Display>) {
        let text = error.map(|error| format!("the page file in {}: {error}", self.dir.display()));
        if *self.failure.borrow() != text {
            if let Some(error) = &text {
                tracing::error!(error, "storage failed, keeping new objects in memory");
            }
            self.failure.send_replace(text);
        }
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

    /// Writes the queue until the page file is dropped. An entry stays readable until it is written.
    fn run_writer(&self) {
        let mut space = self.space();
        while !space.is_closed {
            let Some((start, bytes)) = space.queue.front().cloned() else {
                space = self
                    .changed
                    .wait(space)
                    .unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            drop(space);
            let result = self.write_at(start, &bytes);
            space = self.space();
            if let Err(error) = result {
                self.report(Some(&error));
                let waited = self
                    .changed
                    .wait_timeout_while(space, RETRY_INTERVAL, |it| !it.is_closed);
                space = waited.unwrap_or_else(PoisonError::into_inner).0;
                continue;
            }
            space.queue.pop_front();
            space.queued_bytes -= bytes.len();
            if space.queue.is_empty() {
                self.report(None);
            }
        }
    }
}

impl Drop for PageFile {
    fn drop(&mut self) {
        self.space().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl PageFile {
    pub(super) fn new(dir: PathBuf, keys: &Keyring) -> Self {
        let cipher = keys.is_used().then(|| Cipher::new(&rand::random()));
        Self(Arc::new(Pages {
            dir,
            cipher: cipher.unwrap_or_default(),
            file: OnceLock::new(),
            space: Mutex::default(),
            changed: Condvar::new(),
            failure: watch::Sender::default(),
        }))
    }

    fn space(&self) -> MutexGuard<'_, Space> {
        self.0.space()
    }

    /// Follows why the disk is failing, if it is.
    pub(super) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.0.failure.subscribe()
    }

    fn enqueue(&self, space: &mut Space, start: usize, bytes: Arc<[u8]>) -> io::Result<()> {
        if space.queued_bytes >= MAX_QUEUED_BYTES {
            let slow = io::Error::other("the disk does not keep up");
            if self.0.failure.borrow().is_none() {
                self.0.report(Some(&slow));
            }
            return Err(slow);
        }
        if !space.has_writer {
            let pages = Arc::clone(&self.0);
            let thread = std::thread::Builder::new().name("apiserver-pages".to_owned());
            thread.spawn(move || pages.run_writer())?;
            space.has_writer = true;
        }
        space.queued_bytes += bytes.len();
        space.queue.push_back((start, bytes));
        self.0.changed.notify_one();
        Ok(())
    }

    /// Stores a body without waiting for the disk. Fails if too much waits already.
    pub(super) fn write(&self, body: &[u8]) -> io::Result<Extent> {
        let cipher = &self.0.cipher;
        let sealed = cipher
            .id()
            .map(|_| cipher.seal(Bytes::copy_from_slice(body)));
        let body = sealed.as_deref().unwrap_or(body);
        let (space, room) = (&mut *self.space(), room(body.len()));
        let len = u32::try_from(body.len()).map_err(io::Error::other)?;
        if let Some(unit) = space.free.get(&room).and_then(|free| free.last().copied()) {
            let extent = Extent { unit, len };
            match extent.start().checked_sub(space.written) {
                Some(at) => space.tail[at..][..body.len()].copy_from_slice(body),
                None => self.enqueue(space, extent.start(), body.into())?,
            }
            space.free.entry(room).or_default().pop();
            return Ok(extent);
        }
        if space.tail.len() >= TAIL_BYTES {
            let (start, tail) = (space.written, space.tail[..].into());
            self.enqueue(space, start, tail)?;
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
        let body = self
            .read_raw(extent)
            .and_then(|body| match self.0.cipher.id() {
                Some(_) => Ok(self
                    .0
                    .cipher
                    .open(&body)
                    .map_err(io::Error::other)?
                    .into_owned()),
                None => Ok(body),
            });
        body.inspect_err(|error| self.0.report(Some(error)))
    }

    fn read_raw(&self, extent: Extent) -> io::Result<Vec<u8>> {
        let space = self.space();
        let queued = space
            .queue
            .iter()
            .rev()
            .map(|(start, bytes)| (*start, &bytes[..]));
        let mut unwritten = std::iter::once((space.written, &space.tail[..])).chain(queued);
        let found = unwritten.find_map(|(start, bytes)| {
            bytes
                .get(extent.start().checked_sub(start)?..)?
                .get(..extent.len())
        });
        if let Some(body) = found {
            return Ok(body.to_vec());
        }
        let is_written = space.queue.is_empty();
        drop(space);
        let file = self.0.file.get().ok_or(io::ErrorKind::NotFound)?;
        let mut body = vec![0; extent.len()];
        file.read_exact_at(&mut body, extent.start() as u64)?;
        if is_written {
            self.0.report(None);
        }
        Ok(body)
    }

    /// Returns the file once all bodies but the tail are in it.
    #[cfg(test)]
    pub(super) fn written(&self) -> &File {
        while !self.space().queue.is_empty() {
            std::thread::yield_now();
        }
        self.0.file.get().expect("a body was written")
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
            PageFile::new(std::env::temp_dir(), &Keyring::default()),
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
    fn the_file_of_an_encrypted_store_has_no_plain_text() {
        for (keys, is_plain) in [
            (Keyring::default(), true),
            (Keyring::parse("none").unwrap(), false),
        ] {
            let (pages, body) = (
                PageFile::new(std::env::temp_dir(), &keys),
                vec![7; TAIL_BYTES],
            );
            let extents = [(); 2].map(|()| pages.write(&body).unwrap());
            let mut raw = [0; 100];
            pages.written().read_exact_at(&mut raw, 100).unwrap();
            assert_eq!(raw == [7; 100], is_plain);
            assert!(extents.iter().all(|it| pages.read(*it).unwrap() == body));
        }
    }

    #[tokio::test]
    async fn a_failing_disk_is_reported_loses_no_body_and_recovers() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("absent");
        let pages = PageFile::new(dir.clone(), &Keyring::default());
        let (body, mut failure) = (vec![7; TAIL_BYTES], pages.failure());
        let extents: Vec<_> = std::iter::from_fn(|| pages.write(&body).ok()).collect();
        assert_eq!(extents.len(), MAX_QUEUED_BYTES / TAIL_BYTES + 1);
        let is_missing = |it: &Option<String>| it.as_ref().is_some_and(|it| it.contains("No such"));
        failure.wait_for(is_missing).await.unwrap();
        assert_eq!(pages.read(extents[0]).unwrap(), body);

        std::fs::create_dir(dir).unwrap();
        failure.wait_for(Option::is_none).await.unwrap();
        assert!(pages.write(b"more").is_ok());
        assert!(extents.iter().all(|it| pages.read(*it).unwrap() == body));
    }
}
