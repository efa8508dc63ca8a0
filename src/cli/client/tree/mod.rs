//! A tree of folders in which a `muster.yaml` describes each application.
//!
//! ```text
//! folders ─► files, each on top of its parents ─► flags ─► helm, kubectl or files ─► manifests
//! ```

mod application;
mod errors;
mod file;
mod folders;
mod founders;
mod keys;
mod loading;
mod order;
mod pruning;
mod renderers;
mod tally;
#[cfg(test)]
mod tests;

pub(super) use self::errors::{all_or_errors, in_folder};
pub(super) use self::keys::schema;
pub(super) use self::loading::{Loaded, Tree};
pub(super) use self::order::after_dependencies;
pub(super) use self::pruning::Stale;
pub(super) use self::tally::Tally;
