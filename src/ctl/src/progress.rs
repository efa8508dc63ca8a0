//! Shows on a terminal how far a long command has come.

use std::io::{self, IsTerminal as _, Read, Write};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

/// A command that ends sooner shows nothing.
const INTERVAL: Duration = Duration::from_millis(500);
const ERASE_LINE: &str = "\x1b[K";

static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// Lets this process show its progress. A daemon does not, because its terminal has the log.
pub fn enable() {
    IS_SHOWN.store(io::stderr().is_terminal(), Relaxed);
}

/// A line on standard error that is kept up to date, and erased at its end.
#[derive(Debug)]
pub struct Line {
    /// When to draw it next.
    due: Instant,
    is_drawn: bool,
}

impl Default for Line {
    fn default() -> Self {
        Self {
            due: Instant::now() + INTERVAL,
            is_drawn: false,
        }
    }
}

impl Line {
    /// Draws it, if that is due.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        if IS_SHOWN.load(Relaxed) && self.due <= Instant::now() {
            (self.due, self.is_drawn) = (Instant::now() + INTERVAL, true);
            let _ = write!(io::stderr(), "{ERASE_LINE}{}\r", text());
        }
    }

    /// Like [`Self::show`], for a loop over the clusters of a large fleet.
    pub fn count(&mut self, what: &str, done: usize, total: usize) {
        if total > crate::works::FEW_CLUSTERS {
            self.show(|| format!("{what}: {done} of {total}"));
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if self.is_drawn {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
    }
}

/// A reader or a writer that shows how many bytes have passed.
#[derive(Debug)]
pub struct Metered<T> {
    inner: T,
    meter: Meter,
    line: Line,
}

#[derive(Debug)]
struct Meter {
    what: &'static str,
    bytes: u64,
    total: Option<u64>,
}

impl Meter {
    fn text(&self) -> String {
        let total = self.total.map(|it| format!(" of {}", it / 1_000_000));
        let (done, total) = (self.bytes / 1_000_000, total.unwrap_or_default());
        format!("{}: {done}{total} MB", self.what)
    }
}

impl<T> Metered<T> {
    pub fn new(inner: T, what: &'static str, total: Option<u64>) -> Self {
        let (bytes, line) = (0, Line::default());
        let meter = Meter { what, bytes, total };
        Self { inner, meter, line }
    }

    fn count(&mut self, bytes: usize) -> usize {
        self.meter.bytes += bytes as u64;
        self.line.show(|| self.meter.text());
        bytes
    }
}

impl<T: Read> Read for Metered<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.inner.read(buffer)?;
        Ok(self.count(bytes))
    }
}

impl<T: Write> Write for Metered<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let bytes = self.inner.write(buffer)?;
        Ok(self.count(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_has_the_bytes_that_have_passed() {
        let mut reader = Metered::new(io::repeat(0).take(2_000_000), "reading", Some(5_000_000));
        let mut writer = Metered::new(io::sink(), "writing", None);
        io::copy(&mut reader, &mut writer).unwrap();
        assert_eq!(reader.meter.text(), "reading: 2 of 5 MB");
        assert_eq!(writer.meter.text(), "writing: 2 MB");
    }
}
