//! Checks the checker: `benches/run --slow` makes every bench slower in a known way, and the
//! quick form must then miss gates.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

use super::machine::thread_cpu;

/// Whether a slowdown is asked for.
pub fn injected() -> bool {
    // Timed loops call this, and searching the environment takes longer than some of them.
    static INJECTED: LazyLock<bool> =
        LazyLock::new(|| env::var_os("MUSTER_BENCH_SLOW").is_some_and(|value| value == "1"));
    *INJECTED
}

/// Keeps the thread busy for `time`, if a slowdown is asked for.
pub fn spin(time: Duration) {
    if injected() {
        let end = thread_cpu() + time;
        while thread_cpu() < end {
            std::hint::spin_loop();
        }
    }
}
