//! Replaces the entropy and the wall clock of the process.
//!
//! Hash maps, `select!`, jitter and UIDs all get their entropy from `getrandom`. A function that
//! the executable defines takes precedence over that of libc. Timers need no such help: they are
//! Tokio's, on a paused clock.

#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

static ENTROPY: AtomicU64 = AtomicU64::new(0);
static WALL_CLOCK_NANOS: AtomicU64 = AtomicU64::new(0);

/// The real time after which a run counts as hung.
const TIMEOUT_SECONDS: u32 = 300;

/// Begins a run. Call it before anything asks for entropy.
pub(crate) fn begin(seed: u64) {
    ENTROPY.store(seed, Relaxed);
    // SAFETY: `alarm` has no preconditions.
    unsafe { libc::alarm(TIMEOUT_SECONDS) };
}

/// Sets the time since the Unix epoch.
pub(crate) fn set_wall_clock(time: Duration) {
    WALL_CLOCK_NANOS.store(time.as_nanos().try_into().unwrap_or(u64::MAX), Relaxed);
}

#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    use rand::{RngCore, SeedableRng, rngs::StdRng};

    // A caller probes for support with a length of 0.
    if length > 0 {
        let mut bytes = vec![0; length];
        StdRng::seed_from_u64(ENTROPY.fetch_add(1 << 32, Relaxed)).fill_bytes(&mut bytes);
        // SAFETY: the caller provides `length` writable bytes.
        unsafe { buffer.copy_from_nonoverlapping(bytes.as_ptr(), length) };
    }
    length.cast_signed()
}

#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> i32 {
    if clock != libc::CLOCK_REALTIME {
        // SAFETY: the arguments are those of the system call.
        let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
        return if result == 0 { 0 } else { -1 };
    }
    let now = Duration::from_nanos(WALL_CLOCK_NANOS.load(Relaxed));
    let now = libc::timespec {
        tv_sec: now.as_secs().cast_signed(),
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: the caller provides a writable `timespec`.
    unsafe { time.write(now) };
    0
}
