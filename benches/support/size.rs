//! Bench sizes. An optimized build runs at full size. An unoptimized one makes a smoke run, which
//! only shows that each bench works.

use std::time::Duration;

/// Whether this is a smoke run.
pub const SMOKE_RUN: bool = cfg!(debug_assertions);

/// A number of objects or rounds.
pub const fn sized(full: usize, rehearsed: usize) -> usize {
    if SMOKE_RUN { rehearsed } else { full }
}

/// A time in milliseconds.
pub const fn lasting(full: u64, rehearsed: u64) -> Duration {
    Duration::from_millis(if SMOKE_RUN { rehearsed } else { full })
}
