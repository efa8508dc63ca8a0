//! Reads and checks the records of the files in this folder, for the tests of several crates.

use anyhow::anyhow;
use serde_json::Value;

/// Parses a golden data file.
pub(crate) fn load(text: &str) -> Value {
    serde_json::from_str(text).expect("golden data is JSON")
}

/// Returns the entries of one section.
pub(crate) fn section<'a>(data: &'a Value, name: &str) -> &'a [Value] {
    data[name].as_array().expect("a section is a list")
}

/// Returns a string field of a record.
pub(crate) fn text<'a>(record: &'a Value, field: &str) -> &'a str {
    record[field].as_str().expect("the field is a string")
}

/// Runs every record and reports all failures at once, by record.
pub(crate) fn check_all<'a>(
    records: impl IntoIterator<Item = &'a Value>,
    min_records: usize,
    check: impl Fn(&'a Value) -> anyhow::Result<()>,
) {
    let mut count = 0;
    let mut failures = Vec::new();
    for record in records {
        count += 1;
        if let Err(failure) = check(record) {
            failures.push(format!("{}: {failure}", record.get("id").unwrap_or(record)));
        }
    }
    assert!(
        count >= min_records,
        "only {count} of {min_records} records found"
    );
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}

/// Fails with both values if they differ.
pub(crate) fn expect_same<T: PartialEq + std::fmt::Debug>(
    expected: &T,
    actual: &T,
) -> anyhow::Result<()> {
    if expected == actual {
        Ok(())
    } else {
        Err(anyhow!("\n  expected {expected:?}\n  got      {actual:?}"))
    }
}
