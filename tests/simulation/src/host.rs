//! A simulated process: a Tokio runtime of its own, which runs one step at a time.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use anyhow::Result;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::LocalSet;
use tokio::time::{Instant, advance, sleep};

use crate::lock::Lock;
use crate::system;

/// Dropping it kills the process.
pub(crate) struct Host {
    tasks: LocalSet,
    runtime: Runtime,
    blocking: Arc<BlockingThread>,
    /// An instant of this runtime, and the wall clock at that instant.
    clock: Arc<Mutex<Option<(Instant, Duration)>>>,
    /// The time that has passed while it was frozen.
    behind: Duration,
}

impl Host {
    pub(crate) fn new() -> Result<Self> {
        let blocking = Arc::new(BlockingThread::default());
        let clock = Arc::new(Mutex::new(None::<(Instant, Duration)>));
        let [spawned, started, stopped, parked] = [(); 4].map(|()| blocking.clone());
        let anchor = clock.clone();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // The only hook that runs on the spawning thread.
            .thread_name_fn(move || {
                spawned.set(Turn::Waiting);
                "blocking".to_owned()
            })
            .on_thread_start(move || started.wait_for(Turn::Running))
            .on_thread_stop(move || stopped.set(Turn::None))
            .on_thread_park(move || parked.run())
            .on_thread_unpark(move || {
                if let Some((instant, wall_clock)) = *anchor.locked() {
                    system::set_wall_clock(wall_clock + instant.elapsed());
                }
            })
            .build()?;
        Ok(Self {
            tasks: LocalSet::new(),
            runtime,
            blocking,
            clock,
            behind: Duration::ZERO,
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Runs all tasks until `future` is done. The wall clock starts at `wall_clock`.
    pub(crate) fn run<T>(&self, wall_clock: Duration, future: impl Future<Output = T>) -> T {
        system::set_wall_clock(wall_clock);
        self.tasks.block_on(&self.runtime, async {
            *self.clock.locked() = Some((Instant::now(), wall_clock));
            future.await
        })
    }

    /// Runs all tasks for `tick`.
    pub(crate) fn step(&mut self, wall_clock: Duration, tick: Duration) {
        let behind = std::mem::take(&mut self.behind);
        if !behind.is_zero() {
            self.run(wall_clock, advance(behind));
        }
        self.run(wall_clock, async { sleep(tick).await });
    }

    /// Lets `tick` pass without running anything, as under SIGSTOP.
    pub(crate) fn skip(&mut self, tick: Duration) {
        self.behind += tick;
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The runtime waits for its blocking thread, and tasks may spawn while they are dropped.
        let _context = self.runtime.enter();
        self.blocking.run();
        drop(std::mem::take(&mut self.tasks));
        self.blocking.run();
    }
}

/// Makes the runtime and its blocking thread take turns, so that their order is always the same.
#[derive(Default)]
struct BlockingThread {
    turn: Mutex<Turn>,
    changed: Condvar,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum Turn {
    #[default]
    None,
    Waiting,
    Running,
}

impl BlockingThread {
    fn set(&self, turn: Turn) {
        *self.turn.locked() = turn;
        self.changed.notify_all();
    }

    fn wait_for(&self, turn: Turn) {
        drop(
            self.changed
                .wait_while(self.turn.locked(), |now| *now != turn),
        );
    }

    /// Lets a waiting thread finish its jobs.
    fn run(&self) {
        if *self.turn.locked() == Turn::Waiting {
            self.set(Turn::Running);
            self.wait_for(Turn::None);
        }
    }
}
