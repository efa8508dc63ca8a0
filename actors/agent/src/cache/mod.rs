//! Caches that concurrent passes share on the workers. See ADR 0019 for their locks.

pub(crate) mod access;
pub(crate) mod claims;
pub(crate) mod failures;
pub(crate) mod freezes;
pub(crate) mod preload;
pub(crate) mod records;
