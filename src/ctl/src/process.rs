//! Threads, signals and the exit deadline of the process.

use std::future::Future;
use std::sync::mpsc;
use std::time::Duration;

use tracing::error;

use crate::exit::FAILED;

/// The exit deadline after a signal. An orderly stop takes at most 25 seconds, and Kubernetes kills
/// the process after 30. Anything slower means that a thread is blocked.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(28);

/// Returns a runtime with one worker per CPU.
///
/// # Panics
///
/// Panics if the OS cannot provide threads or an event queue.
pub fn workers() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("muster-worker")
        .build()
        .expect("the OS provides threads and an event queue")
}

/// Runs a command that starts no actors.
pub fn block_on<T>(main: impl Future<Output = T>) -> T {
    workers().block_on(main)
}

/// Exits with a failure code if the process is still running after `limit`. This keeps a blocked
/// thread from preventing shutdown.
pub fn exit_after(limit: Duration) {
    let wait = move || {
        let (_never, end) = mpsc::channel::<()>();
        let _ = end.recv_timeout(limit);
        let stalls = muster_watchdog::stalls(limit / 4);
        let stalled: Vec<_> = stalls.iter().map(ToString::to_string).collect();
        error!(?stalled, ?limit, "stop timed out, exiting");
        std::process::exit(i32::from(FAILED));
    };
    let thread = std::thread::Builder::new().name("muster-exit".to_owned());
    if let Err(error) = thread.spawn(wait) {
        error!(%error, "failed to set up the shutdown timeout");
    }
}

/// Installs handlers for SIGINT and SIGTERM. The returned future resolves to the name of the first
/// signal. Call this before starting anything that needs an orderly stop.
///
/// The process exits within 28 seconds of the signal, even if no thread is free to poll the future.
pub fn stop_signal() -> impl Future<Output = &'static str> {
    stop_signal_within(EXIT_TIMEOUT)
}

fn stop_signal_within(limit: Duration) -> impl Future<Output = &'static str> {
    let stop = signalled();
    let (subscribing, subscribed) = mpsc::channel::<()>();
    let guard = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        match runtime {
            Ok(runtime) => {
                runtime.block_on(async {
                    let signal = signalled();
                    drop(subscribing);
                    signal.await
                });
                exit_after(limit);
            }
            Err(error) => error!(%error, "failed to set up the shutdown timeout"),
        }
    };
    let thread = std::thread::Builder::new().name("muster-signals".to_owned());
    if let Err(error) = thread.spawn(guard) {
        error!(%error, "failed to set up the shutdown timeout");
    }
    // The guard would miss a signal that arrives before it subscribes.
    let _ = subscribed.recv();
    stop
}

/// Subscribes now, and resolves to the name of the next SIGINT or SIGTERM.
fn signalled() -> impl Future<Output = &'static str> {
    use tokio::signal::unix::{Signal, SignalKind, signal};
    // Without a handler, the default action terminates the process, as the sender intended.
    async fn receive(signal: std::io::Result<Signal>) {
        match signal {
            Ok(mut signal) => {
                signal.recv().await;
            }
            Err(_) => std::future::pending().await,
        }
    }
    let interrupted = signal(SignalKind::interrupt());
    let terminated = signal(SignalKind::terminate());
    async {
        tokio::select! {
            () = receive(interrupted) => "SIGINT",
            () = receive(terminated) => "SIGTERM",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reruns itself in a child process that blocks the thread that would handle the signal.
    #[test]
    fn a_signal_ends_a_process_with_blocked_threads() {
        const HELD: &str = "MUSTER_TEST_HELD_PROCESS";
        if std::env::var_os(HELD).is_some() {
            block_on(async {
                let _stop = stop_signal_within(Duration::from_millis(100));
                println!("held");
                let (_never, released) = mpsc::channel::<()>();
                // Exits with 0 if the signal is lost, which fails the test instead of hanging it.
                let _ = released.recv_timeout(Duration::from_secs(60));
            });
            return;
        }
        let this = concat!(
            module_path!(),
            "::a_signal_ends_a_process_with_blocked_threads"
        );
        let this = this.split_once("::").unwrap().1;
        let mut child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", this, "--nocapture"])
            .env(HELD, "1")
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let lines = std::io::BufReader::new(child.stdout.take().unwrap());
        let mut lines = std::io::BufRead::lines(lines).map(Result::unwrap);
        assert!(lines.any(|line| line.ends_with("held")));
        let pid = child.id().to_string();
        let mut kill = std::process::Command::new("kill");
        assert!(kill.args(["-TERM", &pid]).status().unwrap().success());
        assert_eq!(child.wait().unwrap().code(), Some(i32::from(FAILED)));
    }
}
