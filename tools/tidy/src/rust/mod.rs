//! Just enough of Cargo and rustc to find the file that defines a name.
//!
//! [`targets()`] finds the crate roots, [`collect()`] reads the definitions and references of one
//! crate, and a [`Resolver`] connects the two. All features count as enabled, and `#[cfg(test)]`
//! code is skipped. Types are not inferred, so a method call is followed only on `self`.

mod collect;
mod resolve;
mod symbols;
pub(crate) mod syntax;
mod targets;
mod tokens;

pub(crate) use collect::collect;
pub(crate) use resolve::Resolver;
pub(crate) use targets::{is_test_file, targets};
