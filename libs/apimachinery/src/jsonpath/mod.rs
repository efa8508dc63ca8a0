//! `JSONPath` in the dialect of `kubectl` and of the feedback rules of Open Cluster Management
//! (client-go, `util/jsonpath`, with missing keys allowed).
//!
//! A path is compiled once by [`JsonPath::parse`] and kept; [`JsonPath::eval`] borrows from the
//! object and from the path and copies nothing. Maps are walked in the order of their keys, where
//! the reference walks them in random order.
//!
//! Null, missing and empty values are treated alike and yield no result. This covers filters,
//! indexes and comparisons on null, out-of-range indexes and slices, and an empty `range`.
//!
//! Differs from upstream: there, most of those are errors, or crash; an empty list among several
//! is skipped instead of ending the step; a path that fails inside an existence filter means
//! "does not exist" instead of "exists"; `.*` on a string gives nothing instead of its bytes;
//! `['a.b']` is the key `a.b` where `.a.b` gives nothing; integers beyond 64 bits signed are
//! compared exactly or not at all. A path is at most [`MAX_PATH_BYTES`] long, an evaluation that
//! visits more than [`MAX_VISITS`] values is given up, and `range` nests at most [`MAX_RANGES`]
//! deep.
//!
//! ```
//! use muster_apimachinery::jsonpath::JsonPath;
//! use serde_json::json;
//!
//! let ready = JsonPath::parse(r#".status.conditions[?(@.type=="Ready")].status"#)?;
//! let pod = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
//! assert_eq!(ready.eval(&pod)?[0][0].value(), "True");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod ast;
mod eval;
mod few;
mod found;
mod parse;

use serde_json::Value;

use ast::{Part, Step};
pub use eval::{EvalError, MAX_RANGES, MAX_VISITS};
pub use few::Few;
pub use found::{Found, Matches};
pub use parse::{MAX_PATH_BYTES, ParseError};

/// A compiled path.
#[derive(Debug, Clone)]
pub struct JsonPath {
    parts: Vec<Part>,
}

impl JsonPath {
    /// Whether the result may depend on this field of the object itself. A path that does not begin
    /// with the name of one may depend on all.
    pub fn may_read(&self, field: &str) -> bool {
        self.parts.iter().any(|part| match part {
            Part::Text(_) => false,
            Part::Action(steps) => match steps.first() {
                Some(Step::Field(name)) => name == field,
                Some(Step::Quoted { key, steps }) => {
                    key == field
                        || !matches!(steps.first(), Some(Step::Field(name)) if name != field)
                }
                _ => true,
            },
        })
    }

    /// Compiles `path`, which comes without the outer braces, as a feedback rule carries it.
    pub fn parse(path: &str) -> Result<Self, ParseError> {
        if path.len() > MAX_PATH_BYTES {
            return Err(ParseError::TooLong(path.len()));
        }
        let parts = parse::template(&format!("{{{path}}}"))?;
        Ok(Self { parts })
    }

    /// Finds the values of the path in `object`: one list for each action or text of the
    /// template. A path without `}{` or `range` gives exactly one list, and missing keys an empty
    /// one.
    #[inline]
    pub fn eval<'a>(&'a self, object: &'a Value) -> Result<Few<Matches<'a>>, EvalError> {
        self.eval_within(object, &mut MAX_VISITS.clone())
    }

    /// Like [`JsonPath::eval`], but deducts from the budget in `visits`.
    #[inline]
    pub fn eval_within<'a>(
        &'a self,
        object: &'a Value,
        visits: &mut usize,
    ) -> Result<Few<Matches<'a>>, EvalError> {
        eval::evaluate(&self.parts, object, visits)
    }
}
