//! Structural schemas: compiled once per version of a type, then used to prune, default and
//! validate objects.
//!
//! The same engine serves custom types (the schema is in the CRD) and built-in ones (derived
//! from the Go types), so it knows `$ref`s beside the structural subset.

mod cel;
mod compile;
mod conformance;
mod defaulting;
mod format;
mod patterns;
mod pruning;
mod structural;
mod type_check;
mod validate;

pub(crate) use cel::{rule_problems, validate_rules};
#[cfg(test)]
pub(crate) use compile::compile;
pub(crate) use compile::{CompileError, compile_builtin, compile_version};
pub(crate) use conformance::{conforms, has_distinct_keys};
pub(crate) use defaulting::{Nulls, apply_defaults};
pub(crate) use patterns::Patterns;
pub(crate) use pruning::prune;
pub(crate) use structural::{Additional, ListType, MapType, PatchMerge, Schema, Type};
pub(crate) use validate::validate;
