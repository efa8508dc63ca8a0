//! Converts between YAML and JSON.

use serde::Serialize;
use serde_json::Value;
use serde_saphyr::options::DuplicateKeyPolicy;

/// The parser's nesting limit. The stricter limit for objects is checked later.
const MAX_DEPTH: usize = 120;
/// The parser's stack size. Only touched pages use memory.
const PARSER_STACK_BYTES: usize = 32 << 20;
/// The memory that parsing takes at the library's limit of 250,000 nodes.
const MAX_PARSER_BYTES: usize = 96 << 20;

/// A body is not valid YAML.
#[derive(Debug, thiserror::Error)]
#[error("error converting YAML to JSON: yaml: {0}")]
pub(crate) struct YamlError(String);

/// Returns an upper estimate of the memory that [`parse`] takes, in bytes.
pub(crate) fn parser_bytes(text: &[u8]) -> usize {
    // An alias can repeat any part of the document.
    if text.contains(&b'&') && text.contains(&b'*') {
        return MAX_PARSER_BYTES;
    }
    MAX_PARSER_BYTES.min(text.len() * 200)
}

/// Returns the document and a warning for the first duplicate key. The last value of a key wins.
///
/// This uses a dedicated thread, because in debug builds the recursive parser can overflow a
/// default stack.
pub(crate) fn parse(text: &[u8]) -> Result<(Value, Option<String>), YamlError> {
    std::thread::scope(|threads| {
        std::thread::Builder::new()
            .name("yaml-parser".into())
            .stack_size(PARSER_STACK_BYTES)
            .spawn_scoped(threads, || parse_here(text))
            .map_err(|error| YamlError(error.to_string()))?
            .join()
            .unwrap_or_else(|_| Err(YamlError("the parser panicked".to_owned())))
    })
}

fn parse_here(text: &[u8]) -> Result<(Value, Option<String>), YamlError> {
    let text = str::from_utf8(text).map_err(|_| YamlError("invalid UTF-8".to_owned()))?;
    if text.trim().is_empty() {
        return Ok((Value::Null, None));
    }
    let options = |policy| {
        serde_saphyr::options! {
            budget: serde_saphyr::budget! { max_depth: MAX_DEPTH },
            duplicate_keys: policy,
            legacy_octal_numbers: true,
        }
    };
    let mut result = serde_saphyr::from_str_with_options(text, options(DuplicateKeyPolicy::Error));
    let mut duplicate = None;
    if let Err(error) = &result
        && let serde_saphyr::Error::DuplicateMappingKey { key, location } = error.without_snippet()
    {
        let (line, key) = (location.line(), key.as_deref().unwrap_or_default());
        duplicate = Some(format!("line {line}: key {key:?} already set in map"));
        result = serde_saphyr::from_str_with_options(text, options(DuplicateKeyPolicy::LastWins));
    }
    let mut value = result.map_err(|error| YamlError(error.without_snippet().to_string()))?;
    convert_whole_floats(&mut value);
    Ok((value, duplicate))
}

fn convert_whole_floats(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(convert_whole_floats),
        Value::Object(fields) => fields.values_mut().for_each(convert_whole_floats),
        Value::Number(number) if number.is_f64() => {
            *value = super::json::number(number.as_f64().unwrap_or_default());
        }
        _ => {}
    }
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
        for body in [nested(200), nested(100_000), laughs] {
            assert!(parse(body.as_bytes()).is_err(), "{body:.80}");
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
