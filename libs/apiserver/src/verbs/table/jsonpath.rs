//! Evaluates the JSONPaths of printer columns within a budget per row.

use muster_apimachinery::jsonpath::{EvalError, JsonPath};
use serde_json::Value;

/// Steps that every row may take, plus more for each byte of its object.
const ROW_STEPS: usize = 16 << 10;
const STEPS_PER_OBJECT_BYTE: usize = 4;
/// The work per visited value grows with the length of the path, so each visit costs one more step
/// for every so many bytes. Ordinary paths are shorter than this.
const PATH_BYTES_PER_STEP: usize = 128;

/// A row has used up its budget.
#[derive(Debug)]
pub(super) struct TooExpensive;

/// The steps left for the cells of one row: one per value visited and one per byte copied.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn for_row(object_bytes: usize) -> Self {
        Self(ROW_STEPS + object_bytes * STEPS_PER_OBJECT_BYTE)
    }

    /// Once a charge has failed, all later ones fail too.
    pub(super) fn charge(&mut self, steps: usize) -> Result<(), TooExpensive> {
        self.0 = self.0.saturating_sub(steps);
        if self.0 == 0 {
            Err(TooExpensive)
        } else {
            Ok(())
        }
    }
}

/// The path of a printer column.
pub(super) struct Path {
    compiled: JsonPath,
    steps_per_visit: usize,
}

impl Path {
    /// Parses a path, with or without the outer braces.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let path = path
            .strip_prefix('{')
            .and_then(|p| p.strip_suffix('}'))
            .unwrap_or(path);
        Some(Self {
            compiled: JsonPath::parse(path).ok()?,
            steps_per_visit: 1 + path.len() / PATH_BYTES_PER_STEP,
        })
    }

    /// Returns the first value at this path. As in Kubernetes, a path that fails has no value.
    pub(super) fn first<'a>(
        &'a self,
        object: &'a Value,
        budget: &mut Budget,
    ) -> Result<Option<&'a Value>, TooExpensive> {
        let granted = budget.0 / self.steps_per_visit;
        let mut unused = granted;
        let result = self.compiled.eval_within(object, &mut unused);
        budget.charge((granted - unused) * self.steps_per_visit)?;
        match result {
            Ok(actions) => Ok(actions
                .first()
                .and_then(|matches| matches.first())
                .map(|found| found.value())),
            Err(EvalError::TooManyVisits) => Err(TooExpensive),
            Err(_) => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_find_their_first_value() {
        let object = json!({
            "metadata": {"name": "x", "labels": {"app.kubernetes.io/name": "web"}},
            "status": {"conditions": [
                {"type": "Ready", "status": "False"},
                {"type": "Available", "status": "True", "reason": "R]"},
            ]},
        });
        let cases = [
            (".metadata.name", Some(json!("x"))),
            ("{.metadata.name}", Some(json!("x"))),
            ("$.metadata.name", Some(json!("x"))),
            (
                r".metadata.labels.app\.kubernetes\.io/name",
                Some(json!("web")),
            ),
            (
                r".metadata.labels['app\.kubernetes\.io/name']",
                Some(json!("web")),
            ),
            (
                r#".status.conditions[?(@.type=="Available")].status"#,
                Some(json!("True")),
            ),
            (
                r".status.conditions[?(@.type=='Available')].reason",
                Some(json!("R]")),
            ),
            (
                r#".status.conditions[?(@.type!="Ready")].type"#,
                Some(json!("Available")),
            ),
            (".status.conditions[0].type", Some(json!("Ready"))),
            (".status.conditions[-1].type", Some(json!("Available"))),
            (".status.conditions[*].type", Some(json!("Ready"))),
            (".status.conditions[9].type", None),
            (".status.conditions[?(nonsense)].type", None),
            (".status.conditions[1:].type", Some(json!("Available"))),
            (".status.conditions[?(@.type==1)].type", None),
            (".missing.field", None),
            ("metadata", None),
        ];
        for (path, want) in cases {
            let found = Path::parse(path).and_then(|path| {
                path.first(&object, &mut Budget::for_row(0))
                    .unwrap()
                    .cloned()
            });
            assert_eq!(found, want, "{path}");
        }
    }

    #[test]
    fn long_paths_cost_more_per_visit() {
        let object = json!({"list": vec![0; 1000]});
        for (depth, fits) in [(1, true), (4000, false)] {
            let path = Path::parse(&format!(".list[?(@{}==1)]", ".a".repeat(depth))).unwrap();
            let found = path.first(&object, &mut Budget::for_row(0));
            assert_eq!(found.is_ok(), fits, "{depth}");
        }
    }
}
