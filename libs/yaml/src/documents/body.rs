//! Reads the body of a request. kube-apiserver has the same YAML library as kubectl.

use serde_json::Value;

use super::error::{AtLine, Problem, ReadError};
use super::tree::{self, Limits};
use super::{keys, text};

/// The only document of a request.
#[derive(Debug, Clone, PartialEq)]
pub struct Body {
    /// Null if there is none. The last value of a key wins.
    pub value: Value,
    /// The line and the name of the first key that a mapping repeats.
    pub duplicate: Option<(usize, String)>,
}

impl Body {
    /// Reads it as YAML.
    ///
    /// # Errors
    ///
    /// Fails if it is malformed, exceeds a limit or has several documents.
    pub fn read(bytes: &[u8], limits: Limits) -> Result<Self, ReadError> {
        Self::parse(bytes, limits).map_err(|(line, problem)| ReadError {
            place: format!("line {line}"),
            problem,
        })
    }

    fn parse(bytes: &[u8], limits: Limits) -> Result<Self, AtLine> {
        let text = text::decode(bytes)?;
        let documents = tree::yaml(&text, limits)?;
        let mut documents = documents.into_iter().filter(|it| !it.1.is_null());
        let value = documents.next().map_or(Value::Null, |it| it.1);
        if let Some((line, _)) = documents.next() {
            return Err((line, Problem::SeveralDocuments));
        }
        let duplicate = match keys::lines(&text) {
            Err((line, Problem::RepeatedKey(key, _))) => Some((line, key)),
            _ => None,
        };
        Ok(Self { value, duplicate })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_has_at_most_one_document() {
        let read = |text: &str| Body::read(text.as_bytes(), Limits::OF_FILES);
        assert_eq!(read(" \n").unwrap().value, Value::Null);
        assert_eq!(read("---\na: 1\n---\n").unwrap().value, json!({"a": 1}));
        let error = read("a: 1\n---\nb: 2\n").unwrap_err();
        assert_eq!(error.to_string(), "line 3: expected a single document");
    }
}
