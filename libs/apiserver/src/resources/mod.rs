//! The served resource types, and how their objects are defaulted, validated, patched and merged.
//!
//! Nothing here reads the store or depends on a request.

pub(crate) mod builtin;
pub(crate) mod builtin_schema;
pub(crate) mod column;
pub(crate) mod conversion;
pub(crate) mod crd;
#[cfg_attr(not(feature = "descriptions"), path = "no_descriptions.rs")]
pub(crate) mod descriptions;
pub(crate) mod managed;
pub(crate) mod patch;
pub(crate) mod registry;
pub(crate) mod strategy;
