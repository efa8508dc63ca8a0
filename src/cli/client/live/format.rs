//! kubectl's output formats.

use std::fs::File;
use std::io::Read;

use muster_apimachinery::jsonpath::{EvalError, JsonPath, MAX_PATH_BYTES, ParseError};
use muster_contract::query::Form;
use muster_ctl::output::Output;
use serde_json::Value;

/// The most that is read of a file with a template or columns.
const MAX_FILE_BYTES: u64 = 64 * MAX_PATH_BYTES as u64;

#[derive(Debug, Clone)]
pub(super) enum Format {
    Table,
    Wide,
    Events,
    Name,
    Document(Output),
    Columns(Vec<(String, JsonPath)>),
    Template(JsonPath),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FormatError {
    #[error("failed to read {0}: {1}")]
    Read(String, #[source] std::io::Error),
    #[error("{0}: {1}")]
    Column(String, #[source] ParseError),
    #[error("{0:?} is not HEADER:PATH")]
    NoHeader(String),
    #[error("{0}: expected a line of headers and a line of as many paths")]
    Lines(String),
    #[error(transparent)]
    Template(#[from] ParseError),
    #[error(transparent)]
    Evaluation(#[from] EvalError),
    #[error("expected wide, json, yaml, name, custom-columns=… or jsonpath=…")]
    Unknown,
}

fn read(file: &str) -> Result<String, FormatError> {
    let (mut bytes, failed) = (Vec::new(), |error| {
        FormatError::Read(file.to_owned(), error)
    });
    let read = File::open(file).and_then(|it| it.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    read.map_err(failed)?;
    let text = muster_yaml::documents::decode(file, &bytes).map_err(std::io::Error::other);
    Ok(text.map_err(failed)?.replace("\r\n", "\n"))
}

/// A path may lack its braces and its first dot.
fn column((header, path): (&str, &str)) -> Result<(String, JsonPath), FormatError> {
    let bare = path.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    let bare = bare.unwrap_or(path);
    let path = JsonPath::parse(&format!(".{}", bare.strip_prefix('.').unwrap_or(bare)));
    Ok((
        header.to_owned(),
        path.map_err(|error| FormatError::Column(header.to_owned(), error))?,
    ))
}

fn template(text: &str) -> Result<Format, FormatError> {
    // The parser adds a brace at each end, so each gets an empty text to enclose.
    let path = JsonPath::parse(&format!(r#"""}}{text}{{"""#));
    Ok(Format::Template(path?))
}

impl Format {
    pub(super) fn parse(text: &str) -> Result<Self, FormatError> {
        let columns = |all: Result<Vec<_>, _>| all.map(Self::Columns);
        match text.split_once('=').unwrap_or((text, "")) {
            ("wide", "") => Ok(Self::Wide),
            ("name", "") => Ok(Self::Name),
            ("json", "") => Ok(Self::Document(Output::Json)),
            ("yaml", "") => Ok(Self::Document(Output::Yaml)),
            ("jsonpath", text) if !text.is_empty() => template(text),
            ("jsonpath-file", file) => template(&read(file)?),
            ("custom-columns", spec) => {
                let pair = |it: &'_ str| it.split_once(':').map(column);
                let pairs = spec
                    .split(',')
                    .map(|it| pair(it).ok_or_else(|| FormatError::NoHeader(it.to_owned()))?);
                columns(pairs.collect())
            }
            ("custom-columns-file", file) => {
                let text = read(file)?;
                let lines = text
                    .lines()
                    .map(|it| it.split_whitespace().collect::<Vec<_>>());
                match &lines.filter(|it| !it.is_empty()).collect::<Vec<_>>()[..] {
                    [headers, paths] if headers.len() == paths.len() => columns(
                        headers
                            .iter()
                            .zip(paths)
                            .map(|(a, b)| column((a, b)))
                            .collect(),
                    ),
                    _ => Err(FormatError::Lines(file.to_owned())),
                }
            }
            _ => Err(FormatError::Unknown),
        }
    }

    /// Returns what the clusters have to send for it.
    pub(super) const fn form(&self) -> Form {
        match self {
            Self::Table | Self::Wide | Self::Name => Form::Table,
            _ => Form::Objects,
        }
    }
}

/// Writes a value as kubectl does: a string without quotes.
pub(super) fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the values of each part of a path, joined by `separator`.
pub(super) fn evaluate(
    path: &JsonPath,
    object: &Value,
    separator: &str,
) -> Result<String, FormatError> {
    let parts = path.eval(object)?;
    let parts = parts.iter().map(|found| {
        let values: Vec<_> = found.iter().map(|it| text(it.value())).collect();
        values.join(separator)
    });
    Ok(parts.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(format: &str) -> Result<String, FormatError> {
        let object = json!({"items": [{"a": "x", "b": [1, 2]}, {"a": "y"}]});
        match Format::parse(format)? {
            Format::Template(path) => evaluate(&path, &object, " "),
            Format::Columns(all) => all
                .iter()
                .map(|it| Ok(format!("{}={};", it.0, evaluate(&it.1, &object, ",")?)))
                .collect(),
            other => Ok(format!("{other:?}")),
        }
    }

    #[test]
    fn templates_and_columns_read_as_in_kubectl() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}A  B\r\nitems[*].a\t.items[0].b\r\n\r\n").unwrap();
        for (format, expected) in [
            ("jsonpath={.items[*].a}", "x y"),
            (
                r#"jsonpath=all: {range .items[*]}{.a}{"\n"}{end}."#,
                "all: x\ny\n.",
            ),
            (
                "custom-columns=A:{.items[*].a},B:items[0].b[1]",
                "A=x,y;B=2;",
            ),
            (
                &format!("custom-columns-file={}", file.path().display()),
                "A=x,y;B=[1,2];",
            ),
        ] {
            assert_eq!(shown(format).unwrap(), expected, "{format}");
        }
        for (format, expected) in [
            ("go-template={{.a}}", "expected wide"),
            ("custom-columns=A", "is not HEADER:PATH"),
            ("custom-columns=A:.a[", "A: "),
            ("jsonpath-file=", "failed to read"),
        ] {
            assert!(
                shown(format).unwrap_err().to_string().contains(expected),
                "{format}"
            );
        }
    }
}
