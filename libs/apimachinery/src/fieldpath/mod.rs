//! Field paths and sets of them, as stored in `metadata.managedFields[].fieldsV1`.
//!
//! `fieldsV1` is a tree of JSON objects. Each key is an [`Element`], or `.` for the node itself.
//! [`FieldSet`] is the decoded tree.

mod element;
mod error;
mod ordered;
mod set;

pub use element::{Element, path_text};
pub use error::ParseError;
pub use ordered::{Ordered, same};
pub use set::{Branch, FieldSet};
