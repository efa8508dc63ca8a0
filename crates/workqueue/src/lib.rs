//! Building blocks of a controller's work queue. They do no I/O and take no locks.

mod coalescer;
mod retry;

pub use coalescer::Coalescer;
pub use retry::Retry;
