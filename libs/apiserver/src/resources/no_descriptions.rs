//! Replaces the documentation of built-in types without the feature `descriptions`.

use serde_json::{Map, Value};

pub(crate) const fn of_metadata(_: &str) -> String {
    String::new()
}

pub(crate) const fn add_to(_: &mut Map<String, Value>) {}
