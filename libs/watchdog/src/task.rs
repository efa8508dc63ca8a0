//! Tracks the task that each thread is running.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::thread::LocalKey;
use std::time::{Duration, Instant};

use pin_project_lite::pin_project;

/// Identifies an actor or a request, and its current object. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Task(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    role: &'static str,
    name: Arc<str>,
    object: Mutex<Option<Arc<str>>>,
}

impl Task {
    /// Creates a task. `role` is the type of the actor or the kind of request, and `name` is the
    /// instance.
    pub fn new(role: &'static str, name: impl Into<Arc<str>>) -> Self {
        Self(Arc::new(Inner {
            role,
            name: name.into(),
            object: Mutex::default(),
        }))
    }

    /// Creates a task with the same name and its own current object, for work that an actor spawns.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self::new(self.0.role, Arc::clone(&self.0.name))
    }

    /// Returns the type of the actor or the kind of request.
    pub fn role(&self) -> &'static str {
        self.0.role
    }

    /// Marks the thread as running this task until the guard is dropped. Calls can be nested.
    pub fn enter(&self) -> Running {
        enter(self.clone())
    }

    /// Marks each poll of `future`.
    pub const fn watch<F: Future>(self, future: F) -> Watched<F> {
        Watched { future, task: self }
    }

    pub(crate) fn set_object(&self, object: Arc<str>) {
        *self.0.object.lock().unwrap_or_else(PoisonError::into_inner) = Some(object);
    }

    pub(crate) fn object(&self) -> Option<Arc<str>> {
        let object = self.0.object.lock();
        object.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.role, self.0.name)
    }
}

pin_project! {
    /// A future whose polls are marked; see [`Task::watch`].
    #[derive(Debug)]
    pub struct Watched<F> {
        #[pin]
        future: F,
        task: Task,
    }
}

impl<F: Future> Future for Watched<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _running = this.task.enter();
        this.future.poll(cx)
    }
}

/// The slot of one thread.
#[derive(Debug)]
struct Slot {
    thread: String,
    hold: Mutex<Option<Hold>>,
}

#[derive(Debug, Clone)]
struct Hold {
    task: Task,
    since: Instant,
}

/// The slots of all live threads that have run a task.
static SLOTS: Mutex<Vec<Weak<Slot>>> = Mutex::new(Vec::new());

thread_local! {
    static SLOT: Arc<Slot> = register();
}

fn register() -> Arc<Slot> {
    let thread = std::thread::current();
    let slot = Arc::new(Slot {
        thread: thread.name().unwrap_or("unnamed").to_owned(),
        hold: Mutex::default(),
    });
    let mut slots = lock(&SLOTS);
    slots.retain(|slot| slot.strong_count() > 0);
    slots.push(Arc::downgrade(&slot));
    slot
}

/// Ignores poisoning: the guarded values stay valid after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Accesses the slot of this thread. Returns `None` while the thread is exiting.
fn with_slot<T>(slot: &'static LocalKey<Arc<Slot>>, look: impl FnOnce(&Slot) -> T) -> Option<T> {
    slot.try_with(|slot| look(slot)).ok()
}

/// A task that holds the thread; see [`Task::enter`].
#[derive(Debug)]
#[must_use = "the thread counts as held only until this is dropped"]
pub struct Running {
    before: Option<Hold>,
}

pub(crate) fn enter(task: Task) -> Running {
    #[expect(
        clippy::disallowed_methods,
        reason = "real threads are timed, also where tokio's clock is paused"
    )]
    let since = Instant::now();
    let hold = Hold { task, since };
    let before = with_slot(&SLOT, |slot| lock(&slot.hold).replace(hold)).flatten();
    Running { before }
}

impl Drop for Running {
    fn drop(&mut self) {
        let before = self.before.take();
        with_slot(&SLOT, |slot| *lock(&slot.hold) = before);
    }
}

/// Returns the task that is running on this thread.
pub fn current() -> Option<Task> {
    with_slot(&SLOT, |slot| {
        let hold = lock(&slot.hold);
        hold.as_ref().map(|hold| hold.task.clone())
    })
    .flatten()
}

