//! CEL expressions, evaluated within a budget.
//!
//! Rules are untrusted input from works (condition rules) and CRDs (`x-kubernetes-validations`). An
//! evaluation stops at a cost limit, which bounds its time and memory. [`Program::estimate`]
//! computes a rule's worst-case cost, as kube-apiserver does at admission.
//!
//! `kube_cel` provides the parser and the functions, but we do not use its evaluator. It has no
//! cost limit, fails on a missing optional field, returns `false` for a field of a string, and lets
//! an error in one element fail a whole `exists`.

mod environment;
mod estimate;
mod eval;
mod failure;
mod functions;
mod inspect;
mod meter;
mod program;
mod source;
#[cfg(test)]
mod tests;
mod value;

pub use environment::Environment;
pub use estimate::{Declared, Kind, MAX_REQUEST_BYTES};
pub use eval::{Evaluation, Host};
pub use failure::Failure;
pub use functions::{Patterns, with_ascii_classes};
pub use kube_cel::cel::Value;
pub use program::Program;
pub use value::{
    as_duration, as_timestamp, bytes, field, from_json, items, list, none, object, some, text,
};
