//! Shows on a terminal how many bytes a long command has read or written.

use std::io::{self, IsTerminal as _, Read, Write};
use std::time::Duration;

use tokio::time::Instant;

/// A command that ends sooner shows nothing.
const INTERVAL: Duration = Duration::from_millis(500);
const ERASE_LINE: &str = "\x1b[K";

/// A reader or a writer that keeps one line on standard error up to date, and erases it at its end.
#[derive(Debug)]
pub struct Metered<T> {
    inner: T,
    what: &'static str,
    bytes: u64,
    total: Option<u64>,
    /// When to draw the line next. `None` without a terminal.
    due: Option<Instant>,
    is_shown: bool,
}

impl<T> Metered<T> {
    pub fn new(inner: T, what: &'static str, total: Option<u64>) -> Self {
        let is_terminal = io::stderr().is_terminal();
        Self {
            inner,
            what,
            bytes: 0,
            total,
            due: is_terminal.then(|| Instant::now() + INTERVAL),
            is_shown: false,
        }
    }

    fn line(&self) -> String {
        let total = self.total.map(|it| format!(" of {}", it / 1_000_000));
        let (done, total) = (self.bytes / 1_000_000, total.unwrap_or_default());
        format!("{}: {done}{total} MB", self.what)
    }

    fn count(&mut self, bytes: usize) -> usize {
        self.bytes += bytes as u64;
        if self.due.is_some_and(|it| it <= Instant::now()) {
            (self.due, self.is_shown) = (Some(Instant::now() + INTERVAL), true);
            let _ = write!(io::stderr(), "{ERASE_LINE}{}\r", self.line());
        }
        bytes
    }
}

impl<T> Drop for Metered<T> {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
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
        assert_eq!(reader.line(), "reading: 2 of 5 MB");
        assert_eq!(writer.line(), "writing: 2 MB");
    }
}
