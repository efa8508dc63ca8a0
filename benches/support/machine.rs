//! Clocks of CPU time, memory of this process, and the speed of the machine.

use std::hint::black_box;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::Result;
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;

use super::fixtures;
use super::size::SMOKE_RUN;

fn clock(id: ClockId) -> Duration {
    let time = clock_gettime(id);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or_default())
}

/// CPU time that the current thread has used.
pub fn thread_cpu() -> Duration {
    clock(ClockId::ThreadCPUTime)
}

/// CPU time that the process has used.
pub fn process_cpu() -> Duration {
    clock(ClockId::ProcessCPUTime)
}

/// A clock that all processes of this machine share.
pub fn monotonic() -> Duration {
    clock(ClockId::Monotonic)
}

/// The clock for a duration that has a gate. The quick form counts CPU time: it shares its cores
/// with the tests, and waiting for them would decide the gate.
pub fn gate_clock() -> Duration {
    if SMOKE_RUN {
        process_cpu()
    } else {
        monotonic()
    }
}

/// Microseconds.
pub fn micros(time: Duration) -> f64 {
    time.as_secs_f64() * 1e6
}

/// Milliseconds.
pub fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// CPU time in µs that `work` takes for each of `count` times.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
pub fn cpu_each(count: usize, mut work: impl FnMut()) -> f64 {
    let begin = thread_cpu();
    for _ in 0..count {
        work();
    }
    micros(thread_cpu().saturating_sub(begin)) / count as f64
}

fn status_kib(name: &str) -> std::io::Result<u64> {
    status_kib_of("self", name)
}

fn status_kib_of(process: &str, name: &str) -> std::io::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .ok_or_else(|| std::io::Error::other(format!("no {name} in /proc/{process}/status")))
}

/// Returns the resident memory of this process in KiB. Linux only.
pub fn resident_kib() -> std::io::Result<u64> {
    status_kib("VmRSS:")
}

/// The most resident memory of this process in KiB since it began, or since [`forget_peak`].
pub fn peak_kib() -> std::io::Result<u64> {
    status_kib("VmHWM:")
}

/// Resets the peak to the current resident memory.
pub fn forget_peak() -> std::io::Result<()> {
    std::fs::write("/proc/self/clear_refs", "5")
}

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The speed of the machine: how long `serde_json` takes to decode the 1,650 bytes of a work's spec.
#[derive(Debug, Clone, Copy)]
pub struct Calibration {
    /// The calibration now, in µs.
    pub now: f64,
}

impl Calibration {
    /// Measures it on a thread for as long as `work` runs, since a shared machine changes its speed.
    /// Also returns the CPU time of that thread.
    pub async fn during(work: impl Future<Output = Result<()>>) -> Result<(Self, Duration)> {
        let (running, finished) = mpsc::channel::<()>();
        let sampler = tokio::task::spawn_blocking(move || {
            let (begin, spec) = (thread_cpu(), fixtures::spec_1650());
            let (mut sum, mut samples) = (0.0, 0.0);
            loop {
                // The first batch refills the CPU's caches.
                let [_, warm] = [5, 20].map(|count| Self::batch(&spec, count));
                (sum, samples) = (sum + warm, samples + 1.0);
                if finished.recv_timeout(SAMPLE_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    let now = sum / samples;
                    return (Self { now }, thread_cpu().saturating_sub(begin));
                }
            }
        });
        work.await?;
        drop(running);
        Ok(sampler.await?)
    }

    fn batch(spec: &[u8], count: usize) -> f64 {
        cpu_each(count, || {
            drop(black_box(serde_json::from_slice::<Value>(black_box(spec))));
        })
    }
}
