//! Runs a target and judges each input.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::shrink::shrink;

/// The CPU time of one input in a long run. The largest budget in `docs/limits.md` is 5 s, and test
/// builds are not optimized.
const MAX_CPU: Duration = Duration::from_secs(20);
/// The peak memory of the process in a long run, in KiB.
const MAX_PEAK_KIB: u64 = 1 << 20;

/// How a target is run.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    inputs: usize,
    /// The length of a long run, and the directory for its inputs.
    long: Option<(Duration, PathBuf)>,
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// A long run has the process to itself, and a target may use further threads.
fn process_cpu() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Returns `None` on systems other than Linux.
fn peak_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status
        .split_once("VmHWM:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

impl Plan {
    /// Reads the variables that `tests/fuzz` sets. Without them, a run has `inputs` inputs.
    pub(crate) fn from_environment(inputs: usize) -> Self {
        let seconds = number("MUSTER_FUZZ_SECONDS").map(Duration::from_secs);
        let long = seconds.zip(std::env::var_os("MUSTER_FUZZ_DIR").map(PathBuf::from));
        Self {
            seed: number("MUSTER_FUZZ_SEED").unwrap_or_default(),
            inputs: long.as_ref().map_or(inputs, |_| usize::MAX),
            long,
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a long run lasts for real minutes"
    )]
    pub(crate) fn run(&self, inputs: impl Iterator<Item = Vec<u8>>, mut target: impl FnMut(&[u8])) {
        let name = std::thread::current()
            .name()
            .unwrap_or("target")
            .replace("::", ".");
        let mut panics = |input: &[u8]| catch_unwind(AssertUnwindSafe(|| target(input))).is_err();
        let fail = |what: &str, input: &[u8]| -> ! {
            let input = String::from_utf8_lossy(input);
            panic!(
                "with seed {}, the target {what} the input {input:?}",
                self.seed
            )
        };
        let (began, mut count, mut slowest) = (Instant::now(), 0, Duration::ZERO);
        for input in inputs.take(self.inputs) {
            if let Some((length, dir)) = &self.long {
                if began.elapsed() > *length {
                    let _ = std::fs::remove_file(dir.join(&name));
                    break;
                }
                // A stack overflow or an endless loop leaves only this.
                let _ = std::fs::write(dir.join(&name), &input);
            }
            let before = process_cpu();
            if panics(&input) {
                fail("panicked on", &shrink(input, panics));
            }
            (count, slowest) = (count + 1, slowest.max(process_cpu().saturating_sub(before)));
            if self.long.is_some() && slowest > MAX_CPU {
                fail(&format!("took {slowest:?} for"), &input);
            } else if self.long.is_some() && peak_kib() > Some(MAX_PEAK_KIB) {
                fail("exceeded its memory with", &input);
            }
        }
        println!("fuzzed {name}: {count} inputs, the slowest took {slowest:.0?} of CPU");
    }
}
