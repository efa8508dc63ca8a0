//! A condition on one label.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use thiserror::Error;

/// An invalid entry of `matchExpressions`. Each variant holds the operator.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RequirementError {
    /// `In` or `NotIn` has no values.
    #[error("operator {0} needs values")]
    MissingValues(String),
    /// `Exists` or `DoesNotExist` has values.
    #[error("operator {0} takes no values")]
    UnexpectedValues(String),
    /// The operator does not exist.
    #[error("unknown operator \"{0}\"")]
    UnknownOperator(String),
}

/// A condition on the label with the given key. Equality is `In` with a single value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Requirement {
    In(String, BTreeSet<String>),
    NotIn(String, BTreeSet<String>),
    Exists(String),
    DoesNotExist(String),
    GreaterThan(String, i64),
    LessThan(String, i64),
}

impl Requirement {
    pub(super) fn compile(expression: &LabelSelectorRequirement) -> Result<Self, RequirementError> {
        let LabelSelectorRequirement {
            key,
            operator,
            values,
        } = expression.clone();
        let values: BTreeSet<String> = values.into_iter().flatten().collect();
        match operator.as_str() {
            "In" | "NotIn" if values.is_empty() => Err(RequirementError::MissingValues(operator)),
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                Err(RequirementError::UnexpectedValues(operator))
            }
            "In" => Ok(Self::In(key, values)),
            "NotIn" => Ok(Self::NotIn(key, values)),
            "Exists" => Ok(Self::Exists(key)),
            "DoesNotExist" => Ok(Self::DoesNotExist(key)),
            _ => Err(RequirementError::UnknownOperator(operator)),
        }
    }

    pub(super) fn to_expression(&self) -> Option<LabelSelectorRequirement> {
        let (key, operator, values) = match self {
            Self::In(key, values) => (key, "In", Some(values)),
            Self::NotIn(key, values) => (key, "NotIn", Some(values)),
            Self::Exists(key) => (key, "Exists", None),
            Self::DoesNotExist(key) => (key, "DoesNotExist", None),
            Self::GreaterThan(..) | Self::LessThan(..) => return None,
        };
        Some(LabelSelectorRequirement {
            key: key.clone(),
            operator: operator.to_owned(),
            values: values.map(|values| values.iter().cloned().collect()),
        })
    }

    pub(super) fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        let integer = |key: &str| label(key).and_then(|v| v.parse::<i64>().ok());
        match self {
            Self::In(key, values) => label(key).is_some_and(|v| values.contains(v)),
            Self::NotIn(key, values) => label(key).is_none_or(|v| !values.contains(v)),
            Self::Exists(key) => label(key).is_some(),
            Self::DoesNotExist(key) => label(key).is_none(),
            Self::GreaterThan(key, bound) => integer(key).is_some_and(|v| v > *bound),
            Self::LessThan(key, bound) => integer(key).is_some_and(|v| v < *bound),
        }
    }
}
