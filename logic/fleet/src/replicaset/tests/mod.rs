//! Tests of a whole set.

pub(crate) mod basics;
mod consistency;
mod ordering;
mod removal;
mod rollout;
