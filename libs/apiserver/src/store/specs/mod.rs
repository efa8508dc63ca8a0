//! Stores a large spec once, however many objects have it. See `docs/adr/0048-shared-specs.md`.
//!
//! The text of a spec is a *base*: an object of a hidden resource, named by its SHA-256. An object
//! that has it is *outlined*: in place of its spec, it holds a [`Reference`] and a summary. So the
//! drivers store, encrypt and page bases like any other object.

mod edits;
mod reference;
mod sharer;
mod users;

pub(super) use reference::{BASE_NAME, base_key, base_tombstone, is_reference};
pub(crate) use reference::{Reference, base_text, name_of, new_base};
pub use sharer::SharedSpecs;
pub(super) use sharer::Sharer;
pub(super) use users::{Users, link_all};

/// The resource of the bases. No request can name it, and it sorts before all others.
pub(crate) const SPECS: &str = ".specs";
