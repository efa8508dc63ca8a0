//! Field selectors, parsed once per request and matched against stored metadata.

/// A term of a field selector has no operator. The message is kube-apiserver's.
#[derive(Debug, thiserror::Error)]
#[error("invalid selector: {text:?}; can't understand {part:?}")]
pub(crate) struct InvalidSelector {
    text: String,
    part: String,
}

/// A parsed `fieldSelector`; empty selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSelector(Vec<(String, bool, String)>);

impl FieldSelector {
    /// Parses the query form: `metadata.name=a,status.phase!=Failed`; `\,` `\=` `\\` are escapes.
    pub(crate) fn parse(text: &str) -> Result<Self, InvalidSelector> {
        let mut terms = Vec::new();
        for part in split_unescaped(text) {
            if part.is_empty() {
                continue;
            }
            let (field, equal, value) = if let Some((f, v)) = part.split_once("!=") {
                (f, false, v)
            } else if let Some((f, v)) = part.split_once("==") {
                (f, true, v)
            } else if let Some((f, v)) = part.split_once('=') {
                (f, true, v)
            } else {
                return Err(InvalidSelector {
                    text: text.to_owned(),
                    part: part.to_owned(),
                });
            };
            terms.push((field.trim().to_owned(), equal, unescape(value)));
        }
        Ok(Self(terms))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces a prefix of the field names.
    pub(crate) fn rename(&mut self, from: &str, to: &str) {
        for (field, ..) in &mut self.0 {
            if let Some(rest) = field.strip_prefix(from) {
                *field = format!("{to}{rest}");
            }
        }
    }

    /// The fields that the selector asks about.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(field, _, _)| field.as_str())
    }

    /// The value that a field must have, if the selector pins one.
    pub(crate) fn exact(&self, wanted: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(field, equal, _)| *equal && field == wanted)
            .map(|(_, _, value)| value.as_str())
    }

    pub(crate) fn matches<'a>(&self, value_of: impl Fn(&str) -> &'a str) -> bool {
        self.0
            .iter()
            .all(|(field, equal, value)| (value_of(field) == value) == *equal)
    }
}

fn split_unescaped(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let (mut start, mut escaped) = (0, false);
    for (at, c) in text.char_indices() {
        match c {
            '\\' => escaped = !escaped,
            ',' if !escaped => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => escaped = false,
        }
    }
    parts.push(&text[start..]);
    parts
}

fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        out.push(if c == '\\' {
            chars.next().unwrap_or('\\')
        } else {
            c
        });
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_selectors_take_escapes_and_negation() {
        let value_of = |field: &str| match field {
            "metadata.name" => "a,b",
            "status.phase" => "Running",
            _ => "",
        };
        let cases = [
            (r"metadata.name=a\,b", true),
            ("status.phase!=Failed", true),
            ("status.phase==Running,metadata.name!=x", true),
            ("status.phase=Failed", false),
            ("spec.nodeName=", true),
        ];
        for (text, want) in cases {
            assert_eq!(
                FieldSelector::parse(text).unwrap().matches(value_of),
                want,
                "{text}"
            );
        }
        assert!(FieldSelector::parse("nonsense").is_err());
        assert_eq!(
            FieldSelector::parse("metadata.name=x")
                .unwrap()
                .exact("metadata.name"),
            Some("x")
        );
    }
}
