//! Building blocks of a controller's work queue. They do no I/O and take no locks.

mod backoff;
mod coalescer;
mod retry;
mod token_bucket;

pub use backoff::{Backoff, BackoffPolicy};
pub use coalescer::Coalescer;
pub use retry::Retry;
pub use token_bucket::TokenBucket;
