//! Building blocks of a controller's work queue. They do no I/O and take no locks.

mod coalescer;

pub use coalescer::Coalescer;
