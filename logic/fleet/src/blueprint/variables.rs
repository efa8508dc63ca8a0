//! Variables in the strings of a template.
//!
//! | Text | Result |
//! |---|---|
//! | `${cluster.name}` | the name |
//! | `${cluster.labels['key']}`, `${cluster.claims['name']}` | the value |
//! | `${int(…)}`, `${bool(…)}` | a number or boolean, if it is the whole string |
//! | `$${` | `${` |

use std::collections::BTreeSet;

use serde_json::Value;

use super::values::ClusterValues;

/// The most text that variables may insert into one work, in bytes.
const MAX_INSERTED_BYTES: usize = 1 << 20;
/// The most characters of a variable that an error quotes.
const MAX_QUOTED_CHARS: usize = 120;

/// A variable that cannot be replaced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{}: ${{{variable}}}: {problem}", manifest.as_deref().unwrap_or_default(), path.trim_start_matches('.'), variable = self.quoted())]
pub struct VariableError {
    /// The manifest that has it, with a colon.
    manifest: Option<String>,
    /// Whether that manifest is known, and is no Secret.
    is_public: bool,
    /// Its field, in the manifest or else in the spec or patch.
    path: String,
    variable: String,
    problem: Problem,
}

impl VariableError {
    /// What is no variable may be part of a password, in a Secret or in a patch for one.
    fn quoted(&self) -> &str {
        if self.is_public || self.problem != Problem::Unknown {
            &self.variable
        } else {
            "…"
        }
    }

    /// Adds the step from `parent` to the place of the error.
    fn within(mut self, parent: &Value, step: &str) -> Self {
        if self.manifest.is_none() {
            self.path.insert_str(0, step);
            self.manifest = manifest_name(parent).map(|name| name + ": ");
            self.is_public = self.manifest.is_some() && parent["kind"] != "Secret";
        }
        self
    }
}

/// Returns the kind, namespace and name, if the value has the form of a manifest.
pub(super) fn manifest_name(value: &Value) -> Option<String> {
    let (kind, metadata) = (value["kind"].as_str()?, &value["metadata"]);
    let namespace = metadata["namespace"].as_str().map(|it| format!("{it}/"));
    let name = metadata["name"].as_str()?;
    Some(format!("{kind} {}{name}", namespace.unwrap_or_default()))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error(
        "expected cluster.name, cluster.labels['key'] or cluster.claims['name'], or $${{ for a literal ${{"
    )]
    Unknown,
    #[error("the cluster has no such value")]
    Missing,
    #[error("the cluster's value is not of that type")]
    Type,
    #[error("the values add up to more than {MAX_INSERTED_BYTES} bytes")]
    TooLarge,
}

/// A value of a cluster other than its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Label(String),
    Claim(String),
}

impl Source {
    pub(super) fn value<'a>(&self, cluster: &'a ClusterValues) -> Option<&'a String> {
        match self {
            Self::Label(key) => cluster.labels.get(key),
            Self::Claim(name) => cluster.claims.get(name),
        }
    }
}

struct Variable {
    /// `None` is the cluster's name.
    source: Option<Source>,
    convert: fn(&str) -> Option<Value>,
}

impl Variable {
    fn parse(text: &str) -> Option<Self> {
        let inside = |text: &'_ str, start, end| {
            Some(text.strip_prefix(start)?.strip_suffix(end)?.to_owned())
        };
        let (path, convert): (_, fn(&str) -> Option<Value>) =
            match (inside(text, "int(", ")"), inside(text, "bool(", ")")) {
                (Some(path), _) => (path, |it| it.parse::<i64>().ok().map(Value::from)),
                (_, Some(path)) => (path, |it| it.parse::<bool>().ok().map(Value::from)),
                _ => (text.to_owned(), |it| Some(it.into())),
            };
        let label = inside(&path, "cluster.labels['", "']").map(Source::Label);
        let source = label.or_else(|| inside(&path, "cluster.claims['", "']").map(Source::Claim));
        (source.is_some() || path == "cluster.name").then_some(Self { source, convert })
    }
}

