//! Checks the conventions of this repository that neither the compiler nor clippy can check.
//!
//! Each of the [`CHECKS`] reads a [`Repo`] and returns [`Finding`]s. Nothing is compiled, and Git
//! is not needed. `CONTRIBUTING.md` describes the conventions.

mod checks;
mod comments;
mod finding;
mod markdown;
mod reference;
mod repo;
mod syntax;

pub use checks::{CHECKS, Check};
pub use finding::Finding;
pub use reference::{StalePage, stale_pages};
pub use repo::Repo;
