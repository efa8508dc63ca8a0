//! Whether and when a failed operation is retried.

use std::time::Duration;

/// The result of an error's `retry` method. Callers act on it instead of inspecting the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The same input would fail again. Wait for it to change.
    Never,
    /// The operation lost a race, such as a write conflict. Retry with fresh state.
    Now,
    /// Retry after this delay.
    After(Duration),
    /// The failure may be temporary. Retry after the caller's next backoff delay.
    Backoff,
}
