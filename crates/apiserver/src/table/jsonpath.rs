//! The part of kubectl's `JSONPath` dialect that printer columns use: fields (with `\.` and
//! `['…']`), indexes, `[*]`, and filters `[?(@.a.b=="x")]`.

use serde_json::Value;

/// Steps that every row may take, plus more for each byte of its object.
const ROW_STEPS: usize = 16 << 10;
const STEPS_PER_OBJECT_BYTE: usize = 4;
/// Bytes of a field name or a filter's text that count as one step.
const STEP_BYTES: usize = 16;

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

/// A parsed path.
pub(super) struct Path(Vec<Step>);

impl Path {
    /// Filters nest at most twice, because a filter's path cannot contain its own operator.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let path = path
            .strip_prefix('{')
            .and_then(|p| p.strip_suffix('}'))
            .unwrap_or(path);
        let mut rest = path.trim_start_matches('$');
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (next, after) = step(rest)?;
            steps.push(next);
            rest = after;
        }
        Some(Self(steps))
    }

    /// The first value at this path.
    pub(super) fn first<'a>(
        &self,
        object: &'a Value,
        budget: &mut Budget,
    ) -> Result<Option<&'a Value>, TooExpensive> {
        budget.charge(1)?;
        let mut found = vec![object];
        for step in &self.0 {
            for value in std::mem::take(&mut found) {
                let children = step.apply(value, budget)?;
                budget.charge(children.len())?;
                found.extend(children);
            }
            if found.is_empty() {
                break;
            }
        }
        Ok(found.first().copied())
    }
}

enum Step {
    Field(String),
    Index(i64),
    All,
    /// Path below the item, operator is `==` or (true) `!=`, text.
    Filter(Path, bool, String),
}

impl Step {
    fn apply<'a>(
        &self,
        value: &'a Value,
        budget: &mut Budget,
    ) -> Result<Vec<&'a Value>, TooExpensive> {
        Ok(match self {
            Self::Field(name) => {
                budget.charge(name.len() / STEP_BYTES)?;
                value.get(name).into_iter().collect()
            }
            Self::Index(index) => {
                let items = value.as_array().map_or(&[][..], Vec::as_slice);
                let at = if *index < 0 {
                    items
                        .len()
                        .checked_sub(usize::try_from(index.unsigned_abs()).unwrap_or(0))
                } else {
                    usize::try_from(*index).ok()
                };
                at.and_then(|at| items.get(at)).into_iter().collect()
            }
            Self::All => match value {
                Value::Array(items) => items.iter().collect(),
                Value::Object(fields) => fields.values().collect(),
                _ => Vec::new(),
            },
            Self::Filter(path, negate, text) => {
                let mut matching = Vec::new();
                for item in value.as_array().into_iter().flatten() {
                    budget.charge(text.len() / STEP_BYTES)?;
                    let equal = match path.first(item, budget)? {
                        Some(Value::String(s)) => s == text,
                        Some(Value::Bool(flag)) => text.parse() == Ok(*flag),
                        Some(Value::Number(number)) => text.parse::<f64>().ok() == number.as_f64(),
                        Some(_) => false,
                        None => continue,
                    };
                    if equal != *negate {
                        matching.push(item);
                    }
                }
                matching
            }
        })
    }
}

/// Reads one step off the front of a path.
fn step(path: &str) -> Option<(Step, &str)> {
    if let Some(inner) = path.strip_prefix('[') {
        let end = closing(inner)?;
        return Some((bracket(&inner[..end])?, &inner[end + 1..]));
    }
    let path = path.strip_prefix('.')?;
    if path.starts_with('[') {
        return step(path);
    }
    if let Some(rest) = path.strip_prefix('*') {
        return Some((Step::All, rest));
    }
    let mut name = String::new();
    let mut chars = path.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => name.push(chars.next()?.1),
            '.' | '[' => return Some((Step::Field(name), &path[at..])),
            c => name.push(c),
        }
    }
    Some((Step::Field(name), ""))
}

/// The `]` that ends a bracket, past quotes and nested brackets.
fn closing(inner: &str) -> Option<usize> {
    let (mut depth, mut quote) = (0, None);
    for (at, c) in inner.char_indices() {
        match (c, quote) {
            (c, Some(q)) if c == q => quote = None,
            ('\'' | '"', None) => quote = Some(c),
            ('[', None) => depth += 1,
            (']', None) if depth == 0 => return Some(at),
            (']', None) => depth -= 1,
            _ => {}
        }
    }
    None
}

fn bracket(text: &str) -> Option<Step> {
    if text == "*" {
        return Some(Step::All);
    }
    if let Some(filter) = text.strip_prefix("?(").and_then(|t| t.strip_suffix(')')) {
        let (left, negate, right) = if let Some((left, right)) = filter.split_once("==") {
            (left, false, right)
        } else {
            let (left, right) = filter.split_once("!=")?;
            (left, true, right)
        };
        let path = left.trim().strip_prefix('@')?;
        let text = right.trim().trim_matches(['"', '\'']);
        return Some(Step::Filter(Path::parse(path)?, negate, text.to_owned()));
    }
    if let Some(name) = text.strip_prefix('\'').and_then(|t| t.strip_suffix('\'')) {
        return Some(Step::Field(name.replace("\\.", ".")));
    }
    text.parse().ok().map(Step::Index)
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
            (".missing.field", None),
            ("metadata", None),
        ];
        for (path, want) in cases {
            let found = Path::parse(path)
                .and_then(|path| path.first(&object, &mut Budget::for_row(0)).unwrap());
            assert_eq!(found.cloned(), want, "{path}");
        }
    }
}
