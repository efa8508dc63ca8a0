//! Collects the values and errors of one evaluation.

use std::collections::BTreeSet;

use muster_api::work::{FeedbackValue, FieldValue};

use super::error::ValueError;

/// Maximum total size of a manifest's values. The API server cannot store a work larger than 1.5
/// MB.
pub const MAX_VALUE_BYTES: usize = 1 << 20;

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
    names: BTreeSet<String>,
    errors: BTreeSet<String>,
}

impl Collector {
    pub(super) const fn bytes_left(&self) -> usize {
        MAX_VALUE_BYTES - self.bytes
    }

    pub(super) fn report(&mut self, name: &str, value: FieldValue) {
        let length = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        if self.names.contains(name) {
            let name = name.to_owned();
            return self.fail(&ValueError::DuplicateName { name });
        }
        let bytes = name.len() + length(&value.string) + length(&value.json_raw);
        if bytes > self.bytes_left() {
            return self.fail(&total_size_exceeded(name));
        }
        self.bytes += bytes;
        let name = name.to_owned();
        self.names.insert(name.clone());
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
