//! Queries the terminal attached to standard output.

use std::io::{self, IsTerminal as _};

/// A terminal size in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub rows: usize,
    pub columns: usize,
}

/// Returns the terminal size, or `None` if it is unknown or standard output is not a terminal.
pub fn size() -> Option<Size> {
    let out = io::stdout();
    if !out.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(out).ok()?;
    // A serial line reports zero.
    (size.ws_row > 0 && size.ws_col > 0).then_some(Size {
        rows: size.ws_row.into(),
        columns: size.ws_col.into(),
    })
}

/// Returns the maximum line width, or `None` if there is no limit.
pub fn width() -> Option<usize> {
    size().map(|size| size.columns)
}
