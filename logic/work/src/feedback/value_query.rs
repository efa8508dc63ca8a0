//! One requested feedback value.

use muster_apimachinery::jsonpath::JsonPath;

use super::error::ValueError;

/// The name of a value to report, and where to find it.
#[derive(Debug, Clone)]
pub(super) struct ValueQuery {
    pub(super) name: String,
    /// API version that the object must have. Empty matches any version.
    pub(super) version: String,
    /// The compiled path. A parse error is reported on every evaluation.
    pub(super) path: Result<JsonPath, ValueError>,
    /// Whether to report only the first of several matches, even with raw JSON enabled.
    pub(super) first_only: bool,
}

impl ValueQuery {
    /// Compiles a query that matches any API version.
    pub(super) fn new(name: &str, path: &str) -> Self {
        Self {
            name: name.to_owned(),
            version: String::new(),
            path: JsonPath::parse(path).map_err(|source| ValueError::InvalidPath {
                name: name.to_owned(),
                path: path.to_owned(),
                source,
            }),
            first_only: false,
        }
    }
}
