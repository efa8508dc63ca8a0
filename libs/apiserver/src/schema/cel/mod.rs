//! `x-kubernetes-validations`: rules in CEL.
//!
//! Their texts are compiled with the schema. A rule whose estimated cost is too high is refused with
//! the schema, and what an evaluation really costs is counted, as kube-apiserver does both.
//!
//! Differs from upstream: names and types are checked when a rule is evaluated, not at admission,
//! and the total length of a schema's rules is limited.

mod compiler;
mod evaluate;
mod identifiers;
mod sizes;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use compiler::{Rules, rule_problems};
pub(crate) use evaluate::validate_rules;
