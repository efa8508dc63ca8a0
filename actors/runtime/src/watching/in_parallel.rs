//! Spreads the work on the items of a long list over several workers.

use futures::future::ready;
use futures::{FutureExt, Stream, StreamExt, stream};

use crate::supervision::{Io, IoError};

/// The most items in one task. With tens of microseconds each, it takes a few milliseconds.
const BATCH: usize = 64;
/// The most batches in progress. More would only wait for the task that reads the list.
const BATCHES: usize = 4;

/// Returns the same items in the same order, after a worker has called `prepare` for those that
/// need it. A batch without such items skips the workers, and no item waits for a batch to fill.
///
/// A panic in `prepare` reaches the caller. If the workers shut down, the stream ends rather than
/// leave a gap.
pub fn prepare_in_parallel<T: Send + 'static>(
    io: Io,
    items: impl Stream<Item = T>,
    is_needed: fn(&T) -> bool,
    prepare: fn(&T),
) -> impl Stream<Item = T> {
    let batches = items.ready_chunks(BATCH).map(move |batch| {
        if !batch.iter().any(is_needed) {
            return ready(Ok(batch)).left_future();
        }
        let task = io.run(async move {
            batch.iter().filter(|it| is_needed(it)).for_each(prepare);
            batch
        });
        task.right_future()
    });
    let prepared = batches.buffered(BATCHES).scan((), |(), batch| {
        ready(match batch {
            Ok(batch) => Some(stream::iter(batch)),
            Err(IoError::Panicked(text)) => std::panic::resume_unwind(Box::new(text)),
            Err(IoError::Cancelled) => None,
        })
    });
    prepared.flatten()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::panic::AssertUnwindSafe;

    use super::*;
    use crate::supervision::panic_text;

    /// Negates the positive numbers.
    fn negated(io: Io, numbers: impl Stream<Item = i32>) -> impl Stream<Item = i32> {
        let items = numbers.map(Cell::new);
        prepare_in_parallel(io, items, |it| it.get() > 0, |it| it.set(-it.get()))
            .map(Cell::into_inner)
    }

    #[tokio::test]
    async fn items_keep_their_order() {
        let numbers = || (-500..500).chain(-500..0);
        let seen: Vec<_> = negated(Io::current(), stream::iter(numbers()))
            .collect()
            .await;
        assert_eq!(seen, numbers().map(|it| -it.abs()).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn an_item_that_needs_nothing_passes_at_once() {
        let numbers = stream::iter([-1]).chain(stream::pending());
        assert_eq!(
            negated(Io::current(), numbers).next().now_or_never(),
            Some(Some(-1))
        );
    }

    #[tokio::test]
    async fn a_bounded_number_of_batches_runs_at_a_time() {
        let read = Cell::new(0);
        let numbers = stream::repeat(1).inspect(|_| read.set(read.get() + 1));
        assert_eq!(negated(Io::current(), numbers).next().await, Some(-1));
        assert_eq!(read.get(), BATCHES * BATCH);
    }

    #[tokio::test]
    async fn a_cancelled_batch_ends_the_stream() {
        let workers = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let io = Io::new(workers.handle().clone());
        workers.shutdown_background();
        assert_eq!(
            negated(io, stream::iter([1]).chain(stream::iter(-500..0)))
                .count()
                .await,
            0
        );
    }

    #[tokio::test]
    async fn a_panic_reaches_the_caller() {
        let items = stream::iter([1]);
        let items = prepare_in_parallel(Io::current(), items, |_| true, |_| panic!("injected"));
        let panic = AssertUnwindSafe(items.count()).catch_unwind().await;
        assert_eq!(panic_text(panic.unwrap_err().as_ref()), "injected");
    }
}
