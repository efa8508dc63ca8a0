//! Tables for `kubectl get`: columns of custom types from their CRD, of common built-in types
//! as Kubernetes prints them, name and age for the rest.

mod builtin;
mod duration;
mod jsonpath;

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::call::Call;
use crate::resources::builtin_schema;
use crate::resources::column::Column;
use crate::store::Stored;
use jsonpath::{Budget, Path, TooExpensive};

pub use duration::age;

fn name_column() -> Value {
    json!({
        "name": "Name", "type": "string", "format": "name", "priority": 0,
        "description": builtin_schema::metadata_description("name"),
    })
}

/// Renders objects as a table. A watch sends the column definitions only once.
pub(crate) fn render(
    call: &Call,
    metadata: &Value,
    objects: &[Arc<Stored>],
    with_columns: bool,
) -> Value {
    let columns = &call.version().columns;
    let printer = builtin::printer(&call.def);
    let fallback = (printer.is_none() && columns.is_empty()).then(Column::age);
    let columns = || columns.iter().chain(&fallback);
    let definitions = if !with_columns {
        Vec::new()
    } else if let Some(printer) = printer {
        std::iter::once(name_column()).chain(printer.columns.iter().map(|(name, priority)| {
            json!({"name": name, "type": "string", "format": "", "description": "", "priority": priority})
        })).collect()
    } else {
        std::iter::once(name_column())
            .chain(columns().map(definition))
            .collect()
    };
    let paths: Vec<_> = columns()
        .map(|c| (c.kind.as_str(), Path::parse(&c.path)))
        .collect();
    let now = Timestamp::now();
    let include = call.query.get("includeObject").unwrap_or("Metadata");
    let rows: Vec<Value> = objects
        .iter()
        .map(|stored| {
            let object = stored.value();
            let mut cells = vec![json!(stored.key.name)];
            match printer {
                Some(printer) => cells.extend((printer.cells)(&object, now)),
                None => cells.extend(row(&paths, &object, stored.bytes().len(), now)),
            }
            match include {
                "None" => json!({"cells": cells}),
                "Object" => json!({"cells": cells, "object": object}),
                _ => json!({"cells": cells, "object": {
                    "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                    "metadata": object["metadata"],
                }}),
            }
        })
        .collect();
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": metadata,
        "columnDefinitions": with_columns.then_some(definitions), "rows": rows,
    })
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.kind, "format": column.format,
        "description": column.description, "priority": column.priority,
    })
}

/// The cells of one object, given each column's type and path. They share one budget.
fn row(
    columns: &[(&str, Option<Path>)],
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
                row(&[(kind, Path::parse(path))], &object, 0, now),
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
            let columns: Vec<_> = (0..200).map(|_| ("string", Path::parse(path))).collect();
            let cells = row(&columns, &object, bytes, Timestamp::UNIX_EPOCH);
            assert_ne!(cells[3], "<too expensive>", "{path}");
            assert_eq!(cells[199], "<too expensive>", "{path}");
        }
    }
}
