//! Collects the values and errors of one evaluation.

use std::collections::BTreeSet;

use muster_api::work::{FeedbackValue, FieldValue};
use muster_apimachinery::jsonpath::Scalar;

use super::error::ValueError;

/// Maximum total size of a manifest's values. The API server cannot store a work larger than 1.5
/// MB.
pub const MAX_VALUE_BYTES: usize = 1 << 20;

/// So many values are searched for a name one by one, which needs no allocation.
const FEW: usize = 16;

/// The result of evaluating a plan against an object.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Feedback {
    /// The values in rule order, with unique names.
    pub values: Vec<FeedbackValue>,
    /// Error messages in rule order, without duplicates.
    pub errors: Vec<String>,
    /// Human-readable notes about the values and how they are collected.
    pub notes: Vec<String>,
}

/// Keeps names and errors unique, and the values within their size limit.
#[derive(Default)]
pub(super) struct Collector {
    pub(super) feedback: Feedback,
    bytes: usize,
    /// The names of the values after the first few.
    later_names: BTreeSet<String>,
    errors: BTreeSet<String>,
}

impl Collector {
    pub(super) const fn bytes_left(&self) -> usize {
        MAX_VALUE_BYTES - self.bytes
    }

    pub(super) fn report(&mut self, name: &str, value: FieldValue) {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let bytes = length(&value.string) + length(&value.json_raw);
        self.push(name, bytes, || value);
    }

    /// Like [`Self::report`], but copies a string only if it is accepted.
    pub(super) fn report_scalar(&mut self, name: &str, found: Scalar<'_>) {
        match found {
            Scalar::Missing => {}
            Scalar::Boolean(value) => self.push(name, 0, || FieldValue::boolean(value)),
            Scalar::Integer(value) => self.push(name, 0, || FieldValue::integer(value)),
            Scalar::Text(text) => self.push(name, text.len(), || FieldValue::string(text)),
        }
    }

    fn push(&mut self, name: &str, value_bytes: usize, value: impl FnOnce() -> FieldValue) {
        let mut first = self.feedback.values.iter().take(FEW);
        if first.any(|known| known.name == name) || self.later_names.contains(name) {
            let name = name.to_owned();
            return self.fail(&ValueError::DuplicateName { name });
        }
        let bytes = name.len() + value_bytes;
        if bytes > self.bytes_left() {
            return self.fail(&total_size_exceeded(name));
        }
        self.bytes += bytes;
        if self.feedback.values.len() >= FEW {
            self.later_names.insert(name.to_owned());
        }
        let (name, value) = (name.to_owned(), value());
        self.feedback.values.push(FeedbackValue { name, value });
    }

    pub(super) fn fail(&mut self, error: &ValueError) {
        let error = error.to_string();
        if self.errors.insert(error.clone()) {
            self.feedback.errors.push(error);
        }
    }
}

pub(super) fn total_size_exceeded(name: &str) -> ValueError {
    ValueError::TotalSizeExceeded {
        name: name.to_owned(),
        limit: MAX_VALUE_BYTES,
    }
}
