//! A compiled label selector.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use thiserror::Error;

use super::query::{self, ParseError};
use super::requirement::{Requirement, RequirementError};

/// An invalid structured selector.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{field}: {reason}")]
pub struct SelectorError {
    /// Path of the requirement.
    pub field: String,
    /// The cause.
    pub reason: RequirementError,
}

/// A set of requirements that must all hold. The default selects everything.
///
/// Selectors with the same requirements are equal, however they were written.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector(BTreeSet<Requirement>);

impl Selector {
    /// Parses the query form: `a=b,c!=d,e in (f,g),h notin (i),j,!k,l>1`.
    ///
    /// # Errors
    ///
    /// Fails on invalid syntax, label keys or label values.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        query::parse(text).map(Self)
    }

    /// Compiles the structured form. `field` is its path in the object, for errors.
    ///
    /// # Errors
    ///
    /// See [`Self::compile_expressions`].
    pub fn compile(field: &str, labels: &LabelSelector) -> Result<Self, SelectorError> {
        let expressions = labels.match_expressions.as_deref().unwrap_or_default();
        let Self(mut all) =
            Self::compile_expressions(&format!("{field}.matchExpressions"), expressions)?;
        for (key, value) in labels.match_labels.iter().flatten() {
            all.insert(Requirement::In(key.clone(), [value.clone()].into()));
        }
        Ok(Self(all))
    }

    /// Compiles a `matchExpressions` list. `field` is its path in the object, for errors.
    ///
    /// Keys and values are not validated, since cluster claims need not be valid labels.
    ///
    /// # Errors
    ///
    /// Fails if an operator is unknown or has the wrong number of values.
    pub fn compile_expressions(
        field: &str,
        expressions: &[LabelSelectorRequirement],
    ) -> Result<Self, SelectorError> {
        let requirements = expressions.iter().enumerate().map(|(index, expression)| {
            Requirement::compile(expression).map_err(|reason| SelectorError {
                field: format!("{field}[{index}]"),
                reason,
            })
        });
        requirements.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the structured form, or `None` if it uses `>` or `<`, which that form lacks.
    pub fn to_structured(&self) -> Option<LabelSelector> {
        let expressions = self.0.iter().map(Requirement::to_expression);
        let expressions: Vec<_> = expressions.collect::<Option<_>>()?;
        Some(LabelSelector {
            match_expressions: (!expressions.is_empty()).then_some(expressions),
            match_labels: None,
        })
    }

    /// Returns the number of distinct requirements.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no requirements, so that everything matches.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value that the label `key` must have, if a requirement allows only one.
    pub fn exact(&self, key: &str) -> Option<&str> {
        self.0.iter().find_map(|requirement| match requirement {
            Requirement::In(label, values) if label == key && values.len() == 1 => {
                values.first().map(String::as_str)
            }
            _ => None,
        })
    }

    /// Returns whether `labels` meet every requirement.
    #[inline]
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.matches_with(|key| labels.get(key).map(String::as_str))
    }

    /// Like [`Self::matches`], but calls `label` to look up the value of a key.
    pub fn matches_with<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|requirement| requirement.matches(&label))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_structured_form_means_the_same() {
        for text in ["", "a=b,c!=d,e in (f,g),h,!i"] {
            let selector = Selector::parse(text).unwrap();
            let structured = selector.to_structured().unwrap();
            assert_eq!(Selector::compile("", &structured), Ok(selector));
        }
        assert_eq!(Selector::parse("a>1").unwrap().to_structured(), None);
    }

    fn structured(selector: Value) -> LabelSelector {
        serde_json::from_value(selector).unwrap()
    }

    fn compiled(selector: Value) -> Result<Selector, SelectorError> {
        Selector::compile("s", &structured(selector))
    }

    #[test]
    fn selectors_that_mean_the_same_are_equal() {
        let labels = json!({"matchLabels": {"a": "1", "b": "2"}});
        let expressions = json!({"matchExpressions": [
            {"key": "b", "operator": "In", "values": ["2", "2"]},
            {"key": "a", "operator": "In", "values": ["1"]},
            {"key": "a", "operator": "In", "values": ["1"]},
        ]});
        assert_eq!(compiled(labels.clone()), compiled(expressions));
        assert_ne!(
            compiled(labels),
            compiled(json!({"matchLabels": {"a": "1"}}))
        );
        assert_eq!(compiled(json!({})), Ok(Selector::default()));
    }

    #[test]
    fn faults_name_the_requirement() {
        let fault = |operator: &str, values: Value| {
            let first = json!({"key": "a", "operator": "Exists"});
            let second = json!({"key": "a", "operator": operator, "values": values});
            compiled(json!({"matchExpressions": [first, second]}))
                .unwrap_err()
                .to_string()
        };
        let field = "s.matchExpressions[1]";
        for operator in ["In", "NotIn"] {
            for none in [json!([]), json!(null)] {
                let expected = format!("{field}: operator {operator} needs values");
                assert_eq!(fault(operator, none), expected);
            }
        }
        for operator in ["Exists", "DoesNotExist"] {
            let expected = format!("{field}: operator {operator} takes no values");
            assert_eq!(fault(operator, json!(["x"])), expected);
        }
        let unknown = fault("in", json!(["x"]));
        assert_eq!(unknown, format!("{field}: unknown operator \"in\""));
    }

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    }

    #[test]
    fn every_label_operator_selects_as_documented() {
        let object = labels(&[("app", "web"), ("tier", "5"), ("x.io/y", "")]);
        let cases = [
            ("", true),
            ("app=web", true),
            ("app==web", true),
            ("app = web , tier=5", true),
            ("app!=web", false),
            ("other!=web", true),
            ("app in (db, web)", true),
            ("app notin (db,web)", false),
            ("other notin (db)", true),
            ("app", true),
            ("other", false),
            ("!other", true),
            ("! app", false),
            ("tier>4", true),
            ("tier<5", false),
            ("app>4", false),
            ("x.io/y", true),
            ("x.io/y=", true),
        ];
        for (text, want) in cases {
            let selector = Selector::parse(text).unwrap();
            assert_eq!(selector.matches(&object), want, "{text}");
        }
    }

    #[test]
    fn malformed_label_selectors_are_refused() {
        for text in [
            "a in (b", "a of (b)", "a>x", "-a=b", "a=b c", "a,,b", "a/b/c",
        ] {
            assert!(Selector::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn both_forms_give_the_same_selector() {
        let selector = json!({"matchLabels": {"a": "1"}, "matchExpressions": [
            {"key": "b", "operator": "NotIn", "values": ["2", "3"]},
            {"key": "c", "operator": "Exists"},
            {"key": "d", "operator": "DoesNotExist"},
        ]});
        let text = query::selector_text(&selector);
        assert_eq!(text, "a=1,b notin (2,3),c,!d");
        assert_eq!(Selector::parse(&text).unwrap(), compiled(selector).unwrap());
    }
}
