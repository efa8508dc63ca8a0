//! Tables for `kubectl get`.

mod builtin;
mod cells;
mod jsonpath;

use jiff::Timestamp;
use muster_apimachinery::age::age;
use serde_json::{Value, json};

use super::call::Call;
use crate::resources::column::Column;
use crate::resources::descriptions;
use crate::store::Stored;
use jsonpath::{Budget, Path, TooExpensive};

/// Renders the objects of one request as rows.
pub(crate) struct Table {
    builtin: &'static [builtin::Column],
    custom: Vec<(String, Option<Path>)>,
    reads_spec: bool,
}

impl Table {
    pub(crate) fn new(call: &Call) -> Self {
        let custom = call.version().columns.iter();
        let is_elsewhere =
            |path: &str| path.starts_with(".status") || path.starts_with(".metadata");
        Self {
            reads_spec: !custom.clone().all(|column| is_elsewhere(&column.path)),
            builtin: call
                .def
                .builtin
                .map_or(&[builtin::NAME], |b| builtin::columns(b.kind)),
            custom: custom
                .map(|column| (column.kind.clone(), Path::parse(&column.path)))
                .collect(),
        }
    }

    pub(crate) fn definitions(&self, call: &Call) -> Value {
        let builtin = self
            .builtin
            .iter()
            .map(|(heading, _)| builtin_definition(heading));
        builtin
            .chain(call.version().columns.iter().map(definition))
            .collect()
    }

    /// Returns the table of a single object. A watch sends the column definitions only once.
    pub(crate) fn of_one(call: &Call, stored: &Stored, with_columns: bool) -> Value {
        let table = Self::new(call);
        json!({
            "kind": "Table",
            "apiVersion": "meta.k8s.io/v1",
            "metadata": {"resourceVersion": stored.revision.to_string()},
            "columnDefinitions": with_columns.then(|| table.definitions(call)),
            "rows": [table.row(call, stored)],
        })
    }

    pub(crate) fn row(&self, call: &Call, stored: &Stored) -> Value {
        let partial = (stored.is_outlined() && !self.reads_spec).then(|| stored.without(&["spec"]));
        let object = partial
            .and_then(Result::ok)
            .map_or_else(|| stored.value(), |it| it.object);
        let now = Timestamp::now();
        let builtin = self.builtin.iter().map(|(_, cell)| cell.of(&object, now));
        let cells: Value = builtin
            .chain(row(&self.custom, &object, stored.whole_len(), now))
            .collect();
        match call.query.get("includeObject") {
            Some("None") => json!({"cells": cells}),
            Some("Object") => json!({"cells": cells, "object": call.view(stored)}),
            _ => json!({"cells": cells, "object": {
                "kind": "PartialObjectMetadata",
                "apiVersion": "meta.k8s.io/v1",
                "metadata": object["metadata"],
            }}),
        }
    }
}

fn builtin_definition(heading: &str) -> Value {
    let name = heading.trim_start_matches('*');
    let (name, kind) = name.split_once(':').unwrap_or((name, "string"));
    let (format, description) = match name {
        "Name" => ("name", descriptions::of_metadata("name")),
        "Attacher" => ("name", String::new()),
        "Age" | "Created At" => ("", descriptions::of_metadata("creationTimestamp")),
        _ => ("", String::new()),
    };
    json!({"name": name, "type": kind, "format": format, "description": description,
        "priority": u8::from(heading.starts_with('*'))})
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.kind, "format": column.format,
        "description": column.description, "priority": column.priority,
    })
}

/// The cells of one object, given each column's type and path. They share one budget.
fn row(
    columns: &[(String, Option<Path>)],
    object: &Value,
    object_bytes: usize,
    now: Timestamp,
) -> Vec<Value> {
    let mut budget = Budget::for_row(object_bytes);
    columns
        .iter()
        .map(|(kind, path)| match path {
            Some(path) => cell(kind, path, object, now, &mut budget)
                .unwrap_or_else(|_| json!("<too expensive>")),
            None => Value::Null,
        })
        .collect()
}

/// The value of a custom type's column in a row.
fn cell(
    kind: &str,
    path: &Path,
    object: &Value,
    now: Timestamp,
    budget: &mut Budget,
) -> Result<Value, TooExpensive> {
    let Some(found) = path.first(object, budget)? else {
        return Ok(Value::Null);
    };
    budget.charge(found.to_string().len())?;
    Ok(match kind {
        "date" => match found.as_str().and_then(|t| t.parse::<Timestamp>().ok()) {
            Some(time) => json!(age(time, now)),
            None => json!("<invalid>"),
        },
        "integer" => found.as_i64().map_or(Value::Null, |n| json!(n)),
        "number" | "boolean" => found.clone(),
        _ => match found {
            Value::String(_) => found.clone(),
            other => json!(other.to_string()),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_follow_their_columns_type() {
        let now: Timestamp = "2026-01-02T00:00:00Z".parse().unwrap();
        let object = json!({"a": {"n": 3, "b": true, "t": "2026-01-01T00:00:00Z", "l": ["x"]}});
        let cases = [
            ("integer", ".a.n", json!(3)),
            ("integer", ".a.b", json!(null)),
            ("boolean", ".a.b", json!(true)),
            ("string", ".a.n", json!("3")),
            ("string", ".a.l", json!("[\"x\"]")),
            ("date", ".a.t", json!("24h")),
            ("date", ".a.n", json!("<invalid>")),
            ("string", ".a.missing", json!(null)),
        ];
        for (kind, path, want) in cases {
            assert_eq!(
                row(&[(kind.to_owned(), Path::parse(path))], &object, 0, now),
                [want],
                "{kind} {path}"
            );
        }
    }

    #[test]
    fn the_cells_of_a_row_share_a_budget() {
        let object = json!({"list": vec![json!({"a": 1}); 1000], "text": "x".repeat(10_000)});
        let bytes = object.to_string().len();
        for path in [".list[*].a", ".list[?(@.b==2)]", ".text"] {
            let columns: Vec<_> = (0..200)
                .map(|_| ("string".to_owned(), Path::parse(path)))
                .collect();
            let cells = row(&columns, &object, bytes, Timestamp::UNIX_EPOCH);
            assert_ne!(cells[3], "<too expensive>", "{path}");
            assert_eq!(cells[199], "<too expensive>", "{path}");
        }
    }
}