type Resolve<'a> = dyn FnMut(Variable) -> Result<Value, Problem> + 'a;

/// Checks the variables in `value`, and adds what they refer to.
pub(super) fn collect(
    mut value: Value,
    sources: &mut BTreeSet<Source>,
) -> Result<(), VariableError> {
    replace(&mut value, &mut |variable| {
        sources.extend(variable.source);
        Ok(Value::Null)
    })
}

/// What the variables in a value refer to. Each may include the earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    #[default]
    Nothing,
    Values,
    Name,
}

/// Returns what the variables in `value` refer to. A malformed one may refer to anything.
pub(super) fn usage(value: &Value) -> Usage {
    let mut found = Usage::Nothing;
    let checked = replace(&mut value.clone(), &mut |variable| {
        found = found.max(variable.source.map_or(Usage::Name, |_| Usage::Values));
        Ok(Value::Null)
    });
    checked.map_or(Usage::Name, |()| found)
}

/// Returns the variables of a text, without the text around them. What is no variable stays an error, and
/// is not copied.
pub(crate) fn only(text: &str) -> String {
    let (mut found, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        rest = after;
        if !before.ends_with('$') {
            let (inner, after) = after.split_once('}').unwrap_or_default();
            found.extend([
                "${",
                Variable::parse(inner.trim()).map_or("…", |_| inner),
                "}",
            ]);
            rest = after;
        }
    }
    found
}

/// Replaces the variables in all string values. Keys stay as they are.
pub(super) fn substitute(
    value: &mut Value,
    name: &str,
    cluster: &ClusterValues,
) -> Result<(), VariableError> {
    let mut bytes_left = MAX_INSERTED_BYTES;
    replace(value, &mut |Variable { source, convert }| {
        let text = match source {
            Some(source) => source.value(cluster).ok_or(Problem::Missing)?,
            None => name,
        };
        bytes_left = bytes_left
            .checked_sub(text.len())
            .ok_or(Problem::TooLarge)?;
        convert(text).ok_or(Problem::Type)
    })
}

fn replace(value: &mut Value, resolve: &mut Resolve<'_>) -> Result<(), VariableError> {
    let failure = match value {
        Value::String(text) if text.contains("${") => {
            *value = expand(text, resolve)?;
            None
        }
        Value::Array(items) => items
            .iter_mut()
            .enumerate()
            .find_map(|(index, it)| Some((replace(it, resolve).err()?, format!("[{index}]")))),
        Value::Object(fields) => fields
            .iter_mut()
            .find_map(|(key, it)| Some((replace(it, resolve).err()?, format!(".{key}")))),
        _ => None,
    };
    failure.map_or(Ok(()), |(error, step)| Err(error.within(value, &step)))
}

fn expand(text: &str, resolve: &mut Resolve<'_>) -> Result<Value, VariableError> {
    let (mut result, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        if let Some(before) = before.strip_suffix('$') {
            result.extend([before, "${"]);
            rest = after;
            continue;
        }
        let closed = after.split_once('}');
        let (inner, after) = closed.unwrap_or((after, ""));
        let variable = closed
            .and_then(|_| Variable::parse(inner.trim()))
            .ok_or(Problem::Unknown);
        let value = variable
            .and_then(&mut *resolve)
            .map_err(|problem| VariableError {
                manifest: None,
                is_public: false,
                path: String::new(),
                variable: inner.chars().take(MAX_QUOTED_CHARS).collect(),
                problem,
            })?;
        match value {
            _ if inner.len() + "${}".len() == text.len() => return Ok(value),
            Value::String(value) => result.extend([before, &value]),
            value => result.extend([before, &value.to_string()]),
        }
        rest = after;
    }
    Ok((result + rest).into())
}
