//! Tests of a whole set.

pub(super) mod basics;
mod catch_up;
mod consistency;
mod guard;
mod hub;
mod model;
mod ordering;
mod removal;
mod rollout;