/// Sets the object of the current task, which lasts across awaits. Does nothing outside a task.
pub fn working_on(object: impl Into<Arc<str>>) {
    if let Some(task) = current() {
        task.set_object(object.into());
    }
}

/// A thread that a task has blocked for a long time.
#[derive(Debug, Clone)]
pub struct Stall {
    /// Name of the thread.
    pub thread: String,
    /// The blocking task.
    pub task: Task,
    /// The task's current object.
    pub object: Option<Arc<str>>,
    /// How long the thread has been blocked.
    pub held: Duration,
    /// The start of the stall, which distinguishes stalls of the same task.
    pub(crate) since: Instant,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { thread, task, .. } = self;
        let seconds = self.held.as_secs();
        write!(f, "{task} has held thread {thread} for {seconds} s")?;
        match &self.object {
            Some(object) => write!(f, ", working on {object}"),
            None => Ok(()),
        }
    }
}

/// Returns the threads that have been blocked for at least `limit`, longest first.
pub fn stalls(limit: Duration) -> Vec<Stall> {
    let slots: Vec<Arc<Slot>> = lock(&SLOTS).iter().filter_map(Weak::upgrade).collect();
    let mut stalls: Vec<Stall> = slots
        .iter()
        .filter_map(|slot| {
            let Hold { task, since } = lock(&slot.hold).clone()?;
            let held = since.elapsed();
            (held >= limit).then(|| Stall {
                thread: slot.thread.clone(),
                object: task.object(),
                task,
                held,
                since,
            })
        })
        .collect();
    stalls.sort_by_key(|stall| stall.since);
    stalls
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Returns the stalls of one role, because tests share the process.
    fn stalls_of(role: &str) -> Vec<Stall> {
        let mut stalls = stalls(Duration::ZERO);
        stalls.retain(|stall| stall.task.role() == role);
        stalls
    }

    #[test]
    fn a_stall_names_its_task_and_object() {
        let (entered, wait_entered) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let task = Task::new("Blocker", "cluster1/web");
        let held = std::thread::Builder::new().name("held".to_owned());
        let held = held.spawn(move || {
            let future = task.watch(async move {
                working_on("deployments.apps ns1/web");
                entered.send(()).unwrap();
                // Block inside the future.
                let _ = released.recv();
            });
            runtime().block_on(future);
        });
        let held = held.unwrap();
        wait_entered.recv().unwrap();
        let reported = stalls_of("Blocker");
        assert_eq!(reported.len(), 1);
        let line = reported[0].to_string();
        assert!(
            line.starts_with("Blocker/cluster1/web has held thread held for ")
                && line.ends_with(" s, working on deployments.apps ns1/web"),
            "{line}"
        );
        assert!(stalls(Duration::MAX).is_empty());
        drop(release);
        held.join().unwrap();
        assert!(stalls_of("Blocker").is_empty());
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
    }

    #[test]
    fn a_future_that_waits_holds_no_thread_and_keeps_its_object() {
        let (release, released) = tokio::sync::oneshot::channel::<()>();
        let task = Task::new("Waits", "w");
        let watched = task.clone().watch(async move {
            working_on("configmaps ns1/a");
            let _ = released.await;
            assert_eq!(
                current().unwrap().object().as_deref(),
                Some("configmaps ns1/a")
            );
        });
        runtime().block_on(async move {
            let waiting = tokio::spawn(watched);
            tokio::task::yield_now().await;
            assert!(stalls_of("Waits").is_empty());
            release.send(()).unwrap();
            waiting.await.unwrap();
        });
    }

    #[test]
    fn a_nested_task_restores_the_outer_one() {
        let outer = Task::new("Outer", "o");
        let inner = Task::new("Inner", "i");
        let _outer = outer.enter();
        {
            let _inner = inner.enter();
            assert_eq!(current().unwrap().to_string(), "Inner/i");
        }
        assert_eq!(current().unwrap().to_string(), "Outer/o");
        assert_eq!(current().unwrap().sibling().to_string(), "Outer/o");
    }
}
