//! Watches the log and the panics of a run.

use std::io::{self, Write};
use std::sync::Mutex;

use tracing_subscriber::EnvFilter;

use crate::lock::Lock;
use crate::objects::CANARY;

static PANIC: Mutex<Option<String>> = Mutex::new(None);
static LEAK: Mutex<Option<String>> = Mutex::new(None);

/// Starts watching. The log is printed if `MUSTER_LOG` sets its level.
pub(crate) fn capture() {
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        PANIC.locked().get_or_insert(panic.to_string());
    }));
    let level = std::env::var("MUSTER_LOG").ok();
    let is_printed = level.is_some();
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(level.as_deref().unwrap_or("info")))
        .with_ansi(false)
        .with_writer(move || Log { is_printed })
        .init();
}

/// Returns the first panic, and the first log line with the data of a Secret.
pub(crate) fn take_findings() -> (Option<String>, Option<String>) {
    (PANIC.locked().take(), LEAK.locked().take())
}

struct Log {
    is_printed: bool,
}

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        if self.is_printed {
            eprint!("{text}");
        }
        // The simulation's own lines show whole objects.
        if text.contains(CANARY) && !text.contains(env!("CARGO_CRATE_NAME")) {
            LEAK.locked().get_or_insert(text.into_owned());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
