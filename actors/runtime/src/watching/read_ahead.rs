//! Fetches the next page of a long list while the previous one is being processed.
//!
//! A watcher requests a page only when it is polled for it, so one task would do both in turn and
//! leave the other workers idle. Short lists and watch events stay in the caller's task, where they
//! need no extra wake-up.

use futures::{StreamExt, stream};
use kube::runtime::watcher::{self, Event};
use tokio::sync::mpsc;

use super::list_watch::Events;
use crate::supervision::{Io, IoError, Running};

/// The number of objects in a page. At most this many wait beside the page that is being fetched.
const PAGE: usize = 500;

enum Reader<K> {
    /// The caller polls the watcher, which has returned this many list items in a row.
    Inline(Events<K>, usize),
    /// A task polls it until the list ends or fails, and then returns it.
    Ahead(
        mpsc::Receiver<watcher::Result<Event<K>>>,
        Running<Events<K>>,
    ),
}

const fn is_item<K>(event: &watcher::Result<Event<K>>) -> bool {
    matches!(event, Ok(Event::InitApply(_)))
}

/// Returns the same events in the same order. A panic of the watcher reaches the caller.
pub(super) fn read_ahead<K: Send + 'static>(events: Events<K>) -> Events<K> {
    stream::unfold(Reader::Inline(events, 0), Reader::next).boxed()
}

impl<K: Send + 'static> Reader<K> {
    async fn next(self) -> Option<(watcher::Result<Event<K>>, Self)> {
        let (mut events, items) = match self {
            Self::Inline(events, items) => (events, items),
            Self::Ahead(mut buffer, task) => {
                if let Some(event) = buffer.recv().await {
                    return Some((event, Self::Ahead(buffer, task)));
                }
                match task.await {
                    Ok(events) => (events, 0),
                    Err(IoError::Panicked(text)) => std::panic::resume_unwind(Box::new(text)),
                    Err(IoError::Cancelled) => return None,
                }
            }
        };
        let event = events.next().await?;
        let items = if is_item(&event) { items + 1 } else { 0 };
        let reader = if items < PAGE {
            Self::Inline(events, items)
        } else {
            Self::ahead(events)
        };
        Some((event, reader))
    }

    fn ahead(mut events: Events<K>) -> Self {
        let (sender, buffer) = mpsc::channel(PAGE);
        let task = Io::current().run(async move {
            while let Some(event) = events.next().await {
                let is_last = !is_item(&event);
                if sender.send(event).await.is_err() || is_last {
                    break;
                }
            }
            events
        });
        Self::Ahead(buffer, task)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;
    use crate::supervision::panic_text;

    fn list(items: usize) -> impl Iterator<Item = watcher::Result<Event<usize>>> {
        let items = (0..items).map(Event::InitApply);
        std::iter::once(Event::Init).chain(items).map(Ok)
    }

    /// Takes `count` events, and returns how many more have been read by then.
    async fn lead_after(count: usize, events: Events<usize>) -> usize {
        let read = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read);
        let events = events.inspect(move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
        let mut events = read_ahead(events.boxed());
        assert_eq!(events.by_ref().take(count).count().await, count);
        // The paused clock advances once the task is waiting.
        tokio::time::sleep(Duration::from_secs(1)).await;
        read.load(Ordering::Relaxed) - count
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_list_is_read_ahead_and_by_one_page() {
        let events = |items| {
            let watch = std::iter::repeat_with(|| Ok(Event::Apply(0)));
            stream::iter(list(items).chain([Ok(Event::InitDone)]).chain(watch)).boxed()
        };
        assert_eq!(lead_after(PAGE, events(9 * PAGE)).await, 0);
        assert_eq!(lead_after(2 * PAGE, events(9 * PAGE)).await, PAGE + 1);
        assert_eq!(lead_after(2 * PAGE + 2, events(2 * PAGE)).await, 0);
    }

    #[tokio::test]
    async fn events_and_errors_keep_their_order() {
        let events = || {
            let failed = list(PAGE + 7).chain([Err(watcher::Error::NoResourceVersion)]);
            let watch = [Event::InitDone, Event::Delete(1)].map(Ok);
            failed.chain(list(3 * PAGE)).chain(watch)
        };
        let text = |event| format!("{event:?}");
        let received = read_ahead(stream::iter(events()).boxed()).map(text);
        let expected: Vec<_> = events().map(text).collect();
        assert_eq!(received.collect::<Vec<_>>().await, expected);
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller() {
        let events = list(2 * PAGE).inspect(|event| {
            assert!(
                !matches!(event, Ok(Event::InitApply(PAGE))),
                "injected panic"
            );
        });
        let count = read_ahead(stream::iter(events).boxed()).count();
        let panic = AssertUnwindSafe(count).catch_unwind().await.unwrap_err();
        assert_eq!(panic_text(panic.as_ref()), "injected panic");
    }
}
