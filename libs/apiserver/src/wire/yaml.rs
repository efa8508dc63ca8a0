//! Converts between YAML and JSON.

use muster_yaml::documents::{Body, Limits, ReadError};
use serde::Serialize;
use serde_json::Value;

/// The stricter limit for the depth of objects is checked later.
const LIMITS: Limits = Limits {
    depth: 120,
    nodes: 250_000,
};
/// The memory that parsing takes at the limit of nodes.
const MAX_PARSER_BYTES: usize = 96 << 20;

/// A body is not valid YAML.
#[derive(Debug, thiserror::Error)]
#[error("error converting YAML to JSON: yaml: {0}")]
pub(crate) struct YamlError(ReadError);

/// Returns an upper estimate of the memory that [`parse`] takes, in bytes.
pub(crate) fn parser_bytes(text: &[u8]) -> usize {
    // An alias can repeat any part of the document.
    if text.contains(&b'&') && text.contains(&b'*') {
        return MAX_PARSER_BYTES;
    }
    MAX_PARSER_BYTES.min(text.len() * 200)
}

/// Returns the document and a warning for the first duplicate key. The last value of a key wins.
pub(crate) fn parse(text: &[u8]) -> Result<(Value, Option<String>), YamlError> {
    let Body { value, duplicate } = Body::read(text, LIMITS).map_err(YamlError)?;
    let warning =
        |(line, key): (usize, String)| format!("line {line}: key {key:?} already set in map");
    Ok((value, duplicate.map(warning)))
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_string(value)
        .and_then(|json| muster_yaml::from_json(&json))
        .expect("objects nest less deeply than the writer can")
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use serde_json::json;

    use super::*;

    #[test]
    fn depth_and_aliases_of_yaml_are_bounded() {
        let nested = |levels: usize| format!("a: {}1{}", "[".repeat(levels), "]".repeat(levels));
        let (deepest, _) = parse(nested(100).as_bytes()).unwrap();
        assert_eq!(parse(&encode(&deepest)).unwrap().0, deepest);
        let mut laughs = String::from("a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n");
        for at in 1..12 {
            let before = vec![format!("*a{}", at - 1); 10].join(", ");
            let _ = writeln!(laughs, "a{at}: &a{at} [{before}]");
        }
        let error = parse(nested(100_000).as_bytes()).unwrap_err().to_string();
        assert!(error.contains("recursion limit"), "{error}");
        let too_large = "has more than 250000 keys and values";
        for (body, problem) in [
            (nested(200), "nests more than 120 levels deep"),
            (laughs, too_large),
            ("- 1\n".repeat(LIMITS.nodes), too_large),
        ] {
            let error = parse(body.as_bytes()).unwrap_err().to_string();
            assert!(error.ends_with(problem), "{error}");
        }
    }

    #[test]
    fn a_body_means_what_it_means_to_kube_apiserver() {
        let body = "on: oN\nmode: 0400\nreplicas: 2.0\nm: {a: 1, <<: {a: 2}}\n";
        let expected = json!({"true": "oN", "mode": 256, "replicas": 2, "m": {"a": 2}});
        assert_eq!(parse(body.as_bytes()).unwrap(), (expected, None));
    }

    #[test]
    fn the_last_duplicate_key_wins_and_is_reported() {
        for body in [
            "data:\n  a: \"1\"\n  a: \"2\"\n",
            r#"{"data":{"a":"1","a":"2"}}"#,
        ] {
            let (value, duplicate) = parse(body.as_bytes()).unwrap();
            assert_eq!(value, json!({"data": {"a": "2"}}));
            assert!(duplicate.unwrap().ends_with("key \"a\" already set in map"));
        }
    }
}
