//! Threads, signals and the exit deadline of the process.

use std::future::Future;
use std::sync::mpsc;
use std::time::Duration;

use muster_runtime::supervision::stalled;
use tracing::error;

use crate::exit::FAILED;

/// After a signal, an ordered stop takes at most 25 seconds, and Kubernetes kills after 30. What has
/// not ended by then never will: a thread is held.
pub const EXIT_LIMIT: Duration = Duration::from_secs(28);

/// Runs `main` inside an actix system whose requests run on worker threads.
///
/// # Panics
///
/// When the system gives the process no threads or no event queue.
pub fn block_on<T>(main: impl Future<Output = T>) -> T {
    let system = actix::System::with_tokio_rt(|| {
        tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .thread_name("muster-worker")
            .build()
            .expect("the system gives a process threads and an event queue")
    });
    system.block_on(main)
}

/// Ends the process after `limit` if it is still there, with the exit code of a failure. For when it
/// has been told to end: a thread that is held would keep it from that.
pub fn exit_after(limit: Duration) {
    let wait = move || {
        let (_never, end) = mpsc::channel::<()>();
        let _ = end.recv_timeout(limit);
        error!(stalled = ?stalled(), ?limit, "stop timed out, exiting");
        std::process::exit(i32::from(FAILED));
    };
    let thread = std::thread::Builder::new().name("muster-exit".to_owned());
    if let Err(error) = thread.spawn(wait) {
        error!(%error, "failed to set up the shutdown timeout");
    }
}

/// Takes over SIGINT and SIGTERM from now on; the returned future gives the name of the first that
/// comes. To be called before anything is started that must be stopped in order.
///
/// From that signal on the process has 28 seconds, even if no thread is left that could poll the
/// returned future.
pub fn stop_signal() -> impl Future<Output = &'static str> {
    stop_signal_within(EXIT_LIMIT)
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
    // The guard would miss a signal that came before it has subscribed.
    let _ = subscribed.recv();
    stop
}

/// The name of the next SIGINT or SIGTERM, from this call on.
fn signalled() -> impl Future<Output = &'static str> {
    use tokio::signal::unix::{Signal, SignalKind, signal};
    // Without a handler the default action ends the process, which is what was asked for.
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

    /// Runs itself as another process, which holds the thread that would handle the signal.
    #[test]
    fn a_signal_ends_a_process_whose_threads_are_held() {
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
            "::a_signal_ends_a_process_whose_threads_are_held"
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
