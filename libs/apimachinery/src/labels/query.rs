//! The query form of a selector, as in the `labelSelector` parameter.

use std::collections::BTreeSet;

use serde_json::Value;
use thiserror::Error;

use super::requirement::Requirement;
use crate::validation::{is_label_value, is_qualified_name};

/// An invalid selector in query form. The messages follow those of Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ParseError {
    /// A comma has no requirement before or after it.
    #[error("unable to parse requirement: found ',', expected: identifier after ','")]
    EmptyRequirement,
    /// A list of values is not closed.
    #[error("unable to parse requirement: {0:?}: missing ')'")]
    UnclosedList(String),
    /// A list of values follows something other than `in` or `notin`.
    #[error("unable to parse requirement: found {0:?}, expected: in, notin, =, ==, !=, gt, lt")]
    UnknownOperator(String),
    /// `in` or `notin` is not followed by a list.
    #[error("unable to parse requirement: found '{0}' expected: '('")]
    ExpectedList(String),
    /// A value starts with `=`.
    #[error("unable to parse requirement: found '=', expected: identifier")]
    ExpectedValue,
    /// `<` or `>` is not followed by an integer.
    #[error(
        "values[0][{key}]: Invalid value: {value:?}: for 'Gt', 'Lt' operators, the value must be an integer"
    )]
    ExpectedInteger {
        /// The label key.
        key: String,
        /// The text after the operator.
        value: String,
    },
    /// A key is not a valid label key.
    #[error(
        "unable to parse requirement: <nil>: Invalid value: {key:?}: name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character: {name:?}"
    )]
    InvalidKey {
        /// The whole key.
        key: String,
        /// The key without its prefix.
        name: String,
    },
    /// A value is not a valid label value.
    #[error(
        "unable to parse requirement: values[0]: Invalid value: {0:?}: a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character"
    )]
    InvalidValue(String),
}

pub(super) fn parse(text: &str) -> Result<BTreeSet<Requirement>, ParseError> {
    if text.trim().is_empty() {
        return Ok(BTreeSet::new());
    }
    split_outside_parentheses(text)
        .into_iter()
        .map(|part| parse_requirement(part.trim()))
        .collect()
}

fn split_outside_parentheses(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut depth, mut start) = (0_u32, 0);
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

fn parse_requirement(text: &str) -> Result<Requirement, ParseError> {
    if text.is_empty() {
        return Err(ParseError::EmptyRequirement);
    }
    if let Some(key) = text.strip_prefix('!') {
        return Ok(Requirement::DoesNotExist(label_key(key)?));
    }
    if let Some(open) = text.find('(') {
        let values = text[open + 1..]
            .strip_suffix(')')
            .ok_or_else(|| ParseError::UnclosedList(text.to_owned()))?;
        let values = values
            .split(',')
            .map(label_value)
            .collect::<Result<BTreeSet<_>, _>>()?;
        let words: Vec<&str> = text[..open].split_whitespace().collect();
        return match words.as_slice() {
            [key, "in"] => Ok(Requirement::In(label_key(key)?, values)),
            [key, "notin"] => Ok(Requirement::NotIn(label_key(key)?, values)),
            _ => Err(ParseError::UnknownOperator(text.to_owned())),
        };
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    if let [_, "in" | "notin", rest, ..] = words.as_slice() {
        return Err(ParseError::ExpectedList((*rest).to_owned()));
    }
    for (operator, negate) in [("!=", true), ("==", false), ("=", false)] {
        if let Some((key, value)) = text.split_once(operator) {
            let (key, values) = (label_key(key)?, [label_value(value)?].into());
            return Ok(if negate {
                Requirement::NotIn(key, values)
            } else {
                Requirement::In(key, values)
            });
        }
    }
    if let Some((key, value)) = text.split_once('>') {
        let bound = integer(key, value)?;
        return Ok(Requirement::GreaterThan(label_key(key)?, bound));
    }
    if let Some((key, value)) = text.split_once('<') {
        let bound = integer(key, value)?;
        return Ok(Requirement::LessThan(label_key(key)?, bound));
    }
    Ok(Requirement::Exists(label_key(text)?))
}

fn integer(key: &str, value: &str) -> Result<i64, ParseError> {
    let value = value.trim();
    value.parse().map_err(|_| ParseError::ExpectedInteger {
        key: key.trim().to_owned(),
        value: value.to_owned(),
    })
}

fn label_key(text: &str) -> Result<String, ParseError> {
    let key = text.trim();
    if is_qualified_name(key) {
        Ok(key.to_owned())
    } else {
        Err(ParseError::InvalidKey {
            key: key.to_owned(),
            name: key.rsplit('/').next().unwrap_or_default().to_owned(),
        })
    }
}

fn label_value(text: &str) -> Result<String, ParseError> {
    let value = text.trim();
    if value.starts_with('=') {
        return Err(ParseError::ExpectedValue);
    }
    if is_label_value(value) {
        Ok(value.to_owned())
    } else {
        Err(ParseError::InvalidValue(value.to_owned()))
    }
}

/// Formats a structured selector or a plain map of labels in query form, without validating it.
pub fn selector_text(selector: &Value) -> String {
    let mut terms = Vec::new();
    // ReplicationControllers have a plain map.
    let labels = match selector.get("matchLabels") {
        Some(labels) => Some(labels),
        None if selector.get("matchExpressions").is_none() => Some(selector),
        None => None,
    };
    for (key, value) in labels.and_then(Value::as_object).into_iter().flatten() {
        terms.push(format!("{key}={}", value.as_str().unwrap_or_default()));
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for expression in selector
        .get("matchExpressions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
    {
        let key = text(&expression["key"]);
        let values: Vec<String> = expression["values"]
            .as_array()
            .into_iter()
            .flatten()
            .map(text)
            .collect();
        terms.push(match expression["operator"].as_str().unwrap_or_default() {
            "In" => format!("{key} in ({})", values.join(",")),
            "NotIn" => format!("{key} notin ({})", values.join(",")),
            "DoesNotExist" => format!("!{key}"),
            _ => key,
        });
    }
    terms.join(",")
}
