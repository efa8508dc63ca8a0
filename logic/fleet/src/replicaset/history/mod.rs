//! The stored revisions of a set, and the Secrets that belong to them.

pub(super) mod concealed;
pub(super) mod revisions;
pub(super) mod snapshots;
