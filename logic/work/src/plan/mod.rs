//! Plans an application: turns what its works want, and what was read, into steps.
//!
//! ```text
//! release ─► sequence ─► for each object: steps ─┬─► gate ─► cluster
//!                        for what has left: ─────┘
//!                        departure
//! ```
//!
//! A plan that needs a read or the result of a step asks for it, and goes on from the answer. A dry
//! run follows the same plan, and the gate lets nothing of it take effect.

pub mod departure;
pub mod gate;
pub mod goal;
pub mod hook;
pub mod object;
pub mod release;
pub mod risk;
pub mod sequence;
pub mod step;
#[cfg(test)]
mod tests;
