//! Cost accounting.
//!
//! Units and costs match cel-go: a variable, field or operator costs 1, a list literal 10, a map
//! literal 30, and a string a tenth per byte.
//!
//! Differs from upstream: copies, comparisons and function arguments are charged by size, and
//! regular expressions by their worst case, so that the limit bounds time and memory.

use kube_cel::cel::Value;
use kube_cel::cel::objects::{Key, OptionalValue};

use crate::failure::Failure;
use crate::inspect::as_optional;

/// Bytes of text for one unit.
pub(crate) const BYTES_PER_UNIT: usize = 10;

/// The cost of a copy in the library, relative to a visit in this crate.
const COPY: u64 = 5;

/// Evaluating this many nodes costs at least one unit, even if cel-go prices all of them at zero.
const STEPS_PER_UNIT: u64 = 8;

/// Bytes of a key or an error message per unit. Ordinary ones are shorter and stay free.
const LONG_TEXT_BYTES: usize = 256;

/// Counts the cost of an evaluation, up to a limit.
#[derive(Debug)]
pub(crate) struct Meter {
    limit: u64,
    used: u64,
    steps: u64,
}

impl Meter {
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            used: 0,
            steps: 0,
        }
    }

    pub(crate) fn used(&self) -> u64 {
        self.used
    }

    pub(crate) fn charge(&mut self, units: usize) -> Result<(), Failure> {
        self.used = self.used.saturating_add(units as u64);
        if self.used > self.limit {
            return Err(Failure::TooExpensive);
        }
        if muster_watchdog::is_cancelled() {
            return Err(Failure::Cancelled);
        }
        Ok(())
    }

    /// Counts the evaluation of one node.
    pub(crate) fn step(&mut self) -> Result<(), Failure> {
        self.steps += 1;
        self.used = self.used.max(self.steps / STEPS_PER_UNIT);
        self.charge(0)
    }

    /// Charges for hashing a map key.
    pub(crate) fn charge_key(&mut self, key: &Value) -> Result<(), Failure> {
        match key {
            Value::String(text) => self.charge_long_text(text),
            _ => Ok(()),
        }
    }

    /// Charges for hashing or copying a text that is normally short.
    pub(crate) fn charge_long_text(&mut self, text: &str) -> Result<(), Failure> {
        self.charge(text.len() / LONG_TEXT_BYTES)
    }

    /// Charges for processing this many bytes.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.charge(bytes / BYTES_PER_UNIT)
    }

    /// Charges for copying a value to or from the library.
    pub(crate) fn charge_copy(&mut self, value: &Value) -> Result<(), Failure> {
        let before = self.used;
        self.charge_visit(value)?;
        if matches!(value, Value::List(_) | Value::Map(_)) {
            self.used = before + COPY * (self.used - before);
        }
        self.charge(0)
    }

    /// Charges for visiting all of `value`. Shared parts count each time, because a small
    /// expression can build an exponentially large value.
    pub(crate) fn charge_visit(&mut self, value: &Value) -> Result<(), Failure> {
        match value {
            Value::String(text) => self.charge_bytes(text.len()),
            Value::Bytes(bytes) => self.charge_bytes(bytes.len()),
            Value::List(items) => {
                self.charge(items.len())?;
                items.iter().try_for_each(|item| self.charge_visit(item))
            }
            Value::Map(map) => {
                self.charge(map.map.len())?;
                map.map.iter().try_for_each(|(key, value)| {
                    if let Key::String(text) = key {
                        self.charge_bytes(text.len())?;
                    }
                    self.charge_visit(value)
                })
            }
            _ => match as_optional(value).and_then(OptionalValue::value) {
                Some(inner) => {
                    self.charge(1)?;
                    self.charge_visit(inner)
                }
                None => Ok(()),
            },
        }
    }
}
