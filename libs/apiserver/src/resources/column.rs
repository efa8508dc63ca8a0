//! Printer columns, as a CRD declares them.

use super::descriptions;

/// One column beside the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub(crate) kind: String,
    pub(crate) format: String,
    pub(crate) description: String,
    /// Above 0: only with `-o wide`.
    pub(crate) priority: i64,
    pub(crate) path: String,
}

impl Column {
    /// The column that every type has when it declares none.
    pub(crate) fn age() -> Self {
        Self {
            name: "Age".to_owned(),
            kind: "date".to_owned(),
            format: String::new(),
            description: descriptions::of_metadata("creationTimestamp"),
            priority: 0,
            path: ".metadata.creationTimestamp".to_owned(),
        }
    }
}
