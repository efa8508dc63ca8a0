//! Parses the `search` parameter, in the few SQL forms that Maestro's Go client writes.

use std::collections::BTreeMap;

const LABELS: &str = "payload->'metadata'->'labels'";
/// Bounds the cost of matching a work.
const MAX_BYTES: usize = 64 << 10;

/// A condition on one label.
#[derive(Debug, PartialEq, Eq)]
enum Test {
    In(Vec<String>),
    /// Also true without the label, as in Kubernetes.
    Not(String),
    Exists,
}

/// A parsed search.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Search {
    pub(super) source: String,
    /// Empty for all clusters.
    pub(super) clusters: Vec<String>,
    labels: Vec<(String, Test)>,
}

/// Splits a leading quoted text from the rest. Names and labels contain no quotes.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (value, rest) = text.strip_prefix('\'')?.split_once('\'')?;
    Some((value.to_owned(), rest))
}

fn only_quoted(text: &str) -> Option<String> {
    quoted(text)
        .filter(|(_, rest)| rest.is_empty())
        .map(|(value, _)| value)
}

fn in_parentheses(text: &str) -> Option<&str> {
    text.strip_prefix('(')?.strip_suffix(')')
}

impl Search {
    /// Returns `None` unless the search names one source and has only known forms.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = Some(text)
            .filter(|it| it.len() <= MAX_BYTES)?
            .split(" and ");
        let mut search = Self {
            source: only_quoted(parts.next()?.strip_prefix("source=")?)?,
            ..Self::default()
        };
        for part in parts {
            if let Some(test) = part.strip_prefix(LABELS) {
                search.add_labels(test)?;
            } else if search.clusters.is_empty() {
                let names = in_parentheses(part).unwrap_or(part).split(" or ");
                let names = names.map(|name| only_quoted(name.strip_prefix("consumer_name=")?));
                search.clusters = names.collect::<Option<_>>()?;
            } else {
                return None;
            }
        }
        Some(search)
    }

    fn add_labels(&mut self, text: &str) -> Option<()> {
        if let Some(json) = text.strip_prefix("@>") {
            let all: BTreeMap<String, String> = serde_json::from_str(&only_quoted(json)?).ok()?;
            self.labels.extend(
                all.into_iter()
                    .map(|(key, value)| (key, Test::In(vec![value]))),
            );
            return Some(());
        }
        let (key, rest) = quoted(text.strip_prefix("->>")?)?;
        let condition = match rest.strip_prefix("<>") {
            Some("null") => Test::Exists,
            Some(value) => Test::Not(only_quoted(value)?),
            None => {
                let values = in_parentheses(rest.strip_prefix("in")?)?.split(',');
                Test::In(values.map(only_quoted).collect::<Option<_>>()?)
            }
        };
        self.labels.push((key, condition));
        Some(())
    }

    pub(super) fn matches(&self, cluster: &str, labels: &BTreeMap<String, String>) -> bool {
        (self.clusters.is_empty() || self.clusters.iter().any(|name| name == cluster))
            && self
                .labels
                .iter()
                .all(|(key, test)| match (test, labels.get(key)) {
                    (Test::In(values), found) => found.is_some_and(|it| values.contains(it)),
                    (Test::Not(value), found) => found != Some(value),
                    (Test::Exists, found) => found.is_some(),
                })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_maestros_client_select_as_in_kubernetes() {
        let labels = [("app".to_owned(), "x".to_owned())].into();
        for (condition, matches) in [
            ("consumer_name='a'", true),
            ("consumer_name='b'", false),
            ("(consumer_name='b' or consumer_name='a')", true),
            (r#"L@>'{"app":"x"}'"#, true),
            (r#"L@>'{"app":"x","env":"y"}'"#, false),
            ("L->>'app'in('y','x')", true),
            ("L->>'app'<>'x'", false),
            ("L->>'env'<>'x'", true),
            ("L->>'app'<>null", true),
            ("consumer_name='a' and L->>'env'<>null", false),
        ] {
            let text = format!("source='s' and {}", condition.replace('L', LABELS));
            let search = Search::parse(&text).unwrap();
            assert_eq!(
                (&*search.source, search.matches("a", &labels)),
                ("s", matches),
                "{text}"
            );
        }
    }

    #[test]
    fn other_sql_is_rejected() {
        for text in [
            "",
            "consumer_name='a'",
            "source='s' or source='t'",
            "source='s' and source='t'",
            "source='s' and name like 'a%'",
            "source='s' and consumer_name='a' and consumer_name='b'",
        ] {
            assert_eq!(Search::parse(text), None, "{text}");
        }
    }
}
