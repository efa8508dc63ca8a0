//! One requested feedback value.

use muster_apimachinery::jsonpath::JsonPath;
use serde_json::{Map, Value};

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

/// The fields at which a path always starts from the object itself.
const TOP_FIELDS: [&str; 6] = ["apiVersion", "data", "kind", "metadata", "spec", "status"];

impl ValueQuery {
    /// Returns whether the value may depend on this field of the object.
    pub(super) fn may_read(&self, field: &str) -> bool {
        let path = self.path.as_ref();
        path.is_ok_and(|it| it.may_read(field)) || field == "status" && self.may_start_at_status()
    }

    fn may_start_at_status(&self) -> bool {
        let path = self.path.as_ref();
        path.is_ok_and(|path| !TOP_FIELDS.iter().any(|it| path.may_read(it)))
    }

    /// Returns where the path starts: at the status, if only that has its first field.
    pub(super) fn root<'a>(&self, object: &'a Value) -> &'a Value {
        let has_start = |parent: &Value| {
            let mut fields = parent.as_object().into_iter().flat_map(Map::keys);
            fields.any(|field| self.path.as_ref().is_ok_and(|it| it.may_read(field)))
        };
        if self.may_start_at_status() && !has_start(object) && has_start(&object["status"]) {
            &object["status"]
        } else {
            object
        }
    }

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
